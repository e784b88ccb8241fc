//! Runs the requests of a group on the local copy, and replicates what they write.
//!
//! Invariant: every check that can refuse a write comes before its first dot is minted. A request
//! is split over several batches only if it alone is too large for a step, and is no transaction.

use std::time::Duration;

use ringdove_protocol::causality::DotSet;
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::types::Subkey;
use ringdove_protocol::wire::{
    Command, FailureCode, FailureReason, HistoryCommand, Level, Options, Outcome, Response,
    RivalCheck, literal,
};

use super::Coordinator;
use super::answers::announce_delete;
use super::group::{Group, Job, Stage};
use super::write_rules::{BatchBasis, Room, log_bytes, members_named, members_stored};
use crate::expiry::commands::{Request, Treatment};
use crate::shard::execution::{Draft, Execution, Progress, Stop};
use crate::shard::in_flight::fault::scheduling_fault;
use crate::shard::in_flight::gate::Held;
use crate::shard::in_flight::typed::{ReplyForm, Survey, Terms, timeout_ms};
use crate::shard::put::BatchPlan;
use crate::shard::replies::ReplyTo;
use crate::shard::rivals::{check_for, is_protected};

/// The pause between two steps of a request that writes nothing, in which other keys are served.
pub(super) const STEP_PAUSE: Duration = Duration::from_micros(100);
/// The longest pause of a group that waits for the disk.
const DISK_PAUSE: Duration = Duration::from_millis(500);

/// How a request's part of a round has ended.
enum Ending {
    Finished,
    /// The request has more to do after the batch, or after a pause.
    Paused,
    /// Something has expired, and a majority must confirm that before the request may delete it.
    NeedsMajority,
    Failed(FailureReason),
}

/// What a request does with the expired values of its key, before its commands run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Expired {
    Nothing,
    Hide,
    Delete,
}

/// The state of one pass over a group's requests.
#[derive(Default)]
struct Round {
    draft: Draft,
    steps: usize,
    /// The checked terms of the batch, once a request has needed them.
    plan: Option<Result<BatchPlan, FailureReason>>,
    wants_stable: bool,
    /// Whether the next request waits for a majority to confirm an expiry.
    needs_majority: bool,
    /// Whether enough replicas had all of the local copy before the round.
    have_agreed: bool,
}

impl Coordinator<'_> {
    /// Runs as many of a group's requests as fit into one batch. The local copy is up to date.
    pub(super) fn run_group(&mut self, id: u64, group: Box<Group>) {
        let (token, slot) = (group.token, group.token.slot());
        // The ring may have changed during the survey.
        if !self.core.view.as_ref().is_some_and(|view| view.is_replica(slot)) {
            return self.pass_on_group(id, group);
        }
        let Some(mut group) = self.queue_group(id, group) else { return };
        // The requests of a disk that hangs must still time out, and not begin another attempt.
        let is_in_time = self.core.now.elapsed < group.deadline;
        let still_waits = std::mem::take(&mut group.awaits_disk) && self.core.gate.is_closed(token);
        if is_in_time && (still_waits || self.awaits_disk(&group)) {
            return self.pause_group(id, group, STEP_PAUSE);
        }
        if !std::mem::take(&mut group.had).is_within(self.core.store.clock(slot)) {
            return self.fail_group(id, group, &FailureReason::ReplicaReset);
        }
        if let Some(stable) = group.stabilises.take() {
            self.note_stable(slot, stable);
        }
        // An actor may continue its subtotals only on a copy that has all of its dots.
        if self.core.lacks_own_dots(slot) {
            self.core.retire_if_dots_are_lost();
        }
        if group.turn.is_some() {
            return self.continue_turn(id, group);
        }
        let clock = if group.terms.write.is_some() || group.survey.is_majority {
            self.core.store.clock(slot).clone()
        } else {
            DotSet::EMPTY
        };
        group.finished.reserve_exact(group.jobs.len());
        let mut round = Round { have_agreed: self.replicas_agree(&group), ..Round::default() };
        while round.steps <= self.core.config.members_per_batch()
            && let Some(mut job) = group.jobs.pop_front()
        {
            match self.run_job(&group, &mut job, &mut round) {
                Ending::Finished => group.finished.push(job),
                Ending::Failed(reason) => self.fail_job(job, token, reason),
                unfinished @ (Ending::Paused | Ending::NeedsMajority) => {
                    round.needs_majority = matches!(unfinished, Ending::NeedsMajority);
                    group.jobs.push_front(job);
                    break;
                }
            }
        }
        if !group.jobs.is_empty() {
            group.had = self.core.store.clock(slot).clone();
        }
        let to_stabilise = round.wants_stable.then(|| group.key.clone());
        self.end_round(id, group, round, clock);
        // The replicas must get the batch first. Otherwise they would answer without it, and would
        // have to be polled.
        if let Some(key) = to_stabilise {
            self.stabilise(token, &key);
        }
    }

    /// Has the entries read that a group's commands look up as they go, when they can no longer stop.
    /// Returns whether the group must wait for that.
    pub(super) fn awaits_disk(&mut self, group: &Group) -> bool {
        let (core, token, slot) = (&mut *self.core, group.token, group.slot());
        if core.awaits_key(token, &group.key) {
            return true;
        }
        if core.retention(group.key.as_bytes()).is_some()
            && core.awaits_key(token, &group.key.history())
        {
            return true;
        }
        let is_sweep =
            group.jobs.front().is_some_and(|it| matches!(it.request.form, ReplyForm::Sweep(_)));
        let collection = core.store.loaded_collection(token, &group.key);
        let has_ttl_record = collection.is_some_and(|it| it.has_ttl_record());
        // Expiry, and the delete of a counter, must know whether a serial operation is open.
        let reads_marks = group.turn.is_some() || is_sweep || collection.is_some();
        if has_ttl_record && core.awaits_key(token, &Subkey::ttl_record().key(&group.key)) {
            return true;
        }
        reads_marks && core.awaits_entry(token, &Subkey::marks_of(slot))
            || group.turn.is_some()
                && group.key.is_tagged()
                && [Subkey::intent_of(slot), Subkey::commit_records_of(slot)]
                    .iter()
                    .any(|key| core.awaits_entry(token, key))
    }

    /// Replicates what a round has written or relies on, or answers at once if that is nothing.
    /// `clock` is that of the slot before the round.
    fn end_round(&mut self, id: u64, mut group: Box<Group>, round: Round, clock: DotSet) {
        self.update_ownership(id, &group);
        let confirmation = self.plan_confirmation(&mut group, round.have_agreed);
        if round.draft.deltas.is_empty() && confirmation.is_none() {
            self.answer_finished(&mut group, None);
            group.asks_majority |= round.needs_majority;
            return if round.needs_majority {
                self.begin_survey(id, group)
            } else {
                self.pause_or_end(id, group)
            };
        }
        let is_read_and_write = group.terms.is_read_and_write && confirmation.is_none();
        let plan = confirmation.or(round.plan.and_then(Result::ok));
        let plan = plan.expect("nothing is written without a plan");
        let is_sweep = |job: &Job| matches!(job.request.form, ReplyForm::Sweep(_));
        // An unfinished job may have written a part of the batch.
        let is_background = group.finished.iter().chain(&group.jobs).all(is_sweep);
        let plan = if is_background { plan.without_hints() } else { plan };
        let rival_check = self.rival_check(&group);
        let basis = BatchBasis {
            token: group.token,
            key: &group.key,
            clock,
            is_read_and_write,
            rival_check,
        };
        let batch = basis.into_batch(self.core, round.draft);
        group.stage = Stage::Writing;
        self.state.groups.rearm(id, self.timer_after(&group));
        self.state.groups.restore(id, group);
        self.puts.write_batch(self.core, self.hints, ReplyTo::Group(id), plan, batch);
    }

    /// The rivals that would make a result of the group's batch wrong.
    fn rival_check(&self, group: &Group) -> RivalCheck {
        let Terms { read, write, options, .. } = group.terms;
        let key = (group.token, group.key.as_bytes());
        if !write.is_some_and(|(write, _)| is_protected(self.core, key, (read, write), options)) {
            return RivalCheck::None;
        }
        let jobs =
            group.finished.iter().chain(group.jobs.front().filter(|job| job.has_deleted_expired));
        // The reply to an overwrite or a renewal tells nothing of the state before it.
        let jobs = jobs.filter(|job| matches!(job.request.form, ReplyForm::Results));
        let checks = jobs.map(|job| {
            let check = check_for(&job.request.commands.commands, &job.results);
            // The first step of a removal decides its reply. Other replicas may help with the rest.
            if job.is_continued { check.without_removals() } else { check }
        });
        checks.fold(RivalCheck::None, RivalCheck::and)
    }

    /// Checks that the group's batch can meet its level. A read that deletes expired values needs a
    /// majority for that, as a plain read does.
    fn plan_batch(&self, group: &Group, job: &Job) -> Result<BatchPlan, FailureReason> {
        let options = group.terms.options;
        let (level, options) = match (group.terms.write, &job.request.form) {
            (Some(write), _) => (write, options),
            (None, ReplyForm::Sweep(subtotals)) if !subtotals.is_empty() => {
                ((Level::One, true), Options::NONE)
            }
            (None, _) => ((Level::Quorum, true), Options::NONE.with_local(options.local)),
        };
        // A request that has begun goes on past its deadline, so each batch gets the default
        // timeout.
        let timeout_ms =
            if job.has_begun { 0 } else { timeout_ms(self.core.now.elapsed, group.deadline) };
        BatchPlan::of(self.core, self.hints, &group.key, level, options, timeout_ms)
    }

    /// Refuses a write for which the disk or the memory has no room, and otherwise keeps its
    /// records in one batch of the log.
    fn make_room(&mut self, group: &Group, job: &Job) -> Result<(), FailureReason> {
        let commands = &job.request.commands;
        let adds = commands.commands.iter().any(Command::adds);
        let stored = members_stored(self.core, group.token, &group.key);
        let removed =
            if commands.commands.iter().any(Command::clears_members) { stored } else { 0 };
        let most = self.core.config.members_at_once(commands.is_transaction);
        let bytes = log_bytes(&group.key, commands, (members_named(commands) + removed).min(most));
        let spares_reserve = adds
            || commands.is_read_and_write && !commands.commands.iter().all(Command::clears_members);
        Room { bytes, spares_reserve, adds_members: adds && !job.has_begun }.check(self.core)?;
        let copies = 1 + u64::from(self.core.retention(group.key.as_bytes()).is_some());
        self.core.store.keep_together(copies * bytes);
        Ok(())
    }

    /// Runs one request as far as it gets in this round.
    fn run_job(&mut self, group: &Group, job: &mut Job, round: &mut Round) -> Ending {
        if !job.has_begun && job.request.deadline <= self.core.now.elapsed {
            // The replicas have answered. The time went by at this node's disk, or behind other requests.
            if group.stage == Stage::Paused {
                return Ending::Failed(match self.core.gate.is_closed(group.token) {
                    true => FailureReason::DiskReadTimedOut,
                    false => FailureReason::Overloaded,
                });
            }
            let Survey { answered, needed, .. } = group.survey;
            let (answered, needed) = (answered.min(needed.saturating_sub(1)).into(), needed.into());
            return Ending::Failed(
                literal::TooFewAnswers { answered, needed, catching_up: 0 }.build(),
            );
        }
        // A node that is restored from a backup may have a ring with a shorter period, or with none.
        if job.request.commands.history() == Some(&HistoryCommand::Sweep)
            && self.anti_entropy.folding.knows_newer_ring(self.core.epoch())
            && holds(Rule::PruneByNewestRing)
        {
            return Ending::Failed(FailureReason::NotAReplicaAfterRead);
        }
        let expired = self.judge_expired(group, job, &mut round.draft);
        let expired = match expired.and_then(|it| self.prepare_batch(group, job, round, it)) {
            Ok(expired) => expired,
            Err(ending) => return ending,
        };
        // A request that would not fit beside the others begins the next batch, and so stays whole.
        let size = job.request.commands.size() as u64;
        if !round.draft.deltas.is_empty()
            && round.draft.bytes() + size > self.core.config.frame_values_max / 2
        {
            return Ending::Paused;
        }
        self.execute(group, job, round, expired)
    }

    /// Decides what a request does about the expired values of its key.
    fn judge_expired(
        &mut self,
        group: &Group,
        job: &Job,
        draft: &mut Draft,
    ) -> Result<Expired, Ending> {
        // The plain read of such a renewal has dealt with them.
        let is_judged = matches!(job.request.form, ReplyForm::Unrenewed { .. });
        if is_judged
            || job.has_deleted_expired
            || group.key.is_serial() && holds(Rule::ExpiryInTurn)
        {
            return Ok(Expired::Nothing);
        }
        let key = (group.token, &group.key);
        let now_ms = group.survey.began_ms;
        let commands = &job.request.commands;
        let stable =
            self.state.stable_clock(group.slot(), self.core.replica_set_epoch(group.slot()));
        let has_expired =
            Execution::new(self.core, key, commands, (now_ms, stable), draft).has_expired();
        if !has_expired.map_err(|stop| self.ending_after(stop))? {
            return Ok(Expired::Nothing);
        }
        let request = Request {
            commands: &commands.commands,
            options: group.terms.options,
            writes: group.terms.write.is_some(),
            is_read_and_write: group.terms.is_read_and_write,
            has_majority: group.survey.is_majority,
            has_asked_majority: group.asks_majority,
            only_hides: job.sweeps_subtotals() || job.hides_expired,
        };
        let view = self.core.view.as_ref().expect("admitted only with a ring");
        let in_doubt = Ending::Failed(FailureReason::ExpiryInDoubt);
        match request.treatment(view, group.slot()) {
            Treatment::Delete => Ok(Expired::Delete),
            Treatment::Hide => Ok(Expired::Hide),
            Treatment::AskMajority => Err(Ending::NeedsMajority),
            Treatment::Refuse => Err(in_doubt),
            Treatment::RefuseIfHidden => {
                match Execution::new(self.core, key, commands, (now_ms, None), draft)
                    .seems_expired()
                {
                    Ok(true) => Err(in_doubt),
                    Ok(false) => Ok(Expired::Nothing),
                    Err(stop) => Err(self.ending_after(stop)),
                }
            }
        }
    }

    /// Checks that what a request will write can be replicated and stored. A read that cannot delete
    /// its expired values may get away with hiding them.
    fn prepare_batch(
        &mut self,
        group: &Group,
        job: &mut Job,
        round: &mut Round,
        expired: Expired,
    ) -> Result<Expired, Ending> {
        let must_write = group.terms.write.is_some() || job.sweeps_subtotals();
        if !must_write && expired != Expired::Delete {
            return Ok(expired);
        }
        let plan = round.plan.get_or_insert_with(|| self.plan_batch(group, job));
        let planned = plan.as_ref().map(drop).map_err(Clone::clone);
        match planned.and_then(|()| self.make_room(group, job)) {
            Ok(()) => Ok(expired),
            Err(reason) if must_write => Err(Ending::Failed(reason)),
            Err(_) if group.terms.options.available => {
                job.is_short = true;
                Ok(Expired::Hide)
            }
            Err(_) => Err(Ending::Failed(FailureReason::ExpiryNotConfirmed)),
        }
    }

    /// Runs a request's commands, and adds what they write to the round's batch.
    fn execute(
        &mut self,
        group: &Group,
        job: &mut Job,
        round: &mut Round,
        expired: Expired,
    ) -> Ending {
        let key = (group.token, &group.key);
        let now_ms = group.survey.began_ms;
        let writes = group.terms.write.is_some();
        let stable =
            self.state.stable_clock(group.slot(), self.core.replica_set_epoch(group.slot()));
        let written_before = round.draft.deltas.len();
        // The overwrite is in the local copy already, and a replica has reported subkeys.
        let is_repeated = !job.has_begun && job.request.has_written && group.terms.options.routed;
        let reply_bytes_max = job.request.reply_bytes_max.filter(|_| !job.has_begun);
        let Job { request, results, progress, has_deleted_expired, .. } = job;
        let mut execution =
            Execution::new(self.core, key, &request.commands, (now_ms, stable), &mut round.draft)
                .reading_at_once();
        let ended = (|| {
            if is_repeated && holds(Rule::OverwriteOnce) && execution.confirm_overwrite() {
                return Ok(());
            }
            if let Some(bytes_max) = reply_bytes_max {
                execution.check_reply_size(bytes_max)?;
            }
            match (&request.form, expired) {
                (ReplyForm::Sweep(subtotals), _) if !subtotals.is_empty() => {
                    execution.delete_void_subtotals(subtotals)?
                }
                (_, Expired::Delete) => execution.delete_expired(progress)?,
                (_, Expired::Hide) => execution.hide_expired()?,
                (_, Expired::Nothing) => {}
            }
            *has_deleted_expired |= expired != Expired::Hide;
            execution.run(results, progress)
        })();
        round.steps += execution.steps_taken().max(1);
        round.wants_stable |= execution.wants_stable();
        job.notifications.extend(round.draft.take_notifications());
        let is_cold = ended == Err(Stop::Cold);
        job.has_begun |= !is_cold || round.draft.deltas.len() > written_before;
        if !is_cold {
            self.core.gate.note_progress(group.token);
        }
        if let Some((_, delta)) = round.draft.deltas[written_before..].last() {
            (job.last_dot, job.request.has_written) = (delta.dots().next(), writes);
            if ended.is_ok() {
                announce_delete(self.core, &job.request, job.last_dot);
            }
        }
        // So far the request has only deleted what had expired.
        job.request.has_written &= ended != Err(Stop::TooLarge);
        // By the time of the answer the clock may cover writes that the client has never seen.
        if matches!(job.request.form, ReplyForm::Overwrite(_)) {
            let slot = group.token.slot();
            job.context =
                self.core.local_entry(slot, &group.key).context(self.core.store.clock(slot));
        }
        ended.map_or_else(|stop| self.ending_after(stop), |()| Ending::Finished)
    }

    fn ending_after(&self, stop: Stop) -> Ending {
        match stop {
            Stop::Pause | Stop::Cold => Ending::Paused,
            Stop::Unreadable(dot) => Ending::Failed(literal::CorruptValue { dot }.build()),
            Stop::TooLarge => Ending::Failed(
                literal::TransactionTooLarge {
                    limit_members: self.core.config.members_per_transaction,
                    limit_bytes: self.core.config.frame_values_max as usize,
                }
                .build(),
            ),
            Stop::ReplyNeedsRoom(bytes) => {
                Ending::Failed(literal::ReplyNeedsRoom { bytes }.build())
            }
            Stop::OrderTooLarge => Ending::Failed(FailureReason::SortedSetTooLarge),
            Stop::Script(_) | Stop::Undeleted | Stop::Locked => {
                unreachable!("only a serial request stops like this")
            }
            Stop::Error(_) => unreachable!("the error of a command is its result"),
        }
    }

    /// Lets other keys have their turn if a group has more to do, and otherwise ends it.
    fn pause_or_end(&mut self, id: u64, group: Box<Group>) {
        if group.jobs.is_empty() {
            return self.end_group(id, group.token);
        }
        self.pause_group(id, group, STEP_PAUSE);
    }

    /// Lets a group wait for this long, or until the disk has read what it needs.
    pub(super) fn pause_group(&mut self, id: u64, mut group: Box<Group>, mut pause: Duration) {
        group.awaits_disk = self.core.gate.is_closed(group.token);
        if group.awaits_disk {
            self.core.gate.hold(group.token, Held::Group(id));
            let left = group.deadline.saturating_sub(self.core.now.elapsed);
            pause = pause.max(if left.is_zero() { DISK_PAUSE } else { left.min(DISK_PAUSE) });
        }
        self.update_ownership(id, &group);
        group.stage = Stage::Paused;
        self.state.groups.rearm(id, self.core.now.elapsed + pause);
        self.state.groups.restore(id, group);
    }

    /// Continues a group whose values are in the page cache now.
    pub(in crate::shard) fn on_gate_open(&mut self, id: u64) {
        match self.state.groups.take(id) {
            Some(mut group) if group.stage == Stage::Paused && group.awaits_disk => {
                // The gate may still be closed for the reads of later requests.
                group.awaits_disk = false;
                self.run_group(id, group)
            }
            Some(group) => self.state.groups.restore(id, group),
            None => {}
        }
    }

    /// Continues a group whose survey has failed, or whose batch has ended.
    pub(in crate::shard) fn on_group_answered(&mut self, id: u64, response: Response) {
        let Some(mut group) = self.state.groups.take(id) else { return };
        match (group.stage, response) {
            // The batch of a serial group that has met its level ends in `on_voted` instead.
            (Stage::Writing, Response::PutReply(_)) if group.turn.is_some() => {
                self.fail_group(id, group, &FailureReason::SerialNotDecided);
            }
            (Stage::Surveying, Response::Failure(reason)) => {
                self.end_survey(group.token, id);
                if group.stabilises.is_some() {
                    let now = self.core.now.elapsed;
                    let began = group.deadline.saturating_sub(self.core.config.timeout_default);
                    self.state.sweeper.on_survey_of_all_failed(now, now.saturating_sub(began));
                }
                // The local copy is catching up and cannot tell what the key has, but it can write.
                let goes_on = group.terms.write.is_some()
                    && group.makes_do(self.core.view.as_ref())
                    && reason.code() == FailureCode::LevelNotMet;
                if !goes_on {
                    return self.fail_group(id, group, &reason);
                }
                group.survey = Survey {
                    began_ms: self.core.now.wall_ms,
                    answered: 0,
                    needed: 1,
                    ..Survey::default()
                };
                group.asks_majority = true;
                self.run_group(id, group);
            }
            (Stage::Writing, Response::PutReply(reply)) => {
                if let Some(job) = group.jobs.front_mut().filter(|job| job.has_begun) {
                    job.is_short |= reply.is_short();
                    job.is_continued = job.has_deleted_expired;
                    let is_available_read =
                        group.terms.write.is_none() && group.terms.options.available;
                    if reply.outcome == Outcome::Unknown && is_available_read {
                        job.is_short = true;
                        job.hides_expired = true;
                        if !job.has_deleted_expired {
                            job.progress = Progress::default();
                        }
                    } else if reply.outcome == Outcome::Unknown {
                        // The rest of a request must not be written while its beginning is in doubt.
                        let job = group.jobs.pop_front().expect("it is the first");
                        self.fail_job(job, group.token, FailureReason::ExpiryNotConfirmed);
                    }
                }
                self.answer_finished(&mut group, Some(&reply));
                self.pause_or_end(id, group);
            }
            (stage, _) => {
                scheduling_fault(&format!("a group gets no such answer while {stage:?}"));
                self.end_survey(group.token, id);
                let reason =
                    literal::TooFewAnswers { answered: 0, needed: 1, catching_up: 0 }.build();
                self.fail_group(id, group, &reason);
            }
        }
    }
}
