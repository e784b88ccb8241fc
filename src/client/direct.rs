//! The first attempt of a request that goes straight to a replica of its key, and the hedge of such a
//! read.
//!
//! Invariant: a request goes on to the endpoint only if the replica has done nothing with it, or if
//! it is a read. The endpoint then tries all replicas, and its hints, as it does without routing.
//! Not here: the choice of the replica (`pool`), and all later attempts (`submit`).

use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::Arc;
use std::time::Instant;

use futures_lite::{FutureExt, future};

use super::connection::{NoReply, SentRequest, Timing};
use super::pool::{Pool, Route};
use super::retry_policy::{RetryPolicy, cap_timeout, within};
use ringdove_protocol::wire::{FailureCode, Frame, Request, Response, SideEffect};

/// Sends a request to the replica of its route. `None` if nothing was sent.
pub(super) async fn send(
    route: &Route,
    frame: &mut Frame<Request>,
    policy: &RetryPolicy,
    (deadline, reports_silence): (Instant, bool),
) -> Option<SentRequest> {
    let replica = route.replica()?;
    let mut deadlines = policy.deadlines(deadline, reports_silence);
    if policy.timing == Timing::Regular && policy.side_effect == SideEffect::None {
        deadlines.timing = Timing::Hedged;
    }
    let sending = pin!(replica.send(frame, deadlines));
    within(deadline, sending).await.ok()?.ok()
}

/// Waits for the replica's answer, and breaks with the end of the request. If the endpoint must
/// take the request instead, its timeout is cut to the time that is left. A read whose replica is
/// silent may then still be answered there.
pub(super) async fn finish(
    pool: &Arc<Pool>,
    route: &Route,
    mut sent: SentRequest,
    frame: &mut Frame<Request>,
    policy: &RetryPolicy,
    deadline: Instant,
) -> ControlFlow<Result<Response, NoReply>, Option<SentRequest>> {
    let mut ended = (&mut sent).await;
    if matches!(ended, Err(NoReply::Overdue)) {
        let hedging = async {
            match hedge(pool, route, frame, policy, deadline).await {
                Some(response) => Ok(response),
                None => future::pending().await,
            }
        };
        // Boxed, because this is rare and its future is large.
        ended = (&mut sent).or(Box::pin(hedging)).await;
    }
    let (is_untaken, is_unwell) = match &ended {
        Ok(Response::Failure(reason)) => match reason.code() {
            FailureCode::NotReady | FailureCode::ReadOnly | FailureCode::DiskFull => (true, true),
            // These may depend on the key or the level, so the replica stays in use for others.
            FailureCode::LevelNotMet
            | FailureCode::Overloaded
            | FailureCode::Damaged
            | FailureCode::NotYet => (true, false),
            FailureCode::Refused | FailureCode::BadContext | FailureCode::TooManySiblings => {
                (false, false)
            }
        },
        Ok(_) => return ControlFlow::Break(ended),
        Err(NoReply::TimedOut) => (false, true),
        Err(NoReply::Silent | NoReply::Overdue | NoReply::Broken(_) | NoReply::Protocol(_)) => {
            (policy.side_effect == SideEffect::None, true)
        }
    };
    if is_unwell {
        route.avoid_replica();
    }
    let left = deadline.saturating_duration_since(Instant::now() + policy.grace());
    if !is_untaken || left.is_zero() {
        return ControlFlow::Break(ended);
    }
    cap_timeout(&mut frame.message, left);
    ControlFlow::Continue(matches!(ended, Err(NoReply::Silent)).then_some(sent))
}

/// Sends an overdue read to the next best node. `None` unless that serves it, so that the first
/// attempt decides about every failure.
async fn hedge(
    pool: &Arc<Pool>,
    route: &Route,
    frame: &mut Frame<Request>,
    policy: &RetryPolicy,
    deadline: Instant,
) -> Option<Response> {
    let left = deadline.checked_duration_since(Instant::now() + policy.grace())?;
    let other = pool.hedge(route)?;
    cap_timeout(&mut frame.message, left);
    let sent = other.send(frame, policy.deadlines(deadline, false)).await.ok()?;
    sent.await.ok().filter(|response| !matches!(response, Response::Failure(_)))
}
