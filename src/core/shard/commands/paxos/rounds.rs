//! The rounds in which a group decides a turn. `paxos` describes the protocol.
//!
//! Invariant: a request is refused only while no proposal has its writes, or after that proposal is
//! known to have lost. Otherwise its outcome is unknown, so it never takes effect twice.

use std::time::Duration;

use rand::RngExt;
use ringdove_protocol::causality::{Actor, Delta, Dot, DotSet, Resolve, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{MemberNumber, Token};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{
    Ballot, Command, FailureReason, Level, Mark, Options, StoreReason, WriteBatch, literal,
};

use super::judge::{NO_TURN, requeue};
use crate::shard::commands::Coordinator;
use crate::shard::commands::group::{Group, Job, Stage};
use crate::shard::commands::run::STEP_PAUSE;
use crate::shard::commands::turn::Phase;
use crate::shard::in_flight::fault::scheduling_fault;
use crate::shard::in_flight::typed::{Survey, timeout_ms};
use crate::shard::put::BatchPlan;
use crate::shard::replies::ReplyTo;

/// The least time that a coordinator gives a rival to finish its turn.
const PATIENCE_MIN: Duration = Duration::from_millis(25);
/// It also gives it the time of this many writes, because a turn takes three, and waits in between.
const PATIENCE_WRITES: u32 = 8;
/// The wait for a rival that cannot be heard is this much shorter, because its commit does not end it.
const UNHEARD_DIVISOR: u32 = 4;
/// After this many losses a coordinator claims the next turn even if a rival is there first.
const LOSSES_MAX: u32 = 6;
/// The pause before a decision that cannot be committed yet is looked at again.
const BLOCKED_PAUSE: Duration = Duration::from_millis(200);

/// The steps below give their group back with the reason for which it must fail.
type Failed = (Box<Group>, FailureReason);

impl Coordinator<'_> {
    /// Begins to get a turn for the requests of a group, or ends the group if it has none left.
    pub(super) fn begin_turn(&mut self, id: u64, mut group: Box<Group>) {
        if !self.core.view.as_ref().is_some_and(|view| view.is_replica(group.slot())) {
            return self.pass_on_group(id, group);
        }
        group.survey.began_ms = self.core.now.wall_ms;
        self.take_up_locked(id, &mut group);
        // Reads and unmet conditions need no claim. The local copy says what to expect.
        let is_conditional = |it: &Command| !it.writes() || it.has_condition();
        let may_look = group.finished.is_empty()
            && group
                .jobs
                .iter()
                .all(|job| job.request.commands.commands.iter().all(is_conditional))
            && self.writes_nothing(&mut group);
        if may_look {
            requeue(&mut group);
        }
        if group.jobs.is_empty() && group.finished.is_empty() {
            return self.end_group(id, group.token);
        }
        match may_look {
            true => self.in_turn(id, group, |it, id, group, _| it.read(id, group, Phase::Looking)),
            false => self.in_turn(id, group, Self::claim),
        }
    }

    /// Runs the group's requests, and leaves them finished if they write nothing.
    fn writes_nothing(&mut self, group: &mut Group) -> bool {
        let expired_keys = self.core.metrics.expired_keys;
        let writes_nothing = self.judge(group).is_empty();
        // This is only a trial. What it has deleted is counted when the decision does it again.
        self.core.metrics.expired_keys = expired_keys;
        if !writes_nothing {
            requeue(group);
        }
        writes_nothing
    }

    /// Continues a group whose round or pause has ended. The local copy has all that the replicas
    /// had when they acknowledged that round.
    pub(in crate::shard::commands) fn continue_turn(&mut self, id: u64, group: Box<Group>) {
        self.state.behind.remove(&(group.slot(), id));
        self.in_turn(id, group, Self::next_step);
    }

    /// Asks a majority again, because the group cannot catch up with the one that has answered.
    pub(in crate::shard::commands) fn repeat_round(&mut self, id: u64, mut group: Box<Group>) {
        let phase = std::mem::take(&mut group.state().phase);
        if let Err(failed) = self.read(id, group, phase) {
            self.fail_group(id, failed.0, &failed.1);
        }
    }

    /// Takes a step with the local marks, and fails the group if that is impossible.
    fn in_turn(
        &mut self,
        id: u64,
        mut group: Box<Group>,
        step: impl FnOnce(&mut Self, u64, Box<Group>, Vec<(Dot, Mark)>) -> Result<(), Box<Failed>>,
    ) {
        let slot = group.slot();
        // A decision that another coordinator has committed is no longer in doubt.
        let has_lost =
            |own: &Mark| own.first_dot().is_some_and(|dot| self.has_lost(&group, own, dot));
        if group.turn.as_ref().is_some_and(|it| it.own.as_ref().is_some_and(has_lost)) {
            requeue(&mut group);
        }
        let marks = match self.core.now.elapsed < group.deadline {
            true => self.core.marks(slot),
            false => Err(NO_TURN),
        };
        let taken = match marks {
            Ok(marks) => {
                let marks = marks.into_iter().filter_map(|(dot, mark)| Some((dot, mark?)));
                step(self, id, group, marks.collect())
            }
            Err(reason) => Err(Box::new((group, reason))),
        };
        if let Err(failed) = taken {
            self.fail_group(id, failed.0, &failed.1);
        }
    }

    /// Whether the local copy has the decision of a turn, whichever that was.
    fn knows_decision(&self, group: &Group, turn: u64) -> bool {
        let surveyed = group.turn.as_ref().map_or(0, |it| it.surveyed_turn);
        // A majority had the decision before a later turn began, so the round has brought it.
        self.core.last_turn(group.slot()) == turn || surveyed > turn
    }

    /// Whether another decision has won the turn of the proposal `own`, which begins with `dot`.
    fn has_lost(&self, group: &Group, own: &Mark, dot: Dot) -> bool {
        let is_committed = self.core.store.clock(group.slot()).contains(dot);
        self.knows_decision(group, own.turn) && !(is_committed && holds(Rule::SerialOnce))
    }

    fn next_step(
        &mut self,
        id: u64,
        mut group: Box<Group>,
        marks: Vec<(Dot, Mark)>,
    ) -> Result<(), Box<Failed>> {
        let (slot, now) = (group.slot(), self.core.now.elapsed);
        let (last, covered) = (self.core.last_turn(slot), self.core.covered_by_marks(slot));
        let phase = std::mem::take(&mut group.state().phase);
        if let Phase::Waiting(turn, until) = phase {
            if last < turn && now < until {
                self.wait(id, group, turn, until);
                return Ok(());
            }
            return self.claim_after(id, group, marks, turn);
        }
        // Marks may have been deleted during the round, of a turn that this copy lacks. A majority
        // has that turn then, so the next round brings it.
        if covered.highest(Actor::TURNS) > last && covered != group.state().surveyed {
            return self.read(id, group, phase);
        }
        match phase {
            // The round has brought the turns that this copy knew of when it began, and the copy
            // has the last one. It may lack those in between.
            Phase::Looking
                if last > group.state().surveyed_turn + 1 && holds(Rule::SerialNoGap) =>
            {
                self.read(id, group, Phase::Looking)
            }
            // The copy may have a part of a turn that began after the round did. The next round
            // brings the rest, or shows its proposal. A slot that keeps changing needs a turn.
            Phase::Looking if self.core.patched.contains(&slot) && holds(Rule::SerialWholeTurn) => {
                match std::mem::replace(&mut group.state().has_looked_again, true) {
                    false => self.read(id, group, Phase::Looking),
                    true => self.claim(id, group, marks),
                }
            }
            Phase::Looking => {
                let is_open = marks.iter().any(|(_, it)| it.turn > last) && holds(Rule::SerialOpen);
                if is_open || group.state().own.is_some() || !self.writes_nothing(&mut group) {
                    return self.claim(id, group, marks);
                }
                let is_shared = self.core.store.clock(slot).is_within(&group.state().shared);
                if group.finished.is_empty() {
                    self.pause(id, group, Phase::Waiting(0, now), STEP_PAUSE);
                } else if !is_shared && holds(Rule::SerialConfirm) {
                    group.state().surveyed_turn = last;
                    let key = group.key.clone();
                    return self.write(id, group, Phase::Confirming, |_| (key, Vec::new(), 0));
                } else {
                    self.finish_turn(id, group, last);
                }
                Ok(())
            }
            Phase::Claiming(mine) | Phase::Proposing(mine) if is_beaten(&mine, last, &marks) => {
                // A decision that writes nothing can be made again, whether or not it has won.
                if group.state().own.as_ref().is_some_and(|own| own.first_dot().is_none()) {
                    requeue(&mut group);
                }
                group.state().losses += 1;
                self.claim(id, group, marks)
            }
            // A fencing number contains the epoch, so a majority must have taken the claim in it.
            // Otherwise a later turn could still be decided in an earlier epoch.
            Phase::Claiming(_)
                if group.state().claimed_in != self.core.replica_set_epoch(slot)
                    && holds(Rule::SerialClaimEpoch) =>
            {
                self.claim(id, group, marks)
            }
            Phase::Claiming(claim) => self.propose(id, group, claim, marks),
            Phase::Proposing(decided) => self.commit(id, group, decided),
            Phase::Confirming | Phase::Committing(_) | Phase::Waiting(..) => {
                scheduling_fault("a group has caught up in a phase that reads nothing");
                Err(Box::new((group, NO_TURN)))
            }
        }
    }

    /// Reads a majority with an empty batch. A plain survey would not do: each replica must be read
    /// after it has got the group's marks, and it acknowledges a batch only when it has.
    fn read(&mut self, id: u64, group: Box<Group>, phase: Phase) -> Result<(), Box<Failed>> {
        let key = group.key.clone();
        self.write(id, group, phase, |_| (key, Vec::new(), 0))
    }

    fn pause(&mut self, id: u64, mut group: Box<Group>, phase: Phase, pause: Duration) {
        group.state().phase = phase;
        self.pause_group(id, group, pause);
    }

    /// Lets a group wait until a turn is over, or until this time.
    fn wait(&mut self, id: u64, mut group: Box<Group>, turn: u64, until: Duration) {
        group.state().phase = Phase::Waiting(turn, until);
        self.state.behind.insert((group.slot(), id));
        let until = until.min(group.deadline);
        self.rest(id, group, Stage::Paused, until);
    }

    fn claim(
        &mut self,
        id: u64,
        group: Box<Group>,
        marks: Vec<(Dot, Mark)>,
    ) -> Result<(), Box<Failed>> {
        self.claim_after(id, group, marks, 0)
    }

    /// Claims the next turn, or first gives a rival time to finish it. The group has `waited` for
    /// that turn already.
    fn claim_after(
        &mut self,
        id: u64,
        mut group: Box<Group>,
        marks: Vec<(Dot, Mark)>,
        waited: u64,
    ) -> Result<(), Box<Failed>> {
        let slot = group.slot();
        let turn = self.core.last_turn(slot) + 1;
        if let Some(own) = group.state().own.clone().filter(|own| own.turn < turn) {
            let clock = self.core.store.clock(slot);
            return match own.first_dot() {
                // Another coordinator has committed it, but perhaps not to a majority.
                Some(dot) if clock.names(dot) => {
                    group.state().is_own = true;
                    self.commit(id, group, own)
                }
                // The clock no longer tells the single dots of a retired actor.
                Some(dot) if clock.contains(dot) => Err(Box::new((group, NO_TURN))),
                Some(_) | None => self.read(id, group, Phase::Looking),
            };
        }
        let rivals = || marks.iter().map(|(_, it)| it).filter(|it| it.turn == turn);
        let state = group.state();
        let members = rivals().map(|it| MemberNumber(it.ballot.claim.actor.member()));
        let mut others = members.filter(|it| !self.core.is_me(*it));
        let is_rival_up = others.clone().any(|it| self.core.is_up(it));
        // A rival that has beaten the group is at work, even if the link between the two is broken.
        let is_rival_at_work = is_rival_up || state.losses > 0 && others.next().is_some();
        let is_overdue = waited == turn || waited > 0 && state.losses >= LOSSES_MAX;
        if is_rival_at_work && !is_overdue {
            // The random part keeps two coordinators from beating each other for ever.
            let patience = PATIENCE_MIN.max(state.write_took * PATIENCE_WRITES);
            let patience = if is_rival_up { patience } else { patience / UNHEARD_DIVISOR };
            let patience = (patience * (1 + state.losses.min(LOSSES_MAX)))
                .mul_f64(self.core.rng.random_range(1.0..2.0));
            state.losses += u32::from(waited > 0);
            self.wait(id, group, turn, self.core.now.elapsed + patience);
            return Ok(());
        }
        // Of those that claim at once, the one that has waited longest wins.
        let highest = rivals().map(|it| it.ballot.number).max().unwrap_or(0);
        let number = highest.saturating_add(1 + u64::from(state.losses));
        state.claimed_in = self.core.replica_set_epoch(slot);
        let ballot = Ballot { number, claim: self.core.next_dot(slot) };
        let claim = Mark { turn, ballot, key: group.key.clone(), decision: None };
        self.write(id, group, Phase::Claiming(claim.clone()), |it| {
            (claim.key.clone(), vec![it.core.add_mark(slot, &claim)], 0)
        })
    }

    /// Proposes the decision of the highest ballot so far, or else that of the group's requests.
    fn propose(
        &mut self,
        id: u64,
        mut group: Box<Group>,
        claim: Mark,
        marks: Vec<(Dot, Mark)>,
    ) -> Result<(), Box<Failed>> {
        let (slot, later) = (group.slot(), marks.iter().filter(|(_, it)| it.turn > claim.turn));
        let later = Vec::from_iter(later.map(|(dot, _)| *dot));
        let proposals = marks.into_iter().map(|(_, it)| it);
        let proposals = proposals.filter(|it| it.turn == claim.turn && it.decision.is_some());
        // Nobody has committed a decision whose actor is folded without it, and nobody can.
        let clock = self.core.store.clock(slot);
        let is_void = |it: &Mark| it.first_dot().is_some_and(|it| clock.covers_all_of(it.actor));
        let found = proposals.max_by_key(|it| it.ballot);
        let found = found.filter(|it| !is_void(it) && holds(Rule::SerialAdopt));
        let own = group.state().own.as_ref().map(Mark::first_dot);
        let proposal = match found {
            Some(mut found) => {
                if found.resolve(self.core.store.retired()).is_err() || self.is_fenced(&found) {
                    // A newer ring lets this node read the decision, or makes it void.
                    self.pause(id, group, Phase::Waiting(0, Duration::ZERO), BLOCKED_PAUSE);
                    return Ok(());
                }
                group.state().is_own = own.is_some_and(|own| own == found.first_dot());
                Mark { ballot: claim.ballot, ..found }
            }
            // The local copy has lost the group's proposal, which others may still have.
            None if own.is_some() && holds(Rule::SerialAdopt) => {
                return Err(Box::new((group, NO_TURN)));
            }
            None => {
                requeue(&mut group);
                self.core.retire_if_decisions_are_lost(slot);
                let decision = self.judge(&mut group);
                if decision.is_empty() && group.finished.is_empty() && !group.jobs.is_empty() {
                    self.pause(id, group, Phase::Claiming(claim), STEP_PAUSE);
                    return Ok(());
                }
                let (proposal, state) = (Mark { decision: Some(decision), ..claim }, group.state());
                (state.own, state.is_own, state.orphans) = (Some(proposal.clone()), true, later);
                proposal
            }
        };
        let is_new = own.is_none() && group.state().is_own;
        let written = self.write(id, group, Phase::Proposing(proposal.clone()), |it| {
            (proposal.key.clone(), vec![it.core.add_mark(slot, &proposal)], 0)
        });
        // A proposal that has never been written cannot win.
        written.map_err(|mut failed| {
            if is_new {
                requeue(&mut failed.0);
            }
            failed
        })
    }

    /// Whether a decision has new dots of a listed actor, which no node accepts. Like a hint, it
    /// passes the fence until then, and its proposal delays the listing (`actor_gc::vote`).
    fn is_fenced(&self, proposal: &Mark) -> bool {
        let slot = Token::of(&proposal.key).slot();
        let mut deltas = proposal.decision.iter().flatten();
        deltas.any(|(key, delta)| self.core.is_fenced(slot, key, delta, StoreReason::Hint))
    }

    /// Writes the decision of a turn to its key.
    fn commit(&mut self, id: u64, group: Box<Group>, decided: Mark) -> Result<(), Box<Failed>> {
        if self.is_fenced(&decided) {
            return Err(Box::new((group, NO_TURN)));
        }
        let (slot, Mark { turn, key, decision, .. }) = (group.slot(), decided);
        self.write(id, group, Phase::Committing(turn), |it| {
            let deltas = decision.expect("a proposal has a decision");
            it.core.commit(slot, deltas.clone(), turn);
            (key, deltas, turn)
        })
    }

    /// Writes a batch to a majority, if one can be reached. `apply` then changes the local copy,
    /// and returns the batch's key, its deltas and the turn that it commits.
    fn write(
        &mut self,
        id: u64,
        mut group: Box<Group>,
        phase: Phase,
        apply: impl FnOnce(&mut Self) -> (Key, Vec<(Key, Delta<Value>)>, u64),
    ) -> Result<(), Box<Failed>> {
        let (now, terms) = (self.core.now.elapsed, (Level::Quorum, true));
        let timeout_ms = timeout_ms(now, group.deadline);
        let plan =
            BatchPlan::of(self.core, self.hints, &group.key, terms, Options::NONE, timeout_ms);
        let plan = match plan {
            Ok(plan) => plan,
            Err(FailureReason::TooFewReplicasForWrite { needed, reachable, .. }) => {
                return Err(Box::new((group, literal::NoMajority { needed, reachable }.build())));
            }
            Err(reason) => return Err(Box::new((group, reason))),
        };
        // A majority gets all that the coordinator has seen, so that no later read shows less.
        let slot = group.slot();
        let needs = self.core.store.clock(slot).clone();
        let (key, deltas, turn) = apply(self);
        if phase.reads() {
            self.core.patched.remove(&slot);
            (group.survey.began_ms, group.had) = (self.core.now.wall_ms, needs.clone());
            let state = group.state();
            (state.surveyed_turn, state.shared) = (self.core.last_turn(slot), needs.clone());
            state.surveyed = self.core.covered_by_marks(slot);
        }
        let state = group.state();
        (state.phase, state.write_began) = (phase, now);
        let until = self.timer_after(&group);
        self.rest(id, group, Stage::Writing, until);
        let batch = WriteBatch::serial(key, needs, deltas, turn);
        self.puts.write_batch(self.core, self.hints, ReplyTo::Group(id), plan, batch);
        Ok(())
    }

    /// Continues a group whose batch a majority has, whose other replicas had these `clocks`.
    pub(in crate::shard) fn on_voted(&mut self, id: u64, clocks: Vec<(MemberNumber, DotSet)>) {
        let Some(mut group) = self.state.groups.take(id) else { return };
        let (key, slot, state) = (group.key.clone(), group.slot(), group.state());
        state.write_took = self.core.now.elapsed - state.write_began;
        match state.phase {
            Phase::Looking | Phase::Claiming(_) | Phase::Proposing(_) => {
                let (voters, began_ms) = (clocks.len() as u8 + 1, group.survey.began_ms);
                let survey = Survey {
                    began_ms,
                    ahead: clocks,
                    answered: voters,
                    needed: voters,
                    is_majority: true,
                    ..Survey::default()
                };
                group.survey = survey;
                group.stage = Stage::Surveying;
                self.catch_up(id, group);
            }
            Phase::Confirming => {
                let turn = state.surveyed_turn;
                self.finish_turn(id, group, turn);
            }
            Phase::Committing(turn) if state.is_own => self.finish_turn(id, group, turn),
            Phase::Committing(turn) => {
                state.phase = Phase::Looking;
                self.tidy(&key, slot, turn, &[]);
                self.begin_turn(id, group);
            }
            Phase::Waiting(..) => {
                scheduling_fault("a group that waits has got votes");
                self.fail_group(id, group, &NO_TURN);
            }
        }
    }

    /// Answers the finished requests of a group. A majority has this turn, and all that they have
    /// read and written.
    fn finish_turn(&mut self, id: u64, mut group: Box<Group>, turn: u64) {
        let (key, slot) = (group.key.clone(), group.slot());
        let state = std::mem::take(group.state());
        if let Some(own) = &state.own {
            self.core.note_decided(slot, own);
        }
        // Expiry does not wait for a turn, so an extension that is committed late may be void.
        let now_ms = self.core.now.wall_ms;
        let is_late = |job: &Job| job.extended.is_some_and(|deadline| deadline <= now_ms);
        if let Some(first) = group.finished.iter().position(is_late) {
            // The later requests have counted on that extension.
            for job in group.finished.split_off(first) {
                self.fail_job(job, group.token, NO_TURN);
            }
        }
        self.hold_locked(&mut group);
        self.answer_finished(&mut group, None);
        self.tidy(&key, slot, turn, &state.orphans);
        self.begin_turn(id, group);
    }
}

/// Whether a claim or a proposal cannot go on. `last` is the last turn in the clock.
fn is_beaten(mine: &Mark, last: u64, marks: &[(Dot, Mark)]) -> bool {
    let mut of_turn = marks.iter().map(|(_, it)| it).filter(|it| it.turn == mine.turn);
    let is_higher = |it: &Mark| it.ballot > mine.ballot && holds(Rule::SerialHigher);
    // The own claim is missing only after the local copy has lost data, or after the turn.
    let is_over = last >= mine.turn || !of_turn.clone().any(|it| it.ballot == mine.ballot);
    is_over && holds(Rule::SerialOver) || of_turn.any(is_higher)
}
