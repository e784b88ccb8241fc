//! Chooses the replica from which a slot is pulled.
//!
//! A slot is queued for the first peer whose clock showed a difference. When there is much to copy, it
//! goes to whichever replica at the same distance has the least to do. The pages of a large slot come
//! from them in turn, since any replica whose clock covers that of the first page can continue. A replica
//! that is far slower than another is left out, or the end of the copy would wait for its last values.
//!
//! The own zone comes first. Before a slot is pulled from another zone, it is pulled from a
//! replica in this one, so that only what the whole zone lacks crosses the link.
//!
//! After a cut, the whole zone lacks the same writes. While it catches up (`healing`), only a
//! slot's first live replica in the zone pulls across the link.
//!
//! Invariant: a pull from a neighbour never shows that the slot has caught up with the other zone.
//! The pull from there follows at once, or in a later round. So a neighbour that is behind or
//! recovering costs time, but no data. Nor does any other substitute show anything about the peer.

use std::collections::BTreeMap;

use ringdove_protocol::ring::{MemberNumber, Slot};

use super::AntiEntropy;
use super::exchange::Exchange;
use super::pull::REQUESTS_PER_WINDOW;
use crate::shard::core::Core;

/// The slots that are pulled from another replica first, each with the peer whose turn is next.
#[derive(Debug, Default)]
pub(super) struct Detours(BTreeMap<Slot, MemberNumber>);

impl Detours {
    /// The peer to ask now for a slot that was queued for `peer`.
    fn source(
        &mut self,
        core: &Core,
        slot: Slot,
        peer: MemberNumber,
        is_healing: bool,
    ) -> MemberNumber {
        let is_second_pull = self.0.remove(&slot).is_some();
        let Some(view) = core.view.as_ref().filter(|view| !is_second_pull && !view.is_near(peer))
        else {
            return peer;
        };
        let partition = view.ring.partition(slot);
        let settling = partition.settling().map(|(member, _)| member);
        let has_copy = |it: &MemberNumber| *it != view.me && Some(*it) != settling;
        let answers = |it: MemberNumber| view.is_up(it) && !core.slow_peers.is_late(it);
        let mut replicas = partition.row.iter().copied().filter(has_copy);
        let Some(neighbour) = replicas.find(|it| view.is_near(*it) && answers(*it)) else {
            return peer;
        };
        let position = |member| partition.row.iter().position(|it| *it == member);
        // A step and a recovery wait for particular sources, so they must reach those.
        let may_wait = is_healing && partition.change.is_none() && !core.is_recovering_slot(slot);
        if !(may_wait && position(neighbour) < position(view.me)) {
            self.0.insert(slot, peer);
        }
        neighbour
    }

    /// Gives up the pull that would follow the current exchange of a slot.
    pub(super) fn cancel(&mut self, slot: Slot) {
        self.0.remove(&slot);
    }

    /// The peer from which a slot is pulled after the current exchange.
    pub(super) fn next_source(&self, slot: Slot) -> Option<MemberNumber> {
        self.0.get(&slot).copied()
    }
}

impl AntiEntropy {
    /// Sets the source of a new exchange, whose slot was queued for its present peer.
    pub(super) fn choose_source(&mut self, core: &Core, exchange: &mut Exchange) {
        let Exchange { slot, peer: queued_for, .. } = *exchange;
        let is_second_pull = self.detours.next_source(slot).is_some();
        let nearest = self.detours.source(core, slot, queued_for, self.healing.is_active());
        // After a cut between zones, only particular replicas have what is missing.
        exchange.may_change_source = !is_second_pull && !self.healing.is_active();
        let is_shared = exchange.may_change_source
            && self.slots_to_pull() * usize::from(core.config.shards) >= REQUESTS_PER_WINDOW;
        exchange.peer = if is_shared { self.least_busy(core, slot, nearest) } else { nearest };
        exchange.first_source = exchange.peer;
        // A peer that was asked without a round has not said whether it is recovering.
        exchange.is_proof = exchange.peer == queued_for;
        exchange.is_substitute =
            exchange.peer != nearest && self.detours.next_source(slot).is_none();
        if exchange.is_substitute {
            self.detours.0.insert(slot, queued_for);
        }
    }

    /// Passes an exchange on to another source if the present one has done its share, or is busy.
    pub(super) fn change_source(&mut self, core: &Core, exchange: &mut Exchange) {
        let is_due = exchange.bytes_from_source
            >= core.config.source_turn_bytes / u64::from(core.config.shards)
            || !core.copying.window.has_room_for(exchange.peer)
            || self.downloads.count_of(exchange.peer) > 0;
        if !exchange.may_change_source || !is_due && !self.has_faster_source(core, exchange) {
            return;
        }
        let next = self.least_busy(core, exchange.slot, exchange.peer);
        if exchange.after.is_none() && next != exchange.peer {
            // No page has arrived yet, so the next source is a substitute for the whole slot.
            exchange.first_source = next;
            exchange.is_proof = false;
            if self.detours.next_source(exchange.slot).is_none() {
                exchange.is_substitute = true;
                self.detours.0.insert(exchange.slot, exchange.peer);
            }
        }
        exchange.peer = next;
        exchange.bytes_from_source = 0;
    }

    /// Whether an exchange could go on at a far faster source.
    pub(super) fn has_faster_source(&self, core: &Core, exchange: &Exchange) -> bool {
        let sources = self.sources(core, exchange.slot, exchange.peer);
        exchange.may_change_source && is_far_slower(core, exchange.peer, &sources)
    }

    /// Of the sources that could stand in for `peer`, the one with the least to do.
    fn least_busy(&self, core: &Core, slot: Slot, peer: MemberNumber) -> MemberNumber {
        let Some(view) = &core.view else { return peer };
        let partition = view.ring.partition(slot);
        let sources = self.sources(core, slot, peer);
        let fast = sources.iter().copied().filter(|it| !is_far_slower(core, *it, &sources));
        // The shards of a node know nothing of each other, so a tie must not go to the same replica in all.
        fast.min_by_key(|it| {
            (
                self.downloads.count_of(*it),
                core.copying.window.load_of(*it),
                partition.coordinator_rank(slot, *it),
            )
        })
        .unwrap_or(peer)
    }

    /// `peer`, and the complete replicas that are as near.
    fn sources(&self, core: &Core, slot: Slot, peer: MemberNumber) -> Vec<MemberNumber> {
        let Some(view) = &core.view else { return vec![peer] };
        let partition = view.ring.partition(slot);
        let is_fit = |it: &MemberNumber| {
            *it != view.me
                && view.is_up(*it)
                && !core.slow_peers.is_late(*it)
                && view.is_near(*it) == view.is_near(peer)
                && partition.settling().is_none_or(|(settling, _)| settling != *it)
                && !self.is_peer_recovering(
                    *it,
                    slot.shard(core.classes_with(*it)),
                    partition.first,
                )
        };
        [peer].into_iter().chain(partition.row.iter().copied().filter(is_fit)).collect()
    }
}

fn is_far_slower(core: &Core, source: MemberNumber, others: &[MemberNumber]) -> bool {
    others.iter().any(|other| core.copying.window.is_far_slower(core.now.elapsed, source, *other))
}
