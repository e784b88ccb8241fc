//! `export`: prints every key with all its values and contexts, as one line of JSON per key.
//!
//! ```text
//! pages of keys ─▶ pipe ─▶ concurrent reads ─▶ lines, in the order of the keys
//! ```
//!
//! Invariant: siblings stay separate values. An export that stops early names the cursor from which
//! another one can continue; that may repeat some keys, but leaves out none.

use std::io::{BufWriter, PipeWriter, Write};
use std::sync::{Arc, Mutex, PoisonError};

use crate::cli::args::{Common, ExportArgs, KeyEncoding};
use crate::cli::connection::connect;
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::key_pages::{KeyPages, KeyRange, PAGE_KEYS, bounds_of};
use crate::cli::output::Output;
use crate::cli::{bulk, render};
use crate::key::Key;
use crate::rt;

/// For each page, the number of its first line and its cursor.
type PageCursors = Arc<Mutex<Vec<(u64, String)>>>;

/// Prints all keys with their values.
pub(crate) async fn export(
    common: &Common,
    args: &ExportArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let bucket = args.bucket.clone();
    if let Some(bucket) = &bucket {
        Key::new(bucket, b"k")?;
    }
    let bounds = bounds_of(&args.bounds, KeyEncoding { key_base64: false })?;
    let client = connect(common).await?;
    let range = KeyRange { bucket, prefix: args.prefix.as_encoded_bytes().to_vec(), bounds };
    let pages = KeyPages::new(&client, range, args.from.clone().unwrap_or_default())?;
    let no_pipe = |error| CliError::io("no pipe for the keys", &error, "nothing was exported");
    let (keys, pipe) = std::io::pipe().map_err(no_pipe)?;
    let cursors = PageCursors::default();
    let listing = {
        let cursors = Arc::clone(&cursors);
        std::thread::spawn(move || rt::block_on(list(pages, pipe, &cursors)))
    };
    let (ended, left) = bulk::export(common, args, Box::new(keys), output).await;
    if output.is_closed() {
        return Ok(Exit::Ok);
    }
    let whole = matches!(ended, Ok(exit) if exit != Exit::Interrupted);
    let ended = match ended {
        // All keys were read, so the listing thread has ended, with or without an error.
        Ok(exit) if whole => match listing.join() {
            Ok(listed) => listed.map(|()| exit),
            Err(panic) => std::panic::resume_unwind(panic),
        },
        ended => ended,
    };
    if !whole || ended.as_ref().is_err_and(|failure| failure.exit != Exit::LevelNotMet) {
        let cursors = cursors.lock().unwrap_or_else(PoisonError::into_inner);
        // Continue at the start of the page that has the first key that was not printed.
        if let Some((_, cursor)) = cursors.iter().rev().find(|(first, _)| *first <= left) {
            output.note(&format!(
                "to continue this export, add --from {cursor} and append to its file"
            ));
        }
    }
    ended
}

/// Writes the keys of all pages into a pipe, until its other end is closed.
async fn list(
    mut pages: KeyPages,
    pipe: PipeWriter,
    cursors: &PageCursors,
) -> Result<(), CliError> {
    let (mut pipe, mut next) = (BufWriter::new(pipe), 1);
    loop {
        if let Some(cursor) = pages.cursor().filter(|cursor| !cursor.is_empty()) {
            let mut cursors = cursors.lock().unwrap_or_else(PoisonError::into_inner);
            cursors.push((next, cursor.to_owned()));
        }
        let Some(keys) = pages.next(PAGE_KEYS).await? else { break };
        for line in &keys {
            if pipe.write_all(render::key_json(line).as_bytes()).is_err() {
                return Ok(());
            }
        }
        next += keys.len() as u64;
        if pipe.flush().is_err() {
            return Ok(());
        }
    }
    pages.check("all keys that were found are exported")
}
