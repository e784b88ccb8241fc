//! Values that have expired: each is removed by an ordinary delete.
//!
//! ```text
//! a value's time has come ─▶ the first live replica reads the key at quorum; the next one does after a while
//!                                         │
//! any read hides a value (`get::hide`) ◀──┘ ─▶ deleted at quorum, then the read goes on
//! ```
//!
//! The read is needed because this replica may have missed a renewal. Without a majority the removal waits.
//!
//! The delete has a dot of its own, so anti-entropy tells replicas that were away. Its context covers the expired values
//! and what they had replaced, nothing else: a newer value stays, and so does a concurrent one.
//!
//! Invariant: nothing else takes an expired value from the disk. Few removals are in flight at a time, and they share the
//! budget of copying (`core::pace`), so that clients do not wait for a million of them. Not here: when a value expires
//! (`storage::expiries`).

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use super::core::Core;
use super::get::{Gets, Purpose};
use super::hints::Hints;
use super::in_flight::continuations::ExpiredValues;
use super::in_flight::loads::Values;
use super::put::Puts;
use super::replies::ReplyTo;
use crate::causality::{Dot, DotSet};
use crate::key::Key;
use crate::ring::{Slot, Token};
use crate::storage::{Disk, Expiry};
use crate::wire::{Basis, Get, Level, Put};

/// Removals in flight at a time, without those that clients' reads cause. Each takes two round trips.
const MAX_REMOVALS_IN_FLIGHT: usize = 32;
/// The most values that are looked at in one step.
const MAX_SCANNED_PER_STEP: usize = 1024;
/// The bytes that a delete takes from the budget of copying: so there are at least 128 deletes a second.
const REMOVAL_COST_BYTES: u64 = 8 << 10;
/// The pause between two steps, so that requests come in between.
const STEP_PAUSE: Duration = Duration::from_millis(2);
/// The pause before values are looked at again that are still there.
const RESCAN_DELAY: Duration = Duration::from_secs(1);
/// The longest wait for a value's time: the node's clock may be set meanwhile.
const MAX_SLEEP: Duration = Duration::from_secs(60);
/// How much later each further replica deletes a value. Many values at once take a while, and need no help.
const REPLICA_STAGGER_MS: u64 = 30_000;

/// The removal of expired values.
#[derive(Debug, Default)]
pub(super) struct Removals {
    /// The reads of removals, and the deletes with the read that waits for each.
    in_flight: BTreeMap<u64, Option<u64>>,
    /// How many removals there are.
    removal_count: usize,
    /// The walk has looked at the expired values up to this one.
    last: Option<Expiry>,
    /// When it begins anew, once it has looked at all: some may still be there, or have come late.
    rescan_at: Option<Duration>,
    /// When the next step may come.
    next: Duration,
}

/// Whether this node deletes a value now: the first live replica does at once, each further one some time later.
/// None does while no majority is up.
fn has_turn<D: Disk>(core: &Core<D>, (at, token, _): Expiry) -> bool {
    let Some(view) = core.view.as_ref().filter(|view| view.is_replica(token.slot())) else {
        return false;
    };
    let replicas = view.ring.replica_set(token.slot());
    let mut live = replicas.iter().filter(|replica| view.is_up(**replica));
    if live.clone().count() < Level::Quorum.needed(replicas.len()) {
        return false;
    }
    let turn = live.position(|replica| *replica == view.me);
    turn.is_some_and(|turn| at.saturating_add(turn as u64 * REPLICA_STAGGER_MS) <= core.now.wall_ms)
}

impl Removals {
    /// When the next step is due, if any value expires.
    pub(super) fn next_deadline<D: Disk>(&self, core: &Core<D>) -> Option<Duration> {
        if self.removal_count >= MAX_REMOVALS_IN_FLIGHT || core.store.poisoned().is_some() {
            return None;
        }
        let now = core.now;
        let wait = |(at, ..): Expiry| Duration::from_millis(at.saturating_sub(now.wall_ms));
        let next = core.store.expiring(self.last).next();
        let next = next.map(|next| now.elapsed + wait(next).min(MAX_SLEEP));
        next.into_iter().chain(self.rescan_at).min().map(|due| due.max(self.next))
    }

    /// Takes the next step if it is due.
    pub(super) fn step<D: Disk>(&mut self, core: &mut Core<D>, gets: &mut Gets) {
        let now = core.now;
        if self.next_deadline(core).is_none_or(|due| due > now.elapsed) {
            return;
        }
        if !core.pacer.may_pull(now.elapsed, 0) {
            self.next = core.pacer.next_pull_at();
            return;
        }
        self.next = now.elapsed + STEP_PAUSE;
        if self.rescan_at.take_if(|again| *again <= now.elapsed).is_some() {
            self.last = None;
        }
        for _ in 0..MAX_SCANNED_PER_STEP {
            let next = core.store.expiring(self.last).next();
            let Some(next) = next.filter(|(at, ..)| *at <= now.wall_ms) else {
                if self.last.is_some() {
                    self.rescan_at.get_or_insert(now.elapsed + RESCAN_DELAY);
                }
                return;
            };
            self.last = Some(next);
            if has_turn(core, next) {
                self.remove(core, gets, next);
                core.pacer.record_pulled(now.elapsed, REMOVAL_COST_BYTES);
                if self.removal_count >= MAX_REMOVALS_IN_FLIGHT
                    || !core.pacer.may_pull(now.elapsed, 0)
                {
                    return;
                }
            }
        }
    }

    /// Reads a value's key at quorum, which deletes all its values that have expired.
    fn remove<D: Disk>(&mut self, core: &mut Core<D>, gets: &mut Gets, (_, token, dot): Expiry) {
        let Some(key) = core.store.key_of(token, dot) else { return };
        let id = core.ids.draw();
        self.in_flight.insert(id, None);
        self.removal_count += 1;
        let get =
            Get { key, floor: Bytes::new(), level: Level::Quorum, timeout_ms: 0, forwarded: false };
        gets.coordinate(core, ReplyTo::Shard(id), token, get, DotSet::EMPTY, Purpose::Remove(id));
    }

    /// Whether removals are in flight.
    pub(super) fn is_busy(&self) -> bool {
        self.removal_count > 0
    }

    /// Deletes values that a read hides, at quorum.
    pub(super) fn remove_hidden<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        puts: &mut Puts,
        hints: &mut Hints,
        hidden: ExpiredValues,
    ) {
        let id = core.ids.draw();
        self.in_flight.insert(id, Some(hidden.read));
        let delete = Put {
            basis: Basis::Context(core.seal_context(&hidden.key, &hidden.context)),
            key: hidden.key,
            value: None,
            level: Level::Quorum,
            strict: true,
            operation: 0,
            again: false,
            writer: String::new(),
            timeout_ms: 0,
            forwarded: false,
        };
        puts.coordinate(core, hints, ReplyTo::Shard(id), delete.into());
    }

    /// A removal or a delete has ended, whatever its outcome. Returns the read that waits for it.
    pub(super) fn on_finished(&mut self, id: u64) -> Option<u64> {
        let read = self.in_flight.remove(&id)?;
        self.removal_count -= usize::from(read.is_none());
        read
    }
}

/// Notes which of a key's values expire, as their own bytes say: the log of an earlier release does not tell.
pub(super) fn note_expiries<D: Disk>(core: &mut Core<D>, slot: Slot, key: &Key, values: &Values) {
    if !core.can_accept_pages() {
        return;
    }
    let (token, entry) = (Token::of(key), core.local_entry(slot, key));
    let mut new = false;
    let counts = |dot: Dot| entry.value(dot).is_some() && !entry.renewals().renews(dot);
    for (dot, value) in values.iter().filter(|(dot, _)| counts(**dot)) {
        let at = value.meta.expires_at().filter(|_| core.store.expires(token, *dot).is_none());
        if let Some(at) = at {
            core.store.note_expiry(token, *dot, at);
            new = true;
        }
    }
    if new {
        core.rewrite_entry(slot, key, entry);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::causality::{Actor, Entry, Meta, Value};
    use crate::shard::ShardConfig;
    use crate::storage::{Body, MemoryDisk, Options, Store};

    /// A value's bytes as an earlier release stored them: nothing beside them tells that it expires.
    fn stored(value: &Value) -> Vec<u8> {
        let mut bytes = Vec::new();
        value.encode(&mut bytes);
        let mut stored = crc32c::crc32c(&bytes).to_le_bytes().to_vec();
        stored.append(&mut bytes);
        stored
    }

    #[test]
    fn a_lifetime_that_only_the_value_tells_is_noted_for_good() {
        let (disk, key) = (MemoryDisk::new(1), Key::new("default", b"k").expect("a key"));
        let (token, dot) = (Token::of(&key), Dot::new(Actor::new(1, 1), 1));
        let meta = Meta { stamp: 70, ttl_ms: Some(30), ..Meta::default() };
        let value = Value { meta, ..Value::default() };
        let open = || Store::open(disk.clone(), Options::default()).expect("it is sound").0;
        let mut core = Core::new(open(), ShardConfig::default());
        let entry = Entry::from_parts(vec![(dot, Body::Moved(stored(&value)))], DotSet::EMPTY);
        core.store.stage_entry(token.slot(), &key, &[dot], &[], entry);
        core.store.make_durable().expect("there is room");
        assert_eq!(open().expires(token, dot), None);
        note_expiries(&mut core, token.slot(), &key, &Values::from([(dot, value)]));
        core.store.make_durable().expect("there is room");
        assert_eq!(open().expires(token, dot), Some(100));
    }
}
