//! Data types that merge: counters, hashes, sets and sorted sets.
//!
//! A typed key consists of its plain entry and of ordinary entries under *subkeys*, which have the
//! key's token. So replication, hinted handoff, anti-entropy, compaction and backups treat them
//! like any other entry, and concurrent writes of different members do not meet at all.
//!
//! | subkey | one for each | value |
//! |---|---|---|
//! | member | field of a hash, member of a set or sorted set | its bytes or its score |
//! | subtotal | member or string, and actor that increments it | the total of that actor's increments |
//! | TTL record | key | the TTL of all the others |
//!
//! A *cell* is one member, or the string itself, together with its subtotals.
//!
//! Invariant: what a key shows depends only on its entries and the time, so replicas with equal
//! entries agree. Not here: the commands (`wire::commands`), and running them (`shard::commands`).

mod amount;
mod cell;
mod kept_ttl;
pub mod list;
mod order;
mod score;
mod subkey;
mod subtotal;
mod ttl_record;
mod version;

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub use amount::{Amount, Decimal, parse_integer};
pub use cell::{Cell, Contribution, Precedence, SMALL_HASH_FIELDS_MAX, encode_member};
pub use kept_ttl::{KeptTtl, TtlChange, missed_renewal};
pub use order::{Bound, Order, Range};
pub use score::Score;
pub use subkey::{MEMBER_BYTES_MAX, Section, Subkey, member_hash};
pub use subtotal::{Subtotal, SubtotalState};
pub use ttl_record::{TtlRecord, TtlRecords, base_of};
pub use version::{
    Authorship, EXPIRY_WRITER, Part, REPAIR_WRITER, Subject, VersionName, renewal_in_version,
    versions_of,
};

/// The type of a key. A counter is a string.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum DataType {
    /// A plain value, a counter, or a number with increments on top.
    String,
    /// A map from fields to values.
    Hash,
    /// A set of members.
    Set,
    /// A set of members that are ordered by their scores.
    SortedSet,
}

impl DataType {
    /// All types. A key that has several after concurrent writes is reported as the first.
    pub const ALL: [DataType; 4] =
        [DataType::String, DataType::Hash, DataType::Set, DataType::SortedSet];

    /// The name that Redis's `TYPE` gives it.
    pub fn name(self) -> &'static str {
        match self {
            DataType::String => "string",
            DataType::Hash => "hash",
            DataType::Set => "set",
            DataType::SortedSet => "zset",
        }
    }
}

impl fmt::Display for DataType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == DataType::SortedSet { "sorted set" } else { self.name() })
    }
}

/// What a cell shows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Content {
    /// A string or the value of a hash's field. Counters are decimal text. The member of a set has
    /// no bytes.
    Bytes(Bytes),
    /// The score of a sorted set's member.
    Score(Score),
}

impl Content {
    /// The content of a set's member.
    pub const EMPTY: Content = Content::Bytes(Bytes::new());

    /// The content as a client sees it. A score becomes text.
    pub fn into_bytes(self) -> Bytes {
        match self {
            Content::Bytes(bytes) => bytes,
            Content::Score(score) => score.to_string().into(),
        }
    }

    /// The score, if this is one.
    pub fn score(&self) -> Option<Score> {
        match self {
            Content::Bytes(_) => None,
            Content::Score(score) => Some(*score),
        }
    }

    /// About how many bytes it takes in a message.
    pub fn size(&self) -> usize {
        match self {
            Content::Bytes(bytes) => bytes.len(),
            Content::Score(_) => 8,
        }
    }
}
