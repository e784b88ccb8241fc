//! Writes of one key: their parameters, and their outcomes.
//!
//! Invariant: a write whose outcome is unknown is reported as unknown. Not here: the body of a PUT,
//! which is read only after the rest of the request has been validated, and conditions
//! (`conditional`).

use std::hash::Hasher;

use bytes::Bytes;
use hyper::{HeaderMap, Method};
use ringdove_client::PutResponse;
use ringdove_protocol::key::Key;
use ringdove_protocol::wire::{Basis, NAME_BYTES_MAX, Outcome, Put, PutReply, Request, Ttl, Write};
use siphasher::sip128::{Hasher128, SipHasher24};

use super::headers::{
    self, CONTEXT, EXPIRES_AT, FLOOR, IDEMPOTENCY_AGE, IDEMPOTENCY_KEY, TTL, WRITER, set,
    set_context, set_short,
};
use super::problem::Problem;
use super::query::Query;
use super::{FullResponse, json};
use crate::render;
use crate::render::words::{self, parse_ttl};

/// The writer's name if the client has none.
const WRITER_UNNAMED: &str = "http";
/// The code of the error for a deadline that has passed.
pub(super) const EXPIRED: &str = "expired";
/// The header's value if the context is too long for it. This is valid base64, but too short for a context.
const CONTEXT_IN_BODY: &str = "body";
/// The most bytes of an idempotency key.
const IDEMPOTENCY_KEY_BYTES_MAX: usize = 255;

/// Builds the write or delete of a key from the query and the headers, still without its value.
pub(crate) fn put(key: Key, mut query: Query, headers: &HeaderMap) -> Result<Write, Problem> {
    headers::check_known(headers)?;
    if headers.contains_key(FLOOR) {
        let message = "a write takes no ringdove-floor; nothing was written";
        return Err(Problem::invalid(
            message,
            "to replace what you read, send it as ringdove-context",
        ));
    }
    let context = headers::base64(headers, &CONTEXT)?;
    let basis = basis(context, query.switch("blind")?)?;
    let operation = headers::text(headers, &IDEMPOTENCY_KEY)?;
    let operation = operation.map(|text| operation_of(&text)).transpose()?;
    let chosen = query.writing()?;
    let put = Put {
        key,
        value: None,
        basis,
        level: chosen.sent_level(),
        strict: chosen.strict,
        operation: operation.unwrap_or_else(rand::random),
        again: operation.is_some(),
        writer: writer(headers)?,
        timeout_ms: query.timeout()?,
        forwarded: false,
    };
    query.end()?;
    let age_ms = headers::text(headers, &IDEMPOTENCY_AGE)?.map(|text| text.parse()).transpose();
    let write = with_age(put, age_ms.map_err(|_| invalid_age())?)?.with_options(chosen.options());
    with_ttl_text(write, headers::text(headers, &TTL)?)
}

/// Takes the context of a write from the first line of its body, if the header says that it is there.
/// Returns the rest of the body.
pub(crate) fn take_context(
    write: &mut Write,
    headers: &HeaderMap,
    mut body: Bytes,
) -> Result<Bytes, Problem> {
    if headers.get(CONTEXT).is_some_and(|it| it == CONTEXT_IN_BODY) {
        let line =
            body.split_to(body.iter().position(|it| *it == b'\n').map_or(body.len(), |at| at + 1));
        write.put.basis = Basis::Context(headers::context(line.trim_ascii())?.into());
    }
    Ok(body)
}

/// A write with the stated age of its first attempt. A request that states 0 is that attempt itself, and
/// needs no lookup. Any other request with an idempotency key may be a retry.
pub(super) fn with_age(put: Put, age_ms: Option<u64>) -> Result<Write, Problem> {
    match age_ms {
        Some(_) if !put.again => Err(invalid_age()),
        Some(0) => Ok(Write::from(Put { again: false, ..put })),
        _ => Ok(Write { age_ms, ..Write::from(put) }),
    }
}

fn invalid_age() -> Problem {
    Problem::invalid(
        "the age of a retry must be a whole number, and needs an idempotency key; nothing was written",
        "send the key of the first attempt, and the milliseconds since that was sent",
    )
}

/// The write with the TTL that a header or a field names, if there is one.
pub(super) fn with_ttl_text(write: Write, ttl: Option<String>) -> Result<Write, Problem> {
    let Some(text) = ttl else { return Ok(write) };
    with_ttl(write, Ttl::of_ms(ttl_ms(&text)?))
}

/// The time at which the value of a write is to expire, in milliseconds since 1970, if the client
/// names one.
pub(crate) fn expiry(method: &Method, headers: &HeaderMap) -> Result<Option<u64>, Problem> {
    let (has_ttl, at) = (headers.contains_key(TTL), headers::text(headers, &EXPIRES_AT)?);
    if method == Method::DELETE && (has_ttl || at.is_some()) {
        return Err(Problem::invalid(
            "a delete takes effect at once, so it takes no TTL; nothing was deleted",
            "to have a value expire, PUT it with ringdove-ttl",
        ));
    }
    let Some(text) = at else { return Ok(None) };
    if has_ttl {
        let message = "the write has ringdove-ttl and ringdove-expires-at; nothing was written";
        return Err(Problem::invalid(message, "leave out one of the two"));
    }
    deadline("ringdove-expires-at", &text).map(Some)
}

/// Whether a request has a header with a TTL or a deadline.
pub(super) fn names_expiry(headers: &HeaderMap) -> bool {
    headers.contains_key(TTL) || headers.contains_key(EXPIRES_AT)
}

/// Parses the time in a header or field with this name, to milliseconds since 1970.
pub(super) fn deadline(name: &str, text: &str) -> Result<u64, Problem> {
    // `parse_time` saturates, so the largest value means an overflow.
    words::parse_time(text).filter(|at_ms| *at_ms < u64::MAX).ok_or_else(|| {
        Problem::invalid(
            format!("{name} {text:?} is not a time; nothing was written"),
            "write it as in an answer: 2030-01-31T12:00:00.000Z",
        )
    })
}

/// The write with its [`expiry`].
pub(crate) fn with_expiry(write: Write, at_ms: Option<u64>, now_ms: u64) -> Result<Write, Problem> {
    let Some(at_ms) = at_ms else { return Ok(write) };
    with_ttl(write, Ttl::until(check_future(at_ms, now_ms)?, now_ms))
}

/// Refuses a deadline that has passed.
fn check_future(at_ms: u64, now_ms: u64) -> Result<u64, Problem> {
    if at_ms > now_ms {
        return Ok(at_ms);
    }
    Err(Problem::new(
        hyper::StatusCode::BAD_REQUEST,
        EXPIRED,
        format!("the value expired at {}; nothing was written", words::time(at_ms)),
        "send a later ringdove-expires-at, or DELETE the key",
    ))
}

fn with_ttl(write: Write, ttl: Ttl) -> Result<Write, Problem> {
    let write = write.with_ttl(ttl);
    write.check().map_err(invalid_ttl)?;
    Ok(write)
}

pub(super) fn ttl_ms(text: &str) -> Result<u64, Problem> {
    let ttl = parse_ttl(text).map_err(invalid_ttl)?;
    Ok(u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX))
}

fn invalid_ttl(why: impl std::fmt::Display) -> Problem {
    Problem::invalid(format!("invalid TTL: {why}; nothing was written"), "correct it")
}

/// The TTL that the headers of a batch give to each put without a TTL of its own.
#[derive(Debug, Clone)]
pub(crate) struct BatchTtl(Option<String>);

impl BatchTtl {
    /// Reads the TTL, and refuses the headers that can only belong to one key.
    pub(crate) fn of(headers: &HeaderMap) -> Result<Self, Problem> {
        let fields = [
            (CONTEXT, "context"),
            (FLOOR, "floor"),
            (IDEMPOTENCY_KEY, "idempotency_key"),
            (IDEMPOTENCY_AGE, "idempotency_age_ms"),
            (EXPIRES_AT, "expires_at"),
        ];
        if let Some((name, field)) = fields.iter().find(|(name, _)| headers.contains_key(name)) {
            return Err(Problem::invalid(
                format!("a batch takes no header {name}, which is for one key; nothing was done"),
                format!("give each line the field `{field}`"),
            ));
        }
        let ttl = headers::text(headers, &TTL)?;
        ttl.as_deref().map(ttl_ms).transpose()?;
        Ok(BatchTtl(ttl))
    }

    /// Applies the batch's TTL to a line's request, if that is a put without a TTL of its own.
    pub(crate) fn apply(&self, message: Request) -> Result<Request, Problem> {
        match message {
            Request::Put(write) if write.put.value.is_some() && write.ttl.is_none() => {
                with_ttl_text(write, self.0.clone()).map(Request::Put)
            }
            Request::Put(_)
            | Request::Get(_)
            | Request::Question(_)
            | Request::Cluster(_)
            | Request::Operation(_) => Ok(message),
        }
    }
}

/// Which values a write replaces: those of its context, none (blind), or all (overwrite).
pub(super) fn basis(context: Option<Vec<u8>>, blind: bool) -> Result<Basis, Problem> {
    match (context, blind) {
        (Some(_), true) => Err(Problem::invalid(
            "a blind write replaces nothing, so it takes no context; nothing was written",
            "leave out one of the two",
        )),
        (Some(context), false) => Ok(Basis::Context(context.into())),
        (None, true) => Ok(Basis::Blind),
        (None, false) => Ok(Basis::Overwrite),
    }
}

/// The client's name for itself.
pub(crate) fn writer(headers: &HeaderMap) -> Result<String, Problem> {
    let writer = headers::text(headers, &WRITER)?.unwrap_or_else(|| WRITER_UNNAMED.to_owned());
    if writer.is_empty() || writer.len() > NAME_BYTES_MAX || writer.contains(char::is_control) {
        let message = format!(
            "ringdove-writer needs 1 to {NAME_BYTES_MAX} bytes, without control characters; nothing was done"
        );
        return Err(Problem::invalid(message, "correct the name, or leave it out"));
    }
    Ok(writer)
}

/// The operation ID for an idempotency key. A key of 32 hexadecimal digits is the ID itself, in the
/// form that responses show. Any other key is hashed.
pub(super) fn operation_of(text: &str) -> Result<u128, Problem> {
    if text.is_empty() || text.len() > IDEMPOTENCY_KEY_BYTES_MAX {
        let message = format!(
            "an idempotency key has 1 to {IDEMPOTENCY_KEY_BYTES_MAX} bytes; nothing was done"
        );
        return Err(Problem::invalid(message, "use a UUID"));
    }
    if text.len() == 32
        && let Ok(operation) = u128::from_str_radix(text, 16)
    {
        return Ok(operation);
    }
    let mut hasher = SipHasher24::new();
    hasher.write(text.as_bytes());
    Ok(hasher.finish128().as_u128())
}

/// Adds when a value that was written expires, if it does. A TTL such as `30M` is easily mistyped.
pub(crate) fn with_deadline(mut response: FullResponse, expires_at: Option<u64>) -> FullResponse {
    if let Some(at) = expires_at {
        set(response.headers_mut(), "ringdove-expires-at", render::words::time(at));
    }
    response
}

/// What must be remembered of a write in order to render its response.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WriteSummary {
    operation: u128,
    repeatable: bool,
    has_value: bool,
    ttl_ms: Option<u64>,
}

impl WriteSummary {
    /// Summarises a write before it is sent.
    pub(crate) fn of(Write { put, ttl, .. }: &Write) -> Self {
        let repeatable = put.basis != Basis::Overwrite;
        let (has_value, ttl_ms) = (put.value.is_some(), ttl.map(|ttl| ttl.ms));
        WriteSummary { operation: put.operation, repeatable, has_value, ttl_ms }
    }

    /// The summary of a change of a TTL, which has no operation ID and is safe to repeat.
    pub(super) fn of_renewal() -> Self {
        WriteSummary { operation: 0, repeatable: true, has_value: false, ttl_ms: None }
    }

    /// The result of the write.
    pub(super) fn done(self, reply: PutReply) -> PutResponse {
        (reply, self.operation).into()
    }

    /// The error when the node stopped before it could report the outcome.
    pub(crate) fn node_stopped(self) -> Problem {
        self.unknown(
            "the node stopped before it could answer; the write may have happened".to_owned(),
        )
    }

    /// The error when too few replicas acknowledged the write in time.
    pub(super) fn timed_out(self, reply: &PutReply) -> Problem {
        self.unknown(format!("{}; it may have happened", reply.why_unknown()))
    }

    fn unknown(self, message: String) -> Problem {
        outcome_unknown(self.operation, self.repeatable, message)
    }

    /// Renders the reply to a write.
    pub(crate) fn answer(self, reply: PutReply) -> FullResponse {
        let mut response = match reply.outcome {
            Outcome::Ok => json(render::put_json(&self.done(reply.clone()), None)),
            Outcome::Unknown => self.timed_out(&reply).response(),
        };
        let headers = response.headers_mut();
        set_context(headers, &reply.context);
        if let Some(dot) = reply.dot {
            set(headers, "ringdove-dot", dot);
        }
        set(headers, "ringdove-answered", reply.owners);
        set(headers, "ringdove-fallbacks", reply.fallbacks);
        set(headers, "ringdove-needed", reply.needed);
        set_short(headers, reply.is_short());
        set(headers, "ringdove-siblings", reply.siblings);
        // A write does not inherit the TTL of the values that it replaces, so the answer says what
        // it has.
        if self.has_value {
            let ttl = self.ttl_ms.map_or_else(|| "none".to_owned(), |ms| format!("{ms}ms"));
            set(headers, "ringdove-ttl", ttl);
        }
        response
    }
}

/// The error when the node's shard did not answer a write at all.
pub(crate) fn stalled(operation: u128, repeatable: bool) -> Problem {
    let message = "a thread of this node does not answer, perhaps because its disk hangs; the write may \
                   yet happen";
    outcome_unknown(operation, repeatable, message.to_owned())
}

fn outcome_unknown(operation: u128, repeatable: bool, message: String) -> Problem {
    let hint = match repeatable {
        true if operation == 0 => "read the key, or repeat the request".to_owned(),
        true => format!(
            "read the key, or repeat the request with the header idempotency-key: {operation:032x}"
        ),
        false => "read the key; repeating it may replace values written since".to_owned(),
    };
    let problem = Problem::unknown("outcome_unknown", message, hint);
    Problem { retryable: repeatable, ..problem }
}

#[cfg(test)]
mod tests {
    use hyper::header::{HeaderName, HeaderValue};

    use super::*;

    fn headers(all: &[(&'static str, &'static str)]) -> HeaderMap {
        let header = |(name, value): &(&'static str, &'static str)| {
            (HeaderName::from_static(name), HeaderValue::from_static(value))
        };
        let mut map = HeaderMap::new();
        for (name, value) in all.iter().map(header) {
            map.append(name, value);
        }
        map
    }

    fn write(query: &str, all: &[(&'static str, &'static str)]) -> Result<Write, Problem> {
        let key = Key::new("b", b"k").unwrap();
        put(key, Query::of(Some(query)).unwrap(), &headers(all))
    }

    #[test]
    fn a_write_replaces_what_its_context_says() {
        assert_eq!(write("", &[]).unwrap().put.basis, Basis::Overwrite);
        assert_eq!(write("blind", &[]).unwrap().put.basis, Basis::Blind);
        let context = write("", &[("ringdove-context", "AQL_")]).unwrap().put.basis;
        assert_eq!(context, Basis::Context(vec![1, 2, 255].into()));
        for wrong in [
            [("ringdove-context", "no base64!")].as_slice(),
            &[("ringdove-context", "")],
            &[("ringdove-context", "AQL_"), ("ringdove-context", "AQL_")],
            &[("ringdove-contxt", "AQL_")],
            &[("ringdove-floor", "AQL_")],
        ] {
            assert!(write("", wrong).is_err(), "{wrong:?}");
        }
        assert!(write("blind", &[("ringdove-context", "AQL_")]).is_err());
    }

    #[test]
    fn an_idempotency_key_names_the_write() {
        let one = |text| write("", &[("idempotency-key", text)]).unwrap().put;
        assert_eq!(one("000000000000000000000000000000ff").operation, 255);
        let (first, second) = (one("order 7"), one("order 7"));
        assert!(first.again && first.operation == second.operation);
        assert_ne!(first.operation, one("order 8").operation);
        assert!(!write("", &[]).unwrap().put.again);
        let aged = |text| write("", &[("idempotency-key", "a"), ("idempotency-age-ms", text)]);
        assert_eq!(aged("1500").unwrap().age_ms, Some(1_500));
        assert!(aged("0").is_ok_and(|it| it.age_ms.is_none() && !it.put.again));
        assert!(aged("1.5s").is_err() && write("", &[("idempotency-age-ms", "1")]).is_err());
    }

    #[test]
    fn an_unknown_outcome_is_no_success_and_says_how_to_repeat_the_write() {
        let reply = PutReply {
            outcome: Outcome::Unknown,
            dot: None,
            context: Vec::new().into(),
            owners: 1,
            fallbacks: 0,
            needed: 2,
            siblings: 0,
        };
        let told = |query| {
            let named = write(query, &[("idempotency-key", "000000000000000000000000000000ff")]);
            let response = WriteSummary::of(&named.unwrap()).answer(reply.clone());
            assert_eq!(response.status(), 504);
            assert_eq!(response.headers()["ringdove-answered"], "1");
            serde_json::from_slice::<serde_json::Value>(response.body()).unwrap()["error"].clone()
        };
        let (blind, overwrite) = (told("blind"), told(""));
        assert_eq!((&blind["partly_written"], &blind["retryable"]), (&true.into(), &true.into()));
        assert!(
            blind["hint"]
                .as_str()
                .unwrap()
                .ends_with("idempotency-key: 000000000000000000000000000000ff")
        );
        // Retrying an overwrite may replace values that were written since.
        assert_eq!(overwrite["retryable"], false);
    }

    #[test]
    fn a_writer_has_a_name_in_any_language() {
        assert_eq!(write("", &[]).unwrap().put.writer, "http");
        let named = write("", &[("ringdove-writer", "J%C3%B6rg")]);
        assert_eq!(named.unwrap().put.writer, "J\u{f6}rg");
    }

    #[test]
    fn a_value_has_a_ttl_if_a_header_says_so() {
        let ttl =
            |text| write("", &[("ringdove-ttl", text)]).map(|write| write.ttl.map(|ttl| ttl.ms));
        assert_eq!(ttl("90s"), Ok(Some(90_000)));
        assert_eq!(write("", &[]).map(|write| write.ttl.map(|ttl| ttl.ms)), Ok(None));
        assert!(ttl("0s").is_err() && ttl("soon").is_err());
    }
}
