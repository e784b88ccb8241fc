//! Removes the values whose TTL has run out, each by an ordinary delete.
//!
//! 1. When a value's deadline passes, the first live replica reads the key at quorum. The next
//!    replica does so after a while, if the value is still there.
//! 2. That read, or any other, hides the expired value (`get::expired`). The value is deleted at
//!    quorum, and then the read goes on.
//!
//! The read is needed because this replica may have missed a renewal. Without a majority the
//! removal waits.
//!
//! The delete has a dot of its own, so anti-entropy brings it to replicas that were away. Its
//! context covers only the expired values and what they had replaced. So a newer value stays, and
//! so does a concurrent one.
//!
//! Invariant: nothing else removes a value from the disk because it has expired. Few removals are
//! in flight at a time, and they are paced together with anti-entropy (`flow_control`), so that
//! clients do not wait behind a million of them. Not here: the queue of deadlines (`storage`).

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use super::core::Core;
use super::get::{Gets, Purpose};
use super::hints::Hints;
use super::in_flight::continuations::ExpiredValues;
use super::in_flight::continuations::Ready;
use super::in_flight::loads::Values;
use super::in_flight::typed::{ReplyForm, TypedRequest};
use super::put::Puts;
use super::replies::ReplyTo;
use crate::causality::{Dot, DotSet};
use crate::key::Key;
use crate::ring::{CLOCK_SKEW_MAX_MS, Slot, Token};
use crate::rules::{Rule, holds};
use crate::storage::{Disk, Expiry};
use crate::types::EXPIRY_WRITER;
use crate::wire::{Basis, Get, Level, Options, Put, Write};

/// The most removals in flight, not counting those that clients' reads cause. Each takes two round
/// trips.
const MAX_REMOVALS_IN_FLIGHT: usize = 32;
/// The most expired values that one step looks at.
const MAX_SCANNED_PER_STEP: usize = 1024;
/// The bytes that a removal is charged in the pacing budget. At the lowest pace this allows 128
/// removals a second.
const REMOVAL_COST_BYTES: u64 = 8 << 10;
/// The pause between two steps, in which requests are served.
const STEP_PAUSE: Duration = Duration::from_millis(2);
/// The pause before the expired values that are still there are scanned again.
const RESCAN_DELAY: Duration = Duration::from_secs(1);
/// The longest wait for a deadline, because the node's wall clock may be set meanwhile.
const MAX_SLEEP: Duration = Duration::from_secs(60);
/// How much later each further replica removes a value. It is long because many values that expire
/// at once take the first replica a while, and it needs no help with them.
const REPLICA_STAGGER_MS: u64 = 30_000;

/// The most entries that one step scans for their deadlines.
const SCANNED_ENTRIES_MAX: u64 = 4_096;

/// Has the store list the deadlines of those slots in which it is this node's turn to remove
/// something. The store lists only a bounded number by itself.
#[derive(Debug, Default)]
pub(super) struct DeadlineScan {
    /// The last slot that was looked at, with its time.
    last: Option<(u64, Slot)>,
    /// When the next step may come.
    next: Duration,
}

impl DeadlineScan {
    /// When the next step is due, if any slot has deadlines that are not listed.
    pub(super) fn next_deadline<D: Disk>(&self, core: &Core<D>) -> Option<Duration> {
        let (at, _) = core.store.unlisted_deadlines(None).next()?;
        let wait = Duration::from_millis(at.saturating_sub(core.now.wall_ms)).min(MAX_SLEEP);
        core.store.has_room_for_deadlines().then(|| self.next.max(core.now.elapsed + wait))
    }

    /// Takes the next step if it is due.
    pub(super) fn step<D: Disk>(&mut self, core: &mut Core<D>) {
        let now = core.now;
        if self.next_deadline(core).is_none_or(|due| due > now.elapsed) {
            return;
        }
        self.next = now.elapsed + STEP_PAUSE;
        let mut scanned = 0;
        while scanned < SCANNED_ENTRIES_MAX && core.store.has_room_for_deadlines() {
            let next = core.store.unlisted_deadlines(self.last).next();
            let Some((at, slot)) = next.filter(|(at, _)| *at <= now.wall_ms) else {
                self.last = None;
                self.next = now.elapsed + RESCAN_DELAY;
                return;
            };
            if has_turn(core, at, slot.first_token()) {
                if core.store.defers_scan(slot, None) {
                    return;
                }
                scanned += core.store.list_deadlines(slot, now.wall_ms);
            }
            scanned += 1;
            self.last = Some((at, slot));
        }
    }
}

/// The removal of expired values.
#[derive(Debug, Default)]
pub(super) struct Removals {
    /// The requests in flight, by ID: `None` for the read of a removal, and for a delete the read
    /// that waits for it.
    in_flight: BTreeMap<u64, Option<u64>>,
    /// How many removals are in flight.
    removal_count: usize,
    /// The last expired value that the scan has looked at.
    last: Option<Expiry>,
    /// When the scan starts again after it has reached the end. Some values may still be there, or
    /// have arrived late.
    rescan_at: Option<Duration>,
    /// When the next step may come.
    next: Duration,
}

/// Whether it is this node's turn to remove a value. The first live replica does so at once, and
/// each further one some time later.
pub(super) fn has_turn<D: Disk>(core: &Core<D>, at: u64, token: Token) -> bool {
    let Some(view) = core.view.as_ref().filter(|view| view.is_replica(token.slot())) else {
        return false;
    };
    let replicas = view.ring.replica_set(token.slot());
    let mut live = replicas.iter().filter(|replica| view.is_up(**replica));
    // Without a majority, a renewal that this side has missed may still keep the value.
    if live.clone().count() < Level::Quorum.needed(replicas.len()) {
        return false;
    }
    let turn = live.position(|replica| *replica == view.me);
    turn.is_some_and(|turn| at.saturating_add(turn as u64 * REPLICA_STAGGER_MS) <= core.now.wall_ms)
}

/// The time by which the background removal judges a key.
///
/// The requests of a serial bucket have the time of the replica that coordinates them, which need not be
/// this one. So a key there is removed only once it has expired by every clock.
pub(super) fn removal_time<D: Disk>(core: &Core<D>, key: &Key) -> u64 {
    core.now.wall_ms.saturating_sub(if key.is_serial() { CLOCK_SKEW_MAX_MS } else { 0 })
}

/// Has a turn delete what has expired of a key in a serial bucket.
fn remove_in_turn<D: Disk>(core: &mut Core<D>, id: u64, key: Key) {
    let to = (ReplyTo::Shard(id), ReplyForm::Sweep(Vec::new()));
    let deadline = core.now.elapsed + core.config.timeout_default;
    let terms = (Level::Quorum, Options::NONE);
    let mut request = TypedRequest::reading(to, key, Vec::new(), terms, deadline);
    EXPIRY_WRITER.clone_into(&mut request.commands.writer);
    core.ready.push_back(Ready::Typed(Box::new((request, None))));
}

impl Removals {
    /// When the next step is due, if any value expires.
    pub(super) fn next_deadline<D: Disk>(&self, core: &Core<D>) -> Option<Duration> {
        // No timer is needed at the limit, because the end of a removal makes room for the next. A
        // failed disk could not store the delete.
        if self.removal_count >= MAX_REMOVALS_IN_FLIGHT || core.store.poisoned().is_some() {
            return None;
        }
        let now = core.now;
        let wait = |(at, ..): Expiry| Duration::from_millis(at.saturating_sub(now.wall_ms));
        // A scan that was interrupted must reach its end, where the next one is planned. Values that
        // are listed late come before the last one that it has looked at.
        if self.last.is_some() && self.rescan_at.is_none() {
            return Some(self.next);
        }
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
                // Values that were skipped, or whose removal failed, need another look.
                if self.last.is_some() {
                    self.rescan_at.get_or_insert(now.elapsed + RESCAN_DELAY);
                }
                return;
            };
            self.last = Some(next);
            if has_turn(core, next.0, next.1) {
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
    fn remove<D: Disk>(&mut self, core: &mut Core<D>, gets: &mut Gets, (at, token, dot): Expiry) {
        let is_due = |key: &Key| at <= removal_time(core, key);
        let Some(key) = core.store.key_of(token, dot).filter(is_due) else { return };
        let id = core.ids.draw();
        self.in_flight.insert(id, None);
        self.removal_count += 1;
        if key.is_serial() && holds(Rule::ExpiryInTurn) {
            return remove_in_turn(core, id, key);
        }
        let get =
            Get { key, floor: Bytes::new(), level: Level::Quorum, timeout_ms: 0, forwarded: false };
        gets.coordinate(
            core,
            ReplyTo::Shard(id),
            token,
            get.into(),
            DotSet::EMPTY,
            Purpose::Remove(id),
        );
    }

    /// How many removals are in flight.
    pub(super) fn count(&self) -> usize {
        self.removal_count
    }

    /// Deletes the expired values that a read hides, at a quorum of the replicas that the read
    /// counts.
    pub(super) fn remove_hidden<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        puts: &mut Puts,
        hints: &mut Hints,
        hidden: ExpiredValues,
    ) {
        let id = core.ids.draw();
        self.in_flight.insert(id, Some(hidden.read));
        core.metrics.expired_keys += 1;
        let delete = Put {
            basis: Basis::Context(core.seal_context(&hidden.key, &hidden.context)),
            key: hidden.key,
            value: None,
            level: Level::Quorum,
            // A hint does not count: a later quorum read must meet a replica with the delete.
            strict: true,
            operation: 0,
            again: false,
            writer: EXPIRY_WRITER.to_owned(),
            timeout_ms: 0,
            forwarded: false,
        };
        let delete = Write::from(delete).with_options(Options::NONE.with_local(hidden.is_local));
        puts.coordinate(core, hints, ReplyTo::Shard(id), delete);
    }

    /// Notes that a removal or a delete has ended, whatever its outcome. Returns the read that
    /// waits for it.
    pub(super) fn on_finished(&mut self, id: u64) -> Option<u64> {
        let read = self.in_flight.remove(&id)?;
        self.removal_count -= usize::from(read.is_none());
        read
    }
}

/// Records the deadlines that only the bytes of a key's values tell, because an earlier release
/// wrote them to the log without deadlines.
pub(super) fn note_expiries<D: Disk>(core: &mut Core<D>, slot: Slot, key: &Key, values: &Values) {
    if !core.can_accept_pages() {
        return;
    }
    let (token, entry) = (Token::of(key), core.local_entry(slot, key));
    let mut new = false;
    // A value may have been replaced since it was read, and a renewal overrides its deadline.
    let counts = |dot: Dot| entry.value(dot).is_some() && !entry.renewals().renews(dot);
    for (dot, value) in values.iter().filter(|(dot, _)| counts(**dot)) {
        let at = value.meta.expires_at().filter(|_| core.store.expires(token, key, *dot).is_none());
        if let Some(at) = at {
            core.store.note_expiry(key, *dot, at);
            new = true;
        }
    }
    if new {
        // Writing the entry again makes the deadlines survive a restart.
        core.rewrite_entry(slot, key, entry);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::causality::{Actor, Entry, Meta, Value};
    use crate::shard::ShardConfig;
    use crate::storage::{Body, MemoryDisk, Options, Store};

    /// A value's bytes as an earlier release stored them, without a deadline beside them.
    fn stored(value: &Value) -> Vec<u8> {
        let mut bytes = Vec::new();
        value.encode(&mut bytes);
        let mut stored = crc32c::crc32c(&bytes).to_le_bytes().to_vec();
        stored.append(&mut bytes);
        stored
    }

    #[test]
    fn a_ttl_that_only_the_value_has_is_recorded_durably() {
        let (disk, key) = (MemoryDisk::new(1), Key::new("default", b"k").expect("a key"));
        let (token, dot) = (Token::of(&key), Dot::new(Actor::new(1, 1), 1));
        let meta = Meta { stamp: 70, ttl_ms: Some(30), ..Meta::default() };
        let value = Value { meta, ..Value::default() };
        let open = || Store::open(disk.clone(), Options::default()).expect("it is sound").0;
        let mut core = Core::new(open(), ShardConfig::default());
        let entry = Entry::from_parts(vec![(dot, Body::Moved(stored(&value)))], DotSet::EMPTY);
        core.store.stage_entry(token.slot(), &key, &[dot], &[], entry);
        core.store.make_durable().expect("there is room");
        assert_eq!(open().expires(token, &key, dot), None);
        note_expiries(&mut core, token.slot(), &key, &Values::from([(dot, value)]));
        core.store.make_durable().expect("there is room");
        assert_eq!(open().expires(token, &key, dot), Some(100));
    }
}
