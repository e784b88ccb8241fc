//! The inputs and outputs of the control machine.
//!
//! Time is a monotonic [`Duration`] since a fixed moment of this process. There is no wall clock
//! here.

use std::net::SocketAddr;
use std::time::Duration;

use ringdove_protocol::causality::Actor;
use ringdove_protocol::ring::steps::{Report, SettingChange, Verdict};
use ringdove_protocol::ring::{MemberNumber, NodeId, View};
use ringdove_protocol::wire::control::ControlMessage;
use ringdove_protocol::wire::datagram::{Datagram, Hello};
use ringdove_protocol::wire::gossip::{DiskState, StallCause};
use ringdove_protocol::wire::{ChangeOutcome, ChangeSet, CheckId, FailureReason, ProposedChange};

use super::state::ControlState;

/// The secrets that protect a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Secrecy {
    /// The ID of the newest secret; 0 if there is none.
    pub newest: u64,
    /// Whether older secrets are accepted, too.
    pub older: bool,
    /// Whether nodes and clients without a secret are let in, too.
    pub plain: bool,
}

impl Secrecy {
    /// Whether this node has a secret, but still accepts nodes and clients without one.
    pub(super) fn lets_others_in(self) -> bool {
        self.newest != 0 && self.plain
    }
}

/// Why a TCP connection to an address that does not answer datagrams carries none either.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialled {
    /// The machine runs, but nothing listens on the port.
    Refused,
    /// This machine has no route to the address.
    NoRoute,
    /// Nothing came back.
    TimedOut,
    /// A node runs there with another secret, or only one of the two has a secret.
    OtherSecret,
    /// The connection was accepted, but no node answered on it.
    NoNode,
}

impl Dialled {
    /// Whether the result proves that a node runs at the address.
    pub(super) fn shows_node(self) -> bool {
        self == Dialled::OtherSecret
    }

    /// The result as a clause.
    pub(super) fn words(self) -> &'static str {
        match self {
            Dialled::Refused => "nothing listens there",
            Dialled::NoRoute => "there is no route to it",
            Dialled::TimedOut => "no answer over UDP or TCP",
            Dialled::OtherSecret => "it does not have the same secret",
            Dialled::NoNode => "it accepts connections, but no node answers",
        }
    }
}

/// What has delayed this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DelayCause {
    /// The process did not run for this long. Each pause is reported once, when it has ended.
    Pause,
    /// The fsyncs for which writes wait take this long. That is reported each second while it lasts.
    Fsync,
}

/// Monotonic time since a fixed moment of this process, as the caller supplies it.
pub type Now = Duration;

/// Everything that can happen to the control machine.
#[derive(Debug, Clone)]
pub enum Event {
    /// Time has passed: deadlines may be due. Also the first event of a process.
    Tick,
    /// A datagram arrived from this address.
    Datagram(SocketAddr, Vec<u8>),
    /// The state with this number ([`Effect::Persist`]) is fsynced.
    Persisted(u64),
    /// The state with this number could not be written, for this reason. The machine retries under
    /// a new number.
    PersistFailed(u64, String),
    /// This seed's addresses; none when its name could not be resolved.
    Resolved(String, Vec<SocketAddr>),
    /// The name that this node advertises now resolves to this address.
    Advertised(SocketAddr),
    /// All data lanes to this member are open (`true`), or one of them broke (`false`).
    Lane(MemberNumber, bool),
    /// This member has answered the [`Effect::CheckLane`] with this serial number.
    LaneChecked(MemberNumber, u16),
    /// The check of this member has no answer yet, but its lane has carried other frames meanwhile.
    LaneMoved(MemberNumber),
    /// This node does not store writes in time. The event is repeated for as long as that lasts.
    Stalled(StallCause),
    /// An operation of this node's disk was slow a short while ago. Repeated at each tick of the watchdog.
    DiskWasSlow,
    /// This node was delayed. Less than [`NEGLIGIBLE_DELAY`](super::NEGLIGIBLE_DELAY) need not be reported.
    Delayed(DelayCause, Duration),
    /// This node's control connection delivered a message from another node.
    Told(NodeId, Box<ControlMessage>),
    /// This shard has finished a step of a partition's change. The node has finished it once all
    /// its shards have.
    Reported(u16, Report),
    /// This shard's clocks contain these actor IDs, which the ring does not list as retired.
    Seen(u16, Vec<Actor>),
    /// This shard's verdicts on whether actor IDs may be retired.
    Refused(u16, Vec<(Actor, Verdict)>),
    /// A client asks for something that takes a while, and waits under this number for
    /// [`Effect::Answer`].
    Asked(u64, Ask),
    /// Whether this shard's disk takes writes now.
    Disk(u16, DiskState),
    /// How far each shard's log is fsynced. A position never decreases, not even across restarts,
    /// unless the disk was rolled back.
    LogPosition(Vec<u64>),
    /// The process is shutting down cleanly. The machine notifies other members, and ignores all
    /// later events.
    Stop,
}

/// Everything the control machine can ask for.
#[derive(Debug, Clone)]
pub enum Effect {
    /// Send this datagram to this address. It may be lost.
    Datagram(SocketAddr, Vec<u8>),
    /// Send a message on the control connection to a node, connecting first if necessary. It may be
    /// lost.
    Tell {
        /// The node.
        to: NodeId,
        /// The node's address, if it is known.
        at: Option<SocketAddr>,
        /// The message.
        message: Box<ControlMessage>,
    },
    /// Replace the state on the disk with this one, fsync it, then report [`Event::Persisted`] with
    /// this number. Numbers ascend, and a later state supersedes all earlier ones.
    Persist(u64, Box<ControlState>),
    /// Resolve this seed (`host:port`), then report [`Event::Resolved`].
    Resolve(String),
    /// Give this view to every shard.
    Publish(View),
    /// Keep data lanes open to exactly these members at these addresses, reconnecting for ever.
    Dial(Vec<Route>),
    /// Send this member a request of more than a packet's worth, and report its answer as
    /// [`Event::LaneChecked`].
    CheckLane(MemberNumber, CheckId),
    /// Ask every shard to fence these actor IDs, and report each answer as [`Event::Refused`].
    Refuse(Vec<Actor>),
    /// Answer the client under this number.
    Answer(u64, Outcome),
    /// Log this sentence.
    Log(log::Level, String),
}

impl Effect {
    /// Sends a hello.
    pub(super) fn hello(to: SocketAddr, hello: Hello) -> Self {
        Effect::Datagram(to, Datagram::Hello(hello).encode())
    }
}

/// The outcome of a client's request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The change is decided, and on this node's disk.
    Decided(ChangeOutcome),
    /// Nothing was changed, and nothing will be.
    Refused(FailureReason),
    /// The outcome was not known in time. The change may have been decided or may yet be, or it is
    /// decided but not on this node's disk. The text gives the reason.
    Undecided(String),
}

/// A client's request to change the ring, by a quorum or by force.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ask {
    /// Apply all these changes at once, if `basis` is empty or still matches the ring.
    Change {
        /// See [`PlanInfo::basis`](ringdove_protocol::wire::PlanInfo::basis).
        basis: String,
        /// The changes.
        changes: Vec<ProposedChange>,
    },
    /// Change a setting.
    Setting(SettingChange),
    /// Like [`Ask::Change`], for changes that may include the copies.
    Apply {
        /// See [`PlanInfo::basis`](ringdove_protocol::wire::PlanInfo::basis).
        basis: String,
        /// The changes.
        set: ChangeSet,
    },
    /// Force a ring of these members alone.
    Force {
        /// Their names or IDs.
        left: Vec<String>,
    },
}

/// The destination of the data lanes to one member.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Route {
    /// The member.
    pub member: MemberNumber,
    /// The node ID that the handshake must find at the address.
    pub id: NodeId,
    /// The member's last known address.
    pub addr: SocketAddr,
}
