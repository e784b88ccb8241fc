//! All events that a shard handles, and all effects that it returns.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringdove_protocol::causality::Actor;
use ringdove_protocol::ring::steps::{Report, Verdict};
use ringdove_protocol::ring::{MemberNumber, View};
use ringdove_protocol::wire::{
    CommandBatch, Frame, JournalPage, Notification, Payload, RecoveryState, ReplyBatch, Request,
    Response,
};

use crate::storage::{Batch, ReadTicket};

/// The current time, which the driver passes in.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Now {
    /// Monotonic time since some fixed moment of this process. All timers use it.
    pub elapsed: Duration,
    /// The wall clock, in milliseconds since 1970. It may jump, so it is used only for the
    /// timestamps and TTLs of values.
    pub wall_ms: u64,
}

/// Where a client's request came from, and so where its reply goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Origin {
    /// The driver that owns the connection.
    pub driver: u16,
    /// The ID of the connection, or that of a [`ReservedConnection`].
    pub connection: u64,
    /// The client's request ID, which the reply repeats.
    pub request: u64,
}

/// What takes the place of a client's connection, if a node itself sends a request or a command.
/// This is the only place that reserves connection IDs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReservedConnection {
    /// A request whose answer is a part of another, which a driver gathers from all shards.
    Gather,
    /// A request from within the process, such as one of the HTTP front.
    Local,
    /// A request for one shard's part of a page of changes.
    Feed,
    /// A step of a transaction.
    Step,
    /// A batch that a shard has forwarded. No reply goes there.
    ForwardedBatch,
    /// A batched command that is part of a request for many deletes.
    Deletion,
}

impl ReservedConnection {
    /// The low half of every reserved ID. A real connection has its index there, which is lower.
    pub const INDEX: u32 = u32::MAX;

    /// The connection ID. Its high half tells the variants apart.
    #[inline]
    pub const fn id(self) -> u64 {
        (u32::MAX as u64 - self as u64) << 32 | Self::INDEX as u64
    }

    /// Whether an ID is reserved, and so belongs to no real connection.
    #[inline]
    pub fn includes(id: u64) -> bool {
        id as u32 == Self::INDEX
    }
}

impl Origin {
    /// What stands for the forwarded batch with this ID among the operations in flight.
    pub(super) fn of_batch(request: u64) -> Self {
        Origin { driver: 0, connection: ReservedConnection::ForwardedBatch.id(), request }
    }

    /// The origin of a step that a shard takes.
    pub(super) fn of_step(shard: u16, request: u64) -> Self {
        Origin { driver: shard, connection: ReservedConnection::Step.id(), request }
    }

    /// Whether the request is an [`Effect::Step`] of the shard with the number `driver`.
    pub fn is_step(self) -> bool {
        self.connection == ReservedConnection::Step.id()
    }
}

/// Where a batch of commands has come from, and where its replies go.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BatchOrigin {
    /// The driver that has the clients' connections.
    pub driver: u16,
    /// That driver's ID for the batch.
    pub batch: u64,
}

/// Everything that can happen to a shard.
#[derive(Debug)]
pub enum Event {
    /// The ring has changed, or the set of members that are up.
    View(View),
    /// A client of this node has sent a request.
    ///
    /// A request about a key, including `Explain`, goes to the shard of that key. `Siblings` and
    /// `Status` go to every shard of the node, and each answers for its own class of slots (`slot
    /// mod shards`) across all members. The server merges the `Answer::Siblings`, and builds the
    /// status from the [`Effect::Gathered`].
    Client(Origin, Frame<Request>),
    /// Commands of clients, whose keys are all in this shard.
    Commands(BatchOrigin, CommandBatch),
    /// The [`Effect::Step`] with this request ID has been answered.
    StepAnswered(u64, Box<Response>),
    /// A member's frame has arrived on a data lane, which is the connection between two shards.
    Peer(MemberNumber, Frame<Payload>),
    /// This client's watch or request for changes must be answered now, if it waits here. A request
    /// for changes goes to every shard, and is answered by [`Effect::FeedPart`] or a failure.
    EndWait(Origin),
    /// The same for all clients, because the node is stopping.
    EndAllWaits,
    /// The lane to this member has broken, so frames that were sent to it may be lost.
    LaneLost(MemberNumber),
    /// All batches up to this one are written to the log, but not fsynced, so the disk may still
    /// lose them. Sent only if the node is configured to acknowledge writes before the fsync.
    Appended(Batch),
    /// All batches up to this one are durable.
    Synced(Batch),
    /// An fsync, or the append in [`flush`](super::Shard::flush), has failed. The store is
    /// poisoned: it takes no writes until a restart.
    SyncFailed(String),
    /// The ring is about to retire these actors, so the shard must accept no more of their writes.
    /// It answers each such event with [`Effect::Refused`], unless the disk fails.
    Refuse(Vec<Actor>),
    /// Another shard of this node has given up the first actor for the second, and this shard must
    /// do the same.
    Retire(Actor, Actor),
    /// A disk read has finished, with the bytes or an error.
    Read(ReadTicket, Result<Vec<u8>, String>),
    /// The process has not run for this long, or the wall clock has jumped as if it had not. It comes
    /// before the requests that have arrived meanwhile.
    Woken(Duration),
    /// Time has passed, so timers may be due.
    Tick,
}

/// Everything that a shard can ask for.
#[derive(Debug)]
pub enum Effect {
    /// Answer a client of this node.
    Reply(Origin, Frame<Response>),
    /// Pass on these replies to some commands of an [`Event::Commands`]. Each command gets one.
    Replies(BatchOrigin, ReplyBatch),
    /// Give a step of a transaction to this node's shard for its slot, as a client's request. Its
    /// reply must come back as [`Event::StepAnswered`].
    Step(Origin, Frame<Request>),
    /// Send a frame to a member's shard (`slot mod shards` there). The frame may be lost.
    Send(MemberNumber, Frame<Payload>),
    /// The totals over all members for this shard's class of slots, which are part of a `Status`.
    Gathered(Origin, Gathered),
    /// This shard's part of a page of changes, for [`merge_changes`](super::merge_changes).
    FeedPart(Origin, FeedPart),
    /// Publish these keyspace notifications, of a write that has met its level.
    Notify(Vec<Notification>),
    /// This shard has durably completed a step of a replica set change. The node has completed it
    /// when all its shards have.
    Report(Report),
    /// The actors that this shard's clocks name and the ring has not retired, except its own. Sent
    /// whenever that set changes.
    Seen(Vec<Actor>),
    /// This shard's vote on whether the ring may retire each actor. The vote is durable.
    Refused(Vec<(Actor, Verdict)>),
    /// This shard has given up the first actor for the second. The node's other shards must follow,
    /// by [`Event::Retire`], because the ring cannot retire an actor that any of them still uses.
    Retired(Actor, Actor),
}

/// The changes that one shard has collected for a page of the feed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FeedPart {
    /// The answers, by member and shard.
    pub pages: BTreeMap<(MemberNumber, u16), JournalPage>,
    /// The members that did not answer.
    pub missing: BTreeSet<MemberNumber>,
}

/// Counts over all members, for one shard's class of slots.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Gathered {
    /// The number of keys with a value, as the first live replica of each key sees it.
    pub keys: u64,
    /// The bytes of the values of those keys.
    pub bytes: u64,
    /// The number of keys with siblings.
    pub conflicts: u64,
    /// The number of hints that are not delivered yet.
    pub hints: u64,
    /// The members that lost durable data and have not caught up.
    pub recovering: BTreeMap<MemberNumber, RecoveryState>,
    /// The members that did not answer. Data that only they hold is missing from the counts.
    pub missing: Vec<MemberNumber>,
}
