//! The commands on the history of a key, and their results.
//!
//! All times are in milliseconds since 1970. Not here: how versions are stored (`types`), and running
//! the commands (`shard::execution`).

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::causality::Dot;
use crate::types::{Content, DataType};
use crate::wire::ShownValue;

/// An upper bound of what a version, a value or a member adds to a frame besides its bytes.
pub const HISTORY_ITEM_OVERHEAD: usize = 256;

/// A member's hybrid logical clock. It precedes a frame that must not be followed by an earlier
/// stamp, and has no answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Time(pub u64);

/// A place in the list of a key's versions, which goes from new to old.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct VersionPlace {
    /// The stamp of a write.
    pub written_at: u64,
    /// Its dot.
    pub dot: Dot,
}

/// One command on the history of a key. Each variant names the [`HistoryResult`] that it gives.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "each variant describes its fields")]
pub enum HistoryCommand {
    /// Lists up to `limit` versions that are older than the place `before`, each with at most
    /// `bytes` of its content: `Versions`.
    Versions { before: Option<VersionPlace>, limit: u32, bytes: u32 },
    /// Reads the key as it was `at` a time, or its members `after` one: `Past`.
    Past { at: u64, after: Option<(DataType, Bytes)> },
    /// Finds the latest values that all siblings had seen: `Ancestry`.
    Ancestry,
    /// Writes the key again as it was at the time `to`, unless it has changed after `until`:
    /// `Reverted`. A `dry_run` only tells the outcome.
    Revert { to: u64, until: u64, dry_run: bool },
    /// Deletes all versions but those of the live values: `Count` of them.
    Purge,
    /// Prunes and repairs the history, as the replicas do by themselves: `Count` of the changes.
    Sweep,
}

impl HistoryCommand {
    /// Whether the command may write.
    pub fn writes(&self) -> bool {
        self.adds() || self.erases()
    }

    /// Whether the command may write values.
    pub fn adds(&self) -> bool {
        matches!(self, HistoryCommand::Revert { dry_run: false, .. })
    }

    /// Whether the command may delete versions, which only an admin may do.
    pub fn erases(&self) -> bool {
        matches!(self, HistoryCommand::Purge | HistoryCommand::Sweep)
    }

    /// Whether the command needs the state at a time, which only a majority of the replicas knows.
    pub fn needs_majority(&self) -> bool {
        !matches!(self, HistoryCommand::Versions { .. } | HistoryCommand::Ancestry)
    }
}

/// Why a command on the history of a key was not done.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum HistoryError {
    /// The bucket has no policy with a history.
    #[error("the bucket keeps no history")]
    NotKept,
    /// The members have not yet prepared the bucket's new history.
    #[error("the bucket's history is still being prepared")]
    Preparing,
    /// The time is not in the range that can be read.
    #[error("the time is outside the bucket's history")]
    Outside {
        /// The earliest time that can be read.
        first: u64,
        /// The node's present time.
        last: u64,
    },
    /// Another node's clock may not have passed the time yet. The command can be sent again later.
    #[error("the time is too recent")]
    TooRecent {
        /// For how many milliseconds it will be.
        wait_ms: u64,
    },
    /// The key's history was purged after the time.
    #[error("the key's history was purged")]
    Purged {
        /// When that was.
        at: u64,
    },
    /// The key had more siblings than one request can hold.
    #[error("the key's siblings are too large for one request")]
    TooLarge,
}

/// The result of a [`HistoryCommand`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum HistoryResult {
    /// Some versions.
    Versions(VersionPage),
    /// The key at a time, or a part of it.
    Past(PastPage),
    /// The siblings and their common ancestors.
    Ancestry(Ancestry),
    /// What a revert has done.
    Reverted(Reverted),
    /// A number of versions.
    Count(u64),
}

/// What a write has done.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum WriteKind {
    /// It has written a value or a member.
    Put,
    /// It has deleted values, a member or increments.
    Delete,
    /// It has added to a number. The content is the total that was added through its node.
    Increment,
    /// It has changed the TTL, or removed it.
    Ttl,
    /// It has erased the earlier versions.
    Purge,
}

impl WriteKind {
    /// The kind as users see it.
    pub fn name(self) -> &'static str {
        match self {
            WriteKind::Put => "put",
            WriteKind::Delete => "delete",
            WriteKind::Increment => "increment",
            WriteKind::Ttl => "ttl",
            WriteKind::Purge => "purge",
        }
    }
}

/// One write in the history of a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct KeyVersion {
    /// Its stamp and its dot.
    pub place: VersionPlace,
    /// What it has done.
    pub kind: WriteKind,
    /// The type and the name of the member that it is about, unless that is the whole key or its string.
    pub member: Option<(DataType, Bytes)>,
    /// The beginning of what it has written.
    pub content: Option<Content>,
    /// The length of the whole content.
    pub bytes: u64,
    /// The name of its writer.
    pub writer: String,
    /// The deadline that it has given.
    pub expires_at: Option<u64>,
    /// Whether no later write has replaced it.
    pub is_live: bool,
    /// The newest earlier version of the same string or member that its writer had seen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub based_on: Option<Dot>,
}

/// Some versions of a key, from new to old.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct VersionPage {
    /// The versions.
    pub versions: Vec<KeyVersion>,
    /// Where the list goes on, if there are older ones.
    pub next: Option<VersionPlace>,
    /// The earliest time at which the key can be read; `None` while the history is being prepared.
    pub first_readable: Option<u64>,
}

/// A member, or the sum of a counter, as it was at a time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PastMember {
    /// Its type. [`DataType::String`] stands for a counter.
    pub data_type: DataType,
    /// Its name, which is empty for a counter.
    pub name: Bytes,
    /// Its content.
    pub content: Content,
    /// The deadline that it had.
    pub expires_at: Option<u64>,
}

/// A key as it was at a time, or some of its members.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastPage {
    /// The plain values, unless the key was a counter. They come before the members, in several
    /// pages if they do not fit into one.
    pub values: Vec<ShownValue>,
    /// The members, ordered by type.
    pub members: Vec<PastMember>,
    /// The member or the sibling after which the next page begins, if there is one.
    pub next: Option<(DataType, Bytes)>,
}

/// The plain values of a key, and the latest ones that all their writers had seen.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Ancestry {
    /// The live values, by stamp and then by dot.
    pub siblings: Vec<ShownValue>,
    /// The common ancestors. There are several if the writers had seen siblings, and none if they had
    /// seen no value. `None` if the history does not reach back that far.
    pub ancestors: Option<Vec<ShownValue>>,
    /// Of three or more siblings, some may share later ancestors than all do. So for each sibling
    /// after the first, these are the ancestors that it shares with any earlier one. It is empty
    /// for two siblings.
    pub merge_bases: Vec<Option<Vec<ShownValue>>>,
}

/// What a revert does to a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum RevertOutcome {
    /// Nothing, because the key is as it was.
    Unchanged,
    /// The key gets its earlier content.
    Restored,
    /// The key is deleted, because it did not exist or would have expired by now.
    Deleted,
    /// The key, or a part of it, is left alone because it has changed after the period to undo.
    ChangedLater,
    /// Nothing, because the key is or was a lease.
    Lease,
    /// Nothing, because the key's history was purged after that time.
    Purged,
}

impl RevertOutcome {
    /// The outcome as users see it.
    pub fn name(self) -> &'static str {
        match self {
            RevertOutcome::Unchanged => "unchanged",
            RevertOutcome::Restored => "restored",
            RevertOutcome::Deleted => "deleted",
            RevertOutcome::ChangedLater => "changed_later",
            RevertOutcome::Lease => "lease",
            RevertOutcome::Purged => "purged",
        }
    }
}

/// The result of a revert for one key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Reverted {
    /// What is done to the key.
    pub outcome: RevertOutcome,
    /// Whether something that the key had at that time has expired since, and does not come back.
    pub has_expired: bool,
}

impl HistoryResult {
    /// An upper bound of the result's bytes in a frame.
    pub(in crate::wire) fn size(&self) -> usize {
        let value = |it: &ShownValue| HISTORY_ITEM_OVERHEAD + it.bytes.len() + it.writer.len();
        let member = |it: &PastMember| HISTORY_ITEM_OVERHEAD + it.name.len() + it.content.size();
        let version = |it: &KeyVersion| {
            let name = it.member.as_ref().map_or(0, |(_, name)| name.len());
            HISTORY_ITEM_OVERHEAD
                + name
                + it.writer.len()
                + it.content.as_ref().map_or(0, Content::size)
        };
        match self {
            HistoryResult::Versions(page) => page.versions.iter().map(version).sum(),
            HistoryResult::Past(page) => {
                page.values.iter().map(value).chain(page.members.iter().map(member)).sum()
            }
            HistoryResult::Ancestry(it) => {
                let ancestors = it.merge_bases.iter().chain([&it.ancestors]).flatten().flatten();
                it.siblings.iter().chain(ancestors).map(value).sum()
            }
            HistoryResult::Reverted(_) | HistoryResult::Count(_) => 0,
        }
    }
}
