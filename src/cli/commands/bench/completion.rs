//! The outcome of one request of a benchmark.

use std::time::Instant;

use super::requests::Request;
use crate::wire::{self, Failure, FailureCode, Message, PutReply};

/// The ways in which a request can end.
pub(super) enum Outcome {
    /// A read was answered with this many values.
    Read(usize),
    /// A write was acknowledged at its level.
    Written,
    /// A node refused the request, which had no effect.
    Refused(Failure),
    /// A node answered with neither a result nor a refusal, for this reason.
    Unclear(String),
    /// No answer came in time.
    TimedOut,
    /// The connection ended, for this reason.
    Disconnected(String),
}

/// A request that ended.
pub(super) struct Completion {
    pub request: Request,
    /// The index of the connection on which the request was sent.
    pub link: usize,
    /// When the request was sent.
    pub sent: Instant,
    /// When the request ended.
    pub at: Instant,
    pub outcome: Outcome,
}

impl Outcome {
    /// The outcome that a node's answer stands for.
    pub(super) fn of(answer: Message) -> Self {
        match answer {
            Message::GetReply(reply) => {
                Outcome::Read(reply.values.len() + usize::from(reply.omitted))
            }
            Message::PutReply(PutReply { outcome: wire::Outcome::Ok, .. }) => Outcome::Written,
            Message::PutReply(reply) => Outcome::Unclear(format!(
                "{} of {} required nodes confirmed the write in time",
                u16::from(reply.owners) + u16::from(reply.fallbacks),
                reply.needed
            )),
            Message::Failure(failure) => Outcome::Refused(failure),
            other => Outcome::Unclear(format!("the node answered with {}", other.kind())),
        }
    }

    /// Whether a node refused the request because it is not ready. The request had no effect, so it
    /// can be sent to another node.
    pub(super) fn is_not_ready(&self) -> bool {
        matches!(self, Outcome::Refused(Failure { code: FailureCode::NotReady, .. }))
    }
}
