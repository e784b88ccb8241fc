//! The released names of public items that have been renamed or removed. They are hidden from the
//! documentation, and new code does not use them.
//!
//! Invariant: every public path of a release keeps resolving. `tests/source/released` names them.

use crate::causality::{
    Actor, CounterRanges, Dot, DotSet, RetiredActors, Value, ValueRef, VersionVectorRef,
};
use crate::fields::{Malformed, Reader};
use crate::ring::{MemberNumber, Ring, Slot, View};
use crate::rules::Rule;
use crate::types::Subkey;
use crate::wire::Kind;
#[cfg(feature = "node")]
use crate::wire::gossip::{Claim, MemberState};

/// Declares the released names of one module, and is called in that module.
///
/// A macro lets this one file serve all crates, and keeps the modules from importing it.
#[doc(hidden)]
#[macro_export]
macro_rules! released_names {
    (causality) => {
        #[doc(hidden)]
        pub use self::{
            CounterRanges as Runs, RetiredActors as Dead, ValueRef as UsualValue,
            VersionVectorRef as Bases, legacy_ttl as lifetime, open_borrowed as open_usual,
            put_sealed_context as put_token,
        };
    };
    (client) => {
        #[doc(hidden)]
        pub use self::{EndpointError as Tried, GetResponse as Got, PutResponse as PutDone};
    };
    (core) => {
        #[doc(hidden)]
        pub use $crate::{
            causality, fields, key, pack, released_names, ring, rules, shell, timeouts, types, wire,
        };
    };
    (fields::WriteFields) => {
        #[doc(hidden)]
        fn put_run(&mut self, bytes: &[u8]) {
            self.put_byte_string(bytes)
        }
    };
    (resp) => {
        #[doc(hidden)]
        pub use self::NodeStats as Figures;
    };
    (ring::steps) => {
        #[doc(hidden)]
        pub use self::{
            RingChange as Wish, apply_changes as wish, replica_sets_follow as rows_follow,
            retire_actors as list_dead,
        };
    };
    (shard) => {
        #[doc(hidden)]
        pub use self::SendBuffer as Posts;
        #[doc(hidden)]
        impl Shard {
            pub fn into_store(self) -> super::storage::Store {
                self.core.store
            }
        }
    };
    (storage) => {
        #[doc(hidden)]
        pub use self::{
            BackupSummary as BackedUp, CheckReport as Checked, CompactionProgress as Compacted,
            FoundKey as Found, IndexedKey as Indexed, LiveRecord as Live, MetaFiles as Notes,
            NonceChoice as Life, PreviousProcess as PreviousRun, PreviousProcess as Written,
            ProcessEnd as LifeEnd, ProcessEnd as RunEnd, ReadTicket as Ticket, RestoreFile as Page,
            RestoreFileError as PageError, SalvageReport as Salvaged,
            SegmentJobResult as SegmentMade, UnmovableValue as CannotMove, ValuePointer as Place,
            VictimSegments as Going,
        };
        #[doc(hidden)]
        pub trait Extract: std::fmt::Debug + Send + Sync {
            fn extract(&self, bytes: &[u8]) -> std::io::Result<Vec<u8>>;
        }
        #[doc(hidden)]
        #[derive(Debug)]
        pub struct Wanted<'a> {
            pub name: FileName,
            pub bytes: &'a mut [u8],
            pub is_read: bool,
        }
        #[doc(hidden)]
        impl Store {
            pub fn write_keys(&mut self, _now: bool) {}
        }
        #[doc(hidden)]
        impl SegmentJob {
            pub fn writes_keys(&self) -> bool {
                false
            }
        }
    };
    (types) => {
        #[doc(hidden)]
        pub use self::{Subtotal as Run, SubtotalState as RunState};
    };
    (wire) => {
        #[doc(hidden)]
        pub use self::legacy::ttl::{check_writer, ttl_of, with_ttl, writer_of};
        #[doc(hidden)]
        pub use self::{
            AntiEntropyPage as Page, AntiEntropyPage as SyncPage, ChangeOutcome as Changed,
            Credential as Pass, ExchangeRole as Part, FetchRef as UsualFetch,
            FetchedRef as UsualFetched, GetRef as UsualGet, HintInfo as HintShown,
            HintStats as HintBooks, KeyFilter as KeysWanted, KeyInfo as KeyLine,
            LogStats as LogBooks, MemberInfo as MemberLine, MessageRef as Usual,
            PREVIEW_BYTES_MAX as GLIMPSE_BYTES_MAX, PROTOCOL_STORED_BESIDE as PROTOCOL_NAMES,
            PROTOCOL_TTLS as PROTOCOL_LIFETIMES, PageRequest as Ask,
            PartitionInfo as PartitionShown, PlanInfo as PlanShown, ProposedChange as Proposed,
            PutRef as UsualPut, RecoveryState as Recovering, ReplicaInfo as ReplicaShown,
            RetiredDotsReport as Closing, RetiredDotsRequest as ClosingWanted,
            RingInfo as RingShown, ScriptInvocation as ScriptRun, SeenSubtotal as SeenRun,
            SiblingInfo as SiblingLine, StoreReason as Reason, StoreRef as UsualStore,
            ValueInfo as ValueShown, ValuePreview as Glimpse,
        };
    };
    (wire::control) => {
        #[doc(hidden)]
        pub use self::{ChangeRequest as Wanted, RingId as Mark};
    };
    (wire::datagram) => {
        #[doc(hidden)]
        pub use self::{FounderInfo as Card, FoundingStage as Stage, NodeHistory as Past};
    };
    (wire::gossip) => {
        #[doc(hidden)]
        pub use self::{
            BucketHashes as Root, ContactInfo as Essentials, DiskState as Disks,
            FactVersion as Stamp, GossipHeader as Head, Heartbeat as Beat, IndirectProbe as Errand,
            MemberDetails as Details, MemberState as Rank, take_fitting as fit,
        };
    };
    (control::register) => {
        #[doc(hidden)]
        impl Register {
            pub fn is_trying(&self) -> bool {
                self.attempt.as_ref().is_some_and(|attempt| !attempt.preempted)
            }
        }
    };
    (server) => {
        #[doc(hidden)]
        pub mod cost {}
    };
}

#[doc(hidden)]
impl Actor {
    pub const LIFE_BITS: u32 = Self::NONCE_BITS;

    pub fn life(self) -> u64 {
        self.nonce()
    }
}

#[doc(hidden)]
impl CounterRanges {
    pub fn run_count(&self) -> usize {
        self.range_count()
    }

    pub fn insert_run(&mut self, first: u64, last: u64) {
        self.insert_range(first, last)
    }
}

#[doc(hidden)]
impl DotSet {
    pub fn rows(&self) -> impl ExactSizeIterator<Item = (Actor, &CounterRanges)> {
        self.by_actor()
    }

    pub fn of_dead(closed: u32, retired: &RetiredActors) -> Self {
        Self::of_retired(closed, retired)
    }
}

#[doc(hidden)]
impl<'a> VersionVectorRef<'a> {
    pub fn rows(&self) -> impl Iterator<Item = (Actor, u64)> + use<'a> {
        self.by_actor()
    }
}

#[doc(hidden)]
impl<'a> ValueRef<'a> {
    pub fn put(
        out: &mut Vec<u8>,
        (operation, stamp, writer): (u128, u64, &str),
        seen: &[u8],
        bytes: &[u8],
    ) {
        Self::append(out, (operation, stamp), (writer, None), seen, bytes);
    }

    pub fn written(bytes: &'a [u8]) -> Self {
        let value = Value::decode(&mut Reader::new(bytes)).expect("it was written as a value");
        Self::appended(bytes, value.meta.expires_at())
    }
}

#[doc(hidden)]
impl<'a> Reader<'a> {
    pub fn run(&mut self) -> Result<&'a [u8], Malformed> {
        self.byte_string()
    }
}

#[doc(hidden)]
impl Ring {
    pub fn row(&self, slot: Slot) -> &[MemberNumber] {
        self.replica_set(slot)
    }
}

#[doc(hidden)]
impl View {
    pub fn ring_with_current_names(&self) -> &std::sync::Arc<Ring> {
        &self.ring
    }

    pub fn owns(&self, slot: Slot) -> bool {
        self.is_replica(slot)
    }
}

#[doc(hidden)]
#[allow(non_upper_case_globals, reason = "they stand for variants")]
impl Rule {
    pub const RunFloor: Rule = Rule::SubtotalFloor;
    pub const VoidRunEnds: Rule = Rule::VoidSubtotalEnds;
}

#[doc(hidden)]
impl Subkey<'_> {
    pub fn with_run(self, id: Dot) -> Self {
        self.with_subtotal(id)
    }
}

#[doc(hidden)]
impl Kind {
    pub fn may_be_usual(self) -> bool {
        self.may_take_fast_path()
    }
}

#[cfg(feature = "node")]
#[doc(hidden)]
impl Claim {
    pub fn ranked(self, state: MemberState) -> Self {
        self.with_state(state)
    }
}
