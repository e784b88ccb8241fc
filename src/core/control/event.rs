//! Everything that can happen to the control machine, and everything that it can ask for.
//!
//! Time is a [`Duration`] since a fixed moment of this process. It never goes back; there is no wall clock here.

use std::net::SocketAddr;
use std::time::Duration;

use super::state::ControlState;
use crate::causality::Actor;
use crate::ring::steps::{Report, Verdict};
use crate::ring::{MemberNumber, NodeId, View};
use crate::wire::control::ControlMessage;
use crate::wire::gossip::DiskState;
use crate::wire::{ChangeOutcome, ProposedChange};

/// The secrets that protect a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Secrecy {
    /// The ID of the newest one; 0 if there is none.
    pub newest: u64,
    /// Whether older ones are accepted, too.
    pub older: bool,
    /// Whether nodes and clients without a secret are let in, too.
    pub plain: bool,
}

impl Secrecy {
    /// Whether a secret is there, and nodes and clients without it are let in all the same.
    pub(super) fn lets_others_in(self) -> bool {
        self.newest != 0 && self.plain
    }
}

/// The time, as the edge tells it: since a fixed moment of this process.
pub type Now = Duration;

/// Everything that can happen to the control machine.
#[derive(Debug, Clone)]
pub enum Event {
    /// Time has passed: deadlines may be due. Also the first event of a process.
    Tick,
    /// These bytes came in on the UDP socket, from there.
    Datagram(SocketAddr, Vec<u8>),
    /// The state of this number ([`Effect::Persist`]) is on the synced disk.
    Persisted(u64),
    /// The state of this number could not be written, and why. The machine hands it out again, under a new number.
    PersistFailed(u64, String),
    /// This seed's addresses; none when its name could not be resolved.
    Resolved(String, Vec<SocketAddr>),
    /// The name that this node advertises leads to this address now.
    Advertised(SocketAddr),
    /// All data lanes to this member are open (`true`), or one of them broke (`false`).
    Lane(MemberNumber, bool),
    /// Another node's control machine said this on its connection.
    Told(NodeId, Box<ControlMessage>),
    /// This shard has reached this step of a partition's change. The node has once all its shards have.
    Reported(u16, Report),
    /// This shard's clocks name these actor IDs, and the ring does not list them.
    Seen(u16, Vec<Actor>),
    /// Whether the ring may list actor IDs, as far as this shard is concerned.
    Refused(u16, Vec<(Actor, Verdict)>),
    /// A client asks for something that takes a while, and waits under this number for [`Effect::Answer`].
    Asked(u64, Ask),
    /// Whether this shard's disk takes writes now.
    Disk(u16, DiskState),
    /// How far each shard's log is synced. Never goes back, not even over restarts, unless the disk did.
    LogPosition(Vec<u64>),
    /// The process shuts down cleanly: others are told, and nothing is done afterwards.
    Stop,
}

/// Everything the control machine can ask for.
#[derive(Debug, Clone)]
pub enum Effect {
    /// Send these bytes there over UDP. May be lost.
    Datagram(SocketAddr, Vec<u8>),
    /// Say this on the control connection to that node; if there is none, dial it there. May be lost.
    Tell {
        /// The node.
        to: NodeId,
        /// Where it listens, if that is known.
        at: Option<SocketAddr>,
        /// What to say.
        message: Box<ControlMessage>,
    },
    /// Replace the state on the disk by this one, sync it, then say [`Event::Persisted`] with this
    /// number. Numbers ascend; a later state stands for all before it.
    Persist(u64, Box<ControlState>),
    /// Look up the addresses of this seed (`host:port`), then say [`Event::Resolved`].
    Resolve(String),
    /// Give this view to every shard.
    Publish(View),
    /// Keep data lanes to exactly these members at these addresses; dial for ever.
    Dial(Vec<Route>),
    /// Tell every shard to refuse these actor IDs, and pass on each answer ([`Event::Refused`]).
    Refuse(Vec<Actor>),
    /// Answer the client under this number.
    Answer(u64, Outcome),
    /// Log this sentence.
    Log(log::Level, String),
}

/// The outcome of a client's request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// It is decided, and on this node's disk.
    Decided(ChangeOutcome),
    /// Nothing was changed, nor will be; the reason, as a sentence.
    Refused(String),
    /// Not known in time: it may have been decided, or may yet be. Or it is decided, but not on this node's disk. The
    /// reason, as a sentence.
    Undecided(String),
}

/// A client's request to change the ring, by a quorum or by force.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ask {
    /// All these changes at once, if `basis` is empty or still matches the ring that they are planned for.
    Change {
        /// See [`PlanShown::basis`](crate::wire::PlanShown::basis).
        basis: String,
        /// The changes.
        changes: Vec<ProposedChange>,
    },
    /// Force a ring of these members alone.
    Force {
        /// Their names or IDs.
        left: Vec<String>,
    },
}

/// Where a member's data lanes lead.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Route {
    /// The member.
    pub member: MemberNumber,
    /// The node that must be there: the handshake checks it.
    pub id: NodeId,
    /// Where it was last known to listen.
    pub addr: SocketAddr,
}
