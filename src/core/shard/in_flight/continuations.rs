//! Steps that wait, as plain data: for values from the disk, for data to be durable, for the current step to end.
//!
//! Invariant: a part that waits is not called from here. The shard gives each step to its part (`ready`).

use std::collections::BTreeMap;
use std::time::Duration;

use super::loads::{Load, Values};
use super::reply_to::{Head, ReplyTo};
use crate::causality::{Dot, DotSet, Entry, Renewals, Seen};
use crate::key::Key;
use crate::ring::steps::Report;
use crate::ring::{Epoch, MemberNumber, Slot, Token};
use crate::storage::{HintHead, ValuePointer};
use crate::wire::{AntiEntropyPage, FailureReason, Put, Renew, Request};

/// The step that follows once the values are loaded.
#[derive(Debug)]
pub(in crate::shard) enum AfterRead {
    /// A member is sent this node's copy of a key.
    Fetched(PendingFetch),
    /// A read goes on.
    Get(u64),
    /// An earlier attempt at a write is looked for among them.
    RetryLookup(u64),
    /// A read at level one is answered from hints.
    FromHints(PendingHintRead),
    /// Replicas that answered a read with less are repaired.
    ReadRepair(PendingRepair),
    /// A hint is sent to the member that it is owed to.
    DeliverHint(u64),
    /// A page of a slot is sent.
    Page(PendingPage),
    /// The values of an entry that is too large for a page are sent one by one.
    Push(PendingPush),
    /// A key's values are checked.
    Scrub(Slot, Key, Vec<(Dot, ValuePointer)>),
    /// The values are applied again, after their slot started over.
    Reapply(Slot, Key),
    /// An entry is shown to an operator.
    Inspect(PendingInspection),
    /// The coordinator of an overwrite is told which values it did not cover.
    Uncovered(UncoveredCheck),
}

/// What happens when a batch is durable.
#[derive(Debug, Clone, Copy)]
pub(in crate::shard) enum AfterFsync {
    /// A member is told that its delta is stored.
    Stored(MemberNumber, Head),
    /// A member is told that a hint is kept.
    HintKept(MemberNumber, Head),
    /// A member is told that its delta is stored, and this counts for the write.
    Voted(MemberNumber, Head),
    /// The own copy, or own hint, of the put with this request id counts.
    LocalAck(u64),
    /// An answer that must contain only durable data is sent, by its number.
    Answer(u64),
    /// A peer is sent the dots of retired actors here.
    FoldReport(u64),
    /// The node is told whether actors may be listed as retired.
    FenceVerdict(u64),
    /// A peer that will drop its copy is sent the clocks here.
    Clocks(u64),
    /// The node is told this shard's step of a replica change.
    Report(Report),
}

impl AfterFsync {
    /// Whether it may be enough that the batch is written. That holds for acknowledgements of a write under way, but
    /// not if the receiver then drops data from its own disk.
    pub(in crate::shard) fn is_acknowledgement(self) -> bool {
        match self {
            AfterFsync::HintKept(..)
            | AfterFsync::Voted(..)
            | AfterFsync::LocalAck(_)
            | AfterFsync::Answer(_) => true,
            AfterFsync::Stored(..)
            | AfterFsync::FoldReport(_)
            | AfterFsync::FenceVerdict(_)
            | AfterFsync::Clocks(_)
            | AfterFsync::Report(_) => false,
        }
    }
}

/// A step that can go on.
#[derive(Debug)]
pub(in crate::shard) enum Ready {
    /// Its values are loaded.
    Loaded(Load<AfterRead>),
    /// Its data are durable, or never will be.
    Durable(AfterFsync, bool),
    /// The same for several steps, in their order.
    AllDurable(Vec<AfterFsync>, bool),
    /// A value of this key could not be read.
    Corrupt(Slot, Key),
    /// No replica took this request.
    NoReplica(ReplyTo, Request, Option<FailureReason>),
    /// This node keeps less for others than before.
    HintRemoved,
    /// A read has met expired values.
    Expired(ExpiredValues),
    /// The request with this ID, which the shard itself made, has ended; and whether it met its level.
    InternalRequestEnded(u64, bool),
    /// The read before a renewal has ended.
    Renew(Box<PendingRenewal>),
}

/// A client's request to change a TTL.
#[derive(Debug)]
pub(in crate::shard) struct RenewRequest {
    /// Has the key, the write level and the timeout.
    pub(in crate::shard) put: Put,
    pub(in crate::shard) renew: Renew,
    /// Covers the values that are meant, if not all are.
    pub(in crate::shard) only: Option<DotSet>,
}

/// Such a request, with what its read found.
#[derive(Debug)]
pub(in crate::shard) struct PendingRenewal {
    pub(in crate::shard) reply_to: ReplyTo,
    pub(in crate::shard) requested: RenewRequest,
    /// The joined answers.
    pub(in crate::shard) seen: Seen<()>,
    /// When each of their values expires unless it is renewed.
    pub(in crate::shard) deadlines: BTreeMap<Dot, Option<u64>>,
    /// The node's clock before the replicas were asked.
    pub(in crate::shard) began_ms: u64,
    /// When the client stops waiting.
    pub(in crate::shard) deadline: Duration,
}

/// Expired values that a read hides.
#[derive(Debug)]
pub(in crate::shard) struct ExpiredValues {
    /// The read that waits until they are deleted.
    pub(in crate::shard) read: u64,
    pub(in crate::shard) key: Key,
    /// Covers these values and what they had replaced.
    pub(in crate::shard) context: DotSet,
}

/// An answer about a key that waits until the values are loaded.
#[derive(Debug)]
pub(in crate::shard) struct PendingFetch {
    pub(in crate::shard) to: MemberNumber,
    pub(in crate::shard) head: Head,
    pub(in crate::shard) key: Key,
    /// Whether the copy was catching up, and so did not count, when it was read.
    pub(in crate::shard) recovering: bool,
    /// Whether the answer is sent only once its contents are durable.
    pub(in crate::shard) synced: bool,
    pub(in crate::shard) clock: DotSet,
    pub(in crate::shard) entry: Entry<ValuePointer>,
}

/// A read at level one that is answered from hints.
#[derive(Debug)]
pub(in crate::shard) struct PendingHintRead {
    pub(in crate::shard) reply_to: ReplyTo,
    pub(in crate::shard) token: Token,
    pub(in crate::shard) key: Key,
    pub(in crate::shard) context: DotSet,
    pub(in crate::shard) renewals: Renewals,
}

/// Replicas that will be repaired once the values that they lack are loaded.
#[derive(Debug)]
pub(in crate::shard) struct PendingRepair {
    pub(in crate::shard) token: Token,
    pub(in crate::shard) key: Key,
    /// The values that each replica lacks.
    pub(in crate::shard) lacking: Vec<(MemberNumber, Vec<Dot>)>,
    /// All that the answers had seen together. Used only when a test breaks a rule.
    pub(in crate::shard) covered: DotSet,
    /// Bytes that are here already.
    pub(in crate::shard) values: Values,
}

/// A page whose values are being read.
#[derive(Debug)]
pub(in crate::shard) struct PendingPage {
    pub(in crate::shard) to: MemberNumber,
    pub(in crate::shard) head: Head,
    /// The ring's epoch when it was drafted.
    pub(in crate::shard) epoch: Epoch,
    pub(in crate::shard) page: AntiEntropyPage,
    pub(in crate::shard) entries: Vec<(Key, Entry<ValuePointer>)>,
}

/// Values of one entry on their way to a peer, one by one.
#[derive(Debug)]
pub(in crate::shard) struct PendingPush {
    pub(in crate::shard) to: MemberNumber,
    pub(in crate::shard) slot: Slot,
    pub(in crate::shard) key: Key,
}

/// An entry and hints that are shown once their values are read.
#[derive(Debug)]
pub(in crate::shard) struct PendingInspection {
    pub(in crate::shard) viewer: Viewer,
    pub(in crate::shard) clock: DotSet,
    pub(in crate::shard) entry: Entry<ValuePointer>,
    pub(in crate::shard) hints: Vec<HintHead>,
}

/// The recipient.
#[derive(Debug)]
pub(in crate::shard) enum Viewer {
    /// A question of this node's own client, by request id.
    Own(u64),
    /// Another member.
    Member(MemberNumber, Head),
}

/// Values that are live beside an overwrite, while they are read.
#[derive(Debug)]
pub(in crate::shard) struct UncoveredCheck {
    pub(in crate::shard) slot: Slot,
    pub(in crate::shard) key: Key,
    /// The overwrite.
    pub(in crate::shard) dot: Dot,
    pub(in crate::shard) to: Coordinator,
}

/// The coordinator of the overwrite.
#[derive(Debug, Clone, Copy)]
pub(in crate::shard) enum Coordinator {
    /// This shard, by request id.
    Own(u64),
    /// Another member.
    Member(MemberNumber, Head),
}
