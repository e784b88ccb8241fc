//! [`ClientError`], the default error type of a client, and its conversion from and to
//! [`RequestError`].
//!
//! Invariant: these types are released and exhaustive, so they get no new variant or field. They
//! answer every question as the [`RequestError`] that they were made from does.

use std::time::Duration;

use thiserror::Error;

use super::error::{DialFailure, NotStable, RequestError, Unknown};
use super::invalid::InvalidRequest;
use ringdove_protocol::wire::{Failure, FailureCode, legacy};

/// Why a request did not succeed. [`RequestError`] has the same variants, with typed reasons in
/// place of English.
///
/// The text has three parts: the problem, the state that it leaves, and the remedy. A refusal for
/// lack of replicas ends with its [`availability_advice`](Self::availability_advice).
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{}; {}; {}{}", self.what(), self.state(), self.next(), self.typed().advice_suffix())]
pub enum ClientError {
    /// No endpoint accepted this client. Nothing was sent.
    Unreachable {
        /// Every endpoint that was tried, with the reason why it failed.
        tried: Vec<EndpointError>,
    },
    /// The node refused the request. It had no effect and will have none.
    Refused(Failure),
    /// The request is invalid and was not sent. The text is the problem and the remedy:
    /// `level 0 is invalid; use at least 1`.
    Invalid(String),
    /// A write may or may not have happened, and may yet spread to other replicas.
    Unknown(Box<Unknown>),
    /// A write is done at its level, but not every replica has it yet.
    NotStable(Box<NotStable>),
    /// A change of the ring may or may not have been decided, and may yet be. The text is the
    /// reason, as a sentence.
    Undecided(String),
    /// A read or a question was not answered in time, or a write or a change of the ring could not
    /// be sent in time.
    Timeout {
        /// How long the client waited.
        after: Duration,
    },
    /// The connection broke during every attempt at a read or a question.
    Broken(String),
    /// The node violated the protocol, in answer to a request that changes nothing.
    Protocol(String),
}

/// An endpoint, and the reason why no connection to it could be opened.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EndpointError {
    /// `host:port` as it was given.
    pub endpoint: String,
    /// The reason, in English.
    pub why: String,
}

impl ClientError {
    /// Whether the write, or the change of the ring, may have happened.
    pub fn may_have_applied(&self) -> bool {
        self.typed().may_have_applied()
    }

    /// Whether no node accepted this client, and at least one rejected its credentials.
    pub fn is_locked_out(&self) -> bool {
        self.typed().is_locked_out()
    }

    /// Whether the same request is safe to retry, and may well succeed later or at another node.
    pub fn retryable(&self) -> bool {
        self.typed().retryable()
    }

    /// What went wrong.
    pub fn what(&self) -> String {
        self.typed().problem()
    }

    /// The state that the error leaves.
    pub fn state(&self) -> &'static str {
        self.typed().effect()
    }

    /// What the user can do about it.
    pub fn next(&self) -> &str {
        let specific = match self {
            ClientError::Refused(failure) => Some(failure.next()),
            ClientError::Invalid(why) => legacy::split_remedy(why).1,
            _ => None,
        };
        specific.unwrap_or_else(|| self.typed().general_remedy())
    }

    /// How to be served by fewer replicas, if the request was refused for lack of them: by a bucket
    /// policy, or with `.available()`.
    pub fn availability_advice(&self) -> Option<String> {
        self.typed().availability_advice()
    }

    fn typed(&self) -> RequestError {
        self.clone().into()
    }
}

impl From<RequestError> for ClientError {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::Unreachable { tried } => {
                let released =
                    |it: DialFailure| EndpointError { why: it.describe(), endpoint: it.endpoint };
                ClientError::Unreachable { tried: tried.into_iter().map(released).collect() }
            }
            RequestError::Refused(reason) => ClientError::Refused(Failure::from(&reason)),
            RequestError::Command(_) => {
                let message = format!("{}; nothing was done; {}", error.problem(), error.remedy());
                ClientError::Refused(Failure::new(FailureCode::Refused, message))
            }
            RequestError::Invalid(why) => ClientError::Invalid(why.to_string()),
            RequestError::Unknown(unknown) => ClientError::Unknown(unknown),
            RequestError::NotStable(unstable) => ClientError::NotStable(unstable),
            RequestError::Undecided(why) => ClientError::Undecided(why),
            RequestError::Timeout { after } => ClientError::Timeout { after },
            RequestError::Broken(why) => ClientError::Broken(why),
            RequestError::Protocol(why) => ClientError::Protocol(why),
        }
    }
}

/// A [`ClientError`] has lost the fields of its reason, so most reasons become `Other`. To keep
/// them, use a client with typed errors.
impl From<ClientError> for RequestError {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Unreachable { tried } => {
                let typed = |EndpointError { endpoint, why }| {
                    let denied = legacy::strip_access_denied(&why).map(str::to_owned);
                    let access_denied = denied.is_some();
                    let is_other_cluster = legacy::is_other_cluster(&why);
                    DialFailure {
                        endpoint,
                        why: denied.unwrap_or(why),
                        access_denied,
                        is_other_cluster,
                    }
                };
                RequestError::Unreachable { tried: tried.into_iter().map(typed).collect() }
            }
            ClientError::Refused(failure) => RequestError::Refused(failure.into()),
            ClientError::Invalid(why) => {
                let (problem, remedy) = legacy::split_remedy(&why);
                let (problem, remedy) = (problem.to_owned(), remedy.map(str::to_owned));
                RequestError::Invalid(InvalidRequest::Other { problem, remedy })
            }
            ClientError::Unknown(unknown) => RequestError::Unknown(unknown),
            ClientError::NotStable(unstable) => RequestError::NotStable(unstable),
            ClientError::Undecided(why) => RequestError::Undecided(why),
            ClientError::Timeout { after } => RequestError::Timeout { after },
            ClientError::Broken(why) => RequestError::Broken(why),
            ClientError::Protocol(why) => RequestError::Protocol(why),
        }
    }
}
