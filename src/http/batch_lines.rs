//! The lines of a batch: each is one request in JSON, and gets one line in the response.
//!
//! Invariant: an invalid line has no effect and does not stop the others. Not here: the order of
//! the lines, and how many are in flight.

use ringdove_io::text::{self, Decoder};
use ringdove_protocol::key::{Key, VALUE_BYTES_MAX};
use ringdove_protocol::wire::{Consistency, Get, Level, Outcome, Put, Request, Response};
use serde::Deserialize;

use super::content::not_text;
use super::headers;
use super::preconditions::check_unconditional;
use super::problem::Problem;
use super::query::Query;
use super::writes::{
    EXPIRED, WriteSummary, basis, deadline, operation_of, with_age, with_expiry, with_ttl_text,
    writer,
};
use crate::render::{get_json, put_json};

/// The parameters that all lines of a batch share.
#[derive(Debug, Clone)]
pub(crate) struct BatchParameters {
    bucket: String,
    read: Option<Level>,
    /// The level of writes, and the options of all lines.
    write: Consistency,
    timeout_ms: u32,
    writer: String,
}

impl BatchParameters {
    /// Reads the parameters from a batch request's query and headers.
    pub(crate) fn of(
        bucket: String,
        mut query: Query,
        headers: &hyper::HeaderMap,
    ) -> Result<Self, Problem> {
        headers::check_known(headers)?;
        check_unconditional(headers)?;
        let parameters = BatchParameters {
            bucket,
            read: query.level("r")?,
            write: query.writing()?,
            timeout_ms: query.timeout()?,
            writer: writer(headers)?,
        };
        query.end()?;
        Ok(parameters)
    }

    /// How long each request may take, in milliseconds.
    pub(crate) fn timeout_ms(&self) -> u32 {
        self.timeout_ms
    }
}

/// Decodes the body of a batch as it arrives, in any supported encoding and with any line ends.
#[derive(Default)]
pub(crate) struct BatchText(Decoder);

impl BatchText {
    /// Decodes the next piece into UTF-8 in which every line ends in LF, including the final line
    /// of the `last` piece. The result may have empty lines.
    pub(crate) fn decode(&mut self, piece: &[u8], last: bool) -> Result<Vec<u8>, Problem> {
        let mut text = Vec::new();
        let decoded = self.0.push(piece, last, &mut text);
        decoded.map_err(|why| not_text(&why, "the batch ends here"))?;
        // Every CR is a line end, because JSON escapes a CR inside a string.
        text.iter_mut().filter(|byte| **byte == b'\r').for_each(|byte| *byte = b'\n');
        text.extend(last.then_some(b'\n'));
        Ok(text)
    }
}

/// A line as clients write it.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    op: Op,
    key: Option<String>,
    key_base64: Option<String>,
    value: Option<String>,
    value_base64: Option<String>,
    context: Option<String>,
    floor: Option<String>,
    #[serde(default)]
    blind: bool,
    idempotency_key: Option<String>,
    idempotency_age_ms: Option<u64>,
    ttl: Option<String>,
    expires_at: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Op {
    Get,
    Put,
    Delete,
}

/// What must be remembered of a line's request in order to render its answer.
#[derive(Debug, Clone)]
pub(crate) enum LineRequest {
    /// The read of a key.
    Read(Key),
    /// A write.
    Write(WriteSummary),
}

/// Parses the request in a line.
pub(crate) fn request(
    line: &[u8],
    parameters: &BatchParameters,
    now_ms: u64,
) -> Result<(Request, LineRequest), Problem> {
    let line = text::checked(line, 1).map_err(|_| {
        Problem::invalid(
            "this line is not UTF-8 text, and may be Latin-1, UTF-16 or compressed; it had no effect",
            "send uncompressed UTF-8, and other bytes as `value_base64`",
        )
    })?;
    // Files that were joined with `cat` have a byte order mark where each of them began.
    let line: Line =
        serde_json::from_str(line.trim_start_matches('\u{feff}')).map_err(|error| {
            Problem::invalid(
                format!("this line is invalid: {error}"),
                r#"write {"op":"get","key":"k"}"#,
            )
        })?;
    let key = bytes("key", line.key, line.key_base64)?;
    let key = key.ok_or_else(|| Problem::invalid("this line has no key", "add `key`"))?;
    let key = Key::new(&parameters.bucket, &key)?;
    let value = bytes("value", line.value, line.value_base64)?;
    let expires = line.ttl.is_some() || line.expires_at.is_some();
    let misplaced = match line.op {
        Op::Get => value.is_some() || line.context.is_some() || line.blind || expires,
        Op::Put => value.is_none() || line.floor.is_some(),
        Op::Delete => value.is_some() || line.floor.is_some() || line.blind || expires,
    };
    if misplaced {
        return Err(Problem::invalid(
            "this line lacks a field, or has one that its `op` does not take; it had no effect",
            "a put needs `value`; `floor` is for get, `blind`, `ttl` and `expires_at` for put, `context` for put and delete",
        ));
    }
    if line.ttl.is_some() && line.expires_at.is_some() {
        let message = "this line has `ttl` and `expires_at`; it had no effect";
        return Err(Problem::invalid(message, "leave out one of the two"));
    }
    let decode_context =
        |text: Option<String>| text.map(|text| headers::context(text.as_bytes())).transpose();
    if line.op == Op::Get {
        let floor = decode_context(line.floor)?.unwrap_or_default().into();
        let chosen = Consistency { level: parameters.read, ..parameters.write };
        let (level, timeout_ms) = (chosen.sent_level(), parameters.timeout_ms);
        let get = Get { key: key.clone(), floor, level, timeout_ms, forwarded: false };
        return Ok((Request::from(get).with_options(chosen.options()), LineRequest::Read(key)));
    }
    if value.as_ref().is_some_and(|value| value.len() > VALUE_BYTES_MAX) {
        let message =
            format!("the value has more than {VALUE_BYTES_MAX} bytes; it was not written");
        return Err(Problem::invalid(message, "split it into parts with a key each"));
    }
    let operation = line.idempotency_key.map(|text| operation_of(&text)).transpose()?;
    let put = Put {
        key,
        value: value.map(Into::into),
        basis: basis(decode_context(line.context)?, line.blind)?,
        level: parameters.write.sent_level(),
        strict: parameters.write.strict,
        operation: operation.unwrap_or_else(rand::random),
        again: operation.is_some(),
        writer: parameters.writer.clone(),
        timeout_ms: parameters.timeout_ms,
        forwarded: false,
    };
    let at_ms = line.expires_at.map(|text| deadline("`expires_at`", &text)).transpose()?;
    let write = with_age(put, line.idempotency_age_ms)?.with_options(parameters.write.options());
    let write =
        with_expiry(with_ttl_text(write, line.ttl)?, at_ms, now_ms).map_err(
            |problem| match problem.code {
                EXPIRED => Problem {
                    hint: "send a later `expires_at`, or delete the key".into(),
                    ..problem
                },
                _ => problem,
            },
        )?;
    let asked = LineRequest::Write(WriteSummary::of(&write));
    Ok((Request::Put(write), asked))
}

/// The bytes of the field `name`, which is given as text, or in base64 as `{name}_base64`.
fn bytes(
    name: &str,
    text: Option<String>,
    base64: Option<String>,
) -> Result<Option<Vec<u8>>, Problem> {
    match (text, base64) {
        (Some(_), Some(_)) => Err(Problem::invalid(
            format!("this line has `{name}` and `{name}_base64`; it had no effect"),
            "leave out one of the two",
        )),
        (Some(text), None) => Ok(Some(text.into_bytes())),
        (None, Some(text)) => {
            data_encoding::BASE64.decode(text.as_bytes()).map(Some).map_err(|error| {
                Problem::invalid(format!("invalid `{name}_base64`: {error}"), "use standard base64")
            })
        }
        (None, None) => Ok(None),
    }
}

/// Renders the answer line. `reply` is `None` if the node stopped before it could answer.
pub(crate) fn result(asked: &LineRequest, reply: Option<Response>) -> String {
    let problem = match (asked, reply) {
        (LineRequest::Read(key), Some(Response::GetReply(reply))) => {
            return get_json(key, &reply.into());
        }
        (LineRequest::Write(summary), Some(Response::PutReply(reply))) => match reply.outcome {
            Outcome::Ok => return put_json(&summary.done(reply), None),
            Outcome::Unknown => summary.timed_out(&reply),
        },
        (_, Some(Response::Failure(failure))) => failure.into(),
        (LineRequest::Write(summary), _) => summary.node_stopped(),
        (LineRequest::Read(_), None) => Problem::stopping(),
        (LineRequest::Read(_), Some(_)) => Problem::wrong_answer(),
    };
    problem.document()
}

#[cfg(test)]
mod tests {
    use ringdove_protocol::wire::{Basis, Ttl, Write};

    use super::*;

    fn read(line: &str) -> Result<Request, Problem> {
        let parameters =
            BatchParameters::of("b".to_owned(), Query::default(), &hyper::HeaderMap::new())
                .unwrap();
        request(line.as_bytes(), &parameters, 1_000).map(|(message, _)| message)
    }

    #[test]
    fn a_line_with_an_idempotency_key_may_state_its_age() {
        let line = |fields| read(&format!(r#"{{"op":"put","key":"k","value":"v",{fields}}}"#));
        let Ok(Request::Put(write)) = line(r#""idempotency_key":"a","idempotency_age_ms":1500"#)
        else {
            panic!("a write")
        };
        assert_eq!((write.put.again, write.age_ms), (true, Some(1_500)));
        assert!(line(r#""idempotency_age_ms":1500"#).is_err());
    }

    #[test]
    fn a_line_is_a_request() {
        let Ok(Request::Get(ringdove_protocol::wire::Read { get, .. })) =
            read(r#"{"op":"get","key":"k","floor":"AQL_"}"#)
        else {
            panic!("a read");
        };
        assert_eq!((get.key.key(), get.floor.as_ref()), (&b"k"[..], &[1, 2, 255][..]));
        let line = r#"{"op":"put","key_base64":"/w==","value":"v\n","context":"AQL_"}"#;
        let Ok(Request::Put(Write { put, .. })) = read(line) else { panic!("a write") };
        assert_eq!((put.key.key(), put.value.as_deref()), (&[255][..], Some(&b"v\n"[..])));
        assert_eq!(put.basis, Basis::Context(vec![1, 2, 255].into()));
        let Ok(Request::Put(Write { put, .. })) = read(r#"{"op":"delete","key":"k"}"#) else {
            panic!("a delete")
        };
        assert_eq!((put.value, put.basis), (None, Basis::Overwrite));
    }

    #[test]
    fn a_put_may_have_a_deadline() {
        let put = |more: &str| read(&format!(r#"{{"op":"put","key":"k","value":"v",{more}}}"#));
        let Ok(Request::Put(write)) = put(r#""expires_at":"1970-01-01T00:00:05Z""#) else {
            panic!("a write")
        };
        assert_eq!(write.ttl, Some(Ttl::until(5_000, 1_000)));
        for (more, code) in [
            (r#""expires_at":"1970-01-01T00:00:01Z""#, "expired"),
            (r#""expires_at":"soon""#, "invalid"),
            (r#""expires_at":"2999-01-01T00:00:00Z","ttl":"1h""#, "invalid"),
        ] {
            assert_eq!(put(more).unwrap_err().code, code, "{more}");
        }
        assert!(read(r#"{"op":"delete","key":"k","expires_at":"2999-01-01T00:00:00Z"}"#).is_err());
    }

    #[test]
    fn a_wrong_line_says_what_is_wrong() {
        for (line, why) in [
            ("", "invalid"),
            ("[]", "invalid"),
            (r#"{"op":"take","key":"k"}"#, "take"),
            (r#"{"op":"get"}"#, "no key"),
            (r#"{"op":"get","key":""}"#, "empty"),
            (r#"{"op":"put","key":"k"}"#, "lacks a field"),
            (r#"{"op":"put","key":"k","vallue":"v"}"#, "vallue"),
            (r#"{"op":"put","key":"k","key":"l","value":"v"}"#, "duplicate"),
            (r#"{"op":"put","key":"k","value":"v","value_base64":""}"#, "value_base64"),
            (r#"{"op":"get","key":"k","context":"AQL_"}"#, "does not take"),
        ] {
            let problem = read(line).unwrap_err();
            assert!(problem.message.contains(why), "{line}: {problem:?}");
        }
    }
}
