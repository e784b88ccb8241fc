//! Passes a request from the HTTP front to the node's local client, with access control and a
//! deadline.

use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_lite::FutureExt;
use ringdove_io::security::TokenError;
use ringdove_protocol::key::Key;
use ringdove_protocol::wire::{
    Activity, ActivityQuery, Answer, ClientFront, ClusterAnswer, ClusterRequest, FailureReason,
    MetricLabel, Options, PlacementInfo, Question, Request, RequestOutcome, Response, SideEffect,
};

use super::alarm::Alarm;
use super::client_memory::ClientMemory;
use super::connection::Connection;
use super::timeouts::Timeouts;
use crate::http::problem::Problem;
use crate::http::ring_changes;
use crate::http::typed::errors::{is_list, wrong_type};
use crate::http::writes;
use crate::server::auth::access::{Access, NEEDS_TLS, audit};
use crate::server::memory::client_buffers::{
    ExpectedReply, LARGE_REPLY_BYTES, Share, limit_reply, may_return_values, needed_room,
    repeatable_bytes,
};
use crate::server::metrics::slow_log::Answered;
use crate::server::queues::local_client::{LocalClient, PendingReply, Stopped};
use crate::server::state::context::NodeContext;

/// The node, and the rights of the client that sent a request.
#[derive(Clone)]
pub(super) struct RequestContext {
    pub(super) context: Arc<NodeContext>,
    pub(super) access: Access,
    /// The client's address.
    pub(super) from: Option<SocketAddr>,
    /// The connection on which the request came.
    pub(super) connection: Arc<Connection>,
    pub(super) timeouts: Timeouts,
}

impl RequestContext {
    /// Holds back a request with this `timeout_ms` while the node has only just started.
    pub(super) async fn pass_startup_gate(&self, timeout_ms: u32) {
        self.context.startup_gate.wait(Some(self.timeouts.of_request(timeout_ms))).await;
    }

    /// Records an answered request in the metrics, and in the slow log if it was slow.
    pub(super) fn record(
        &self,
        kind: MetricLabel,
        key: Option<&Key>,
        outcome: RequestOutcome,
        began: Instant,
    ) {
        let took = began.elapsed();
        self.http.timings.record(kind, outcome, took);
        self.drivers[0].activity().slow_log.note(Answered {
            front: ClientFront::Http,
            kind,
            key: key.map_or(&[], Key::as_bytes),
            took,
            now_ms: self.clock.wall_ms(),
        });
    }

    /// The error for the refusal of a request about a key.
    pub(super) fn refusal(&self, reason: &FailureReason, key: &Key, options: Options) -> Problem {
        match reason {
            FailureReason::WrongType { data_type, .. } => return wrong_type(key, *data_type),
            FailureReason::IsList => return is_list(key),
            _ => {}
        }
        let bucket = key.bucket();
        Problem::refused(reason, (!self.is_available(bucket, options)).then_some(bucket))
    }

    /// Whether a request is available, by its own options or by the policy of its bucket.
    pub(super) fn is_available(&self, bucket: &str, options: Options) -> bool {
        let policy = self.view().and_then(|view| view.ring.policies.of(bucket).copied());
        options.available || options.by_policy && policy.is_some_and(|it| it.available)
    }

    /// The error if the client's credentials have become invalid since its request began. A body or
    /// a batch may take long to arrive.
    pub(super) fn credentials_error(&self) -> Option<Problem> {
        let secrets = &self.secrets;
        let why = match &self.access {
            Access::Unrestricted if !secrets.accepts_plaintext() => {
                return Some(Problem::forbidden(NEEDS_TLS));
            }
            Access::Granted(_, secret) if !secrets.has(*secret) => TokenError::Foreign,
            Access::Granted(grant, _) if secrets.is_revoked(grant.number) => TokenError::Revoked,
            Access::Unrestricted | Access::Granted(..) | Access::Unauthenticated => return None,
        };
        Some(Problem::unauthorized(why.to_string()))
    }
}

impl Deref for RequestContext {
    type Target = NodeContext;

    fn deref(&self) -> &NodeContext {
        &self.context
    }
}

/// The time at which the front gives up on a request that a stalled thread does not answer.
///
/// Shards enforce timeouts themselves, but not while their disk hangs. A client that has gone away
/// looks like one that has only half-closed its connection, so without this limit the connection
/// would stay open for as long as the disk hangs.
#[derive(Debug, Clone, Copy)]
pub(super) struct Deadline {
    at: Instant,
    effect: SideEffect,
}

impl Deadline {
    /// The deadline of a request that starts now.
    pub(super) fn of(request: &Request, timeouts: &Timeouts) -> Self {
        Deadline { at: Instant::now() + timeouts.for_reply(request), effect: request.spec().effect }
    }

    /// The deadline of a request that may also wait this long for a change.
    fn extended(self, wait: Duration) -> Self {
        Deadline { at: self.at + wait, ..self }
    }

    /// Waits for a reply until the deadline. The error says whether the request may still take
    /// effect.
    pub(super) async fn wait<T>(
        self,
        alarm: &Alarm,
        reply: impl Future<Output = T>,
    ) -> Result<T, Problem> {
        let too_late = async {
            alarm.until(self.at).await;
            None
        };
        async { Some(reply.await) }.or(too_late).await.ok_or_else(|| match self.effect {
            SideEffect::None => Problem::stalled(),
            SideEffect::Write { operation, repeatable } => writes::stalled(operation, repeatable),
            SideEffect::Ring => {
                ring_changes::undecided("a thread of this node does not answer".to_owned())
            }
        })
    }
}

/// A request in flight. If its reply finds no room and it had no effect, it is repeated once that size
/// has been reserved. The time that it waits for room does not count towards its deadline.
pub(super) struct Asked {
    pending: PendingReply,
    deadline: Deadline,
    /// How long the request may wait for a change.
    wait: Duration,
    repeatable: Option<Box<Repeatable>>,
    /// The size of the reply, while it waits for room.
    missing: Option<usize>,
    /// The room of the reply, once it has arrived.
    pub(super) share: Option<Share>,
}

struct Repeatable {
    request: Request,
    expected: ExpectedReply,
}

impl Asked {
    /// Sends a request that may wait this long for a change.
    pub(super) fn start(
        context: &RequestContext,
        message: Request,
        wait: Duration,
    ) -> Result<Self, Stopped> {
        Asked::start_with(context, message, wait, context.connection.memory.share())
    }

    fn start_with(
        context: &RequestContext,
        mut message: Request,
        wait: Duration,
        share: Share,
    ) -> Result<Self, Stopped> {
        limit_reply(&mut message, share.bytes());
        let deadline = Deadline::of(&message, &context.timeouts).extended(wait);
        let mut repeatable = None;
        let pending = LocalClient::start_announced(context, message, |origin, request| {
            repeatable = may_return_values(request).then(|| {
                let expected = context.memory.client_buffers.expect_reply(origin, share, 0);
                Box::new(Repeatable { request: request.clone(), expected })
            });
        })?;
        Ok(Asked { pending, deadline, wait, repeatable, missing: None, share: None })
    }

    /// Waits for the reply. The outer error is for a shard that does not answer, or for a lack of
    /// room that lasts. If the call is cancelled, the next call still gets the reply.
    pub(super) async fn reply(
        &mut self,
        context: &RequestContext,
    ) -> Result<Result<Response, Stopped>, Problem> {
        loop {
            if let Some((bytes, repeatable)) = self.missing.zip(self.repeatable.as_ref()) {
                let mut share = context.connection.memory.share();
                Box::pin(ClientMemory::grow(&mut share, bytes, context.timeouts.body)).await?;
                match Asked::start_with(context, repeatable.request.clone(), self.wait, share) {
                    Ok(again) => *self = again,
                    Err(stopped) => return Ok(Err(stopped)),
                }
            }
            let reply = self.deadline.wait(&context.connection.alarm, self.pending.reply()).await?;
            self.missing = reply.as_ref().ok().and_then(needed_room);
            if self.missing.is_some() {
                continue;
            }
            let is_large = reply.as_ref().is_ok_and(|reply| {
                repeatable_bytes(reply) > LARGE_REPLY_BYTES
                    || matches!(reply, Response::Results(answer) if answer.wrote)
                    || matches!(reply, Response::Failure(FailureReason::TooManyLargeBodies))
            });
            let repeatable = self.repeatable.as_ref().filter(|_| is_large);
            let Some(reply_room) = repeatable.and_then(|it| it.expected.take()) else {
                return Ok(reply);
            };
            self.missing = reply_room.dropped;
            if self.missing.is_none() {
                self.share = Some(reply_room.share);
                return Ok(reply);
            }
        }
    }
}

/// Authorises a request, sends it through the local client, and records its outcome and latency.
/// `Err(None)` means that the node stopped before it could answer.
pub(super) async fn ask(
    context: &RequestContext,
    message: Request,
) -> Result<Response, Option<Problem>> {
    ask_with_wait(context, message, Duration::ZERO).await
}

/// Like [`ask`], for a request that the node may hold for `wait` until something changes. The
/// caller interrupts the wait when the client's token expires.
pub(super) async fn ask_with_wait(
    context: &RequestContext,
    message: Request,
    wait: Duration,
) -> Result<Response, Option<Problem>> {
    if let Some(problem) = context.credentials_error() {
        return Err(Some(problem));
    }
    context
        .access
        .check(&message.spec(), context.clock.wall_ms())
        .map_err(|denial| Some(Problem::forbidden(denial.to_string())))?;
    audit(&context.access, || context.from, &message);
    let (kind, began) = (message.spec().label, Instant::now());
    let by_policy = message.takes_policy_options();
    let key = message.keyed().map(|it| (it.key.clone(), it.options.with_by_policy(by_policy)));
    let is_serial = message.is_serial();
    let reply = match Asked::start(context, message, wait) {
        Ok(mut asked) => {
            let reply = asked.reply(context).await;
            context.connection.memory.replace_reply(asked.share);
            reply
        }
        Err(stopped) => Ok(Err(stopped)),
    };
    let outcome =
        if let Ok(Ok(reply)) = &reply { reply.spec().outcome } else { RequestOutcome::Unknown };
    context.record(kind, key.as_ref().map(|(key, _)| key), outcome, began);
    match reply? {
        Ok(Response::Failure(failure)) => Err(Some(match key {
            // No option and no policy lets a serial operation go on without a majority, so it gets
            // no such advice.
            Some(_) if is_serial => Problem::refused(&failure, None),
            Some((key, options)) => context.refusal(&failure, &key, options),
            None => failure.into(),
        })),
        Ok(reply) => Ok(reply),
        Err(_stopped) => Err(None),
    }
}

/// Asks a question that changes nothing.
pub(super) async fn question(
    context: &RequestContext,
    question: Question,
) -> Result<Answer, Problem> {
    match ask(context, Request::Question(question)).await {
        Ok(Response::Answer(answer)) => Ok(answer),
        Ok(_) => Err(Problem::wrong_answer()),
        Err(problem) => Err(problem.unwrap_or_else(Problem::stopping)),
    }
}

/// The copies and the zones; `None` while this node is in no cluster.
pub(super) async fn placement(context: &RequestContext) -> Result<Option<PlacementInfo>, Problem> {
    match ask(context, Request::Cluster(ClusterRequest::Placement)).await {
        Ok(Response::ClusterAnswer(ClusterAnswer::Placement(placement))) => Ok(placement),
        Ok(_) => Err(Problem::wrong_answer()),
        Err(problem) => Err(problem.unwrap_or_else(Problem::stopping)),
    }
}

/// The hottest keys and the slowest recent requests, in one bucket or in all.
pub(super) async fn top(
    context: &RequestContext,
    bucket: Option<String>,
) -> Result<Activity, Problem> {
    let request = ClusterRequest::Activity(ActivityQuery::Top { bucket });
    match ask(context, Request::Cluster(request)).await {
        Ok(Response::ClusterAnswer(ClusterAnswer::Activity(activity))) => Ok(*activity),
        Ok(_) => Err(Problem::wrong_answer()),
        Err(problem) => Err(problem.unwrap_or_else(Problem::stopping)),
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use ringdove_io::rt;

    use super::*;
    use crate::http::query::Query;

    #[test]
    fn a_request_that_is_given_up_says_whether_it_may_still_take_effect() {
        let key = Key::new("b", b"k").unwrap();
        let put = writes::put(key, Query::default(), &hyper::HeaderMap::new()).unwrap();
        let change = Question::Change { basis: String::new(), changes: Vec::new() };
        for (message, status, may_happen) in [
            (Request::Put(put), 504, true),
            (Request::Question(change), 504, true),
            (Request::Question(Question::Status), 503, false),
        ] {
            let passed = Deadline {
                at: Instant::now(),
                ..Deadline::of(&message, &Timeouts::new(Default::default()))
            };
            let problem =
                rt::block_on(passed.wait(&Alarm::default(), pending::<()>())).unwrap_err();
            assert_eq!((problem.status.as_u16(), problem.partly_written), (status, may_happen));
            assert_eq!(
                rt::block_on(passed.wait(&Alarm::default(), ready(7))),
                Ok(7),
                "a reply that has come counts"
            );
        }
    }
}
