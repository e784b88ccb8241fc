//! The classes of failures.
//!
//! Invariant: released programs match on all codes, so none is ever added. A new cause of failure
//! is a new [`FailureReason`](super::FailureReason) with one of these codes.

use serde::{Deserialize, Serialize};

/// The class of a failure, for programs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailureCode {
    /// The request is invalid or not allowed, for example because it exceeds a limit.
    Refused,
    /// The causal context belongs to another key, or was altered.
    BadContext,
    /// Fewer replicas are reachable than the level needs.
    LevelNotMet,
    /// The node has too many requests in flight; try again later.
    Overloaded,
    /// The key has as many siblings as it may; resolve them first.
    TooManySiblings,
    /// A write or fsync failed on the node's disk. The node is read-only until it is restarted.
    ReadOnly,
    /// The node has no disk space for its log, or no memory for another key. It takes such writes
    /// again by itself once there is room.
    DiskFull,
    /// Data on the disk is corrupt.
    Damaged,
    /// The node has no ring yet, or is stopping.
    NotReady,
    /// No replica that answered in time had seen everything that the floor of the read covers.
    NotYet,
}

impl FailureCode {
    /// Whether the same request may well succeed later, or at another node.
    pub fn is_retryable(self) -> bool {
        match self {
            FailureCode::LevelNotMet
            | FailureCode::Overloaded
            | FailureCode::ReadOnly
            | FailureCode::DiskFull
            | FailureCode::NotReady
            | FailureCode::NotYet => true,
            FailureCode::Refused
            | FailureCode::BadContext
            | FailureCode::TooManySiblings
            | FailureCode::Damaged => false,
        }
    }

    /// The general remedy for failures of this class.
    pub fn next(self) -> &'static str {
        match self {
            FailureCode::Refused => "change the request as the message says",
            FailureCode::BadContext | FailureCode::TooManySiblings => {
                "read the key, and write with the context that comes with it"
            }
            FailureCode::NotYet => "try again, with a higher read level or more time",
            FailureCode::LevelNotMet => "use a lower level, or wait until more nodes are up",
            FailureCode::Overloaded | FailureCode::NotReady => {
                "try again in a moment, or at another node"
            }
            FailureCode::DiskFull => "free space on this node's disk, or write at another node",
            FailureCode::ReadOnly => "write at another node, and check this node's disk",
            FailureCode::Damaged => "read at another node, and check this node's disk",
        }
    }
}
