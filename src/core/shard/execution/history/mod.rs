//! The commands on the history of a key.
//!
//! The state at a time is what the versions up to that time leave, by their contexts (`past`). The
//! other commands list versions (`list`), find the ancestors of siblings (`ancestry`), write an earlier state again (`revert`), and delete or add
//! versions (`sweep`). All of them go on after a pause or a disk read where they have stopped.
//!
//! Invariant: a time is read only if no node can stamp it any more, and none has pruned it yet. Not
//! here: how versions are stored (`types`), and finding the keys to sweep (`commands`).

mod ancestry;
mod join;
mod list;
mod past;
mod revert;
mod sweep;

use ringdove_protocol::ring::CLOCK_SKEW_MAX_MS;
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::types::Subject;
use ringdove_protocol::wire::{
    CommandError, CommandResult, HistoryCommand, HistoryError, HistoryResult, RevertOutcome,
    literal,
};

use super::{Execution, Stop};

/// How far a command has got.
#[derive(Debug, Clone)]
#[expect(clippy::large_enum_variant, reason = "it is kept in a box")]
pub(super) enum Progress {
    Versions(list::Listing),
    Past(past::Reading),
    Ancestry(ancestry::Tracing),
    Revert(revert::Reverting),
    Sweep(sweep::Sweeping),
}

impl From<HistoryError> for Stop {
    fn from(error: HistoryError) -> Self {
        Stop::Error(CommandError::History(error))
    }
}

impl Execution<'_> {
    pub(super) fn history(
        &mut self,
        command: &HistoryCommand,
        progress: &mut Option<Box<Progress>>,
    ) -> Result<CommandResult, Stop> {
        // A long command checks again in each step, because its time may leave the period meanwhile.
        match *command {
            HistoryCommand::Versions { .. } | HistoryCommand::Ancestry => _ = self.retention()?,
            HistoryCommand::Past { at, .. } => self.check_times(at, at)?,
            HistoryCommand::Revert { to, until, .. } => self.check_times(to, until.max(to))?,
            HistoryCommand::Purge | HistoryCommand::Sweep => {}
        }
        let history = self.key.history();
        self.await_history(&Subject::PURGES.position(&history, u64::MAX))?;
        match (command, self.purged_at(&history)) {
            (HistoryCommand::Past { at: time, .. }, Some(at)) if *time < at => {
                return Err(HistoryError::Purged { at }.into());
            }
            (HistoryCommand::Revert { to, .. }, Some(at)) if *to < at => {
                let left = literal::Reverted { outcome: RevertOutcome::Purged, has_expired: false }
                    .build();
                return Ok(CommandResult::History(Box::new(HistoryResult::Reverted(left))));
            }
            _ => {}
        }
        let begin = || match *command {
            HistoryCommand::Versions { before, limit, bytes } => {
                Progress::Versions(list::Listing::new(history, before, limit, bytes))
            }
            HistoryCommand::Past { at, ref after } => {
                Progress::Past(past::Reading::new(history, at, after.clone()))
            }
            HistoryCommand::Ancestry => Progress::Ancestry(ancestry::Tracing::new(history)),
            HistoryCommand::Revert { to, until, dry_run } => {
                Progress::Revert(revert::Reverting::new(history, to, until, dry_run))
            }
            HistoryCommand::Purge => Progress::Sweep(sweep::Sweeping::purge(history)),
            HistoryCommand::Sweep => Progress::Sweep(sweep::Sweeping::new(history)),
        };
        let result = match &mut **progress.get_or_insert_with(|| Box::new(begin())) {
            Progress::Versions(listing) => HistoryResult::Versions(self.list_versions(listing)?),
            Progress::Past(reading) => HistoryResult::Past(self.read_past(reading)?),
            Progress::Ancestry(tracing) => HistoryResult::Ancestry(self.ancestry(tracing)?),
            Progress::Revert(reverting) => HistoryResult::Reverted(self.revert(reverting)?),
            Progress::Sweep(sweeping) => HistoryResult::Count(self.sweep_history(sweeping)?),
        };
        Ok(CommandResult::History(Box::new(result)))
    }

    /// Refuses a command that needs the writes from the time `from` to the time `to`, unless the
    /// history has all of them.
    fn check_times(&self, from: u64, to: u64) -> Result<(), HistoryError> {
        let last = self.core.now.wall_ms;
        let first = self.retention()?.first_readable(last).ok_or(HistoryError::Preparing)?;
        // The client's "now" may be that of a clock which is ahead.
        if from < first || to > last.saturating_add(CLOCK_SKEW_MAX_MS) {
            return Err(HistoryError::Outside { first, last });
        }
        // The replicas must have been asked after the last node's clock had passed the time.
        match (to + CLOCK_SKEW_MAX_MS + 1).saturating_sub(self.now_ms) {
            wait_ms @ 1.. if holds(Rule::SnapshotWaits) => Err(HistoryError::TooRecent { wait_ms }),
            _ => Ok(()),
        }
    }
}
