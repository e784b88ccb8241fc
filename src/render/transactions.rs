//! The outcome of a transaction as JSON.

use ringdove_client::Versioned;
use ringdove_protocol::key::Key;
use ringdove_protocol::types::DataType;
use serde::Serialize;
use serde_json::{Value, json};

use super::values::{state_form, with_version};
use super::{JsonBytes, family, json_line};

/// One step of a committed transaction.
pub(crate) struct StepResult {
    pub(crate) key: Key,
    pub(crate) is_read: bool,
    pub(crate) state: Versioned,
}

/// A committed transaction. A read has the fields of a serial read, and a write only the new version.
pub(crate) fn committed_json(steps: &[StepResult]) -> String {
    #[derive(Serialize)]
    struct Committed {
        outcome: &'static str,
        results: Vec<Value>,
    }
    let result = |StepResult { key, is_read, state }: &StepResult| match is_read {
        true => {
            let mut read = json!(with_version(state_form(key, state), state.version));
            // A collection has no values here, and must not pass for a missing key.
            if let Some(collection) = state.data_type.filter(|it| *it != DataType::String) {
                read["data_type"] = json!(if state.is_list { "list" } else { family(collection) });
            }
            read
        }
        false => json!(with_version(name_of(key.key()), state.version)),
    };
    json_line(&Committed { outcome: "ok", results: steps.iter().map(result).collect() })
}

/// The field `key` or `key_base64`, as an object.
fn name_of(key: &[u8]) -> Value {
    match JsonBytes::of(key) {
        JsonBytes::Text(text) => json!({ "key": text }),
        JsonBytes::Base64(text) => json!({ "key_base64": text }),
    }
}
