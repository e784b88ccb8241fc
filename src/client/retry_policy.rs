//! How a request ended, by what it may have changed.
//!
//! Invariant: a change that may have happened is reported as that.

use std::time::Duration;

use super::connection::NoReply;
use super::{ClientError, PutResponse, Unknown};
use crate::wire::{Answer, Outcome, Response, SideEffect};

/// The least time that the client waits for the outcome of a change of the ring. A node waits 20 seconds for it,
/// because it may have to wait for the next leader; when nothing can be decided it reports that soon.
const RING_CHANGE_TIMEOUT: Duration = Duration::from_secs(22);

/// Facts about a request that decide how it ended.
#[derive(Debug, Clone, Copy)]
pub(super) struct RetryPolicy {
    pub(super) timeout: Duration,
    pub(super) side_effect: SideEffect,
}

impl RetryPolicy {
    /// The least time that the node may take once it has the request.
    pub(super) fn min_timeout(&self) -> Duration {
        match self.side_effect {
            SideEffect::Ring => RING_CHANGE_TIMEOUT,
            SideEffect::None | SideEffect::Write { .. } => Duration::ZERO,
        }
    }

    pub(super) fn outcome(
        &self,
        ended: Result<Response, NoReply>,
    ) -> Result<Response, ClientError> {
        if let Ok(Response::Failure(failure)) = ended {
            return Err(ClientError::Refused(failure));
        }
        match self.side_effect {
            SideEffect::None => ended.map_err(|lost| match lost {
                NoReply::TimedOut | NoReply::Silent => ClientError::Timeout { after: self.timeout },
                NoReply::Broken(why) => ClientError::Broken(why),
                NoReply::Protocol(why) => ClientError::Protocol(why),
            }),
            SideEffect::Write { operation, repeatable, strict } => match ended {
                Ok(Response::PutReply(reply)) if reply.outcome == Outcome::Unknown => {
                    let (who, said) = if strict {
                        ("replicas", reply.owners)
                    } else {
                        ("replicas or fallbacks", reply.owners.saturating_add(reply.fallbacks))
                    };
                    let why = format!(
                        "{said} of {} required {who} confirmed the write in time",
                        reply.needed
                    );
                    let reply = PutResponse::from_reply(reply, operation);
                    Err(unknown(operation, repeatable, why, Some(reply)))
                }
                Ok(message) => Ok(message),
                Err(lost) => {
                    Err(unknown(operation, repeatable, self.describe_no_reply(lost), None))
                }
            },
            SideEffect::Ring => match ended {
                Ok(Response::Answer(Answer::Undecided(why))) => Err(ClientError::Undecided(why)),
                Ok(message @ Response::Answer(Answer::Changed(_))) => Ok(message),
                Ok(other) => {
                    let why = format!("the node answered with {}", other.kind());
                    Err(undecided(&why))
                }
                Err(lost) => Err(undecided(&self.describe_no_reply(lost))),
            },
        }
    }

    /// The reason why the outcome of a change is unknown.
    fn describe_no_reply(&self, lost: NoReply) -> String {
        match lost {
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
) -> ClientError {
    ClientError::Unknown(Box::new(Unknown { operation, why, reply, repeatable }))
}

fn undecided(why: &str) -> ClientError {
    ClientError::Undecided(format!("the outcome of the ring change is unknown: {why}"))
}
