//! Admits requests that wait for changes, and interrupts them when they must not go on.
//!
//! Invariant: a wait ends as soon as its client leaves, its credentials end, or the node begins to
//! stop. Waiting requests take at most half of the node's client connections.

use std::time::Duration;

use futures_lite::FutureExt;
use hyper::StatusCode;
use ringdove_io::rt;
use ringdove_protocol::wire::{Denial, Request, Response};

use super::ask::{RequestContext, ask_with_wait};
use crate::http::problem::Problem;
use crate::server::queues::inbox::Permit;

/// The pause after a node has ended a wait early without any news, so that asking again cannot
/// become a busy loop.
pub(super) const EARLY_ANSWER_PAUSE: Duration = Duration::from_millis(50);

/// A request that is allowed to wait.
pub(super) struct Waiter {
    pub(super) context: RequestContext,
    _permit: Permit,
}

/// Why a wait was cut short.
pub(super) enum Interruption {
    /// The client has closed its connection or its sending side, or has sent another request.
    Client,
    /// The client's credentials have ended, or the node is stopping.
    Refused(Problem),
}

impl Waiter {
    /// Admits a request, unless too many are waiting.
    pub(super) fn admit(context: &RequestContext) -> Result<Self, Problem> {
        let limit = context.admission.limits.clients / 2;
        match Permit::try_acquire(&context.http.waiting, limit) {
            Some(permit) => Ok(Waiter { context: context.clone(), _permit: permit }),
            None => {
                let problem = Problem::new(
                    StatusCode::SERVICE_UNAVAILABLE,
                    "too_many_waiting",
                    format!(
                        "{limit} long polls and streams are open at this node; nothing was read"
                    ),
                    "use another node, or follow many keys with one stream from /v1/changes",
                );
                Err(Problem { retryable: true, ..problem })
            }
        }
    }

    /// Waits for `work`, which is dropped at an interruption.
    pub(super) async fn unless_interrupted<T>(
        &self,
        work: impl Future<Output = T>,
    ) -> Result<T, Interruption> {
        let context = &self.context;
        let invalidated = context.secrets.wait_until(|_| context.credentials_error());
        let stopping = async {
            context.connections.finishing().await;
            Problem::stopping()
        };
        let refused =
            async { Interruption::Refused(invalidated.or(self.expired()).or(stopping).await) };
        let client = async {
            context.connection.readable().await;
            Interruption::Client
        };
        // The interruptions are polled first, so that no reply is passed on after a revocation.
        async { Err(refused.or(client).await) }.or(async { Ok(work.await) }).await
    }

    /// Sends the request that `request` makes for a wait in milliseconds, and returns its reply.
    pub(super) async fn ask(
        &self,
        wait: Duration,
        request: impl Fn(u32) -> Request,
    ) -> Result<Response, Problem> {
        let wait_ms = u32::try_from(wait.as_millis()).unwrap_or(u32::MAX);
        let reply = ask_with_wait(&self.context, request(wait_ms), wait).await;
        reply.map_err(|problem| problem.unwrap_or_else(Problem::stopping))
    }

    /// Waits until the client's token expires.
    async fn expired(&self) -> Problem {
        let Some(expiry_ms) = self.context.access.expiry_ms() else {
            return std::future::pending().await;
        };
        // The wall clock may be set back during the sleep.
        while let Some(left_ms) =
            expiry_ms.checked_sub(self.context.clock.wall_ms()).filter(|ms| *ms > 0)
        {
            rt::sleep(Duration::from_millis(left_ms)).await;
        }
        Problem::unauthorized(Denial::TokenExpired.to_string())
    }
}
