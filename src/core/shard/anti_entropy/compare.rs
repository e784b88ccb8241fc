//! Comparing copies with a peer: fingerprints of partitions, then of slots, then clocks.
//!
//! Invariant: unless this node is far behind, a slot is copied only for dots that the peer had a round ago or that were skipped here.
//! It counts as caught up only with what the peer had under the ring that it named.

use std::collections::BTreeMap;
use std::hash::Hasher;

use siphasher::sip::SipHasher24;

use super::AntiEntropy;
use super::sizes::set_bytes;
use crate::causality::DotSet;
use crate::ring::{Epoch, MemberNumber, Ring, SLOTS, Slot, View};
use crate::rules::{Rule, holds};
use crate::shard::core::Core;
use crate::shard::handoff::OutgoingSlots;
use crate::shard::replica_sets::classes::leading_slot;
use crate::shard::replies::Head;
use crate::storage::Disk;
use crate::wire::{Clocks, ClocksWanted, PeerMessage, SlotHashes, Summary};

/// A node is behind if it lacks dots in this share of the slots that differ. Otherwise the peer is, and hurries itself.
const FAR_BEHIND_DIVISOR: usize = 4;

impl AntiEntropy {
    pub(in crate::shard) fn begin_round<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        view: &View,
        peer: MemberNumber,
        class: u16,
        classes: u16,
    ) {
        let request = core.ids.draw();
        let round = self.rounds.entry((peer, class)).or_default();
        round.is_repeat = round.request != 0;
        round.request = request;
        round.clocks_before = std::mem::take(&mut round.clocks_now);
        let fingerprints = partition_fingerprints(core, &view.ring, class, classes);
        let shared = self.shared.get(&peer).into_iter().flatten();
        // A former replica only lets others copy.
        let pulled = shared.filter(|index| view.ring.partitions[**index].is_sent(view.me));
        let partitions = pulled.map(|index| {
            let fingerprint = fingerprints.get(index).copied().unwrap_or(0);
            (view.ring.partitions[*index].first, fingerprint)
        });
        let partitions: Vec<_> = partitions.collect();
        if partitions.is_empty() {
            return;
        }
        let recovering = core.is_recovering() || core.has_incoming();
        let summary = Summary { class, classes, partitions, recovering };
        core.send(peer, Head::slot(leading_slot(class), request), PeerMessage::Summary(summary));
    }

    /// A peer begins a round: answers which slots differ in the partitions that differ.
    pub(in crate::shard) fn on_summary<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        from: MemberNumber,
        head: Head,
        summary: Summary,
    ) {
        let Some(view) = core.view.clone() else { return };
        let Summary { class, classes, partitions: theirs, recovering } = summary;
        if !core.holds_class(class, classes) {
            return;
        }
        let own = partition_fingerprints(core, &view.ring, class, classes);
        let (mut slots, mut partitions) = (Vec::new(), Vec::new());
        let (mut equal, mut lacking) = (Vec::new(), Vec::new());
        for (first, fingerprint) in theirs {
            let Some(index) = core.shared_partition(from, &view, first) else { continue };
            lacking.extend(core.is_recovering_partition(&view.ring, index).then_some(first));
            let same = own.get(&index).copied().unwrap_or(0) == fingerprint;
            if same && holds(Rule::EqualIsQuiet) {
                self.note_equal_partition(core, from, &view.ring, index, class, classes);
                equal.extend(recovering.then_some(first));
            } else {
                slots.extend(slot_hashes(core, &view.ring, index, class, classes));
                partitions.push(first);
            }
        }
        if !partitions.is_empty() || !equal.is_empty() {
            let recovering = lacking;
            let hashes = SlotHashes { slots, partitions, class, classes, equal, recovering };
            core.send(from, head, PeerMessage::SlotHashes(hashes));
        }
    }

    /// The peer reports its slots: asks for its clocks of those that differ.
    pub(in crate::shard) fn on_slot_hashes<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        from: MemberNumber,
        head: Head,
        hashes: SlotHashes,
    ) {
        let Some(view) = core.view.clone() else { return };
        let SlotHashes { slots, partitions, class, classes, equal, recovering } = hashes;
        let answers_for = core.holds_class(class, classes);
        let Some(round) = self.rounds.get_mut(&(from, class)) else { return };
        if !answers_for || round.request != head.request {
            return;
        }
        round.peer_recovering = recovering.into_iter().collect();
        for first in equal.into_iter().filter(|_| head.epoch == view.ring.epoch) {
            if let Some(index) = core.shared_partition(from, &view, first) {
                self.note_partition_caught_up(core, &view, index, class, from, head.epoch);
            }
        }
        // A peer with another ring may mean another partition by the same first slot.
        let same_ring = head.epoch == view.ring.epoch;
        let (mut differ, mut theirs) = (Vec::new(), vec![0; usize::from(SLOTS)]);
        slots.into_iter().for_each(|(slot, hash)| theirs[usize::from(slot.number())] = hash);
        core.store.refresh_fingerprints();
        let shared =
            partitions.iter().filter_map(|first| core.shared_partition(from, &view, *first));
        for index in shared.collect::<Vec<_>>() {
            for slot in view.ring.slots_of(index).filter(|slot| slot.shard(classes) == class) {
                let theirs = theirs[usize::from(slot.number())];
                let equal = theirs == core.store.clock_fingerprint(slot);
                // There is nothing to copy from a peer that has nothing.
                if !equal && theirs != 0 {
                    differ.push(slot);
                    continue;
                }
                if !same_ring {
                    continue;
                }
                if equal {
                    self.note_equal_slot(core, from, slot);
                }
                self.note_caught_up(core, slot, from, head.epoch);
            }
        }
        self.ask_for_clocks(core, (from, class), head, differ);
    }

    /// Asks the peer of a round for its clocks of as many of these slots as a round takes.
    fn ask_for_clocks<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        (from, class): (MemberNumber, u16),
        head: Head,
        mut differ: Vec<Slot>,
    ) {
        let Some(round) = self.rounds.get_mut(&(from, class)) else { return };
        differ.retain(|slot| !self.queue.contains_key(slot));
        if differ.is_empty() {
            return;
        }
        // First those checked a round ago, then the others in turn.
        let again = |slot: &Slot| round.clocks_before.contains_key(slot);
        differ.sort_by_cached_key(|slot| (!again(slot), Some(*slot) <= round.last_compared, *slot));
        round.deferred = differ.split_off(differ.len().min(core.config.clocks_max));
        core.send(from, head, PeerMessage::ClocksWanted(ClocksWanted { slots: differ }));
    }

    /// A peer asks for the clocks of slots.
    pub(in crate::shard) fn on_clocks_wanted<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        old: &mut OutgoingSlots,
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
                // The peer's dropped copy came back. It will be dropped again, and may hold data that no other node
                // has.
                self.pull_from(slot, from);
            }
            durable |= !view.ring.partition(slot).is_sent(from);
            let clock = core.store.clock(slot).clone();
            let bytes = set_bytes(&clock);
            if bytes > room && !clocks.is_empty() {
                break;
            }
            room = room.saturating_sub(bytes);
            clocks.push((slot, clock));
        }
        if durable {
            old.send_clocks_after_fsync(core, from, head, Clocks { clocks });
        } else {
            core.send(from, head, PeerMessage::Clocks(Clocks { clocks }));
        }
        self.pull_more(core);
    }

    /// The peer's clocks: copies the slots in which it had more a round ago than is here now, or that have a gap here.
    pub(in crate::shard) fn on_clocks<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        from: MemberNumber,
        head: Head,
        clocks: Clocks,
    ) {
        let class = head.slot.number();
        let round = self.rounds.get_mut(&(from, class));
        let Some(round) = round.filter(|round| round.request == head.request) else { return };
        let (left_out, is_first) = (std::mem::take(&mut round.deferred), !round.is_repeat);
        let (compared, mut behind, mut missed) = (clocks.clocks.len(), Vec::new(), 0);
        for (slot, clock) in clocks.clocks {
            if !core.is_in_shard(slot) {
                continue;
            }
            self.note_peer_clock(core, from, slot, &clock);
            let own = core.store.clock(slot);
            let round = self.rounds.get_mut(&(from, class)).expect("it was there just now");
            round.last_compared = Some(slot);
            let before = round.clocks_before.get(&slot);
            let had_more = before.is_some_and(|(_, before)| !before.is_within(own));
            let has_more = !clock.is_within(own);
            let must_copy = had_more || own.has_gap_in(&clock);
            behind.extend(has_more.then_some(slot));
            // The first round with a peer shows the writes from before the start.
            missed += usize::from((must_copy || is_first) && lacks_writes(own, &clock));
            // The own copy has all that the peer has now, or had then.
            let then = before.filter(|_| !had_more).map(|(epoch, _)| *epoch);
            let level = if has_more { then } else { Some(head.epoch) };
            if must_copy && !self.in_flight.contains(&slot) {
                self.pull_from(slot, from);
            } else if has_more {
                round.clocks_now.insert(slot, (head.epoch, clock));
            }
            if let Some(epoch) = level {
                self.note_caught_up(core, slot, from, epoch);
            }
        }
        let are_many =
            |some: usize| !left_out.is_empty() && some * FAR_BEHIND_DIVISOR >= compared.max(1);
        if are_many(missed) {
            // As after an outage. To compare the others first would cost more than the few needless pages.
            behind.into_iter().chain(left_out).for_each(|slot| self.pull_from(slot, from));
        } else if are_many(behind.len()) {
            self.schedule_soon(core);
        }
        self.pull_more(core);
    }

    /// The own copy has everything that another replica had of a slot at some moment of this process, when that replica
    /// had the ring of this epoch.
    pub(in crate::shard) fn note_caught_up<D: Disk>(
        &self,
        core: &mut Core<D>,
        slot: Slot,
        with: MemberNumber,
        epoch: Epoch,
    ) {
        if !core.is_recovering_slot(slot) && !core.is_incoming(slot) {
            return;
        }
        let Some(view) = &core.view else { return };
        let first = view.ring.partition(slot).first;
        let recovers = self.is_peer_recovering(with, slot.shard(core.classes_with(with)), first);
        if !recovers {
            core.on_transition_pulled(slot, with, epoch);
        }
        core.on_recovery_pulled(slot, with, recovers);
    }

    /// The same, for all slots of a partition that lie in a class.
    pub(in crate::shard) fn note_partition_caught_up<D: Disk>(
        &self,
        core: &mut Core<D>,
        view: &View,
        index: usize,
        class: u16,
        with: MemberNumber,
        epoch: Epoch,
    ) {
        if !core.is_recovering() && !core.has_incoming() {
            return;
        }
        let classes = core.classes_with(with);
        for slot in view.ring.slots_of(index).filter(|slot| slot.shard(classes) == class) {
            self.note_caught_up(core, slot, with, epoch);
        }
    }
}

/// Whether a peer's clock names dots that the own one lacks. That it has closed more retired actors does not count.
fn lacks_writes(own: &DotSet, theirs: &DotSet) -> bool {
    theirs
        .by_actor()
        .any(|(actor, runs)| !own.covers_all_of(actor) && own.base(actor) < runs.base())
}

/// For each partition a hash of the clocks of its slots of one class. Partitions without any are
/// left out, and count as 0.
pub(super) fn partition_fingerprints<D: Disk>(
    core: &Core<D>,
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
            hasher.write_u16(slot.number().to_le());
            hasher.write_u64(core.store.clock_fingerprint(slot).to_le());
        }
        fingerprints.insert(index, hasher.finish());
    }
    fingerprints
}

pub(super) fn slot_hashes<'a, D: Disk>(
    core: &'a Core<D>,
    ring: &'a Ring,
    index: usize,
    class: u16,
    classes: u16,
) -> impl Iterator<Item = (Slot, u64)> + 'a {
    let slots = ring.slots_of(index).filter(move |slot| slot.shard(classes) == class);
    let hashed = slots.map(|slot| (slot, core.store.clock_fingerprint(slot)));
    hashed.filter(|(_, fingerprint)| *fingerprint != 0)
}
