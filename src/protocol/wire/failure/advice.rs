//! The advice that fronts add to a refusal for lack of replicas.
//!
//! It is not part of a failure's message, because each front has its own way to make one request
//! available. It names no command that sets a policy: such a change needs a majority of the
//! members, which is usually missing then, and does nothing for a request that names a level.

use super::{FailureCode, FailureReason, UnmetLevel};

impl FailureReason {
    /// How to be served by fewer replicas, if that would avoid this failure. `one_request` says how
    /// the front does that without a policy.
    pub fn availability_advice(&self, bucket: &str, one_request: &str) -> Option<String> {
        self.fewer_replicas_would_do().then(|| {
            format!(
                "the policy of bucket {bucket} can prepare for later outages; to go on with the \
                 reachable replicas now, {one_request}"
            )
        })
    }

    fn fewer_replicas_would_do(&self) -> bool {
        match self {
            _ if self.unmet_level() == Some(UnmetLevel::Fixed) => false,
            // Nothing replaces the majority of a serial operation.
            Self::NoMajority { .. } | Self::SerialNotDecided => false,
            // Such a delete is refused even if it is available.
            Self::NoValueToDelete => false,
            // There is no replica to go on with.
            Self::NoReplicaReachable { .. }
            | Self::NoHintsWhileLeaving
            | Self::ForwardedReadTimedOut
            | Self::TooFewReplicasForWrite { reachable: 0, strict: true, .. } => false,
            _ => self.code() == FailureCode::LevelNotMet,
        }
    }
}
