//! Entry points to private parsers, for `tools/fuzz`.

use std::net::SocketAddr;

use hyper::Method;
use hyper::header::{
    ACCEPT, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, IF_MATCH, IF_NONE_MATCH,
};
use ringdove_io::security::{HostCertificate, Secrets, token_in};
use ringdove_protocol::key::Key;
use ringdove_protocol::wire::{ChangeQuery, Condition, Operation, Version};

use crate::http::negotiation::Preferences;
use crate::http::preconditions::{Preconditions, Verdict};
use crate::http::query::Query;
use crate::http::route::Route;
use crate::http::typed::{reads, writes};
use crate::http::{feed, leases};

/// The error messages from parsing `file` as a certificate with its key, as secrets, and as a
/// token.
pub fn credential_refusals(file: &[u8]) -> Vec<String> {
    let mut refusals =
        Vec::from_iter(HostCertificate::parse(file, file).err().map(|why| why.to_string()));
    if let Ok(text) = ringdove_io::text::decode(file) {
        refusals.extend(Secrets::parse("secret".as_ref(), &text).err().map(|why| why.to_string()));
        refusals.extend(token_in(&text).err());
    }
    refusals
}

/// The key that an HTTP path names, as [`Key::as_bytes`]. `None` if it
/// names none.
pub fn key_of_path(path: &str) -> Option<Vec<u8>> {
    match Route::of(path).ok()? {
        Route::Key(key) => Some(key.as_bytes().to_vec()),
        _ => None,
    }
}

/// The operation for a GET of a counter or a collection, or with a body for a POST. `None` if the
/// request is refused, or is about something else.
pub fn typed_operation(target: &str, body: Option<&[u8]>) -> Option<Operation> {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let query = Query::of(Some(query)).ok()?;
    let json = HeaderValue::from_static("application/json");
    let headers = HeaderMap::from_iter([(CONTENT_TYPE, json)]);
    let method = if body.is_some() { Method::POST } else { Method::GET };
    let route = Route::of(path).ok().filter(|route| route.allows_method(&method))?;
    let request = match (route, body) {
        (Route::Typed(shape, key), Some(body)) => {
            writes::head(shape, key, query, &headers).and_then(|head| head.with_body(body))
        }
        (Route::Typed(shape, key), None) => reads::request(Some(shape), key, query, &headers),
        (Route::Type(key), None) => reads::request(None, key, query, &headers),
        _ => return None,
    };
    request.ok()?.operation_after(0)
}

/// Percent-encodes bytes for use in a path.
pub fn percent_encoded(bytes: &[u8]) -> String {
    crate::http::percent::encode(bytes)
}

/// The query parameters of a request, by name. `None` if they are refused.
pub fn parameters(query: &str) -> Option<Vec<(String, String)>> {
    Query::of(Some(query)).ok().map(Query::into_all)
}

/// A text file as UTF-8, decoded in pieces of this many bytes. `None` if it is refused.
pub fn decoded_text(bytes: &[u8], piece_bytes: usize) -> Option<Vec<u8>> {
    let (mut decoder, mut text) = (ringdove_io::text::Decoder::default(), Vec::new());
    bytes.chunks(piece_bytes).try_for_each(|piece| decoder.push(piece, false, &mut text)).ok()?;
    decoder.push(&[], true, &mut text).ok().map(|()| text)
}

/// The lines of a text with line ends of any kind, read through a buffer of this many bytes.
pub fn lines_of_text(text: &[u8], buffer_bytes: usize) -> Vec<Vec<u8>> {
    let mut source = std::io::BufReader::with_capacity(buffer_bytes, text);
    let mut lines = ringdove_io::text::Lines::new(ringdove_io::text::LineEnds::Any);
    std::iter::from_fn(|| lines.read(&mut source, usize::MAX).ok().flatten()).collect()
}

/// Parses an `expires_at` into milliseconds since 1970, and formats them again as an export does.
pub fn expiry_time(text: &str) -> Option<(u64, String)> {
    crate::render::words::parse_time(text).map(|time| (time, crate::render::words::time(time)))
}

/// Whether a PUT with these headers has a whole body without a coding, and the weight that they
/// give to a media type. Pairs that are not valid headers are left out, because hyper does not pass
/// them on.
pub fn read_headers(headers: &[(&str, &[u8])], media: &str) -> (bool, Option<f32>) {
    let (mut head, ()) = hyper::Request::new(()).into_parts();
    head.method = Method::PUT;
    for (name, value) in headers {
        if let (Ok(name), Ok(value)) = (HeaderName::try_from(*name), (*value).try_into()) {
            head.headers.append(name, value);
        }
    }
    let weight = Preferences::of(&head.headers, &ACCEPT).media_type(media);
    (crate::http::content::check(&head).is_ok(), weight)
}

/// The condition of a write with these values of `if-match` and `if-none-match`, and whether a read
/// with them is answered in full for a key of this version. `None` if they are refused.
pub fn precondition(
    values: [Option<&[u8]>; 2],
    version: Version,
) -> Option<(Option<Condition>, bool)> {
    let mut headers = HeaderMap::new();
    for (name, value) in [IF_MATCH, IF_NONE_MATCH].into_iter().zip(values) {
        if let Some(value) = value {
            headers.insert(name, value.try_into().ok()?);
        }
    }
    let preconditions = Preconditions::of(&headers).ok()?;
    let is_met = preconditions.verdict(Some(version)) == Verdict::Met;
    Some((preconditions.into_condition(), is_met))
}

/// The operation that renews a lease, with this value as its `ringdove-fence` and this one as its
/// `ringdove-ttl`. `None` if they are refused.
pub fn lease_renewal(fence: &[u8], ttl: &[u8]) -> Option<Operation> {
    let mut headers = HeaderMap::new();
    headers.insert("ringdove-fence", fence.try_into().ok()?);
    headers.insert("ringdove-ttl", ttl.try_into().ok()?);
    let key = Key::new("b", b"k").ok()?;
    leases::operation(key, &Method::PUT, Query::default(), &headers).ok().map(|(it, _)| it)
}

/// The query for the feed of a request with these parameters and this `last-event-id`. `None` if
/// it is refused.
pub fn feed_query(parameters: &str, last_event_id: &[u8]) -> Option<ChangeQuery> {
    let headers = HeaderMap::from_iter([(feed::LAST_EVENT_ID, last_event_id.try_into().ok()?)]);
    feed::query(None, Query::of(Some(parameters)).ok()?, &headers).ok()
}

/// The TTL that a text such as `1h 30m` stands for. `None` if it is refused.
pub fn ttl(text: &str) -> Option<std::time::Duration> {
    crate::render::words::parse_ttl(text).ok()
}

/// The memory limit of a process, where `read` gives the text of the kernel's files.
pub fn cgroup_memory_limit(read: &dyn Fn(&std::path::Path) -> Option<String>) -> Option<u64> {
    crate::server::cgroup_memory_limit(read)
}

/// The user who owns the socket from `from` to `to`, according to a table like `/proc/net/tcp`.
pub fn socket_owner(table: &str, from: SocketAddr, to: SocketAddr) -> Option<u32> {
    crate::server::socket_owner_in(table, from, to)
}

/// The number of connections in a part of an answer of `sock_diag(7)`. `None` if it is refused.
pub fn socket_report_count(answer: &[u8]) -> Option<usize> {
    let mut reports = Vec::new();
    crate::server::parse_socket_reports(answer, &mut reports).ok().map(|_| reports.len())
}
