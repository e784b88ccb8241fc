//! Headers of requests and responses.
//!
//! Invariant: a single-valued header is refused if it appears twice, because a proxy in front may
//! have used the other value.

use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HeaderName, HeaderValue};
use hyper::{HeaderMap, StatusCode};
use ringdove_protocol::causality::plain_context;

use super::percent;
use super::problem::Problem;

/// The causal context. In a write it covers the values to replace, and in a response the values
/// that were shown.
pub(super) const CONTEXT: HeaderName = HeaderName::from_static("ringdove-context");
/// A causal context that the result of a read must include.
pub(super) const FLOOR: HeaderName = HeaderName::from_static("ringdove-floor");
/// The client's name for itself.
pub(super) const WRITER: HeaderName = HeaderName::from_static("ringdove-writer");
/// The TTL of the written value.
pub(super) const TTL: HeaderName = HeaderName::from_static("ringdove-ttl");
/// When the value of a write, or of an answer, expires.
pub(super) const EXPIRES_AT: HeaderName = HeaderName::from_static("ringdove-expires-at");
/// The fencing number of a lease.
pub(super) const FENCE: HeaderName = HeaderName::from_static("ringdove-fence");
/// Identifies a write, and is the same in every retry.
pub(super) const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
pub(super) const IDEMPOTENCY_AGE: HeaderName = HeaderName::from_static("idempotency-age-ms");

/// The longest context of a document in a header. Proxies refuse heads of more than about 8 KB.
const CONTEXT_CHARS_MAX: usize = 4 << 10;

/// The `ringdove-` headers that a request may have, unless it is one for a lease.
const KNOWN: [HeaderName; 5] = [CONTEXT, EXPIRES_AT, FLOOR, TTL, WRITER];

/// Refuses an unknown `ringdove-` header. If a mistyped context were ignored, a write would replace
/// other values than the client means to.
pub(super) fn check_known(headers: &HeaderMap) -> Result<(), Problem> {
    match first_unknown(headers, &KNOWN) {
        Some(name) if *name == FENCE => Err(Problem::invalid(
            "only requests for a lease take ringdove-fence; nothing was done",
            "use /v1/lease/BUCKET/KEY; to protect a write of a key, send its etag in if-match",
        )),
        Some(name) => Err(Problem::invalid(
            format!("unknown header {name}; nothing was done"),
            "send ringdove-context, ringdove-floor, ringdove-ttl, ringdove-expires-at or ringdove-writer",
        )),
        None => Ok(()),
    }
}

/// The first `ringdove-` header that is not among `known`.
pub(super) fn first_unknown<'a>(
    headers: &'a HeaderMap,
    known: &[HeaderName],
) -> Option<&'a HeaderName> {
    headers.keys().find(|name| name.as_str().starts_with("ringdove-") && !known.contains(name))
}

/// The value of a header that may appear only once.
pub(super) fn one<'a>(
    headers: &'a HeaderMap,
    name: &HeaderName,
) -> Result<Option<&'a HeaderValue>, Problem> {
    let mut all = headers.get_all(name).iter();
    match (all.next(), all.next()) {
        (first, None) => Ok(first),
        (_, Some(_)) => Err(Problem::invalid(
            format!("the header {name} came twice; nothing was done"),
            "send it once",
        )),
    }
}

/// The elements of a comma-separated list, from all lines of a header, in lower case. Empty
/// elements are left out.
pub(super) fn elements(headers: &HeaderMap, name: &HeaderName) -> Vec<String> {
    let mut all = Vec::new();
    for value in headers.get_all(name) {
        // Bytes that are not text must not hide the rest of their line.
        let line = String::from_utf8_lossy(value.as_bytes()).to_ascii_lowercase();
        let elements = split_unquoted(&line, ',').filter(|element| !element.is_empty());
        all.extend(elements.map(str::to_owned));
    }
    all
}

/// Splits a text at the separators that are outside of quoted strings, and trims the parts.
pub(super) fn split_unquoted(text: &str, separator: char) -> impl Iterator<Item = &str> {
    let (mut quoted, mut escaped) = (false, false);
    let separates = move |c: char| {
        let is_literal = std::mem::take(&mut escaped);
        escaped = quoted && !is_literal && c == '\\';
        quoted ^= !is_literal && c == '"';
        c == separator && !quoted
    };
    text.split(separates).map(str::trim)
}

/// A media type or coding without the parameters behind it.
pub(super) fn without_parameters(element: &str) -> &str {
    element.split(';').next().unwrap_or_default().trim()
}

/// The token in the header `authorization`.
pub(crate) fn bearer(headers: &HeaderMap) -> Result<Option<&str>, Problem> {
    let Some(given) = one(headers, &AUTHORIZATION)? else { return Ok(None) };
    let given = given.to_str().ok().and_then(|given| given.split_once(' '));
    match given.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer")) {
        Some((_, token)) => Ok(Some(token.trim())),
        None => {
            Err(Problem::unauthorized("the header authorization has no token; nothing was done"))
        }
    }
}

/// Refuses a body whose content type is not one of `types`.
///
/// A page of another site can send these types only after a CORS preflight, which this node
/// refuses. So this protects the node even where a browser leaves out `origin`.
pub(crate) fn check_type(headers: &HeaderMap, types: &[&str]) -> Result<(), Problem> {
    let given = one(headers, &CONTENT_TYPE)?.and_then(|value| value.to_str().ok());
    let given = without_parameters(given.unwrap_or_default());
    if types.iter().any(|known| known.eq_ignore_ascii_case(given)) {
        return Ok(());
    }
    Err(Problem::new(
        StatusCode::UNSUPPORTED_MEDIA_TYPE,
        "unsupported_media_type",
        format!("a body of the type {given:?} is not taken here; nothing was done"),
        format!("send the header content-type: {}", types[0]),
    ))
}

/// The text in a header, in which characters other than visible ASCII may be percent-encoded.
pub(super) fn text(headers: &HeaderMap, name: &HeaderName) -> Result<Option<String>, Problem> {
    let Some(value) = one(headers, name)? else { return Ok(None) };
    let decoded = percent::decode(value.as_bytes()).and_then(|bytes| String::from_utf8(bytes).ok());
    decoded.map(Some).ok_or_else(|| {
        Problem::invalid(format!("the header {name} is not text"), "percent-encode it as UTF-8")
    })
}

/// The bytes of a header whose value is base64url.
pub(super) fn base64(headers: &HeaderMap, name: &HeaderName) -> Result<Option<Vec<u8>>, Problem> {
    let Some(value) = one(headers, name)? else { return Ok(None) };
    context(value.as_bytes()).map(Some)
}

/// Decodes a causal context from the base64url in which responses carry it.
pub(super) fn context(text: &[u8]) -> Result<Vec<u8>, Problem> {
    match data_encoding::BASE64URL_NOPAD.decode(text) {
        Ok(bytes) if !bytes.is_empty() => Ok(bytes),
        Ok(_) | Err(_) => Err(Problem::invalid(
            "the context is not one that a node gave out; nothing was done",
            "send the whole ringdove-context of an answer",
        )),
    }
}

/// Marks the answer to a request that fell short of its level.
pub(super) fn set_short(headers: &mut HeaderMap, is_short: bool) {
    if is_short {
        set(headers, "ringdove-short", true);
    }
}

/// Adds the context of an answer to its response, if it has one. That of a large document is left
/// without the document's places, and a write refuses it.
pub(super) fn set_context(headers: &mut HeaderMap, context: &[u8]) {
    let fits = data_encoding::BASE64URL_NOPAD.encode_len(context.len()) <= CONTEXT_CHARS_MAX;
    let context = if fits { context } else { plain_context(context) };
    if !context.is_empty() {
        set(headers, "ringdove-context", data_encoding::BASE64URL_NOPAD.encode(context));
    }
}

/// Adds a header to a response. Text is percent-encoded where it is not visible ASCII.
pub(super) fn set(headers: &mut HeaderMap, name: &'static str, value: impl ToString) {
    let mut value = value.to_string();
    if !value.bytes().all(percent::is_plain) {
        value = percent::encode(value.as_bytes());
    }
    let value = HeaderValue::try_from(value).expect("percent-encoded text is visible ASCII");
    headers.insert(HeaderName::from_static(name), value);
}
