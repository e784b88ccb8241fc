//! Reads of one key: their parameters, and the forms of their answers.
//!
//! Invariant: one value is sent as its bytes, several only to clients that take JSON; others get an error that lists them.

use hyper::header::ACCEPT;
use hyper::{HeaderMap, StatusCode};
use serde::Serialize;

use super::headers::{self, CONTEXT, FLOOR, set, set_context};
use super::negotiation::Preferences;
use super::problem::{Problem, ProblemJson};
use super::query::Query;
use super::{Whole, json, respond};
use crate::client::GetResponse;
use crate::key::Key;
use crate::render::{self, json_line, words};
use crate::wire::{Get, GetReply, KeyPage, Question, SiblingList, Source};

/// The media type of a value.
const BYTES: &str = "application/octet-stream";
/// How many keys are listed if the client names no number.
const KEYS: u32 = 1_000;
/// A list with so many keys, or so many bytes of keys, is long enough whatever its client asks for.
const ENOUGH_KEYS: u32 = 10_000;
const ENOUGH_BYTES: usize = 1 << 20;

/// The forms in which a client takes the values of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    /// The bytes of one value.
    Raw,
    /// The bytes of one value, or several as JSON.
    Either,
    /// JSON, whatever there is.
    Json,
}

impl Form {
    /// The forms that the header `accept` prefers. A wildcard alone does not ask for JSON, because a client that expects
    /// bytes would take it for the value.
    pub(crate) fn of(headers: &HeaderMap) -> Self {
        let accepted = Preferences::of(headers, &ACCEPT);
        let bytes = accepted.media_type(BYTES);
        if bytes == Some(0.0) {
            return Form::Json;
        }
        let Some(json) = accepted.named("application/json").filter(|weight| *weight > 0.0) else {
            return Form::Raw;
        };
        // At equal weights a named type wins over a wildcard.
        let is_named = accepted.named(BYTES).is_some();
        match bytes {
            Some(bytes) if bytes > json || bytes == json && is_named => Form::Either,
            _ => Form::Json,
        }
    }
}

/// The read of a key.
pub(crate) fn get(key: Key, mut query: Query, headers: &HeaderMap) -> Result<Get, Problem> {
    headers::check_known(headers)?;
    if headers.contains_key(CONTEXT) {
        let message = "a read replaces nothing, so it takes no ringdove-context";
        return Err(Problem::invalid(
            message,
            "to see at least that state, send it as ringdove-floor",
        ));
    }
    let floor = headers::base64(headers, &FLOOR)?.unwrap_or_default().into();
    let (level, timeout_ms) = (query.level("r")?, query.timeout()?);
    query.end()?;
    Ok(Get { key, floor, level, timeout_ms, forwarded: false })
}

/// The answer to a read.
pub(crate) fn got(key: &Key, form: Form, reply: GetReply) -> Whole {
    let got = GetResponse::from(reply);
    let count = got.values.len() + usize::from(got.omitted);
    let problem = (count != 1).then(|| match count {
        0 => no_value(key, got.source),
        _ => conflict(key, count, &got),
    });
    let mut response = match (&problem, form) {
        (None, Form::Raw | Form::Either) if got.omitted == 0 => {
            let (dot, value) = &got.values[0];
            let bytes = value.bytes.clone();
            let mut response = respond(StatusCode::OK, BYTES, bytes);
            // A browser must not take a value for a page of this node.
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
        (Some(problem), _) if count == 0 => problem.response(),
        (Some(problem), Form::Raw) => {
            let got = render::get_form(key, &got);
            problem.with_body(json_line(&Listed { error: problem.form(), got }))
        }
        _ => json(render::get_json(key, &got)),
    };
    let headers = response.headers_mut();
    if let Some(at) = last_expiry(&got) {
        set(headers, "ringdove-expires-at", words::time(at));
    }
    set(headers, "vary", "accept");
    set_context(headers, &got.context);
    set(headers, "ringdove-answered", got.answered);
    set(headers, "ringdove-needed", got.needed);
    set(headers, "ringdove-source", source(got.source));
    response
}

/// The list of keys with conflicting values. Headers say whether it has all of them.
pub(crate) fn siblings(list: &SiblingList) -> Whole {
    let mut response = json(render::siblings_json(list));
    set(response.headers_mut(), "ringdove-more", list.more);
    if !list.missing.is_empty() {
        set(response.headers_mut(), "ringdove-missing", list.missing.join(","));
    }
    response
}

/// The list of a bucket's keys that a client asks for.
pub(crate) fn keys(bucket: String, mut query: Query) -> Result<Question, Problem> {
    let question = Question::Keys {
        bucket: Some(bucket),
        prefix: query.take("prefix").unwrap_or_default().into_bytes(),
        after: query.take("after").unwrap_or_default(),
        limit: query.number("limit", KEYS)?.max(1),
    };
    query.end()?;
    Ok(question)
}

/// The question for the rest of a list that has fewer keys than its client asked for; `None` if it is complete or long
/// enough.
pub(crate) fn rest(asked: &Question, list: &KeyPage) -> Option<Question> {
    let Question::Keys { bucket, prefix, limit, .. } = asked else { return None };
    let count = u32::try_from(list.keys.len()).unwrap_or(u32::MAX);
    let limit = (*limit).min(ENOUGH_KEYS).saturating_sub(count);
    let bytes: usize = list.keys.iter().map(|line| line.key.len()).sum();
    if limit == 0 || bytes >= ENOUGH_BYTES || list.next.is_empty() {
        return None;
    }
    let (bucket, prefix, after) = (bucket.clone(), prefix.clone(), list.next.clone());
    Some(Question::Keys { bucket, prefix, after, limit })
}

/// An error with the values that caused it.
#[derive(Serialize)]
struct Listed<'a, T: Serialize> {
    error: ProblemJson<'a>,
    #[serde(flatten)]
    got: T,
}

fn source(source: Source) -> &'static str {
    match source {
        Source::Owners => "owners",
        Source::Hints => "hints",
        Source::Recovering => "recovering",
    }
}

/// When the last of the values expires. `None` if one of them stays, or may stay.
fn last_expiry(got: &GetResponse) -> Option<u64> {
    let all: Option<Vec<u64>> =
        got.values.iter().map(|(_, value)| value.meta.expires_at()).collect();
    all.filter(|_| got.omitted == 0)?.into_iter().max()
}

/// The error for a key without a value.
fn no_value(key: &Key, source: Source) -> Problem {
    let hint = match source {
        Source::Owners => "write it with PUT",
        Source::Hints | Source::Recovering => {
            "read it again later: its replicas are down or catching up, and may have one"
        }
    };
    let message = format!("{key} has no value");
    let problem = Problem::new(StatusCode::NOT_FOUND, "not_found", message, hint);
    Problem { retryable: source != Source::Owners, ..problem }
}

/// The error for a key with several values where one was expected.
fn conflict(key: &Key, count: usize, got: &GetResponse) -> Problem {
    let expires = got.values.iter().any(|(_, value)| value.meta.expires_at().is_some());
    let ttl = match (last_expiry(got), expires) {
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

    use super::*;
    use crate::wire::KeyInfo;

    #[test]
    fn a_list_goes_on_until_it_is_full() {
        let asked = |text| keys("b".to_owned(), Query::of(Some(text)).unwrap()).unwrap();
        let page = |count: usize, key: &[u8], next: &str| {
            let line = KeyInfo { bucket: "b".to_owned(), key: key.to_vec(), siblings: 1 };
            KeyPage { keys: vec![line; count], next: next.to_owned(), missing: vec![] }
        };
        let rest = |text, page| rest(&asked(text), &page);
        assert_eq!(rest("limit=5", page(3, b"k", "77")), Some(asked("limit=2&after=77")));
        assert_eq!(rest("limit=0", page(0, b"k", "77")), Some(asked("limit=1&after=77")));
        assert_eq!(rest("limit=5", page(5, b"k", "77")), None, "it is full");
        assert_eq!(rest("limit=5", page(3, b"k", "")), None, "there are no more");
        assert_eq!(rest("limit=4294967295", page(10_000, b"k", "77")), None);
        assert_eq!(rest("limit=5000", page(300, &[b'k'; 4096], "77")), None);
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
