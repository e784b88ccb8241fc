//! The commands on lists, which only serial buckets have.
//!
//! Indexes count from 0 at the left end, and negative ones from -1 at the right end. Not here: how a
//! list is stored (`types::list`), and running the commands (`shard::execution`).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::wire::MEMBER_OVERHEAD;

/// An end of a list. The left end of a sorted set has the lowest scores.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum End {
    /// The head.
    Left,
    /// The tail.
    Right,
}

/// One command on a list. Each variant names the [`CommandResult`](crate::wire::CommandResult) that it
/// gives. Elements are `Members` without a name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "each variant describes its fields")]
pub enum ListCommand {
    /// Adds the elements one after the other, to a new list only if it `creates` one: `Count` of all.
    Push { end: End, elements: Vec<Bytes>, creates: bool },
    /// Removes up to `count` elements: `Members`, or `Unmet` if the key does not exist.
    Pop { end: End, count: u64 },
    /// Counts the elements: `Count`.
    Length,
    /// Lists the elements from `start` to `stop`, both included: `Members`, whose `next` is the
    /// position that a further page begins `from`.
    Range { start: i64, stop: i64, from: Option<u64> },
    /// Replaces an element: `Count`, which is 1.
    Set { index: i64, element: Bytes },
    /// Adds an element on one `side` of the first `pivot`: `Count` of all, or `Unmet` without a pivot.
    Insert { side: End, pivot: Bytes, element: Bytes },
    /// Removes the first `count` equal elements from an end: `Count` of them.
    Remove { end: End, count: u64, element: Bytes },
    /// Removes all but the elements from `start` to `stop`: `Count` of the removed ones.
    Trim { start: i64, stop: i64 },
    /// Finds up to `count` equal elements among the first `within` from an end, after it has skipped
    /// `skip` matches: `Indexes`.
    Find { end: End, element: Bytes, skip: u64, count: u64, within: u64 },
    /// Pops an element `from` an end, and pushes it `to` an end of the list `target`: `Content`.
    Move { from: End, target: Bytes, to: End },
}

impl ListCommand {
    /// Lists all elements.
    pub const ALL: ListCommand = ListCommand::Range { start: 0, stop: -1, from: None };

    /// Whether the command may change a list.
    pub fn writes(&self) -> bool {
        !matches!(self, ListCommand::Length | ListCommand::Range { .. } | ListCommand::Find { .. })
    }

    /// Whether the command may add an element.
    pub fn adds(&self) -> bool {
        matches!(
            self,
            ListCommand::Push { .. }
                | ListCommand::Set { .. }
                | ListCommand::Insert { .. }
                | ListCommand::Move { .. }
        )
    }

    /// An upper bound of the bytes of the command's elements in a frame.
    pub(in crate::wire) fn size(&self) -> usize {
        match self {
            ListCommand::Push { elements, .. } => {
                elements.iter().map(|it| MEMBER_OVERHEAD + it.len()).sum()
            }
            ListCommand::Insert { pivot, element, .. } => pivot.len() + element.len(),
            ListCommand::Set { element, .. }
            | ListCommand::Remove { element, .. }
            | ListCommand::Find { element, .. } => element.len(),
            ListCommand::Move { target, .. } => target.len(),
            ListCommand::Pop { .. }
            | ListCommand::Length
            | ListCommand::Range { .. }
            | ListCommand::Trim { .. } => 0,
        }
    }
}

/// The keys that a pop takes its elements from: the first of them that has any.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Sources {
    /// The keys, which are in the bucket of the request.
    pub keys: Vec<Bytes>,
    /// Whether they are sorted sets, and not lists.
    pub are_sorted_sets: bool,
}

impl Sources {
    /// Lists, or else sorted sets.
    pub fn new(keys: Vec<Bytes>, are_sorted_sets: bool) -> Self {
        Sources { keys, are_sorted_sets }
    }

    /// An upper bound of the bytes of the keys in a frame.
    pub(in crate::wire) fn size(&self) -> usize {
        self.keys.iter().map(|it| MEMBER_OVERHEAD + it.len()).sum()
    }
}
