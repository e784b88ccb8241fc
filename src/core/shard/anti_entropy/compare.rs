//! Compares this shard's slots with a peer's: first fingerprints of partitions, then those of
//! slots, and then clocks.
//!
//! Invariant: unless this node is far behind, a slot is pulled only for dots that the peer had a
//! round ago, or that were overtaken here. Not here: when a slot has caught up (`catch_up`).

use std::collections::BTreeMap;
use std::hash::Hasher;

use ringdove_protocol::causality::DotSet;
use ringdove_protocol::ring::{MemberNumber, Ring, SLOTS, Slot, View};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{Clocks, ClocksWanted, PeerMessage, SlotHashes, Summary};
use siphasher::sip::SipHasher24;

use super::AntiEntropy;
use super::catch_up::Witness;
use super::sizes::set_bytes;
use crate::shard::core::Core;
use crate::shard::rebalancing::handoff::OutgoingSlots;
use crate::shard::replica_sets::classes::leading_slot;
use crate::shard::replies::Head;

/// A node is far behind if it lacks dots in at least a quarter of the compared slots. Otherwise it
/// is the peer that lags, and the peer speeds up its own rounds.
const FAR_BEHIND_DIVISOR: usize = 4;

impl AntiEntropy {
    /// Begins a round for one class of slots: sends the peer a fingerprint of each shared
    /// partition.
    pub(in crate::shard) fn begin_round(
        &mut self,
        core: &mut Core,
        view: &View,
        peer: MemberNumber,
        class: u16,
        classes: u16,
    ) {
        let request = core.ids.draw();
        let shared = self.shared.get(&peer).into_iter().flatten().copied();
        // A former replica pulls nothing. It only lets the others pull from it.
        let pulled = shared.filter(|index| view.ring.partitions[*index].is_sent(view.me));
        let (omitted, compared): (Vec<_>, Vec<_>) =
            pulled.partition(|index| self.is_known_to_differ(view, *index));
        let round = self.rounds.entry((peer, class)).or_default();
        round.is_repeat = round.request != 0;
        round.count += 1;
        (round.request, round.awaited_since) = (request, None);
        // What the peer had in the last round should have arrived by now, if it was in flight.
        round.clocks_before = std::mem::take(&mut round.clocks_now);
        let fingerprints = partition_fingerprints(core, &view.ring, class, classes);
        round.omitted.extend(omitted.iter().map(|index| view.ring.partitions[*index].first));
        let partitions = compared.iter().map(|index| {
            let fingerprint = fingerprints.get(index).copied().unwrap_or(0);
            (view.ring.partitions[*index].first, fingerprint)
        });
        let partitions: Vec<_> = partitions.collect();
        if partitions.is_empty() {
            return;
        }
        // The peer is normally silent about equal partitions. A recovering or joining replica needs
        // to hear of them, because equality shows that it has caught up.
        let recovering = core.is_recovering() || core.has_incoming();
        round.awaited_since = recovering.then_some(core.now.elapsed);
        let summary = Summary { class, classes, partitions, recovering };
        core.send(peer, Head::slot(leading_slot(class), request), PeerMessage::Summary(summary));
    }

    /// Whether comparing a partition would only cost traffic, because it is being pulled, or its copy is paused.
    fn is_known_to_differ(&self, view: &View, index: usize) -> bool {
        view.ring.paused && view.ring.partitions[index].incoming() == Some(view.me)
            || self.is_pulling_partition(&view.ring, index)
    }

    /// Answers a peer's summary with the fingerprints of all slots in the partitions that differ.
    pub(in crate::shard) fn on_summary(
        &mut self,
        core: &mut Core,
        from: MemberNumber,
        head: Head,
        summary: Summary,
    ) {
        let Some(view) = core.view.clone() else { return };
        let Summary { class, classes, partitions: theirs, recovering } = summary;
        if !core.holds_class(class, classes) {
            return;
        }
        if recovering {
            // It may pass dots on to a replica that has already reported, and then drop them in a rebuild.
            self.folding.forget_reports();
        }
        let own = partition_fingerprints(core, &view.ring, class, classes);
        let (mut slots, mut partitions) = (Vec::new(), Vec::new());
        let (mut equal, mut lacking) = (Vec::new(), Vec::new());
        for (first, fingerprint) in theirs {
            let Some(index) = core.shared_partition(from, &view, first) else { continue };
            // A copy that is being filled differs in every slot, and counts for nothing yet.
            if view.ring.partitions[index].incoming() == Some(view.me)
                && self.is_known_to_differ(&view, index)
            {
                continue;
            }
            // The peer must know whether this copy lost data itself: catching up with such a copy
            // proves less.
            lacking.extend(core.is_recovering_partition(&view.ring, index).then_some(first));
            let same = own.get(&index).copied().unwrap_or(0) == fingerprint;
            if same && holds(Rule::EqualIsQuiet) {
                self.note_equal_partition(core, from, &view.ring, index, class, classes);
                core.peer_has_partition(from, index, (class, classes));
                equal.extend(recovering.then_some(first));
            } else {
                slots.extend(slot_hashes(core, &view.ring, index, class, classes));
                partitions.push(first);
            }
        }
        // Equal replicas send no answer, so idle traffic is one summary for each round.
        if !partitions.is_empty() || !equal.is_empty() || recovering {
            let recovering = lacking;
            let hashes = SlotHashes { slots, partitions, class, classes, equal, recovering };
            core.send_comparison(from, head, hashes.slots.len(), PeerMessage::SlotHashes(hashes));
        }
    }

    /// Compares a peer's slot fingerprints, and asks for its clocks of the slots that differ.
    pub(in crate::shard) fn on_slot_hashes(
        &mut self,
        core: &mut Core,
        from: MemberNumber,
        head: Head,
        hashes: SlotHashes,
    ) {
        let Some(view) = core.view.clone() else { return };
        let SlotHashes { slots, partitions, class, classes, equal, recovering } = hashes;
        let holds_class = core.holds_class(class, classes);
        let Some(round) = self.rounds.get_mut(&(from, class)) else { return };
        // An answer to an earlier round is dropped.
        if !holds_class || round.request != head.request {
            return;
        }
        round.awaited_since = None;
        partitions.iter().chain(&equal).for_each(|first| _ = round.omitted.remove(first));
        round.peer_recovering.retain(|first| round.omitted.contains(first));
        round.peer_recovering.extend(recovering);
        // A peer with another ring may mean another partition by the same first slot.
        let same_ring = head.epoch == view.ring.epoch;
        let in_class = |slot: &Slot| slot.shard(classes) == class;
        for first in equal.into_iter().filter(|_| same_ring) {
            let Some(index) = core.shared_partition(from, &view, first) else { continue };
            let witness = self.witness(from, head, class, view.ring.partitions[index].first);
            for slot in view.ring.slots_of(index).filter(in_class) {
                self.catch_up.on_nothing_missing(core, slot, witness);
            }
        }
        // The peer leaves out its empty slots, whose fingerprint is 0.
        let (mut differ, mut theirs) = (Vec::new(), vec![0; usize::from(SLOTS)]);
        slots.into_iter().for_each(|(slot, hash)| theirs[usize::from(slot.number())] = hash);
        core.store.refresh_fingerprints();
        let shared =
            partitions.iter().filter_map(|first| core.shared_partition(from, &view, *first));
        for index in shared.collect::<Vec<_>>() {
            let witness = self.witness(from, head, class, view.ring.partitions[index].first);
            for slot in view.ring.slots_of(index).filter(in_class) {
                let theirs = theirs[usize::from(slot.number())];
                let equal = theirs == core.store.clock_fingerprint(slot);
                // There is nothing to pull from a peer whose slot is empty.
                if !equal && theirs != 0 {
                    differ.push(slot);
                    continue;
                }
                if equal {
                    core.peer_has((from, slot), None);
                }
                if !same_ring {
                    continue;
                }
                if equal {
                    self.note_equal_slot(core, from, slot);
                }
                // The peer has the same dots or none, so this copy has everything that it has.
                self.catch_up.on_nothing_missing(core, slot, witness);
            }
        }
        self.ask_for_clocks(core, (from, class), head, differ);
    }

    /// Asks the peer of a round for its clocks of these slots, as many as one round takes.
    fn ask_for_clocks(
        &mut self,
        core: &mut Core,
        (from, class): (MemberNumber, u16),
        head: Head,
        mut differ: Vec<Slot>,
    ) {
        let Some(round) = self.rounds.get_mut(&(from, class)) else { return };
        differ.retain(|slot| !self.queue.contains(*slot) && !core.is_copy_paused(*slot));
        if differ.is_empty() {
            return;
        }
        // The slots of the previous round come first, because a pull needs two comparisons in a
        // row. The others take turns.
        let again = |slot: &Slot| round.clocks_before.contains_key(slot);
        differ.sort_by_cached_key(|slot| (!again(slot), Some(*slot) <= round.last_compared, *slot));
        round.deferred = differ.split_off(differ.len().min(core.config.clocks_max));
        round.awaited_since = Some(core.now.elapsed);
        core.send(from, head, PeerMessage::ClocksWanted(ClocksWanted { slots: differ }));
    }

    /// Answers a peer's request for clocks. The peer is either comparing slots, or handing off a
    /// copy.
    pub(in crate::shard) fn on_clocks_wanted(
        &mut self,
        core: &mut Core,
        outgoing: &mut OutgoingSlots,
        from: MemberNumber,
        head: Head,
        wanted: ClocksWanted,
    ) {
        let Some(view) = core.view.clone() else { return };
        let mut room = core.config.page_bytes;
        let (mut clocks, mut durable) = (Vec::new(), false);
        for slot in wanted.slots.into_iter().take(core.config.clocks_max) {
            if !core.is_in_shard(slot) || !view.share(slot, from) && !view.is_replica(slot) {
                continue;
            }
            if !view.share(slot, from) {
                // The peer has a stray copy, which it will drop. No round covers it, and it may
                // hold data that no other node has, so it is pulled now.
                self.pull_from(slot, from);
            }
            // A peer that is handing off drops what these clocks cover, so they must be durable.
            durable |= !view.ring.partition(slot).is_sent(from);
            let clock = core.store.clock(slot).clone();
            let bytes = set_bytes(&clock);
            // The first clock is always sent, so that an oversized one cannot block progress.
            if bytes > room && !clocks.is_empty() {
                break;
            }
            room = room.saturating_sub(bytes);
            clocks.push((slot, clock));
        }
        if durable {
            outgoing.send_clocks_after_fsync(core, from, head, Clocks { clocks });
        } else {
            core.send_comparison(from, head, clocks.len(), PeerMessage::Clocks(Clocks { clocks }));
        }
        self.pull_more(core);
    }

    /// Compares a peer's clocks. Queues the slots that still lack what the peer had a round ago, or
    /// that have a gap which the peer can fill.
    pub(in crate::shard) fn on_clocks(
        &mut self,
        core: &mut Core,
        from: MemberNumber,
        head: Head,
        clocks: Clocks,
    ) {
        let Some(view) = core.view.clone() else { return };
        let class = head.slot.number();
        let round = self.rounds.get_mut(&(from, class));
        let Some(round) = round.filter(|round| round.request == head.request) else { return };
        round.awaited_since = None;
        // After a lost lane the clocks may be those of a new process, which has not said whether it
        // is recovering.
        let is_same_process = round.count > 0;
        let (deferred, is_first) = (std::mem::take(&mut round.deferred), !round.is_repeat);
        let (compared, mut behind, mut missed) = (clocks.clocks.len(), Vec::new(), 0);
        for (slot, clock) in clocks.clocks {
            if !core.is_in_shard(slot) {
                continue;
            }
            self.note_peer_clock(core, from, slot, &clock);
            core.peer_has((from, slot), Some(&clock));
            let own = core.store.clock(slot);
            let round = self.rounds.get_mut(&(from, class)).expect("it was there just now");
            round.last_compared = Some(slot);
            let before = round.clocks_before.get(&slot);
            let had_more = before.is_some_and(|before| !before.is_within(own));
            let has_more = !clock.is_within(own);
            // Dots that the peer got only recently may still be in flight to this node. Those that
            // it had a round ago, or that later dots have overtaken, were missed.
            let must_copy = had_more || own.has_gap_in(&clock);
            behind.extend(has_more.then_some(slot));
            // In the first round with a peer, a difference stems from before this node's start.
            missed += usize::from((must_copy || is_first) && lacks_writes(own, &clock));
            if must_copy && !self.stages.is_active(slot) {
                self.pull_from(slot, from);
            } else if has_more {
                // The next round shows whether these dots were only in flight.
                round.clocks_now.insert(slot, clock.clone());
            }
            if is_same_process {
                let witness = self.witness(from, head, class, view.ring.partition(slot).first);
                self.catch_up.on_clock(core, slot, witness, &clock);
            }
        }
        let are_many =
            |some: usize| !deferred.is_empty() && some * FAR_BEHIND_DIVISOR >= compared.max(1);
        if are_many(missed) {
            // This is typical after an outage. Comparing the other slots first would cost more than
            // a few needless pages.
            behind.into_iter().chain(deferred).for_each(|slot| self.pull_from(slot, from));
        } else if are_many(behind.len()) {
            self.schedule_soon(core);
        }
        self.pull_more(core);
    }

    /// What an answer of the present round says about its sender, in the partition that begins at
    /// `first`.
    fn witness(&self, peer: MemberNumber, head: Head, class: u16, first: Slot) -> Witness {
        let is_recovering = self.is_peer_recovering(peer, class, first);
        Witness { peer, epoch: head.epoch, is_recovering }
    }
}

/// Whether a peer's contiguous bases go beyond this copy's. It does not count that the peer has
/// folded more retired actors.
fn lacks_writes(own: &DotSet, theirs: &DotSet) -> bool {
    theirs
        .by_actor()
        .any(|(actor, ranges)| !own.covers_all_of(actor) && own.base(actor) < ranges.base())
}

/// For each partition, a hash of the clocks of its slots in one class. Partitions without any clock
/// are left out, and count as 0.
pub(super) fn partition_fingerprints(
    core: &Core,
    ring: &Ring,
    class: u16,
    classes: u16,
) -> BTreeMap<usize, u64> {
    core.store.refresh_fingerprints();
    let mut slots = core.store.slots().filter(|slot| slot.shard(classes) == class).peekable();
    let mut fingerprints = BTreeMap::new();
    while let Some(first) = slots.peek() {
        let index = ring.partition_index(*first);
        let next = ring.partitions.get(index + 1).map(|next| next.first);
        let mut hasher = SipHasher24::new();
        while let Some(slot) = slots.next_if(|slot| next.is_none_or(|next| *slot < next)) {
            // Little-endian, so that machines of either byte order get the same hash.
            hasher.write_u16(slot.number().to_le());
            hasher.write_u64(core.store.clock_fingerprint(slot).to_le());
        }
        fingerprints.insert(index, hasher.finish());
    }
    fingerprints
}

/// The fingerprints of a partition's slots in one class, without those of empty slots.
pub(super) fn slot_hashes<'a>(
    core: &'a Core,
    ring: &'a Ring,
    index: usize,
    class: u16,
    classes: u16,
) -> impl Iterator<Item = (Slot, u64)> + 'a {
    let slots = ring.slots_of(index).filter(move |slot| slot.shard(classes) == class);
    let hashed = slots.map(|slot| (slot, core.store.clock_fingerprint(slot)));
    hashed.filter(|(_, fingerprint)| *fingerprint != 0)
}
