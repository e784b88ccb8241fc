//! Serves the long poll for one key.
//!
//! Not here: its parameters and its response ([`crate::http::long_poll`]).

use std::time::{Duration, Instant};

use ringdove_io::rt;
use ringdove_protocol::wire::{Request, Response, Watched};

use super::ask::RequestContext;
use super::waiting::{EARLY_ANSWER_PAUSE, Interruption, Waiter};
use crate::http::long_poll::LongPoll;
use crate::http::problem::Problem;

/// Waits until the key has changed, or for `wait_ms`.
pub(super) async fn wait(
    context: &RequestContext,
    poll: &LongPoll,
    wait_ms: u32,
) -> Result<Watched, Problem> {
    let waiter = Waiter::admit(context)?;
    let end = Instant::now() + Duration::from_millis(wait_ms.into());
    let left = || end.saturating_duration_since(Instant::now());
    let waiting = async {
        context.startup_gate.wait(Some(Duration::from_millis(wait_ms.into()))).await;
        loop {
            let watched = ask(&waiter, poll, left()).await?;
            if watched.changed.is_some() || left().is_zero() {
                return Ok(watched);
            }
            // A replica ends a wait early when it stops, or when the replica set changes.
            rt::sleep(left().min(EARLY_ANSWER_PAUSE)).await;
        }
    };
    match waiter.unless_interrupted(waiting).await {
        Ok(watched) => watched,
        // The client may have only half-closed its connection. It would never see a change if it
        // were told "not modified" without a read.
        Err(Interruption::Client) => ask(&waiter, poll, Duration::ZERO).await,
        Err(Interruption::Refused(problem)) => Err(problem),
    }
}

async fn ask(waiter: &Waiter, poll: &LongPoll, wait: Duration) -> Result<Watched, Problem> {
    match waiter.ask(wait, |wait_ms| Request::Operation(poll.operation(wait_ms))).await? {
        Response::Watched(watched) => Ok(watched),
        _ => Err(Problem::wrong_answer()),
    }
}
