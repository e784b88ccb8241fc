//! Renders answers as text and as JSON, with pure functions.
//!
//! The `ringdove` command and the HTTP front share these functions.
//!
//! Invariant: nothing here waits, reads a clock or looks at the terminal, so golden tests show
//! exactly the output that users see. Not here: sending requests.

mod ancestors;
mod backup;
pub(crate) mod columns;
mod conditional;
mod data_types;
mod doctor;
mod durations;
mod explain;
mod history;
mod keys;
mod leases;
mod members;
pub(crate) mod paint;
mod placement;
mod plan;
mod plan_id;
mod policies;
mod rebalancing;
mod renewals;
mod ring;
mod siblings;
mod status;
mod top;
mod transactions;
mod values;
mod watches;
pub(crate) mod words;

pub(crate) use ancestors::{UnionJson, ancestor_text, can_unite, merge_command, with_ancestor};
pub(crate) use backup::{
    Detached, backed_up_json, backed_up_text, checked_json, checked_text, coverage_text,
    restored_json, restored_text,
};
pub(crate) use conditional::{applied_json, not_met_json, unknown_json};
pub(crate) use data_types::{family, score_json};
pub(crate) use doctor::doctor_text;
pub(crate) use explain::{Remarks, explain_json, explain_text};
#[cfg(feature = "http")]
pub(crate) use history::past_json;
pub(crate) use history::{
    history_problem, parse_versions_cursor, revert_writer, versions_cursor, versions_json,
    versions_text,
};
pub(crate) use keys::{key_json, key_page_json, key_text};
#[cfg(feature = "http")]
pub(crate) use leases::LeaseJson;
pub(crate) use leases::{granted_json, held_by, lease_json, lease_text, not_granted_json};
pub(crate) use members::members_text;
pub(crate) use placement::{json_with_placement, members_json};
pub(crate) use plan::{COPY_RATE, Volume, plan_json, plan_text};
pub(crate) use plan_id::{basis_of, plan_id};
pub(crate) use policies::{
    buckets_json, policies_json, policies_text, policy_command, redis_settings_text,
};
pub(crate) use rebalancing::{RemainingWork, aborted_copies_text, bars, changed_text};
pub(crate) use renewals::{parse_conditions, renewed_json, unmet_conditions};
pub(crate) use ring::{partitions_text, ring_text};
pub(crate) use siblings::{siblings_caveats, siblings_json, siblings_text};
pub(crate) use status::{StatusDetails, status_json, status_text};
pub(crate) use top::{DEFAULT_TOP, top_json, top_text};
pub(crate) use transactions::{StepResult, committed_json};
#[cfg(feature = "http")]
pub(crate) use values::get_json;
pub(crate) use values::{
    LiveValue, NumberedValues, bucket_hint, delete_all_command, get_form, key_argument,
    key_command, lookalike, pick_first_command, put_command, put_command_with, put_json,
    resolve_command, siblings_lines, state_form, versioned_get_json, versioned_put_json,
    with_version,
};
pub(crate) use watches::{feed_json, feed_text, state_json, state_line};

/// Compact JSON of an answer on one line.
pub(crate) fn json_line(answer: &impl serde::Serialize) -> String {
    let mut text = serde_json::to_string(answer).expect("answers have only plain fields");
    text.push('\n');
    text
}

/// Bytes in JSON: UTF-8 becomes a string, and anything else base64 in a field with another name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum JsonBytes {
    Text(String),
    Base64(String),
}

impl JsonBytes {
    pub(crate) fn of(bytes: &[u8]) -> Self {
        match std::str::from_utf8(bytes) {
            Ok(text) => JsonBytes::Text(text.to_owned()),
            Err(_) => JsonBytes::Base64(data_encoding::BASE64.encode(bytes)),
        }
    }

    pub(crate) fn text(&self) -> Option<&str> {
        match self {
            JsonBytes::Text(text) => Some(text),
            JsonBytes::Base64(_) => None,
        }
    }

    pub(crate) fn base64(&self) -> Option<&str> {
        match self {
            JsonBytes::Text(_) => None,
            JsonBytes::Base64(text) => Some(text),
        }
    }
}
