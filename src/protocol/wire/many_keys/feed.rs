//! The feed of changes: pages of the keys that have changed since a cursor.
//!
//! A change says only "read this key again". It comes at least once, often once for each replica,
//! and in no order. If a node cannot tell all changes since a cursor, the page says so with
//! [`ChangePage::is_reset`]. To mirror a bucket, a consumer takes a cursor, lists the keys, and
//! then follows the feed. After a reset it lists them again.
//!
//! Not here: how the changes are recorded and collected (`shard::feed`).

use std::fmt;
use std::str::FromStr;

use bytes::Bytes;
use data_encoding::BASE64URL_NOPAD;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::checksum::crc32c;
use crate::wire::admin::question::serde_bytes_vec;

/// The most changes on one page. A higher limit is lowered to this one.
pub const CHANGES_MAX: u32 = 1000;
/// The size of the checksum at the end of a cursor.
const CHECKSUM_BYTES: usize = 4;

/// A request for the next page of changes. The answer is a
/// [`ClusterAnswer::Changes`](crate::wire::ClusterAnswer::Changes), and comes within `wait_ms` plus the
/// time that a list of keys may take. The request has no effect, and may be repeated at any node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ChangeQuery {
    /// Only in this bucket; everywhere when `None`, which needs a token for all buckets.
    pub bucket: Option<String>,
    /// Only keys that begin with this.
    #[serde(with = "serde_bytes_vec")]
    pub prefix: Vec<u8>,
    /// The cursor of the page before. With `None` the feed begins now: the answer comes at once,
    /// and has a cursor but no changes.
    pub cursor: Option<FeedCursor>,
    /// Only keys that have conflicting values.
    pub conflicts_only: bool,
    /// The maximum number of changes, from 1 to [`CHANGES_MAX`].
    pub limit: u32,
    /// How long to wait if there is no change yet, in milliseconds, at most
    /// [`WAIT_MS_MAX`](crate::wire::WAIT_MS_MAX).
    pub wait_ms: u32,
    /// How long the page waits for members beyond that, in milliseconds. With 0 the node decides.
    /// Only a node's own fronts set it, so it is never sent.
    #[serde(skip)]
    pub patience_ms: u32,
}

impl ChangeQuery {
    /// A query for all changes of a bucket from now on, with full pages and without a wait.
    pub fn new(bucket: Option<String>) -> Self {
        ChangeQuery {
            bucket,
            prefix: Vec::new(),
            cursor: None,
            conflicts_only: false,
            limit: CHANGES_MAX,
            wait_ms: 0,
            patience_ms: 0,
        }
    }

    /// Selects the keys that begin with this.
    #[must_use]
    pub fn with_prefix(self, prefix: impl Into<Vec<u8>>) -> Self {
        ChangeQuery { prefix: prefix.into(), ..self }
    }

    /// Sets where the feed continues.
    #[must_use]
    pub fn with_cursor(self, cursor: Option<FeedCursor>) -> Self {
        ChangeQuery { cursor, ..self }
    }

    /// Sets whether only keys with conflicting values are reported.
    #[must_use]
    pub fn with_conflicts_only(self, conflicts_only: bool) -> Self {
        ChangeQuery { conflicts_only, ..self }
    }

    /// Sets the maximum number of changes on a page.
    #[must_use]
    pub fn with_limit(self, limit: u32) -> Self {
        ChangeQuery { limit, ..self }
    }

    /// Sets how long to wait for the first change.
    #[must_use]
    pub fn with_wait_ms(self, wait_ms: u32) -> Self {
        ChangeQuery { wait_ms, ..self }
    }
}

/// A page of the feed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangePage {
    /// The keys that have changed, each once. A page may have none before the wait is over.
    pub changes: Vec<ChangedKey>,
    /// Where the feed continues. Use it also after a page without changes, because the cursor
    /// before may be about to become too old.
    pub cursor: FeedCursor,
    /// Whether changes since the query's cursor may have been lost. The page then has no changes,
    /// and its cursor begins now.
    pub is_reset: bool,
    /// Whether further changes may be ready, so that the consumer has not caught up.
    pub has_more: bool,
    /// The names of members that did not answer. Changes that only they have come later.
    pub missing: Vec<String>,
}

impl ChangePage {
    /// A page after which the consumer has caught up with all members.
    pub fn new(changes: Vec<ChangedKey>, cursor: FeedCursor) -> Self {
        ChangePage { changes, cursor, is_reset: false, has_more: false, missing: Vec::new() }
    }
}

/// A key that was written or deleted, has expired, or has got another TTL. A change of a member or
/// a counter is reported as one of its key.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ChangedKey {
    /// The key's bucket.
    pub bucket: String,
    /// The key.
    #[serde(with = "serde_bytes_vec")]
    pub key: Vec<u8>,
    /// Whether a replica had conflicting values of the key when the page was made.
    pub has_conflict: bool,
}

impl ChangedKey {
    /// A change of this key.
    pub fn new(bucket: impl Into<String>, key: impl Into<Vec<u8>>, has_conflict: bool) -> Self {
        ChangedKey { bucket: bucket.into(), key: key.into(), has_conflict }
    }
}

/// A position in the feed, which any node of the cluster can continue. It does not depend on the
/// bucket, the prefix or the filter.
///
/// As text it has only letters, digits, `-` and `_`, and begins with a letter. It grows by about 20
/// characters with each shard of each member.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct FeedCursor(Bytes);

/// A text that is not a [`FeedCursor`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("this is not a cursor of the feed, or not all of one")]
#[non_exhaustive]
pub struct BadFeedCursor;

impl FeedCursor {
    /// The cursor with this content. Only nodes make content that a node accepts.
    pub fn seal(mut content: Vec<u8>) -> Self {
        let checksum = crc32c(&content);
        content.extend_from_slice(&checksum.to_le_bytes());
        FeedCursor(content.into())
    }

    /// The content, unless the checksum is wrong.
    pub(in crate::wire) fn content(&self) -> Result<&[u8], BadFeedCursor> {
        match self.0.split_last_chunk::<CHECKSUM_BYTES>() {
            Some((content, checksum))
                if !content.is_empty() && crc32c(content).to_le_bytes() == *checksum =>
            {
                Ok(content)
            }
            _ => Err(BadFeedCursor),
        }
    }

    /// The length of the cursor in a frame.
    pub(in crate::wire) fn size(&self) -> usize {
        self.0.len()
    }
}

impl fmt::Display for FeedCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&BASE64URL_NOPAD.encode(&self.0))
    }
}

impl FromStr for FeedCursor {
    type Err = BadFeedCursor;

    fn from_str(text: &str) -> Result<Self, BadFeedCursor> {
        let bytes = BASE64URL_NOPAD.decode(text.as_bytes()).map_err(|_| BadFeedCursor)?;
        let cursor = FeedCursor(bytes.into());
        cursor.content()?;
        Ok(cursor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_is_read_from_its_whole_text_only() {
        let cursor = FeedCursor::seal(vec![1, 0xff, 0xfe, 3, 4]);
        let text = cursor.to_string();
        assert_eq!(text.parse(), Ok(cursor));
        for len in 0..text.len() {
            assert_eq!(text[..len].parse::<FeedCursor>(), Err(BadFeedCursor), "{len}");
        }
        assert_eq!("AAAAAA".parse::<FeedCursor>(), Err(BadFeedCursor));
    }
}
