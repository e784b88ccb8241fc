//! The errors of requests about counters and collections.

use std::fmt::Write as _;

use hyper::StatusCode;
use ringdove_protocol::key::Key;
use ringdove_protocol::types::DataType;
use ringdove_protocol::wire::{CommandError, FailureReason};

use super::Shape;
use crate::http::problem::Problem;

/// The path of a key below a prefix, in a form that no client normalises.
pub(super) fn path(prefix: &str, key: &Key) -> String {
    let slash = if matches!(key.key(), b"." | b"..") { "%2F" } else { "/" };
    let mut path = format!("{prefix}{}{slash}", key.bucket());
    for byte in key.key() {
        match byte.is_ascii_alphanumeric() || b"-._~:".contains(byte) {
            true => path.push(char::from(*byte)),
            false => write!(path, "%{byte:02X}").expect("a string grows"),
        }
    }
    path
}

/// The error for a request at the path of another type than the key has.
pub(crate) fn wrong_type(key: &Key, data_type: DataType) -> Problem {
    wrong_shape(key, Shape::of_collection(data_type))
}

/// The error for a request for a list at another path.
pub(crate) fn is_list(key: &Key) -> Problem {
    wrong_shape(key, Some(Shape::List))
}

fn wrong_shape(key: &Key, collection: Option<Shape>) -> Problem {
    let (noun, hint) = match collection {
        Some(shape) => (shape.noun(), format!("use {}", path(shape.prefix(), key))),
        None => (
            "value or counter",
            format!("use {} or {}", path("/v1/kv/", key), path(Shape::Counter.prefix(), key)),
        ),
    };
    let message = format!("{key} is a {noun}; nothing was done");
    Problem::new(StatusCode::CONFLICT, "wrong_type", message, hint)
}

/// The error for a command that was not done.
pub(crate) fn not_done(key: &Key, error: CommandError) -> Problem {
    let (code, hint) = match error {
        CommandError::WrongType(data_type) => return wrong_type(key, data_type),
        CommandError::IsList => return is_list(key),
        CommandError::NotAnInteger | CommandError::NotANumber => {
            ("not_a_number", "read the value, and replace it by a number or delete it")
        }
        CommandError::Overflow => ("overflow", "add a smaller amount"),
        CommandError::UndefinedScore => ("undefined_score", "put a finite score first"),
        CommandError::NotALease => ("not_a_lease", "choose another name, or delete the key"),
        CommandError::OperationReused => return FailureReason::OperationIdReused.into(),
        _ => return Problem::wrong_answer(),
    };
    Problem::new(StatusCode::CONFLICT, code, format!("{key}: {error}; nothing was done"), hint)
}

pub(super) fn not_found(message: String) -> Problem {
    Problem::new(StatusCode::NOT_FOUND, "not_found", message, "a POST creates it")
}

pub(super) fn condition_not_met(key: &Key) -> Problem {
    let message = format!("the conditions do not hold for this member of {key}; nothing was done");
    let hint = "leave out `if` to add the amount anyway";
    Problem::new(StatusCode::PRECONDITION_FAILED, "condition_not_met", message, hint)
}

/// The error for a write whose outcome is unknown.
pub(crate) fn outcome_unknown(why: &str) -> Problem {
    let hint = "read the key; a repeated increment may count twice, and any other repeated write \
                may undo one that was made since";
    Problem::unknown("outcome_unknown", format!("{why}; it may have happened"), hint.to_owned())
}
