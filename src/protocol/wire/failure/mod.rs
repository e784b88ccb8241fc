//! Requests that had no effect, and why.
//!
//! Nodes create and pass on a [`FailureReason`], from which the code and the English are derived.
//! [`Failure`] is the released form, which has only those two.
//!
//! Invariant: a failure means *no effect, ever*. A write that may have happened is never a failure;
//! it is a `PutReply` with the outcome `Unknown`. Not here: the bytes (`failure_body`), and reading
//! the English of a [`Failure`] (`legacy`).

mod advice;
mod code;
mod denial;
mod reason;
#[cfg(test)]
mod tests;
mod unmet_level;
pub(super) mod wording;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::pack::pack_into;
pub use code::FailureCode;
pub use denial::Denial;
pub use reason::{FailureReason, OtherFailure, RingRequest};
pub use unmet_level::UnmetLevel;

/// A request had no effect: the class of the failure, and a message. [`FailureReason`] has the
/// details as fields.
#[derive(Debug, Clone, PartialEq, Eq, Error, Serialize, Deserialize)]
#[error("{message}")]
pub struct Failure {
    /// The class of the failure, for programs.
    pub code: FailureCode,
    /// The problem, its effect and the remedy, for people:
    /// `level all needs 3 replicas; nothing was done; use a lower level`.
    pub message: String,
}

impl Failure {
    /// A failure of this class, with this message.
    pub fn new(code: FailureCode, message: impl Into<String>) -> Self {
        Failure { code, message: message.into() }
    }

    /// The failure of a request that the client's token does not allow, for the given reason.
    pub fn forbidden(why: &str) -> Self {
        Failure::from(&FailureReason::Forbidden(Denial::Other { problem: why.to_owned() }))
    }

    /// The failure of a write of a new key, when `keys` keys already fill the `bytes` of memory
    /// that they may take.
    pub fn no_key_memory(keys: u64, bytes: u64) -> Self {
        Failure::from(&FailureReason::KeyMemoryFull { keys, limit_bytes: bytes })
    }

    /// Appends the failure as the body of a frame.
    pub fn put(&self, out: &mut Vec<u8>) {
        pack_into(self, out);
    }
}

impl From<&FailureReason> for Failure {
    fn from(reason: &FailureReason) -> Self {
        Failure { code: reason.code(), message: reason.to_string() }
    }
}
