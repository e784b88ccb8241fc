//! Sends the serial operations of the HTTP front: conditional writes, serial reads and leases.
//!
//! Invariant: an operation is sent once, also if its outcome is unknown.

use ringdove_protocol::wire::{CommandResult, Operation, Request, Response, SideEffect};

use super::ask::{RequestContext, ask};
use crate::http::problem::Problem;

/// Returns the results of an operation. `unknown` makes the error for a write whose outcome is
/// unknown, from the reason.
pub(super) async fn run(
    context: &RequestContext,
    operation: Operation,
    unknown: impl FnOnce(&str) -> Problem,
) -> Result<Vec<CommandResult>, Problem> {
    context.pass_startup_gate(operation.timeout_ms).await;
    let request = Request::Operation(operation);
    let writes = request.spec().effect != SideEffect::None;
    match ask(context, request).await {
        Ok(Response::Results(results)) => Ok(results.results),
        Ok(Response::PutReply(_)) if writes => {
            Err(unknown("no majority of the replicas confirmed the request in time"))
        }
        Ok(_) => Err(Problem::wrong_answer()),
        Err(None) if writes => Err(unknown("the node stopped before it could answer")),
        Err(Some(problem)) if problem.partly_written => {
            Err(unknown("a thread of this node does not answer, perhaps because its disk hangs"))
        }
        Err(problem) => Err(problem.unwrap_or_else(Problem::stopping)),
    }
}
