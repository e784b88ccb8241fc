//! Sends the requests about the history of a key, and waits for the clocks where a time is too recent.

use std::time::Duration;

use hyper::Method;
use ringdove_io::rt;
use ringdove_protocol::wire::{
    ClusterAnswer, ClusterRequest, CommandError, CommandResult, HistoryError, HistoryResult,
    Request, Response,
};

use super::ask::{RequestContext, ask};
use crate::http::history::{HistoryRequest, Times, not_served, outcome_unknown};
use crate::http::problem::Problem;

/// How often a request waits for the clocks. Another replica may answer each time.
const WAITS_MAX: u32 = 4;

/// The times of a request that has just arrived. Only a revert needs the clocks of the others.
pub(super) async fn times(context: &RequestContext, method: &Method) -> Result<Times, Problem> {
    let now_ms = context.clock.wall_ms();
    if method != Method::POST {
        return Ok(Times { now_ms, earliest_ms: now_ms });
    }
    match ask(context, Request::Cluster(ClusterRequest::EarliestClock)).await {
        Ok(Response::ClusterAnswer(ClusterAnswer::EarliestClock(time_ms))) => {
            Ok(Times { now_ms, earliest_ms: time_ms.min(now_ms) })
        }
        Ok(_) => Err(Problem::wrong_answer()),
        Err(problem) => Err(problem.unwrap_or_else(Problem::stopping)),
    }
}

/// Returns the result of a request.
pub(super) async fn run(
    context: &RequestContext,
    request: &HistoryRequest,
) -> Result<HistoryResult, Problem> {
    let operation = request.operation();
    context.pass_startup_gate(operation.timeout_ms).await;
    let mut waits = 0;
    loop {
        let result = match ask(context, Request::Operation(operation.clone())).await {
            Ok(Response::Results(mut answer)) => answer.results.pop(),
            Ok(Response::PutReply(_)) | Err(None) if request.command.writes() => {
                return Err(outcome_unknown());
            }
            Ok(_) => None,
            Err(problem) => return Err(problem.unwrap_or_else(Problem::stopping)),
        };
        match result {
            Some(CommandResult::History(result)) => return Ok(*result),
            Some(CommandResult::Error(CommandError::History(error))) => match error {
                HistoryError::TooRecent { wait_ms } if waits < WAITS_MAX => {
                    rt::sleep(Duration::from_millis(wait_ms)).await
                }
                _ => return Err(not_served(&request.key, error)),
            },
            _ => return Err(Problem::wrong_answer()),
        }
        waits += 1;
    }
}
