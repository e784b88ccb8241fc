//! Sends the commands of a request about a counter or a collection, and collects their results.
//!
//! Invariant: commands that write are sent once.

use bytes::Bytes;
use ringdove_protocol::key::Key;
use ringdove_protocol::wire::{
    Consistency, Explanation, Get, HistoryResult, Read, Request, Response, Results,
};

use super::ask::{RequestContext, ask};
use super::history;
use crate::http::FullResponse;
use crate::http::history::HistoryRequest;
use crate::http::problem::Problem;
use crate::http::typed::errors::outcome_unknown;
use crate::http::typed::{TypedRequest, answers, explain};
use crate::render::{UnionJson, explain_json};

/// The most bytes of siblings that are parsed for their union.
const UNION_BYTES_MAX: usize = 2 << 20;

/// Answers a request.
pub(super) async fn answer(
    context: &RequestContext,
    request: &TypedRequest,
) -> Result<FullResponse, Problem> {
    context.pass_startup_gate(request.timeout_ms).await;
    let mut all = Results::new(Vec::new(), false);
    // A large value fills an answer, and the commands after it have not run. Those only read.
    while let Some(operation) = request.operation_after(all.results.len()) {
        match ask(context, Request::Operation(operation)).await {
            Ok(Response::Results(more)) if !more.results.is_empty() => {
                all.is_short |= more.is_short;
                all.results.extend(more.results);
            }
            Ok(Response::PutReply(_)) if request.writes() => {
                return Err(outcome_unknown("too few replicas confirmed the write in time"));
            }
            Ok(_) => return Err(Problem::wrong_answer()),
            Err(None) if request.writes() => {
                return Err(outcome_unknown("the node stopped before it could answer"));
            }
            Err(problem) => return Err(problem.unwrap_or_else(Problem::stopping)),
        }
    }
    answers::response(request, &all, context.view().as_ref().map(|view| &*view.ring))
}

/// The JSON of an explanation, with the key's type, the common ancestor of its siblings and, if it is
/// wanted, their union.
pub(super) async fn explained(
    context: &RequestContext,
    key: &Key,
    told: &Explanation,
    wants_union: bool,
) -> String {
    let timeout_ms = explain::TIMEOUT_MS * context.timeout_factor.get();
    let reply = ask(context, Request::Operation(explain::type_operation(key, timeout_ms))).await;
    let mut remarks =
        explain::remarks(key, reply.map_err(|problem| problem.unwrap_or_else(Problem::stopping)));
    if context.view().is_some_and(|view| view.ring.policies.retention(key.bucket()).is_some()) {
        let request = HistoryRequest::of_ancestry(key.clone(), timeout_ms);
        match history::run(context, &request).await {
            Ok(HistoryResult::Ancestry(found)) => {
                remarks.ancestry = Some(found).filter(|it| it.siblings.len() > 1)
            }
            Ok(_) => {}
            Err(Problem { message, .. }) => {
                remarks
                    .outlook
                    .get_or_insert(format!("The common ancestor is not shown: {message}."));
            }
        }
    }
    if wants_union && !key.is_document() {
        remarks.union = union(context, key, timeout_ms).await;
    }
    explain_json(key, told, remarks)
}

/// The union of a key's siblings; `None` if it has none, or they cannot be read or are too large.
async fn union(context: &RequestContext, key: &Key, timeout_ms: u32) -> Option<UnionJson> {
    let chosen = Consistency { available: true, ..Consistency::default() };
    let (key, level) = (key.clone(), chosen.sent_level());
    let get = Get { key, floor: Bytes::new(), level, timeout_ms, forwarded: false };
    let read = Request::Get(Read::from(get).with_options(chosen.options()));
    let Ok(Response::GetReply(reply)) = ask(context, read).await else { return None };
    let bytes: usize = reply.values.iter().map(|(_, value)| value.bytes.len()).sum();
    let is_wanted = reply.values.len() > 1 && reply.omitted == 0 && bytes <= UNION_BYTES_MAX;
    is_wanted.then(|| UnionJson::of(reply))
}
