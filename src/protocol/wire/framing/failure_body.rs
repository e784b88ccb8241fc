//! The body of a `Failure` frame: a MessagePack map of `code`, `message` and `reason`.
//!
//! Invariant: `code` and `message` are always sent, so a receiver can report a reason that it does
//! not know.

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use crate::pack::{pack_into, unpack};
use crate::wire::{FailureCode, FailureReason};

#[derive(Serialize, Deserialize)]
struct Body<R> {
    code: FailureCode,
    message: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<R>,
}

impl FailureReason {
    /// Appends the body of its frame.
    #[doc(hidden)]
    pub fn put(&self, out: &mut Vec<u8>) {
        let reason = (!matches!(self, FailureReason::Other(_))).then_some(self);
        pack_into(&Body { code: self.code(), message: self.to_string(), reason }, out);
    }

    /// Reads the body of a frame, or says why it is invalid.
    pub(in crate::wire) fn take(body: &[u8]) -> Result<Self, String> {
        if let Ok(Body { reason: Some(reason), .. }) = unpack(body) {
            return Ok(reason);
        }
        unpack(body).map(|Body::<IgnoredAny> { code, message, .. }| Self::other(code, message))
    }
}
