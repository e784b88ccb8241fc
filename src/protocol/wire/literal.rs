//! Struct literals for the types that clients see as `#[non_exhaustive]`.
//!
//! That attribute lets a release add a field without breaking programs, but it also keeps the crates of a
//! node from making such a value. They write `literal::LeaseInfo { … }.build()` instead.
//!
//! Invariant: a struct here has all fields of its type, or this file does not compile.

use bytes::Bytes;

use super::{FailureReason, PlanInfo, RevertOutcome, ScriptFailure, VersionPlace, WriteKind};
use crate::causality::Dot;
use crate::ring::{Copies, Level};
use crate::types::{Content, DataType};

/// Declares a struct with the fields of a struct of `wire`, or with those of a variant `in` an enum.
/// An optional field after `+` is left out of the struct, and is `None` in what it builds.
macro_rules! literals {
    ($($name:ident $(in $enum:ident)? { $($fields:tt)* } $(+ $unset:ident)?)*) => {
        $(literals!(@choose $name $($enum)? { $($fields)* } $($unset)?);)*
    };
    (@choose $name:ident $fields:tt) => {
        literals!(@declare $name, super::$name, [super::$name] $fields);
    };
    (@choose $name:ident $enum:ident $fields:tt $($unset:ident)?) => {
        literals!(@declare $name, $enum, [$enum::$name] $fields $($unset)?);
    };
    (
        @declare $name:ident, $built:ty, [$($path:tt)*] { $($field:ident: $type:ty),* $(,)? }
        $($unset:ident)?
    ) => {
        #[allow(missing_docs, reason = "the type that it builds describes the fields")]
        pub struct $name {
            $(pub $field: $type),*
        }

        impl $name {
            /// The value with these fields.
            #[inline]
            pub fn build(self) -> $built {
                $($path)* { $($field: self.$field,)* $($unset: None)? }
            }
        }
    };
}

literals! {
    Ancestry {
        siblings: Vec<super::ShownValue>,
        ancestors: Option<Vec<super::ShownValue>>,
        merge_bases: Vec<Option<Vec<super::ShownValue>>>,
    }
    ChangePlan {
        info: PlanInfo,
        copies_before: Copies,
        copies_after: Copies,
        warnings: Vec<super::PlanWarning>,
    }
    Description {
        data_type: DataType,
        members: u64,
        is_counter: bool,
        is_list: bool,
        expires_at: Option<u64>,
    }
    KeyCacheInfo { bytes: u64, hits: u64, misses: u64 }
    KeyVersion {
        place: VersionPlace,
        kind: WriteKind,
        member: Option<(DataType, Bytes)>,
        content: Option<Content>,
        bytes: u64,
        writer: String,
        expires_at: Option<u64>,
        is_live: bool,
        based_on: Option<Dot>,
    }
    LeaseInfo { fence: u64, holder: String, remaining_ms: Option<u64> }
    PastMember { data_type: DataType, name: Bytes, content: Content, expires_at: Option<u64> }
    PlacementInfo {
        epoch: u32,
        copies: Copies,
        previous: Option<Copies>,
        zones: Vec<super::ZoneInfo>,
        zone_changes: Vec<super::ZoneChange>,
        copy_rate: Option<u64>,
        progress: Option<super::ProgressInfo>,
        node_memory: Option<super::MemoryInfo>,
        latencies: std::collections::BTreeMap<String, super::LatencyInfo>,
    }
    LatencyInfo { ms: u32, cause: String, slow: bool }
    MemoryInfo {
        available: Option<u64>,
        resident: u64,
        parts: std::collections::BTreeMap<String, super::MemoryUse>,
    }
    MemoryUse { used: u64, limit: Option<u64> }
    PlanWarning { code: String, text: String }
    ProgressInfo {
        rebalancing: Option<super::RebalancingInfo>,
        catching_up: Option<String>,
        stuck_copies: Vec<String>,
    }
    RebalancingInfo {
        replicas_done: u32,
        replicas_total: u32,
        bytes_percent: Option<u8>,
        text: String,
    }
    Reverted { outcome: RevertOutcome, has_expired: bool }
    ShownValue {
        dot: Dot,
        bytes: Bytes,
        writer: String,
        written_at: u64,
        expires_at: Option<u64>,
        imitates_lease: bool,
    }
    ZoneChange { name: String, id: String, from: String, to: String }
    ZoneInfo { name: String, copies: Option<u8>, members: u32, members_up: u32 }
    CorruptValue in FailureReason { dot: Dot }
    DiskFailed in FailureReason { cause: String }
    DiskFull in FailureReason { cause: String }
    HintsFull in FailureReason { bytes: u64 }
    InFlightLimit in FailureReason { requests: usize, bytes: u64, awaiting_fsync: usize }
    KeyMemoryFull in FailureReason { keys: u64, limit_bytes: u64 }
    ReplyNeedsRoom in FailureReason { bytes: u32 }
    LevelTooHigh in FailureReason { level: Level, needed: usize, replicas: usize } + unmet
    NoMajority in FailureReason { needed: usize, reachable: usize }
    NoReplicaReachable in FailureReason { level: Level }
    ScriptAbandoned in FailureReason { cause: ScriptFailure }
    SerialTooLarge in FailureReason { limit_members: usize, limit_bytes: usize }
    TooFewAnswers in FailureReason { answered: usize, needed: usize, catching_up: usize } + unmet
    TooFewReplicasForRead in FailureReason {
        level: Level,
        needed: usize,
        reachable: usize,
        catching_up: bool,
    } + unmet
    TooFewReplicasForWrite in FailureReason {
        level: Level,
        needed: usize,
        reachable: usize,
        fallbacks: usize,
        strict: bool,
    } + unmet
    TooFewReplicasInZone in FailureReason {
        zone: String,
        level: Level,
        needed: usize,
        replicas: usize,
    } + unmet
    TooLargeToWatch in FailureReason { limit_members: usize }
    TooManySiblings in FailureReason { siblings: usize, limit: usize }
    TransactionTooLarge in FailureReason { limit_members: usize, limit_bytes: usize }
    UpgradeIncomplete in FailureReason { ability: String }
    ValueTooLarge in FailureReason { bytes: usize, limit_bytes: usize }
    WrongType in FailureReason { data_type: DataType }
}
