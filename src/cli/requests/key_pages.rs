//! Lists keys page by page, for `keys`, `export` and `delete --prefix`.
//!
//! Invariant: a page that fails is requested again, at another endpoint if there is one, so no key
//! is left out or listed twice.

use std::collections::BTreeSet;
use std::ffi::OsString;

use indicatif::{ProgressBar, ProgressStyle};
use ringdove_client::RequestError;
use ringdove_protocol::wire::{KeyBounds, KeyQuery, TypedKey, TypedKeyPage};

use super::retries::{ATTEMPTS, retried};
use crate::cli::args::{BoundArgs, KeyEncoding};
use crate::cli::connection::{Client, key_bytes};
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::words::list;

/// The most keys in a page.
pub(in crate::cli) const PAGE_KEYS: u32 = 2_000;

/// The advice for a prefix that [`is_like_pattern`].
pub(in crate::cli) const NO_PATTERN: &str =
    "It is not a pattern, so leave out everything from * or ? on";

/// Whether a prefix may have been meant as a pattern of Redis's `KEYS`.
pub(in crate::cli) fn is_like_pattern(prefix: &[u8]) -> bool {
    prefix.iter().any(|byte| b"*?".contains(byte))
}

/// The keys that a command wants.
#[derive(Debug, Clone)]
pub(in crate::cli) struct KeyRange {
    /// `None` for all buckets.
    pub(in crate::cli) bucket: Option<String>,
    pub(in crate::cli) prefix: Vec<u8>,
    pub(in crate::cli) bounds: KeyBounds,
}

/// The bounds that a command line names.
pub(in crate::cli) fn bounds_of(
    args: &BoundArgs,
    encoding: KeyEncoding,
) -> Result<KeyBounds, CliError> {
    let bytes = |key: &Option<OsString>| match key {
        // An unset variable of a script must not open the range.
        Some(key) if key.is_empty() => Err(CliError::usage(
            "a bound of the range is empty",
            "name a key, or leave out --start or --end",
        )),
        Some(key) => key_bytes(encoding, key.as_encoded_bytes()),
        None => Ok(Vec::new()),
    };
    Ok(KeyBounds::new(bytes(&args.start)?, bytes(&args.end)?))
}

/// A list of keys that is being read.
pub(in crate::cli) struct KeyPages {
    client: Client,
    range: KeyRange,
    /// Whether the nodes list in byte order, and not in token order.
    is_sorted: bool,
    /// See [`KeyQuery::for_deletion`].
    for_deletion: bool,
    /// The cursor of the next page; `None` at the end.
    next: Option<String>,
    /// The members that did not answer, so that keys may be missing.
    missing: BTreeSet<String>,
}

impl KeyPages {
    /// Lists a range from a cursor on, in the order that the cursor belongs to. Without a cursor that
    /// is byte order.
    pub(in crate::cli) fn new(
        client: &Client,
        range: KeyRange,
        from: String,
    ) -> Result<Self, CliError> {
        let is_sorted = from.parse::<u64>().is_err();
        if range.bounds.has_history && !is_sorted {
            return Err(CliError::usage(
                "the cursor is not that of a snapshot",
                "leave out --from",
            ));
        }
        Ok(KeyPages {
            client: client.clone(),
            range,
            is_sorted,
            next: Some(from),
            for_deletion: false,
            missing: BTreeSet::new(),
        })
    }

    /// The same list in token order. It must not have begun.
    pub(in crate::cli) fn unsorted(self) -> Self {
        KeyPages { is_sorted: false, ..self }
    }

    /// The same list with the keys whose last delete has not reached a quorum.
    pub(in crate::cli) fn for_deletion(self) -> Self {
        KeyPages { for_deletion: true, ..self }
    }

    /// Begins the list again, in token order.
    pub(in crate::cli) fn restart_unsorted(&mut self) {
        self.is_sorted = false;
        self.next = Some(String::new());
        self.missing.clear();
    }

    /// Goes on behind a bucket that the list has reached. In token order this does nothing.
    pub(in crate::cli) fn skip_bucket(&mut self, bucket: &str) {
        if let Some(next) = self.next.as_mut().filter(|_| self.is_sorted) {
            *next = KeyBounds::cursor_at(&[bucket.as_bytes(), &[1]].concat());
        }
    }

    /// Whether the keys come in byte order.
    pub(in crate::cli) fn is_sorted(&self) -> bool {
        self.is_sorted
    }

    /// The next page, of at most `limit` keys; `None` at the end. A page may be empty although more
    /// keys follow.
    pub(in crate::cli) async fn next(
        &mut self,
        limit: u32,
    ) -> Result<Option<Vec<TypedKey>>, CliError> {
        let Some(after) = self.next.clone() else { return Ok(None) };
        let KeyRange { bucket, prefix, .. } = self.range.clone();
        let query = KeyQuery {
            bucket,
            prefix,
            after,
            limit,
            for_deletion: self.for_deletion,
            patience_ms: 0,
        };
        let mut page = self.ask(query).await?;
        self.next = (!page.next.is_empty()).then_some(page.next);
        self.missing.extend(page.missing);
        // In token order, nodes know nothing of the bounds.
        page.keys.retain(|line| self.range.bounds.has(&line.info.key));
        Ok(Some(page.keys))
    }

    async fn ask(&self, query: KeyQuery) -> Result<TypedKeyPage, CliError> {
        let bounds = self.is_sorted.then_some(&self.range.bounds);
        let page = || self.client.unchecked_key_page(&query, bounds);
        let page = retried(ATTEMPTS, RequestError::retryable, page).await?;
        // Once the list is incomplete, asking around would only delay each further page.
        Ok(match self.has_quorum() {
            true => self.client.completed_key_page(page, &query, bounds).await,
            false => page,
        })
    }

    /// The cursor of the next page; `None` at the end of the list.
    pub(in crate::cli) fn cursor(&self) -> Option<&str> {
        self.next.as_deref()
    }

    /// Whether every page so far has had a quorum.
    pub(in crate::cli) fn has_quorum(&self) -> bool {
        self.missing.is_empty()
    }

    /// Fails if the list may lack keys, because some members did not answer.
    pub(in crate::cli) fn check(&self, state: &str) -> Result<(), CliError> {
        if self.missing.is_empty() {
            return Ok(());
        }
        let names: Vec<&String> = self.missing.iter().collect();
        Err(CliError::new(
            Exit::LevelNotMet,
            format!("no answer from {}, so some keys may be missing", list(&names)),
            state,
            "run it again when `ringdove status` reports a healthy cluster; `ringdove doctor` says what these members lack",
        ))
    }
}

/// A count of the listed keys on a terminal, otherwise a hidden one.
pub(in crate::cli) fn progress(output: &Output) -> ProgressBar {
    if !output.progress {
        return ProgressBar::hidden();
    }
    let style = ProgressStyle::with_template("{human_pos} keys listed in {elapsed}");
    ProgressBar::no_length().with_style(style.expect("the template is well-formed"))
}

/// The error for a temporary file of keys that cannot be written or read.
pub(in crate::cli) fn no_space(error: &std::io::Error) -> CliError {
    let mut failure =
        CliError::io("a temporary file for sorting failed", error, "no key was printed");
    failure.next = "free some space, set TMPDIR to another directory, or add --unsorted".to_owned();
    failure
}
