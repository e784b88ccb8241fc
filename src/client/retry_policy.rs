//! Turns the end of a request into a result or an error, depending on what the request may have
//! changed.
//!
//! Invariant: a change that may have happened is reported as unknown, never as failed.

use std::time::Duration;

use super::connection::NoReply;
use super::error::{RequestError, Unknown};
use super::response::PutResponse;
use crate::wire::{Answer, Outcome, Response, SideEffect};

/// How long the client waits at least for the outcome of a ring change. A node waits up to 20
/// seconds for that outcome, because it may have to wait for the next leader. When nothing can be
/// decided, the node reports that sooner.
const RING_CHANGE_TIMEOUT: Duration = Duration::from_secs(22);

/// The properties of a request that decide whether it is retried, and how its end is reported.
#[derive(Debug, Clone, Copy)]
pub(super) struct RetryPolicy {
    pub(super) timeout: Duration,
    pub(super) side_effect: SideEffect,
    /// How long the node may wait for a change, in addition to the timeout.
    pub(super) wait: Option<Duration>,
}

impl RetryPolicy {
    /// How long the client waits at least, once the request is sent.
    pub(super) fn min_timeout(&self) -> Duration {
        match self.side_effect {
            SideEffect::Ring => RING_CHANGE_TIMEOUT,
            SideEffect::None => self.wait.map_or(Duration::ZERO, |wait| wait + self.timeout),
            SideEffect::Write { .. } => Duration::ZERO,
        }
    }

    pub(super) fn outcome(
        &self,
        ended: Result<Response, NoReply>,
    ) -> Result<Response, RequestError> {
        if let Ok(Response::Failure(reason)) = ended {
            return Err(RequestError::Refused(reason));
        }
        match self.side_effect {
            SideEffect::None => ended.map_err(|no_reply| match no_reply {
                NoReply::TimedOut | NoReply::Silent => {
                    RequestError::Timeout { after: self.timeout }
                }
                NoReply::Broken(why) => RequestError::Broken(why),
                NoReply::Protocol(why) => RequestError::Protocol(why),
            }),
            SideEffect::Write { operation, repeatable, strict } => match ended {
                Ok(Response::PutReply(reply)) if reply.outcome == Outcome::Unknown => {
                    let (nodes, acks) = if strict {
                        ("replicas", reply.owners)
                    } else {
                        ("replicas or fallbacks", reply.owners.saturating_add(reply.fallbacks))
                    };
                    let why = format!(
                        "{acks} of {} required {nodes} confirmed the write in time",
                        reply.needed
                    );
                    let reply = PutResponse::from_reply(reply, operation);
                    Err(unknown(operation, repeatable, why, Some(reply)))
                }
                Ok(message) => Ok(message),
                Err(no_reply) => {
                    Err(unknown(operation, repeatable, self.describe_no_reply(no_reply), None))
                }
            },
            SideEffect::Ring => match ended {
                Ok(Response::Answer(Answer::Undecided(why))) => Err(RequestError::Undecided(why)),
                Ok(message @ Response::Answer(Answer::Changed(_))) => Ok(message),
                Ok(other) => {
                    let why = format!("the node answered with {}", other.kind());
                    Err(undecided(&why))
                }
                Err(no_reply) => Err(undecided(&self.describe_no_reply(no_reply))),
            },
        }
    }

    /// Why the outcome of a change is unknown, in English.
    fn describe_no_reply(&self, no_reply: NoReply) -> String {
        match no_reply {
            NoReply::TimedOut | NoReply::Silent => {
                format!("no answer within {:?}", self.timeout.max(self.min_timeout()))
            }
            NoReply::Broken(why) => why,
            NoReply::Protocol(why) => format!("the node broke the protocol: {why}"),
        }
    }
}

pub(super) fn unknown(
    operation: u128,
    repeatable: bool,
    why: String,
    reply: Option<PutResponse>,
) -> RequestError {
    RequestError::Unknown(Box::new(Unknown { operation, why, reply, repeatable }))
}

fn undecided(why: &str) -> RequestError {
    RequestError::Undecided(format!("the outcome of the ring change is unknown: {why}"))
}
