//! Requests about the history of a key: its versions, its past, a revert and a purge.

use bytes::Bytes;
use data_encoding::BASE64URL_NOPAD;
use hyper::{HeaderMap, Method, StatusCode};
use ringdove_protocol::key::Key;
use ringdove_protocol::types::DataType;
use ringdove_protocol::wire::{
    Action, Command, Commands, Consistency, HistoryCommand, HistoryError, HistoryResult, Level,
    Operation,
};
use serde_json::json;

use super::problem::Problem;
use super::query::Query;
use super::{FullResponse, headers, json, preconditions};
use crate::render::{self, history_problem, json_line, words};

/// How many versions are listed if the client names no number.
const DEFAULT_LIMIT: u32 = 100;

/// A request about the history of a key.
#[derive(Debug, Clone)]
pub(crate) struct HistoryRequest {
    pub(crate) key: Key,
    pub(crate) command: HistoryCommand,
    read: Consistency,
    timeout_ms: u32,
}

/// When a request has arrived, in milliseconds since 1970.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Times {
    /// By this node's clock.
    pub(crate) now_ms: u64,
    /// By the slowest clock of the members, which may stamp any write from now on.
    pub(crate) earliest_ms: u64,
}

impl HistoryRequest {
    /// Parses a request for `/v1/history`.
    pub(crate) fn of_versions(
        key: Key,
        method: &Method,
        mut query: Query,
        headers: &HeaderMap,
        Times { now_ms, earliest_ms }: Times,
    ) -> Result<Self, Problem> {
        let mut read = Consistency::default();
        let command = match *method {
            Method::POST => {
                let to = query.moment("to", now_ms)?.ok_or_else(|| missing("to"))?;
                let until = query.moment("until", now_ms)?.unwrap_or(earliest_ms.max(to));
                if until < to {
                    return Err(Problem::invalid(
                        "?until is before ?to; nothing was done",
                        "give ?to the earlier time",
                    ));
                }
                HistoryCommand::Revert { to, until, dry_run: query.switch("dry_run")? }
            }
            Method::DELETE => {
                read.level = Some(Level::All);
                HistoryCommand::Purge
            }
            _ => {
                read = query.reading()?;
                let after = query.take("after").filter(|text| !text.is_empty());
                let before = after
                    .map(|text| render::parse_versions_cursor(&text).ok_or_else(foreign_cursor));
                let limit = query.number("limit", DEFAULT_LIMIT)?;
                HistoryCommand::Versions {
                    before: before.transpose()?,
                    limit,
                    bytes: query.number("bytes", u32::MAX)?,
                }
            }
        };
        if !matches!(command, HistoryCommand::Versions { .. }) {
            preconditions::check_unconditional(headers)?;
        }
        HistoryRequest { key, command, read, timeout_ms: 0 }.ended(query, headers)
    }

    /// Parses a request for `/v1/snapshot`.
    pub(crate) fn of_snapshot(
        key: Key,
        mut query: Query,
        headers: &HeaderMap,
        now_ms: u64,
    ) -> Result<Self, Problem> {
        let at = query.moment("at", now_ms)?.ok_or_else(|| missing("at"))?;
        let after = query.take("after").filter(|text| !text.is_empty());
        let after = after.map(|text| member_of(&text).ok_or_else(foreign_cursor)).transpose()?;
        let read = Consistency { level: query.level("r")?, ..Consistency::default() };
        HistoryRequest { key, command: HistoryCommand::Past { at, after }, read, timeout_ms: 0 }
            .ended(query, headers)
    }

    /// The request for the ancestors in an explanation, which makes do with the reachable replicas.
    pub(crate) fn of_ancestry(key: Key, timeout_ms: u32) -> Self {
        let read =
            Consistency { level: Some(Level::Quorum), available: true, ..Consistency::default() };
        HistoryRequest { key, command: HistoryCommand::Ancestry, read, timeout_ms }
    }

    fn ended(self, mut query: Query, headers: &HeaderMap) -> Result<Self, Problem> {
        if let Some(name) = headers::first_unknown(headers, &[]) {
            return Err(Problem::invalid(
                format!("this path takes no {name}; nothing was done"),
                "leave it out",
            ));
        }
        let timeout_ms = query.timeout()?;
        query.end().map(|()| HistoryRequest { timeout_ms, ..self })
    }

    /// The operation for the node.
    pub(crate) fn operation(&self) -> Operation {
        let writer = match self.command {
            HistoryCommand::Revert { to, .. } => render::revert_writer(to),
            _ => "http".to_owned(),
        };
        let level = self.read.sent_level();
        let commands = Commands::new(vec![Command::History(self.command.clone())], level, writer);
        Operation::new(self.key.clone(), Action::Commands(commands))
            .with_level(level, false)
            .with_options(self.read.options())
            .with_timeout_ms(self.timeout_ms)
    }

    /// Renders the result of the operation.
    pub(crate) fn response(&self, result: &HistoryResult) -> Result<FullResponse, Problem> {
        Ok(json(match (&self.command, result) {
            (_, HistoryResult::Versions(page)) => render::versions_json(page),
            (HistoryCommand::Past { at, .. }, HistoryResult::Past(page)) => {
                render::past_json(*at, page, page.next.as_ref().map(cursor_of).unwrap_or_default())
            }
            (HistoryCommand::Revert { to, until, .. }, HistoryResult::Reverted(done)) => {
                json_line(&json!({
                    "outcome": done.outcome.name(),
                    "has_expired": done.has_expired,
                    "to": words::time(*to),
                    "until": words::time(*until),
                }))
            }
            (_, HistoryResult::Count(count)) => json_line(&json!({ "purged": count })),
            _ => return Err(Problem::wrong_answer()),
        }))
    }
}

fn missing(name: &str) -> Problem {
    Problem::invalid(
        format!("?{name} is missing; nothing was done"),
        format!("add ?{name}=10m+ago, or a time of RFC 3339"),
    )
}

fn foreign_cursor() -> Problem {
    Problem::invalid("?after is not a cursor of this path", "send the `next` of an answer")
}

fn cursor_of((data_type, member): &(DataType, Bytes)) -> String {
    BASE64URL_NOPAD.encode(&[&[*data_type as u8], &member[..]].concat())
}

fn member_of(cursor: &str) -> Option<(DataType, Bytes)> {
    let bytes = BASE64URL_NOPAD.decode(cursor.as_bytes()).ok()?;
    let (number, member) = bytes.split_first()?;
    Some((*DataType::ALL.get(usize::from(*number))?, Bytes::copy_from_slice(member)))
}

/// The error for a request that the history cannot serve.
pub(crate) fn not_served(key: &Key, error: HistoryError) -> Problem {
    let (status, code, hint) = match error {
        HistoryError::NotKept => {
            (StatusCode::CONFLICT, "no_history", "give the bucket a policy with history_ms")
        }
        HistoryError::Preparing | HistoryError::TooRecent { .. } => (
            StatusCode::SERVICE_UNAVAILABLE,
            "history_not_ready",
            "try again soon; GET /v1/doctor shows what it waits for",
        ),
        HistoryError::TooLarge => (StatusCode::CONFLICT, "too_large", "choose another time"),
        _ => (StatusCode::CONFLICT, "outside_history", "choose a time that the history has"),
    };
    let message = format!("{}; nothing was done", history_problem(key.bucket(), error));
    Problem {
        retryable: status == StatusCode::SERVICE_UNAVAILABLE,
        ..Problem::new(status, code, message, hint)
    }
}

/// The error for a revert or a purge whose outcome is unknown.
pub(crate) fn outcome_unknown() -> Problem {
    let message = "too few replicas confirmed the change in time; it may have happened".to_owned();
    let hint = "repeat the request, with the same absolute times".to_owned();
    Problem { retryable: true, ..Problem::unknown("outcome_unknown", message, hint) }
}
