//! The first attempt of a request that goes straight to a replica of its key.
//!
//! Invariant: a request goes on to the endpoint only if the replica has done nothing with it, or if
//! it is a read. The endpoint then tries all replicas, and its hints, as it does without routing.
//! Not here: the choice of the replica (`pool`), and all later attempts (`submit`).

use std::ops::ControlFlow;
use std::pin::pin;
use std::time::Instant;

use super::checks::check_protocol;
use super::connection::{NoReply, SentRequest};
use super::pool::Route;
use super::retry_policy::{RetryPolicy, cap_timeout, within};
use ringdove_protocol::wire::{FailureCode, Frame, Request, Response, SideEffect};

/// Sends a request to the replica of its route. `None` if nothing was sent.
pub(super) async fn send(
    route: &Route,
    frame: &mut Frame<Request>,
    policy: &RetryPolicy,
    (deadline, may_hedge): (Instant, bool),
) -> Option<SentRequest> {
    let replica = route.replica()?;
    check_protocol(&frame.message, &replica.welcome).ok()?;
    let sending = pin!(replica.send(frame, policy.deadlines(deadline, may_hedge)));
    within(deadline, sending).await.ok()?.ok()
}

/// Waits for the replica's answer, and breaks with the end of the request. If the endpoint must
/// take the request instead, its timeout is cut to the time that is left. A read whose replica is
/// silent may then still be answered there.
pub(super) async fn finish(
    route: &Route,
    mut sent: SentRequest,
    frame: &mut Frame<Request>,
    policy: &RetryPolicy,
    deadline: Instant,
) -> ControlFlow<Result<Response, NoReply>, Option<SentRequest>> {
    let ended = (&mut sent).await;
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
        Err(NoReply::Silent | NoReply::Broken(_) | NoReply::Protocol(_)) => {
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
