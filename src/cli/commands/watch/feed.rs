//! `watch --prefix`: prints the feed of changes.
//!
//! Invariant: a cursor is shown or saved only when all events before it have been written out.

use std::ffi::OsStr;

use ringdove_client::{Feed, FeedCursor, FeedEvent, RequestError};
use ringdove_protocol::key::Key;

use super::cursor_file::CursorFile;
use super::progress::Progress;
use crate::cli::args::{Common, Format, WatchArgs};
use crate::cli::connection::{Client, key_bytes};
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::requests::key_pages::{NO_PATTERN, is_like_pattern};
use crate::cli::{render, words};

/// Watches all keys with a prefix.
pub(super) async fn watch_prefix(
    common: &Common,
    args: &WatchArgs,
    prefix: &OsStr,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let prefix = key_bytes(args.encoding, prefix.as_encoded_bytes())?;
    // The bucket and the prefix have the limits of a key, except that the prefix may be empty.
    Key::new(args.bucket.name(), if prefix.is_empty() { b"k" } else { &prefix })?;
    if is_like_pattern(&prefix) {
        output.note(&format!(
            "only keys that begin with exactly this prefix are watched. {NO_PATTERN}"
        ));
    }
    let (file, cursor) = match args.cursor_file.as_deref().map(CursorFile::open).transpose()? {
        Some((file, saved)) => (Some(file), saved),
        None => (None, args.cursor.clone()),
    };
    // Lines without a bucket would not tell keys of two buckets apart.
    let is_json = args.all_buckets || output.format == Format::Json;
    let progress = Progress::new(args);
    let client = progress.connect(common, output).await?;
    let mut follower =
        Follower { client, args, prefix, is_json, file, cursor, missing: Vec::new(), progress };
    let followed = follower.follow(output).await;
    let is_kept = is_json || follower.file.is_some() || output.is_closed();
    if let Some(cursor) = follower.cursor.filter(|_| followed.is_ok() && !is_kept) {
        output.note(&format!("to continue from here, use --cursor {cursor}"));
    }
    followed?;
    follower.progress.end(output)
}

struct Follower<'a> {
    client: Client,
    args: &'a WatchArgs,
    prefix: Vec<u8>,
    is_json: bool,
    file: Option<CursorFile>,
    /// The position after the last event that was printed.
    cursor: Option<FeedCursor>,
    /// The members that did not answer for the last page.
    missing: Vec<String>,
    progress: Progress,
}

impl Follower<'_> {
    async fn follow(&mut self, output: &mut Output) -> Result<(), CliError> {
        let mut feed = self.stream(self.cursor.clone());
        // A feed that continues is silent until a key changes. So only a new one, whose first event
        // comes at once, shows that nodes serve the watch.
        let mut needs_probe = self.cursor.is_some();
        while !self.progress.is_over(output) {
            if needs_probe {
                let mut probe = self.stream(None);
                needs_probe = self.progress.next(probe.next(), output).await?.is_none();
                continue;
            }
            let Some(event) = self.progress.next(feed.next(), output).await? else { continue };
            let left = self.progress.left();
            self.print(&event, output);
            output.flush();
            if !output.is_closed() && self.cursor.as_ref() != Some(event.cursor()) {
                self.file.as_ref().map(|file| file.save(event.cursor())).transpose()?;
                self.cursor = Some(event.cursor().clone());
            }
            if self.progress.left() != left {
                feed = self.stream(self.cursor.clone());
            }
        }
        Ok(())
    }

    /// The feed after a cursor. Cursors lie between pages, so no page may have more keys than
    /// `--count` still allows.
    fn stream(&self, cursor: Option<FeedCursor>) -> Feed<RequestError> {
        let mut request = match self.args.all_buckets {
            true => self.client.all_changes(),
            false => self.client.changes(self.args.bucket.name()),
        };
        if let Some(cursor) = cursor {
            request = request.after(cursor);
        }
        if let Some(left) = self.progress.left() {
            request = request.limit(left.try_into().unwrap_or(u32::MAX));
        }
        if self.args.conflicts {
            request = request.conflicts_only();
        }
        request.prefix(self.prefix.clone()).stream()
    }

    fn print(&mut self, event: &FeedEvent, output: &mut Output) {
        let has_moved = self.cursor.as_ref() != Some(event.cursor());
        output.print(match self.is_json {
            true => render::feed_json(event, has_moved),
            false => render::feed_text(event),
        });
        match event {
            FeedEvent::Started { .. } => {}
            FeedEvent::Reset { .. } => self.progress.add(1),
            FeedEvent::Changed { keys, missing, .. } => {
                self.progress.add(keys.len());
                if *missing != self.missing && !missing.is_empty() {
                    let names = words::list(missing);
                    output.note(&format!(
                        "no answer from {names}; changes that no other member has will come later"
                    ));
                }
                self.missing.clone_from(missing);
            }
        }
    }
}
