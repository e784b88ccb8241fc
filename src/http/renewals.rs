//! Changes of a key's TTL at `/v1/ttl/BUCKET/KEY`: their parameters, and their outcomes.
//!
//! Invariant: the status is 200 only if the TTL was changed. Not here: the TTL of a value that is
//! being written (`writes`).

use hyper::{HeaderMap, Method, StatusCode};
use ringdove_client::RenewResponse;
use ringdove_protocol::key::Key;
use ringdove_protocol::wire::{Action, Conditions, Operation, Outcome, PutReply, Renew};

use super::headers::{self, CONTEXT, EXPIRES_AT, FLOOR, TTL, set, set_short};
use super::preconditions::check_unconditional;
use super::problem::Problem;
use super::query::Query;
use super::writes::{self, WriteSummary};
use super::{FullResponse, json};
use crate::render;

/// The renewal that a PUT or DELETE asks for, and the facts that its answer needs.
pub(crate) fn operation(
    key: Key,
    method: &Method,
    mut query: Query,
    headers: &HeaderMap,
    now_ms: u64,
) -> Result<(Operation, RenewalSummary), Problem> {
    headers::check_known(headers)?;
    check_unconditional(headers)?;
    if headers.contains_key(FLOOR) {
        return Err(Problem::invalid(
            "a change of a TTL takes no ringdove-floor; nothing was written",
            "to change only the values that you read, send their ringdove-context",
        ));
    }
    let named_read = query.level("r")?;
    let read = named_read.unwrap_or_default();
    let mut renew = match (method == Method::PUT, writes::names_expiry(headers)) {
        (true, true) => match writes::expiry(method, headers)? {
            // A node would delete the key, and a time in the past is more often a mistake.
            Some(at_ms) if at_ms <= now_ms => {
                return Err(Problem::new(
                    StatusCode::BAD_REQUEST,
                    writes::EXPIRED,
                    format!("{} is in the past; nothing was written", render::words::time(at_ms)),
                    "send a later ringdove-expires-at, or DELETE /v1/kv/BUCKET/KEY",
                ));
            }
            Some(at_ms) => Renew::new(Some(at_ms), read),
            None => {
                let ttl = headers::text(headers, &TTL)?.unwrap_or_default();
                Renew::for_ms(writes::ttl_ms(&ttl)?, read)
            }
        },
        (false, false) => Renew::new(None, read),
        (true, false) => {
            return Err(Problem::invalid(
                "the request names no TTL; nothing was written",
                format!("send the header {TTL} or {EXPIRES_AT}; DELETE removes the TTL"),
            ));
        }
        (false, true) => {
            return Err(Problem::invalid(
                "DELETE removes the TTL, so it takes none; nothing was written",
                "use PUT to set a TTL",
            ));
        }
    };
    renew.conditions = query.conditions("if")?;
    renew.only = headers::base64(headers, &CONTEXT)?.unwrap_or_default().into();
    let (chosen, timeout_ms) = (query.writing()?, query.timeout()?);
    query.end()?;
    let summary = RenewalSummary {
        key: key.clone(),
        conditions: renew.conditions,
        has_context: !renew.only.is_empty(),
        expires_at: renew.deadline_at(now_ms),
        write: WriteSummary::of_renewal(),
    };
    let operation = Operation::new(key, Action::Renew(renew)).with_consistency(named_read, chosen);
    Ok((operation.with_timeout_ms(timeout_ms), summary))
}

/// The facts about a renewal that its answer needs.
#[derive(Debug, Clone)]
pub(crate) struct RenewalSummary {
    key: Key,
    conditions: Conditions,
    has_context: bool,
    expires_at: Option<u64>,
    write: WriteSummary,
}

impl RenewalSummary {
    /// The error when the node stopped before it could report the outcome.
    pub(crate) fn node_stopped(&self) -> Problem {
        self.write.node_stopped()
    }

    /// The response for a node's reply.
    pub(crate) fn answer(&self, reply: &PutReply) -> Result<FullResponse, Problem> {
        if reply.outcome == Outcome::Unknown {
            return Err(self.write.timed_out(reply));
        }
        let key = &self.key;
        let mut response = match RenewResponse::from_reply(reply) {
            RenewResponse::Renewed { replicas, fallbacks, needed, .. } => {
                let mut response =
                    json(render::renewed_json(replicas, fallbacks, needed, reply.is_short()));
                set(response.headers_mut(), "ringdove-answered", replicas);
                set(response.headers_mut(), "ringdove-fallbacks", fallbacks);
                set(response.headers_mut(), "ringdove-needed", needed);
                writes::with_deadline(response, self.expires_at)
            }
            RenewResponse::NotFound => {
                let (which, hint) = match self.has_context {
                    true => (" that the context covers", "read the key again"),
                    false => ("", "PUT a value with ringdove-ttl to /v1/kv/BUCKET/KEY"),
                };
                let message = format!("{key} has no value{which}; nothing was written");
                Problem::new(StatusCode::NOT_FOUND, "not_found", message, hint).response()
            }
            RenewResponse::ConditionNotMet => Problem::new(
                StatusCode::PRECONDITION_FAILED,
                "condition_not_met",
                format!("{key} {}; nothing was written", render::unmet_conditions(self.conditions)),
                "a GET of the key shows its ringdove-expires-at; leave out ?if to change it anyway",
            )
            .response(),
            other => unreachable!("the client of this release has no {other:?}"),
        };
        set_short(response.headers_mut(), reply.is_short());
        Ok(response)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_outcome_is_no_missing_key_and_needs_no_idempotency_key() {
        let (key, headers) = (Key::new("b", b"k").unwrap(), HeaderMap::new());
        let (_, summary) = operation(key, &Method::DELETE, Query::default(), &headers, 0).unwrap();
        // The reply of a forwarding node that has lost its connection to the replica.
        let reply = PutReply {
            outcome: Outcome::Unknown,
            dot: None,
            context: Vec::new().into(),
            owners: 0,
            fallbacks: 0,
            needed: 2,
            siblings: 0,
        };
        let problem = summary.answer(&reply).unwrap_err();
        assert_eq!(problem.status, StatusCode::GATEWAY_TIMEOUT);
        assert!(problem.retryable && problem.partly_written, "{problem:?}");
        assert_eq!(problem.hint, "read the key, or repeat the request");

        let found_nothing_alone = PutReply { outcome: Outcome::Ok, owners: 1, ..reply };
        let response = summary.answer(&found_nothing_alone).unwrap();
        assert_eq!(response.status(), StatusCode::NOT_FOUND);
        assert_eq!(response.headers()["ringdove-short"], "true");
    }
}
