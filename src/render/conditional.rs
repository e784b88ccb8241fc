//! The outcomes of a conditional write, as JSON. The fields have the names of a plain write's.

use std::num::NonZeroU128;

use ringdove_protocol::causality::Dot;
use ringdove_protocol::wire::Version;
use serde::Serialize;

use super::json_line;

/// A write that was done, as `{outcome, version, dot, context}`. The dot of a delete is null.
pub(crate) fn applied_json(version: Version, dot: Option<Dot>, context: &[u8]) -> String {
    #[derive(Serialize)]
    struct Applied {
        outcome: &'static str,
        version: String,
        dot: Option<String>,
        context: String,
    }
    json_line(&Applied {
        outcome: "ok",
        version: version.to_string(),
        dot: dot.map(|dot| dot.to_string()),
        context: data_encoding::BASE64URL_NOPAD.encode(context),
    })
}

/// A condition that was not met, as `{outcome, version}` with the version that the key had.
pub(crate) fn not_met_json(version: Option<Version>) -> String {
    #[derive(Serialize)]
    struct NotMet {
        outcome: &'static str,
        #[serde(skip_serializing_if = "Option::is_none")]
        version: Option<String>,
    }
    json_line(&NotMet { outcome: "condition_not_met", version: version.map(|it| it.to_string()) })
}

/// An unknown outcome, as `{outcome, operation}`. Only a write that can be retried has an ID.
pub(crate) fn unknown_json(operation: Option<NonZeroU128>) -> String {
    #[derive(Serialize)]
    struct Unknown {
        outcome: &'static str,
        #[serde(skip_serializing_if = "Option::is_none")]
        operation: Option<String>,
    }
    json_line(&Unknown { outcome: "unknown", operation: operation.map(|id| format!("{id:x}")) })
}
