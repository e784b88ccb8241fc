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
use crate::wire::{Frame, RecoveryState};

/// Questions that may wait.
const ASKS: usize = 1024;
/// Messages of other control machines that may wait.
const SAID: usize = 64;

/// A message from another control machine, with the ID of its node.
pub(in crate::server) type Said = (NodeId, Box<ControlMessage>);

/// The sending end, for all other threads of the node.
#[derive(Debug, Clone)]
pub(in crate::server) struct ControlBox {
    asks: async_channel::Sender<PendingQuestion>,
    /// Unbounded, because few messages come: lanes are few, each seed is looked up once at a time, and a shard reports
    /// each step of a partition once, sends its observations now and then, and answers questions.
    news: async_channel::Sender<News>,
}

/// The control thread's end.
#[derive(Debug)]
pub(in crate::server) struct ControlInbox {
    pub(in crate::server) asks: async_channel::Receiver<PendingQuestion>,
    pub(in crate::server) news: async_channel::Receiver<News>,
    pub(in crate::server) said: async_channel::Receiver<Said>,
}

/// A question, and the destination of its answer.
#[derive(Debug)]
pub(in crate::server) struct PendingQuestion {
    pub(in crate::server) origin: Origin,
    pub(in crate::server) frame: Frame,
    pub(in crate::server) recovering: Option<BTreeMap<MemberNumber, RecoveryState>>,
}

/// News for the control machine from the rest of the node.
#[derive(Debug)]
pub(in crate::server) enum News {
    LaneOpened { member: MemberNumber, number: u16, shards: u16 },
    LaneLost { member: MemberNumber, number: u16 },
    LineOpened { from: NodeId, protocol: u16, stream: Stream },
    Advertised(SocketAddr),
    Resolved(String, Vec<SocketAddr>),
    Reported(u16, Report),
    Seen(u16, Vec<Actor>),
    Refused(u16, Vec<(Actor, Verdict)>),
    Disk(u16, DiskState),
    Stop { orderly: bool },
}

/// A channel to the control machine, its receiving end, and the sender for messages of other control machines.
pub(in crate::server) fn control_box() -> (ControlBox, ControlInbox, async_channel::Sender<Said>) {
    let (asks, asks_in) = async_channel::bounded(ASKS);
    let (news, news_in) = async_channel::unbounded();
    let (said, said_in) = async_channel::bounded(SAID);
    let inbox = ControlInbox { asks: asks_in, news: news_in, said: said_in };
    (ControlBox { asks, news }, inbox, said)
}

impl ControlBox {
    /// Asks a question; the answer goes to the driver that the origin names. `false` when too many questions wait.
    #[must_use]
    pub(in crate::server) fn ask(&self, origin: Origin, frame: Frame) -> bool {
        self.asks.try_send(PendingQuestion { origin, frame, recovering: None }).is_ok()
    }

    /// The same for questions about the state of the cluster. Only the shards know which members are catching up.
    #[must_use]
    pub(in crate::server) fn ask_knowing(
        &self,
        origin: Origin,
        frame: Frame,
        recovering: BTreeMap<MemberNumber, RecoveryState>,
    ) -> bool {
        self.asks.try_send(PendingQuestion { origin, frame, recovering: Some(recovering) }).is_ok()
    }

    /// A lane to a member with this many shards is open.
    pub(in crate::server) fn lane_opened(&self, member: MemberNumber, number: u16, shards: u16) {
        self.tell(News::LaneOpened { member, number, shards });
    }

    /// A lane to a member broke.
    pub(in crate::server) fn lane_lost(&self, member: MemberNumber, number: u16) {
        self.tell(News::LaneLost { member, number });
    }

    /// Another node's control machine dialled, and speaks this protocol.
    pub(in crate::server) fn line_opened(&self, from: NodeId, protocol: u16, stream: Stream) {
        self.tell(News::LineOpened { from, protocol, stream });
    }

    /// The name that this node advertises leads to another address now.
    pub(in crate::server) fn advertised(&self, addr: SocketAddr) {
        self.tell(News::Advertised(addr));
    }

    /// A seed was looked up: these are its addresses, none when the lookup failed.
    pub(in crate::server) fn resolved(&self, seed: String, addrs: Vec<SocketAddr>) {
        self.tell(News::Resolved(seed, addrs));
    }

    /// A shard has taken a step in a partition that changes.
    pub(in crate::server) fn reported(&self, shard: u16, report: Report) {
        self.tell(News::Reported(shard, report));
    }

    /// A shard's clocks name these actors.
    pub(in crate::server) fn seen(&self, shard: u16, actors: Vec<Actor>) {
        self.tell(News::Seen(shard, actors));
    }

    /// A shard confirms or denies that actors may be listed as retired.
    pub(in crate::server) fn refused(&self, shard: u16, said: Vec<(Actor, Verdict)>) {
        self.tell(News::Refused(shard, said));
    }

    /// A shard's disk has changed between writable, full and failed.
    pub(in crate::server) fn disk(&self, shard: u16, disk: DiskState) {
        self.tell(News::Disk(shard, disk));
    }

    /// Ends the control thread. If `orderly`, it tells the other members first.
    pub(in crate::server) fn stop(&self, orderly: bool) {
        self.tell(News::Stop { orderly });
    }

    fn tell(&self, news: News) {
        // The receiver is gone only when the node has stopped.
        let _ = self.news.try_send(news);
    }
}
