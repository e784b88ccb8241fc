//! What the commands that write one key share: taking the value from the command line, sending the
//! write, and reporting its outcome.

use std::ffi::OsStr;
use std::io::Read;
use std::time::Duration;

use bytes::Bytes;
use ringdove_client::{NotStable, PutRequest, PutResponse, RequestError};
use ringdove_protocol::key::{Key, VALUE_BYTES_MAX};
use ringdove_protocol::shell;
use ringdove_protocol::wire::{Consistency, Level, Outcome, Source};

use crate::cli::args::{Common, Format};
use crate::cli::connection::{Client, key_error, request_timeout};
use crate::cli::error::{CliError, explained};
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::render::{self, key_command};
use crate::cli::words::{self, count};

/// Sends a write, waits until every replica has it if that was requested, and reports the outcome.
pub(crate) async fn write(
    key: &Key,
    request: PutRequest<'_, RequestError>,
    wait: Option<Duration>,
    output: &mut Output,
    verb: &str,
) -> Result<PutResponse, CliError> {
    report(key, send(request, wait).await, wait, output, verb)
}

/// The same without the report.
pub(crate) async fn send(
    request: PutRequest<'_, RequestError>,
    wait: Option<Duration>,
) -> Result<PutResponse, RequestError> {
    match wait {
        Some(at_most) => request.until_stable(at_most).send().await,
        None => request.send().await,
    }
}

/// Reports the outcome of a write.
pub(crate) fn report(
    key: &Key,
    ended: Result<PutResponse, RequestError>,
    wait: Option<Duration>,
    output: &mut Output,
    verb: &str,
) -> Result<PutResponse, CliError> {
    let done = match ended {
        Ok(done) => done,
        Err(error) => {
            if output.format == Format::Json {
                match &error {
                    RequestError::Unknown(unknown) => output.print(match &unknown.reply {
                        Some(reply) => render::put_json(reply, None),
                        None => render::put_json(&unknown_outcome(unknown.operation), None),
                    }),
                    RequestError::NotStable(unstable) => {
                        output.print(render::versioned_put_json(&unstable.done, Some(false)));
                    }
                    _ => {}
                }
            }
            if let RequestError::NotStable(unstable) = &error {
                return Err(not_stable(key, unstable, verb));
            }
            let mut failure = key_error(key, error);
            if failure.exit == Exit::Conflict && !key.is_serial() {
                failure.next = format!("resolve them:\n{}", key_command("siblings show", key, ""));
            }
            return Err(failure);
        }
    };
    match output.format {
        Format::Json => output.print(render::versioned_put_json(&done, wait.map(|_| true))),
        Format::Table => {
            let text = format!("{} {verb}: {}\n", output.paint.good("ok"), acks(&done));
            output.print(text);
            note_short(done.is_short() && wait.is_none(), output);
            if wait.is_some() {
                output.print(format!("{} stable: every replica has it\n", output.paint.good("ok")));
            }
        }
    }
    Ok(done)
}

/// Notes that a write fell short of its level, if it did.
pub(crate) fn note_short(is_short: bool, output: &mut Output) {
    if is_short && output.format == Format::Table {
        output.note(
            "the write fell short of its level; other replicas get it once they are reachable",
        );
    }
}

/// Notes that the key has conflicting values after a write.
pub(crate) fn note_conflict(key: &Key, done: &PutResponse, output: &mut Output) {
    // The siblings of a document usually merge.
    if done.siblings > 1 && !key.is_document() && output.format == Format::Table {
        let explain = output.advice.complete(&key_command("explain", key, ""));
        output.note(&format!("{key} has {} conflicting values now: {explain}", done.siblings));
    }
}

/// Whether a key exists; `None` if a quick read cannot tell. It only serves a note, which must not
/// hold up the write or fail it.
pub(crate) async fn exists(
    common: &Common,
    client: &Client,
    key: &Key,
    terms: Consistency,
) -> Option<bool> {
    match client.get(key).consistency(terms).timeout(request_timeout(common) / 5).await {
        Ok(got) if got.is_missing() => {
            (!got.is_short() && got.source == Source::Owners).then_some(false)
        }
        Ok(_) => Some(true),
        Err(_) => None,
    }
}

/// Notes which bucket a write has used, if a key of another bucket is shown with the same name.
pub(crate) async fn note_lookalike(
    common: &Common,
    client: &Client,
    key: &Key,
    output: &mut Output,
) {
    let terms = Consistency { level: Some(Level::One), ..Consistency::default() };
    if let Some((other, hint)) = render::lookalike(key).zip(render::bucket_hint(key))
        && exists(common, client, &other, terms).await == Some(true)
    {
        output.note(&hint);
    }
}

/// The error for a write that succeeded at its level, but did not reach every replica in time.
fn not_stable(key: &Key, unstable: &NotStable, verb: &str) -> CliError {
    let NotStable { done, after, lacking, why } = unstable;
    let wait = words::format_duration(*after);
    let what = match lacking.as_slice() {
        [] => format!(
            "{key} is {verb}, but after {wait} some replicas still lack older writes: {why}"
        ),
        names => format!(
            "{key} is {verb}, but after {wait} not every replica has it: no confirmation from {}",
            words::list(names)
        ),
    };
    let context = data_encoding::BASE64URL_NOPAD.encode(&done.context);
    let look = explained(&[
        ("ringdove members".to_owned(), "shows members that are down"),
        (key_command("explain", key, ""), "shows which replica has it"),
    ]);
    let floor = shell::option("--floor", context);
    let read = key_command("get", key, &format!("-r all --timeout 1m {floor}"));
    let mut error = CliError::new(
        Exit::LevelNotMet,
        what,
        format!("it is {}; the other replicas get it when they are back", acks(done)),
        format!("{look}\nto wait again, run this until it answers:\n{read}"),
    );
    error.detail = Some("not_stable".to_owned());
    error
}

/// Describes the acknowledgements of a write: `on disk at 1 replica + 1 fallback (2 required)`.
pub(crate) fn describe_acks(replicas: u8, fallbacks: u8, needed: u8) -> String {
    let on_replicas = count(replicas.into(), "replica", "replicas");
    let on_fallbacks = count(fallbacks.into(), "fallback", "fallbacks");
    let places = match (replicas, fallbacks) {
        (_, 0) => on_replicas,
        (0, _) => on_fallbacks,
        _ => format!("{on_replicas} + {on_fallbacks}"),
    };
    format!("on disk at {places} ({needed} required)")
}

fn acks(done: &PutResponse) -> String {
    describe_acks(done.owners, done.fallbacks, done.needed)
}

/// The response that is printed for a write that got no answer.
fn unknown_outcome(operation: u128) -> PutResponse {
    PutResponse {
        outcome: Outcome::Unknown,
        dot: None,
        context: Bytes::new(),
        owners: 0,
        fallbacks: 0,
        needed: 0,
        siblings: 0,
        operation,
    }
}

/// The value from the command line, or from standard input for `-`.
pub(crate) fn value_of(typed: &OsStr, output: &Output) -> Result<Bytes, CliError> {
    let value = if typed == "-" {
        if !output.reads_stdin {
            return Err(CliError::usage(
                "`-` cannot read standard input here, because the demo reads its commands there",
                "type the value itself, in quotes if it has blanks",
            ));
        }
        let mut value = Vec::new();
        let most = VALUE_BYTES_MAX as u64 + 1;
        std::io::stdin().lock().take(most).read_to_end(&mut value).map_err(|error| {
            CliError::io("standard input cannot be read", &error, "nothing was sent")
        })?;
        value
    } else {
        typed.as_encoded_bytes().to_vec()
    };
    check_value(value.len())?;
    Ok(value.into())
}

pub(crate) fn check_value(len: usize) -> Result<(), CliError> {
    if len <= VALUE_BYTES_MAX {
        return Ok(());
    }
    Err(CliError::usage(
        format!("the value has more than {VALUE_BYTES_MAX} bytes (8 MiB)"),
        "split it into parts with a key each, or store it elsewhere and put its address here",
    ))
}
