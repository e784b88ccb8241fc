//! `POST /v1/transactions/BUCKET`: conditions, and then gets, puts and deletes in a serial bucket.
//!
//! Invariant: the status is 200 only if all steps were taken, and 412 only if none ever will be.

use bytes::Bytes;
use hyper::StatusCode;
use hyper::header::HeaderMap;
use ringdove_protocol::key::Key;
use ringdove_protocol::wire::{
    CommandResult, Condition, Operation, Transacted, Transaction, TransactionStep,
};
use serde::Deserialize;

use super::preconditions::check_unconditional;
use super::problem::Problem;
use super::query::Query;
use super::typed::errors::not_done;
use super::typed::fields::{bytes, invalid};
use super::writes::{ttl_ms, writer};
use super::{FullResponse, headers, json};
use crate::render::{StepResult, committed_json};

/// The most bytes of a body. All that a transaction may write fits into it in base64.
pub(crate) const BODY_BYTES_MAX: usize = 6 << 20;

const EXAMPLE: &str = r#"send {"if":[{"key":"ann","value":"10"},{"key":"bob","exists":false}],"then":[{"op":"put","key":"ann","value":"3"},{"op":"get","key":"bob"}]}"#;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Body {
    #[serde(default, rename = "if")]
    conditions: Vec<ConditionJson>,
    #[serde(default, rename = "then")]
    steps: Vec<StepJson>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ConditionJson {
    key: Option<String>,
    key_base64: Option<String>,
    exists: Option<bool>,
    value: Option<String>,
    value_base64: Option<String>,
    version: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Op {
    Get,
    Put,
    Delete,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct StepJson {
    op: Op,
    key: Option<String>,
    key_base64: Option<String>,
    value: Option<String>,
    value_base64: Option<String>,
    ttl: Option<String>,
}

fn key_of(text: Option<String>, base64: Option<String>) -> Result<Bytes, Problem> {
    bytes("key", text, base64)?.ok_or_else(|| invalid("a condition or a step has no key", EXAMPLE))
}

impl ConditionJson {
    fn parse(self) -> Result<(Bytes, Condition), Problem> {
        let value = bytes("value", self.value, self.value_base64)?;
        let condition = match (self.exists, value, self.version) {
            (Some(true), None, None) => Condition::Present,
            (Some(false), None, None) => Condition::Absent,
            (None, Some(value), None) => Condition::Equals(value),
            (None, None, Some(version)) => {
                let hint = "send the `version` of a result, or an etag without its quotes";
                Condition::Version(vec![version.parse().map_err(|why| invalid(why, hint))?])
            }
            _ => {
                return Err(invalid("a condition needs one of exists, value and version", EXAMPLE));
            }
        };
        Ok((key_of(self.key, self.key_base64)?, condition))
    }
}

impl StepJson {
    fn parse(self) -> Result<(Bytes, TransactionStep), Problem> {
        let step = match (self.op, bytes("value", self.value, self.value_base64)?, self.ttl) {
            (Op::Get, None, None) => TransactionStep::Get,
            (Op::Delete, None, None) => TransactionStep::Delete,
            (Op::Put, Some(value), ttl) => {
                TransactionStep::Put(value, ttl.as_deref().map(ttl_ms).transpose()?)
            }
            _ => {
                return Err(invalid(
                    "a put needs a value, and only a put has a value or a ttl",
                    EXAMPLE,
                ));
            }
        };
        Ok((key_of(self.key, self.key_base64)?, step))
    }
}

/// A request whose head is valid, and whose body has not been read yet.
pub(crate) struct Head {
    bucket: String,
    writer: String,
    timeout_ms: u32,
}

impl Head {
    pub(crate) fn of(bucket: String, mut query: Query, head: &HeaderMap) -> Result<Self, Problem> {
        headers::check_known(head)?;
        check_unconditional(head)?;
        headers::check_type(head, &["application/json"])?;
        let unfit = [
            headers::CONTEXT,
            headers::FLOOR,
            headers::IDEMPOTENCY_KEY,
            headers::TTL,
            headers::EXPIRES_AT,
        ];
        if let Some(name) = unfit.into_iter().find(|name| head.contains_key(name)) {
            let hint =
                "give each put its ttl; with a condition on a version, a retry cannot apply twice";
            return Err(invalid(format!("a transaction takes no {name}"), hint));
        }
        let timeout_ms = query.timeout()?;
        query.end()?;
        Ok(Head { bucket, writer: writer(head)?, timeout_ms })
    }

    /// The transaction in a body, and its serial operation.
    pub(crate) fn with_body(self, body: &[u8]) -> Result<(Transaction, Operation), Problem> {
        // serde would also take an array, and match its items to the fields by position.
        if !body.trim_ascii_start().starts_with(b"{") {
            return Err(invalid("the body is not a JSON object", EXAMPLE));
        }
        let Body { conditions, steps } = serde_json::from_slice(body)
            .map_err(|error| invalid(format!("the body is invalid: {error}"), EXAMPLE))?;
        let mut transaction = Transaction::new(self.bucket);
        transaction.conditions =
            conditions.into_iter().map(ConditionJson::parse).collect::<Result<_, _>>()?;
        transaction.steps = steps.into_iter().map(StepJson::parse).collect::<Result<_, _>>()?;
        let operation = transaction
            .operation(&self.writer)
            .map_err(|why| invalid(why, "correct the request"))?;
        if let Some(commands) = operation.commands() {
            // A request beyond the limits might not fit into a frame for the node that would refuse it.
            commands.check_limits()?;
        }
        Ok((transaction, operation.with_timeout_ms(self.timeout_ms)))
    }
}

/// The error when the outcome is unknown for this reason.
pub(crate) fn unknown(why: &str) -> Problem {
    let message = format!("{why}; all writes take effect once, or none does");
    let hint = "once the request's timeout has passed, read the keys".to_owned();
    Problem::unknown("outcome_unknown", message, hint)
}

/// The response for the results of a transaction's operation.
pub(crate) fn response(
    transaction: &Transaction,
    results: Vec<CommandResult>,
) -> Result<FullResponse, Problem> {
    let key = |name: &[u8]| Key::new(&transaction.bucket, name);
    let states = match transaction.outcome(results).ok_or_else(Problem::wrong_answer)? {
        Transacted::Committed(states) => states,
        Transacted::Untestable(index, error) => {
            return Err(not_done(&key(&transaction.conditions[index].0)?, error));
        }
        Transacted::Unmet(index) => {
            let key = key(&transaction.conditions[index].0)?;
            let problem = Problem::new(
                StatusCode::PRECONDITION_FAILED,
                "precondition_failed",
                format!(
                    "the condition with index {index}, on {key}, is not met; nothing was written"
                ),
                "read the keys, and decide again",
            );
            let mut response = problem.response();
            headers::set(response.headers_mut(), "ringdove-condition", index);
            return Ok(response);
        }
    };
    let mut steps = Vec::new();
    for ((name, step), state) in transaction.steps.iter().zip(states) {
        steps.push(StepResult {
            key: key(name)?,
            is_read: *step == TransactionStep::Get,
            state: state.into(),
        });
    }
    Ok(json(committed_json(&steps)))
}
