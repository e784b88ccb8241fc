//! The lines that are left when a bulk command stops because of the cluster.
//!
//! Invariant: no line before the one that the error names is missing because of the stop.

use super::read_only::ReadOnly;
use super::report::Summary;
use super::request::LineOutcome;
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::words::count;

/// Why a command has stopped.
#[derive(Debug)]
pub(super) enum Stop {
    ReadOnly(ReadOnly),
    /// A write was refused with this problem, also when it was retried.
    NoQuorum(String),
    /// See [`LineOutcome::Unreachable`].
    Unreachable(CliError),
}

/// Tracks why a command has stopped, and the first line of a load that may be missing.
#[derive(Debug, Default)]
pub(super) struct Remainder {
    refused: bool,
    why: Option<Stop>,
    /// The first line that may be missing if the node is read-only.
    first_refused: Option<u64>,
    /// The first line that may be missing for any reason. An outage makes lines fail for a while before
    /// it is recognised.
    first_failed: Option<u64>,
}

fn lower(first: &mut Option<u64>, line: u64) {
    *first = Some(first.map_or(line, |first| first.min(line)));
}

impl Remainder {
    /// Notes that a node refused a line for the first time.
    pub(super) fn begin(&mut self) {
        self.refused = true;
    }

    /// Notes why the command stops.
    pub(super) fn stop(&mut self, why: Stop) {
        self.why = Some(why);
    }

    /// Whether the command has stopped.
    pub(super) fn has_stopped(&self) -> bool {
        self.why.is_some()
    }

    /// Notes the outcome of a line. After a refusal, a line with an unknown outcome may have been
    /// waiting for disk space, so it may be missing, too.
    pub(super) fn note(&mut self, line: u64, how: &LineOutcome) {
        match how {
            LineOutcome::ReadOnly(why) => self.stop(Stop::ReadOnly(*why)),
            LineOutcome::NotSent => {}
            LineOutcome::Unknown(_) if self.refused => {}
            LineOutcome::Unknown(_) | LineOutcome::Failed(_) | LineOutcome::Unreachable(_) => {
                return lower(&mut self.first_failed, line);
            }
            _ => return,
        }
        self.include(line);
    }

    /// Has the load continued no later than at this line.
    pub(super) fn include(&mut self, line: u64) {
        lower(&mut self.first_refused, line);
        lower(&mut self.first_failed, line);
    }

    /// The error that ends the command, if it has stopped. For a load it says where to continue.
    pub(super) fn error(self, summary: &mut Summary) -> Option<CliError> {
        let why = self.why?;
        summary.next_line = match why {
            Stop::ReadOnly(_) => self.first_refused,
            Stop::NoQuorum(_) | Stop::Unreachable(_) => self.first_failed,
        };
        let mut error = cause(why, summary);
        let Some(next_line) = summary.next_line else {
            let sent = count(summary.lines, "line was sent", "lines were sent");
            error.state = format!("{sent}, with the results counted above; the rest was not sent");
            return Some(error);
        };
        let (changed, how) = summary.changed();
        if summary.listed {
            let changed = count(changed, "key is", "keys are");
            error.state = format!("{changed} {how}; the others may not be");
            error.next.push_str("then run the same command");
        } else {
            let changed = count(changed, "line is", "lines are");
            error.state =
                format!("{changed} {how}; line {next_line} is the first that may be missing");
            error.next.push_str(&format!("then run the same command with --from-line {next_line}"));
        }
        Some(error)
    }
}

/// The error for the cause of a stop. It has no state yet, and for a load its advice is to be continued.
fn cause(why: Stop, summary: &Summary) -> CliError {
    let (exit, cause, help, detail) = match why {
        Stop::Unreachable(mut error) => {
            error.next.extend(summary.next_line.map(|_| '\n'));
            return error;
        }
        Stop::NoQuorum(problem) => (
            summary.exit_without_quorum(),
            format!("too few replicas are reachable: {problem}"),
            "wait until `ringdove status` shows enough members as up",
            "LevelNotMet",
        ),
        Stop::ReadOnly(why) => {
            let (what, help, detail) = match why {
                ReadOnly::Full => ("disk is full", "free some space on it", "DiskFull"),
                ReadOnly::KeysFull => (
                    "memory for keys is full",
                    "raise `key-memory` on it, or add a node",
                    "DiskFull",
                ),
                ReadOnly::Failed => ("disk failed", "check it and restart the node", "ReadOnly"),
            };
            (Exit::Error, format!("the node's {what}"), help, detail)
        }
    };
    let mut error =
        CliError::new(exit, format!("the load stopped because {cause}"), "", format!("{help}, "));
    error.detail = Some(detail.to_owned());
    error
}
