//! Lists keys page by page, for `keys`, `export` and `delete --prefix`.
//!
//! Invariant: a page that fails is requested again, at another endpoint if there is one, so no key
//! is left out or listed twice.

use std::collections::BTreeSet;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};

use super::error::CliError;
use super::exit::Exit;
use super::output::Output;
use super::words::list;
use crate::cli::connection::Client;
use crate::rt;
use crate::wire::{KeyPage, KeyQuery, PROTOCOL_KEYS, TypedKey, TypedKeyPage};

/// The most keys in a page.
pub(super) const PAGE_KEYS: u32 = 2_000;
/// The number of attempts at a page, and the first pause between them.
const ATTEMPTS_MAX: u32 = 6;
const FIRST_BACKOFF: Duration = Duration::from_millis(50);
/// The length of a progress bar.
const STEPS: u64 = 1_000;

/// A list of keys that is being read.
pub(super) struct KeyPages {
    client: Client,
    bucket: Option<String>,
    prefix: Vec<u8>,
    /// The cursor of the next page; `None` at the end.
    next: Option<String>,
    /// The members that did not answer, so that keys may be missing.
    missing: BTreeSet<String>,
}

impl KeyPages {
    /// Lists the keys that begin with `prefix`, starting at the cursor `from`. Without a bucket, it
    /// lists the keys of all buckets.
    pub(super) fn new(
        client: &Client,
        bucket: Option<String>,
        prefix: Vec<u8>,
        from: String,
    ) -> Result<Self, CliError> {
        if client.node().is_some_and(|node| node.protocol < PROTOCOL_KEYS) {
            return Err(CliError::new(
                Exit::Error,
                "the node is of an earlier release, which cannot list keys",
                "nothing was done",
                "name a newer node with --endpoint, or upgrade this one",
            ));
        }
        let (client, next, missing) = (client.clone(), Some(from), BTreeSet::new());
        Ok(KeyPages { client, bucket, prefix, next, missing })
    }

    /// The next page, of at most `limit` keys; `None` at the end. A page may be empty although more
    /// keys follow.
    pub(super) async fn next(&mut self, limit: u32) -> Result<Option<Vec<TypedKey>>, CliError> {
        let Some(after) = self.next.clone() else { return Ok(None) };
        let (bucket, prefix) = (self.bucket.clone(), self.prefix.clone());
        let page = self.ask(KeyQuery { bucket, prefix, after, limit }).await?;
        self.next = (!page.next.is_empty()).then_some(page.next);
        self.missing.extend(page.missing);
        Ok(Some(page.keys))
    }

    async fn ask(&self, query: KeyQuery) -> Result<TypedKeyPage, CliError> {
        let mut pause = FIRST_BACKOFF;
        for attempt in 1.. {
            match self.client.unchecked_key_page(&query).await {
                Ok(page) => return Ok(page),
                Err(error) if error.retryable() && attempt < ATTEMPTS_MAX => rt::sleep(pause).await,
                Err(error) => return Err(error.into()),
            }
            pause *= 2;
        }
        unreachable!("the last attempt returns")
    }

    /// The cursor of the next page; `None` at the end of the list.
    pub(super) fn cursor(&self) -> Option<&str> {
        self.next.as_deref()
    }

    /// How much of the ring has been listed, as a position of the [`progress`] bar.
    pub(super) fn done(&self) -> u64 {
        let token = self.next.as_deref().map(KeyPage::first_token);
        token.map_or(STEPS, |token| token.map_or(0, |token| token.0 / (u64::MAX / STEPS)))
    }

    /// Fails if the list may lack keys, because some members did not answer.
    pub(super) fn check(&self, state: &str) -> Result<(), CliError> {
        if self.missing.is_empty() {
            return Ok(());
        }
        let names: Vec<&String> = self.missing.iter().collect();
        Err(CliError::new(
            Exit::LevelNotMet,
            format!("no answer from {}, so some keys may be missing", list(&names)),
            state,
            "run it again when they are up and upgraded: `ringdove members` shows their states",
        ))
    }
}

/// A progress bar on a terminal, otherwise a hidden one.
pub(super) fn progress(output: &Output) -> ProgressBar {
    if !output.progress {
        return ProgressBar::hidden();
    }
    let style = ProgressStyle::with_template("{bar:32} {percent:>3} %  {elapsed}, {eta} to go");
    let style = style.expect("the template is well-formed");
    ProgressBar::new(STEPS).with_style(style.progress_chars("█▌░"))
}

/// The error for a temporary file of keys that cannot be written or read.
pub(super) fn no_space(error: &std::io::Error) -> CliError {
    let mut failure =
        CliError::io("a temporary file for sorting failed", error, "no key was printed");
    failure.next = "free some space, set TMPDIR to another directory, or add --unsorted".to_owned();
    failure
}
