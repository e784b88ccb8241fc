//! The waits of blocked pops, at a replica of their serial bucket.
//!
//! A wait only looks at the local copy, and takes no element: its client pops again when it is woken.
//! So a client that has gone takes nothing, and an idle one costs no round. A change wakes as many
//! waiters as the key has elements, those first that have waited longest.
//!
//! Invariant: while a key has elements and waiters, one is woken at least every [`RECHECK_DELAY`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Token, View};
use ringdove_protocol::types::{DataType, Subkey, list};
use ringdove_protocol::wire::{Blocked, FailureReason, Response, Watched};

use crate::shard::core::Core;
use crate::shard::in_flight::waiting::Waiting;
use crate::shard::replies::ReplyTo;

/// After this time further waiters are woken, because the first may have gone without a pop.
const RECHECK_DELAY: Duration = Duration::from_millis(250);

/// A key, and what its waiters want to pop from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Source {
    token: Token,
    /// Whether they want a sorted set and not a list.
    is_sorted_set: bool,
}

#[derive(Debug)]
struct Waiter {
    reply_to: ReplyTo,
    /// The token of the request's key.
    token: Token,
    sources: Vec<Source>,
    since_ms: u64,
}

/// The waiters for one source.
#[derive(Debug)]
struct Queue {
    key: Key,
    /// When each began to wait, and its ID.
    waiters: BTreeSet<(u64, u64)>,
}

/// The blocked pops of a shard.
#[derive(Debug, Default)]
pub(in crate::shard) struct BlockedPops {
    waiters: Waiting<Waiter>,
    queues: BTreeMap<Source, Queue>,
    /// The keys whose waiters were woken, and when they are looked at again.
    woken: BTreeSet<Token>,
    recheck_at: Option<Duration>,
}

/// The number of elements that the local copy has in a source.
fn elements(core: &Core, Source { token, is_sorted_set }: Source, key: &Key) -> u64 {
    let Some(summary) = core.store.collection(token, key) else { return 0 };
    let is_list = summary.members(list::ELEMENTS) > 0 && summary.members(list::HEAD) > 0;
    // An ended collection has members until the last turn has deleted them.
    let record = Subkey::ttl_record().key(key);
    let has_ended =
        |dot| core.store.expires(token, &record, dot).is_some_and(|at| at <= core.now.wall_ms);
    if is_list == is_sorted_set || core.local_entry(token.slot(), &record).dots().any(has_ended) {
        return 0;
    }
    summary.members(if is_list { list::ELEMENTS } else { DataType::SortedSet })
}

impl BlockedPops {
    /// Takes on a wait for keys in the bucket of `key`, of which this node is a replica.
    pub(in crate::shard) fn begin(
        &mut self,
        core: &mut Core,
        reply_to: ReplyTo,
        key: &Key,
        (Blocked { sources, since_ms }, wait_ms): (Blocked, u32),
    ) {
        let token = Token::of(key);
        let keys = sources.keys.iter().map(|it| key.in_same_bucket(it));
        let keys = match keys.collect::<Result<Vec<Key>, _>>() {
            Ok(keys)
                if keys.iter().any(|it| Token::of(it).slot() != token.slot())
                    && key.is_tagged() =>
            {
                return core.refuse(reply_to, token, FailureReason::CrossSlot);
            }
            Ok(keys) if key.is_serial() => keys,
            Ok(_) => return core.refuse(reply_to, token, FailureReason::NeedsSerialBucket),
            Err(error) => {
                let problem = error.to_string();
                return core.refuse(reply_to, token, FailureReason::InvalidKey { problem });
            }
        };
        let source =
            |key: &Key| Source { token: Token::of(key), is_sorted_set: sources.are_sorted_sets };
        if keys.iter().any(|key| elements(core, source(key), key) > 0) {
            return core.reply(reply_to, token, Response::Watched(Watched::UNCHANGED));
        }
        let id = core.ids.draw();
        let waiter =
            Waiter { reply_to, token, sources: keys.iter().map(source).collect(), since_ms };
        for (source, key) in waiter.sources.iter().zip(keys) {
            let queue =
                self.queues.entry(*source).or_insert(Queue { key, waiters: BTreeSet::new() });
            queue.waiters.insert((since_ms, id));
            core.listeners.awaited.insert(source.token);
        }
        core.waits.insert(reply_to, id);
        self.waiters.insert(id, core.end_of_wait(wait_ms), 0, waiter);
    }

    /// Wakes the waiters of a key that the local replica has changed.
    pub(in crate::shard) fn on_key_changed(&mut self, core: &mut Core, token: Token) {
        for source in [false, true].map(|is_sorted_set| Source { token, is_sorted_set }) {
            let Some(queue) = self.queues.get(&source) else { continue };
            let count = elements(core, source, &queue.key) as usize;
            for id in Vec::from_iter(queue.waiters.iter().take(count).map(|(_, id)| *id)) {
                self.wake(core, id);
                self.woken.insert(token);
                let delay = RECHECK_DELAY * core.config.timeout_factor;
                self.recheck_at.get_or_insert(core.now.elapsed + delay);
            }
        }
    }

    /// Answers the waiter with this ID. Returns whether there is one.
    pub(in crate::shard) fn wake(&mut self, core: &mut Core, id: u64) -> bool {
        self.waiters.take(id).map(|waiter| self.answer(core, id, waiter)).is_some()
    }

    fn answer(&mut self, core: &mut Core, id: u64, waiter: Waiter) {
        self.waiters.remove(id);
        for source in &waiter.sources {
            let Some(queue) = self.queues.get_mut(source) else { continue };
            queue.waiters.remove(&(waiter.since_ms, id));
            if queue.waiters.is_empty() {
                self.queues.remove(source);
                if !self
                    .queues
                    .contains_key(&Source { is_sorted_set: !source.is_sorted_set, ..*source })
                {
                    core.listeners.awaited.remove(&source.token);
                }
            }
        }
        core.reply(waiter.reply_to, waiter.token, Response::Watched(Watched::UNCHANGED));
    }

    /// When the next timer is due.
    pub(in crate::shard) fn next_deadline(&self) -> Option<Duration> {
        self.waiters.next().map(|(due, _)| due).into_iter().chain(self.recheck_at).min()
    }

    pub(in crate::shard) fn on_timers(&mut self, core: &mut Core) {
        while let Some((id, waiter)) = self.waiters.take_due(core.now.elapsed) {
            self.answer(core, id, waiter);
        }
        if self.recheck_at.take_if(|due| *due <= core.now.elapsed).is_some() {
            for token in std::mem::take(&mut self.woken) {
                self.on_key_changed(core, token);
            }
        }
    }

    /// Wakes the waiters of the slots in which this replica may no longer hear of changes. Their next
    /// pop finds another replica, or fails without a majority.
    pub(in crate::shard) fn on_view(&mut self, core: &mut Core, view: &View, before: &View) {
        let is_affected = |waiter: &Waiter| {
            let slot = waiter.token.slot();
            let has_gone_down = |member: &_| before.is_up(*member) && !view.is_up(*member);
            !view.is_replica(slot) || view.ring.replica_set(slot).iter().any(has_gone_down)
        };
        for id in self.waiters.ids(is_affected) {
            self.wake(core, id);
        }
    }
}
