//! Prints the progress of the cluster's copies while a command waits for them.

use std::time::{Duration, Instant};

use ringdove_protocol::wire::PlacementInfo;

use crate::cli::output::Output;

/// The time between two lines. A short wait prints none.
const INTERVAL: Duration = Duration::from_secs(5);

pub(crate) struct ProgressLines {
    next: Instant,
}

impl ProgressLines {
    pub(crate) fn new() -> Self {
        ProgressLines { next: Instant::now() + INTERVAL }
    }

    /// Whether it is time for the next line.
    pub(crate) fn take_turn(&mut self) -> bool {
        let is_due = Instant::now() >= self.next;
        if is_due {
            *self = ProgressLines::new();
        }
        is_due
    }

    /// Prints to standard error what a node reports about copies.
    pub(crate) fn print(placement: Option<&PlacementInfo>, output: &mut Output) {
        let Some(progress) = placement.and_then(|it| it.progress.as_ref()) else { return };
        let stuck = progress.stuck_copies.iter().map(String::as_str);
        for sentence in progress.summary().into_iter().chain(stuck) {
            output.say(&output.advice.complete(&format!("{sentence}\n")));
        }
    }
}
