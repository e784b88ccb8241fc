//! Serves the long poll for one key.
//!
//! Not here: its parameters and its response ([`crate::http::long_poll`]).

use std::time::{Duration, Instant};

use ringdove_io::rt;
use ringdove_protocol::wire::{Request, Response, Watched};

use super::ask::RequestContext;
use super::waiting::{EARLY_ANSWER_PAUSE, Interruption, Waiter};
use crate::http::long_poll::{LongPoll, Polled};
use crate::http::problem::{LEVEL_NOT_MET, Problem};

/// The pause between two reads while no replica can tell of a change.
const READ_PAUSE: Duration = Duration::from_millis(250);

/// Waits until the key has changed, or for `wait_ms`.
pub(super) async fn wait(
    context: &RequestContext,
    poll: &LongPoll,
    wait_ms: u32,
) -> Result<Polled, Problem> {
    let waiter = Waiter::admit(context)?;
    let end = Instant::now() + Duration::from_millis(wait_ms.into());
    let left = || end.saturating_duration_since(Instant::now());
    let waiting = async {
        context.startup_gate.wait(Some(Duration::from_millis(wait_ms.into()))).await;
        loop {
            let polled = ask(&waiter, poll, left()).await?;
            let pause = match polled {
                _ if left().is_zero() => return Ok(polled),
                Polled::Read(_) | Polled::Watched(Watched { changed: Some(_), .. }) => {
                    return Ok(polled);
                }
                Polled::Watched(Watched { is_short: true, .. }) => READ_PAUSE,
                // A replica ends a wait early when it stops, or when the replica set changes.
                Polled::Watched(_) => EARLY_ANSWER_PAUSE,
            };
            rt::sleep(left().min(pause)).await;
        }
    };
    match waiter.unless_interrupted(waiting).await {
        Ok(polled) => polled,
        // The client may have only half-closed its connection. It would never see a change if it
        // were told "not modified" without a read.
        Err(Interruption::Client) => ask(&waiter, poll, Duration::ZERO).await,
        Err(Interruption::Refused(problem)) => Err(problem),
    }
}

async fn ask(waiter: &Waiter, poll: &LongPoll, wait: Duration) -> Result<Polled, Problem> {
    let is_available = || waiter.context.is_available(poll.key().bucket(), poll.options());
    let reply = match waiter.ask(wait, |wait_ms| Request::Operation(poll.operation(wait_ms))).await
    {
        // Only a replica can watch a key, but any node can answer an available read from its hints.
        Err(problem) if problem.code == LEVEL_NOT_MET && is_available() => {
            waiter.ask(Duration::ZERO, |_| Request::Get(poll.plain_read())).await?
        }
        reply => reply?,
    };
    match reply {
        Response::Watched(watched) => Ok(Polled::Watched(watched)),
        Response::GetReply(reply) => Ok(poll.judge(reply)),
        _ => Err(Problem::wrong_answer()),
    }
}
