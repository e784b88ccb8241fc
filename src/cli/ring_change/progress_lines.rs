//! Repeats the cluster's sentence about its copies while a command waits for them.

use std::time::{Duration, Instant};

use ringdove_protocol::wire::Status;

use crate::cli::output::Output;

/// The time between two lines. A short wait prints none.
const INTERVAL: Duration = Duration::from_secs(5);

/// How the sentences about progress begin.
const BEGINNINGS: [&str; 3] = ["Rebalancing replicas: ", "Catching up: ", "The copy to "];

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

    /// Prints to standard error what a status says about copies.
    pub(crate) fn print(status: &Status, output: &mut Output) {
        for sentence in status
            .sentences
            .iter()
            .filter(|it| BEGINNINGS.iter().any(|start| it.starts_with(start)))
        {
            output.say(&output.advice.complete(&format!("{sentence}\n")));
        }
    }
}
