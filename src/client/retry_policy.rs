//! How long a request may take, and how its end becomes a result or an error. Both depend on what
//! the request may have changed.
//!
//! Invariant: a change that may have happened is reported as unknown, never as failed.

use std::pin::Pin;
use std::time::{Duration, Instant};

use futures_lite::future;
use ringdove_io::rt;
use ringdove_protocol::timeouts::TimeoutFactor;
use ringdove_protocol::wire::{
    Action, Answer, Level, Outcome, Request, RequestSpec, Response, SideEffect,
};

use super::connection::{Deadlines, NoReply, Timing};
use super::error::{RequestError, Unknown};
use super::latency::TIMED_BYTES_MAX;
use super::response::PutResponse;

/// The client waits this much longer than the timeout that it gives the node, so that the node's
/// own report of a timeout can arrive.
const TIMEOUT_GRACE: Duration = Duration::from_millis(500);

/// The shortest silence after which a node is given up, and its reads are sent to another node as well.
const SILENCE_MIN: Duration = Duration::from_secs(1);

/// How long the client waits at least for the outcome of a ring change. A node waits up to 20
/// seconds for that outcome, because it may have to wait for the next leader. When nothing can be
/// decided, the node reports that sooner.
const RING_CHANGE_TIMEOUT: Duration = Duration::from_secs(22);

/// The properties of a request that decide whether it is retried, and how its end is reported.
#[derive(Debug, Clone, Copy)]
pub(super) struct RetryPolicy {
    /// The timeout that the node is given.
    pub(super) node_timeout: Duration,
    pub(super) factor: TimeoutFactor,
    pub(super) side_effect: SideEffect,
    /// How long the node may wait for a change, in addition to the timeout.
    pub(super) wait: Option<Duration>,
    /// See [`Deadlines::exceeds_limit`].
    pub(super) exceeds_limit: bool,
    /// See [`timing_of`].
    pub(super) timing: Timing,
}

impl RetryPolicy {
    /// See [`TIMEOUT_GRACE`].
    pub(super) fn grace(&self) -> Duration {
        TIMEOUT_GRACE * self.factor
    }

    /// How long the client waits for the reply.
    pub(super) fn timeout(&self) -> Duration {
        self.node_timeout + self.grace()
    }

    /// How long the client waits at least, once the request is sent.
    pub(super) fn min_timeout(&self) -> Duration {
        match self.side_effect {
            SideEffect::Ring => RING_CHANGE_TIMEOUT * self.factor,
            SideEffect::None => self.wait.map_or(Duration::ZERO, |wait| wait + self.timeout()),
            SideEffect::Write { .. } => Duration::ZERO,
        }
    }

    /// The deadlines of an attempt that is sent now. If it is a read that can be hedged
    /// `elsewhere`, a silent node is reported early.
    pub(super) fn deadlines(&self, deadline: Instant, elsewhere: bool) -> Deadlines {
        let now = Instant::now();
        let half = deadline.saturating_duration_since(now) / 2;
        Deadlines {
            reply: deadline.max(now + self.min_timeout()),
            // Silence is what a wait for a change expects.
            silence: (elsewhere && self.side_effect == SideEffect::None && self.wait.is_none())
                .then(|| now + half.max(SILENCE_MIN)),
            needs_live_node: self.side_effect != SideEffect::None,
            exceeds_limit: self.exceeds_limit,
            timing: self.timing,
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
                NoReply::TimedOut | NoReply::Silent | NoReply::Overdue => {
                    RequestError::Timeout { after: self.timeout() }
                }
                NoReply::Broken(why) => RequestError::Broken(why),
                NoReply::Protocol(why) => RequestError::Protocol(why),
            }),
            SideEffect::Write { operation, repeatable } => match ended {
                Ok(Response::PutReply(reply)) if reply.outcome == Outcome::Unknown => {
                    let why = reply.why_unknown();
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
            NoReply::TimedOut | NoReply::Silent | NoReply::Overdue => {
                format!("no answer within {:?}", self.timeout().max(self.min_timeout()))
            }
            NoReply::Broken(why) => why,
            NoReply::Protocol(why) => format!("the node broke the protocol: {why}"),
        }
    }
}

/// Regular are the small reads and plain writes that any replica serves without waiting for a
/// particular other one.
pub(super) fn timing_of(request: &Request, spec: &RequestSpec<'_>) -> Timing {
    let is_plain = match request {
        Request::Get(_) | Request::Put(_) => true,
        Request::Operation(operation) => match &operation.action {
            Action::Commands(commands) => !commands.is_serial && !commands.writes(),
            Action::Renew(_) | Action::Watch(_) => false,
        },
        Request::Question(_) | Request::Cluster(_) => false,
    };
    let is_regular = is_plain
        && spec.bytes <= TIMED_BYTES_MAX
        && spec.keyed().is_some_and(|it| {
            !it.key.is_serial() && !matches!(it.level, Level::All | Level::Count(3..))
        });
    if is_regular { Timing::Regular } else { Timing::Irregular }
}

/// Waits for a future until `deadline`, and starts a timer only if it has to wait.
///
/// The future is borrowed, because an argument of an `async fn` would take its room twice.
pub(super) async fn within<T>(
    deadline: Instant,
    mut future: Pin<&mut impl Future<Output = T>>,
) -> Result<T, rt::TimedOut> {
    match future::poll_once(future.as_mut()).await {
        Some(done) => Ok(done),
        // Boxed, because a timer is large, and the future of every request would contain it.
        None => {
            Box::pin(rt::timeout(deadline.saturating_duration_since(Instant::now()), future)).await
        }
    }
}

/// Limits the node's timeout to the time left, so that its own report of a timeout still arrives.
pub(super) fn cap_timeout(request: &mut Request, left: Duration) {
    if let Some(hop) = request.hop_mut() {
        *hop.timeout_ms = millis(left).min(*hop.timeout_ms);
    }
}

/// A duration as it is sent: whole milliseconds, at least one, and at most about seven weeks.
pub(super) fn millis(wait: Duration) -> u32 {
    u32::try_from(wait.as_millis()).unwrap_or(u32::MAX).max(1)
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
