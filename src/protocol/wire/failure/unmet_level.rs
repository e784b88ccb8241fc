//! Which level of a request was not met. A command on a counter or a collection and a change of a TTL
//! have a read level and a write level, and it helps only to lower the one that has failed.

use serde::{Deserialize, Serialize};

use super::FailureReason;

/// The level of a request that too few replicas could meet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum UnmetLevel {
    /// The read level.
    Read,
    /// The write level.
    Write,
    /// The read level, and too few nodes are reachable for the write level too.
    Both,
    /// A level that the client cannot lower, such as the majority that a read of the past needs.
    Fixed,
}

impl FailureReason {
    /// The level that was not met, if the reason is about one.
    pub fn unmet_level(&self) -> Option<UnmetLevel> {
        match self {
            Self::LevelTooHigh { unmet, .. }
            | Self::TooFewReplicasForRead { unmet, .. }
            | Self::TooFewReplicasForWrite { unmet, .. }
            | Self::TooFewReplicasInZone { unmet, .. }
            | Self::TooFewAnswers { unmet, .. } => *unmet,
            _ => None,
        }
    }

    /// Sets the level that was not met, if the reason is about one.
    #[doc(hidden)]
    #[must_use]
    pub fn with_unmet_level(mut self, level: UnmetLevel) -> Self {
        match &mut self {
            Self::LevelTooHigh { unmet, .. }
            | Self::TooFewReplicasForRead { unmet, .. }
            | Self::TooFewReplicasForWrite { unmet, .. }
            | Self::TooFewReplicasInZone { unmet, .. }
            | Self::TooFewAnswers { unmet, .. } => *unmet = Some(level),
            _ => {}
        }
        self
    }
}
