//! The course of one request: where it is sent, and when it is retried or hedged.
//!
//! Not here: how its end is reported (`retry_policy`).

use std::future::Future;
use std::marker::PhantomData;
use std::ops::ControlFlow;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures_lite::{FutureExt, future};
use ringdove_io::rt;
use ringdove_protocol::ring::{Epoch, Token};
use ringdove_protocol::wire::{
    FailureCode, FailureReason, Frame, Outcome, Request, Response, SideEffect,
};

use super::Client;
use super::checks::check_request;
use super::connection::{Connection, Deadlines, NoReply, SendError, SentRequest};
use super::direct;
use super::error::RequestError;
use super::invalid::InvalidRequest;
use super::pool::{Pool, Route, RouteQuery};
use super::retry_policy::{RetryPolicy, cap_timeout, timing_of, within};

/// The pause before a node that is not ready is asked again.
const NOT_READY_BACKOFF: Duration = Duration::from_millis(50);

impl<E: From<RequestError>> Client<E> {
    /// Sends any request and waits for its response. Until the request's timeout:
    ///
    /// - A request that a replica has refused, or a read that it does not answer, goes to the
    ///   endpoint. A read for which a replica takes much longer than usual is hedged at another one.
    /// - A read is retried when its connection breaks, and is hedged at another node when its node
    ///   is silent for half of the time.
    /// - A request that a node refused because it is not ready is retried at another node, or at
    ///   the same one after a moment.
    /// - A write that a node refused because its disk is full or has failed is retried at another
    ///   node.
    /// - A request that a node refused for lack of replicas is retried once at each other endpoint.
    #[doc(hidden)]
    pub async fn execute(&self, request: Request) -> Result<Response, RequestError> {
        let (mut frame, policy) = self.prepare(request)?;
        let deadline = Instant::now() + policy.timeout();
        let mut tries = self.pool.len() + 1;
        // The first attempt of a hedged read. Its silent node may still be the first to answer.
        let mut earlier: Option<SentRequest> = None;
        let route = self.route(&frame, &policy);
        if let Some(route) = &route
            && let Some(sent) = direct::send(route, &mut frame, &policy, (deadline, true)).await
        {
            match direct::finish(&self.pool, route, sent, &mut frame, &policy, deadline).await {
                ControlFlow::Break(ended) => return policy.outcome(ended),
                ControlFlow::Continue(silent) => earlier = silent,
            }
        }
        let mut chosen = route.as_ref().and_then(Route::endpoint);
        loop {
            let elsewhere = self.pool.len() > 1 && tries > 1;
            let sending = self.send_by(deadline, &mut frame, &policy, elsewhere, chosen.take());
            let mut sent = match sending.await {
                Ok(sent) => sent,
                Err(error) => {
                    let Some(silent) = earlier else { return Err(error) };
                    return policy.outcome(silent.await);
                }
            };
            let connection = Arc::clone(sent.connection());
            tries = tries.saturating_sub(1);
            let ended = match earlier.take() {
                None => (&mut sent).await,
                Some(silent) => (&mut sent).or(reply_or_pending(silent)).await,
            };
            let left = deadline.saturating_duration_since(Instant::now() + policy.grace());
            match &ended {
                Err(NoReply::Silent) => {
                    cap_timeout(&mut frame.message, left);
                    earlier = Some(sent);
                }
                // A request with a side effect may have been applied, so it is not sent again.
                Err(NoReply::Broken(_) | NoReply::Protocol(_))
                    if policy.side_effect == SideEffect::None && tries > 0 => {}
                // A failure proves that the request had no effect, so even a write may be retried.
                Ok(Response::Failure(reason)) if is_node_local(reason.code()) => {
                    let elsewhere = self.pool.len() > 1;
                    if elsewhere {
                        self.pool.abandon(&connection);
                    }
                    let pause =
                        if elsewhere && tries > 0 { Duration::ZERO } else { NOT_READY_BACKOFF };
                    // Waiting helps with a node that is starting, but a full disk stays full for
                    // longer.
                    let waits = reason.code() == FailureCode::NotReady || pause.is_zero();
                    if left <= pause || !waits {
                        return policy.outcome(ended);
                    }
                    Box::pin(rt::sleep(pause)).await;
                    cap_timeout(&mut frame.message, left - pause);
                }
                Ok(response) if lacks_replicas(response) && self.pool.len() > 1 => {
                    drop(sent);
                    // Boxed, because this is rare and its future is large.
                    let retried = self.retry_at_others(
                        &connection,
                        &mut frame,
                        &policy,
                        deadline,
                        lacks_replicas,
                    );
                    return policy.outcome(Box::pin(retried).await.unwrap_or(ended));
                }
                _ => return policy.outcome(ended),
            }
        }
    }

    /// Sends a read to the endpoints other than the one in use, and stays with the first whose
    /// answer is not `is_lacking`. Returns that answer.
    pub(super) async fn read_elsewhere(
        &self,
        request: Request,
        is_lacking: impl Fn(&Response) -> bool,
    ) -> Option<Response> {
        let (mut frame, policy) = self.prepare(request).ok()?;
        let deadline = Instant::now() + policy.timeout();
        let in_use = within(deadline, pin!(self.pool.connection())).await.ok()?.ok()?;
        self.retry_at_others(&in_use, &mut frame, &policy, deadline, is_lacking).await?.ok()
    }

    /// Sends a request that a node has refused for lack of replicas to one other node after the
    /// other, and stays with the one that serves it. Returns `None` if the refusal stands, and then
    /// the request has had no effect anywhere.
    async fn retry_at_others(
        &self,
        refusing: &Arc<Connection>,
        frame: &mut Frame<Request>,
        policy: &RetryPolicy,
        deadline: Instant,
        is_lacking: impl Fn(&Response) -> bool,
    ) -> Option<Result<Response, NoReply>> {
        let has_effect = policy.side_effect != SideEffect::None;
        let reply = deadline + policy.wait.unwrap_or_default();
        let deadlines = Deadlines {
            reply,
            silence: None,
            needs_live_node: has_effect,
            exceeds_limit: false,
            timing: policy.timing,
        };
        let send_by = deadline - policy.grace();
        let time_left = || send_by.checked_duration_since(Instant::now());
        let mut asked = vec![refusing.endpoint];
        loop {
            time_left()?;
            let spare = within(send_by, pin!(self.pool.spare(&asked))).await.ok()??;
            asked.push(spare.endpoint);
            cap_timeout(&mut frame.message, time_left()?);
            let Ok(sent) = within(send_by, pin!(spare.send(frame, deadlines))).await.ok()? else {
                continue;
            };
            let ended = sent.await;
            match &ended {
                Ok(response) if is_lacking(response) => continue,
                Ok(Response::Failure(reason)) if is_node_local(reason.code()) => continue,
                Err(_) if !has_effect => continue,
                Ok(Response::PutReply(reply)) if reply.outcome == Outcome::Unknown => {}
                Ok(Response::Failure(_)) | Err(_) => {}
                Ok(_) => self.pool.switch(refusing, &spare),
            }
            return Some(ended);
        }
    }

    /// Sends a request and returns a future of its response, which `convert` is applied to.
    pub(super) async fn start<T>(
        &self,
        request: Request,
        convert: Convert<T>,
    ) -> Result<Pending<T, E>, E> {
        let (mut frame, policy) = self.prepare(request)?;
        let deadline = Instant::now() + policy.timeout();
        let route = self.route(&frame, &policy);
        let effect = policy.side_effect;
        let direct = match &route {
            Some(route) => direct::send(route, &mut frame, &policy, (deadline, false)).await,
            None => None,
        };
        let stage = match (direct, route) {
            (Some(sent), Some(route)) => {
                let client = self.with_error_type::<RequestError>();
                Stage::AtReplica(Rest(Mutex::new(Box::pin(async move {
                    // The endpoint would have tried the other replicas, too.
                    match direct::finish(&client.pool, &route, sent, &mut frame, &policy, deadline)
                        .await
                    {
                        ControlFlow::Break(ended) => policy.outcome(ended),
                        ControlFlow::Continue(_) => policy.outcome(
                            client.send_by(deadline, &mut frame, &policy, false, None).await?.await,
                        ),
                    }
                }))))
            }
            (_, _route) => {
                let chosen = _route.as_ref().and_then(Route::endpoint);
                let sent = self.send_by(deadline, &mut frame, &policy, false, chosen).await?;
                Stage::AtEndpoint { sent, policy, pool: Arc::downgrade(&self.pool), _route }
            }
        };
        Ok(Pending { stage, effect, convert, error: PhantomData })
    }

    /// The route of a request for a key. A wait for a change always goes to the endpoint.
    fn route(&self, frame: &Frame<Request>, policy: &RetryPolicy) -> Option<Route> {
        if policy.wait.is_some() || frame.message.keyed().is_none() {
            return None;
        }
        let is_write = policy.side_effect != SideEffect::None;
        self.pool.route(RouteQuery { token: frame.token, is_write, is_routed: self.is_routed })
    }

    /// Sends a request before the deadline. If it is a read that can be hedged `elsewhere`, a
    /// silent node is reported early. The endpoint that its route has `chosen` is tried first, because
    /// the key's next requests go there even if the client has just moved.
    async fn send_by(
        &self,
        deadline: Instant,
        frame: &mut Frame<Request>,
        policy: &RetryPolicy,
        elsewhere: bool,
        chosen: Option<&Arc<Connection>>,
    ) -> Result<SentRequest, RequestError> {
        let sending = pin!(self.send(frame, policy.deadlines(deadline, elsewhere), chosen));
        let sent = within(deadline, sending).await;
        sent.unwrap_or(Err(RequestError::Timeout { after: policy.timeout() }))
    }

    fn prepare(&self, request: Request) -> Result<(Frame<Request>, RetryPolicy), RequestError> {
        check_request(&request)?;
        let spec = request.spec();
        let (token, timeout) = match spec.keyed() {
            Some(keyed) => (Token::of(keyed.key), duration_of(keyed.timeout_ms)),
            None => (Token(0), self.options.timeout),
        };
        let wait = request.wait_ms().map(duration_of);
        let policy = RetryPolicy {
            node_timeout: timeout,
            factor: self.timeout_factor,
            side_effect: spec.effect,
            wait,
            exceeds_limit: self.exceeds_limit,
            timing: timing_of(&request, &spec),
        };
        let frame =
            Frame { slot: token.slot(), epoch: Epoch(0), request: 0, token, message: request };
        Ok((frame, policy))
    }

    async fn send(
        &self,
        frame: &mut Frame<Request>,
        deadlines: Deadlines,
        mut chosen: Option<&Arc<Connection>>,
    ) -> Result<SentRequest, RequestError> {
        loop {
            let connection = match chosen.take() {
                Some(connection) => Arc::clone(connection),
                None => self.pool.connection().await?,
            };
            match connection.send(frame, deadlines).await {
                Ok(sent) => return Ok(sent),
                Err(SendError::Unusable) => {}
                Err(SendError::Overloaded) => {
                    return Err(RequestError::Refused(FailureReason::Overloaded));
                }
                Err(SendError::Encode(error)) => {
                    return Err(InvalidRequest::Encoding(error).into());
                }
            }
        }
    }
}

/// Takes what a caller wants from the response to a request with this side effect.
type Convert<T> = fn(Response, SideEffect) -> Result<T, RequestError>;

/// A request in flight: a future of its response.
#[derive(Debug)]
#[must_use = "await it for the reply"]
pub struct Pending<T, E = RequestError> {
    stage: Stage,
    effect: SideEffect,
    convert: Convert<T>,
    error: PhantomData<fn() -> E>,
}

#[derive(Debug)]
enum Stage {
    AtEndpoint { sent: SentRequest, policy: RetryPolicy, pool: Weak<Pool>, _route: Option<Route> },
    AtReplica(Rest),
}

type BoxedReply = Pin<Box<dyn Future<Output = Result<Response, RequestError>> + Send>>;

/// What remains to be done for a request. The mutex is never locked; it keeps [`Pending`] `Sync`.
struct Rest(Mutex<BoxedReply>);

impl std::fmt::Debug for Rest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Rest").finish_non_exhaustive()
    }
}

impl<T, E: From<RequestError>> Future for Pending<T, E> {
    type Output = Result<T, E>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let outcome = match &mut self.stage {
            Stage::AtReplica(Rest(rest)) => {
                let rest = rest.get_mut().expect("it is never locked");
                std::task::ready!(rest.as_mut().poll(context))
            }
            Stage::AtEndpoint { sent, policy, pool, .. } => {
                let ended = std::task::ready!(Pin::new(&mut *sent).poll(context));
                if ended.as_ref().is_ok_and(lacks_replicas)
                    && let Some(pool) = pool.upgrade()
                {
                    pool.move_on(sent.connection());
                }
                policy.outcome(ended)
            }
        };
        Poll::Ready(outcome.and_then(|it| (self.convert)(it, self.effect)).map_err(E::from))
    }
}

/// Whether a node has refused a request because it reaches too few replicas.
fn lacks_replicas(response: &Response) -> bool {
    matches!(response, Response::Failure(reason) if reason.code() == FailureCode::LevelNotMet)
}

/// Whether a failure is about the state of one node, so that another node may serve the request.
fn is_node_local(code: FailureCode) -> bool {
    match code {
        FailureCode::NotReady | FailureCode::DiskFull | FailureCode::ReadOnly => true,
        FailureCode::Refused
        | FailureCode::BadContext
        | FailureCode::TooManySiblings
        | FailureCode::NotYet
        | FailureCode::LevelNotMet
        | FailureCode::Overloaded
        | FailureCode::Damaged => false,
    }
}

/// The reply to a request. If it gets none, or its node lacks replicas, this future never
/// completes, so that the hedged attempt decides.
async fn reply_or_pending(sent: SentRequest) -> Result<Response, NoReply> {
    match sent.await {
        Ok(message) if !lacks_replicas(&message) => Ok(message),
        Ok(_) | Err(_) => future::pending().await,
    }
}

fn duration_of(timeout_ms: u32) -> Duration {
    Duration::from_millis(u64::from(timeout_ms))
}
