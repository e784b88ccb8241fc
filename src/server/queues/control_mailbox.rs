//! The channel to the control machine, for questions and news from the rest of the node.
//!
//! Invariant: waiting questions are bounded; news is never refused. Not here: the thread that reads them (`control`).

use std::collections::BTreeMap;
use std::net::SocketAddr;

use crate::causality::Actor;
use crate::ring::steps::{Report, Verdict};
use crate::ring::{MemberNumber, NodeId};
use crate::security::Stream;
use crate::shard::event::Origin;
use crate::wire::control::ControlMessage;
use crate::wire::gossip::DiskState;
use crate::wire::{Question, RecoveryState};

/// Questions that may wait.
const MAX_QUEUED_QUESTIONS: usize = 1024;
/// Messages of other control machines that may wait.
const MAX_QUEUED_MESSAGES: usize = 64;

/// A message from another control machine, with the ID of its node.
pub(in crate::server) type ReceivedMessage = (NodeId, Box<ControlMessage>);

/// The sending end, for all other threads of the node.
#[derive(Debug, Clone)]
pub(in crate::server) struct ControlMailbox {
    questions: async_channel::Sender<PendingQuestion>,
    /// Unbounded, because few messages come: lanes are few, each seed is looked up once at a time, and a shard reports
    /// each step of a partition once, sends its observations now and then, and answers questions.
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
    pub(in crate::server) question: Question,
    pub(in crate::server) recovering: Option<BTreeMap<MemberNumber, RecoveryState>>,
}

/// News for the control machine from the rest of the node.
#[derive(Debug)]
pub(in crate::server) enum ControlEvent {
    LaneOpened { member: MemberNumber, number: u16, shards: u16 },
    LaneLost { member: MemberNumber, number: u16 },
    ControlLinkOpened { from: NodeId, protocol: u16, stream: Stream },
    AddressChanged(SocketAddr),
    SeedResolved(String, Vec<SocketAddr>),
    TransitionReported(u16, Report),
    ActorsSeen(u16, Vec<Actor>),
    RetirementVotes(u16, Vec<(Actor, Verdict)>),
    DiskStateChanged(u16, DiskState),
    Stop { orderly: bool },
}

/// A channel to the control machine, its receiving end, and the sender for messages of other control machines.
pub(in crate::server) fn control_channel()
-> (ControlMailbox, ControlInbox, async_channel::Sender<ReceivedMessage>) {
    let (questions, asks_in) = async_channel::bounded(MAX_QUEUED_QUESTIONS);
    let (events, news_in) = async_channel::unbounded();
    let (messages, said_in) = async_channel::bounded(MAX_QUEUED_MESSAGES);
    let inbox = ControlInbox { questions: asks_in, events: news_in, messages: said_in };
    (ControlMailbox { questions, events }, inbox, messages)
}

impl ControlMailbox {
    /// Asks a question; the answer goes to the driver that the origin names. `false` when too many questions wait.
    #[must_use]
    pub(in crate::server) fn ask(&self, origin: Origin, question: Question) -> bool {
        self.questions.try_send(PendingQuestion { origin, question, recovering: None }).is_ok()
    }

    /// The same for questions about the state of the cluster. Only the shards know which members are catching up.
    #[must_use]
    pub(in crate::server) fn ask_with_recovering(
        &self,
        origin: Origin,
        question: Question,
        recovering: BTreeMap<MemberNumber, RecoveryState>,
    ) -> bool {
        self.questions
            .try_send(PendingQuestion { origin, question, recovering: Some(recovering) })
            .is_ok()
    }

    /// A lane to a member with this many shards is open.
    pub(in crate::server) fn lane_opened(&self, member: MemberNumber, number: u16, shards: u16) {
        self.send_event(ControlEvent::LaneOpened { member, number, shards });
    }

    /// A lane to a member broke.
    pub(in crate::server) fn lane_lost(&self, member: MemberNumber, number: u16) {
        self.send_event(ControlEvent::LaneLost { member, number });
    }

    /// Another node's control machine dialled, and speaks this protocol.
    pub(in crate::server) fn control_link_opened(
        &self,
        from: NodeId,
        protocol: u16,
        stream: Stream,
    ) {
        self.send_event(ControlEvent::ControlLinkOpened { from, protocol, stream });
    }

    /// The name that this node advertises leads to another address now.
    pub(in crate::server) fn address_changed(&self, addr: SocketAddr) {
        self.send_event(ControlEvent::AddressChanged(addr));
    }

    /// A seed was looked up: these are its addresses, none when the lookup failed.
    pub(in crate::server) fn seed_resolved(&self, seed: String, addrs: Vec<SocketAddr>) {
        self.send_event(ControlEvent::SeedResolved(seed, addrs));
    }

    /// A shard has taken a step in a partition that changes.
    pub(in crate::server) fn transition_reported(&self, shard: u16, report: Report) {
        self.send_event(ControlEvent::TransitionReported(shard, report));
    }

    /// A shard's clocks name these actors.
    pub(in crate::server) fn actors_seen(&self, shard: u16, actors: Vec<Actor>) {
        self.send_event(ControlEvent::ActorsSeen(shard, actors));
    }

    /// A shard confirms or denies that actors may be listed as retired.
    pub(in crate::server) fn retirement_votes(&self, shard: u16, messages: Vec<(Actor, Verdict)>) {
        self.send_event(ControlEvent::RetirementVotes(shard, messages));
    }

    /// A shard's disk has changed between writable, full and failed.
    pub(in crate::server) fn disk_state_changed(&self, shard: u16, disk_state_changed: DiskState) {
        self.send_event(ControlEvent::DiskStateChanged(shard, disk_state_changed));
    }

    /// Ends the control thread. If `orderly`, it tells the other members first.
    pub(in crate::server) fn stop(&self, orderly: bool) {
        self.send_event(ControlEvent::Stop { orderly });
    }

    fn send_event(&self, events: ControlEvent) {
        // The receiver is gone only when the node has stopped.
        let _ = self.events.try_send(events);
    }
}
