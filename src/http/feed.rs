//! The feed of changes at `/v1/changes`: its parameters, its JSON pages and its server-sent events.
//!
//! Invariant: an event ID follows all changes that its cursor covers, so a client that reconnects
//! with `last-event-id` misses none. Keys and names appear only as JSON, which has no line breaks,
//! so they cannot end an event. Not here: the waiting (`server`).

use hyper::HeaderMap;
use hyper::header::{ACCEPT, HeaderName};
use ringdove_protocol::wire::{CHANGES_MAX, ChangePage, ChangeQuery, ChangedKey, FeedCursor};
use serde::Serialize;

use super::headers;
use super::negotiation::Preferences;
use super::preconditions::check_unconditional;
use super::problem::Problem;
use super::query::Query;
use super::{FullResponse, json};
use crate::render::json_line;

/// The media type of server-sent events.
pub(crate) const EVENT_STREAM: &str = "text/event-stream";
/// The ID of the last event that a client has got before it reconnects.
pub(crate) const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");

/// Whether a client prefers server-sent events to JSON. A wildcard does not select them, because a
/// client that expects an end would wait for ever.
pub(crate) fn wants_events(headers: &HeaderMap) -> bool {
    let accepted = Preferences::of(headers, &ACCEPT);
    let json = accepted.media_type("application/json").unwrap_or(0.0);
    accepted.named(EVENT_STREAM).is_some_and(|weight| weight > 0.0 && weight >= json)
}

/// Builds the query for the first page that a request gets.
pub(crate) fn query(
    bucket: Option<String>,
    mut query: Query,
    headers: &HeaderMap,
) -> Result<ChangeQuery, Problem> {
    check_unconditional(headers)?;
    if let Some(name) = headers::first_unknown(headers, &[headers::WRITER]) {
        let message = format!("the feed takes no {name}; nothing was listed");
        return Err(Problem::invalid(message, "send the cursor as ?after"));
    }
    // A browser reconnects to the same address, so the header is the later of the two.
    let cursors = [headers::text(headers, &LAST_EVENT_ID)?, query.take("after")];
    let cursor = cursors.into_iter().flatten().find(|text| !text.is_empty());
    let mut asked = ChangeQuery::new(bucket)
        .with_prefix(query.key("prefix").unwrap_or_default())
        .with_conflicts_only(query.switch("conflicts")?)
        .with_cursor(cursor.as_deref().map(parse_cursor).transpose()?);
    // The feed always goes on with the members that answer, and loses nothing by that.
    query.switch("available")?;
    asked.patience_ms = query.patience()?;
    let asked = if !wants_events(headers) {
        let limit = query.number("limit", CHANGES_MAX)?.clamp(1, CHANGES_MAX);
        asked.with_limit(limit).with_wait_ms(query.wait()?.unwrap_or(0))
    } else if query.take("limit").or(query.take("wait")).is_some() {
        return Err(Problem::invalid(
            "a stream of events has no end, so it takes no ?limit and no ?wait; nothing was listed",
            "leave them out, or accept application/json to get one page",
        ));
    } else {
        asked
    };
    query.end()?;
    Ok(asked)
}

fn parse_cursor(text: &str) -> Result<FeedCursor, Problem> {
    text.parse().map_err(|why| {
        Problem::invalid(
            format!("invalid ?after or last-event-id: {why}; nothing was listed"),
            "send the `next` of a page or the id of an event, or neither to begin now",
        )
    })
}

#[derive(Serialize)]
struct ChangeJson<'a> {
    bucket: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    conflict: bool,
}

impl<'a> From<&'a ChangedKey> for ChangeJson<'a> {
    fn from(change: &'a ChangedKey) -> Self {
        let key = str::from_utf8(&change.key).ok();
        let key_base64 = key.is_none().then(|| data_encoding::BASE64.encode(&change.key));
        ChangeJson { bucket: &change.bucket, key, key_base64, conflict: change.has_conflict }
    }
}

/// Renders a page as JSON. A write that has met a `quorum` can hide only at that many members.
pub(crate) fn page_response(page: &ChangePage, quorum: usize) -> FullResponse {
    #[derive(Serialize)]
    struct PageJson<'a> {
        changes: Vec<ChangeJson<'a>>,
        next: String,
        reset: bool,
        more: bool,
        missing: &'a [String],
        complete: bool,
    }
    json(json_line(&PageJson {
        changes: page.changes.iter().map(ChangeJson::from).collect(),
        next: page.cursor.to_string(),
        reset: page.is_reset,
        more: page.has_more,
        missing: &page.missing,
        complete: page.missing.len() < quorum,
    }))
}

/// Renders the pages of one stream as server-sent events.
#[derive(Debug, Clone, Default)]
pub(crate) struct Events {
    /// Whether the client has been told `ready`, since the start or since the last problem.
    is_ready: bool,
    /// The members of which the client was last told that they do not answer.
    missing: Vec<String>,
}

impl Events {
    /// The events for a page. The text is empty if the page has no news but its cursor.
    pub(crate) fn of_page(&mut self, page: &ChangePage) -> String {
        let mut all = Vec::new();
        if !std::mem::replace(&mut self.is_ready, true) {
            all.push(event("ready", "{}\n"));
        }
        if self.missing != page.missing {
            self.missing.clone_from(&page.missing);
            all.push(event("missing", &json_line(&serde_json::json!({"missing": page.missing}))));
        }
        if page.is_reset {
            all.push(event("reset", "{}\n"));
        }
        all.extend(
            page.changes.iter().map(|it| event("change", &json_line(&ChangeJson::from(it)))),
        );
        if all.is_empty() {
            return String::new();
        }
        // An empty line ends each event, and the last one gets the ID.
        format!("{}id: {}\n\n", all.join("\n"), page.cursor)
    }

    /// Whether the client has been told that the stream works.
    pub(crate) fn is_ready(&self) -> bool {
        self.is_ready
    }

    /// The event for an error after the response has begun.
    pub(crate) fn of_problem(&mut self, problem: &Problem) -> String {
        self.is_ready = false;
        event("problem", &problem.document()) + "\n"
    }

    /// A comment that keeps an idle connection open. Its ID dispatches no event, but keeps the
    /// client's cursor from becoming too old.
    pub(crate) fn keep_alive(cursor: &FeedCursor) -> String {
        format!(": keep-alive\nid: {cursor}\n\n")
    }
}

/// `data` is one line of JSON with its line end.
fn event(name: &str, data: &str) -> String {
    format!("event: {name}\ndata: {data}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_event_of_a_page_has_its_cursor_and_no_key_ends_an_event() {
        let cursor = FeedCursor::seal(vec![1]);
        let changes =
            vec![ChangedKey::new("b", "a\r\n\nid: 7", false), ChangedKey::new("b", [255], true)];
        let (mut events, mut page) = (Events::default(), ChangePage::new(changes, cursor.clone()));
        let expected = [
            "event: ready\ndata: {}\n\nevent: change",
            r#"data: {"bucket":"b","key":"a\r\n\nid: 7","conflict":false}"#,
            "\nevent: change",
            r#"data: {"bucket":"b","key_base64":"/w==","conflict":true}"#,
            &format!("id: {cursor}\n\n"),
        ];
        assert_eq!(events.of_page(&page), expected.join("\n"));
        page.changes.clear();
        assert_eq!(events.of_page(&page), "");

        (page.is_reset, page.missing) = (true, vec!["n2".to_owned()]);
        let missing = "event: missing\ndata: {\"missing\":[\"n2\"]}\n\n";
        let reset = format!("event: reset\ndata: {{}}\nid: {cursor}\n\n");
        assert_eq!(events.of_page(&page), format!("{missing}{reset}"));
        assert!(events.of_problem(&Problem::stopping()).ends_with("}}\n\n"));
        assert_eq!(events.of_page(&page), format!("event: ready\ndata: {{}}\n\n{reset}"));
    }
}
