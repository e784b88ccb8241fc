//! Reads of one key: their parameters, and the forms of their answers.
//!
//! Invariant: a single value is sent as its raw bytes. Siblings are a successful response only for
//! clients that accept JSON, and all others get an error that lists them.

use bytes::Bytes;
use hyper::header::ACCEPT;
use hyper::{HeaderMap, StatusCode};
use ringdove_client::GetResponse;
use ringdove_protocol::key::Key;
use ringdove_protocol::types::DataType;
use ringdove_protocol::wire::{
    Action, Command, Commands, Consistency, Get, GetReply, KeyBounds, KeyQuery, KeyState, Level,
    Operation, Read, SiblingList, Source, TypedKeyPage,
};
use serde::Serialize;
use serde_json::value::RawValue;

use super::headers::{self, CONTEXT, FLOOR, set, set_context, set_short};
use super::negotiation::Preferences;
use super::preconditions::set_etag;
use super::problem::{Problem, ProblemJson};
use super::query::Query;
use super::typed::errors::wrong_type;
use super::{FullResponse, json, respond};
use crate::render::{self, json_line, words};

/// The media type of a value.
const OCTET_STREAM: &str = "application/octet-stream";
/// How many keys are listed if the client names no number.
const DEFAULT_KEYS_LIMIT: u32 = 1_000;
/// The most keys in one response, whatever limit the client asks for.
const MAX_KEYS_PER_RESPONSE: u32 = 10_000;
/// A response takes no further page once its keys have this many bytes.
const MAX_KEY_BYTES_PER_RESPONSE: usize = 1 << 20;

/// The forms in which a client accepts the values of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    /// The bytes of one value.
    Raw,
    /// The bytes of one value, or several as JSON.
    Either,
    /// JSON, however many values there are.
    Json,
}

impl Form {
    /// The form that the header `accept` prefers. A wildcard alone does not select JSON, because a
    /// client that expects bytes would mistake the JSON for the value.
    pub(crate) fn of(headers: &HeaderMap) -> Self {
        let accepted = Preferences::of(headers, &ACCEPT);
        let bytes = accepted.media_type(OCTET_STREAM);
        if bytes == Some(0.0) {
            return Form::Json;
        }
        let Some(json) = accepted.named("application/json").filter(|weight| *weight > 0.0) else {
            return Form::Raw;
        };
        // At equal weights a named type wins over a wildcard.
        let is_named = accepted.named(OCTET_STREAM).is_some();
        match bytes {
            Some(bytes) if bytes > json || bytes == json && is_named => Form::Either,
            _ => Form::Json,
        }
    }
}

/// The request that a GET of a key becomes.
#[derive(Debug)]
pub(crate) enum KeyRead {
    /// A read at a consistency level.
    Plain(Read),
    /// A serial read, whose result is for [`state_response`].
    Serial(Operation),
}

/// Builds the read request for a key from the query and the headers.
pub(crate) fn get(key: Key, mut query: Query, headers: &HeaderMap) -> Result<KeyRead, Problem> {
    headers::check_known(headers)?;
    if headers.contains_key(CONTEXT) {
        let message = "a read replaces nothing, so it takes no ringdove-context";
        return Err(Problem::invalid(
            message,
            "to see at least that state, send it as ringdove-floor",
        ));
    }
    let floor: Bytes = headers::base64(headers, &FLOOR)?.unwrap_or_default().into();
    let (is_serial, chosen, timeout_ms) = (query.serial()?, query.reading()?, query.timeout()?);
    query.end()?;
    if !is_serial {
        let get = Get { key, floor, level: chosen.sent_level(), timeout_ms, forwarded: false };
        return Ok(KeyRead::Plain(Read::from(get).with_options(chosen.options())));
    }
    if !floor.is_empty() {
        return Err(Problem::invalid(
            "a serial read takes no ringdove-floor; nothing was read",
            "leave it out: a serial read sees every write that a quorum has acknowledged",
        ));
    }
    let mut commands = Commands::new(vec![Command::Read { bytes: true }], Level::Quorum, "");
    commands.is_serial = true;
    Ok(KeyRead::Serial(Operation::new(key, Action::Commands(commands)).with_timeout_ms(timeout_ms)))
}

/// Renders the reply to a plain read.
pub(crate) fn get_response(key: &Key, form: Form, reply: GetReply) -> FullResponse {
    let (version, read) = (reply.version(), GetResponse::from(reply));
    let mut response = values_response(key, form, &read, || render::get_form(key, &read));
    let headers = response.headers_mut();
    set_etag(headers, version);
    set(headers, "ringdove-answered", read.answered);
    set(headers, "ringdove-needed", read.needed);
    set_short(headers, read.is_short());
    set(headers, "ringdove-source", source(read.source));
    response
}

/// Renders the state that a serial read or a long poll has found. It is like the response to a
/// plain read, but a state does not tell which replicas have answered.
pub(crate) fn state_response(
    key: &Key,
    form: Form,
    state: KeyState,
    is_short: bool,
) -> FullResponse {
    let version = state.version;
    let mut response = match state.data_type {
        None | Some(DataType::String) => {
            let read = GetResponse::from(state.into_reply());
            values_response(key, form, &read, || {
                let mut all = serde_json::json!(render::get_form(key, &read));
                let fields = all.as_object_mut().expect("a read is rendered as an object");
                fields.retain(|name, _| !["answered", "needed", "source"].contains(&name.as_str()));
                fields.extend(is_short.then(|| ("short".to_owned(), true.into())));
                all
            })
        }
        Some(data_type) => wrong_type(key, data_type).response(),
    };
    set_etag(response.headers_mut(), version);
    set_short(response.headers_mut(), is_short);
    response
}

/// Renders the values of a key. `as_json` is called only if the response needs it.
fn values_response<T: Serialize>(
    key: &Key,
    form: Form,
    read: &GetResponse,
    as_json: impl FnOnce() -> T,
) -> FullResponse {
    let count = read.values.len() + usize::from(read.omitted);
    let problem = (count != 1).then(|| match count {
        0 => no_value(key, read.source),
        _ => conflict(key, count, read),
    });
    let mut response = match (&problem, form) {
        (None, Form::Raw | Form::Either) if read.omitted == 0 => {
            let (dot, value) = &read.values[0];
            let bytes = value.bytes.clone();
            let mut response = respond(StatusCode::OK, OCTET_STREAM, bytes);
            // A browser must not interpret a value as a web page of this node.
            set(response.headers_mut(), "x-content-type-options", "nosniff");
            set(response.headers_mut(), "accept-ranges", "none");
            // hyper leaves the length 0 out of the answer to a HEAD.
            if value.bytes.is_empty() {
                set(response.headers_mut(), "content-length", 0);
            }
            set(response.headers_mut(), "ringdove-dot", dot);
            set(response.headers_mut(), "ringdove-writer", &value.meta.writer);
            set(response.headers_mut(), "ringdove-written-at", words::time(value.meta.stamp));
            response
        }
        // Without the context of a 404, the first write of a key would replace a concurrent one.
        (Some(problem), _) if count == 0 || form == Form::Raw => problem
            .with_body(json_line(&ErrorWithValues { error: problem.form(), read: as_json() })),
        _ => json(json_line(&as_json())),
    };
    let headers = response.headers_mut();
    if let Some(at) = read.expires_at() {
        set(headers, "ringdove-expires-at", words::time(at));
    }
    set(headers, "vary", "accept");
    set_context(headers, &read.context);
    response
}

/// Renders the list of keys with siblings. Headers say whether the list is complete.
pub(crate) fn siblings(list: &SiblingList) -> FullResponse {
    let mut response = json(render::siblings_json(list));
    set(response.headers_mut(), "ringdove-more", list.more);
    if !list.missing.is_empty() {
        set(response.headers_mut(), "ringdove-missing", list.missing.join(","));
    }
    response
}

/// Takes the bounds of a list, if it is to be sorted.
pub(crate) fn key_bounds(query: &mut Query) -> Result<Option<KeyBounds>, Problem> {
    let start = query.key("start");
    let end = query.key("end");
    let is_sorted = query.switch("sorted")? || start.is_some() || end.is_some();
    Ok(is_sorted.then(|| KeyBounds::new(start.unwrap_or_default(), end.unwrap_or_default())))
}

/// Builds the question that lists a bucket's keys.
pub(crate) fn keys(bucket: String, mut query: Query) -> Result<KeyQuery, Problem> {
    let question = KeyQuery {
        bucket: Some(bucket),
        prefix: query.key("prefix").unwrap_or_default(),
        after: query.take("after").unwrap_or_default(),
        limit: query.number("limit", DEFAULT_KEYS_LIMIT)?.max(1),
        for_deletion: false,
        patience_ms: query.patience()?,
    };
    query.end()?;
    Ok(question)
}

/// Takes the terms on which a list reads the values of its keys, if it is to have them.
pub(crate) fn listed_values(
    query: &mut Query,
    available: bool,
) -> Result<Option<Consistency>, Problem> {
    if !query.switch("values")? {
        return Ok(None);
    }
    Ok(Some(Consistency { available, ..query.reading()? }))
}

/// Renders a page of a list, with the `reads` of its first keys.
pub(crate) fn key_page(page: &TypedKeyPage, reads: Option<&[Box<RawValue>]>) -> FullResponse {
    let mut response = json(render::key_page_json(page, reads));
    set_short(response.headers_mut(), !page.missing.is_empty());
    response
}

/// The question for the next page of a list that has fewer keys than its client asked for. `None`
/// if the list has ended or is long enough.
pub(crate) fn next_page(asked: &KeyQuery, list: &TypedKeyPage) -> Option<KeyQuery> {
    let count = u32::try_from(list.keys.len()).unwrap_or(u32::MAX);
    let limit = asked.limit.min(MAX_KEYS_PER_RESPONSE).saturating_sub(count);
    let bytes: usize = list.keys.iter().map(|line| line.info.key.len()).sum();
    if limit == 0 || bytes >= MAX_KEY_BYTES_PER_RESPONSE || list.next.is_empty() {
        return None;
    }
    Some(KeyQuery { after: list.next.clone(), limit, ..asked.clone() })
}

/// An error with the result of the read that caused it.
#[derive(Serialize)]
struct ErrorWithValues<'a, T: Serialize> {
    error: ProblemJson<'a>,
    #[serde(flatten)]
    read: T,
}

fn source(source: Source) -> &'static str {
    match source {
        Source::Owners => "owners",
        Source::Hints => "hints",
        Source::Recovering => "recovering",
    }
}

/// The error for a key without a value.
fn no_value(key: &Key, source: Source) -> Problem {
    let hint = match source {
        Source::Owners => "PUT a value with this ringdove-context",
        Source::Hints | Source::Recovering => {
            "read it again later: its replicas are down or catching up, and may have one"
        }
    };
    let message = format!("{key} has no value");
    let problem = Problem::new(StatusCode::NOT_FOUND, "not_found", message, hint);
    Problem { retryable: source != Source::Owners, ..problem }
}

/// The error for a key with several values where one was expected.
fn conflict(key: &Key, count: usize, read: &GetResponse) -> Problem {
    let expires = read.values.iter().any(|(_, value)| value.meta.expires_at().is_some());
    let ttl = match (read.expires_at(), expires) {
        (Some(_), _) => " and this ringdove-expires-at; without it the result never expires",
        (None, true) => "; some of them expire, but the result only if you send ringdove-ttl",
        (None, false) => "",
    };
    Problem::new(
        StatusCode::CONFLICT,
        "conflict",
        format!("{key} has {count} conflicting values; all of them are kept"),
        format!("merge them, and PUT the result with this ringdove-context{ttl}"),
    )
}

#[cfg(test)]
mod tests {
    use hyper::header::HeaderValue;
    use ringdove_protocol::wire::{KeyInfo, KeyPage};

    use super::*;

    #[test]
    fn a_list_goes_on_until_it_is_full() {
        let asked = |text| keys("b".to_owned(), Query::of(Some(text)).unwrap()).unwrap();
        let page = |count: usize, key: &[u8], next: &str| {
            let line = KeyInfo { bucket: "b".to_owned(), key: key.to_vec(), siblings: 1 };
            let (keys, next) = (vec![line; count], next.to_owned());
            TypedKeyPage::of_plain(KeyPage { keys, next, missing: vec![] })
        };
        let next_page = |text, page| next_page(&asked(text), &page);
        assert_eq!(next_page("limit=5", page(3, b"k", "77")), Some(asked("limit=2&after=77")));
        assert_eq!(next_page("limit=0", page(0, b"k", "77")), Some(asked("limit=1&after=77")));
        assert_eq!(next_page("limit=5", page(5, b"k", "77")), None, "it is full");
        assert_eq!(next_page("limit=5", page(3, b"k", "")), None, "there are no more");
        assert_eq!(next_page("limit=4294967295", page(10_000, b"k", "77")), None);
        assert_eq!(next_page("limit=5000", page(300, &[b'k'; 4096], "77")), None);
    }

    #[test]
    fn values_come_in_the_form_that_the_client_takes() {
        let form = |accept| {
            let accept = (ACCEPT, HeaderValue::from_static(accept));
            Form::of(&[accept].into_iter().collect())
        };
        assert_eq!(form("*/*"), Form::Raw);
        assert_eq!(form("application/json"), Form::Json);
        assert_eq!(form("application/octet-stream;q=1, Application/JSON"), Form::Either);
        assert_eq!(Form::of(&HeaderMap::new()), Form::Raw);
        for (accept, expected) in [
            ("application/json, text/plain, */*", Form::Json),
            ("application/json;q=0", Form::Raw),
            ("application/json ; Q=0.000, */*", Form::Raw),
            ("application/json, application/octet-stream;q=0", Form::Json),
            ("application/octet-stream;q=0, */*", Form::Json),
            ("application/json, application/octet-stream;q=0.5", Form::Json),
            ("application/json;q=0.5, application/*", Form::Either),
            ("text/html, *; q=.2, */*; q=.2", Form::Raw),
            (r#"text/plain;note="a\",application/json,b""#, Form::Raw),
            (r#"application/json;note=";q=0""#, Form::Json),
        ] {
            assert_eq!(form(accept), expected, "{accept}");
        }
    }
}
