//! Slot sync: replicas compare fingerprints of their clocks, then the clocks, and copy what they lack.
//!
//! ```text
//! each round, with the next peer that is up and shares partitions:
//!   Summary       per partition one fingerprint ─▶
//!                 ◀─ SlotHashes  per slot one, for partitions that differ
//!   ClocksWanted  of slots that differ ─▶
//!                 ◀─ Clocks
//!   Ask           for slots of which the peer had more a round ago, and still has ─▶
//!                 ◀─ Page, see `page`
//! ```
//!
//! The node that asks copies; the peer copies in rounds of its own. A slot is copied only for dots that the peer had
//! one round ago already, or that later ones have overtaken, so that writes under way cause no traffic. (Goncalves et al., *DottedDB*, 2017, for clocks
//! instead of Merkle trees.) A node that has missed writes in many slots copies all that differ, without further comparison.
//!
//! Invariant: at most one exchange per slot, a bounded number at a time, each given up when it makes no progress. An
//! exchange lives in memory: it ends with the process that began it.

mod apply;
mod bursts;
mod compare;
mod delete_log;
mod page;
mod pull;
mod sizes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;

use super::actor_gc::Folding;
use super::core::Core;
use super::handoff::OutgoingSlots;
use super::in_flight::waiting::Waiting;
use super::replica_sets::classes::{classes, leading_slot};
use crate::causality::DotSet;
use crate::ring::{Epoch, MemberNumber, Ring, Slot, View};
use crate::storage::Disk;

use bursts::BurstLimiter;
use delete_log::PeerClocks;
use page::Exchange;

pub(super) use page::{push_values, send_page};

/// Rounds for ring steps between two ordinary ones.
const TRANSITION_ROUNDS: u32 = 4;
/// After so many frames of requests between two rounds, ring steps make way for clients: their rounds are ...
const SLOW_TRANSITION_FRAMES: u64 = 2_000;
/// ... so many times as far apart.
const TRANSITION_SLOWDOWN: u32 = 4;
/// After so many, slots are copied a few at a time. A node that joins gets few requests while its peers serve many.
const BURST_LIMIT_FRAMES: u64 = 200;
/// So many keys show whether it pays to strip more.
const STRIP_BATCH: usize = 256;

/// What the shard remembers between rounds.
#[derive(Debug, Default)]
pub(super) struct AntiEntropy {
    /// When the next round begins. `None` before the first view.
    next_round: Option<Duration>,
    /// The peer of the last round.
    last_peer: Option<MemberNumber>,
    /// The peer of the last round for a ring step.
    last_transition_peer: Option<MemberNumber>,
    /// Rounds for ring steps since the last ordinary one.
    transition_rounds: u32,
    /// The count of the frames of requests at the last round, and how many had come since the one before.
    frames: u64,
    recent_frames: u64,
    bursts: BurstLimiter,
    /// The ring that `shared` is made from.
    ring: Option<Arc<Ring>>,
    /// Indexes of the partitions of which this node and a peer both have a copy.
    shared: BTreeMap<MemberNumber, Vec<usize>>,
    rounds: BTreeMap<(MemberNumber, u16), Round>,
    /// Slots to be copied, and the peer for each.
    queue: BTreeMap<Slot, MemberNumber>,
    /// Slots being copied.
    in_flight: BTreeSet<Slot>,
    /// The usual size of a page, in bytes.
    average_page_bytes: Option<u64>,
    /// The exchanges about them.
    pub(super) exchanges: Waiting<Exchange>,
    pub(super) peer_clocks: PeerClocks,
    pub(super) folding: Folding,
    /// Where the next round of stripping residual contexts begins.
    strip_from: Option<Slot>,
}

/// The last round with one peer, for one class of slots.
#[derive(Debug, Default)]
struct Round {
    request: u64,
    /// Whether there was a round with the peer before this one since the process began.
    is_repeat: bool,
    /// The peer's clocks in the round before, of slots in which it had more, and its epoch then.
    clocks_before: BTreeMap<Slot, (Epoch, DotSet)>,
    clocks_now: BTreeMap<Slot, (Epoch, DotSet)>,
    /// The slots that differ, and for which it has no room.
    deferred: Vec<Slot>,
    /// The last slot whose clock was received: the next round goes on after it.
    last_compared: Option<Slot>,
    /// First slots of the partitions in which the peer lost synced data itself, by its last report.
    peer_recovering: BTreeSet<Slot>,
}

impl AntiEntropy {
    /// When the next round begins, if there is a peer for it: one that shares a slot, or needs data that will be
    /// dropped here.
    pub(super) fn next_round(&self, has_outgoing: bool) -> Option<Duration> {
        self.next_round.filter(|_| !self.shared.is_empty() || has_outgoing)
    }

    /// When more slots are copied, if they wait only because copying is paced.
    pub(super) fn next_pull<D: Disk>(&self, core: &Core<D>) -> Option<Duration> {
        let paced = || self.in_flight.is_empty().then(|| core.pacer.next_pull_at());
        if self.queue.is_empty() { None } else { self.bursts.deferred_until().or_else(paced) }
    }

    /// Whether anything is being copied, or waits to be.
    pub(super) fn is_pulling(&self) -> bool {
        !self.queue.is_empty() || !self.in_flight.is_empty()
    }

    /// In how many slots of a class this node knows that it missed writes. Right after a start the first comparison with a
    /// peer tells; later a slot counts once the peer had more for a whole round, because writes under way are no gap.
    pub(super) fn slots_behind(&self, class: u16, classes: u16) -> u64 {
        let fresh = self.rounds.values().filter(|round| !round.is_repeat);
        let fresh = fresh.flat_map(|round| round.clocks_now.keys());
        let known = fresh.chain(self.queue.keys()).chain(&self.in_flight);
        let slots: BTreeSet<&Slot> = known.filter(|slot| slot.shard(classes) == class).collect();
        slots.len() as u64
    }

    /// Notes which members share which partitions.
    fn update_shared(&mut self, view: &View) {
        if self.ring.as_ref().is_some_and(|known| Arc::ptr_eq(known, &view.ring)) {
            return;
        }
        self.shared.clear();
        for (index, partition) in view.ring.partitions.iter().enumerate() {
            let parties = partition.parties();
            if parties.contains(&view.me) {
                let others = parties.into_iter().filter(|member| *member != view.me);
                let known = others.filter(|member| view.ring.member(*member).is_some());
                known.for_each(|member| self.shared.entry(member).or_default().push(index));
            }
        }
        self.queue.retain(|slot, peer| view.takes(*slot) && view.share(*slot, *peer));
        self.rounds.retain(|(peer, _), _| self.shared.contains_key(peer));
        self.ring = Some(view.ring.clone());
    }

    /// Whether a peer is catching up itself in the partition that begins there, by its report in the last round of a
    /// class.
    pub(super) fn is_peer_recovering(&self, peer: MemberNumber, class: u16, first: Slot) -> bool {
        self.rounds.get(&(peer, class)).is_some_and(|round| round.peer_recovering.contains(&first))
    }

    /// Whether a round is due. If so, the next one is set.
    pub(super) fn take_due_round<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        old: &OutgoingSlots,
    ) -> bool {
        let due = self.next_round.is_some_and(|at| at <= core.now.elapsed);
        if due {
            let frames = core.request_frames();
            self.recent_frames = frames - std::mem::replace(&mut self.frames, frames);
            self.next_round = None;
            self.schedule(core, old);
        }
        due
    }

    /// The next of the peers that a ring step waits for, except for one round in some.
    pub(super) fn next_transition_peer(
        &mut self,
        waited_for: &BTreeSet<MemberNumber>,
    ) -> Option<MemberNumber> {
        if waited_for.is_empty() || self.transition_rounds >= TRANSITION_ROUNDS {
            self.transition_rounds = 0;
            return None;
        }
        self.transition_rounds += 1;
        self.last_transition_peer = next_after(self.last_transition_peer, waited_for);
        self.last_transition_peer
    }

    /// The next in turn of these peers and all that share a slot.
    pub(super) fn next_peer(
        &mut self,
        view: &View,
        mut peers: BTreeSet<MemberNumber>,
    ) -> Option<MemberNumber> {
        peers.extend(self.shared.keys().copied().filter(|member| view.is_up(*member)));
        self.last_peer = next_after(self.last_peer, &peers);
        self.last_peer
    }

    /// Begins a round with a peer: one for each class of slots that this shard answers for.
    pub(super) fn begin_rounds<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        view: &View,
        peer: MemberNumber,
    ) {
        core.metrics.sync_rounds += 1;
        let classes = classes(core.config.shards, view, peer);
        for class in core.own_classes(classes) {
            self.begin_round(core, view, peer, class, classes);
            self.folding.request_fold_reports(core, view, peer, class, classes);
        }
    }
}

/// The peer after `last`, in a circle.
fn next_after(last: Option<MemberNumber>, peers: &BTreeSet<MemberNumber>) -> Option<MemberNumber> {
    let later = peers.iter().find(|peer| Some(**peer) > last);
    later.or_else(|| peers.first()).copied()
}

impl AntiEntropy {
    pub(super) fn on_view<D: Disk>(&mut self, core: &mut Core<D>, old: &OutgoingSlots) {
        let Some(view) = core.view.clone() else { return };
        self.update_shared(&view);
        if self.next_round.is_none() || !old.transition_peers(core, &view).is_empty() {
            self.schedule(core, old);
        }
    }

    /// Sets when the next round begins, unless one begins sooner.
    fn schedule<D: Disk>(&mut self, core: &mut Core<D>, old: &OutgoingSlots) {
        let waits =
            core.view.as_ref().is_some_and(|view| !old.transition_peers(core, view).is_empty());
        let interval = match (waits, self.recent_frames >= SLOW_TRANSITION_FRAMES) {
            (true, false) => core.config.transition_interval,
            (true, true) => core.config.transition_interval * TRANSITION_SLOWDOWN,
            (false, _) => core.config.anti_entropy_interval,
        };
        self.schedule_within(core, interval);
    }

    /// This node may be behind in more slots than one round takes. The next one begins soon, because a slot with gaps costs
    /// each of its requests the long way.
    fn schedule_soon<D: Disk>(&mut self, core: &mut Core<D>) {
        self.schedule_within(core, core.config.transition_interval);
    }

    fn schedule_within<D: Disk>(&mut self, core: &mut Core<D>, interval: Duration) {
        let wait = interval / 2 + interval.mul_f64(core.rng.random::<f64>());
        let next = core.now.elapsed + wait;
        self.next_round = Some(self.next_round.map_or(next, |set| set.min(next)));
    }
}

impl AntiEntropy {
    /// Strips a few keys, going round all that have a residual context: a clock also grows by the
    /// writes of other keys. It ends early where that is of little use, as in slots that have yet to catch up.
    pub(super) fn strip_residuals<D: Disk>(&mut self, core: &mut Core<D>) {
        let mut left = core.config.strips_per_round;
        while left > 0 {
            let (from, wanted) =
                (self.strip_from.unwrap_or(leading_slot(0)), left.min(STRIP_BATCH));
            let some = core.entry_counts.residues_from(from, wanted);
            self.strip_from = some.last().and_then(|(slot, _)| Slot::new(slot.number() + 1));
            let stripped =
                some.iter().filter(|(slot, key)| core.strip_residual(*slot, key)).count();
            if stripped * 2 < wanted || self.strip_from.is_none() {
                return;
            }
            left = left.saturating_sub(some.len());
        }
    }
}
