//! One request, from the message to its answer: where it is sent, and when it is sent again.
//!
//! Not here: the meaning of the answer (`terms`).

use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures_lite::{FutureExt, future};

use super::checks::{check_protocol, check_request};
use super::connection::{Deadlines, NoReply, SendError, SentRequest};
use super::request::millis;
use super::retry_policy::RetryPolicy;
use super::{Client, ClientError};
use crate::ring::{Epoch, Token};
use crate::rt;
use crate::wire::{Failure, FailureCode, Frame, Message, Request, Response, SideEffect};

/// The client waits this much longer than the time that it gives the node, so that the node's own report of a time-out
/// arrives.
const TIMEOUT_GRACE: Duration = Duration::from_millis(500);

/// The pause before a node that is not ready is asked again.
const NOT_READY_BACKOFF: Duration = Duration::from_millis(50);

/// The least time that a node may be silent before a read is sent to another one, too.
const HEDGE_DELAY_MIN: Duration = Duration::from_secs(1);

impl Client {
    /// Sends a `Put`, `Get` or `Question` and waits for its reply. A read is retried elsewhere when its connection
    /// breaks, or when the node is silent for half of the time. A request that a node refused because it is not ready
    /// had no effect; it is retried elsewhere, or there after a moment. A write that a node has no room for is retried
    /// elsewhere. All retries stop when the time is over.
    pub async fn submit(&self, message: Message) -> Result<Message, ClientError> {
        self.execute(as_request(message)?).await.map(Message::from)
    }

    /// Sends any request and waits for its response, with the retries of [`Client::submit`].
    pub(crate) async fn execute(&self, request: Request) -> Result<Response, ClientError> {
        let (mut frame, terms) = self.prepare(request)?;
        let deadline = Instant::now() + terms.timeout;
        let mut tries = self.pool.len() + 1;
        // The earlier attempt of a read, at a silent node. That node may still be the first to answer.
        let mut earlier: Option<SentRequest> = None;
        loop {
            let elsewhere = self.pool.len() > 1 && tries > 1;
            let mut sent = match self.send_by(deadline, &mut frame, &terms, elsewhere).await {
                Ok(sent) => sent,
                Err(error) => {
                    let Some(silent) = earlier else { return Err(error) };
                    return terms.outcome(silent.await);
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
                Err(NoReply::Broken(_) | NoReply::Protocol(_))
                    if terms.side_effect == SideEffect::None && tries > 0 => {}
                Ok(Response::Failure(failure)) if is_node_local(failure) => {
                    let elsewhere = self.pool.len() > 1;
                    if elsewhere {
                        self.pool.abandon(&connection);
                    }
                    let pause =
                        if elsewhere && tries > 0 { Duration::ZERO } else { NOT_READY_BACKOFF };
                    // A full disk stays full for longer than a node takes to start.
                    let waits = failure.code == FailureCode::NotReady || pause.is_zero();
                    if left <= pause || !waits {
                        return terms.outcome(ended);
                    }
                    rt::sleep(pause).await;
                    cap_timeout(&mut frame.message, left - pause);
                }
                _ => return terms.outcome(ended),
            }
        }
    }

    /// Sends a `Put`, `Get` or `Question` and returns at once, with a future of its reply: so a caller can have many
    /// under way without a task for each. It waits only while 256 are under way. Requests that are lost with the
    /// connection are not retried.
    pub async fn start(&self, message: Message) -> Result<Pending, ClientError> {
        let (mut frame, terms) = self.prepare(as_request(message)?)?;
        let deadline = Instant::now() + terms.timeout;
        let sent = self.send_by(deadline, &mut frame, &terms, false).await?;
        Ok(Pending { sent, policy: terms })
    }

    /// Sends a request by the deadline. A read that can be retried `elsewhere` gives up a silent node early.
    async fn send_by(
        &self,
        deadline: Instant,
        frame: &mut Frame<Request>,
        terms: &RetryPolicy,
        elsewhere: bool,
    ) -> Result<SentRequest, ClientError> {
        let now = Instant::now();
        let half = deadline.saturating_duration_since(now) / 2;
        let patience = Deadlines {
            reply: deadline.max(now + terms.min_timeout()),
            silence: (elsewhere && terms.side_effect == SideEffect::None)
                .then(|| now + half.max(HEDGE_DELAY_MIN)),
        };
        let sent = within(deadline, self.send(frame, patience)).await;
        sent.unwrap_or(Err(ClientError::Timeout { after: terms.timeout }))
    }

    fn prepare(&self, request: Request) -> Result<(Frame<Request>, RetryPolicy), ClientError> {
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
        patience: Deadlines,
    ) -> Result<SentRequest, ClientError> {
        loop {
            let connection = self.pool.connection().await?;
            check_protocol(&frame.message, &connection.welcome)?;
            match connection.send(frame, patience).await {
                Ok(sent) => return Ok(sent),
                Err(SendError::Unusable) => {}
                Err(SendError::Encode(error)) => {
                    return Err(ClientError::Invalid(error.to_string()));
                }
            }
        }
    }
}

/// A request under way: a future of its reply.
#[derive(Debug)]
#[must_use = "await it for the reply"]
pub struct Pending {
    sent: SentRequest,
    policy: RetryPolicy,
}

impl Future for Pending {
    type Output = Result<Message, ClientError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let ended = std::task::ready!(Pin::new(&mut self.sent).poll(context));
        Poll::Ready(self.policy.outcome(ended).map(Message::from))
    }
}

/// Whether the node did nothing for a reason that other nodes do not have.
fn is_node_local(failure: &Failure) -> bool {
    match failure.code {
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

/// The answer to a request. If there is none, this future never ends.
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

/// Limits the node's time to the time left, so that its own report of a time-out still arrives.
fn cap_timeout(request: &mut Request, left: Duration) {
    if let Some(hop) = request.hop_mut() {
        *hop.timeout_ms = millis(left).min(*hop.timeout_ms);
    }
}

fn as_request(message: Message) -> Result<Request, ClientError> {
    let kind = message.kind();
    Request::try_from(message).map_err(|_| {
        ClientError::Invalid(format!(
            "clients cannot send {kind}; send a read, a write or a question"
        ))
    })
}

fn duration_of(timeout_ms: u32) -> Duration {
    Duration::from_millis(u64::from(timeout_ms))
}
