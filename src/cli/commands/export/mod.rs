//! `export`: prints every key with all its values and contexts, as one line of JSON per key.
//!
//! ```text
//! pages of keys ─▶ pipe ─▶ concurrent reads ─▶ lines, in the order of the keys
//! ```
//!
//! Invariant: siblings stay separate values. An export that stops early names the cursor from which
//! another one can continue. That leaves out no key, and repeats some only in token order or after a
//! failed read.

mod snapshot;

use std::io::{BufWriter, PipeWriter, Write};
use std::sync::{Arc, Mutex, PoisonError};

use ringdove_io::rt;
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::RedisSettings;
use ringdove_protocol::wire::{KeyBounds, TypedKey};

use crate::cli::args::{Common, ExportArgs, ExportFormat, KeyEncoding};
use crate::cli::connection::connect;
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::requests::key_pages::{KeyPages, KeyRange, PAGE_KEYS, bounds_of};
use crate::cli::requests::redis_settings::redis_settings;
use crate::cli::{bulk, render, words};

/// The keys of this many pages are kept, which is more than fit into the pipe and are in flight.
const PAGES_KEPT: usize = 4;

/// A page that has been listed, or is about to be.
struct ListedPage {
    /// The number of its first line.
    first: u64,
    cursor: String,
    /// Its keys, if it is sorted and recent.
    keys: Vec<TypedKey>,
}

type ListedPages = Arc<Mutex<Vec<ListedPage>>>;

/// The cursor that continues an export at a line. In token order that is the start of its page.
fn cursor_at(pages: &[ListedPage], line: u64) -> Option<String> {
    let page = pages.iter().rev().find(|page| page.first <= line)?;
    let cursor = match (page.keys.get((line - page.first) as usize), page.keys.last()) {
        (Some(key), _) => KeyBounds::cursor_at(&key.info.name()),
        // The export was stopped after its last key. A zero byte makes the next name in byte order.
        (None, Some(last)) => KeyBounds::cursor_at(&[last.info.name(), vec![0]].concat()),
        (None, None) => page.cursor.clone(),
    };
    Some(cursor).filter(|cursor| !cursor.is_empty())
}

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
    if let Some(at) = args.past {
        snapshot::prepare(&client, args, at, output).await?;
    }
    let redis = match args.format {
        ExportFormat::Resp => redis_settings(&client).await?,
        _ => RedisSettings::default(),
    };
    let bounds = bounds.with_history(args.past.is_some());
    let range = KeyRange { bucket, prefix: args.prefix.as_encoded_bytes().to_vec(), bounds };
    let cursor = args.from.clone().unwrap_or_default();
    let mut pages = KeyPages::new(&client, range, cursor.clone())?;
    let keys = pages.next(PAGE_KEYS).await?.unwrap_or_default();
    // Without a quorum from the start, all that can be read is exported. A sorted page tells that
    // for every partition.
    let had_quorum = pages.is_sorted() && pages.has_quorum();
    let no_pipe = |error| CliError::io("no pipe for the keys", &error, "nothing was exported");
    let (lines, pipe) = std::io::pipe().map_err(no_pipe)?;
    let listed = ListedPages::default();
    let listing = {
        let lister = Lister { pages, listed: Arc::clone(&listed), had_quorum };
        std::thread::spawn(move || {
            rt::block_on(lister.list(ListedPage { first: 1, cursor, keys }, pipe))
        })
    };
    let source = bulk::ExportSource { keys: Box::new(lines), had_quorum, redis };
    let (ended, left) = bulk::export(common, args, source, output).await;
    if output.is_closed() {
        if !matches!(ended, Ok(Exit::Interrupted)) {
            return Ok(Exit::Ok);
        }
        // Ctrl-C ends a whole pipeline, and nobody knows which lines its other programs have stored.
        output.note("interrupted, and the output is closed: this export cannot be continued");
        return ended;
    }
    let ended = match ended {
        // All keys were read, so the listing thread has ended, with or without an error.
        Ok(exit) if exit != Exit::Interrupted => match listing.join() {
            Ok(Ok(pages)) => {
                pages.check("all keys that were found are exported")?;
                if let Some(at) = args.past.filter(|_| exit == Exit::Ok) {
                    snapshot::conclude(&client, args, at, output).await?;
                }
                return Ok(exit);
            }
            Ok(Err(error)) => Err(error),
            Err(panic) => std::panic::resume_unwind(panic),
        },
        ended => ended,
    };
    if let Some(cursor) = cursor_at(&listed.lock().unwrap_or_else(PoisonError::into_inner), left) {
        // A relative time would mean another one by then.
        let at = args.past.map(|at| format!(" --at {}", words::time(at))).unwrap_or_default();
        output.note(&format!(
            "to continue this export, add --from {cursor}{at} and append to its file"
        ));
    }
    ended
}

/// Lists the keys of an export ahead of its reads.
struct Lister {
    pages: KeyPages,
    listed: ListedPages,
    had_quorum: bool,
}

impl Lister {
    /// Writes the keys of a page and of all later ones into a pipe, until its other end is closed.
    async fn list(mut self, mut page: ListedPage, pipe: PipeWriter) -> Result<KeyPages, CliError> {
        let mut pipe = BufWriter::new(pipe);
        loop {
            let lines = String::from_iter(page.keys.iter().map(render::key_json));
            let first = page.first + page.keys.len() as u64;
            self.remember(page);
            let written = pipe.write_all(lines.as_bytes()).and_then(|()| pipe.flush());
            let Some(cursor) = self.pages.cursor().filter(|_| written.is_ok()).map(str::to_owned)
            else {
                return Ok(self.pages);
            };
            self.remember(ListedPage { first, cursor: cursor.clone(), keys: Vec::new() });
            let keys = self.pages.next(PAGE_KEYS).await?.unwrap_or_default();
            if self.had_quorum {
                self.pages.check("the export has stopped")?;
            }
            page = ListedPage { first, cursor, keys };
        }
    }

    /// Adds a page, in the place of any that begins at the same line.
    fn remember(&self, mut page: ListedPage) {
        if !self.pages.is_sorted() {
            page.keys = Vec::new();
        }
        let mut listed = self.listed.lock().unwrap_or_else(PoisonError::into_inner);
        listed.pop_if(|last| last.first == page.first);
        listed.push(page);
        if let Some(old) = listed.iter_mut().rev().nth(PAGES_KEPT) {
            old.keys = Vec::new();
        }
    }
}

#[cfg(test)]
mod tests {
    use ringdove_protocol::wire::{KeyInfo, KeyTypes};

    use super::*;

    #[test]
    fn a_sorted_export_continues_at_the_first_key_that_was_not_printed() {
        let key = |name: &str| {
            let info = KeyInfo { bucket: "b".to_owned(), key: name.into(), siblings: 1 };
            TypedKey { info, types: KeyTypes::PLAIN }
        };
        let pages = [
            ListedPage { first: 1, cursor: String::new(), keys: Vec::new() },
            ListedPage { first: 5, cursor: "second".to_owned(), keys: vec![key("e"), key("f")] },
            ListedPage { first: 7, cursor: "third".to_owned(), keys: Vec::new() },
        ];
        assert_eq!(cursor_at(&pages, 6), Some(KeyBounds::cursor_at(b"b\0f")));
        assert_eq!(cursor_at(&pages, 7).as_deref(), Some("third"));
        assert_eq!(cursor_at(&pages[..2], 7), Some(KeyBounds::cursor_at(b"b\0f\0")));
        assert_eq!(cursor_at(&pages, 2), None, "it must begin again");
    }
}
