//! The errors of a client, and the state that each one leaves.
//!
//! Invariant: every error except [`RequestError::Unknown`], [`RequestError::NotStable`] and
//! [`RequestError::Undecided`] means that nothing was changed, now or later.

use std::borrow::Cow;
use std::time::Duration;

use thiserror::Error;

use super::invalid::InvalidRequest;
use super::response::PutResponse;
use ringdove_protocol::wire::{CommandError, FailureReason, HistoryError};

/// Why a request did not succeed, with the reason as a type. It is the error of a client from
/// [`Client::open`](super::Client::open).
///
/// The text has three parts: the problem, its effect, and the remedy. A refusal for lack of
/// replicas ends with its [`availability_advice`](Self::availability_advice).
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{}; {}; {}{}", self.problem(), self.effect(), self.remedy(), self.advice_suffix())]
#[non_exhaustive]
pub enum RequestError {
    /// No endpoint accepted this client. Nothing was sent.
    #[non_exhaustive]
    Unreachable {
        /// Every endpoint that was tried, with the reason why it failed.
        tried: Vec<DialFailure>,
    },
    /// The node refused the request. It had no effect and will have none.
    Refused(FailureReason),
    /// A command does not fit the type or the value of its key. It had no effect.
    Command(CommandError),
    /// The request is invalid and was not sent.
    Invalid(InvalidRequest),
    /// A write may or may not have happened, and may yet spread to other replicas.
    Unknown(Box<Unknown>),
    /// A write is done at its level, but not every replica has it yet.
    NotStable(Box<NotStable>),
    /// A change of the ring may or may not have been decided, and may yet be. The text is the
    /// reason, as a sentence.
    Undecided(String),
    /// A read or a question was not answered in time, or a write or a change of the ring could not
    /// be sent in time.
    #[non_exhaustive]
    Timeout {
        /// How long the client waited.
        after: Duration,
    },
    /// The connection broke during every attempt at a read or a question.
    Broken(String),
    /// The node violated the protocol, in answer to a request that changes nothing.
    Protocol(String),
}

/// An endpoint to which no connection could be opened.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct DialFailure {
    /// `host:port` as it was given, or the address of a member.
    pub endpoint: String,
    /// The reason, in English.
    pub why: String,
    /// Whether a node answered and rejected the client's credentials.
    pub access_denied: bool,
    pub(super) is_other_cluster: bool,
    pub(super) is_other_protocol: bool,
}

impl DialFailure {
    /// The reason as it is shown, which says so if access was denied.
    pub(super) fn describe(&self) -> String {
        if self.access_denied { format!("no access: {}", self.why) } else { self.why.clone() }
    }
}

/// A write whose outcome is unknown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unknown {
    /// The operation ID. If `repeatable`, a retry with this ID neither loses the write nor applies
    /// it twice. A change of a TTL and a command on a counter or a collection have 0 here.
    pub operation: u128,
    /// Why the outcome is unknown.
    pub why: String,
    /// The node's reply, if there was one. It says how many replicas have the write so far.
    pub reply: Option<PutResponse>,
    /// Whether a retry with the same operation ID is safe. It is not for an overwrite, which
    /// replaces all values that exist when it arrives, even those written after the first attempt.
    pub repeatable: bool,
}

/// A write that is done at its level, but is not yet on every replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NotStable {
    /// The result of the write.
    pub done: PutResponse,
    /// How long the client waited for all replicas.
    pub after: Duration,
    /// The names of the replicas that do not answer, or have not applied the write. Empty if that
    /// is unknown, or if they lack only an older write that this one replaced.
    pub lacking: Vec<String>,
    /// The result of the last poll.
    pub why: String,
}

impl From<InvalidRequest> for RequestError {
    fn from(why: InvalidRequest) -> Self {
        RequestError::Invalid(why)
    }
}

impl RequestError {
    /// Whether the write, or the change of the ring, may have happened.
    pub fn may_have_applied(&self) -> bool {
        matches!(self, Self::Unknown(_) | Self::NotStable(_) | Self::Undecided(_))
    }

    /// Whether no node accepted this client, and at least one rejected its credentials.
    pub fn is_locked_out(&self) -> bool {
        matches!(self, Self::Unreachable { tried } if tried.iter().any(|it| it.access_denied))
    }

    /// Whether all endpoints now lead to other clusters than this client's.
    #[doc(hidden)]
    pub fn is_other_cluster(&self) -> bool {
        matches!(self, Self::Unreachable { tried } if !tried.is_empty() && tried.iter().all(|it| it.is_other_cluster))
    }

    /// Whether no node accepted this client, and at least one runs a release that is too old or too new
    /// for it.
    #[doc(hidden)]
    pub fn is_other_protocol(&self) -> bool {
        matches!(self, Self::Unreachable { tried } if tried.iter().any(|it| it.is_other_protocol))
    }

    /// Whether the same request is safe to retry, and may well succeed later or at another node.
    pub fn retryable(&self) -> bool {
        match self {
            Self::Unreachable { .. } => !self.is_locked_out(),
            Self::Timeout { .. } | Self::Broken(_) => true,
            Self::Unknown(unknown) => unknown.repeatable,
            Self::Refused(reason) => reason.code().is_retryable(),
            // The write is done; only waiting helps.
            Self::NotStable(_) => false,
            // The ring may have changed, so an operator must check it first.
            Self::Undecided(_) => false,
            Self::Command(_) | Self::Invalid(_) | Self::Protocol(_) => false,
        }
    }

    /// What went wrong.
    pub fn problem(&self) -> String {
        match self {
            Self::Unreachable { tried } => {
                let what = match self.is_locked_out() {
                    true => "no node let this client in",
                    false => "no node could be reached",
                };
                let tried = tried.iter().map(|it| format!("{} ({})", it.endpoint, it.describe()));
                format!("{what}: {}", tried.collect::<Vec<_>>().join(", "))
            }
            Self::Refused(reason) => reason.problem().into_owned(),
            Self::Command(error) => error.to_string(),
            Self::Invalid(why) => why.wording().0,
            Self::Undecided(why) | Self::Broken(why) => why.clone(),
            Self::Unknown(unknown) => unknown.why.clone(),
            Self::NotStable(unstable) => match unstable.lacking.as_slice() {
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
            Self::Timeout { after } => format!("no answer within {after:?}"),
            Self::Protocol(why) => format!("the node broke the protocol: {why}"),
        }
    }

    /// The state that the error leaves.
    pub fn effect(&self) -> &'static str {
        match self {
            Self::Unreachable { .. } | Self::Invalid(_) => "nothing was sent",
            Self::Refused(_) | Self::Command(_) => "the request had no effect",
            Self::Unknown(_) => "the write may have happened, and may yet spread",
            Self::NotStable(_) => {
                "the write is done at the requested level, and will reach the other replicas"
            }
            Self::Undecided(_) => "the ring may have changed, or may yet change",
            Self::Timeout { .. } | Self::Broken(_) | Self::Protocol(_) => "nothing was changed",
        }
    }

    /// What the user can do about it.
    pub fn remedy(&self) -> Cow<'_, str> {
        let specific = match self {
            Self::Refused(reason) => Some(reason.remedy()),
            Self::Invalid(why) => why.wording().1,
            _ => None,
        };
        specific.unwrap_or_else(|| self.general_remedy().into())
    }

    /// How to be served by fewer replicas, if the request was refused for lack of them and
    /// `.available()` would help.
    pub fn availability_advice(&self) -> Option<String> {
        let Self::Refused(reason) = self else { return None };
        reason.availability_advice("BUCKET", "call `.available()` on this request")
    }

    /// The end of the error's text. It is no part of the remedy, because a program that shows the
    /// remedy to its own users has other options than builder methods.
    pub(super) fn advice_suffix(&self) -> String {
        self.availability_advice().map(|advice| format!("; {advice}")).unwrap_or_default()
    }

    /// The remedy for an error whose reason has none of its own.
    pub(super) fn general_remedy(&self) -> &'static str {
        let wants_credentials = |it: &DialFailure| {
            it.access_denied && !it.why.ends_with(ringdove_protocol::wire::NATIVE_CLOSED)
        };
        match self {
            Self::Unreachable { tried } if tried.iter().any(wants_credentials) => {
                "use the cluster's secret file, or a token that `ringdove token new --role write` \
                 makes with it"
            }
            Self::Unreachable { .. } if self.is_other_cluster() => {
                "check the addresses, or start the client again if you mean that cluster"
            }
            Self::Unreachable { .. } if self.is_other_protocol() => {
                "use a client of the node's release, or upgrade the older of the two"
            }
            Self::Unreachable { .. } if self.is_locked_out() => {
                "use another node, or restart this one with `native` among its --fronts"
            }
            Self::Unreachable { .. } => {
                "check the addresses, and that a node listens at one of them"
            }
            Self::Refused(reason) => reason.code().next(),
            Self::Command(CommandError::WrongType(_) | CommandError::IsList) => {
                "use the commands for that type, or delete the key first"
            }
            Self::Command(CommandError::Siblings) => {
                "read the key, and write with its version as the condition"
            }
            Self::Command(CommandError::NotALease) => "use another key for the lease",
            Self::Command(CommandError::OperationReused) => "use a new operation ID for each write",
            Self::Command(CommandError::History(error)) => match error {
                HistoryError::NotKept => "give the bucket a policy with a history",
                HistoryError::Preparing | HistoryError::TooRecent { .. } => "try again later",
                HistoryError::TooLarge => "choose a time at which the key had fewer siblings",
                _ => "choose a time that the history has",
            },
            Self::Command(_) => "read the value, and replace it if it is wrong",
            Self::Invalid(_) => "change the request as the message says",
            Self::Unknown(unknown) if unknown.repeatable && unknown.operation == 0 => {
                "read the key, or repeat the request"
            }
            Self::Unknown(unknown) if unknown.repeatable => {
                "read the key, or repeat the write with the same operation ID; no value is doubled"
            }
            Self::Unknown(unknown) if unknown.operation == 0 => {
                "read the key; repeating an increment may count it twice"
            }
            Self::Unknown(_) => {
                "read the key; repeating an overwrite may replace what came after it"
            }
            Self::NotStable(_) => {
                "wait until these replicas are back, then read at level all with the write's \
                 context as floor"
            }
            Self::Undecided(_) => {
                "check the ring, then repeat the change only if it is still missing"
            }
            Self::Timeout { .. } => "try again, with a longer timeout or at another node",
            Self::Broken(_) => "try again",
            Self::Protocol(_) => "check that the client and the node have compatible releases",
        }
    }
}
