//! What members send each other for requests that wait: the reads of journals, from which pages of
//! the feed are made, and the end of a wait.
//!
//! A *journal* is a shard's list of the keys that it has recently changed. Not here: keeping one
//! (`shard::core::journal`), and the cursor that holds the positions (`feed_positions`).

use serde::{Deserialize, Serialize};

use crate::wire::{ChangedKey, KeyFilter};

/// A message between members about a watch or the feed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WaitMessage {
    /// Asks a shard for the changes in its journal. The frame's slot is the number of that shard.
    ReadJournal(ReadJournal),
    /// The answer to a `ReadJournal`.
    JournalPage(JournalPage),
    /// Has the receiver answer at once the watch or the `ReadJournal` with the frame's request ID.
    EndWait,
}

/// How far a consumer has read one journal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct JournalPosition {
    /// The ID of the journal. It is another one in each process.
    pub journal: u64,
    /// The number of the next change to read. The first change of a journal has the number 1.
    pub next: u64,
    /// Whether the consumer has missed changes of this shard.
    pub gap: Gap,
}

/// Changes that a consumer has missed at one replica. The other replicas report the same writes, so
/// a gap is closed once those have the writes and their journals have been read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Gap {
    /// Nothing is missing.
    None,
    /// Changes before this number are missing, and other replicas may not have them yet.
    Before(u64),
    /// All other replicas have the missing changes.
    Replicated,
}

/// Where the read of a journal begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum JournalStart {
    /// At the end, because the consumer is new.
    Now,
    /// The consumer's cursor has no position for this shard.
    Unknown,
    /// At the position in the consumer's cursor.
    At(JournalPosition),
}

/// A request for the changes in one shard's journal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadJournal {
    /// Where to begin.
    pub from: JournalStart,
    /// The keys that are wanted.
    pub wanted: KeyFilter,
    /// Only keys that have conflicting values.
    pub conflicts_only: bool,
    /// The maximum number of changes.
    pub limit: u32,
    /// The target length of the answer, in bytes.
    pub bytes: u32,
    /// How long to wait if there is nothing to report, in milliseconds.
    pub wait_ms: u32,
}

/// The changes that one shard reports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JournalPage {
    /// The changes with their numbers, in ascending order.
    pub changes: Vec<(u64, ChangedKey)>,
    /// The position after these changes.
    pub position: JournalPosition,
    /// The number that the journal's next change will have.
    pub end: u64,
}
