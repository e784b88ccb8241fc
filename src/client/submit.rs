//! The course of one request: where it is sent, and when it is retried or hedged.
//!
//! Not here: how its end is reported (`retry_policy`).

use std::future::Future;
use std::marker::PhantomData;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures_lite::{FutureExt, future};

use super::Client;
use super::checks::{check_protocol, check_request};
use super::client_error::ClientError;
use super::connection::{Deadlines, NoReply, SendError, SentRequest};
use super::error::RequestError;
use super::invalid::InvalidRequest;
use super::request::millis;
use super::retry_policy::RetryPolicy;
use crate::ring::{Epoch, Token};
use crate::rt;
use crate::wire::{FailureCode, Frame, Message, Request, Response, SideEffect};

/// The client waits this much longer than the timeout that it gives the node, so that the node's
/// own report of a timeout can arrive.
const TIMEOUT_GRACE: Duration = Duration::from_millis(500);

/// The pause before a node that is not ready is asked again.
const NOT_READY_BACKOFF: Duration = Duration::from_millis(50);

/// The shortest silence of a node after which a read is hedged, that is, sent to another node as
/// well.
const HEDGE_DELAY_MIN: Duration = Duration::from_secs(1);

impl<E: From<RequestError>> Client<E> {
    /// Sends a `Put`, `Get` or `Question` and waits for its reply. Until the request's timeout:
    ///
    /// - A read is retried when its connection breaks, and is hedged at another node when its node
    ///   is silent for half of the time.
    /// - A request that a node refused because it is not ready is retried at another node, or at
    ///   the same one after a moment.
    /// - A write that a node refused because its disk is full or has failed is retried at another
    ///   node.
    pub async fn submit(&self, message: Message) -> Result<Message, E> {
        Ok(self.execute(as_request(message)?).await?.into())
    }

    /// Sends any request and waits for its response, with the retries of [`Client::submit`].
    pub(crate) async fn execute(&self, request: Request) -> Result<Response, RequestError> {
        let (mut frame, policy) = self.prepare(request)?;
        let deadline = Instant::now() + policy.timeout;
        let mut tries = self.pool.len() + 1;
        // The first attempt of a hedged read. Its silent node may still be the first to answer.
        let mut earlier: Option<SentRequest> = None;
        loop {
            let elsewhere = self.pool.len() > 1 && tries > 1;
            let mut sent = match self.send_by(deadline, &mut frame, &policy, elsewhere).await {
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
            let left = deadline.saturating_duration_since(Instant::now() + TIMEOUT_GRACE);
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
                    rt::sleep(pause).await;
                    cap_timeout(&mut frame.message, left - pause);
                }
                _ => return policy.outcome(ended),
            }
        }
    }

    /// Sends a `Put`, `Get` or `Question` and returns a future of its reply, so that a caller can
    /// pipeline many requests without a task for each. This method waits only while 256 requests
    /// are in flight. The request is not retried.
    pub async fn start(&self, message: Message) -> Result<Pending<E>, E> {
        self.start_request(as_request(message)?).await
    }

    pub(super) async fn start_request(&self, request: Request) -> Result<Pending<E>, E> {
        let (mut frame, policy) = self.prepare(request)?;
        let deadline = Instant::now() + policy.timeout;
        let sent = self.send_by(deadline, &mut frame, &policy, false).await?;
        Ok(Pending { sent, policy, error: PhantomData })
    }

    /// Sends a request before the deadline. If it is a read that can be hedged `elsewhere`, a
    /// silent node is reported early.
    async fn send_by(
        &self,
        deadline: Instant,
        frame: &mut Frame<Request>,
        policy: &RetryPolicy,
        elsewhere: bool,
    ) -> Result<SentRequest, RequestError> {
        let now = Instant::now();
        let half = deadline.saturating_duration_since(now) / 2;
        let deadlines = Deadlines {
            reply: deadline.max(now + policy.min_timeout()),
            silence: (elsewhere && policy.side_effect == SideEffect::None)
                .then(|| now + half.max(HEDGE_DELAY_MIN)),
        };
        let sent = within(deadline, self.send(frame, deadlines)).await;
        sent.unwrap_or(Err(RequestError::Timeout { after: policy.timeout }))
    }

    fn prepare(&self, request: Request) -> Result<(Frame<Request>, RetryPolicy), RequestError> {
        check_request(&request)?;
        let spec = request.spec();
        let (token, timeout) = match spec.keyed() {
            Some(keyed) => (Token::of(keyed.key), duration_of(keyed.timeout_ms)),
            None => (Token(0), self.options.timeout),
        };
        let policy = RetryPolicy { timeout: timeout + TIMEOUT_GRACE, side_effect: spec.effect };
        let frame =
            Frame { slot: token.slot(), epoch: Epoch(0), request: 0, token, message: request };
        Ok((frame, policy))
    }

    async fn send(
        &self,
        frame: &mut Frame<Request>,
        deadlines: Deadlines,
    ) -> Result<SentRequest, RequestError> {
        loop {
            let connection = self.pool.connection().await?;
            check_protocol(&frame.message, &connection.welcome)?;
            match connection.send(frame, deadlines).await {
                Ok(sent) => return Ok(sent),
                Err(SendError::Unusable) => {}
                Err(SendError::Encode(error)) => {
                    return Err(InvalidRequest::Encoding(error).into());
                }
            }
        }
    }
}

/// A request in flight: a future of its reply.
#[derive(Debug)]
#[must_use = "await it for the reply"]
pub struct Pending<E = ClientError> {
    sent: SentRequest,
    policy: RetryPolicy,
    error: PhantomData<fn() -> E>,
}

impl<E: From<RequestError>> Future for Pending<E> {
    type Output = Result<Message, E>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let ended = std::task::ready!(Pin::new(&mut self.sent).poll(context));
        Poll::Ready(self.policy.outcome(ended).map(Message::from).map_err(E::from))
    }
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

/// The reply to a request. If it gets none, this future never completes, so that the hedged attempt
/// decides.
async fn reply_or_pending(sent: SentRequest) -> Result<Response, NoReply> {
    match sent.await {
        Ok(message) => Ok(message),
        Err(_) => future::pending().await,
    }
}

/// Waits for a future until `deadline`, and starts a timer only if it has to wait.
async fn within<T>(deadline: Instant, future: impl Future<Output = T>) -> Result<T, rt::TimedOut> {
    let mut future = pin!(future);
    match future::poll_once(future.as_mut()).await {
        Some(done) => Ok(done),
        None => rt::timeout(deadline.saturating_duration_since(Instant::now()), future).await,
    }
}

/// Limits the node's timeout to the time left, so that its own report of a timeout still arrives.
fn cap_timeout(request: &mut Request, left: Duration) {
    if let Some(hop) = request.hop_mut() {
        *hop.timeout_ms = millis(left).min(*hop.timeout_ms);
    }
}

fn as_request(message: Message) -> Result<Request, RequestError> {
    let kind = message.kind();
    Request::try_from(message).map_err(|_| InvalidRequest::NotARequest(kind).into())
}

fn duration_of(timeout_ms: u32) -> Duration {
    Duration::from_millis(u64::from(timeout_ms))
}
