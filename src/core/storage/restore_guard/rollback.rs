//! Decides whether a data directory was rolled back, or whether its restore-detection file is
//! merely stale.
//!
//! The file stays on one machine, but the directory may be started where the file is out of reach:
//! in a container with its own `/dev/shm`, by a user who cannot open the file, or on another
//! machine. The file then describes an earlier process. To recognise this, the directory records
//! the state in which each actor ID ended, as the next process found it. If that state includes
//! everything that the file's process wrote, nothing is missing.
//!
//! Invariant: a loss is detected whenever the file can prove it. The loss of data that were written
//! elsewhere is not detected, because no file on this machine knows of them; the same is true after
//! a reboot. Not here: reading the file (`file`).

use serde::{Deserialize, Serialize};

use crate::storage::LogEnd;

/// The maximum number of log ends, over all shards, that a directory keeps for earlier actor IDs.
/// The oldest IDs are dropped first.
const MAX_KEPT_LOG_ENDS: usize = 4096;
/// The minimum number of earlier actor IDs that a directory keeps, however many shards it has.
const MIN_KEPT_PROCESSES: usize = 256;

/// The state in which the last process with some actor ID left a directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessEnd {
    /// The random part of the actor ID.
    #[serde(rename = "life")]
    pub actor_nonce: u64,
    /// The checksum of the control state on the disk.
    pub control: u32,
    /// The last batch of each shard's log.
    pub ends: Vec<u64>,
}

/// The evidence in a restore-detection file about the process that held it last.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Witness {
    /// The random part of the process's actor ID.
    pub actor_nonce: u64,
    /// The checksums of the control states that the process may have left, or `None` if unknown.
    pub control: Option<[u32; 2]>,
    /// The ends of the process's logs by shard, or `None` if unknown.
    pub ends: Option<Vec<LogEnd>>,
}

impl Witness {
    /// Whether a directory in the state `now` was rolled back. `before` has the end states of its
    /// earlier actor IDs.
    pub fn sees_loss(&self, now: &ProcessEnd, logs: &[LogEnd], before: &[ProcessEnd]) -> bool {
        if self.actor_nonce == now.actor_nonce {
            return !self.came_before(now);
        }
        match before.iter().rev().find(|end| end.actor_nonce == self.actor_nonce) {
            // The directory ran elsewhere afterwards, so compare with the state at that time.
            Some(then) => !self.came_before(then),
            // The directory has no record of that process, so nothing is missing only if the
            // process wrote nothing.
            None => !self.came_before(now) || self.ends.as_ref().is_some_and(|ends| ends != logs),
        }
    }

    /// Whether the directory has run elsewhere since the file was written. Such a file proves
    /// nothing.
    pub fn is_old(&self, now: &ProcessEnd, logs: &[LogEnd], before: &[ProcessEnd]) -> bool {
        self.actor_nonce != now.actor_nonce && !self.sees_loss(now, logs, before)
    }

    /// Whether a directory in this state has all data that the process left.
    fn came_before(&self, end: &ProcessEnd) -> bool {
        let logs = self.ends.iter().flatten().map(|written| written.batch.0);
        self.control.is_none_or(|states| states.contains(&end.control))
            && logs.zip(&end.ends).all(|(written, end)| written <= *end)
    }
}

/// Records the end state of an actor ID, and drops the oldest records when there are too many.
pub fn note_end(ends: &mut Vec<ProcessEnd>, end: ProcessEnd) {
    let most = (MAX_KEPT_LOG_ENDS / end.ends.len().max(1)).max(MIN_KEPT_PROCESSES);
    ends.retain(|other| other.actor_nonce != end.actor_nonce);
    ends.push(end);
    ends.drain(..ends.len().saturating_sub(most));
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeSet, VecDeque};

    use super::*;
    use crate::storage::Batch;

    /// A model of a data directory: its data and its meta files.
    #[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
    struct Directory {
        /// Votes and writes, each with a number that is never used twice.
        held: Vec<u32>,
        /// The actor ID and boot counter of each start.
        starts: Vec<(u64, u32)>,
        boot: u32,
        actor_nonce: u64,
        ended: Vec<(u64, u32, Vec<u64>)>,
    }

    impl Directory {
        /// The checksum of the control state depends on its boot counter and its votes, which are
        /// the odd numbers.
        fn end(&self) -> ProcessEnd {
            let votes = self.held.iter().filter(|number| *number % 2 == 1);
            let control = votes.fold(self.boot, |sum, vote| sum.wrapping_mul(0x0100_0193) ^ vote);
            let writes = self.held.iter().filter(|number| *number % 2 == 0);
            ProcessEnd { actor_nonce: self.actor_nonce, control, ends: vec![writes.count() as u64] }
        }

        fn logs(&self) -> Vec<LogEnd> {
            let writes = self.held.iter().filter(|number| *number % 2 == 0);
            let link = writes.clone().fold(0, |link: u32, write| link.wrapping_mul(31) ^ write);
            vec![LogEnd { batch: Batch(writes.count() as u64), link }]
        }

        fn before(&self) -> Vec<ProcessEnd> {
            let end = |(actor_nonce, control, ends): &(u64, u32, Vec<u64>)| ProcessEnd {
                actor_nonce: *actor_nonce,
                control: *control,
                ends: ends.clone(),
            };
            self.ended.iter().map(end).collect()
        }

        fn start(&mut self, actor_nonce: u64) {
            let mut ended = self.before();
            if actor_nonce != self.actor_nonce {
                note_end(&mut ended, self.end());
            }
            self.ended =
                ended.into_iter().map(|end| (end.actor_nonce, end.control, end.ends)).collect();
            (self.actor_nonce, self.boot) = (actor_nonce, self.boot + 1);
            self.starts.push((actor_nonce, self.boot));
        }
    }

    /// The state of the model: one directory, a backup of it, and its file on this machine.
    #[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
    struct World {
        directory: Directory,
        backup: Option<Directory>,
        /// The state of the directory when the last process here ended.
        file: Option<Directory>,
        /// Whether a process runs, and whether it runs here.
        runs: Option<bool>,
        next: u32,
    }

    /// Whether the file is taken as proof of a loss. `notes` says whether the recorded end states
    /// of earlier actor IDs are used.
    fn sees_loss(file: &Directory, directory: &Directory, notes: bool) -> bool {
        let ProcessEnd { actor_nonce, control, .. } = file.end();
        let witness = Witness { actor_nonce, control: Some([control; 2]), ends: Some(file.logs()) };
        let before = if notes { directory.before() } else { Vec::new() };
        witness.sees_loss(&directory.end(), &directory.logs(), &before)
    }

    impl World {
        fn then(&self, change: impl FnOnce(&mut World)) -> World {
            let mut world = self.clone();
            change(&mut world);
            world.next += 1;
            world
        }

        fn next(&self, notes: bool) -> Vec<(&'static str, World)> {
            let mut all = vec![("backup", self.then(|it| it.backup = Some(it.directory.clone())))];
            if let Some(here) = self.runs {
                for (kind, said) in ["it writes", "it votes"].into_iter().enumerate() {
                    all.push((
                        said,
                        self.then(|it| {
                            it.directory.held.push(it.next * 2 + kind as u32);
                            if here {
                                it.file = Some(it.directory.clone());
                            }
                        }),
                    ));
                }
                all.push(("it stops", self.then(|it| it.runs = None)));
                return all;
            }
            all.push((
                "started elsewhere",
                self.then(|it| {
                    it.directory.start(u64::from(it.next) + 100);
                    it.runs = Some(false);
                }),
            ));
            all.push(("the machine restarts", self.then(|it| it.file = None)));
            if let Some(backup) = &self.backup {
                all.push(("put back", self.then(|it| it.directory = backup.clone())));
            }
            if !self.file.as_ref().is_some_and(|file| sees_loss(file, &self.directory, notes)) {
                all.push((
                    "started here",
                    self.then(|it| {
                        let same = it.file.as_ref() == Some(&it.directory);
                        let actor_nonce =
                            if same { it.directory.actor_nonce } else { u64::from(it.next) + 100 };
                        it.directory.start(actor_nonce);
                        (it.file, it.runs) = (Some(it.directory.clone()), Some(true));
                    }),
                ));
            }
            all
        }
    }

    /// The shortest history in which a loss is reported falsely, or a provable loss is missed.
    fn wrong(notes: bool) -> Option<Vec<&'static str>> {
        let directory = Directory {
            held: Vec::new(),
            starts: Vec::new(),
            boot: 0,
            actor_nonce: 1,
            ended: Vec::new(),
        };
        let first = World { directory, backup: None, file: None, runs: None, next: 1 };
        let (mut seen, mut open) = (BTreeSet::new(), VecDeque::from([(Vec::new(), first)]));
        while let Some((story, world)) = open.pop_front() {
            if let (Some(file), None) = (&world.file, world.runs) {
                let lacks = |it: &u32| !world.directory.held.contains(it);
                let lost = file.held.iter().any(lacks);
                // A start that wrote nothing may be missed.
                let began = file.starts.iter().any(|it| !world.directory.starts.contains(it));
                let seen = sees_loss(file, &world.directory, notes);
                if lost && !seen || seen && !lost && !began {
                    return Some(story);
                }
            }
            if story.len() == 9 {
                continue;
            }
            for (said, next) in world.next(notes) {
                if seen.insert(next.clone()) {
                    open.push_back(([story.as_slice(), &[said]].concat(), next));
                }
            }
        }
        None
    }

    #[test]
    fn a_loss_is_seen_exactly_when_there_is_one_that_the_file_can_prove() {
        assert_eq!(wrong(true), None);
        let story = wrong(false);
        assert!(
            story.as_ref().is_some_and(|story| story.contains(&"started elsewhere")),
            "{story:?}"
        );
    }

    #[test]
    fn the_oldest_actor_ids_are_forgotten_first() {
        let end = |actor_nonce| ProcessEnd { actor_nonce, control: 0, ends: vec![0; 64] };
        let mut ends = Vec::new();
        (0..300).for_each(|actor_nonce| note_end(&mut ends, end(actor_nonce)));
        assert_eq!(
            (ends.len(), ends[0].actor_nonce),
            (MIN_KEPT_PROCESSES, 300 - MIN_KEPT_PROCESSES as u64)
        );
        note_end(&mut ends, end(100));
        assert_eq!(ends.iter().filter(|end| end.actor_nonce == 100).count(), 1);
    }
}
