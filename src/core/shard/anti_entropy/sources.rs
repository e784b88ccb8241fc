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
//! Invariant: the choice of a source costs time at worst, and no data. The peer that was passed over
//! is asked at once or in a later round, and only clocks show that a slot has caught up (`catch_up`).

use rand::RngExt;
use ringdove_protocol::ring::{MemberNumber, Slot};

use super::AntiEntropy;
use super::exchange::{Exchange, FollowUp, Mode};
use super::pull::REQUESTS_PER_WINDOW;
use super::queue::Source;
use crate::shard::core::Core;

impl AntiEntropy {
    /// A new exchange for a slot that has left the queue.
    pub(super) fn exchange_for(&self, core: &mut Core, slot: Slot, source: Source) -> Exchange {
        let queued_for = source.peer();
        // The nonce is random, so that a page for an earlier process cannot match this exchange.
        let mut exchange = Exchange::new(slot, queued_for, core.rng.random(), Mode::OneSource);
        if let Source::Required(_) = source {
            return exchange;
        }
        if let Some(neighbour) = neighbour_before(core, slot, queued_for) {
            exchange.peer = neighbour;
            if !(self.healing.is_active() && leaves_link_to(core, slot, neighbour)) {
                exchange.follow_up = Some(FollowUp::OtherZone(queued_for));
            }
        }
        // After a cut between zones, only particular replicas have what is missing.
        if self.healing.is_active() {
            return exchange;
        }
        if self.slots_to_pull() * usize::from(core.config.shards) >= REQUESTS_PER_WINDOW {
            let least_busy = self.least_busy(core, slot, exchange.peer);
            substitute(&mut exchange, least_busy);
        }
        exchange.mode = Mode::Rotating { first_source: exchange.peer, bytes_from_source: 0 };
        exchange
    }

    /// Passes an exchange on to another source if the present one has done its share, or is busy.
    pub(super) fn change_source(&self, core: &Core, exchange: &mut Exchange) {
        let Mode::Rotating { mut first_source, bytes_from_source } = exchange.mode else { return };
        let is_due = bytes_from_source
            >= core.config.source_turn_bytes / u64::from(core.config.shards)
            || !core.copying.window.has_room_for(exchange.peer)
            || self.downloads.count_of(exchange.peer) > 0;
        if !is_due && !self.has_faster_source(core, exchange) {
            return;
        }
        let next = self.least_busy(core, exchange.slot, exchange.peer);
        if exchange.cursor.after.is_none() && next != exchange.peer {
            // No page has arrived yet, so the next source is a substitute for the whole slot.
            first_source = next;
            substitute(exchange, next);
        }
        exchange.peer = next;
        exchange.mode = Mode::Rotating { first_source, bytes_from_source: 0 };
    }

    /// Whether an exchange could go on at a far faster source.
    pub(super) fn has_faster_source(&self, core: &Core, exchange: &Exchange) -> bool {
        let sources = self.sources(core, exchange.slot, exchange.peer);
        matches!(exchange.mode, Mode::Rotating { .. })
            && is_far_slower(core, exchange.peer, &sources)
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
                && !core.peers.is_overdue(*it)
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

/// Lets another replica send a whole slot in the place of the exchange's peer.
fn substitute(exchange: &mut Exchange, other: MemberNumber) {
    if other != exchange.peer {
        exchange.follow_up.get_or_insert(FollowUp::IfNothingNew(exchange.peer));
        exchange.peer = other;
    }
}

/// The replica in this node's zone that is asked before `peer`, if that is in another zone.
fn neighbour_before(core: &Core, slot: Slot, peer: MemberNumber) -> Option<MemberNumber> {
    let view = core.view.as_ref().filter(|view| !view.is_near(peer))?;
    let partition = view.ring.partition(slot);
    let settling = partition.settling().map(|(member, _)| member);
    let has_copy = |it: &MemberNumber| *it != view.me && Some(*it) != settling;
    let answers = |it: MemberNumber| view.is_up(it) && !core.peers.is_overdue(it);
    partition.row.iter().copied().filter(has_copy).find(|it| view.is_near(*it) && answers(*it))
}

/// Whether a neighbour pulls a slot across the link for this node too, while their zone catches up.
fn leaves_link_to(core: &Core, slot: Slot, neighbour: MemberNumber) -> bool {
    let Some(view) = &core.view else { return false };
    let partition = view.ring.partition(slot);
    let position = |member| partition.row.iter().position(|it| *it == member);
    // A step and a recovery wait for particular sources, so they must reach those.
    partition.change.is_none()
        && !core.is_recovering_slot(slot)
        && position(neighbour) < position(view.me)
}

fn is_far_slower(core: &Core, source: MemberNumber, others: &[MemberNumber]) -> bool {
    others.iter().any(|other| core.copying.window.is_far_slower(core.now.elapsed, source, *other))
}
