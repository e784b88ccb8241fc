//! Runs the requests of a group on a scratch copy of their key, which gives a decision.
//!
//! Invariant: nothing here changes the store, and a request is in a decision whole or not at all.

use ringdove_protocol::causality::{Actor, Delta, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::Token;
use ringdove_protocol::types::EXPIRY_WRITER;
use ringdove_protocol::wire::{Command, CommandResult, Commands, FailureReason, Level, literal};

use crate::expiry::background::removal_time;
use crate::shard::commands::Coordinator;
use crate::shard::commands::group::{Group, Job};
use crate::shard::execution::{Draft, Execution, Stop};

/// The failure of a request that has not been in a decision before its deadline.
pub(super) const NO_TURN: FailureReason = FailureReason::SerialNotDecided;

/// What an epoch adds to a fencing number. A forced ring skips a million epochs or more, and the
/// numbers should still be exact in a double.
const FENCES_PER_EPOCH: u64 = 1_000_000_000;

impl Coordinator<'_> {
    /// Runs as many of a group's requests as fit into one decision, and returns its deltas. Those
    /// requests are then finished. If none is although some are left, an order is being built, the
    /// disk or a key's past is being read, or the decision deletes members that a request waits for.
    pub(super) fn judge(&mut self, group: &mut Group) -> Vec<(Key, Delta<Value>)> {
        let actor = self.core.next_dot(group.slot()).actor.serial();
        let (mut draft, mut steps) = (self.draft_of(group, actor, Vec::new()), 0);
        while steps <= self.core.config.members_per_batch()
            && let Some(mut job) = group.jobs.pop_front()
        {
            let before = draft.deltas.len();
            let ended = self.run_on_scratch(group, &mut job, &mut draft);
            if let Ok(taken) = ended {
                // A request that waits must be looked at before any later one, however many wait.
                steps += if job.is_locked { 0 } else { taken.max(1) };
                job.request.has_written =
                    draft.deltas.len() > before && job.request.commands.writes();
                job.last_dot = draft.deltas[before..].last().and_then(|(_, it)| it.dots().next());
                group.finished.push(job);
                continue;
            }
            let undeleted = draft.undeleted.take();
            let mut kept = self.close(draft);
            kept.truncate(before);
            draft = self.draft_of(group, actor, kept);
            let ended = match undeleted {
                Some(key) => Err(self.delete_some_of(group, &key, &mut draft)),
                None => ended,
            };
            match ended {
                // It may fit into a decision of its own.
                Err(Some(FailureReason::SerialTooLarge { .. })) if before > 0 => {}
                Err(Some(reason)) => {
                    self.fail_job(job, group.token, reason);
                    continue;
                }
                Err(None) | Ok(_) => {}
            }
            group.jobs.push_front(job);
            break;
        }
        self.close(draft)
    }

    /// Deletes members of an ended collection that a request wants to write. Returns the request's
    /// failure, if it has any.
    fn delete_some_of(
        &mut self,
        group: &Group,
        key: &Key,
        draft: &mut Draft,
    ) -> Option<FailureReason> {
        let commands = Commands::new(Vec::new(), Level::Quorum, EXPIRY_WRITER);
        let time = (self.core.now.wall_ms, None);
        let execution = Execution::new(self.core, (Token::of(key), key), &commands, time, draft);
        match execution.waiting_at(group.token).run_deletion() {
            Err(Stop::Unreadable(dot)) => Some(literal::CorruptValue { dot }.build()),
            // The request has ended the collection itself.
            Ok(false) => Some(self.too_large()),
            Ok(true) | Err(_) => None,
        }
    }

    /// The most bytes of a decision. The proposal must fit into a frame, and so must a page of
    /// anti-entropy with it.
    fn decision_bytes_max(&self) -> usize {
        self.core.config.frame_values_max as usize / 2
    }

    fn too_large(&self) -> FailureReason {
        literal::SerialTooLarge {
            limit_members: self.core.config.members_per_transaction,
            limit_bytes: self.decision_bytes_max(),
        }
        .build()
    }

    /// A scratch copy of the group's key to which `actor` has made these changes.
    fn draft_of(&mut self, group: &Group, actor: Actor, deltas: Vec<(Key, Delta<Value>)>) -> Draft {
        let mut draft = Draft::on_scratch(actor, self.core.store.clock(group.slot()).clone());
        if deltas.is_empty() {
            // After a loss of data the turns go back, but the epoch has been raised.
            let (slot, turns) = (group.slot(), self.core.last_turn(group.slot()) + 1);
            draft.fence =
                Some(u64::from(self.core.replica_set_epoch(slot).0) * FENCES_PER_EPOCH + turns);
        }
        if let Some(job) = group.finished.first() {
            let (key, commands) = ((group.token, &group.key), &job.request.commands);
            Execution::new(self.core, key, commands, (0, None), &mut draft).replay(deltas);
        }
        draft
    }

    /// Ends the work on a scratch copy, and returns its deltas.
    fn close(&mut self, draft: Draft) -> Vec<(Key, Delta<Value>)> {
        // The order of a sorted set has followed the scratch copy, and must return to the store.
        draft.deltas.iter().for_each(|(key, _)| self.core.orders.note_change(key));
        draft.deltas
    }

    /// Runs one request, and returns its steps. An error without a reason means "not yet".
    fn run_on_scratch(
        &mut self,
        group: &Group,
        job: &mut Job,
        draft: &mut Draft,
    ) -> Result<usize, Option<FailureReason>> {
        if job.request.deadline <= self.core.now.elapsed {
            return Err(Some(NO_TURN));
        }
        if self.core.awaits_key(group.token, &job.request.key) {
            return Err(None);
        }
        let too_large = self.too_large();
        let (slot, commands, before) = (group.slot(), &job.request.commands, draft.deltas.len());
        let epoch = self.core.replica_set_epoch(slot);
        let stable = self.state.stable_clock(slot, epoch);
        let key = (job.token(group.token), &job.request.key);
        // In a serial bucket, whatever a turn finds expired is deleted by it, so no survey limits the time.
        let now_ms = match key.1.is_serial() {
            true if commands.commands.is_empty() => removal_time(self.core.now.wall_ms, key.1),
            true => self.core.now.wall_ms,
            false => group.survey.began_ms,
        };
        let mut execution = Execution::new(self.core, key, commands, (now_ms, stable), draft)
            .waiting_at(group.token);
        let results = execution.run_serially(&mut job.progress);
        let (steps, wants_stable) = (execution.steps_taken(), execution.wants_stable());
        job.extended = execution.extended_deadline();
        // A request that runs again has had no effect before.
        job.notifications = draft.take_notifications().collect();
        if results != Err(Stop::Cold) {
            self.core.gate.note_progress(group.token);
        }
        job.is_locked = results == Err(Stop::Locked);
        if job.is_locked {
            return Ok(0);
        }
        job.results = results.map_err(|stop| match stop {
            Stop::Pause | Stop::Cold | Stop::Undeleted | Stop::Locked => None,
            Stop::Unreadable(dot) => Some(literal::CorruptValue { dot }.build()),
            Stop::TooLarge => Some(too_large.clone()),
            Stop::ReplyNeedsRoom(_) => unreachable!("the results are measured below"),
            Stop::OrderTooLarge => Some(FailureReason::SortedSetTooLarge),
            Stop::Script(cause) => Some(literal::ScriptAbandoned { cause }.build()),
            Stop::Error(_) => unreachable!("the error of a command is its result"),
        })?;
        if draft.bytes() > self.decision_bytes_max() as u64 {
            return Err(Some(too_large));
        }
        if let Some(bytes_max) = job.request.reply_bytes_max.filter(|_| draft.deltas.len() > before)
        {
            let bytes = job.results.iter().map(CommandResult::data_size).sum::<usize>() as u32;
            if bytes > bytes_max {
                return Err(Some(literal::ReplyNeedsRoom { bytes }.build()));
            }
        }
        if draft.deltas.len() > before && commands.commands.iter().any(Command::adds) {
            // The values are logged twice: in the proposal, and in the commit.
            self.core.check_disk(2 * draft.bytes(), true)?;
            self.core.check_key_memory(&job.request.key)?;
            if draft.deltas[before..].iter().any(|(key, _)| key.is_subkey()) {
                self.core.check_member_memory()?;
            }
        }
        if wants_stable {
            self.stabilise(group.token, &group.key);
        }
        Ok(steps)
    }
}

/// Makes the finished requests of a group wait again, because their decision has no effect.
pub(super) fn requeue(group: &mut Group) {
    for mut job in std::mem::take(&mut group.finished).into_iter().rev() {
        job.request.has_written = false;
        group.jobs.push_front(Job::new(job.request));
    }
    group.state().own = None;
}
