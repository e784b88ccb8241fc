//! The HTTP front without its sockets: HTTP requests become the node's requests, and its replies
//! become HTTP responses.
//!
//! ```text
//! head ─▶ guard ─▶ route ─▶ reads, writes, batch_lines, … ─▶ the node ─▶ response
//! ```
//!
//! | file | holds |
//! |---|---|
//! | `guard` | protection against requests from foreign web pages |
//! | `route` | paths and methods |
//! | `content` | which bodies are accepted: whole ones, without a coding |
//! | `negotiation` | content negotiation, and the statuses 304 and 412 of reads |
//! | `preconditions` | entity tags, `if-match` and `if-none-match` |
//! | `query`, `headers`, `percent` | parameters, each given at most once |
//! | `reads`, `writes` | requests for one key |
//! | `conditional` | writes with a condition |
//! | `leases` | acquiring, renewing, releasing and inspecting a lease |
//! | `long_poll` | reads that wait for a change of their key |
//! | `feed` | the feed of changes, as JSON pages and as server-sent events |
//! | `renewals` | changes of a key's TTL |
//! | `typed` | counters, maps, sets and sorted sets |
//! | `history` | the versions of a key, its past, reverts and purges |
//! | `batch_lines` | requests in a batch, one per line |
//! | `ring_changes` | plans and changes of the ring |
//! | `policies` | changes of bucket policies |
//! | `console` | the files of the browser console |
//! | `problem` | the common form of all errors |
//! | `exposition` | the text format of Prometheus |
//! | `openapi` | the OpenAPI description of the front |
//!
//! Invariant: an unknown parameter is an error, because a write with a mistyped context would
//! replace other values than the client meant. Nothing here waits. Not here: sockets and timeouts
//! (`server`), and the JSON of answers (`render`).

pub(crate) mod batch_lines;
pub(crate) mod cluster_id;
pub(crate) mod conditional;
pub(crate) mod console;
pub(crate) mod content;
pub(crate) mod exposition;
pub(crate) mod feed;
pub(crate) mod guard;
pub(crate) mod headers;
pub(crate) mod history;
pub(crate) mod leases;
pub(crate) mod long_poll;
pub(crate) mod negotiation;
pub(crate) mod openapi;
pub(crate) mod patches;
pub(crate) mod percent;
pub(crate) mod policies;
pub(crate) mod preconditions;
pub(crate) mod problem;
pub(crate) mod query;
pub(crate) mod reads;
pub(crate) mod renewals;
pub(crate) mod ring_changes;
pub(crate) mod route;
pub(crate) mod transactions;
pub(crate) mod typed;
pub(crate) mod writes;

use bytes::Bytes;
use hyper::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue};
use hyper::{Response, StatusCode};

/// A response with all of its body.
pub(crate) type FullResponse = Response<Bytes>;

/// A response with this content type. No cache may store it, because the next read may have another
/// result.
pub(crate) fn respond(
    status: StatusCode,
    content: &'static str,
    body: impl Into<Bytes>,
) -> FullResponse {
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    // The answer to a read has about this many, and the map would grow twice for them.
    response.headers_mut().reserve(16);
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
