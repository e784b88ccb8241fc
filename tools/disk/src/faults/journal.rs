//! The journal of a run: the batch of each change, and the last batch that was reported synced.
//!
//! A process that will be killed prints each journal line before the data go to the disk, and its
//! parent reads the lines back.

use std::io::Write;

use super::change::{Change, Contents};

/// The journal of one run, over any number of openings.
#[derive(Debug, Clone, Default)]
pub struct Journal {
    /// The changes that may be in the log, with their batches, in order.
    staged: Vec<(u64, u64)>,
    /// The number of the last change. The numbers of lost changes are never reused, so a lost
    /// change that reappears is detected.
    last: u64,
    synced: u64,
    /// The number of changes that were refused for lack of space.
    pub refused: u64,
    /// Whether each line is printed as well.
    pub told: bool,
}

impl Journal {
    /// Records that a change was staged in this batch.
    pub fn staged(&mut self, number: u64, batch: u64) {
        self.staged.push((number, batch));
        self.last = number;
        self.tell("staged", &[number, batch]);
    }

    /// Records that all batches up to this one are acknowledged.
    pub fn synced(&mut self, batch: u64) {
        self.synced = self.synced.max(batch);
        self.tell("synced", &[batch]);
    }

    /// Records that the log was opened and ends with the batch `last`, so that later changes are
    /// lost. Fails if one of them was acknowledged.
    pub fn opened(&mut self, last: u64) -> Result<(), String> {
        if last < self.synced {
            return Err(format!("batch {} was acknowledged, the log ends at {last}", self.synced));
        }
        self.staged.retain(|(_, batch)| *batch <= last);
        self.synced = last;
        self.tell("opened", &[last]);
        Ok(())
    }

    /// A journal for a process that continues after the change with this number.
    pub fn after(last: u64, told: bool) -> Self {
        Journal { last, told, ..Journal::default() }
    }

    /// The number of the last change.
    pub fn last(&self) -> u64 {
        self.last
    }

    /// The last batch that was acknowledged.
    pub fn acknowledged(&self) -> u64 {
        self.synced
    }

    /// The contents of a log that ends with this batch.
    pub fn contents(&self, seed: u64, last: u64) -> Contents {
        let mut contents = Contents::default();
        let there = self.staged.iter().take_while(|(_, batch)| *batch <= last);
        there.for_each(|(number, _)| contents.apply(Change::of(seed, *number)));
        contents
    }

    /// Adds what a killed process printed. Its last line may be cut short.
    pub fn read(&mut self, printed: &str) -> Result<(), String> {
        for line in printed.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')) {
            let mut words = line.split(' ');
            let what = words.next().unwrap_or_default();
            let numbers: Vec<u64> = words.filter_map(|word| word.parse().ok()).collect();
            match (what, &numbers[..]) {
                ("staged", [number, batch]) => self.staged(*number, *batch),
                ("synced", [batch]) => self.synced(*batch),
                ("opened", [last]) => self.opened(*last)?,
                _ => return Err(format!("the process printed {line:?}")),
            }
        }
        Ok(())
    }

    fn tell(&self, what: &str, numbers: &[u64]) {
        if !self.told {
            return;
        }
        let numbers: Vec<String> = numbers.iter().map(u64::to_string).collect();
        // Write and flush each line at once, because a kill would lose a buffer.
        let line = format!("{what} {}\n", numbers.join(" "));
        let mut out = std::io::stdout().lock();
        out.write_all(line.as_bytes()).expect("the parent reads all lines");
        out.flush().expect("the parent reads all lines");
    }
}
