//! Continuations: work that is resumed after a disk read, after an fsync, or after the current
//! step. They are plain data, not closures.
//!
//! Invariant: nothing here calls a part of the shard. `ready` passes each continuation to its part.

use std::collections::BTreeMap;
use std::time::Duration;

use ringdove_protocol::causality::{Dot, DotSet, Entry, Renewals, Seen};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::steps::Report;
use ringdove_protocol::ring::{Epoch, MemberNumber, Slot, Token};
use ringdove_protocol::wire::Response;
use ringdove_protocol::wire::{
    AntiEntropyPage, FailureReason, Level, Options, Recalled, Renew, Request, Write,
};

use super::loads::{Load, Values};
use super::reply_to::{Head, ReplyTo};
use super::shown::Replies;
use super::typed::{Survey, TypedRequest};
use super::verdict::Verdict;
use crate::shard::flow_control::shared_limit::Claim;
use crate::shard::memory::Reservation;
use crate::storage::{HintHead, ValuePointer};

/// How the write of a batched command has ended.
#[derive(Debug, Clone, Copy)]
pub(in crate::shard) struct WriteEnd {
    /// Whether it has succeeded.
    pub(in crate::shard) is_met: bool,
    /// Whether it has done so below its level, because it is available.
    pub(in crate::shard) is_short: bool,
    /// Whether it may have had an effect.
    pub(in crate::shard) has_written: bool,
    /// How many nodes have confirmed it, and how many had to.
    pub(in crate::shard) confirmed: u8,
    pub(in crate::shard) needed: u8,
}

/// What to do once values have been read from the disk.
#[derive(Debug)]
pub(in crate::shard) enum AfterRead {
    /// Send this replica's entry of a key to a coordinator.
    Fetched(PendingFetch),
    /// Continue the read with this request ID.
    Get(u64),
    /// Look among the values for an earlier attempt at a write.
    RetryLookup(u64),
    /// Answer a read at level one from hints.
    FromHints(PendingHintRead),
    /// Repair the replicas that were behind in a read.
    ReadRepair(PendingRepair),
    /// Send a hint to its recipient.
    DeliverHint(u64),
    /// Send a page of anti-entropy.
    Page(PendingPage),
    /// Send the values of an entry that is too large for a page, one by one.
    Push(PendingPush),
    /// Check which of a key's values could be read.
    Scrub(Slot, Key, Vec<(Dot, ValuePointer)>),
    /// Apply the values again, because their slot was reset.
    Reapply(Slot, Key),
    /// Show an entry to an operator.
    Inspect(PendingInspection),
    /// Tell the coordinator of an overwrite which values it did not cover.
    Uncovered(UncoveredCheck),
    /// Find out whether the siblings of this document conflict.
    Document(Key),
}

impl AfterRead {
    /// Whether no client waits for the values.
    pub(in crate::shard) fn is_background(&self) -> bool {
        matches!(
            self,
            AfterRead::DeliverHint(_)
                | AfterRead::Page(_)
                | AfterRead::Push(_)
                | AfterRead::Scrub(..)
        )
    }
}

/// What to do once a batch of the log is durable.
#[derive(Debug, Clone, Copy)]
pub(in crate::shard) enum AfterFsync {
    /// Tell a member that its repair, hint or copied value is stored.
    Stored(MemberNumber, Head),
    /// Tell a coordinator that its hint is kept.
    HintKept(MemberNumber, Head),
    /// Acknowledge a write to its coordinator, which counts this toward the level.
    Voted(MemberNumber, Head),
    /// Count the local replica, or the local hints, for the write with this request ID.
    LocalAck(u64),
    /// Like `Voted` and `LocalAck`, for a step of a serial operation. A vote that a power failure
    /// takes back could decide a turn twice.
    SerialVoted(MemberNumber, Head),
    SerialLocalAck(u64),
    /// Send the deferred answer with this number.
    Answer(u64),
    /// Count the local replica for the held replies with this ID.
    Held(u64),
    /// Send a peer this replica's dots of retired actors.
    FoldReport(u64),
    /// Tell the node whether actors may be retired.
    FenceVerdict(u64),
    /// Send the local clocks to a peer that wants to drop its copy.
    Clocks(u64),
    /// Tell the node that this shard has completed a step of a replica set change.
    Report(Report),
    /// Let more data be copied to this shard.
    Copied,
}

impl AfterFsync {
    /// Whether this may run before the fsync, on a node that acknowledges written data. That holds
    /// for the acknowledgements of a write in flight, but not for a message after which the
    /// receiver drops data from its own disk.
    pub(in crate::shard) fn is_acknowledgement(self) -> bool {
        match self {
            AfterFsync::HintKept(..)
            | AfterFsync::Voted(..)
            | AfterFsync::LocalAck(_)
            | AfterFsync::Answer(_)
            | AfterFsync::Held(_) => true,
            AfterFsync::Stored(..)
            | AfterFsync::SerialVoted(..)
            | AfterFsync::SerialLocalAck(_)
            | AfterFsync::FoldReport(_)
            | AfterFsync::FenceVerdict(_)
            | AfterFsync::Clocks(_)
            | AfterFsync::Copied
            | AfterFsync::Report(_) => false,
        }
    }
}

/// A continuation that can run now.
#[derive(Debug)]
pub(in crate::shard) enum Ready {
    /// A disk read has finished.
    Loaded(Load<AfterRead>),
    /// The data of a continuation is durable (`true`), or never will be (`false`).
    Durable(AfterFsync, bool),
    /// Like `Durable`, for several continuations in order.
    AllDurable(Vec<AfterFsync>, bool),
    /// A value of this key could not be read.
    Corrupt(Slot, Key),
    /// These replies must wait until a majority has what they show.
    Hold(Box<Replies>),
    /// A held reply needs the writes that this member has in a slot.
    Pull(Slot, MemberNumber),
    /// No replica took this forwarded request. The failure is that of the last one that refused it.
    NoReplica(ReplyTo, Request, Option<FailureReason>),
    /// A routed request has waited, and is now coordinated here.
    Coordinate(ReplyTo, Box<Request>),
    /// The same, after it has waited for its key to be read from the disk.
    CoordinateLoaded(ReplyTo, Box<Request>),
    /// The write with this ID was not sent to a member, because its lanes are full.
    NotSent(MemberNumber, u64),
    /// The group or the write with this ID may leave the queue of its key.
    Dequeued(u64),
    /// A hint was removed, which a leaving node may be waiting for.
    HintRemoved,
    /// A read has met expired values, which must be deleted.
    Expired(ExpiredValues),
    /// A request that the shard itself made has ended. The flag says whether it met its level.
    InternalRequestEnded(u64, bool),
    /// The read before a renewal has ended.
    Renew(Box<PendingRenewal>),
    /// Values that were written with `KEEPTTL` need the renewals that they have missed.
    MissedRenewals,
    /// A plain request has met a key with subkeys. A read brings its survey along.
    Typed(Box<(TypedRequest, Option<Survey>)>),
    /// The survey of the group with this ID has met its level.
    Surveyed(u64, Survey),
    /// A majority has the batch of the serial group with this ID. These are the clocks of the other
    /// replicas in it.
    Voted(u64, Vec<(MemberNumber, DotSet)>),
    /// The survey of the group with this ID has failed, or its batch has ended.
    GroupAnswered(u64, Box<Response>),
    /// The confirmation with this ID has ended.
    Confirmed(u64, Box<Verdict>),
    /// The write of the batched command with this ID has ended.
    BatchedWriteEnded(u64, WriteEnd),
    /// The first group of serial requests in this slot may begin.
    NextInQueue(Slot),
    /// The local replica has changed a watched key with this token.
    KeyChanged(Token),
    /// The local replica has changed a key with this token that blocked pops wait for.
    SourceChanged(Token),
    /// The read of the watched key with this ID has ended.
    WatchRead(u64, Box<Response>),
    /// The journal has grown, or has news about a gap, while readers wait for it.
    JournalChanged,
}

/// A client's request to change a TTL.
#[derive(Debug)]
pub(in crate::shard) struct RenewRequest {
    /// Supplies the key, the write level, the options and the timeout.
    pub(in crate::shard) write: Write,
    pub(in crate::shard) renew: Renew,
    /// The values to renew, or `None` for all.
    pub(in crate::shard) only: Option<DotSet>,
}

/// A request to change a TTL, with the result of its read.
#[derive(Debug)]
pub(in crate::shard) struct PendingRenewal {
    pub(in crate::shard) reply_to: ReplyTo,
    pub(in crate::shard) requested: RenewRequest,
    /// The joined answers of the replicas.
    pub(in crate::shard) seen: Seen<()>,
    /// When each value expires if it is not renewed.
    pub(in crate::shard) deadlines: BTreeMap<Dot, Option<u64>>,
    pub(in crate::shard) survey: Survey,
    /// When the client stops waiting.
    pub(in crate::shard) deadline: Duration,
}

/// Expired values that a read hides.
#[derive(Debug)]
pub(in crate::shard) struct ExpiredValues {
    /// The request ID of the read that waits for the delete.
    pub(in crate::shard) read: u64,
    pub(in crate::shard) key: Key,
    /// A context that covers these values and what they had replaced.
    pub(in crate::shard) context: DotSet,
    /// Whether the read is local, and so waits for the delete only in this zone.
    pub(in crate::shard) is_local: bool,
}

/// An answer to a `Fetch` that waits for its values to be loaded.
#[derive(Debug)]
pub(in crate::shard) struct PendingFetch {
    pub(in crate::shard) to: MemberNumber,
    pub(in crate::shard) head: Head,
    pub(in crate::shard) key: Key,
    /// Whether the replica was catching up, and so did not count, when the entry was taken.
    pub(in crate::shard) recovering: bool,
    /// Whether the key had members, increments or a TTL record.
    pub(in crate::shard) has_subkeys: bool,
    pub(in crate::shard) recalled: Option<Recalled>,
    /// Whether the answer is sent only once its contents are durable.
    pub(in crate::shard) synced: bool,
    /// The memory for the values, if they are large.
    pub(in crate::shard) memory: Option<Claim>,
    pub(in crate::shard) clock: DotSet,
    pub(in crate::shard) entry: Entry<ValuePointer>,
}

/// A read that is answered from hints.
#[derive(Debug)]
pub(in crate::shard) struct PendingHintRead {
    pub(in crate::shard) reply_to: ReplyTo,
    pub(in crate::shard) token: Token,
    pub(in crate::shard) key: Key,
    pub(in crate::shard) context: DotSet,
    pub(in crate::shard) renewals: Renewals,
    pub(in crate::shard) level: Level,
    pub(in crate::shard) options: Options,
    /// Whether one of the hints is a delete.
    pub(in crate::shard) has_delete: bool,
}

/// A read repair that waits for its values to be loaded.
#[derive(Debug)]
pub(in crate::shard) struct PendingRepair {
    pub(in crate::shard) token: Token,
    pub(in crate::shard) key: Key,
    /// The values that each replica lacks.
    pub(in crate::shard) lacking: Vec<(MemberNumber, Vec<Dot>)>,
    /// The joined context of all answers. Used only when a test breaks a rule.
    pub(in crate::shard) covered: DotSet,
    /// The values that the read has obtained already.
    pub(in crate::shard) values: Values,
}

/// A page of anti-entropy that waits for its values to be loaded.
#[derive(Debug)]
pub(in crate::shard) struct PendingPage {
    pub(in crate::shard) to: MemberNumber,
    pub(in crate::shard) head: Head,
    /// The ring's epoch when the page was put together.
    pub(in crate::shard) epoch: Epoch,
    /// How many actors were retired then.
    pub(in crate::shard) retired: u32,
    pub(in crate::shard) asked_at: std::time::Duration,
    pub(in crate::shard) page: AntiEntropyPage,
    pub(in crate::shard) entries: Vec<(Key, Entry<ValuePointer>)>,
    /// Counts the values while they are read.
    pub(in crate::shard) memory: Reservation,
}

/// The values of one entry, which will be sent to a peer one by one.
#[derive(Debug)]
pub(in crate::shard) struct PendingPush {
    /// Counts the values while they are read.
    pub(in crate::shard) memory: Option<Reservation>,
    pub(in crate::shard) to: MemberNumber,
    pub(in crate::shard) slot: Slot,
    pub(in crate::shard) key: Key,
}

/// An entry and its hints, which are shown to an operator once their values are loaded.
#[derive(Debug)]
pub(in crate::shard) struct PendingInspection {
    pub(in crate::shard) viewer: Viewer,
    pub(in crate::shard) clock: DotSet,
    pub(in crate::shard) entry: Entry<ValuePointer>,
    pub(in crate::shard) hints: Vec<HintHead>,
}

/// The receiver of an inspection's result.
#[derive(Debug)]
pub(in crate::shard) enum Viewer {
    /// A question that this shard coordinates, by request ID.
    Own(u64),
    /// Another member.
    Member(MemberNumber, Head),
}

/// An overwrite whose siblings are being loaded, to find those that it did not cover.
#[derive(Debug)]
pub(in crate::shard) struct UncoveredCheck {
    pub(in crate::shard) slot: Slot,
    pub(in crate::shard) key: Key,
    /// The dot of the overwrite.
    pub(in crate::shard) dot: Dot,
    pub(in crate::shard) to: Coordinator,
}

/// The coordinator of an overwrite.
#[derive(Debug, Clone, Copy)]
pub(in crate::shard) enum Coordinator {
    /// This shard, with the write's request ID.
    Own(u64),
    /// Another member.
    Member(MemberNumber, Head),
}
