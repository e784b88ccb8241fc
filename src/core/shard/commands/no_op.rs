//! Writes that find nothing to do, such as the removal of a member that is gone.
//!
//! Such a write owes its result to earlier ones, which may have ended as unknown and be only on this
//! replica. Usually the survey has shown that enough replicas have the whole slot on their disks, and
//! the write is answered at once. Otherwise it is followed by a strict batch, which a replica
//! acknowledges only when it has all that the coordinator had. If nothing was written, that batch is
//! a [barrier](ringdove_protocol::wire::WriteBatch::barrier).
//!
//! Invariant: unless it is available, such a write succeeds only if its read level of replicas has
//! answered, and its write level of replicas has what it found. No fallback counts, because a hint
//! carries only what was written. An available one needs one replica that is not catching up.

use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{Command, CommandResult, Commands, FailureReason, Level, literal};

use super::Coordinator;
use super::group::{Group, Job};
use crate::shard::in_flight::typed::{Agreement, Survey, timeout_ms};
use crate::shard::put::BatchPlan;
use crate::shard::quorum::zones::replicas_needed;
use crate::shard::replies::ReplyTo;

/// Whether it depends on the key's content that a command writes all that it names.
fn is_conditional(command: &Command) -> bool {
    match command {
        Command::Set { .. } | Command::Append { .. } => false,
        Command::Increment { conditions, .. } | Command::Put { conditions, .. } => {
            !conditions.is_none()
        }
        other => other.writes(),
    }
}

/// Whether one of these commands may find nothing to do.
pub(super) fn may_find_nothing(commands: &Commands) -> bool {
    commands.commands.iter().any(is_conditional)
}

/// Whether commands that have written something have found another part of their work done.
#[inline]
pub(in crate::shard) fn found_part_done(commands: &Commands, results: &[CommandResult]) -> bool {
    commands.commands.iter().zip(results).any(|(command, result)| match (command, result) {
        (Command::Remove { members, .. }, CommandResult::Count(removed)) => {
            *removed < members.len() as u64
        }
        (
            Command::Delete | Command::Expire { .. } | Command::RemoveRange { .. },
            CommandResult::Count(changed),
        ) => *changed == 0,
        (Command::Put { members, conditions, .. }, CommandResult::Written { added, changed }) => {
            !conditions.is_none() && added + changed < members.len() as u64
        }
        _ => false,
    })
}

/// Fails if no replica that counts has answered the survey. A copy that is catching up may just not have
/// received yet what the write was meant to change.
fn check_knows(group: &Group) -> Result<(), FailureReason> {
    let Survey { answered, needed, .. } = group.survey;
    if answered > 0 || !holds(Rule::AbsenceIsKnown) {
        return Ok(());
    }
    Err(literal::TooFewAnswers { answered: 0, needed: needed.into(), catching_up: 1 }.build())
}

impl Job {
    /// Whether a client's write has found all or some of its work done.
    fn found_work_done(&self) -> bool {
        !matches!(self.request.reply_to, ReplyTo::Sweeper | ReplyTo::HistorySweep)
            && (self.last_dot.is_none() || found_part_done(&self.request.commands, &self.results))
    }
}

impl Coordinator<'_> {
    /// How many replicas a level of a group needs.
    fn replicas_for(&self, group: &Group, level: Level) -> Result<usize, FailureReason> {
        let view = self.core.view.as_ref().expect("admitted only with a ring");
        replicas_needed(view, group.slot(), level, group.terms.options)
    }

    /// Whether the survey has shown that the group's write level has the local copy as it is now.
    pub(super) fn replicas_agree(&self, group: &Group) -> bool {
        let Agreement { replicas, durable } = group.survey.agreement;
        let is_met =
            |(level, _)| self.replicas_for(group, level).is_ok_and(|it| it <= replicas.into());
        // A majority is counted over all zones, whatever the group's terms.
        !group.asks_majority
            && !self.core.has_changed_after(group.slot(), durable)
            && group.terms.write.is_some_and(is_met)
    }

    /// Returns the plan of a strict batch if the finished requests of a group need one, and fails
    /// those that too few replicas could confirm. `have_agreed` is [`Self::replicas_agree`] from
    /// before they ran.
    pub(super) fn plan_confirmation(
        &mut self,
        group: &mut Group,
        have_agreed: bool,
    ) -> Option<BatchPlan> {
        let (level, _) = group.terms.write?;
        if !group.finished.iter().any(Job::found_work_done) {
            return None;
        }
        let planned = self.check_survey(group).and_then(|()| check_knows(group)).and_then(|()| {
            if have_agreed || !holds(Rule::ConfirmNoOp) {
                return Ok(None);
            }
            // A request in several steps goes on past its deadline, with the default timeout.
            let now = self.core.now.elapsed;
            let timeout_ms = if now < group.deadline { timeout_ms(now, group.deadline) } else { 0 };
            let options = group.terms.options;
            let plan = BatchPlan::of(
                self.core,
                self.hints,
                &group.key,
                (level, true),
                options,
                timeout_ms,
            );
            plan.map(Some)
        });
        planned.unwrap_or_else(|reason| {
            for job in group.finished.extract_if(.., |job| job.found_work_done()) {
                self.fail_job(job, group.token, reason.clone());
            }
            None
        })
    }

    /// Fails if the survey of a write at level `one` has gone on without enough replicas. Those may have
    /// what the write was meant to change.
    pub(super) fn check_survey(&self, group: &Group) -> Result<(), FailureReason> {
        let needed = self.replicas_for(group, group.terms.read)?;
        let answered = group.survey.answered.into();
        if answered >= needed || group.terms.options.available || !holds(Rule::NoBlindRemoval) {
            return Ok(());
        }
        Err(literal::TooFewAnswers { answered, needed, catching_up: 0 }.build())
    }
}
