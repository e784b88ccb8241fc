//! Tells watches and the feed that a key of the local replica has changed, by whatever path.
//!
//! Invariant: while nobody watches and no journal is kept, a change costs only a few tests.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringdove_protocol::causality::{Dot, DotSet};
use ringdove_protocol::key;
use ringdove_protocol::ring::{MemberNumber, Slot, Token};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::WAIT_MS_MAX;

use super::Core;
use super::journal::Journal;
use super::last_changes::LastChanges;
use crate::shard::in_flight::continuations::Ready;

/// From this length on, a wait ends at a whole second.
const LONG_WAIT_MS: u32 = 10_000;

/// Those who want to hear of changes.
#[derive(Debug, Default)]
pub(in crate::shard) struct Listeners {
    /// The tokens of the watched keys, each with whether a [`Ready::KeyChanged`] is queued.
    pub(in crate::shard) watched: BTreeMap<Token, bool>,
    /// The tokens of the keys that blocked pops wait for.
    pub(in crate::shard) awaited: BTreeSet<Token>,
    /// The keys of Redis's `WATCH`.
    pub(in crate::shard) last_changes: LastChanges,
    pub(in crate::shard) journal: Option<Box<Journal>>,
    /// Whether readers wait for the journal, and no [`Ready::JournalChanged`] is queued.
    pub(in crate::shard) wakes_readers: bool,
}

impl Listeners {
    /// Whether a change must be told to anybody.
    #[inline]
    pub(in crate::shard) fn exist(&self) -> bool {
        !self.watched.is_empty()
            || !self.awaited.is_empty()
            || self.journal.is_some()
            || !self.last_changes.is_empty()
    }
}

impl Core {
    /// Notes that the key or the subkey with these bytes has changed, by this dot if it is a new one.
    #[inline]
    pub(in crate::shard) fn key_changed(&mut self, token: Token, key: &[u8], dot: Option<Dot>) {
        if self.listeners.exist() {
            self.tell_listeners(token, key, dot);
        }
    }

    #[inline(never)]
    fn tell_listeners(&mut self, token: Token, key: &[u8], dot: Option<Dot>) {
        if key::is_history(key) {
            return;
        }
        self.listeners.last_changes.note(token, dot);
        if holds(Rule::WatchWakes) {
            self.wake_watchers(token);
        }
        // The changes of one command follow each other.
        let is_queued = matches!(self.ready.back(), Some(Ready::SourceChanged(it)) if *it == token);
        if !is_queued && self.listeners.awaited.contains(&token) {
            self.ready.push_back(Ready::SourceChanged(token));
        }
        if let Some(journal) = &mut self.listeners.journal {
            journal.push(key::parts(key), &self.config);
            if journal.is_abandoned(self.now.elapsed, &self.config) {
                self.listeners.journal = None;
            }
            self.wake_readers();
        }
    }

    /// When a wait of this length ends if it begins now. Long waits end together, a little early,
    /// so that many idle watchers wake the node once a second and not all the time.
    pub(in crate::shard) fn end_of_wait(&self, wait_ms: u32) -> Duration {
        let end = self.now.elapsed + Duration::from_millis(wait_ms.min(WAIT_MS_MAX).into());
        if wait_ms < LONG_WAIT_MS { end } else { Duration::from_secs(end.as_secs()) }
    }

    /// Has the watched keys with this token read again.
    pub(in crate::shard) fn wake_watchers(&mut self, token: Token) {
        if let Some(is_queued @ false) = self.listeners.watched.get_mut(&token) {
            *is_queued = true;
            self.ready.push_back(Ready::KeyChanged(token));
        }
    }

    /// Has the waiting readers look at the journal again.
    pub(in crate::shard) fn wake_readers(&mut self) {
        if std::mem::take(&mut self.listeners.wakes_readers) {
            self.ready.push_back(Ready::JournalChanged);
        }
    }

    /// Notes that the local copy of a slot is gone.
    pub(in crate::shard) fn slot_emptied(&mut self, slot: Slot) {
        self.listeners.last_changes.forget(slot);
        let watched = self.listeners.watched.range(slot.first_token()..).map(|(token, _)| *token);
        for token in Vec::from_iter(watched.take_while(|token| token.slot() == slot)) {
            self.wake_watchers(token);
        }
        if let Some(journal) = &mut self.listeners.journal {
            journal.forget(slot);
            self.wake_readers();
        }
    }

    /// Notes a member's clock of a slot. `None` means that it equals the local one.
    pub(in crate::shard) fn peer_has(&mut self, at: (MemberNumber, Slot), clock: Option<&DotSet>) {
        if let (Some(journal), Some(view)) = (&mut self.listeners.journal, &self.view)
            && journal.is_confirming()
        {
            journal.on_peer_clock(view, at, clock.unwrap_or_else(|| self.store.clock(at.1)));
            if !journal.is_confirming() {
                self.wake_readers();
            }
        }
    }

    /// Notes that a member's clocks equal the local ones in the slots of a partition and a class.
    pub(in crate::shard) fn peer_has_partition(
        &mut self,
        member: MemberNumber,
        partition: usize,
        (class, classes): (u16, u16),
    ) {
        let (Some(journal), Some(view)) = (&self.listeners.journal, &self.view) else { return };
        for slot in journal.unconfirmed(&view.ring, partition) {
            if slot.shard(classes) == class {
                self.peer_has((member, slot), None);
            }
        }
    }
}
