//! The HTTP front without its sockets: requests become messages, and replies become responses.
//!
//! ```text
//! head ─▶ guard ─▶ route ─▶ reads, writes, lines, changes ─▶ Message ══ the node ══▶ reply ─▶ the same ─▶ Response
//! ```
//!
//! | file | holds |
//! |---|---|
//! | `guard` | which web pages may ask: none but the node's own |
//! | `route` | paths and methods |
//! | `content` | which bodies are taken: whole ones, without a coding |
//! | `negotiation` | the forms that a reader accepts, and its preconditions |
//! | `query`, `headers`, `percent` | parameters, each given at most once |
//! | `reads`, `writes` | requests for one key |
//! | `lines` | the same in a batch, a line for each |
//! | `changes` | plans and changes of the ring |
//! | `problem` | the one form of all errors |
//! | `exposition` | the text format of Prometheus |
//! | `openapi` | the description of all this |
//!
//! Invariant: an unknown parameter is an error, because a mistyped context would replace other values than the client
//! meant. Nothing here waits. Not here: sockets and limits of time (`server`), and the JSON of answers (`show`).

pub(crate) mod batch_lines;
pub(crate) mod changes;
pub(crate) mod content;
pub(crate) mod exposition;
pub(crate) mod guard;
pub(crate) mod headers;
pub(crate) mod negotiation;
pub(crate) mod openapi;
pub(crate) mod percent;
pub(crate) mod problem;
pub(crate) mod query;
pub(crate) mod reads;
pub(crate) mod route;
pub(crate) mod writes;

use bytes::Bytes;
use hyper::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue};
use hyper::{Response, StatusCode};

/// A response with all of its body.
pub(crate) type FullResponse = Response<Bytes>;

/// A response of this content type. No cache may keep it, because the next read may have another answer.
pub(crate) fn respond(
    status: StatusCode,
    content: &'static str,
    body: impl Into<Bytes>,
) -> FullResponse {
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content));
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

/// A successful answer in JSON.
pub(crate) fn json(body: impl Into<Bytes>) -> FullResponse {
    respond(StatusCode::OK, "application/json", body)
}

/// A successful answer in plain text.
pub(crate) fn text(body: impl Into<Bytes>) -> FullResponse {
    respond(StatusCode::OK, "text/plain; charset=utf-8", body)
}
