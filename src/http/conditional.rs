//! PUT and DELETE of a key under a condition: their serial operation, and their outcomes.
//!
//! Invariant: the status is 200 only if the write was done, and 412 only if this request will never
//! take effect. Not here: the headers that state the condition (`preconditions`).

use std::num::NonZeroU128;

use hyper::StatusCode;
use ringdove_protocol::key::Key;
use ringdove_protocol::wire::{
    Action, Basis, Command, CommandResult, Commands, Condition, Expiry, KeyState, Level, Operation,
    Version, Write,
};
use serde::Serialize;

use super::headers::{set, set_context};
use super::preconditions::set_etag;
use super::problem::Problem;
use super::typed::errors::not_done;
use super::{FullResponse, json};
use crate::render::{json_line, words};

/// Refuses the parts of a write that contradict a condition. It needs no value, so that it can run
/// before the body is read.
pub(crate) fn check(Write { put, options, .. }: &Write, is_delete: bool) -> Result<(), Problem> {
    let (message, hint) = if put.basis != Basis::Overwrite {
        (
            "a conditional write replaces the values that met its condition",
            "leave out ringdove-context and ?blind",
        )
    } else if put.level != Level::Quorum || options.is_local_or_available() {
        (
            "a conditional write always needs a majority of all replicas",
            "leave out ?w, ?local and ?available",
        )
    } else if put.again && is_delete {
        (
            "a conditional delete leaves nothing by which a retry could be recognised",
            "leave out idempotency-key; with an etag in if-match, a retry cannot delete a newer value",
        )
    } else if put.operation == 0 {
        ("an idempotency key of only zeros names no write", "use a UUID")
    } else {
        return Ok(());
    };
    Err(Problem::invalid(format!("{message}; nothing was written"), hint))
}

/// The serial operation for a write that has passed [`check`], and the facts that its answer needs.
pub(crate) fn operation(write: Write, condition: Condition) -> (Operation, ConditionalWrite) {
    let Write { put, ttl, age_ms, .. } = write;
    let id = NonZeroU128::new(put.operation).filter(|_| put.value.is_some());
    let expiry =
        ttl.map_or(Expiry::Never, |ttl| ttl.deadline.map_or(Expiry::In(ttl.ms), Expiry::At));
    let command = match put.value {
        Some(value) => Command::SetIf { condition, value, expiry, get: false },
        None => Command::DeleteIf { condition },
    };
    let commands = vec![command, Command::Read { bytes: false }];
    let mut commands = Commands::new(commands, Level::Quorum, put.writer);
    (commands.operation, commands.age_ms) = (id, age_ms);
    let operation = Operation::new(put.key.clone(), Action::Commands(commands));
    (operation.with_timeout_ms(put.timeout_ms), ConditionalWrite { key: put.key, id })
}

/// The facts about a conditional write that its answer needs.
#[derive(Debug, Clone)]
pub(crate) struct ConditionalWrite {
    key: Key,
    /// The operation ID. A delete has none.
    id: Option<NonZeroU128>,
}

#[derive(Serialize)]
struct WrittenJson {
    outcome: &'static str,
    version: Option<String>,
    dot: Option<String>,
    context: String,
    siblings: usize,
}

impl ConditionalWrite {
    /// The error when the outcome is unknown for this reason.
    pub(crate) fn unknown(&self, why: &str) -> Problem {
        let mut hint =
            "once the request's timeout has passed, read the key with ?r=serial".to_owned();
        if let Some(id) = self.id {
            hint += &format!(", or repeat the request with the header idempotency-key: {id:032x}");
        }
        // It is not marked as retryable: if the key was changed since, a retry gets 412 although
        // the first attempt may have succeeded.
        Problem::unknown("outcome_unknown", format!("{why}; the write may have happened"), hint)
    }

    /// The response for the results of the operation.
    pub(crate) fn answer(&self, results: &[CommandResult]) -> Result<FullResponse, Problem> {
        let (mut response, state) = match results {
            [CommandResult::Error(error), ..] => return Err(not_done(&self.key, *error)),
            [CommandResult::Unmet(_), CommandResult::State(state)] => {
                (self.not_met(state).response(), state)
            }
            [CommandResult::Content(_) | CommandResult::Count(_), CommandResult::State(state)] => {
                (self.written(state), state)
            }
            _ => return Err(Problem::wrong_answer()),
        };
        set_etag(response.headers_mut(), state.version);
        Ok(response)
    }

    fn not_met(&self, state: &KeyState) -> Problem {
        let key = &self.key;
        let found = match state.version {
            Some(Version::ABSENT) => format!("{key} has no value"),
            Some(version) => format!("{key} exists with the etag \"{version}\""),
            None => format!("{key} exists"),
        };
        Problem::new(
            StatusCode::PRECONDITION_FAILED,
            "precondition_failed",
            format!("the condition is not met, because {found}; nothing was written"),
            "read the key with ?r=serial, and decide again",
        )
    }

    fn written(&self, state: &KeyState) -> FullResponse {
        // A retry can find its value beside a sibling, and cannot tell which of them is its own.
        let own = state.values.first().filter(|_| state.values.len() == 1);
        let mut response = json(json_line(&WrittenJson {
            outcome: "ok",
            version: state.version.map(|version| version.to_string()),
            dot: own.map(|value| value.dot.to_string()),
            context: data_encoding::BASE64URL_NOPAD.encode(&state.context),
            siblings: state.values.len(),
        }));
        let headers = response.headers_mut();
        set_context(headers, &state.context);
        set(headers, "ringdove-siblings", state.values.len());
        if let Some(value) = own {
            set(headers, "ringdove-dot", value.dot);
            if let Some(at) = value.expires_at {
                set(headers, "ringdove-ttl", format!("{}ms", at.saturating_sub(value.written_at)));
                set(headers, "ringdove-expires-at", words::time(at));
            } else {
                set(headers, "ringdove-ttl", "none");
            }
        }
        response
    }
}

#[cfg(test)]
mod tests {
    use hyper::HeaderMap;

    use super::*;
    use crate::http::query::Query;
    use crate::http::writes;

    #[test]
    fn an_unknown_outcome_names_the_key_that_repeats_the_same_operation() {
        let create = |headers: &HeaderMap| {
            let key = Key::new("b", b"k").unwrap();
            let mut write = writes::put(key, Query::default(), headers).unwrap();
            write.put.value = Some("v".into());
            operation(write, Condition::Absent)
        };
        let (first, write) = create(&HeaderMap::new());
        let problem = write.unknown("late");
        assert_eq!(problem.status, StatusCode::GATEWAY_TIMEOUT);
        assert!(problem.partly_written && !problem.retryable);
        let mut headers = HeaderMap::new();
        headers
            .insert("idempotency-key", problem.hint.rsplit(' ').next().unwrap().parse().unwrap());
        assert_eq!(create(&headers).0, first);
    }
}
