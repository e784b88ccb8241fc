//! Scrubbing: all stored values are read from time to time, and corrupt ones are fetched from
//! another replica.
//!
//! 1. A scan reads a few entries at a time, in the order of the slots. Its pace follows the size of
//!    the store, and it goes on after a restart.
//! 2. If the scan, or a read of a client or peer, finds a corrupt value, another replica is asked
//!    for the key. The value of a dot never changes, so its bytes are written over the corrupt
//!    ones.
//! 3. If that replica lacks the value, the next one is asked. If none has it, `doctor` names the
//!    key, and the next scan tries again.
//!
//! A former replica gets no deletes any more. It drops an unreadable value when a replica's answer
//! shows that the value was deleted.
//!
//! Invariant: apart from that, only bytes change, never a dot or a clock. The repaired value is the
//! one that another replica stored under the same dot. Not here: damage to the log's records, which
//! recovery finds (`storage`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use ringdove_protocol::causality::{Delta, Dot, DotSet, Entry, Renewals, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::pack::{pack, unpack};
use ringdove_protocol::ring::{MemberNumber, Slot, Token, View};
use ringdove_protocol::types::Subkey;
use ringdove_protocol::wire::{Fetch, Fetched, PeerMessage};
use serde::{Deserialize, Serialize};

use crate::shard::core::Core;
use crate::shard::event::Now;
use crate::shard::in_flight::continuations::AfterRead;
use crate::shard::in_flight::waiting::Waiting;
use crate::shard::replica_sets::classes::leading_slot;
use crate::shard::replies::Head;
use crate::storage::{Body, Position, Scan, ValuePointer};

/// What a key costs the disk besides the bytes of its values, and how much one step may cost.
const KEY_COST: u64 = 4 << 10;
const STEP_COST: u64 = 256 << 10;

/// A scan is planned to take this share of its interval. The rest is for restarts and busy disks.
const PLANNED_SHARE: f64 = 0.5;

/// How soon a step is tried again if the disk is still busy with the last.
const DISK_RETRY_DELAY: Duration = Duration::from_millis(10);

/// What the next process needs in order to go on with the scrub and the compaction.
#[derive(Serialize, Deserialize)]
struct SavedUpkeep {
    /// The last key that the scan has read, if one is running.
    scrubbed: Option<Bytes>,
    /// When the next scan begins, in seconds since 1970.
    next_scrub: u64,
    is_reclaiming: bool,
}

/// The position of the scan, and the repairs in flight.
#[derive(Debug, Default)]
pub(in crate::shard) struct Scrub {
    /// The slot, and the last key in it that was read.
    at: Option<(Slot, Position)>,
    /// When the next scan begins. The first begins a whole interval after the first start.
    next_walk: Option<Duration>,
    /// When the scan may go on.
    next_step: Duration,
    /// The keys that are being read or repaired, so that none is handled twice at once.
    busy: BTreeSet<Key>,
    /// The keys whose corrupt values are being fetched from other replicas.
    pub(in crate::shard) repairs: Waiting<ValueRepair>,
}

/// The repair of one key's corrupt values.
#[derive(Debug)]
pub(in crate::shard) struct ValueRepair {
    slot: Slot,
    key: Key,
    /// The unreadable values, and where they are stored.
    corrupt: BTreeMap<Dot, ValuePointer>,
    /// The replica whose answer is awaited.
    asked: MemberNumber,
    /// The replicas that are still to be asked.
    candidates: VecDeque<MemberNumber>,
    /// The replicas that may have the values, because they have not said otherwise.
    unanswered: BTreeSet<MemberNumber>,
}

impl Scrub {
    /// When [`Scrub::scan_next`] has work.
    pub(in crate::shard) fn next_deadline(&self) -> Option<Duration> {
        if self.at.is_some() {
            Some(self.next_step)
        } else {
            self.next_walk.map(|at| at.max(self.next_step))
        }
    }

    pub(in crate::shard) fn save(&self, core: &Core) -> Option<Vec<u8>> {
        let wait = self.next_walk?.saturating_sub(core.now.elapsed);
        let scrubbed = self.at.as_ref().map(|(_, (_, key))| key.to_bytes());
        Some(pack(&SavedUpkeep {
            scrubbed,
            next_scrub: (Duration::from_millis(core.now.wall_ms) + wait).as_secs(),
            is_reclaiming: core.store.is_reclaiming(),
        }))
    }

    /// Goes on from what an earlier process has saved. If that is damaged, a scan begins at once.
    pub(in crate::shard) fn restore(&mut self, core: &mut Core, now: Now, saved: &[u8]) {
        let saved = unpack(saved).unwrap_or(SavedUpkeep {
            scrubbed: None,
            next_scrub: 0,
            is_reclaiming: false,
        });
        let wait = Duration::from_secs(saved.next_scrub.saturating_sub(now.wall_ms / 1000));
        // The clock may have been set back.
        self.next_walk = Some(now.elapsed + wait.min(core.config.scrub_interval));
        let key = saved.scrubbed.and_then(|key| Subkey::stored_key(key).ok());
        self.at = key.map(|key| (Token::of(&key), key)).map(|at| (at.0.slot(), at));
        if saved.is_reclaiming {
            core.store.reclaim_space();
        }
    }

    /// Reads the next few entries, if it is time.
    pub(in crate::shard) fn scan_next(&mut self, core: &mut Core) {
        let now = core.now.elapsed;
        self.next_walk.get_or_insert(now + core.config.scrub_interval);
        if self.next_deadline().is_none_or(|due| due > now) {
            return;
        }
        // A repair appends to the log.
        if !core.disk_has_room() {
            self.next_step = now + core.config.anti_entropy_interval;
            return;
        }
        if self.busy.len() > self.repairs.len()
            || self
                .at
                .as_ref()
                .is_some_and(|(slot, at)| core.store.defers_scan(Scan::Scrub, *slot, Some(at)))
        {
            self.next_step = now + DISK_RETRY_DELAY;
            return;
        }
        if self.at.is_none() {
            self.next_walk = Some(now + core.config.scrub_interval);
        }
        let (first, after) = self.at.take().unzip();
        let first = first.unwrap_or(leading_slot(0));
        let mut cost = 0;
        let mut has_read_rows = false;
        let mut some = Vec::new();
        'walk: for slot in core.store.occupied_from(first) {
            // The search in a slot takes time even if most of its rows have been removed.
            if core.store.stored_entries_of(slot).is_some_and(|it| it > 0) {
                let start = (slot.first_token(), Key::FIRST);
                let is_unchecked = !std::mem::replace(&mut has_read_rows, true)
                    && (slot != first || after.is_none());
                if cost >= STEP_COST || is_unchecked {
                    self.at = Some((slot, start));
                    break;
                }
                cost += KEY_COST;
            }
            for (at, entry) in core.store.walk(slot, after.as_ref().filter(|_| slot == first)) {
                cost += KEY_COST
                    + entry.values().iter().map(|(_, pointer)| u64::from(pointer.len)).sum::<u64>();
                some.push((slot, at.1.clone(), entry));
                if cost >= STEP_COST {
                    self.at = Some((slot, at));
                    break 'walk;
                }
            }
        }
        let whole = core.store.log_bytes().1 + KEY_COST * core.store.entry_count();
        let rate = (whole as f64 / (core.config.scrub_interval.as_secs_f64() * PLANNED_SHARE))
            .max(core.config.scrub_bytes as f64);
        self.next_step = now + Duration::from_secs_f64(cost as f64 / rate);
        for (slot, key, entry) in some {
            self.read(core, slot, key, entry);
        }
    }

    /// Reads all values of a key, because one of them could not be read just now.
    pub(in crate::shard) fn verify_key(&mut self, core: &mut Core, slot: Slot, key: &Key) {
        if let Some(entry) = core.store.entry(slot, key) {
            self.read(core, slot, key.clone(), entry);
        }
    }

    fn read(&mut self, core: &mut Core, slot: Slot, key: Key, entry: Entry<ValuePointer>) {
        // While the disk is busy the key is skipped. A later scan or read comes back to it.
        if core.loads.len() < core.config.loads_max && self.busy.insert(key.clone()) {
            let pointers = entry.values().to_vec();
            core.load(pointers.clone(), AfterRead::Scrub(slot, key, pointers));
        }
    }

    /// Asks the next replica that is up for the corrupt values. If none is left, the repair ends
    /// and is logged as failed.
    pub(in crate::shard) fn ask_next_replica(
        &mut self,
        core: &mut Core,
        id: u64,
        mut repair: ValueRepair,
    ) {
        while let Some(replica) = repair.candidates.pop_front() {
            if core.is_up(replica) {
                let token = Token::of(&repair.key);
                let entry = core.local_entry(repair.slot, &repair.key);
                // A replica sends bytes only for the dots that are not named here.
                let have = entry.dots().filter(|dot| !repair.corrupt.contains_key(dot)).collect();
                // A former replica acts on a delete in the answer, so that delete must be durable.
                let synced = !core.view.as_ref().is_some_and(|view| view.is_replica(repair.slot));
                let fetch = Fetch {
                    key: repair.key.clone(),
                    have,
                    synced,
                    local: false,
                    digest: false,
                    operation: None,
                };
                core.send(replica, Head::key(token, id), PeerMessage::Fetch(fetch));
                repair.asked = replica;
                self.repairs.rearm(id, core.now.elapsed + core.config.ask_timeout);
                return self.repairs.restore(id, repair);
            }
        }
        self.repairs.remove(id);
        self.busy.remove(&repair.key);
        let dots: Vec<String> = repair.corrupt.keys().map(Dot::to_string).collect();
        let fact = format!(
            "values {} of key {} cannot be read from this disk",
            dots.join(" "),
            repair.key
        );
        // The operator is advised to give a value up only once every replica has said that it
        // cannot supply it.
        if !repair.unanswered.is_empty() {
            log::error!("{fact}, and not all other replicas answer; the node will ask again later");
        } else if core.note_unreadable(&repair.key, repair.corrupt.into_keys().collect()) {
            log::error!(
                "{fact}, and no other replica has them. Other replicas cannot catch up with this one until they \
                 are given up; `ringdove doctor` prints the command for that"
            );
        }
    }

    /// Handles a replica's answer that it cannot read its own copy. Returns whether the request
    /// belonged to a repair.
    pub(in crate::shard) fn on_declined(
        &mut self,
        core: &mut Core,
        id: u64,
        from: MemberNumber,
    ) -> bool {
        let Some(mut repair) = self.repairs.take(id) else { return false };
        repair.unanswered.remove(&from);
        self.on_peer_lost(core, id, repair, from);
        true
    }

    /// Moves on to the next replica if the one that was asked will not answer.
    pub(in crate::shard) fn on_peer_lost(
        &mut self,
        core: &mut Core,
        id: u64,
        repair: ValueRepair,
        from: MemberNumber,
    ) {
        if repair.asked == from {
            self.ask_next_replica(core, id, repair);
        } else {
            self.repairs.restore(id, repair);
        }
    }

    /// Stores the values from a replica's answer in place of the corrupt ones.
    pub(in crate::shard) fn on_fetched(
        &mut self,
        core: &mut Core,
        id: u64,
        mut repair: ValueRepair,
        from: MemberNumber,
        fetched: Fetched,
    ) {
        if repair.asked != from {
            return self.repairs.restore(id, repair);
        }
        repair.unanswered.remove(&from);
        drop_deleted(core, &repair, &fetched);
        let mut brought: BTreeMap<Dot, Value> = BTreeMap::new();
        fetched.entry.map(|dot, value| brought.extend(value.map(|value| (dot, value))));
        let corrupt = repair.corrupt.len();
        // Overwriting in place also repairs the segment, which recovery and compaction read.
        repair.corrupt.retain(|dot, pointer| {
            !brought.get(dot).is_some_and(|value| core.store.repair_value(*pointer, value))
        });
        let mut repaired = (corrupt - repair.corrupt.len()) as u64;
        let before = core.local_entry(repair.slot, &repair.key);
        let count = before.values().len();
        // A value that cannot be overwritten in place is appended anew, and can at least be read.
        let entry = before.map(|dot, pointer| {
            let same = repair.corrupt.get(&dot) == Some(&pointer);
            match brought.remove(&dot).filter(|_| same) {
                Some(value) => {
                    repaired += 1;
                    Body::New(value)
                }
                None => Body::Kept(pointer),
            }
        });
        // The entry is staged even if it is unchanged, so that the next fsync covers the repaired
        // bytes.
        if repaired > 0 && count > 0 && core.can_accept_pages() {
            core.put_entry(repair.slot, &repair.key, count, &[], &[], entry);
            core.metrics.healed += repaired;
            log::warn!(
                "{repaired} damaged values of key {} were repaired from other replicas",
                repair.key
            );
        }
        // Values that were replaced meanwhile need no repair.
        let now = core.local_entry(repair.slot, &repair.key);
        repair.corrupt.retain(|dot, pointer| now.value(*dot) == Some(pointer));
        if repair.corrupt.is_empty() {
            self.repairs.remove(id);
            self.busy.remove(&repair.key);
            core.unreadable.remove(&repair.key);
        } else {
            self.ask_next_replica(core, id, repair);
        }
    }

    /// Begins to fetch a key's corrupt values from other replicas. With none, it only ends the
    /// key's check.
    pub(in crate::shard) fn begin_repair(
        &mut self,
        core: &mut Core,
        slot: Slot,
        key: Key,
        corrupt: BTreeMap<Dot, ValuePointer>,
    ) {
        let is_copied_from = |view: &&View| view.is_replica(slot) || is_former(view, slot);
        let Some(view) = core.view.as_ref().filter(is_copied_from).filter(|_| !corrupt.is_empty())
        else {
            self.busy.remove(&key);
            core.unreadable.remove(&key);
            return;
        };
        let others =
            view.ring.replica_set(slot).iter().copied().filter(|replica| *replica != view.me);
        // A member whose data was given up will never answer, and is not waited for.
        let unanswered =
            others.clone().filter(|replica| !view.ring.lost.contains(replica)).collect();
        let repair = ValueRepair {
            slot,
            key,
            corrupt,
            asked: view.me,
            candidates: others.collect(),
            unanswered,
        };
        let id = core.ids.draw();
        let wake = core.now.elapsed + core.config.ask_timeout;
        self.repairs.begin(id, wake, 0);
        self.ask_next_replica(core, id, repair);
    }
}

/// Whether this node is no longer a replica of a slot, and keeps its copy until the replicas have
/// all of it.
fn is_former(view: &View, slot: Slot) -> bool {
    view.ring.partition(slot).is_party(view.me) && !view.takes(slot)
}

/// On a former replica, drops the unreadable values that a replica has seen deleted or replaced.
fn drop_deleted(core: &mut Core, repair: &ValueRepair, fetched: &Fetched) {
    if !core.view.as_ref().is_some_and(|view| is_former(view, repair.slot))
        || !core.can_accept_pages()
    {
        return;
    }
    let covered = fetched.entry.covered(&fetched.clock);
    // A replica that knows a dot and lacks its value has seen the value go.
    let is_deleted = |dot: Dot| covered.contains(dot) && fetched.entry.value(dot).is_none();
    let mut context = DotSet::EMPTY;
    repair.corrupt.keys().filter(|dot| is_deleted(**dot)).for_each(|dot| context.insert(*dot));
    if !context.is_empty() {
        // The delta needs no dot of its own, because the replicas spread the original delete.
        let delta = Delta { context, ..Delta::renew(Renewals::NONE) };
        core.apply(repair.slot, &repair.key, delta);
    }
}

#[cfg(test)]
mod tests {
    use ringdove_protocol::causality::Actor;

    use super::*;
    use crate::shard::ShardConfig;
    use crate::storage::{MemoryDisk, Options, Store};

    #[test]
    fn a_scan_ends_in_half_its_interval_whatever_the_size_and_goes_on_after_restarts() {
        const INTERVAL: Duration = Duration::from_secs(1_000);
        for keys in [300, 3_000] {
            let (mut store, _) =
                Store::open(MemoryDisk::new(0), Options::default()).expect("it is empty");
            for counter in 1..=keys {
                let key = Key::new("default", &u64::to_le_bytes(counter)).expect("a key");
                let dot = Dot::new(Actor::new(1, 1), counter);
                let entry =
                    Entry::from_parts(vec![(dot, Body::New(Value::default()))], DotSet::EMPTY);
                store.stage_entry(Token::of(&key).slot(), &key, &[dot], &[], entry);
            }
            let mut core = Core::new(
                store,
                ShardConfig { scrub_interval: INTERVAL, scrub_bytes: 1, ..ShardConfig::default() },
            );
            let mut scrub = Scrub::default();
            let mut read = Vec::new();
            while core.now.elapsed <= INTERVAL * 3 / 2 {
                scrub.scan_next(&mut core);
                read.extend(scrub.busy.iter().cloned());
                let saved = scrub.save(&core).expect("it has a schedule");
                let elapsed = scrub.next_deadline().expect("it has a schedule");
                let now = Now { elapsed, wall_ms: elapsed.as_millis() as u64 };
                core.now = now;
                scrub = Scrub::default();
                scrub.restore(&mut core, now, &saved);
            }
            assert_eq!([read.len(), BTreeSet::from_iter(read).len()], [keys as usize; 2]);
        }
    }
}
