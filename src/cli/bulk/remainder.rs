//! The lines that are left when a load stops because the node is read-only.
//!
//! Invariant: no line before the one that the error names is missing because of the stop.

use super::read_only::ReadOnly;
use super::report::Summary;
use super::request::LineOutcome;
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::words::count;

/// Tracks the first line that may be missing when a load stops because the node is read-only.
#[derive(Debug, Default)]
pub(super) struct Remainder {
    refused: bool,
    why: Option<ReadOnly>,
    first: Option<u64>,
}

impl Remainder {
    /// Notes that a node refused a line for the first time.
    pub(super) fn begin(&mut self) {
        self.refused = true;
    }

    /// Notes the outcome of a line. After a refusal, a line with an unknown outcome may have been
    /// waiting for disk space, so it may be missing, too.
    pub(super) fn note(&mut self, line: u64, how: &LineOutcome) {
        match how {
            LineOutcome::ReadOnly(why) => self.why = Some(*why),
            LineOutcome::NotSent => {}
            LineOutcome::Unknown(_) if self.refused => {}
            _ => return,
        }
        self.first = Some(self.first.map_or(line, |first| first.min(line)));
    }

    /// The error that ends the load; `None` unless it stopped because the node is read-only.
    pub(super) fn error(&self, summary: &mut Summary) -> Option<CliError> {
        let (why, first) = (self.why?, self.first?);
        summary.next_line = Some(first);
        Some(error(why, summary, first))
    }
}

/// The error that ends the load, with the line from which to continue.
fn error(why: ReadOnly, summary: &Summary, next_line: u64) -> CliError {
    let (what, help, detail) = match why {
        ReadOnly::Full => ("disk is full", "free some space on it", "DiskFull"),
        ReadOnly::KeysFull => {
            ("memory for keys is full", "raise `key-memory` on it, or add a node", "DiskFull")
        }
        ReadOnly::Failed => ("disk failed", "check it and restart the node", "ReadOnly"),
    };
    let (changed, how) = summary.changed();
    let (state, again) = if summary.listed {
        (
            format!("{} {how}; the others may not be", count(changed, "key is", "keys are")),
            String::new(),
        )
    } else {
        let changed = count(changed, "line is", "lines are");
        let state = format!("{changed} {how}; line {next_line} is the first that may be missing");
        (state, format!(" with --from-line {next_line}"))
    };
    let mut error = CliError::new(
        Exit::Error,
        format!("the load stopped because the node's {what}"),
        state,
        format!("{help}, then run the same command{again}"),
    );
    error.detail = Some(detail.to_owned());
    error
}
