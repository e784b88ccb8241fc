//! What commands and errors call the data types.

use super::{CliError, explained};
pub(crate) use crate::cli::render::family;
use ringdove_client::RequestError;
use ringdove_core::storage::TypedValue;
use ringdove_protocol::key::Key;
use ringdove_protocol::types::DataType;
use ringdove_protocol::wire::{CommandError, FailureReason};

use crate::cli::render::key_command;

/// What messages call a counter or a collection.
pub(crate) fn noun(data_type: DataType) -> &'static str {
    if data_type == DataType::SortedSet { "sorted set" } else { family(data_type) }
}

/// Like [`noun`], but tells a list from a map, whose type it shares.
pub(crate) fn value_noun(value: &TypedValue) -> &'static str {
    if value.is_list { "list" } else { noun(value.data_type) }
}

/// The command that prints a key of this type.
pub(crate) fn read_command(key: &Key, data_type: DataType) -> String {
    let verb = match data_type {
        DataType::String => "get",
        DataType::Hash => "map list",
        DataType::Set => "set list",
        DataType::SortedSet => "sorted list",
    };
    key_command(verb, key, "")
}

/// The type of a key, if a request failed because it was for another one.
pub(crate) fn actual_type(error: &RequestError) -> Option<DataType> {
    match error {
        RequestError::Command(CommandError::WrongType(data_type))
        | RequestError::Refused(FailureReason::WrongType { data_type, .. }) => Some(*data_type),
        _ => None,
    }
}

/// Words the error of a request that met a key of another type, in the terms of the command line.
pub(crate) fn name_type(failure: &mut CliError, key: &Key, actual: DataType) {
    failure.what = match actual {
        DataType::String => format!("{key} is a plain value or a counter"),
        other => format!("{key} is a {}", noun(other)),
    };
    failure.detail = Some("wrong_type".to_owned());
    failure.next = explained(&[
        (read_command(key, actual), "prints it"),
        (key_command("explain", key, ""), "who wrote it, and when it expires"),
        (key_command("delete", key, ""), "frees the key for another type"),
    ]);
}
