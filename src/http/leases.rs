//! Leases at `/v1/lease/BUCKET/KEY`: POST acquires, PUT renews, DELETE releases and GET inspects.
//!
//! Invariant: a client holds a lease only after the status 200. An acquisition is a POST, which
//! clients and proxies do not repeat by themselves.

use std::hash::Hasher;

use hyper::header::HeaderName;
use hyper::{HeaderMap, Method, StatusCode};
use ringdove_protocol::key::Key;
use ringdove_protocol::wire::{
    Action, Command, CommandResult, Commands, LeaseCommand, LeaseInfo, Level, Operation,
};
use serde::Serialize;
use siphasher::sip::SipHasher24;

use super::headers::{self, FENCE, IDEMPOTENCY_KEY, TTL, WRITER, set};
use super::preconditions::check_unconditional;
use super::problem::{Problem, ProblemJson};
use super::query::Query;
use super::typed::errors::not_done;
use super::writes::{operation_of, ttl_ms, writer};
use super::{FullResponse, json};
use crate::render::{LeaseJson, json_line};

/// The operation that a request asks for, and the facts that its answer needs.
pub(crate) fn operation(
    key: Key,
    method: &Method,
    mut query: Query,
    headers: &HeaderMap,
) -> Result<(Operation, LeaseRequest), Problem> {
    let timeout_ms = query.timeout()?;
    query.end()?;
    if !method.is_safe() {
        check_unconditional(headers)?;
    }
    let (writer, mut idempotency_key) = (writer(headers)?, 0);
    let (command, taken): (_, &[HeaderName]) = match *method {
        Method::POST => {
            let named = headers::text(headers, &IDEMPOTENCY_KEY)?;
            idempotency_key =
                named.map_or_else(|| Ok(rand::random()), |text| operation_of(&text))?;
            let (holder, id) = (writer.clone(), acquisition_id(idempotency_key));
            (LeaseCommand::Acquire { holder, ttl_ms: ttl(headers)?, id }, &[TTL, WRITER])
        }
        Method::PUT => {
            let renew = LeaseCommand::Renew { fence: fence(headers)?, ttl_ms: ttl(headers)? };
            (renew, &[FENCE, TTL, WRITER])
        }
        Method::DELETE => (LeaseCommand::Release { fence: fence(headers)? }, &[FENCE, WRITER]),
        _ => (LeaseCommand::Inspect, &[WRITER]),
    };
    if let Some(name) = headers::first_unknown(headers, taken) {
        return Err(Problem::invalid(
            format!("a {method} of a lease takes no {name}; nothing was done"),
            "POST acquires with ringdove-ttl, PUT renews with ringdove-fence and ringdove-ttl, and \
             DELETE releases with ringdove-fence",
        ));
    }
    let commands = Commands::new(vec![Command::Lease(command.clone())], Level::Quorum, writer);
    let operation = Operation::new(key.clone(), Action::Commands(commands));
    Ok((operation.with_timeout_ms(timeout_ms), LeaseRequest { key, command, idempotency_key }))
}

/// A key that a client has chosen may differ from others in any of its bits, so all are mixed.
fn acquisition_id(idempotency_key: u128) -> u64 {
    let mut hasher = SipHasher24::new();
    hasher.write(&idempotency_key.to_le_bytes());
    hasher.finish().max(1)
}

fn ttl(headers: &HeaderMap) -> Result<u64, Problem> {
    let text = headers::text(headers, &TTL)?.ok_or_else(|| {
        let message = "the request does not say how long the lease lasts; nothing was done";
        Problem::invalid(message, "send a header such as ringdove-ttl: 10s")
    })?;
    ttl_ms(&text)
}

fn fence(headers: &HeaderMap) -> Result<u64, Problem> {
    let text = headers::text(headers, &FENCE)?.unwrap_or_default();
    text.parse().ok().filter(|_| !text.starts_with('+')).ok_or_else(|| {
        Problem::invalid(
            "the header ringdove-fence is missing, or is not a number; nothing was done",
            "send the ringdove-fence of the POST that acquired the lease",
        )
    })
}

/// The facts about a request for a lease that its answer needs.
#[derive(Debug, Clone)]
pub(crate) struct LeaseRequest {
    key: Key,
    command: LeaseCommand,
    /// What a retry of an acquisition must send.
    idempotency_key: u128,
}

/// An error, with the lease of the client that holds it instead.
#[derive(Serialize)]
struct RefusalJson<'a> {
    error: ProblemJson<'a>,
    lease: Option<LeaseJson<'a>>,
}

impl LeaseRequest {
    /// The error when the outcome is unknown for this reason.
    pub(crate) fn unknown(&self, why: &str) -> Problem {
        let (effect, hint) = match self.command {
            LeaseCommand::Acquire { .. } => {
                let key = self.idempotency_key;
                (
                    "acquired",
                    format!("repeat the request with the header idempotency-key: {key:032x}"),
                )
            }
            LeaseCommand::Renew { .. } => (
                "renewed",
                "repeat the request, and until then rely only on the earlier TTL".into(),
            ),
            _ => ("released", "repeat the request, or let the lease expire".into()),
        };
        let message = format!("{why}; the lease may have been {effect}");
        Problem { retryable: true, ..Problem::unknown("outcome_unknown", message, hint) }
    }

    /// The response for the results of the operation.
    pub(crate) fn answer(&self, results: &[CommandResult]) -> Result<FullResponse, Problem> {
        match results {
            [CommandResult::Lease { is_done: true, lease }] => self.done(lease.as_ref()),
            [CommandResult::Lease { is_done: false, lease }] => {
                // The other holder's number is not in `ringdove-fence`, where a client that
                // overlooks the status would take it for its own.
                let (problem, lease) = (self.refusal(), lease.as_ref().map(LeaseJson::from));
                Ok(problem.with_body(json_line(&RefusalJson { error: problem.form(), lease })))
            }
            [CommandResult::Error(error)] => Err(not_done(&self.key, *error)),
            _ => Err(Problem::wrong_answer()),
        }
    }

    fn done(&self, lease: Option<&LeaseInfo>) -> Result<FullResponse, Problem> {
        match (&self.command, lease) {
            (LeaseCommand::Release { .. }, _) => Ok(json("{\"outcome\":\"ok\"}\n")),
            (LeaseCommand::Inspect, None) => {
                let message = format!("nobody holds the lease {}", self.key);
                Err(Problem::new(StatusCode::NOT_FOUND, "not_found", message, "POST acquires it"))
            }
            (_, None) => Err(Problem::wrong_answer()),
            (_, Some(lease)) => {
                let mut response = json(json_line(&LeaseJson::from(lease)));
                set(response.headers_mut(), "ringdove-fence", lease.fence);
                Ok(response)
            }
        }
    }

    fn refusal(&self) -> Problem {
        let key = &self.key;
        match self.command {
            LeaseCommand::Renew { fence, .. } | LeaseCommand::Release { fence } => Problem::new(
                StatusCode::PRECONDITION_FAILED,
                "lease_lost",
                format!(
                    "the lease {key} is not held under the fencing number {fence}; nothing was done"
                ),
                "stop the work that the lease protects; POST acquires it again",
            ),
            _ => {
                let message = format!("the lease {key} is held already; nothing was done");
                let hint =
                    "try again later; a long poll of the key with ?wait tells when it changes";
                let problem = Problem::new(StatusCode::CONFLICT, "lease_held", message, hint);
                Problem { retryable: true, ..problem }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_acquisition_with_an_unknown_outcome_is_repeated_with_the_key_in_its_hint() {
        let acquire = |headers: &HeaderMap| {
            let key = Key::new("b", b"k").unwrap();
            operation(key, &Method::POST, Query::default(), headers).unwrap().1
        };
        let mut headers = HeaderMap::from_iter([(TTL, "10s".parse().unwrap())]);
        let first = acquire(&headers);
        assert_ne!(acquire(&headers).command, first.command);
        let problem = first.unknown("late");
        assert!(problem.retryable && problem.partly_written);
        let (_, key) = problem.hint.rsplit_once(' ').unwrap();
        headers.insert(IDEMPOTENCY_KEY, key.parse().unwrap());
        assert_eq!(acquire(&headers).command, first.command);
    }
}
