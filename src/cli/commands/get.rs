//! `get`: reads one key, or each key of a file.

use crate::cli::args::{Common, Format, GetArgs};
use crate::cli::bulk;
use crate::cli::connection::{Client, connect, context_of, member_names, named_key, read_error};
use crate::cli::error::{CliError, explained};
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::reads::{not_found, note_omitted, note_short};
use crate::cli::render::{self, NumberedValues, key_command};
use crate::client::GetResponse;
use crate::key::Key;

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
    let chosen = args.level.with(args.options);
    let got = match client.get(&key).consistency(chosen).floor(floor.unwrap_or_default()).await {
        Ok(got) => got,
        Err(error) => return Err(read_error(&client, &key, chosen, error).await),
    };
    note_short(&got, output);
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

/// The error for a key with several values where one was expected. The error lists the values.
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
