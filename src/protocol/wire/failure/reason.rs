//! The reasons why a node refuses a request, as a type.
//!
//! To add a reason, add a variant here, its code in [`FailureReason::code`], its English in
//! `wording.rs` and an example in `tests.rs`. The compiler or a test points out a step that is
//! missing. The names of variants and fields are sent, so they never change, and a field that is
//! added later needs `#[serde(default)]`.

use serde::{Deserialize, Serialize};

use super::{Denial, FailureCode, UnmetLevel};
use crate::causality::{ContextError, Dot};
use crate::key::KeyError;
use crate::ring::steps;
use crate::types::DataType;
use crate::wire::{Level, ScriptFailure};

/// Why a request was refused. A refused request had no effect, and will have none.
///
/// Programs match on the variant, or on the coarser [`code`](Self::code). People read its
/// `Display` form, or the parts [`problem`](Self::problem) and [`remedy`](Self::remedy). Later
/// releases add variants and fields, and may change the English.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum FailureReason {
    /// The client's token does not allow the request.
    Forbidden(Denial),

    /// The key or the name of its bucket is invalid.
    InvalidKey {
        /// What is wrong with it, in English.
        problem: String,
    },
    /// The writer's name or the TTL of a write is invalid.
    InvalidWrite {
        /// What is wrong with it, in English.
        problem: String,
    },
    /// The cursor of a key listing is not one that a node returned.
    InvalidCursor,
    /// The cursor of the feed is not one that a node of this cluster returned.
    InvalidFeedCursor,
    /// The watched key is a collection with too many members to have a version.
    #[non_exhaustive]
    TooLargeToWatch {
        /// The most members that a watched collection may have.
        limit_members: usize,
    },
    /// The value is larger than a value may be.
    #[non_exhaustive]
    ValueTooLarge {
        /// The size of the value.
        bytes: usize,
        /// The size of the largest value allowed.
        limit_bytes: usize,
    },
    /// A member of a collection is longer than a member may be.
    #[non_exhaustive]
    MemberTooLong {
        /// The length of the member.
        bytes: usize,
        /// The length of the longest member allowed.
        limit_bytes: usize,
    },
    /// The writes of a transaction on one key would not fit into one batch.
    #[non_exhaustive]
    TransactionTooLarge {
        /// The most members that a transaction may write or remove.
        limit_members: usize,
        /// The most bytes of its batch.
        limit_bytes: usize,
    },
    /// A serial operation would read or write too much at once.
    #[non_exhaustive]
    SerialTooLarge {
        /// The most members that it may visit.
        limit_members: usize,
        /// The most bytes that it may write.
        limit_bytes: usize,
    },
    /// A script was abandoned, or could not start.
    #[non_exhaustive]
    ScriptAbandoned {
        /// The limit that it has met.
        cause: ScriptFailure,
    },
    /// A serial operation needs a majority of the key's replicas, and too few are reachable.
    #[non_exhaustive]
    NoMajority {
        /// The number of replicas that are a majority.
        needed: usize,
        /// The number of replicas that are up.
        reachable: usize,
    },
    /// No majority has agreed on a serial operation before its deadline.
    SerialNotDecided,
    /// The request has a list or several keys, and its bucket is not serial.
    NeedsSerialBucket,
    /// The request has keys in several slots of a tagged bucket, and commands that need a single one.
    CrossSlot,
    /// The request has keys in more slots of a tagged bucket than a transaction may have.
    TooManySlots,
    /// A transaction across slots has held the lock of the key's slot until the request's deadline.
    SlotLocked,
    /// A write to a serial bucket has not seen all that its key has, and so would become a sibling.
    NotSeen,
    /// A plain read has found a list.
    IsList,
    /// A plain read has found a collection.
    #[non_exhaustive]
    WrongType {
        /// The type of the key.
        data_type: DataType,
    },
    /// The level asks for more replicas than the key has, so it can never be met.
    #[non_exhaustive]
    LevelTooHigh {
        /// The level of the request.
        level: Level,
        /// The number of replicas that the level needs.
        needed: usize,
        /// The number of replicas that the key has.
        replicas: usize,
        /// Which level of the request that is.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        unmet: Option<UnmetLevel>,
    },
    /// The write is both strict and local. A node of 0.1.4 refuses that while the replicas are not
    /// counted by zone.
    StrictLocalWrite,
    /// A retry names the operation ID of a different write of the same key.
    OperationIdReused,
    /// The delete is blind, so it could not remove any value.
    BlindDelete,
    /// The node has no value for a delete without a context, and reaches too few replicas to find one.
    NoValueToDelete,
    /// The order of a sorted set, which ranks and ranges need, does not fit into the node's memory.
    SortedSetTooLarge,
    /// The request needs a feature that is switched on only once every member is upgraded.
    #[non_exhaustive]
    UpgradeIncomplete {
        /// What the cluster cannot do yet, in English.
        ability: String,
    },
    /// A plan, a change of the ring or a forced epoch is not possible.
    #[non_exhaustive]
    RingRequestRefused {
        /// What was asked for.
        request: RingRequest,
        /// The obstacle, in English.
        problem: String,
        /// What helps, in English.
        remedy: String,
    },
    /// The frame violates the protocol. The node closes the connection.
    MalformedFrame {
        /// What is wrong with it, in English.
        problem: String,
    },
    /// The reply is larger than a frame may be.
    ReplyTooLarge {
        /// The error of the encoder, in English.
        problem: String,
    },
    /// The request reached a shard that does not hold its key. This is a bug in the node.
    WrongShard,
    /// A question for the control plane reached a shard. This is a bug in the node.
    NotForShards,

    /// The causal context belongs to another key or cluster, or was altered.
    ForeignContext,
    /// The causal context has the format of a later release.
    #[non_exhaustive]
    UnknownContextFormat {
        /// The version of its format.
        version: u8,
    },
    /// The write would give the key more siblings than it may have.
    #[non_exhaustive]
    TooManySiblings {
        /// The number of values that the key has.
        siblings: usize,
        /// The number that it may have.
        limit: usize,
    },

    /// Too few replicas are reachable for the level of a read.
    #[non_exhaustive]
    TooFewReplicasForRead {
        /// The level of the request.
        level: Level,
        /// The number of replicas that the level needs.
        needed: usize,
        /// The number of replicas that are reachable.
        reachable: usize,
        /// Whether one of the reachable replicas is catching up, and so does not count.
        catching_up: bool,
        /// Which level of the request that is.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        unmet: Option<UnmetLevel>,
    },
    /// Too few replicas are reachable for the level of a write.
    #[non_exhaustive]
    TooFewReplicasForWrite {
        /// The level of the request.
        level: Level,
        /// The number of nodes that the level needs.
        needed: usize,
        /// The number of replicas that are reachable.
        reachable: usize,
        /// The number of fallbacks that are reachable. Only a node of 0.1.4 counts them.
        fallbacks: usize,
        /// Whether the write was strict, so that hints could not keep it if it were available.
        strict: bool,
        /// Which level of the request that is.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        unmet: Option<UnmetLevel>,
    },
    /// The zone of the node has too few replicas of the key for a local request, or none.
    #[non_exhaustive]
    TooFewReplicasInZone {
        /// The zone. It is empty for the members that have none.
        zone: String,
        /// The level of the request.
        level: Level,
        /// The number of replicas that the level needs.
        needed: usize,
        /// The number of the key's replicas in the zone.
        replicas: usize,
        /// Which level of the request that is.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        unmet: Option<UnmetLevel>,
    },
    /// The node holds no replica of the key, and reaches none to forward the request to.
    #[non_exhaustive]
    NoReplicaReachable {
        /// The level of the request.
        level: Level,
    },
    /// Too few replicas answered a read in time.
    #[non_exhaustive]
    TooFewAnswers {
        /// The number of answers that count for the level.
        answered: usize,
        /// The number that the level needs.
        needed: usize,
        /// The number of further replicas that answered while they were catching up.
        catching_up: usize,
        /// Which level of the request that is.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        unmet: Option<UnmetLevel>,
    },
    /// The node forwarded a read, and no replica answered in time.
    ForwardedReadTimedOut,
    /// The value has expired, but too few replicas confirmed its delete.
    ExpiryNotConfirmed,
    /// The write would delete what seems to have expired, and no majority could confirm that.
    ExpiryInDoubt,
    /// No replica is reachable, and the node keeps no hints because it is leaving the cluster.
    NoHintsWhileLeaving,

    /// No replica that answered has seen everything that the floor of the read covers.
    FloorNotReached,
    /// A read at level all found a replica that has not seen everything that its floor covers.
    FloorNotOnAllReplicas,
    /// No replica is reachable, and the node's hints do not cover the floor of the read.
    FloorNotInHints,
    /// The answer to a read depends on data that the node's disk cannot make durable.
    NotDurable,

    /// The node sheds load, because the request would wait too long in its queue.
    Overloaded,
    /// A shard has reached its limit of requests, bytes or acknowledgements in flight.
    #[non_exhaustive]
    InFlightLimit {
        /// The number of requests in flight.
        requests: usize,
        /// The bytes that these requests hold.
        bytes: u64,
        /// The number of acknowledgements that wait for an fsync.
        awaiting_fsync: usize,
    },
    /// A shard or a connection has as many waiting watches and requests for changes as it may.
    TooManyWatchers {
        /// The number that may wait.
        limit: usize,
    },
    /// A queue between the threads of the node is full.
    QueueFull,
    /// The queue of the shard that holds the key is full.
    ShardQueueFull,
    /// The queue of the control plane is full.
    ControlQueueFull,
    /// The node is already computing as many plans as it may.
    PlannerBusy,
    /// The client has not read the replies that its connection already holds.
    UnreadReplies,
    /// The node holds as many bytes of large HTTP bodies as it may.
    TooManyLargeBodies,
    /// A write would return more than its client's node has room for. That node waits for the room and
    /// repeats the write, so clients do not see this reason.
    #[non_exhaustive]
    ReplyNeedsRoom {
        /// About the size of the reply.
        bytes: u32,
    },
    /// No replica is reachable, and the node has no room for further hints.
    #[non_exhaustive]
    HintsFull {
        /// The size of the hints that the shard holds.
        bytes: u64,
    },
    /// The node's disk did not deliver the values in time.
    DiskReadTimedOut,

    /// The node's disk failed, so the node is read-only until it is restarted.
    #[non_exhaustive]
    DiskFailed {
        /// The error of the operating system, in English.
        cause: String,
    },
    /// The node's disk is full. The node takes writes again once there is space.
    #[non_exhaustive]
    DiskFull {
        /// How the node found out, in English.
        cause: String,
    },
    /// The node has no memory for another key. It still takes writes of existing keys.
    #[non_exhaustive]
    KeyMemoryFull {
        /// The number of keys that the shard holds.
        keys: u64,
        /// The memory that they may take.
        limit_bytes: u64,
    },
    /// A value is corrupt on the node's disk, and no replica that answered has a copy.
    #[non_exhaustive]
    CorruptValue {
        /// The dot of the value.
        dot: Dot,
    },
    /// A hint for the key is corrupt on the node's disk.
    CorruptHint,

    /// The node has not founded or joined a cluster yet.
    NoRing,
    /// The node was asked for the ring before it has one.
    NoRingToShow {
        /// What the node is waiting for, in English.
        waiting_for: String,
    },
    /// The node has left the cluster.
    LeftCluster,
    /// The request was forwarded to a node that is no longer a replica of the key.
    NotAReplica,
    /// The node ceased to be a replica of the key between reading it and writing to it.
    NotAReplicaAfterRead,
    /// The node discarded its stale copy of the key's slot during the read.
    ReplicaReset,
    /// The causal context comes from a node that has a newer ring.
    ContextFromNewerRing,
    /// The node is shutting down, and takes no further requests.
    Stopping,
    /// The node shut down before it could answer an HTTP request that had no effect.
    Stopped,
    /// The node's control thread did not answer.
    ControlTimedOut,
    /// Some of the node's shards did not answer in time.
    ShardsTimedOut,

    /// The node named a reason that this release does not know, because its release is a later one.
    #[serde(skip)]
    Other(Box<OtherFailure>),
}

/// The kind of request that [`FailureReason::RingRequestRefused`] is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum RingRequest {
    /// A preview of changes.
    Plan,
    /// A change that a majority of the members decides.
    Change,
    /// An epoch that is forced without a majority.
    Force,
}

/// A failure of which only the code and the English are known.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OtherFailure {
    pub(in crate::wire) code: FailureCode,
    /// The message exactly as it was received.
    pub(in crate::wire) message: String,
}

impl FailureReason {
    /// A failure of which only the code and the message are known.
    #[doc(hidden)]
    pub fn other(code: FailureCode, message: impl Into<String>) -> Self {
        FailureReason::Other(Box::new(OtherFailure { code, message: message.into() }))
    }

    /// A leader's refusal of a ring change. `ControlMessage::Changed` carries it as its message.
    #[doc(hidden)]
    pub fn of_refused_change(message: String) -> Self {
        match message.split_once("; nothing was changed; ") {
            Some((problem, remedy)) => RingRequest::Change.refused(problem, remedy),
            None => Self::other(FailureCode::Refused, message),
        }
    }

    /// The class of the reason. It decides the HTTP status, the Redis error and the exit code.
    pub fn code(&self) -> FailureCode {
        match self {
            Self::ScriptAbandoned { cause: ScriptFailure::Busy } => FailureCode::Overloaded,
            Self::Forbidden(_)
            | Self::InvalidKey { .. }
            | Self::InvalidWrite { .. }
            | Self::InvalidCursor
            | Self::InvalidFeedCursor
            | Self::TooLargeToWatch { .. }
            | Self::ValueTooLarge { .. }
            | Self::MemberTooLong { .. }
            | Self::TransactionTooLarge { .. }
            | Self::SerialTooLarge { .. }
            | Self::ScriptAbandoned { .. }
            | Self::WrongType { .. }
            | Self::IsList
            | Self::NeedsSerialBucket
            | Self::CrossSlot
            | Self::TooManySlots
            | Self::LevelTooHigh { .. }
            | Self::StrictLocalWrite
            | Self::OperationIdReused
            | Self::BlindDelete
            | Self::SortedSetTooLarge
            | Self::UpgradeIncomplete { .. }
            | Self::RingRequestRefused { .. }
            | Self::MalformedFrame { .. }
            | Self::ReplyTooLarge { .. }
            | Self::WrongShard
            | Self::NotForShards => FailureCode::Refused,
            Self::ForeignContext | Self::UnknownContextFormat { .. } => FailureCode::BadContext,
            Self::TooManySiblings { .. } | Self::NotSeen => FailureCode::TooManySiblings,
            Self::TooFewReplicasForRead { .. }
            | Self::TooFewReplicasForWrite { .. }
            | Self::TooFewReplicasInZone { .. }
            | Self::NoReplicaReachable { .. }
            | Self::TooFewAnswers { .. }
            | Self::ForwardedReadTimedOut
            | Self::ExpiryNotConfirmed
            | Self::ExpiryInDoubt
            | Self::NoValueToDelete
            | Self::NoMajority { .. }
            | Self::SerialNotDecided
            | Self::SlotLocked
            | Self::NoHintsWhileLeaving => FailureCode::LevelNotMet,
            Self::FloorNotReached
            | Self::FloorNotOnAllReplicas
            | Self::FloorNotInHints
            | Self::NotDurable => FailureCode::NotYet,
            Self::Overloaded
            | Self::InFlightLimit { .. }
            | Self::TooManyWatchers { .. }
            | Self::QueueFull
            | Self::ShardQueueFull
            | Self::ControlQueueFull
            | Self::PlannerBusy
            | Self::UnreadReplies
            | Self::TooManyLargeBodies
            | Self::ReplyNeedsRoom { .. }
            | Self::HintsFull { .. }
            | Self::DiskReadTimedOut => FailureCode::Overloaded,
            Self::DiskFailed { .. } => FailureCode::ReadOnly,
            Self::DiskFull { .. } | Self::KeyMemoryFull { .. } => FailureCode::DiskFull,
            Self::CorruptValue { .. } | Self::CorruptHint => FailureCode::Damaged,
            Self::NoRing
            | Self::NoRingToShow { .. }
            | Self::LeftCluster
            | Self::NotAReplica
            | Self::NotAReplicaAfterRead
            | Self::ReplicaReset
            | Self::ContextFromNewerRing
            | Self::Stopping
            | Self::Stopped
            | Self::ControlTimedOut
            | Self::ShardsTimedOut => FailureCode::NotReady,
            Self::Other(other) => other.code,
        }
    }
}

impl RingRequest {
    /// The refusal of a request of this kind.
    #[doc(hidden)]
    pub fn refused(self, problem: impl Into<String>, remedy: impl Into<String>) -> FailureReason {
        let (problem, remedy) = (problem.into(), remedy.into());
        FailureReason::RingRequestRefused { request: self, problem, remedy }
    }
}

impl From<steps::Refused> for FailureReason {
    fn from(refused: steps::Refused) -> Self {
        RingRequest::Change.refused(refused.what, refused.next)
    }
}

impl From<KeyError> for FailureReason {
    fn from(error: KeyError) -> Self {
        FailureReason::InvalidKey { problem: error.to_string() }
    }
}

impl From<ContextError> for FailureReason {
    fn from(error: ContextError) -> Self {
        match error {
            ContextError::NotOurs => FailureReason::ForeignContext,
            ContextError::Version(version) => FailureReason::UnknownContextFormat { version },
            ContextError::Ahead => FailureReason::ContextFromNewerRing,
        }
    }
}
