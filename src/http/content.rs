//! Checks that the body of a request is the whole content, without any coding.
//!
//! A node decodes only the chunked transfer coding, and has no partial writes. Ignoring a header
//! that asks for more would store compressed bytes, or part of a value, in place of the value.
//!
//! Invariant: a request is refused before its body is read, except for its trailers. Not here:
//! where a body ends (hyper).

use hyper::header::{
    CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, EXPECT, HeaderName,
    TRANSFER_ENCODING,
};
use hyper::http::request::Parts;
use hyper::{HeaderMap, Method, StatusCode, Version};
use ringdove_io::text::NotText;

use super::headers::{self, elements};
use super::problem::{Problem, UNSUPPORTED_ENCODING};

/// MIME's header for base64 and the like. HTTP does not use it, but some MIME libraries send it.
const CONTENT_TRANSFER_ENCODING: HeaderName = HeaderName::from_static("content-transfer-encoding");
/// The media types of bodies that consist of ranges.
const RANGE_TYPES: [&str; 4] = [
    "multipart/byteranges",
    "multipart/x-byteranges",
    "message/byterange",
    "application/byteranges",
];

/// Refuses a request whose body is partial or coded, or whose expectation cannot be met.
pub(crate) fn check(head: &Parts) -> Result<(), Problem> {
    check_transfer_coding(&head.headers)?;
    check_expectation(&head.headers)?;
    if !matches!(head.method, Method::PUT | Method::POST | Method::PATCH) {
        return Ok(());
    }
    // Such a client may mean to end the body by closing the connection. hyper takes the body to be
    // empty.
    if head.version == Version::HTTP_10 && !head.headers.contains_key(CONTENT_LENGTH) {
        return Err(Problem::new(
            StatusCode::LENGTH_REQUIRED,
            "length_required",
            "in HTTP/1.0 a body needs a length; nothing was done",
            "send the header content-length",
        ));
    }
    check_whole(&head.headers)?;
    check_content_coding(&head.headers)
}

/// Refuses trailers that, as headers, would have changed the meaning of the request.
pub(crate) fn check_trailers(trailers: &HeaderMap) -> Result<(), Problem> {
    let matters = |name: &&HeaderName| {
        [CONTENT_RANGE, CONTENT_ENCODING, headers::IDEMPOTENCY_KEY].contains(name)
            || ["ringdove-", "if-"].iter().any(|prefix| name.as_str().starts_with(prefix))
    };
    match trailers.keys().find(matters) {
        Some(name) => Err(Problem::invalid(
            format!("{name} came as a trailer, after the body, where it cannot take effect"),
            "send it as a header",
        )),
        None => Ok(()),
    }
}

/// Whether the client sends its body only after `100 Continue`, which does not exist in HTTP/1.0.
pub(crate) fn waits_for_continue(head: &Parts) -> bool {
    head.version == Version::HTTP_11 && head.headers.get_all(EXPECT).iter().any(is_continue)
}

/// The error for a body that should be JSON, and is not text.
pub(super) fn not_text(why: &NotText, effect: &str) -> Problem {
    Problem::invalid(format!("the body cannot be read: {why}; {effect}"), why.advice(None))
}

fn is_continue(value: &hyper::header::HeaderValue) -> bool {
    value.as_bytes().eq_ignore_ascii_case(b"100-continue")
}

fn check_expectation(headers: &HeaderMap) -> Result<(), Problem> {
    // Whole values are compared, because hyper answers no other form with `100 Continue`.
    match headers.get_all(EXPECT).iter().find(|value| !value.is_empty() && !is_continue(value)) {
        Some(value) => Err(Problem::new(
            StatusCode::EXPECTATION_FAILED,
            "expectation_failed",
            format!("the expectation {value:?} is not supported; nothing was done"),
            "send expect: 100-continue, or leave the header out",
        )),
        None => Ok(()),
    }
}

/// Refuses every transfer coding but a single `chunked`. hyper looks only at the last coding, and
/// removes one layer of chunks.
fn check_transfer_coding(headers: &HeaderMap) -> Result<(), Problem> {
    let mut codings = elements(headers, &TRANSFER_ENCODING);
    codings.retain(|coding| coding != "identity");
    let hint = "send the body as it is, with content-length or transfer-encoding: chunked";
    if let Some(coding) = codings.iter().find(|coding| *coding != "chunked") {
        return Err(Problem::new(
            StatusCode::NOT_IMPLEMENTED,
            "unsupported_transfer_coding",
            format!("the transfer coding {coding:?} is not supported; nothing was done"),
            hint,
        ));
    }
    if codings.len() > 1 {
        return Err(Problem::invalid("the body is chunked more than once; nothing was done", hint));
    }
    Ok(())
}

fn check_whole(headers: &HeaderMap) -> Result<(), Problem> {
    let is_ranges = |media: &String| RANGE_TYPES.contains(&headers::without_parameters(media));
    let sign = if headers.contains_key(CONTENT_RANGE) {
        "content-range"
    } else if elements(headers, &CONTENT_TYPE).iter().any(is_ranges) {
        "a content-type for byte ranges"
    } else {
        return Ok(());
    };
    Err(Problem::new(
        StatusCode::BAD_REQUEST,
        "partial_body",
        format!("the request has {sign}, but only whole bodies are taken; nothing was done"),
        "send the whole body from its first byte, without that header",
    ))
}

fn check_content_coding(headers: &HeaderMap) -> Result<(), Problem> {
    let uncoded = ["identity", "binary", "8bit", "7bit"];
    for (name, uncoded) in
        [(CONTENT_ENCODING, &uncoded[..1]), (CONTENT_TRANSFER_ENCODING, &uncoded)]
    {
        let codings = elements(headers, &name);
        if let Some(coding) = codings.iter().find(|coding| !uncoded.contains(&coding.as_str())) {
            return Err(Problem::new(
                StatusCode::UNSUPPORTED_MEDIA_TYPE,
                UNSUPPORTED_ENCODING,
                format!("the {name} {coding:?} is not supported; nothing was done"),
                "send the decoded body; to store coded bytes as the value, leave the header out",
            ));
        }
    }
    Ok(())
}
