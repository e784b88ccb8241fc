//! The advice that fronts add to a refusal for lack of replicas.
//!
//! It is not part of a failure's message, because each front has its own way to make one request
//! available.

use super::{FailureCode, FailureReason};

impl FailureReason {
    /// How to be served by fewer replicas, if this failure is for lack of them. `one_request` says
    /// how the front does that without a policy.
    pub fn availability_advice(&self, bucket: &str, one_request: &str) -> Option<String> {
        (self.code() == FailureCode::LevelNotMet).then(|| {
            // A command would take a name that begins with a dash for a flag.
            let arguments = match bucket.starts_with('-') {
                true => format!("--available -- {bucket}"),
                false => format!("{bucket} --available"),
            };
            format!(
                "to go on with the reachable replicas, run `ringdove bucket set {arguments}`, or \
                 {one_request}"
            )
        })
    }
}
