//! Questions about a cluster, and the answers: the shapes of the command line's JSON.
//!
//! Invariant: fields are added, never renamed and never given another meaning.

use std::iter::Sum;

use serde::{Deserialize, Serialize};

use super::{ChangeOutcome, Explanation, KeyPage, PlanInfo, ProposedChange};

/// A question that no single key's data answers.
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
        /// At most this many.
        limit: u32,
    },
    /// A page of the keys that have a value, in the order of the ring. Since protocol 6.
    Keys {
        /// Only in this bucket; everywhere when `None`.
        bucket: Option<String>,
        /// Only keys that begin with this.
        #[serde(with = "serde_bytes_vec")]
        prefix: Vec<u8>,
        /// Empty for the first page, then the [`KeyPage::next`] of the page before.
        after: String,
        /// At most this many.
        limit: u32,
    },
    /// The health of the cluster.
    Status,
    /// Its members.
    Members,
    /// Its partitions and their replicas.
    Ring,
    /// The plan of ring changes, all of them at once. Changes nothing.
    Plan {
        /// The changes.
        changes: Vec<ProposedChange>,
    },
    /// Change the ring, all of it at once. It is decided by a quorum of members, or not at all.
    Change {
        /// The [`PlanShown::basis`] that it was planned from; nothing is changed if it is another one now. Empty if any
        /// will do.
        basis: String,
        /// The changes.
        changes: Vec<ProposedChange>,
    },
    /// Continue with these members alone, without a quorum: the others are lost, and are kept out.
    Force {
        /// Names or ids of those that are left; the asked node is one of them.
        left: Vec<String>,
    },
    /// Every problem.
    Doctor,
}

/// The answer to a question.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// To [`Question::Explain`].
    Explain(Explanation),
    /// To [`Question::Siblings`].
    Siblings(SiblingList),
    /// To [`Question::Keys`].
    Keys(KeyPage),
    /// To [`Question::Status`].
    Status(Status),
    /// To [`Question::Members`].
    Members(Vec<MemberInfo>),
    /// To [`Question::Ring`].
    Ring(RingInfo),
    /// To [`Question::Plan`].
    Plan(PlanInfo),
    /// To [`Question::Change`] and [`Question::Force`].
    Changed(ChangeOutcome),
    /// To the same, when the outcome is not known in time: it may have been decided, or may yet be. Why, as a sentence.
    Undecided(String),
    /// To [`Question::Doctor`], the gravest first.
    Doctor(Vec<Finding>),
}

/// A problem, or something that takes its time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// `bad` (act now), `waits` (passes by itself) or `fine` (a note).
    pub grade: String,
    /// The kind of problem, for programs: it stays the same whatever the sentences say. Empty from older nodes.
    #[serde(default)]
    pub code: String,
    /// The fact and its effect, as sentences.
    pub what: String,
    /// For how many milliseconds, as far as the asked node knows.
    pub since_ms: Option<u64>,
    /// The names of the members that it is about, or waits for.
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
    /// Names of silent members: keys that only they hold are missing.
    pub missing: Vec<String>,
}

/// One key with siblings.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SiblingInfo {
    /// Its bucket.
    pub bucket: String,
    /// The key.
    #[serde(with = "serde_bytes_vec")]
    pub key: Vec<u8>,
    /// How many values one replica has at most.
    pub siblings: u16,
}

/// The health of the cluster, as one node sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The cluster's ID, as hex; empty while it is being founded.
    pub cluster_id: String,
    /// `healthy`, `degraded` or `unavailable`.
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
    /// Ring changes under way.
    pub moves: Vec<String>,
    /// Hints not delivered yet, on the nodes that answered.
    pub hints_pending: u64,
    /// Keys with siblings, as the first live replica of each sees it.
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
    /// How many bytes of keys, values and clocks the answering node has copied from others since it started.
    #[serde(default)]
    pub node_copied: u64,
    /// The answering node's log.
    #[serde(default)]
    pub node_log: LogStats,
    /// After how many seconds its disk will be full if the log grows as it did in the last hour. Absent if it does not
    /// grow, and from earlier releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_disk_full_in_s: Option<u64>,
    /// Why the node does not serve yet, as a sentence; empty when it serves.
    pub waiting: String,
    /// Sentences for people: the health, then the gravest problems and their remedies.
    pub sentences: Vec<String>,
}

/// The log of a node on its disk. Writing data again to free space costs `(written + moved) / written`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogStats {
    /// How many bytes its files have, key files included.
    pub bytes: u64,
    /// About how many of them count.
    pub live: u64,
    /// How many were written since the node started, without those that were moved.
    pub written: u64,
    /// How many were moved to free space since then.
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
    /// Kept since the node started, those that it found on its disk then included.
    pub created: u64,
    /// On the synced disk of the member that they were for.
    pub delivered: u64,
    /// Dropped, because a later hint had seen what they bring, because their actor is retired, or because the disk let them
    /// rot.
    pub superseded: u64,
    /// Kept now.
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
    /// Its name for people.
    pub name: String,
    /// Its node id, as hex.
    pub id: String,
    /// Its address.
    pub addr: String,
    /// Its zone.
    pub zone: String,
    /// `U` up or `D` down, then `N` normal, `J` joining (no data yet), `G` growing (more is coming), or `L` leaving. Up means
    /// that it takes data, too.
    pub state: String,
    /// Whether it is the leader, which drives ring changes.
    pub leader: bool,
    /// Whether it is the node that answers.
    pub me: bool,
    /// Its number in the ring.
    pub number: u16,
    /// Its share of all copies, in percent.
    pub share_percent: String,
    /// Milliseconds since it was last heard; `None` for the answering node, or if never.
    pub seen_ms: Option<u64>,
    /// A problem with it that its state does not show, as a sentence; empty otherwise.
    #[serde(default)]
    pub note: String,
    /// Its share of the data, relative to the others'.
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
    /// Its name for people.
    pub name: String,
    /// Its share of the data, relative to the others'.
    pub weight: u32,
    /// The slots that it should hold: its share by weight, as far as zones allow. 0 for a leaving member.
    pub fair: u32,
    /// Whether it gets no data until an operator rebalances.
    pub staged: bool,
}

/// One partition of the ring.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionInfo {
    /// Its first slot.
    pub first: u16,
    /// How many slots it has.
    pub slots: u16,
    /// The names of its replicas.
    pub owners: Vec<String>,
    /// The rebalancing step that it is in, in words; empty when it is in none.
    #[serde(default)]
    pub change: String,
    /// The names of the replicas that it will have in the end; empty when it has them.
    #[serde(default)]
    pub goal: Vec<String>,
    /// The names of former replicas that still have a copy.
    #[serde(default)]
    pub former: Vec<String>,
    /// The epoch in which it changed last, or took a step; 0 when not since the founding.
    #[serde(default)]
    pub since: u32,
}

/// Bytes as MessagePack's byte string and not as a list of numbers.
pub(super) mod serde_bytes_vec {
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
