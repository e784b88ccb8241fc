//! `get`, `put` and `delete`.

use std::ffi::OsStr;
use std::io::Read;
use std::time::Duration;

use bytes::Bytes;

use super::args::{Common, DeleteArgs, Format, GetArgs, PutArgs};
use super::exit::Exit;
use super::keys::delete_prefix;
use super::lines;
use super::link::{connect, context_of, member_names, named_key};
use super::screen::Screen;
use super::show::{self, Shown, key_command};
use super::trouble::{Trouble, explained};
use super::words::{self, count};
use crate::client::{Client, ClientError, GetResponse, NotStable, PutRequest, PutResponse};
use crate::key::{Key, VALUE_BYTES_MAX};
use crate::shell;
use crate::wire::{Outcome, Source};

/// Reads a key.
pub(crate) async fn get(
    common: &Common,
    args: &GetArgs,
    screen: &mut Screen,
) -> Result<Exit, Trouble> {
    if let Some(path) = &args.lines {
        return lines::get(common, args, path, screen).await;
    }
    let bytes = args.key.as_ref().map(|key| key.as_encoded_bytes()).unwrap_or_default();
    let key = named_key(&args.bucket, args.encoding, bytes)?;
    let floor = args.floor.as_deref().map(context_of).transpose()?;
    let client = connect(common).await?;
    let request = client.get(&key).level(args.level.read_level);
    let got = request.floor(floor.unwrap_or_default()).await?;
    if got.source == Source::Hints {
        screen.note("no replica of this key could be reached; one node kept this for them");
    }
    if got.source == Source::Recovering {
        screen.note("the replicas that answered are catching up, so newer values may be missing");
    }
    if screen.format == Format::Json {
        screen.print(show::get_json(&key, &got));
        return Ok(if got.is_missing() { Exit::NotFound } else { Exit::Ok });
    }
    if got.is_missing() {
        return Err(not_found(&key, &got));
    }
    if got.is_conflict() && !args.all {
        return Err(conflict(&client, &key, &got, screen).await);
    }
    let shown = Shown::of(&got);
    for value in &shown.values {
        screen.print(&value.bytes);
        if screen.newline || shown.values.len() > 1 {
            screen.print("\n");
        }
    }
    note_omitted(&got, screen);
    Ok(Exit::Ok)
}

pub(crate) fn not_found(key: &Key, got: &GetResponse) -> Trouble {
    let said = match got.source {
        Source::Owners => {
            format!("{} answered", count(got.answered.into(), "replica", "replicas"))
        }
        Source::Hints => "no replica answered, so it may still have one".to_owned(),
        Source::Recovering => {
            "only replicas that are catching up answered, so it may still have one".to_owned()
        }
    };
    Trouble::new(
        Exit::NotFound,
        format!("{key} has no value"),
        format!("nothing was changed; {said}"),
        format!("write it: {}", show::put_command(key, "VALUE")),
    )
}

/// The error for a key with several values where one was expected. It lists them.
async fn conflict(client: &Client, key: &Key, got: &GetResponse, screen: &Screen) -> Trouble {
    let all = got.values.len() + usize::from(got.omitted);
    let mut trouble = Trouble::new(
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
    let width = screen.width.saturating_sub(10);
    trouble.lines = show::siblings_lines(&Shown::of(got), &names, width, screen.paint_err);
    trouble
}

/// Notes that some values did not fit into one answer.
pub(crate) fn note_omitted(got: &GetResponse, screen: &mut Screen) {
    if got.omitted > 0 {
        let more = count(got.omitted.into(), "more value does", "more values do");
        screen.note(&format!("{more} not fit into one answer; resolve these, then read again"));
    }
}

/// Writes a key, or many.
pub(crate) async fn put(
    common: &Common,
    args: &PutArgs,
    screen: &mut Screen,
) -> Result<Exit, Trouble> {
    if let Some(path) = &args.lines {
        return lines::put(common, args, path, screen).await;
    }
    let bytes = args.key.as_ref().map(|key| key.as_encoded_bytes()).unwrap_or_default();
    let key = named_key(&args.bucket, args.encoding, bytes)?;
    let context = args.context.as_deref().map(context_of).transpose()?;
    let value = value_of(args.value.as_deref().unwrap_or_default(), screen)?;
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
    let done = write(&key, request, args.wait.stable(), screen, "written").await?;
    note_conflict(&key, &done, screen);
    Ok(Exit::Ok)
}

/// Deletes a key, or many.
pub(crate) async fn delete(
    common: &Common,
    args: &DeleteArgs,
    screen: &mut Screen,
) -> Result<Exit, Trouble> {
    if let Some(path) = &args.lines {
        return lines::delete(common, args, lines::LineSource::Path(path), screen).await;
    }
    if let Some(prefix) = &args.prefix {
        return delete_prefix(common, args, prefix, screen).await;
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
    let done = write(&key, request, args.wait.stable(), screen, "deleted").await?;
    note_conflict(&key, &done, screen);
    Ok(Exit::Ok)
}

/// Sends a write, waits until every replica has it if that was requested, and reports the outcome.
pub(crate) async fn write(
    key: &Key,
    request: PutRequest<'_>,
    wait: Option<Duration>,
    screen: &mut Screen,
    verb: &str,
) -> Result<PutResponse, Trouble> {
    let ended = match wait {
        Some(at_most) => request.until_stable(at_most).send().await,
        None => request.send().await,
    };
    let done = match ended {
        Ok(done) => done,
        Err(error) => {
            if screen.format == Format::Json {
                match &error {
                    ClientError::Unknown(unknown) => screen.print(match &unknown.reply {
                        Some(reply) => show::put_json(reply, None),
                        None => show::put_json(&nothing_known(unknown.operation), None),
                    }),
                    ClientError::NotStable(unstable) => {
                        screen.print(show::put_json(&unstable.done, Some(false)));
                    }
                    _ => {}
                }
            }
            if let ClientError::NotStable(unstable) = &error {
                return Err(not_stable(key, unstable, verb));
            }
            let mut trouble = Trouble::from(error);
            if trouble.exit == Exit::Conflict {
                trouble.next = format!("resolve them:\n{}", key_command("siblings show", key, ""));
            }
            return Err(trouble);
        }
    };
    match screen.format {
        Format::Json => screen.print(show::put_json(&done, wait.map(|_| true))),
        Format::Table => {
            let text = format!("{} {verb}: {}\n", screen.paint.good("ok"), acks(&done));
            screen.print(text);
            if wait.is_some() {
                screen.print(format!("{} stable: every replica has it\n", screen.paint.good("ok")));
            }
        }
    }
    Ok(done)
}

/// Notes that the key has conflicting values after a write.
fn note_conflict(key: &Key, done: &PutResponse, screen: &mut Screen) {
    if done.siblings > 1 && screen.format == Format::Table {
        let explain = screen.advice.complete(&key_command("explain", key, ""));
        screen.note(&format!("{key} has {} conflicting values now: {explain}", done.siblings));
    }
}

/// The error for a write that is done, but did not reach every replica in time.
fn not_stable(key: &Key, unstable: &NotStable, verb: &str) -> Trouble {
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
    let mut trouble = Trouble::new(
        Exit::LevelNotMet,
        what,
        format!("it is {}; the other replicas get it when they are back", acks(done)),
        format!("{look}\nto wait again, run this until it answers:\n{read}"),
    );
    trouble.detail = Some("not_stable".to_owned());
    trouble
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
fn nothing_known(operation: u128) -> PutResponse {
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
pub(crate) fn value_of(typed: &OsStr, screen: &Screen) -> Result<Bytes, Trouble> {
    let value = if typed == "-" {
        if !screen.reads_stdin {
            return Err(Trouble::usage(
                "`-` cannot read standard input here, because the demo reads its commands there",
                "type the value itself, in quotes if it has blanks",
            ));
        }
        let mut value = Vec::new();
        let most = VALUE_BYTES_MAX as u64 + 1;
        std::io::stdin().lock().take(most).read_to_end(&mut value).map_err(|error| {
            Trouble::io("standard input cannot be read", &error, "nothing was sent")
        })?;
        value
    } else {
        typed.as_encoded_bytes().to_vec()
    };
    check_value(value.len())?;
    Ok(value.into())
}

pub(crate) fn check_value(len: usize) -> Result<(), Trouble> {
    if len <= VALUE_BYTES_MAX {
        return Ok(());
    }
    Err(Trouble::usage(
        format!("the value has more than {VALUE_BYTES_MAX} bytes (8 MiB)"),
        "split it into parts with a key each, or store it elsewhere and put its address here",
    ))
}
