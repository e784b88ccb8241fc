//! Removes the values whose TTL has run out, each by an ordinary delete.
//!
//! 1. When the deadlines of values have passed, their first live replica confirms their slots, all at
//!    once (`confirm`). The next replica does so after a while, if a value is still there.
//! 2. A value that is alone under its key, and that no renewal keeps, is then deleted at quorum.
//! 3. Any other key is read at quorum. That read, like a client's, hides the expired values, and has
//!    them deleted before it ends (`get::expired`).
//!
//! Invariant: nothing else removes a value from the disk because it has expired. Removals are paced
//! together with anti-entropy (`flow_control`), so that clients do not wait behind a million of them,
//! but never fall behind the writes (`credit`). Not here: the rules (`crate::expiry`), and changing a
//! TTL (`renew`).

mod credit;
mod deadline_scan;
pub(super) mod renew;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use ringdove_protocol::causality::{Dot, DotSet};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Slot, Token};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::types::EXPIRY_WRITER;
use ringdove_protocol::wire::{Basis, BatchTerms, Get, Level, Options, Put, Write};

use super::core::Core;
use super::get::confirm::{Confirmations, Reason};
use super::get::{Gets, Purpose};
use super::hints::Hints;
use super::in_flight::continuations::ExpiredValues;
use super::in_flight::continuations::Ready;
use super::in_flight::loads::Values;
use super::in_flight::typed::{ReplyForm, TypedRequest};
use super::in_flight::verdict::Verdict;
use super::local_replica::{is_number, may_be_number};
use super::put::{FastDelete, Puts};
use super::replies::ReplyTo;
use crate::expiry::background::{removal_time, turn_at};
use crate::storage::{Expiry, Scan};

pub(super) use credit::Credit;
pub(super) use deadline_scan::DeadlineScan;

/// The most paced removals in flight, not counting those that clients' reads cause.
const PACED_REMOVALS_MAX: usize = 128;
/// The most removals in flight, with those that writes have earned.
const REMOVALS_MAX: usize = 8_192;
/// The most earned removals that one step begins, unless it must keep up with the writes.
const EARNED_PER_STEP: usize = 64;
/// The most expired values that one step looks at, and how many more for each removal that is earned.
/// Most values are for other replicas to remove.
const SCANNED_PER_STEP: usize = 1024;
const SCANNED_PER_CREDIT: usize = 8;
/// The bytes that a removal is charged in the pacing budget, and one that needs a read. At the lowest
/// pace they allow 1,024 and 128 removals a second.
const REMOVAL_COST_BYTES: u64 = 1 << 10;
const READ_COST_BYTES: u64 = 8 << 10;
/// How often a removal that waits for the pace looks whether writes have earned it.
const CREDIT_CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// The pause between two steps, in which requests are served.
const STEP_PAUSE: Duration = Duration::from_millis(2);
/// The pause before the expired values that are still there are scanned again.
const RESCAN_DELAY: Duration = Duration::from_secs(1);
/// The longest wait for a deadline, because the node's wall clock may be set meanwhile.
const MAX_SLEEP: Duration = Duration::from_secs(60);

/// The removal of expired values.
#[derive(Debug, Default)]
pub(super) struct Removals {
    /// The requests in flight, by ID: `None` for the read or the delete of a removal, and for the
    /// delete of a read that read.
    in_flight: foldhash::HashMap<u64, Option<u64>>,
    /// How many removals have a request in flight.
    removal_count: usize,
    /// The values that wait for a confirmation, by its ID.
    confirming: BTreeMap<u64, Vec<Expiry>>,
    credit: Credit,
    /// How many deadlines had been added at the last step, if that has left expired values for the next.
    added_when_behind: Option<u64>,
    /// How long ago the oldest value of the last step had expired, in milliseconds.
    backlog_ms: u64,
    /// The last expired value that the scan has looked at.
    last: Option<Expiry>,
    /// When the scan starts again after it has reached the end. Some values may still be there, or
    /// have arrived late.
    rescan_at: Option<Duration>,
    /// When the next step may come.
    next: Duration,
}

/// Whether it is this node's turn to remove a value that has expired at `at`.
pub(super) fn has_turn(core: &Core, at: u64, token: Token) -> bool {
    let turn = core.view.as_ref().and_then(|view| turn_at(view, token.slot(), at));
    turn.is_some_and(|turn| turn <= core.now.wall_ms)
}

/// Whether the only value of a key can go without a trace. An ended renewal must stay as a TTL record
/// if it may yet apply to increments or to a value that has kept the TTL (`execution::expiry`).
fn leaves_no_ttl_record(core: &mut Core, token: Token, key: &Key) -> bool {
    let slot = token.slot();
    let Some(found) = core.store.find(slot, token, key.as_bytes()) else { return false };
    let Some((_, pointer)) = found.value.filter(|_| found.renewed) else { return true };
    let renewals = core.store.renewals(slot, &found).all();
    if renewals.iter().any(|(_, renewal)| core.may_be_missed(slot, renewal)) {
        return false;
    }
    !may_be_number(pointer)
        || core.store.read_at_once(pointer).is_some_and(|it| it.is_ok_and(|it| !is_number(&it)))
}

/// Has a turn delete what has expired of a key in a serial bucket.
fn remove_in_turn(core: &mut Core, id: u64, key: Key) {
    let to = (ReplyTo::Shard(id), ReplyForm::Sweep(Vec::new()));
    let deadline = core.now.elapsed + core.config.timeout_default;
    let terms = (Level::Quorum, Options::NONE);
    let mut request = TypedRequest::reading(to, key, Vec::new(), terms, deadline);
    EXPIRY_WRITER.clone_into(&mut request.commands.writer);
    core.ready.push_back(Ready::Typed(Box::new((request, None))));
}

/// How many removals may begin.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
struct Room {
    /// Those that writes have earned.
    earned: usize,
    /// Those that may if the pace allows it.
    paced: usize,
}

impl Removals {
    fn room(&self, core: &Core) -> Room {
        let busy = self.removal_count + self.confirming.values().map(Vec::len).sum::<usize>();
        let added = core.store.value_deadlines_added();
        // All the credit of earlier writes at once would make a long turn.
        let new = self.added_when_behind.map_or(0, |before| added - before) as usize;
        let earned = self.credit.available(added).min(EARNED_PER_STEP + new);
        Room {
            earned: earned.min(REMOVALS_MAX.saturating_sub(busy)),
            paced: PACED_REMOVALS_MAX.saturating_sub(busy),
        }
    }

    /// When the next step is due, if any value expires.
    pub(super) fn next_deadline(&self, core: &Core) -> Option<Duration> {
        // No timer is needed at the limit, because the end of a removal makes room for the next. A
        // failed disk could not store the delete.
        if self.room(core) == Room::default() || core.store.poisoned().is_some() {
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
    pub(super) fn step(&mut self, core: &mut Core, confirmations: &mut Confirmations) {
        let now = core.now;
        if self.next_deadline(core).is_none_or(|due| due > now.elapsed) {
            return;
        }
        let mut room = self.room(core);
        if !core.pacer.may_pull(now.elapsed) {
            room.paced = 0;
        }
        if room == Room::default() {
            self.next = core.pacer.next_pull_at().min(now.elapsed + CREDIT_CHECK_INTERVAL);
            return;
        }
        self.next = now.elapsed + STEP_PAUSE;
        if self.rescan_at.take_if(|again| *again <= now.elapsed).is_some() {
            self.last = None;
        }
        let last = self.last;
        let due = self.take_due(core, room);
        if core.store.defers_lookups(Scan::Expiry, due.iter().map(|(_, token, _)| *token)) {
            self.last = last;
            return;
        }
        self.backlog_ms = due.first().map_or(0, |(at, ..)| now.wall_ms - at);
        let added = core.store.value_deadlines_added();
        let next = core.store.expiring(self.last).next();
        let is_behind = next.is_some_and(|(at, ..)| at <= now.wall_ms);
        self.added_when_behind = is_behind.then_some(added);
        let paced = self.credit.spend(added, due.len());
        core.pacer.record_pulled(now.elapsed, paced as u64 * REMOVAL_COST_BYTES);
        if !due.is_empty() {
            let slots = due.iter().map(|(_, token, _)| token.slot());
            let id = confirmations.begin(core, Reason::Expiry, slots);
            self.confirming.insert(id, due);
        }
    }

    /// Continues the scan, and returns the expired values that it is this node's turn to remove.
    fn take_due(&mut self, core: &Core, room: Room) -> Vec<Expiry> {
        let mut due = Vec::new();
        let mut expired = core.store.expiring(self.last).take_while(|it| it.0 <= core.now.wall_ms);
        for _ in 0..SCANNED_PER_STEP + SCANNED_PER_CREDIT * room.earned {
            let Some(expiry @ (at, token, _)) = expired.next() else {
                // Values that were skipped, or whose removal failed, need another look.
                if self.last.is_some() {
                    self.rescan_at.get_or_insert(core.now.elapsed + RESCAN_DELAY);
                }
                break;
            };
            self.last = Some(expiry);
            if has_turn(core, at, token) {
                due.push(expiry);
                if due.len() == room.earned + room.paced {
                    break;
                }
            }
        }
        due
    }

    /// Removes the values that have waited for a confirmation.
    pub(super) fn on_confirmed(
        &mut self,
        core: &mut Core,
        puts: &mut Puts,
        gets: &mut Gets,
        (id, verdict): (u64, &Verdict),
    ) {
        for expiry @ (at, token, dot) in self.confirming.remove(&id).unwrap_or_default() {
            let Some(key) = core.store.key_of(token, dot) else { continue };
            // A renewal that was acknowledged before the deadline is then in the local copy, where it
            // has changed the deadline.
            let is_plain = verdict.confirms(token.slot(), core.store.clock(token.slot()))
                && at <= verdict.began_ms
                && !key.is_serial()
                && core.retention(key.as_bytes()).is_none()
                && core.store.expires(token, &key, dot) == Some(at)
                && leaves_no_ttl_record(core, token, &key);
            let id = core.ids.draw();
            // A hint does not count: a later quorum read must meet a replica with the delete.
            let delete = FastDelete {
                terms: BatchTerms::QUORUM,
                token,
                key: key.as_bytes(),
                value: dot,
                minds_rivals: false,
                strict: true,
                timeout_ms: 0,
            };
            if is_plain && puts.delete_fast(core, ReplyTo::Shard(id), delete) {
                self.in_flight.insert(id, None);
                self.removal_count += 1;
                core.metrics.expired_keys += 1;
            } else if has_turn(core, at, token) {
                self.remove_by_read(core, gets, expiry);
            }
        }
    }

    /// Reads a value's key at quorum, which deletes all its values that have expired.
    fn remove_by_read(&mut self, core: &mut Core, gets: &mut Gets, (at, token, dot): Expiry) {
        core.pacer.record_pulled(core.now.elapsed, READ_COST_BYTES);
        let is_due = |key: &Key| at <= removal_time(core.now.wall_ms, key);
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

    /// How many removals have a request in flight.
    pub(super) fn count(&self) -> usize {
        self.removal_count
    }

    /// Whether any removal has begun and not ended.
    pub(super) fn is_busy(&self) -> bool {
        self.removal_count > 0 || !self.confirming.is_empty()
    }

    /// How long ago the values expired that are being removed, in milliseconds.
    pub(super) fn backlog_ms(&self) -> u64 {
        self.backlog_ms
    }

    /// Deletes the expired values that a read hides, at a quorum of the replicas that the read
    /// counts.
    pub(super) fn remove_hidden(
        &mut self,
        core: &mut Core,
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

/// Records the deadlines that only the bytes of a key's values tell, because a log of format 1
/// has no deadlines beside its values.
pub(super) fn note_expiries(core: &mut Core, slot: Slot, key: &Key, values: &Values) {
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
    use ringdove_protocol::causality::{Actor, Entry, Meta, Value};

    use super::*;
    use crate::shard::ShardConfig;
    use crate::storage::{Body, MemoryDisk, Options, Store};

    /// A value's bytes as a log of format 1 has them, without a deadline beside them.
    fn stored(value: &Value) -> Vec<u8> {
        let mut bytes = Vec::new();
        value.encode(&mut bytes);
        let mut stored = ringdove_protocol::checksum::crc32c(&bytes).to_le_bytes().to_vec();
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
