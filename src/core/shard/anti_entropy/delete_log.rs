//! Trims the delete log at the low-water mark.
//!
//! A delete leaves no tombstone in its entry. Instead its dot and key stay in the delete log, from
//! which anti-entropy sends it to replicas that lack it. Once all replicas are believed to have a
//! delete, it is trimmed from the log, and the slot's *low-water mark* rises above it.
//!
//! The belief may be wrong, for example about a replica that is restored from a backup. A replica
//! that turns out to lack dots below the mark is sent the slot's full key list instead. So only the
//! cost depends on the belief, never the result.
//!
//! Invariant: every delete in a slot's clock is in its delete log or below its mark. Not here: the
//! pages (`page`), and the log's records (`storage`).

use std::collections::BTreeMap;
use std::time::Duration;

use ringdove_protocol::causality::DotSet;
use ringdove_protocol::ring::{MemberNumber, Ring, Slot};
use ringdove_protocol::rules::{Rule, holds};

use super::AntiEntropy;
use crate::shard::core::Core;

/// One step trims this many times `members_per_step` deletes. Freeing all of a long log at once
/// would hold up requests.
const TRIM_STEPS: usize = 2;
/// The most slots that one step visits.
const TRIM_SLOTS: usize = 256;
/// The pause between two steps of trimming, in which requests are served.
const TRIM_PAUSE: Duration = Duration::from_millis(2);

/// A pass over the delete log that has not ended yet.
#[derive(Debug, Clone, Copy)]
pub(super) struct TrimPass {
    /// When the next step is due.
    due: Duration,
    /// The next slot to trim at its low-water mark. After the last slot, the pass trims what
    /// exceeds the limit of the log.
    from: Option<Slot>,
}

/// The dots that other replicas are believed to have, for slots with deletes in the log.
#[derive(Debug, Default)]
pub(in crate::shard) struct PeerClocks {
    by_slot: BTreeMap<Slot, Vec<(MemberNumber, DotSet)>>,
}

/// Whether deletes are trimmed although a replica may lack them. That goes on until the log has half of
/// its memory, which leaves room for the deletes until the next round.
fn is_too_long(core: &Core) -> bool {
    core.store.delete_count() > core.config.delete_log_max
        || core.store.delete_log_memory() > core.config.delete_log_bytes_max / 2
}

/// Whether deletes come so fast that trimming cannot wait for the next round.
#[inline]
fn must_trim_now(core: &Core) -> bool {
    core.store.delete_log_memory() > core.config.delete_log_bytes_max && core.disk_takes_marks()
}

/// About how many deletes exceed the memory of the log. Each step trims them, so they have come since
/// the last one.
fn excess_deletes(core: &Core) -> usize {
    let memory = core.store.delete_log_memory();
    let excess = memory.saturating_sub(core.config.delete_log_bytes_max);
    (excess * core.store.delete_count() / memory.max(1)) as usize
}

impl AntiEntropy {
    /// Notes a peer's clock of a slot, if the slot has deletes to trim.
    pub(in crate::shard) fn note_peer_clock(
        &mut self,
        core: &Core,
        from: MemberNumber,
        slot: Slot,
        clock: &DotSet,
    ) {
        if core.store.has_deletes(slot) {
            let clocks = self.peer_clocks.by_slot.entry(slot).or_default();
            clocks.retain(|(member, _)| *member != from);
            clocks.push((from, clock.clone()));
        }
    }

    /// Forgets the peers' clocks of a slot. They must report them again before anything is trimmed.
    pub(in crate::shard) fn forget_peer_clocks(&mut self, slot: Slot) {
        self.peer_clocks.by_slot.remove(&slot);
    }

    /// Notes that a peer's clock of a slot equals this shard's.
    pub(in crate::shard) fn note_equal_slot(
        &mut self,
        core: &Core,
        from: MemberNumber,
        slot: Slot,
    ) {
        self.note_peer_clock(core, from, slot, core.store.clock(slot));
    }

    /// Notes that a peer's clocks equal this shard's in all slots of a partition and class.
    pub(in crate::shard) fn note_equal_partition(
        &mut self,
        core: &Core,
        from: MemberNumber,
        ring: &Ring,
        index: usize,
        class: u16,
        classes: u16,
    ) {
        let logged = core.store.slots_with_deletes_from(ring.partitions[index].first);
        let within = logged.take_while(|slot| ring.partition_index(*slot) == index);
        for slot in within.filter(|slot| slot.shard(classes) == class) {
            self.note_equal_slot(core, from, slot);
        }
    }

    /// Begins a pass that removes the deletes which all replicas are believed to have, unless one
    /// is in progress. Called once a round.
    pub(in crate::shard) fn begin_trimming(&mut self, core: &mut Core) {
        let from = holds(Rule::TrimDeletes).then_some(Slot::FIRST);
        self.trim_pass.get_or_insert(TrimPass { due: core.now.elapsed, from });
        self.trim_deletes(core);
    }

    /// When the next step of trimming is due, if any is.
    pub(in crate::shard) fn next_trim(&self, core: &Core) -> Option<Duration> {
        let at_once = || must_trim_now(core).then_some(core.now.elapsed);
        self.trim_pass.map(|pass| pass.due).or_else(at_once)
    }

    /// Takes the next step of trimming, if one is due.
    pub(in crate::shard) fn trim_deletes(&mut self, core: &mut Core) {
        let now = core.now.elapsed;
        if must_trim_now(core) {
            self.trim_pass.get_or_insert(TrimPass { due: now, from: None });
        }
        let Some(TrimPass { mut from, .. }) = self.trim_pass.take_if(|pass| pass.due <= now) else {
            return;
        };
        // Deletes may come faster than steps of a fixed size would trim them.
        let excess = excess_deletes(core);
        let mut left = TRIM_STEPS * core.config.members_per_step + excess;
        // Each slot costs a record in the log, however few deletes it has.
        let mut slots_left = TRIM_SLOTS + excess;
        while left > 0 && slots_left > 0 {
            slots_left -= 1;
            // A higher mark is appended to the log, also on a full disk, because compaction can then
            // drop the deletes. Without any room a later round begins anew.
            if !core.disk_takes_marks() {
                return;
            }
            from = from.and_then(|from| core.store.slots_with_deletes_from(from).next());
            let (slot, low) = match (from, core.store.slots_with_deletes_from(Slot::FIRST).next()) {
                (Some(slot), _) => (slot, self.low_water_mark(core, slot)),
                // While a replica is away, the log would grow without bound. Trimming early is
                // safe, and only costs that replica a full key list.
                (None, Some(slot)) if is_too_long(core) => (slot, core.store.clock(slot).clone()),
                (None, _) => return,
            };
            let trimmed = self.trim(core, slot, &low, left);
            if trimmed < left {
                from = from.and_then(|slot| Slot::new(slot.number() + 1));
            }
            left -= trimmed.max(1);
        }
        self.trim_pass = Some(TrimPass { due: now + TRIM_PAUSE, from });
    }

    /// The dots that all replicas of a slot are believed to have.
    fn low_water_mark(&self, core: &Core, slot: Slot) -> DotSet {
        let mut low = core.store.clock(slot).clone();
        let Some(view) = &core.view else { return DotSet::EMPTY };
        let clocks = self.peer_clocks.by_slot.get(&slot).map_or(&[][..], Vec::as_slice);
        for replica in view.ring.replica_set(slot).iter().filter(|replica| **replica != view.me) {
            match clocks.iter().find(|(member, _)| member == replica) {
                Some((_, theirs)) => low = low.meet(theirs),
                // Nothing is known of this replica, so it may lack any delete.
                None => return DotSet::EMPTY,
            }
        }
        low
    }

    /// Trims about `most` of the deletes that `low` covers. Returns how many of the `most` it used.
    fn trim(&mut self, core: &mut Core, slot: Slot, low: &DotSet, most: usize) -> usize {
        let covered = core.store.deletes_known_to(slot, low).take(most).zip(1..);
        // A higher mark sends more replicas a full key list, so it rises only to trim something.
        let Some((last, count)) = covered.last() else { return 0 };
        match count == most && low.names(last) {
            true => core.store.stage_mark(slot, &low.named_up_to(last)),
            false => core.store.stage_mark(slot, low),
        }
        core.staged();
        if !core.store.has_deletes(slot) {
            self.forget_peer_clocks(slot);
        }
        count
    }
}
