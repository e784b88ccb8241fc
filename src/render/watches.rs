//! The events of `watch`, as lines of text and of JSON.
//!
//! Invariant: no key or value can end a line or add a column, because control characters are
//! escaped.

use ringdove_client::{FeedEvent, Versioned};
use ringdove_protocol::key::Key;
use ringdove_protocol::wire::{ChangedKey, FeedCursor};
use serde::Serialize;

use super::keys::key_text;
use super::values::{NumberedValues, state_form, with_version};
use super::{JsonBytes, json_line};

/// A key's state as its version, the word `kind` and its values, with tabs between them.
pub(crate) fn state_line(state: &Versioned, kind: &str) -> String {
    let version = state.version.map_or("-".to_owned(), |version| version.to_string());
    let values = NumberedValues::of(&state.clone().into()).values;
    let values = values.iter().map(|value| key_text(&value.bytes));
    Vec::from_iter([version, kind.to_owned()].into_iter().chain(values)).join("\t") + "\n"
}

/// A key's state as the JSON of a serial read, with the word `kind` in the field `state`.
pub(crate) fn state_json(key: &Key, state: &Versioned, kind: &str) -> String {
    #[derive(Serialize)]
    struct State<'a, T> {
        state: &'a str,
        #[serde(flatten)]
        read: T,
    }
    json_line(&State { state: kind, read: with_version(state_form(key, state), state.version) })
}

/// An event of the feed as lines: `started`, `reset`, or `changed` or `conflict` with each key.
pub(crate) fn feed_text(event: &FeedEvent) -> String {
    let line = |change: &ChangedKey| format!("{}\t{}\n", kind_of(change), key_text(&change.key));
    match event {
        FeedEvent::Started { .. } => "started\n".to_owned(),
        FeedEvent::Reset { .. } => "reset\n".to_owned(),
        FeedEvent::Changed { keys, .. } => keys.iter().map(line).collect(),
    }
}

/// An event of the feed as lines of JSON: `{event, bucket, key}` for each key, and `{event,
/// cursor}` for the position after them. A page that has not moved the cursor has no such line.
pub(crate) fn feed_json(event: &FeedEvent, has_moved: bool) -> String {
    match event {
        FeedEvent::Started { cursor, .. } => cursor_json("started", cursor),
        FeedEvent::Reset { cursor, .. } => cursor_json("reset", cursor),
        FeedEvent::Changed { keys, cursor, .. } => {
            let position = has_moved.then(|| cursor_json("cursor", cursor));
            keys.iter().map(change_json).chain(position).collect()
        }
    }
}

fn kind_of(change: &ChangedKey) -> &'static str {
    if change.has_conflict { "conflict" } else { "changed" }
}

fn change_json(change: &ChangedKey) -> String {
    #[derive(Serialize)]
    struct Change<'a> {
        event: &'static str,
        bucket: &'a str,
        #[serde(skip_serializing_if = "Option::is_none")]
        key: Option<&'a str>,
        #[serde(skip_serializing_if = "Option::is_none")]
        key_base64: Option<&'a str>,
    }
    let (event, key) = (kind_of(change), JsonBytes::of(&change.key));
    json_line(&Change { event, bucket: &change.bucket, key: key.text(), key_base64: key.base64() })
}

fn cursor_json(event: &'static str, cursor: &FeedCursor) -> String {
    #[derive(Serialize)]
    struct Position {
        event: &'static str,
        cursor: String,
    }
    json_line(&Position { event, cursor: cursor.to_string() })
}
