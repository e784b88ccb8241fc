//! Confirms many slots at once: finds out that the local copy has all that a quorum has.
//!
//! The shard sends enough other replicas the fingerprints of the slots' clocks, and each answers with
//! those of its clocks that differ. A write that was acknowledged at a quorum is on one of these
//! replicas or on this one. So if the local clock covers theirs, the local copy has every such write,
//! and reading it is as good as a read at quorum. Other levels differ only in how many replicas are asked,
//! and in which zone. At the level one, nobody is.
//!
//! A replica also lists the clocks that are not durable yet. So a slot that no answer lists is on all
//! their disks, which a write that finds nothing to do relies on.
//!
//! A replica that forwards an update sends its own fingerprint along. If that equals the coordinator's, and
//! the two meet the level, nobody else is asked about the slot.
//!
//! A confirmation repairs nothing and asks nobody twice. What it cannot confirm is left to an ordinary
//! read, which then asks an overdue replica last. That is the hedged read.
//!
//! Invariant: a confirmation begins after the work that relies on it has arrived, and holds only under
//! the ring that it began under. Not here: that work (`batched`, `expiry`, `commands`).

use std::collections::BTreeSet;
use std::time::Duration;

use ringdove_protocol::ring::{Epoch, MemberNumber, SLOTS, Slot};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{
    BatchedCommand, BatchedMessage, Clocks, Confirm, Decline, Level, Options, PeerMessage,
};

use crate::shard::core::Core;
use crate::shard::core::replica_table::OtherReplicas;
use crate::shard::core::unsynced::DeferredAnswer;
use crate::shard::flow_control::latency::Timed;
use crate::shard::in_flight::continuations::Ready;
use crate::shard::in_flight::verdict::Verdict;
use crate::shard::in_flight::waiting::Waiting;
use crate::shard::replies::Head;

/// What a confirmation is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::shard) enum Reason {
    /// Commands of clients with this read level and these options. `in_flight` counts those of all levels.
    Commands { level: Level, options: Options, in_flight: usize },
    /// The removal of expired values.
    Expiry,
    /// Sweeps, for which all replicas are asked, and answer after their fsync.
    Sweeps,
}

/// A confirmation that waits for answers.
#[derive(Debug)]
pub(in crate::shard) struct Confirmation {
    reason: Reason,
    epoch: Epoch,
    /// How many slots had been reset when it began.
    resets: u64,
    began: Duration,
    /// How long a confirmation for commands waits for its answers.
    hedge_delay: Duration,
    /// The questions that are not answered yet.
    questions: Vec<Question>,
    verdict: Verdict,
}

/// The slots that one shard of another replica is asked about.
#[derive(Debug)]
struct Question {
    peer: MemberNumber,
    /// The number of classes between the two nodes, and the class of the slots.
    classes: u16,
    class: u16,
    slots: Vec<Slot>,
}

/// The confirmations of a shard.
#[derive(Debug, Default)]
pub(in crate::shard) struct Confirmations {
    pub(in crate::shard) waiting: Waiting<Confirmation>,
    /// The slots that have been asked about before, if a rule is switched off.
    asked_before: BTreeSet<Slot>,
}

impl Confirmation {
    /// Adds a slot to the questions of enough replicas. Returns `false` if there are too few.
    #[inline]
    fn add(&mut self, core: &Core, slot: Slot) -> bool {
        let Some(others) = core.replicas.others(slot) else { return false };
        let (level, options) = match self.reason {
            Reason::Commands { level, options, .. } => (level, options),
            Reason::Expiry => (Level::Quorum, Options::NONE),
            Reason::Sweeps => (Level::All, Options::NONE),
        };
        let others = others.in_scope(options);
        let Some(needed) = others.needed_for(level, Options::NONE) else { return false };
        // This replica is one of them.
        let needed = needed - 1;
        // The confirmation waits for the replicas that it asks anyway, so they come first.
        let mut chosen = 0;
        for question in &mut self.questions {
            if chosen < needed && question.takes(slot) && others.counts(question.peer) {
                question.slots.push(slot);
                chosen += 1;
            }
        }
        if chosen == needed {
            return true;
        }
        let ordered = others.in_read_order(&core.peers, core.now.elapsed);
        for (at, &peer) in ordered.up().iter().enumerate() {
            let is_asked = self.questions.iter().any(|it| it.peer == peer && it.takes(slot));
            if chosen < needed && !is_asked && others.counts(peer) {
                let classes = core.classes_with(peer);
                let class = slot.shard(classes);
                self.questions.push(Question { peer, classes, class, slots: vec![slot] });
                if let Reason::Commands { in_flight, .. } = self.reason {
                    let delay =
                        core.peers.hedge_delay(&ordered.up()[at..], Timed::Fetch, in_flight);
                    self.hedge_delay = self.hedge_delay.max(delay);
                }
                chosen += 1;
            }
        }
        chosen == needed
    }
}

impl Question {
    /// Whether a slot belongs to the shard that is asked.
    #[inline]
    fn takes(&self, slot: Slot) -> bool {
        slot.shard(self.classes) == self.class
    }
}

impl Confirmations {
    /// Begins to confirm these slots, which may repeat. [`Ready::Confirmed`] has the outcome under
    /// the ID that is returned.
    pub(in crate::shard) fn begin(
        &mut self,
        core: &mut Core,
        reason: Reason,
        slots: impl Iterator<Item = Slot>,
    ) -> u64 {
        let mut confirmation = Confirmation {
            reason,
            epoch: core.epoch(),
            resets: core.metrics.slots_started_over,
            began: core.now.elapsed,
            hedge_delay: Duration::ZERO,
            questions: Vec::new(),
            verdict: Verdict::begun_at(core.now.wall_ms, core.durable_batch()),
        };
        let asks_each_time = match reason {
            Reason::Commands { .. } => holds(Rule::ConfirmAfterArrival),
            Reason::Expiry => holds(Rule::ConfirmAfterDeadline),
            Reason::Sweeps => true,
        };
        let is_any_rule_off =
            !holds(Rule::ConfirmAfterArrival) || !holds(Rule::ConfirmAfterDeadline);
        let mut seen = [0_u64; SLOTS as usize / 64];
        for slot in slots {
            let word = &mut seen[usize::from(slot.number() / 64)];
            let bit = 1 << (slot.number() % 64);
            let is_repeated = *word & bit != 0;
            *word |= bit;
            let was_asked = is_any_rule_off && !self.asked_before.insert(slot);
            if !is_repeated && (asks_each_time || !was_asked) && !confirmation.add(core, slot) {
                confirmation.verdict.exclude(&[slot]);
            }
        }
        // A replica that has lost data does not count itself.
        if core.is_recovering() {
            confirmation.questions.clear();
            confirmation.verdict.exclude_all();
        }
        let id = core.ids.draw();
        for Question { peer, slots, .. } in &confirmation.questions {
            let with_fingerprint = |slot: &Slot| (*slot, core.store.clock_fingerprint(*slot));
            let confirm = Confirm {
                slots: slots.iter().map(with_fingerprint).collect(),
                synced: reason == Reason::Sweeps,
            };
            core.send(*peer, Head::slot(slots[0], id), BatchedMessage::Confirm(confirm));
            // The answer to a sweep waits for an fsync.
            let kind = (reason != Reason::Sweeps).then_some(Timed::Fetch);
            core.peers.on_request_sent(*peer, id, kind, core.now.elapsed);
        }
        if confirmation.questions.is_empty() {
            conclude(core, id, confirmation);
            return id;
        }
        let patience = core.config.timeout_default / core.config.hedge_divisor;
        let wait = match reason {
            // A request would have no other replica to turn to.
            Reason::Commands { level: Level::All, options, .. } if !options.available => patience,
            Reason::Commands { .. } => {
                patience.min(confirmation.hedge_delay * core.config.timeout_factor)
            }
            Reason::Expiry | Reason::Sweeps => patience,
        };
        self.waiting.insert(id, core.now.elapsed + wait, 0, confirmation);
        id
    }

    /// Handles a replica's answer.
    pub(in crate::shard) fn on_confirmed(
        &mut self,
        core: &mut Core,
        from: MemberNumber,
        head: Head,
        Clocks { clocks }: Clocks,
    ) {
        let Some(mut confirmation) = self.waiting.take(head.request) else { return };
        let is_answered = |it: &Question| it.peer == from && it.takes(head.slot);
        if let Some(at) = confirmation.questions.iter().position(is_answered) {
            confirmation.questions.swap_remove(at);
            // As after any read, later ones ask a replica last that has missed writes.
            if clocks.iter().any(|(slot, clock)| clock.has_gap_in(core.store.clock(*slot))) {
                core.peers.mark_lagging(from, core.now.elapsed);
            }
            confirmation.verdict.add_clocks(clocks);
        }
        let is_timed = matches!(confirmation.reason, Reason::Commands { .. });
        if is_timed && confirmation.questions.is_empty() {
            core.pacer.record_latency(core.now.elapsed.saturating_sub(confirmation.began));
        }
        self.advance(core, head.request, confirmation);
    }

    /// Gives up the slots that a replica was asked about, because it has declined or is lost.
    pub(in crate::shard) fn on_peer_lost(
        &mut self,
        core: &mut Core,
        id: u64,
        mut confirmation: Confirmation,
        from: MemberNumber,
    ) {
        for question in confirmation.questions.extract_if(.., |it| it.peer == from) {
            confirmation.verdict.exclude(&question.slots);
        }
        self.advance(core, id, confirmation);
    }

    /// Gives up the slots whose replicas are overdue.
    pub(in crate::shard) fn on_timer(
        &mut self,
        core: &mut Core,
        id: u64,
        mut confirmation: Confirmation,
    ) {
        core.peers.mark_overdue(confirmation.questions.iter().map(|it| it.peer));
        core.metrics.hedges += u64::from(matches!(confirmation.reason, Reason::Commands { .. }));
        for question in confirmation.questions.drain(..) {
            confirmation.verdict.exclude(&question.slots);
        }
        self.advance(core, id, confirmation);
    }

    fn advance(&mut self, core: &mut Core, id: u64, confirmation: Confirmation) {
        if confirmation.questions.is_empty() {
            self.waiting.remove(id);
            conclude(core, id, confirmation);
        } else {
            self.waiting.restore(id, confirmation);
        }
    }
}

/// Hands the verdict of a confirmation to the work that waits for it.
fn conclude(core: &mut Core, id: u64, confirmation: Confirmation) {
    let Confirmation { epoch, resets, mut verdict, .. } = confirmation;
    // Under another ring, the replicas that have answered need not be a quorum. And a slot that was
    // reset no longer has what its fingerprint stood for.
    if epoch != core.epoch() || resets != core.metrics.slots_started_over || core.is_recovering() {
        verdict.exclude_all();
    }
    core.ready.push_back(Ready::Confirmed(id, Box::new(verdict.sorted())));
}

/// The fingerprint that this node sends along with a command for a slot, if it counts as a replica.
#[inline]
pub(in crate::shard) fn fingerprint_to_send(core: &Core, slot: Slot) -> Option<u64> {
    let counts =
        core.replicas.others(slot).is_some() && !core.is_recovering() && core.is_durable(slot);
    counts.then(|| core.store.clock_fingerprint(slot))
}

/// Whether the member that has forwarded a command under the ring of this epoch has confirmed its slot.
#[inline]
pub(in crate::shard) fn is_confirmed_by_sender(
    core: &Core,
    from: MemberNumber,
    epoch: Epoch,
    command: &BatchedCommand<'_>,
) -> bool {
    let Some(fingerprint) = command.fingerprint else { return false };
    let slot = command.token.slot();
    let options = command.terms.options();
    let are_enough = |it: &OtherReplicas| {
        it.in_scope(options).counts(from)
            && it.needed_for(command.terms.read, options).is_some_and(|needed| needed <= 2)
    };
    epoch == core.epoch()
        && core.replicas.others(slot).is_some_and(are_enough)
        && (fingerprint == core.store.clock_fingerprint(slot) || !holds(Rule::SenderHasNoMore))
}

/// Answers another replica's question.
pub(in crate::shard) fn on_confirm(
    core: &mut Core,
    from: MemberNumber,
    head: Head,
    Confirm { slots, synced }: Confirm,
) {
    // With the same ring, the sender has asked only for slots in which this replica counts.
    let counts = head.epoch == core.epoch()
        && !core.is_recovering()
        && slots.iter().all(|(slot, _)| core.is_in_shard(*slot));
    if !counts {
        return core.send(from, head, PeerMessage::Declined(Decline::OtherRing));
    }
    let differing = slots.iter().filter(|(slot, theirs)| {
        core.store.clock_fingerprint(*slot) != *theirs || !synced && !core.is_durable(*slot)
    });
    let clocks = differing.map(|(slot, _)| (*slot, core.store.clock(*slot).clone()));
    let clocks = Vec::from_iter(clocks.take(core.config.clocks_max + 1));
    if clocks.len() > core.config.clocks_max {
        return core.send(from, head, PeerMessage::Declined(Decline::Overloaded));
    }
    if synced {
        core.answer_when_synced(DeferredAnswer::Confirmed(from, head, Clocks { clocks }));
    } else {
        core.send(from, head, BatchedMessage::Confirmed(Clocks { clocks }));
    }
}
