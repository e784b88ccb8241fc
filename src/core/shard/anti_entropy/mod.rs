//! Anti-entropy: replicas compare fingerprints of their clocks, then the clocks themselves, and
//! pull what they lack.
//!
//! Dynamo compares Merkle trees of the data. Here each slot's clock already names every write that
//! a replica has applied, so comparing clocks is enough (Gonçalves et al., *DottedDB*, 2017).
//!
//! Each round goes to the next peer that is up and shares partitions with this node:
//!
//! ```text
//!   Summary       one fingerprint for each partition ─▶
//!                 ◀─ SlotHashes  one for each slot of the partitions that differ
//!   ClocksWanted  the slots that differ ─▶
//!                 ◀─ Clocks
//!   Ask           a slot in which the peer had more a round ago, and still has ─▶
//!                 ◀─ Page, see `page`
//! ```
//!
//! Only the node that begins a round pulls. The peer pulls in rounds of its own. A slot is pulled
//! only for dots that the peer had a round ago already, or that later dots have overtaken, so
//! writes in flight cause no traffic. A node that has missed writes in many slots pulls all slots
//! that differ, without further comparison.
//!
//! While a replica set change waits for peers, a round goes to those as well. After another zone
//! was unreachable, the rounds are closer together for a while (`healing`).
//!
//! Two nodes may have different numbers of shards. So a round covers one *class* of slots, which
//! lies within one shard on both nodes.
//!
//! Invariant: there is at most one exchange for each slot, apart from those that a request waits
//! for, and a bounded number at a time. An
//! exchange is put off when its peer is silent. It lives in memory, and after a restart it goes on
//! where its range contexts end.

mod apply;
mod catch_up;
mod compare;
mod delete_log;
mod downloads;
mod exchange;
mod healing;
mod page;
mod progress;
mod pull;
mod queue;
mod sizes;
mod sources;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use ringdove_protocol::causality::DotSet;
use ringdove_protocol::ring::{MemberNumber, Ring, Slot, View};

use super::actor_gc::Folding;
use super::core::Core;
use super::in_flight::waiting::Waiting;
use super::rebalancing::handoff::OutgoingSlots;
use super::replica_sets::classes::{classes, leading_slot};

use crate::storage::Scan;
use catch_up::CatchUp;
use delete_log::{PeerClocks, TrimPass};
use exchange::{Exchange, Stages};
use healing::Healing;
use queue::PullQueue;

pub(super) use page::{decline_page, push_values, send_page};
pub(super) use sizes::position;

/// How many rounds may serve replica set changes between two ordinary rounds.
const TRANSITION_ROUNDS: u32 = 4;
/// The factor by which those rounds are further apart while requests wait, or pages are being pulled.
const TRANSITION_SLOWDOWN: u32 = 4;
/// The rounds with each peer after which a node that has returned has caught up: two comparisons lead to
/// a pull, and a third round leaves time for it.
const CATCH_UP_ROUNDS: usize = 3;
/// How many residual contexts are stripped before checking whether it pays to go on.
const STRIP_BATCH: usize = 256;

/// The state of anti-entropy in one shard.
#[derive(Debug, Default)]
pub(super) struct AntiEntropy {
    /// When the next round begins. `None` before the first view.
    next_round: Option<Duration>,
    /// The peer of the last round.
    last_peer: Option<MemberNumber>,
    /// The peer of the last round for a replica set change.
    last_transition_peer: Option<MemberNumber>,
    /// The rounds for replica set changes since the last ordinary one.
    transition_rounds: u32,
    /// Whether the next round was put off because of pulls.
    has_slowed_rounds: bool,
    /// The ring that `shared` is made from.
    ring: Option<Arc<Ring>>,
    /// For each peer, the indexes of the partitions of which both nodes have a copy.
    shared: BTreeMap<MemberNumber, Vec<usize>>,
    /// The last round with each peer, by class of slots.
    rounds: BTreeMap<(MemberNumber, u16), Round>,
    queue: PullQueue,
    /// The exchanges with their timers, by request ID.
    pub(super) exchanges: Waiting<Exchange>,
    stages: Stages,
    catch_up: CatchUp,
    pub(super) downloads: downloads::Downloads,
    /// When requests may go on, if a limit on the rate holds them back.
    held_until: Option<Duration>,
    healing: Healing,
    /// From this node's return until it has caught up: the rounds that have begun with nothing left to
    /// compare or pull.
    rounds_since_return: Option<usize>,
    /// The same for ordinary rounds, from the last time at which this node may have missed writes:
    /// its return, the end of a cut between it and a peer, or a lack of room.
    rounds_since_cut: Option<usize>,
    /// The peers that have been up or were there before a restart, and whether each is up now.
    known_peers: BTreeMap<MemberNumber, bool>,
    /// A moving average of the size of recent pages.
    average_page_bytes: Option<u64>,
    /// The bytes per second at which the last page with values was read from its disk.
    source_read_rate: Option<u64>,
    pub(super) peer_clocks: PeerClocks,
    trim_pass: Option<TrimPass>,
    pub(super) folding: Folding,
    /// Where the next round of stripping residual contexts begins.
    strip_from: Option<Slot>,
}

/// The last round with one peer, for one class of slots.
#[derive(Debug, Default)]
struct Round {
    request: u64,
    /// When the peer was sent a message of this round that it must answer, and has not yet.
    awaited_since: Option<Duration>,
    /// Whether there was a round with the peer before this one since the process began.
    is_repeat: bool,
    /// How many rounds have begun since the lane to the peer was last lost.
    count: usize,
    /// The peer's clocks in the previous round, for the slots in which it had more.
    clocks_before: BTreeMap<Slot, DotSet>,
    /// The clocks of this round that will be `clocks_before` in the next.
    clocks_now: BTreeMap<Slot, DotSet>,
    /// The slots that differ, but did not fit into this round's request for clocks.
    deferred: Vec<Slot>,
    /// The last slot whose clock was received. The next round continues after it.
    last_compared: Option<Slot>,
    /// The first slots of the partitions in which the peer is recovering from lost data, by its
    /// last report.
    peer_recovering: BTreeSet<Slot>,
    /// Those of the partitions that were left out of a round, and have not been reported on since.
    omitted: BTreeSet<Slot>,
}

impl AntiEntropy {
    /// When the next round begins, if there is a peer for it: one that shares a slot, or that must
    /// confirm an outgoing slot.
    pub(super) fn next_round(&self, has_outgoing: bool) -> Option<Duration> {
        self.next_round.filter(|_| !self.shared.is_empty() || has_outgoing)
    }

    /// When the next pull may begin, if pulls wait only for the time to pass.
    pub(super) fn next_pull(&self) -> Option<Duration> {
        self.held_until
    }

    fn slots_to_pull(&self) -> usize {
        self.queue.len() + self.stages.active_count()
    }

    /// Whether slots of a partition are being pulled. Comparing it would tell little then, and on a slow link
    /// the fingerprints would take as long as the pages.
    fn is_pulling_partition(&self, ring: &Ring, index: usize) -> bool {
        let first = ring.partitions[index].first;
        let in_flight = self.stages.active(first..).next();
        [self.queue.next_from(first), in_flight]
            .into_iter()
            .flatten()
            .any(|slot| ring.partition_index(slot) == index)
    }

    /// Stops waiting for what a member has yet to send.
    pub(super) fn on_lane_lost(&mut self, member: MemberNumber) {
        self.rounds.range_mut((member, 0)..=(member, u16::MAX)).for_each(|(_, round)| {
            round.awaited_since = None;
            round.count = 0;
        });
        self.downloads.on_lane_lost(member);
        // The member may come back with another disk.
        self.folding.forget_reports_of(member);
    }

    /// Whether any slot is being pulled, or waits to be.
    pub(super) fn is_pulling(&self) -> bool {
        self.slots_to_pull() > 0
    }

    /// Notes that this node has restarted, so that it lacks the writes that were made meanwhile.
    pub(super) fn begin_return(&mut self) {
        self.rounds_since_return = Some(0);
        self.rounds_since_cut = Some(0);
    }

    /// Whether this shard may still lack writes that were made while the node was down.
    #[inline]
    pub(super) fn may_be_behind(&self) -> bool {
        self.rounds_since_return.is_some() && !self.shared.is_empty()
    }

    /// Whether this shard may lack writes that no comparison has shown yet.
    pub(super) fn may_have_missed_writes(&self, core: &Core) -> bool {
        self.rounds_since_cut.is_some() && !self.shared.is_empty()
            || core.copying.receives_hints(core.now.elapsed)
    }

    /// Notes the peers that are up again.
    fn note_ended_cuts(&mut self, view: &View) {
        self.known_peers.retain(|peer, _| self.shared.contains_key(peer));
        for peer in self.shared.keys() {
            if !view.is_up(*peer) {
                // A peer that was down before this node's restart has never been up here, but it
                // may have taken writes meanwhile.
                if self.rounds_since_return.is_some() || self.known_peers.contains_key(peer) {
                    self.known_peers.insert(*peer, false);
                }
            } else if self.known_peers.insert(*peer, true) == Some(false) {
                self.rounds_since_cut = Some(0);
            }
        }
    }

    fn count_catch_up_round(&mut self, core: &Core) {
        let is_busy = core.is_returning
            || self.is_pulling()
            || self.rounds.iter().any(|((peer, _), round)| {
                !round.deferred.is_empty()
                    || round.count <= CATCH_UP_ROUNDS && self.downloads.has_comparison(*peer)
            });
        let needed = CATCH_UP_ROUNDS * self.shared.len();
        let counted = |rounds: Option<usize>, counts: bool| {
            rounds.map(|it| it + usize::from(counts)).filter(|it| *it <= needed)
        };
        self.rounds_since_return = counted(self.rounds_since_return, !is_busy);
        // A difference is pulled only once two rounds in a row have fetched the peer's clocks. Under a
        // steady load there always is one, of writes in flight, so only the first rounds wait for that.
        let knows_difference = self.rounds.iter().any(|((peer, _), round)| {
            let differs = round.awaited_since.is_some() || !round.clocks_now.is_empty();
            differs && round.count <= 2 * CATCH_UP_ROUNDS && core.is_up(*peer)
        });
        self.rounds_since_cut = if core.can_accept_pages() {
            // The rounds for a replica set change do not go to every peer.
            let counts = !is_busy && !knows_difference && self.transition_rounds == 0;
            counted(self.rounds_since_cut, counts)
        } else {
            Some(0)
        };
    }

    /// Whether rounds with a peer pause, because the last one was slow and has found nothing to pull.
    pub(super) fn rests_with(&self, core: &Core, peer: MemberNumber) -> bool {
        let mut rounds = self.rounds.range((peer, 0)..=(peer, u16::MAX));
        self.downloads.is_resting(core.now.elapsed, peer)
            && !core.is_recovering()
            && !self.may_be_behind()
            && rounds.all(|(_, round)| round.clocks_now.is_empty())
    }

    /// When a peer was last sent a message of a round that it has yet to answer.
    pub(super) fn awaited_since(&self, peer: MemberNumber) -> Option<Duration> {
        let rounds = self.rounds.range((peer, 0)..=(peer, u16::MAX));
        rounds.filter_map(|(_, round)| round.awaited_since).max()
    }

    /// In how many slots of a class this node knows that it missed writes.
    pub(super) fn slots_behind(&self, class: u16, classes: u16) -> u64 {
        // Right after a start, the first comparison with a peer counts. Later a slot counts only
        // once it is to be pulled, because the difference may be a write in flight.
        let fresh = self.rounds.values().filter(|round| !round.is_repeat);
        let fresh = fresh.flat_map(|round| round.clocks_now.keys());
        let known = fresh.chain(self.queue.slots()).copied().chain(self.stages.active(..));
        // A node has missed nothing in a slot of which it is not a replica yet.
        let known = known.filter(|slot| !self.queue.is_prepared(*slot));
        let slots: BTreeSet<Slot> = known.filter(|slot| slot.shard(classes) == class).collect();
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
        // The new ring may have taken slots from this node or from its peers.
        let keep = |slot, peer| view.takes(slot) && view.share(slot, peer);
        self.queue.reorder(
            &view.ring.partitions,
            view.me,
            |at| view.ring.lacks_replica(at, |it| view.is_up(it)),
            keep,
        );
        self.rounds.retain(|(peer, _), _| self.shared.contains_key(peer));
        if let Some(before) = self.ring.replace(view.ring.clone()) {
            self.catch_up.on_ring(&before, &view.ring);
        }
    }

    /// Whether a peer is itself recovering in the partition that begins at `first`, by its report
    /// in the last round of a class.
    pub(super) fn is_peer_recovering(&self, peer: MemberNumber, class: u16, first: Slot) -> bool {
        self.rounds.get(&(peer, class)).is_some_and(|round| round.peer_recovering.contains(&first))
    }

    /// Whether a round is due. If so, the one after it is scheduled.
    pub(super) fn take_due_round(&mut self, core: &mut Core, outgoing: &OutgoingSlots) -> bool {
        let due = self.next_round.is_some_and(|at| at <= core.now.elapsed);
        if due {
            let slots_left = core.slots_to_copy();
            let is_rebalancing = core.view.as_ref().is_some_and(|view| is_rebalancing(&view.ring));
            if is_rebalancing || self.may_be_behind() {
                core.copying.meter.keep(core.now.elapsed);
            }
            if is_rebalancing && core.view.as_ref().is_some_and(|view| view.ring.paused) {
                core.copying.meter.on_pause(core.now.elapsed);
            }
            core.copying.meter.on_round(core.now.elapsed, slots_left);
            self.next_round = None;
            self.healing.on_round();
            self.catch_up.drop_needless(core);
            self.count_catch_up_round(core);
            self.schedule(core, outgoing);
        }
        due
    }

    /// The next of the peers that a replica set change waits for. `None` if there is none, or if it
    /// is time for an ordinary round.
    pub(super) fn next_transition_peer(
        &mut self,
        waited_for: &BTreeSet<MemberNumber>,
    ) -> Option<MemberNumber> {
        // A long rebalancing must not starve anti-entropy with the other peers.
        if waited_for.is_empty() || self.transition_rounds >= TRANSITION_ROUNDS {
            self.transition_rounds = 0;
            return None;
        }
        self.transition_rounds += 1;
        self.last_transition_peer = next_after(self.last_transition_peer, waited_for);
        self.last_transition_peer
    }

    /// The peer of an ordinary round: the next in turn of `peers` and all live members that share a
    /// slot.
    pub(super) fn next_peer(
        &mut self,
        view: &View,
        mut peers: BTreeSet<MemberNumber>,
    ) -> Option<MemberNumber> {
        peers.extend(self.shared.keys().copied().filter(|member| view.is_up(*member)));
        self.last_peer = next_after(self.last_peer, &peers);
        self.last_peer
    }

    /// Begins a round with a peer, once for each class of slots that this shard holds.
    pub(super) fn begin_rounds(&mut self, core: &mut Core, view: &View, peer: MemberNumber) {
        core.metrics.sync_rounds += 1;
        let classes = classes(core.config.shards, view, peer);
        for class in core.own_classes(classes) {
            self.begin_round(core, view, peer, class, classes);
            self.folding.request_fold_reports(core, view, peer, class, classes);
        }
    }
}

fn is_rebalancing(ring: &Ring) -> bool {
    ring.partitions.iter().any(|at| at.goal.is_some() || at.change.is_some())
}

/// The peer after `last`, in round-robin order.
fn next_after(last: Option<MemberNumber>, peers: &BTreeSet<MemberNumber>) -> Option<MemberNumber> {
    let later = peers.iter().find(|peer| Some(**peer) > last);
    later.or_else(|| peers.first()).copied()
}

impl AntiEntropy {
    pub(super) fn on_view(&mut self, core: &mut Core, outgoing: &OutgoingSlots) {
        let Some(view) = core.view.clone() else { return };
        if self.ring.as_ref().is_some_and(|before| before.copy_rate != view.ring.copy_rate) {
            core.copying.rate.free_at = Duration::ZERO;
            self.held_until = Some(core.now.elapsed);
        }
        if is_rebalancing(&view.ring) && !self.ring.as_deref().is_some_and(is_rebalancing) {
            core.copying.meter.restart();
        }
        if self.ring.is_none() {
            self.recall_interrupted(core);
        }
        self.update_shared(&view);
        self.note_ended_cuts(&view);
        let has_healed = self.healing.on_view(&view, self.shared.keys().copied());
        // A replica set change should not wait for the next ordinary round.
        if self.next_round.is_none()
            || has_healed
            || !outgoing.transition_peers(core, &view).is_empty()
        {
            self.schedule(core, outgoing);
        }
    }

    /// Schedules the next round, unless one is scheduled sooner.
    fn schedule(&mut self, core: &mut Core, outgoing: &OutgoingSlots) {
        let waits = core
            .view
            .as_ref()
            .is_some_and(|view| !outgoing.transition_peers(core, view).is_empty());
        self.has_slowed_rounds = waits && self.is_pulling();
        let interval = match (waits, self.has_slowed_rounds || core.load_shedder.is_busy()) {
            (true, false) => core.config.transition_interval,
            // On a slow link, the summaries of all shards would take a good part of it.
            (true, true) => {
                (2 * core.copying.window.delay())
                    .min(core.config.anti_entropy_interval)
                    .max(core.config.transition_interval)
                    * TRANSITION_SLOWDOWN
            }
            (false, _) => self.healing.interval(core.config.anti_entropy_interval),
        };
        self.schedule_within(core, interval);
    }

    /// Schedules an early round, because this node may be behind in more slots than one round
    /// compares. A slot with gaps sends all its requests down the slow path.
    fn schedule_soon(&mut self, core: &mut Core) {
        self.schedule_within(core, core.config.transition_interval);
    }

    fn schedule_within(&mut self, core: &mut Core, interval: Duration) {
        // Jitter of half an interval either way keeps the nodes' rounds out of step.
        let wait = interval / 2 + interval.mul_f64(core.rng.random::<f64>());
        let next = core.now.elapsed + wait;
        self.next_round = Some(self.next_round.map_or(next, |set| set.min(next)));
    }
}

impl AntiEntropy {
    /// Strips the residual contexts of some keys, in turn. The writes of other keys also advance a
    /// slot's clock, so a context can become redundant without any write to its own key.
    pub(super) fn strip_residuals(&mut self, core: &mut Core) {
        core.store.drop_covered_ranges();
        let mut left = core.config.strips_per_round;
        while left > 0 {
            let (from, wanted) =
                (self.strip_from.unwrap_or(leading_slot(0)), left.min(STRIP_BATCH));
            let some = core.entry_counts.residues_from(from, wanted);
            if core.store.defers_keys(Scan::Residues, some.iter().map(|(_, key)| key)) {
                return;
            }
            self.strip_from = some.last().and_then(|(slot, _)| Slot::new(slot.number() + 1));
            let stripped =
                some.iter().filter(|(slot, key)| core.strip_residual(*slot, key)).count();
            // If fewer than half could be stripped, as in slots that have yet to catch up, trying
            // more would be of little use.
            if stripped * 2 < wanted || self.strip_from.is_none() {
                return;
            }
            left = left.saturating_sub(some.len());
        }
    }
}
