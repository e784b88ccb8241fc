//! The queues to the control machine, for questions and events from the rest of the node.
//!
//! Invariant: the queue of questions is bounded, and an event is never refused. Not here: the
//! thread that reads the queues (`cluster/control.rs`).

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use ringdove_control::DelayCause;
use ringdove_core::shard::event::Origin;
use ringdove_io::security::Stream;
use ringdove_protocol::causality::Actor;
use ringdove_protocol::ring::steps::{Report, Verdict};
use ringdove_protocol::ring::{MemberNumber, NodeId};
use ringdove_protocol::wire::control::ControlMessage;
use ringdove_protocol::wire::gossip::{DiskState, StallCause};
use ringdove_protocol::wire::{Question, RecoveryState};

use crate::server::requests::validation::ControlRequest;

/// The most questions that may be queued.
const MAX_QUEUED_QUESTIONS: usize = 1024;
/// The most messages from other control machines that may be queued.
const MAX_QUEUED_MESSAGES: usize = 64;

/// A message from another control machine, with the ID of its node.
pub(in crate::server) type ReceivedMessage = (NodeId, Box<ControlMessage>);

/// The sending end, for all other threads of the node.
#[derive(Debug, Clone)]
pub(in crate::server) struct ControlMailbox {
    questions: async_channel::Sender<PendingQuestion>,
    /// Unbounded, because few events arrive. There are few lanes, and each seed has one lookup at a
    /// time. A shard reports each step of a partition once, reports its actors only periodically,
    /// and otherwise only answers questions.
    events: async_channel::Sender<ControlEvent>,
}

/// The control thread's end.
#[derive(Debug)]
pub(in crate::server) struct ControlInbox {
    pub(in crate::server) questions: async_channel::Receiver<PendingQuestion>,
    pub(in crate::server) events: async_channel::Receiver<ControlEvent>,
    pub(in crate::server) messages: async_channel::Receiver<ReceivedMessage>,
}

/// A question, and the destination of its answer.
#[derive(Debug)]
pub(in crate::server) struct PendingQuestion {
    pub(in crate::server) origin: Origin,
    pub(in crate::server) request: ControlRequest,
    pub(in crate::server) recovering: Option<BTreeMap<MemberNumber, RecoveryState>>,
}

/// An event for the control machine from the rest of the node. The methods of [`ControlMailbox`]
/// describe the variants.
#[derive(Debug)]
pub(in crate::server) enum ControlEvent {
    LaneOpened {
        member: MemberNumber,
        number: u16,
        shards: u16,
    },
    LaneLost {
        member: MemberNumber,
        number: u16,
    },
    LaneChecked(MemberNumber, u16),
    LaneMoved(MemberNumber),
    Stalled(StallCause),
    /// An operation of this node's disk was slow a short while ago.
    DiskWasSlow,
    Delayed(DelayCause, Duration),
    ControlLinkOpened {
        from: NodeId,
        protocol: u16,
        stream: Stream,
    },
    DatagramLinkOpened(Stream),
    AddressChanged(SocketAddr),
    SeedResolved(String, Vec<SocketAddr>),
    TransitionReported(u16, Report),
    ActorsSeen(u16, Vec<Actor>),
    RetirementVotes(u16, Vec<(Actor, Verdict)>),
    DiskStateChanged(u16, DiskState),
    Stop {
        orderly: bool,
    },
}

/// Creates the control machine's queues. Returns the sending end, the receiving end, and the sender
/// for messages from other control machines.
pub(in crate::server) fn control_channel()
-> (ControlMailbox, ControlInbox, async_channel::Sender<ReceivedMessage>) {
    let (questions, questions_in) = async_channel::bounded(MAX_QUEUED_QUESTIONS);
    let (events, events_in) = async_channel::unbounded();
    let (messages, messages_in) = async_channel::bounded(MAX_QUEUED_MESSAGES);
    let inbox = ControlInbox { questions: questions_in, events: events_in, messages: messages_in };
    (ControlMailbox { questions, events }, inbox, messages)
}

impl ControlMailbox {
    /// Asks a question, whose answer goes to the driver that `origin` names. Returns `false` if the
    /// queue is full.
    #[must_use]
    pub(in crate::server) fn ask(
        &self,
        origin: Origin,
        request: impl Into<ControlRequest>,
    ) -> bool {
        let request = request.into();
        self.questions.try_send(PendingQuestion { origin, request, recovering: None }).is_ok()
    }

    /// Like [`ControlMailbox::ask`], for questions about the state of the cluster. `recovering`
    /// comes from the shards, because only they know which members are catching up.
    #[must_use]
    pub(in crate::server) fn ask_with_recovering(
        &self,
        origin: Origin,
        question: Question,
        recovering: BTreeMap<MemberNumber, RecoveryState>,
    ) -> bool {
        self.questions
            .try_send(PendingQuestion {
                origin,
                request: question.into(),
                recovering: Some(recovering),
            })
            .is_ok()
    }

    /// Reports that a lane has opened to a member that has `shards` shards.
    pub(in crate::server) fn lane_opened(&self, member: MemberNumber, number: u16, shards: u16) {
        self.send_event(ControlEvent::LaneOpened { member, number, shards });
    }

    /// Reports that a lane to a member has broken.
    pub(in crate::server) fn lane_lost(&self, member: MemberNumber, number: u16) {
        self.send_event(ControlEvent::LaneLost { member, number });
    }

    /// Reports that a member has answered the check of a lane.
    pub(in crate::server) fn lane_checked(&self, member: MemberNumber, serial: u16) {
        self.send_event(ControlEvent::LaneChecked(member, serial));
    }

    /// Reports that the check of a lane waits behind other frames, which are moving.
    pub(in crate::server) fn lane_moved(&self, member: MemberNumber) {
        self.send_event(ControlEvent::LaneMoved(member));
    }

    /// Reports that an operation of this node's disk was slow a short while ago.
    pub(in crate::server) fn disk_was_slow(&self) {
        self.send_event(ControlEvent::DiskWasSlow);
    }

    /// Reports a pause of this node, or how long its fsyncs take.
    pub(in crate::server) fn delayed(&self, cause: DelayCause, delay: Duration) {
        self.send_event(ControlEvent::Delayed(cause, delay));
    }

    /// Reports that this node does not store writes in time.
    pub(in crate::server) fn stalled(&self, cause: StallCause) {
        self.send_event(ControlEvent::Stalled(cause));
    }

    /// Hands over a control link that another node has dialled, with the protocol that both speak.
    pub(in crate::server) fn control_link_opened(
        &self,
        from: NodeId,
        protocol: u16,
        stream: Stream,
    ) {
        self.send_event(ControlEvent::ControlLinkOpened { from, protocol, stream });
    }

    /// Hands over a connection on which another node sends datagrams.
    pub(in crate::server) fn datagram_link_opened(&self, stream: Stream) {
        self.send_event(ControlEvent::DatagramLinkOpened(stream));
    }

    /// Reports that this node's advertised name resolves to a new address.
    pub(in crate::server) fn address_changed(&self, addr: SocketAddr) {
        self.send_event(ControlEvent::AddressChanged(addr));
    }

    /// Reports the addresses of a seed. They are empty if the lookup failed.
    pub(in crate::server) fn seed_resolved(&self, seed: String, addrs: Vec<SocketAddr>) {
        self.send_event(ControlEvent::SeedResolved(seed, addrs));
    }

    /// Reports a shard's progress in a replica set change.
    pub(in crate::server) fn transition_reported(&self, shard: u16, report: Report) {
        self.send_event(ControlEvent::TransitionReported(shard, report));
    }

    /// Reports the actor IDs that occur in a shard's clocks.
    pub(in crate::server) fn actors_seen(&self, shard: u16, actors: Vec<Actor>) {
        self.send_event(ControlEvent::ActorsSeen(shard, actors));
    }

    /// Reports a shard's votes on whether these actor IDs may be retired.
    pub(in crate::server) fn retirement_votes(&self, shard: u16, votes: Vec<(Actor, Verdict)>) {
        self.send_event(ControlEvent::RetirementVotes(shard, votes));
    }

    /// Reports that a shard's disk has become writable, full or failed.
    pub(in crate::server) fn disk_state_changed(&self, shard: u16, disk: DiskState) {
        self.send_event(ControlEvent::DiskStateChanged(shard, disk));
    }

    /// Stops the control thread. If `orderly`, it informs the other members first.
    pub(in crate::server) fn stop(&self, orderly: bool) {
        self.send_event(ControlEvent::Stop { orderly });
    }

    fn send_event(&self, event: ControlEvent) {
        // The receiver is gone only when the node has stopped.
        let _ = self.events.try_send(event);
    }
}
