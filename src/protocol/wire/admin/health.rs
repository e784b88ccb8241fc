//! The health of a cluster as a type. A [`Status`] holds it as a word.

use crate::wire::Status;

/// How well a cluster serves its keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ClusterHealth {
    /// All replicas answer and take writes.
    Healthy,
    /// Every partition has a quorum, but something needs attention.
    Degraded,
    /// Some partition has no quorum, or the node is in no cluster.
    Unavailable,
}

impl ClusterHealth {
    /// All values, from the best to the worst.
    pub const ALL: &[Self] = &[Self::Healthy, Self::Degraded, Self::Unavailable];

    /// The health in a status. `None` if a later release has sent one that this release lacks.
    pub fn of(status: &Status) -> Option<Self> {
        Self::ALL.iter().copied().find(|health| health.name() == status.health)
    }

    /// The word in [`Status::health`], in JSON and in the metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Degraded => "degraded",
            Self::Unavailable => "unavailable",
        }
    }
}
