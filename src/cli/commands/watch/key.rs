//! `watch KEY`: prints the state of a key, and each later one.

use std::ffi::OsStr;

use ringdove_client::{RequestError, Versioned, WatchRequest};
use ringdove_protocol::key::Key;
use ringdove_protocol::types::DataType;

use super::progress::Progress;
use crate::cli::args::{Common, Format, WatchArgs};
use crate::cli::connection::{Client, key_error, named_key};
use crate::cli::error::CliError;
use crate::cli::error::type_names::family;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::render;

/// Watches one key.
pub(super) async fn watch_key(
    common: &Common,
    args: &WatchArgs,
    key: &OsStr,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let key = named_key(&args.bucket, args.encoding, key.as_encoded_bytes())?;
    let mut progress = Progress::new(args);
    let client = progress.connect(common, output).await?;
    let followed = follow(&client, &key, args, &mut progress, output).await;
    followed.map_err(|error| key_error(&key, error))?;
    progress.end(output)
}

async fn follow(
    client: &Client,
    key: &Key,
    args: &WatchArgs,
    progress: &mut Progress,
    output: &mut Output,
) -> Result<(), RequestError> {
    let mut states = match args.since {
        Some(version) => request(client, key, args).after(version).stream(),
        None => request(client, key, args).stream(),
    };
    // A stream is silent while its key does not change. So only a new stream, whose first state
    // comes at once, shows that nodes serve the watch at its start and after a failure.
    let mut needs_probe = args.since.is_some();
    while !progress.is_over(output) {
        if needs_probe {
            let mut probe = request(client, key, args).without_bytes().stream();
            needs_probe = progress.next(probe.next(), output).await?.is_none();
        } else if let Some(state) = progress.next(states.next(), output).await? {
            print_state(key, &state, output);
            progress.add(1);
        } else {
            needs_probe = true;
        }
    }
    Ok(())
}

fn request<'a>(client: &'a Client, key: &Key, args: &WatchArgs) -> WatchRequest<'a, RequestError> {
    let mut request = client.watch(key);
    if let Some(level) = args.level.read_level {
        request = request.level(level);
    }
    if args.options.local {
        request = request.local();
    }
    if args.options.available {
        request = request.available();
    }
    request
}

fn print_state(key: &Key, state: &Versioned, output: &mut Output) {
    let kind = match state.data_type {
        None => "absent",
        Some(_) if state.is_list => "list",
        Some(DataType::String) if state.is_conflict() => "conflict",
        Some(DataType::String) => "value",
        Some(collection) => family(collection),
    };
    output.print(match output.format {
        Format::Json => render::state_json(key, state, kind),
        Format::Table => render::state_line(state, kind),
    });
    if state.is_short && output.format == Format::Table {
        output.note("too few replicas have answered, so that state may be out of date");
    }
    output.flush();
}
