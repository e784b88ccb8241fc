//! The request by which a client checks that its node still answers.
//!
//! A heartbeat is a question about the empty key, which a node refuses
//! at once, on the connection's own
//! thread and without any other work. That refusal is the answer.

use crate::ring::{Epoch, Token};
use crate::wire::{Frame, Question, Request};

/// The request ID of a heartbeat, and so of its answer. A client counts its other requests from 1.
pub const HEARTBEAT_ID: u64 = u64::MAX;

impl Frame<Request> {
    /// A client's heartbeat.
    pub fn heartbeat() -> Self {
        let message =
            Request::Question(Question::Explain { bucket: String::new(), key: Vec::new() });
        let token = Token(0);
        Frame { slot: token.slot(), epoch: Epoch(0), request: HEARTBEAT_ID, token, message }
    }

    /// Whether this is a client's heartbeat.
    pub fn is_heartbeat(&self) -> bool {
        self.request == HEARTBEAT_ID && self.message == Self::heartbeat().message
    }
}
