//! All events that a shard handles, and all effects that it returns.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::causality::Actor;
use crate::ring::steps::{Report, Verdict};
use crate::ring::{MemberNumber, View};
use crate::storage::{Batch, ReadTicket};
use crate::wire::{Frame, Payload, RecoveryState, Request, Response};

/// The time, as the driver gives it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Now {
    /// Time since some fixed moment of this process. Never goes back. All waits are measured by it.
    pub elapsed: Duration,
    /// Milliseconds since 1970. May jump; only stamped on values, and compared with the times at which they expire.
    pub wall_ms: u64,
}

/// Where a client's request came in, and so where its reply goes. Opaque to the shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Origin {
    /// The driver that owns the connection.
    pub driver: u16,
    /// The connection.
    pub connection: u64,
    /// The client's request id, repeated in the reply's frame.
    pub request: u64,
}

/// Everything that can happen to a shard.
#[derive(Debug)]
pub enum Event {
    /// The cluster has changed.
    View(View),
    /// A client of this node asks for something: `Put`, `Get`, or a `Question` that shards answer.
    ///
    /// `Explain` goes to the shard of the key. `Siblings` and `Status` go to every shard of the
    /// node, each answering for its own class of slots (`slot mod shards`) over all members: the
    /// edge merges the `Answer::Siblings`, and builds the status from the [`Effect::Gathered`].
    Client(Origin, Frame<Request>),
    /// A member's frame came in on a data lane.
    Peer(MemberNumber, Frame<Payload>),
    /// Frames sent to this member since it was last up may be lost: its lane broke.
    LaneLost(MemberNumber),
    /// All batches up to this one are in the log, not synced yet. Only acknowledgements go by that, where this node is
    /// set so: the disk may still lose the batches.
    Appended(Batch),
    /// All batches up to this one are durable.
    Synced(Batch),
    /// A sync, or the append in [`flush`](super::Shard::flush), failed. The store is poisoned.
    SyncFailed(String),
    /// The ring will list these actors as retired: no write of theirs may be accepted any more. Answered with
    /// [`Effect::Refused`], each time, unless the disk fails.
    Refuse(Vec<Actor>),
    /// Another shard of this node retired the first actor and uses the second: this shard must do the same.
    Retire(Actor, Actor),
    /// A read is done: the bytes, or the error.
    Read(ReadTicket, Result<Vec<u8>, String>),
    /// Time has passed: deadlines may be due.
    Tick,
}

/// Everything that a shard can ask for.
#[derive(Debug)]
pub enum Effect {
    /// Answer a client of this node.
    Reply(Origin, Frame<Response>),
    /// Send a frame to a member's shard (`slot mod shards` there). May be lost.
    Send(MemberNumber, Frame<Payload>),
    /// What all members hold in this shard's class of slots: the data part of a `Status`.
    Gathered(Origin, Gathered),
    /// This shard has reached a step of a replica change of this node. The node has when all its shards have. It is
    /// durable.
    Report(Report),
    /// The actors that this shard's clocks name and the ring does not list, without its own. Sent when they differ from
    /// the last time.
    Seen(Vec<Actor>),
    /// Whether the ring may list actors as retired, as far as this shard is concerned. It is durable.
    Refused(Vec<(Actor, Verdict)>),
    /// This shard retired the first actor and uses the second. The node's other shards must do the same, by
    /// [`Event::Retire`]: as long as one of them writes as the first, it cannot be listed.
    Retired(Actor, Actor),
}

/// Counts over all members, for one shard's class of slots.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Gathered {
    /// Keys with a value, as the first live replica of each sees it.
    pub keys: u64,
    /// How many bytes their values take.
    pub bytes: u64,
    /// Of these, those with siblings.
    pub conflicts: u64,
    /// Hints not delivered yet.
    pub hints: u64,
    /// Members that lost synced data and have not caught up.
    pub recovering: BTreeMap<MemberNumber, RecoveryState>,
    /// Members that did not answer: data that only they hold are missing.
    pub missing: Vec<MemberNumber>,
}
