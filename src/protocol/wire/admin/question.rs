//! Questions about a cluster, and their answers. The answers are also the command line's JSON.
//!
//! Invariant: fields are added, never renamed and never given another meaning.

use std::iter::Sum;

use serde::{Deserialize, Serialize};

use crate::wire::{ChangeOutcome, Explanation, KeyPage, PlanInfo, ProposedChange};

/// A request that is not coordinated by the replicas of one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Question {
    /// Everything that every node has of one key.
    Explain {
        /// The key's bucket.
        bucket: String,
        /// The key.
        #[serde(with = "serde_bytes_vec")]
        key: Vec<u8>,
    },
    /// Keys with siblings.
    Siblings {
        /// Only in this bucket; everywhere when `None`.
        bucket: Option<String>,
        /// The maximum number of keys.
        limit: u32,
    },
    /// A page of the keys that have a value, in the order of the ring.
    Keys {
        /// Only in this bucket; everywhere when `None`.
        bucket: Option<String>,
        /// Only keys that begin with this.
        #[serde(with = "serde_bytes_vec")]
        prefix: Vec<u8>,
        /// Empty for the first page, then the [`KeyPage::next`] of the page before.
        after: String,
        /// The maximum number of keys.
        limit: u32,
    },
    /// The health of the cluster.
    Status,
    /// The members of the cluster.
    Members,
    /// The partitions and their replicas.
    Ring,
    /// The plan of some ring changes, taken together. Changes nothing.
    Plan {
        /// The changes.
        changes: Vec<ProposedChange>,
    },
    /// Changes the ring. The changes are decided together by a quorum of members, or not at all.
    Change {
        /// The [`PlanInfo::basis`] of the plan that the operator has seen. Nothing is changed if
        /// the basis differs now. Empty if any will do.
        basis: String,
        /// The changes.
        changes: Vec<ProposedChange>,
    },
    /// Continues with these members alone, without a quorum. The others are considered lost, and
    /// are kept out.
    Force {
        /// The names or IDs of the remaining members. The asked node must be one of them.
        left: Vec<String>,
    },
    /// Every problem of the cluster.
    Doctor,
}

/// The answer to a question.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// The answer to [`Question::Explain`].
    Explain(Explanation),
    /// The answer to [`Question::Siblings`].
    Siblings(SiblingList),
    /// The answer to [`Question::Keys`].
    Keys(KeyPage),
    /// The answer to [`Question::Status`].
    Status(Status),
    /// The answer to [`Question::Members`].
    Members(Vec<MemberInfo>),
    /// The answer to [`Question::Ring`].
    Ring(RingInfo),
    /// The answer to [`Question::Plan`].
    Plan(PlanInfo),
    /// The answer to [`Question::Change`] and [`Question::Force`].
    Changed(ChangeOutcome),
    /// The outcome of a ring change was not known in time: it may have been decided, or may yet be.
    /// The text says why.
    Undecided(String),
    /// The answer to [`Question::Doctor`], with the most severe finding first.
    Doctor(Vec<Finding>),
}

/// A problem, or a process that takes time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// `bad` (act now), `waits` (temporary) or `fine` (a note).
    pub grade: String,
    /// The kind of problem, for programs. It stays the same when the wording changes.
    #[serde(default)]
    pub code: String,
    /// The fact and its effect, as sentences.
    pub what: String,
    /// For how many milliseconds the problem has existed, as far as the asked node knows.
    pub since_ms: Option<u64>,
    /// The names of the members that the finding is about, or waits for.
    pub members: Vec<String>,
    /// The remedy, as sentences; empty when there is none.
    pub next: String,
}

/// Keys with siblings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiblingList {
    /// Bucket, key, and how many values it has.
    pub keys: Vec<SiblingInfo>,
    /// Whether the list was cut at the limit.
    pub more: bool,
    /// The names of members that did not answer, or are catching up. Keys may then be missing.
    pub missing: Vec<String>,
    /// Whether fewer than a quorum of some partition's replicas have answered. The list is then only
    /// a part.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_quorum: bool,
}

/// One key with siblings.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SiblingInfo {
    /// The key's bucket.
    pub bucket: String,
    /// The key.
    #[serde(with = "serde_bytes_vec")]
    pub key: Vec<u8>,
    /// The largest number of values that one replica has.
    pub siblings: u16,
}

/// The health of the cluster, as one node sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The cluster's ID, as hex; empty while it is being founded.
    pub cluster_id: String,
    /// `healthy`, `degraded` or `unavailable`. [`ClusterHealth::of`](crate::wire::ClusterHealth::of)
    /// returns it as a type.
    pub health: String,
    /// The ring's epoch.
    pub epoch: u32,
    /// How many members there are.
    pub members: u32,
    /// How many of them are up: they answer heartbeats, and data can be sent there.
    pub members_up: u32,
    /// How many replicas partitions should have.
    pub copies: u8,
    /// How many partitions there are.
    pub partitions: u32,
    /// How many of them have all replicas up.
    pub partitions_whole: u32,
    /// How many of them have a quorum of replicas up, but not all.
    pub partitions_degraded: u32,
    /// How many of them have no quorum of replicas up.
    pub partitions_unavailable: u32,
    /// How many more members may fail before some key cannot be read or written at quorum.
    pub survives: u32,
    /// The ring changes in progress.
    pub moves: Vec<String>,
    /// Hints not delivered yet, on the nodes that answered.
    pub hints_pending: u64,
    /// Keys with siblings, as the first live replica of each sees it. There may be more unless
    /// [`Status::is_conflict_count_final`].
    pub conflicts: u64,
    /// Keys with a value, as the first live replica of each sees it.
    pub keys: u64,
    /// How many bytes one copy of their values takes.
    pub bytes: u64,
    /// Names of members that did not answer.
    pub missing: Vec<String>,
    /// The name of the answering node.
    pub node: String,
    /// The hints of the answering node since it started, without those of other nodes.
    #[serde(default)]
    pub node_hints: HintStats,
    /// How many bytes of keys, values and clocks the answering node has copied from others since it
    /// started.
    #[serde(default)]
    pub node_copied: u64,
    /// The answering node's log.
    #[serde(default)]
    pub node_log: LogStats,
    /// In how many seconds the node's disk will be full if the log grows as it did in the last
    /// hour. Absent if it does not grow.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_disk_full_in_s: Option<u64>,
    /// Why the node does not serve yet, as a sentence; empty when it serves.
    pub waiting: String,
    /// Sentences for operators: the health, then the most severe problems and their remedies.
    pub sentences: Vec<String>,
}

/// The size of a node's log. The write amplification of compaction is `(written + moved) /
/// written`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogStats {
    /// The size of the log's files in bytes, including key files.
    pub bytes: u64,
    /// About how many of those bytes are live.
    pub live: u64,
    /// How many bytes were written since the node started, without those of compaction.
    pub written: u64,
    /// How many bytes compaction has rewritten since then.
    pub moved: u64,
    /// How many bytes are free on the disk; 0 when the system does not say.
    pub free: u64,
}

impl Sum for LogStats {
    fn sum<I: Iterator<Item = Self>>(books: I) -> Self {
        books.fold(LogStats::default(), |sum, one| LogStats {
            bytes: sum.bytes + one.bytes,
            live: sum.live + one.live,
            written: sum.written + one.written,
            moved: sum.moved + one.moved,
            free: sum.free.max(one.free),
        })
    }
}

/// Hints and their outcomes: `created = delivered + superseded + pending`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HintStats {
    /// Hints kept since the node started, including those that it found on its disk then.
    pub created: u64,
    /// Hints that their replica has made durable.
    pub delivered: u64,
    /// Hints that were dropped because a later hint covers them, their actor ID is retired, or they
    /// are corrupt.
    pub superseded: u64,
    /// Hints that are kept now.
    pub pending: u64,
}

impl Sum for HintStats {
    fn sum<I: Iterator<Item = Self>>(books: I) -> Self {
        books.fold(HintStats::default(), |sum, one| HintStats {
            created: sum.created + one.created,
            delivered: sum.delivered + one.delivered,
            superseded: sum.superseded + one.superseded,
            pending: sum.pending + one.pending,
        })
    }
}

/// One member as `members` shows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberInfo {
    /// The member's name.
    pub name: String,
    /// The member's node ID, as hex.
    pub id: String,
    /// The member's address.
    pub addr: String,
    /// The member's zone.
    pub zone: String,
    /// `U` up or `D` down, then `N` normal, `J` joining (no data yet), `G` growing (more is
    /// coming), or `L` leaving. A member is only up if data can be sent to it, too.
    pub state: String,
    /// Whether the member is the leader, which drives ring changes.
    pub leader: bool,
    /// Whether the member is the answering node.
    pub me: bool,
    /// The member's number in the ring.
    pub number: u16,
    /// The member's share of all replicas, in percent.
    pub share_percent: String,
    /// Milliseconds since the member was last heard from; `None` for the answering node, or if it
    /// never was.
    pub seen_ms: Option<u64>,
    /// A problem that the member's state does not show, as a sentence; otherwise empty.
    #[serde(default)]
    pub note: String,
    /// The member's share of the data, relative to the others'.
    #[serde(default)]
    pub weight: u32,
}

/// The partitions and their replicas.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RingInfo {
    /// The ring's epoch.
    pub epoch: u32,
    /// How many replicas partitions should have.
    pub copies: u8,
    /// The partitions, by ascending slot.
    pub partitions: Vec<PartitionInfo>,
    /// Whether an operator paused rebalancing.
    #[serde(default)]
    pub paused: bool,
    /// Whether new members get no data until an operator rebalances.
    #[serde(default)]
    pub manual: bool,
    /// Every member, with or without data, by number.
    #[serde(default)]
    pub members: Vec<RingMember>,
}

/// The share that a member should have.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RingMember {
    /// The member's name.
    pub name: String,
    /// The member's share of the data, relative to the others'.
    pub weight: u32,
    /// How many slots the member should hold: its share by weight, as far as zones allow. 0 for a
    /// leaving member.
    pub fair: u32,
    /// Whether the member gets no data until an operator rebalances.
    pub staged: bool,
}

/// One partition of the ring.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionInfo {
    /// The partition's first slot.
    pub first: u16,
    /// How many slots the partition has.
    pub slots: u16,
    /// The names of the partition's replicas.
    pub owners: Vec<String>,
    /// The partition's current step of rebalancing, in words; empty if there is none.
    #[serde(default)]
    pub change: String,
    /// The names of the replicas that the partition will have in the end; empty if it has them.
    #[serde(default)]
    pub goal: Vec<String>,
    /// The names of former replicas that still have a copy.
    #[serde(default)]
    pub former: Vec<String>,
    /// The epoch in which the replica set last changed or took a step; 0 if it has not since the
    /// founding.
    #[serde(default)]
    pub since: u32,
}

/// Serializes bytes as a MessagePack byte string instead of a list of numbers.
pub(in crate::wire) mod serde_bytes_vec {
    use serde::de::{Error, SeqAccess, Visitor};
    use serde::{Deserializer, Serializer};

    pub(in crate::wire) fn serialize<S: Serializer>(
        bytes: &[u8],
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(bytes)
    }

    pub(in crate::wire) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Vec<u8>, D::Error> {
        struct Bytes;
        impl<'de> Visitor<'de> for Bytes {
            type Value = Vec<u8>;
            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("bytes")
            }
            fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<Self::Value, E> {
                Ok(bytes.to_vec())
            }
            fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Self::Value, A::Error> {
                let mut bytes = Vec::new();
                while let Some(byte) = seq.next_element()? {
                    bytes.push(byte);
                }
                Ok(bytes)
            }
        }
        deserializer.deserialize_bytes(Bytes)
    }
}
