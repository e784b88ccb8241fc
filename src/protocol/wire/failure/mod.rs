//! Requests that had no effect, and why.
//!
//! Nodes create and pass on a [`FailureReason`], from which the code and the English are derived.
//!
//! Invariant: a failure means *no effect, ever*. A write that may have happened is never a failure;
//! it is a `PutReply` with the outcome `Unknown`. Not here: the bytes (`failure_body`).

mod advice;
mod code;
mod denial;
mod reason;
#[cfg(test)]
mod tests;
mod unmet_level;
mod wording;

pub use code::FailureCode;
pub use denial::Denial;
pub use reason::{FailureReason, OtherFailure, RingRequest};
pub use unmet_level::UnmetLevel;
