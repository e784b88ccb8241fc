//! `get`, `put` and `delete`.

use std::ffi::OsStr;
use std::io::Read;
use std::time::Duration;

use bytes::Bytes;

use super::args::{Common, DeleteArgs, Format, GetArgs, PutArgs};
use super::bulk;
use super::connection::{connect, context_of, member_names, named_key};
use super::error::{CliError, explained};
use super::exit::Exit;
use super::keys::delete_prefix;
use super::output::Output;
use super::render::{self, NumberedValues, key_command};
use super::words::{self, count};
use crate::client::{Client, ClientError, GetResponse, NotStable, PutRequest, PutResponse};
use crate::key::{Key, VALUE_BYTES_MAX};
use crate::shell;
use crate::wire::{Outcome, Source};

/// Reads a key.
pub(crate) async fn get(
    common: &Common,
    args: &GetArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    if let Some(path) = &args.lines {
        return bulk::get(common, args, path, output).await;
    }
    let bytes = args.key.as_ref().map(|key| key.as_encoded_bytes()).unwrap_or_default();
    let key = named_key(&args.bucket, args.encoding, bytes)?;
    let floor = args.floor.as_deref().map(context_of).transpose()?;
    let client = connect(common).await?;
    let request = client.get(&key).level(args.level.read_level);
    let got = request.floor(floor.unwrap_or_default()).await?;
    if got.source == Source::Hints {
        output.note("no replica of this key could be reached; one node kept this for them");
    }
    if got.source == Source::Recovering {
        output.note("the replicas that answered are catching up, so newer values may be missing");
    }
    if output.format == Format::Json {
        output.print(render::get_json(&key, &got));
        return Ok(if got.is_missing() { Exit::NotFound } else { Exit::Ok });
    }
    if got.is_missing() {
        return Err(not_found(&key, &got));
    }
    if got.is_conflict() && !args.all {
        return Err(conflict(&client, &key, &got, output).await);
    }
    let shown = NumberedValues::of(&got);
    for value in &shown.values {
        output.print(&value.bytes);
        if output.newline || shown.values.len() > 1 {
            output.print("\n");
        }
    }
    note_omitted(&got, output);
    Ok(Exit::Ok)
}

pub(crate) fn not_found(key: &Key, got: &GetResponse) -> CliError {
    let said = match got.source {
        Source::Owners => {
            format!("{} answered", count(got.answered.into(), "replica", "replicas"))
        }
        Source::Hints => "no replica answered, so it may still have one".to_owned(),
        Source::Recovering => {
            "only replicas that are catching up answered, so it may still have one".to_owned()
        }
    };
    CliError::new(
        Exit::NotFound,
        format!("{key} has no value"),
        format!("nothing was changed; {said}"),
        format!("write it: {}", render::put_command(key, "VALUE")),
    )
}

/// The error for a key with several values where one was expected. It lists them.
async fn conflict(client: &Client, key: &Key, got: &GetResponse, output: &Output) -> CliError {
    let all = got.values.len() + usize::from(got.omitted);
    let mut error = CliError::new(
        Exit::Conflict,
        format!("{key} has {all} conflicting values"),
        "all of them are kept until one write replaces them",
        explained(&[
            (key_command("explain", key, ""), "how it came about"),
            (key_command("siblings resolve", key, "--pick 1"), "keep value #1"),
            (key_command("get", key, "--all"), "print all values"),
        ]),
    );
    let names = member_names(client).await;
    let width = output.width.saturating_sub(10);
    error.lines = render::siblings_lines(&NumberedValues::of(got), &names, width, output.paint_err);
    error
}

/// Notes that some values did not fit into one answer.
pub(crate) fn note_omitted(got: &GetResponse, output: &mut Output) {
    if got.omitted > 0 {
        let more = count(got.omitted.into(), "more value does", "more values do");
        output.note(&format!("{more} not fit into one answer; resolve these, then read again"));
    }
}

/// Writes a key, or many.
pub(crate) async fn put(
    common: &Common,
    args: &PutArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    if let Some(path) = &args.lines {
        return bulk::put(common, args, path, output).await;
    }
    let bytes = args.key.as_ref().map(|key| key.as_encoded_bytes()).unwrap_or_default();
    let key = named_key(&args.bucket, args.encoding, bytes)?;
    let context = args.context.as_deref().map(context_of).transpose()?;
    let value = value_of(args.value.as_deref().unwrap_or_default(), output)?;
    let client = connect(common).await?;
    let mut request = client.put(&key, value).level(args.level.write_level);
    if args.level.strict {
        request = request.strict();
    }
    request = match context {
        Some(context) => request.context(context),
        None if args.blind => request.blind(),
        None => request,
    };
    if let Some(ttl) = args.ttl {
        request = request.ttl(ttl);
    }
    if let Some(operation) = args.retry.retry {
        request = request.retry(operation);
    }
    let done = write(&key, request, args.wait.stable(), output, "written").await?;
    note_conflict(&key, &done, output);
    Ok(Exit::Ok)
}

/// Deletes a key, or many.
pub(crate) async fn delete(
    common: &Common,
    args: &DeleteArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    if let Some(path) = &args.lines {
        return bulk::delete(common, args, bulk::LineSource::Path(path), output).await;
    }
    if let Some(prefix) = &args.prefix {
        return delete_prefix(common, args, prefix, output).await;
    }
    let bytes = args.key.as_ref().map(|key| key.as_encoded_bytes()).unwrap_or_default();
    let key = named_key(&args.bucket, args.encoding, bytes)?;
    let context = args.context.as_deref().map(context_of).transpose()?;
    let client = connect(common).await?;
    let mut request = client.delete(&key).level(args.level.write_level);
    if args.level.strict {
        request = request.strict();
    }
    if let Some(context) = context {
        request = request.context(context);
    }
    if let Some(operation) = args.retry.retry {
        request = request.retry(operation);
    }
    let done = write(&key, request, args.wait.stable(), output, "deleted").await?;
    note_conflict(&key, &done, output);
    Ok(Exit::Ok)
}

/// Sends a write, waits until every replica has it if that was requested, and reports the outcome.
pub(crate) async fn write(
    key: &Key,
    request: PutRequest<'_>,
    wait: Option<Duration>,
    output: &mut Output,
    verb: &str,
) -> Result<PutResponse, CliError> {
    let ended = match wait {
        Some(at_most) => request.until_stable(at_most).send().await,
        None => request.send().await,
    };
    let done = match ended {
        Ok(done) => done,
        Err(error) => {
            if output.format == Format::Json {
                match &error {
                    ClientError::Unknown(unknown) => output.print(match &unknown.reply {
                        Some(reply) => render::put_json(reply, None),
                        None => render::put_json(&unknown_outcome(unknown.operation), None),
                    }),
                    ClientError::NotStable(unstable) => {
                        output.print(render::put_json(&unstable.done, Some(false)));
                    }
                    _ => {}
                }
            }
            if let ClientError::NotStable(unstable) = &error {
                return Err(not_stable(key, unstable, verb));
            }
            let mut trouble = CliError::from(error);
            if trouble.exit == Exit::Conflict {
                trouble.next = format!("resolve them:\n{}", key_command("siblings show", key, ""));
            }
            return Err(trouble);
        }
    };
    match output.format {
        Format::Json => output.print(render::put_json(&done, wait.map(|_| true))),
        Format::Table => {
            let text = format!("{} {verb}: {}\n", output.paint.good("ok"), acks(&done));
            output.print(text);
            if wait.is_some() {
                output.print(format!("{} stable: every replica has it\n", output.paint.good("ok")));
            }
        }
    }
    Ok(done)
}

/// Notes that the key has conflicting values after a write.
fn note_conflict(key: &Key, done: &PutResponse, output: &mut Output) {
    if done.siblings > 1 && output.format == Format::Table {
        let explain = output.advice.complete(&key_command("explain", key, ""));
        output.note(&format!("{key} has {} conflicting values now: {explain}", done.siblings));
    }
}

/// The error for a write that is done, but did not reach every replica in time.
fn not_stable(key: &Key, unstable: &NotStable, verb: &str) -> CliError {
    let NotStable { done, after, lacking, why } = unstable;
    let wait = humantime::format_duration(*after);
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

/// The places where a write is on disk: `on disk at 1 replica + 1 fallback (2 required)`.
fn acks(done: &PutResponse) -> String {
    let replicas = count(done.owners.into(), "replica", "replicas");
    let places = match (done.owners, done.fallbacks) {
        (_, 0) => replicas,
        (0, fallbacks) => count(fallbacks.into(), "fallback", "fallbacks"),
        (_, fallbacks) => {
            format!("{replicas} + {}", count(fallbacks.into(), "fallback", "fallbacks"))
        }
    };
    format!("on disk at {places} ({} required)", done.needed)
}

/// A write without an answer.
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
