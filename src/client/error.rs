//! The errors of a client, and the state that each one leaves.
//!
//! Invariant: every error except [`ClientError::Unknown`], [`ClientError::NotStable`] and [`ClientError::Undecided`] means
//! that nothing was changed, now or later.

use std::time::Duration;

use thiserror::Error;

use super::PutResponse;
use crate::wire::Failure;

/// The reason why a request did not get a regular answer.
///
/// Its text has three parts: the event, the state that it leaves, and the next step.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{}; {}; {}", self.what(), self.state(), self.next())]
pub enum ClientError {
    /// No endpoint let this client in. Nothing was sent.
    Unreachable {
        /// Every endpoint that was tried, and the reason why it failed.
        tried: Vec<EndpointError>,
    },
    /// The node refused the request. It had no effect and will have none.
    Refused(Failure),
    /// The request is invalid; it was not sent. The text is the problem and the remedy: `no endpoint was given; name one`.
    Invalid(String),
    /// A write may or may not have happened, and may yet spread.
    Unknown(Box<Unknown>),
    /// A write is done at its level, but not every replica has it yet.
    NotStable(Box<NotStable>),
    /// A change of the ring may or may not have been decided, and may yet be. The text is the reason, as a sentence.
    Undecided(String),
    /// No answer to a read or a question came in time, or a change could not be sent in time.
    Timeout {
        /// The time that the client waited.
        after: Duration,
    },
    /// The connection broke during a read or a question, again and again.
    Broken(String),
    /// The node broke the protocol. The request changes nothing.
    Protocol(String),
}

/// An endpoint, and the reason why it failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EndpointError {
    /// `host:port` as it was given.
    pub endpoint: String,
    /// The reason.
    pub why: String,
}

/// How the reason begins when a node does not take the client's credentials. A released type has no field for that.
pub(super) const NO_ACCESS: &str = "no access: ";

impl EndpointError {
    /// Whether a node is there and does not take the client's credentials.
    fn is_locked_out(&self) -> bool {
        self.why.starts_with(NO_ACCESS)
    }
}

/// A write with an unknown outcome.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unknown {
    /// The operation ID. If `repeatable`, a retry with the same ID never loses the write and never shows it twice.
    pub operation: u128,
    /// The reason.
    pub why: String,
    /// The node's report on it, if there is one: how many replicas have it so far.
    pub reply: Option<PutResponse>,
    /// Whether a retry with the same operation ID is harmless. An overwrite replaces all values that exist when it
    /// arrives, even those written after the first attempt.
    pub repeatable: bool,
}

/// A write that is done, but not yet on every replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NotStable {
    /// The result of the write.
    pub done: PutResponse,
    /// The time that the client waited for all replicas.
    pub after: Duration,
    /// The names of the replicas that do not answer, or have not applied it. Empty when that is unknown, or when they lack
    /// only an older write that this one replaced.
    pub lacking: Vec<String>,
    /// The result of the last check.
    pub why: String,
}

impl ClientError {
    /// Whether the write, or the change of the ring, may have happened.
    pub fn may_have_applied(&self) -> bool {
        matches!(
            self,
            ClientError::Unknown(_) | ClientError::NotStable(_) | ClientError::Undecided(_)
        )
    }

    /// Whether no node let this client in, and one did not take its credentials.
    pub fn is_locked_out(&self) -> bool {
        matches!(self, ClientError::Unreachable { tried } if tried.iter().any(EndpointError::is_locked_out))
    }

    /// Whether the same request may well succeed later, or at another node, and does no harm there.
    pub fn retryable(&self) -> bool {
        match self {
            ClientError::Unreachable { .. } => !self.is_locked_out(),
            ClientError::Timeout { .. } | ClientError::Broken(_) => true,
            ClientError::Unknown(unknown) => unknown.repeatable,
            ClientError::Refused(failure) => failure.code.is_retryable(),
            // It is done; only waiting helps.
            ClientError::NotStable(_) => false,
            // The ring may have changed, so an operator must check it first.
            ClientError::Undecided(_) => false,
            ClientError::Invalid(_) | ClientError::Protocol(_) => false,
        }
    }

    /// The event.
    pub fn what(&self) -> String {
        match self {
            ClientError::Unreachable { tried } => {
                let what = match self.is_locked_out() {
                    true => "no node let this client in",
                    false => "no node could be reached",
                };
                let tried = tried.iter().map(|it| format!("{} ({})", it.endpoint, it.why));
                format!("{what}: {}", tried.collect::<Vec<_>>().join(", "))
            }
            ClientError::Refused(failure) => failure.what().to_owned(),
            ClientError::Invalid(why) => invalid(why).0.to_owned(),
            ClientError::Undecided(why) => why.clone(),
            ClientError::Unknown(unknown) => unknown.why.clone(),
            ClientError::NotStable(unstable) => match unstable.lacking.as_slice() {
                [] => format!(
                    "some replicas had not caught up after {:?}: {}",
                    unstable.after, unstable.why
                ),
                names => format!(
                    "after {:?} not every replica has confirmed the write; missing: {}",
                    unstable.after,
                    names.join(" and ")
                ),
            },
            ClientError::Timeout { after } => format!("no answer within {after:?}"),
            ClientError::Broken(why) => why.clone(),
            ClientError::Protocol(why) => format!("the node broke the protocol: {why}"),
        }
    }

    /// The state that the error leaves.
    pub fn state(&self) -> &'static str {
        match self {
            ClientError::Unreachable { .. } | ClientError::Invalid(_) => "nothing was sent",
            ClientError::Refused(_) => "the request had no effect",
            ClientError::Unknown(_) => "the write may have happened, and may yet spread",
            ClientError::NotStable(_) => {
                "the write is done at the requested level, and will reach the other replicas"
            }
            ClientError::Undecided(_) => "the ring may have changed, or may yet change",
            ClientError::Timeout { .. } | ClientError::Broken(_) | ClientError::Protocol(_) => {
                "nothing was changed"
            }
        }
    }

    /// The next step.
    pub fn next(&self) -> &str {
        match self {
            ClientError::Unreachable { .. } if self.is_locked_out() => {
                "use the cluster's secret file, or a token that `ringdove token new --role write` makes with it"
            }
            ClientError::Unreachable { .. } => {
                "check the addresses, and that a node listens at one of them"
            }
            ClientError::Refused(failure) => failure.next(),
            ClientError::Invalid(why) => invalid(why).1,
            ClientError::Unknown(unknown) if unknown.repeatable => {
                "read the key, or repeat the write with the same operation ID; no value is doubled"
            }
            ClientError::Unknown(_) => {
                "read the key; repeating an overwrite may replace what came after it"
            }
            ClientError::NotStable(_) => {
                "wait until these replicas are back, then read at level all with the write's context as floor"
            }
            ClientError::Undecided(_) => {
                "check the ring, then repeat the change only if it is still missing"
            }
            ClientError::Timeout { .. } => "try again, or use a lower level",
            ClientError::Broken(_) => "try again",
            ClientError::Protocol(_) => {
                "check that the client and the node have compatible releases"
            }
        }
    }
}

/// The problem of a request that was not sent, and the remedy behind it.
fn invalid(why: &str) -> (&str, &str) {
    why.split_once("; ").unwrap_or((why, "change the request as the message says"))
}
