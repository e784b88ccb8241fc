//! `get`: reads one key, or each key of a file.

use ringdove_client::{GetResponse, RequestError};
use ringdove_protocol::key::Key;
use ringdove_protocol::types::DataType;
use ringdove_protocol::wire::{CommandError, FailureReason, Version};

use crate::cli::args::{Common, Format, GetArgs};
use crate::cli::bulk;
use crate::cli::connection::{
    Client, connect, context_of, key_error, member_names, named_key, read_error,
};
use crate::cli::error::{CliError, explained};
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::render::{self, NumberedValues, json_line, key_command};
use crate::cli::requests::past::{contents, past_error};
use crate::cli::requests::reads::{
    is_counter, not_found, note_omitted, note_short, print_context, read_omitted,
};
use crate::cli::requests::serial::serial_error;
use crate::cli::typed::lines::key_lines;
use crate::cli::typed::print_members;
use crate::cli::words;

/// Reads one key, or many with `--lines`.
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
    if let Some(time_ms) = args.past {
        return get_past(&client, &key, time_ms, args, output).await;
    }
    let Some(chosen) = args.consistency() else {
        return get_serial(&client, &key, args, output).await;
    };
    let mut got = match client.get(&key).consistency(chosen).floor(floor.unwrap_or_default()).await
    {
        Ok(got) => got,
        Err(error) => return Err(read_error(&client, &key, chosen, error).await),
    };
    note_short(&got, output);
    if args.only_context {
        return only_context(&key, &got, output);
    }
    if output.format == Format::Json {
        output.print(render::versioned_get_json(&key, &got));
        return Ok(if got.is_missing() { Exit::NotFound } else { Exit::Ok });
    }
    if args.with_version {
        print_version(&key, got.version(), output)?;
    }
    read_omitted(&client, &key, chosen, &mut got).await.map_err(|error| key_error(&key, error))?;
    if got.is_missing() {
        return Err(not_found(&key, &got));
    }
    print_values(&client, &key, &got, args.all, output).await
}

/// Reads one key of any type as it was at a time.
async fn get_past(
    client: &Client,
    key: &Key,
    time_ms: u64,
    args: &GetArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let level = args.consistency().and_then(|it| it.level).unwrap_or_default();
    let snapshot = client.history(key).level(level).at(time_ms).await;
    let (plain, typed) = contents(key, snapshot.map_err(|error| past_error(key.bucket(), error))?);
    let at = words::time(time_ms);
    let versions = (key_command("history", key, ""), "its versions");
    if plain.is_none() && typed.is_empty() {
        let what = format!("{key} had no value at {at}");
        return Err(CliError::new(
            Exit::NotFound,
            what,
            "nothing was changed",
            explained(&[versions]),
        ));
    }
    if output.format == Format::Json {
        key_lines(key, plain.as_ref(), &typed).for_each(|line| output.print(line));
        return Ok(Exit::Ok);
    }
    match (plain, &typed[..]) {
        (Some(got), _) if got.is_conflict() && !args.all => {
            let mut error = conflict(client, key, &got, output).await;
            error.what = format!("{key} had {} conflicting values at {at}", got.values.len());
            "nothing was changed".clone_into(&mut error.state);
            error.next = explained(&[
                (key_command("get", key, &format!("--at {at} --all")), "print all values"),
                versions,
            ]);
            Err(error)
        }
        (Some(got), []) => print_values(client, key, &got, true, output).await,
        (None, [value]) => {
            print_members(value, output);
            Ok(Exit::Ok)
        }
        _ => Err(CliError::new(
            Exit::Conflict,
            format!("{key} had several types at {at}, which were written concurrently"),
            "nothing was changed",
            format!(
                "print all of them: {}",
                key_command("get", key, &format!("--at {at} -o json"))
            ),
        )),
    }
}

/// Reads one key at the level `serial`.
async fn get_serial(
    client: &Client,
    key: &Key,
    args: &GetArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let state = client.get(key).serial().await.map_err(|error| serial_error(key, error))?;
    if state.is_list {
        return Err(RequestError::Refused(FailureReason::IsList).into());
    }
    if let Some(collection) = state.data_type.filter(|it| *it != DataType::String) {
        return Err(serial_error(key, RequestError::Command(CommandError::WrongType(collection))));
    }
    if args.only_context {
        return only_context(key, &state.into(), output);
    }
    if output.format == Format::Json {
        output.print(json_line(&render::with_version(
            render::state_form(key, &state),
            state.version,
        )));
        return Ok(if state.is_missing() { Exit::NotFound } else { Exit::Ok });
    }
    if args.with_version {
        print_version(key, state.version, output)?;
    }
    let got = GetResponse::from(state);
    if got.is_missing() {
        let mut failure = not_found(key, &got);
        failure.state = "nothing was changed; a majority of the replicas answered".to_owned();
        return Err(failure);
    }
    print_values(client, key, &got, args.all, output).await
}

/// Prints the context of a read. A key without a value has one too.
fn only_context(key: &Key, got: &GetResponse, output: &mut Output) -> Result<Exit, CliError> {
    if is_counter(got) {
        return Err(CliError::new(
            Exit::Refused,
            format!("{key} is a counter, which has no context"),
            "nothing was changed",
            "`ringdove counter add KEY 1` needs none",
        ));
    }
    print_context(&got.context, output);
    Ok(if got.is_missing() { Exit::NotFound } else { Exit::Ok })
}

fn print_version(key: &Key, version: Option<Version>, output: &mut Output) -> Result<(), CliError> {
    let version = version.ok_or_else(|| {
        CliError::new(
            Exit::Error,
            format!("{key} is a counter or has too many values, so this read shows no version"),
            "nothing was changed",
            format!("read it serially:\n{}", key_command("get", key, "-r serial --with-version")),
        )
    })?;
    output.print(format!("{version}\n"));
    Ok(())
}

/// Prints the only value of a key, or with `all` each of its values.
async fn print_values(
    client: &Client,
    key: &Key,
    got: &GetResponse,
    all: bool,
    output: &mut Output,
) -> Result<Exit, CliError> {
    if got.is_conflict() && !all {
        return Err(conflict(client, key, got, output).await);
    }
    let shown = NumberedValues::of(got);
    for value in &shown.values {
        output.print(&value.bytes);
        if output.newline || shown.values.len() > 1 {
            output.print("\n");
        }
    }
    note_omitted(got, output);
    Ok(Exit::Ok)
}

/// The error for a key with several values where one was expected. The error lists the values.
async fn conflict(client: &Client, key: &Key, got: &GetResponse, output: &Output) -> CliError {
    let all = got.values.len() + usize::from(got.omitted);
    let shown = NumberedValues::of(got);
    let mut error = CliError::new(
        Exit::Conflict,
        format!("{key} has {all} conflicting values"),
        "all of them are kept until one write replaces them",
        explained(&[
            (key_command("explain", key, ""), "how it came about"),
            (key_command("siblings show", key, ""), "the ways to merge them"),
            (render::pick_first_command(key, &shown.seen(key)), "keep only value #1"),
            (key_command("get", key, "--all"), "print all values"),
        ]),
    );
    let names = member_names(client).await;
    let width = output.width.saturating_sub(10);
    error.lines = render::siblings_lines(&shown, &names, width, output.paint_err);
    error
}
