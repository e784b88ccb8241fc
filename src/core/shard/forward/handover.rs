//! Hands the coordination of keys over when a node stops and when it returns, so that a key never has
//! two coordinators at once, and no request ends as unknown.
//!
//! 1. The node sends each peer's shards a *notice*: the failure `Stopping`, which answers no request.
//! 2. A peer holds back the new requests that it would route to the node. It acknowledges the notice with
//!    `Declined` once all its earlier requests are answered, whichever replica has them.
//! 3. When all have acknowledged, a node that stops goes down, and the requests go to the next replica. A
//!    node that returns has declined to coordinate so far. It now begins to, and *releases* the requests
//!    with `EndWait`.
//!
//! Invariant: every wait is bounded, so a handover that fails only costs the order of some commands.
//! Not here: how long a node that stops waits (`server`), and holding requests back (`router`).

use std::collections::BTreeMap;
use std::time::Duration;

use ringdove_protocol::ring::{Feature, MemberNumber, Slot, View};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{Decline, FailureReason, PeerMessage, Response, WaitMessage};

use crate::shard::core::Core;
use crate::shard::in_flight::client_routes::Snapshot;
use crate::shard::replies::Head;

/// The interval at which a shard looks whether a handover can go on.
const CHECK_INTERVAL: Duration = Duration::from_millis(2);
/// How long a node that returns waits for all members to be up. They dial it at least every second.
const PEERS_TIMEOUT: Duration = Duration::from_secs(3);
/// How long it then waits for their acknowledgements, while their clients wait too.
const ACKNOWLEDGEMENT_TIMEOUT: Duration = Duration::from_secs(1);
/// The ID of the notice that a shard gives itself, in order to hold back its own clients.
const OWN_NOTICE: u64 = 0;

/// The handovers in which a shard takes part.
#[derive(Debug, Default)]
pub(in crate::shard) struct Handovers {
    /// The notices that this shard has sent, by request ID.
    sent: BTreeMap<u64, SentNotice>,
    /// Those that it has received, and not acknowledged yet.
    received: Vec<ReceivedNotice>,
    own_return: Return,
    next_check: Duration,
}

#[derive(Debug)]
struct SentNotice {
    to: MemberNumber,
    head: Head,
    is_acknowledged: bool,
}

#[derive(Debug)]
struct ReceivedNotice {
    from: MemberNumber,
    head: Head,
    /// The operations that were in flight when requests for the sender began to be held back.
    earlier: Option<Snapshot>,
}

/// How far this node has got in taking back its keys.
#[derive(Debug, Default)]
enum Return {
    #[default]
    Done,
    /// The time limit begins with the first view.
    AwaitsPeers {
        until: Option<Duration>,
    },
    AwaitsAcknowledgements {
        until: Duration,
        earlier: Snapshot,
    },
}

impl Handovers {
    /// Tells all peers that this node is stopping.
    pub(in crate::shard) fn begin_stop(&mut self, core: &mut Core) {
        self.end_return(core);
        if let Some(view) = core.view.clone().filter(|it| it.ring.has(Feature::Coordinator))
            && holds(Rule::HandOver)
        {
            self.send_notices(core, &view);
        }
    }

    /// Makes this node decline routed requests until its peers have handed its keys back.
    pub(in crate::shard) fn begin_return(&mut self, core: &mut Core) {
        self.own_return = Return::AwaitsPeers { until: None };
        core.is_returning = holds(Rule::HandBack);
    }

    fn send_notices(&mut self, core: &mut Core, view: &View) {
        for (member, peer) in view.peers.iter().filter(|(member, _)| view.is_up(**member)) {
            // The slot of a frame chooses the receiver's shard.
            let slots = Slot::all().take(peer.shards.max(core.config.shards).into());
            for slot in Vec::from_iter(slots.filter(|slot| core.is_in_shard(*slot))) {
                let head = Head::slot(slot, core.ids.draw());
                let notice = SentNotice { to: *member, head, is_acknowledged: false };
                self.sent.insert(head.request, notice);
                core.send(*member, head, Response::Failure(FailureReason::Stopping));
            }
        }
    }

    /// Whether all peers have acknowledged this shard's notices.
    pub(in crate::shard) fn is_acknowledged(&self) -> bool {
        self.sent.values().all(|notice| notice.is_acknowledged)
    }

    /// Handles the acknowledgement of a notice. Other request IDs are ignored.
    pub(in crate::shard) fn on_acknowledged(&mut self, id: u64) {
        if let Some(notice) = self.sent.get_mut(&id) {
            notice.is_acknowledged = true;
        }
    }

    /// Forgets the notices to and from a member.
    pub(in crate::shard) fn on_lane_lost(&mut self, member: MemberNumber) {
        self.sent.retain(|_, notice| notice.to != member);
        self.received.retain(|notice| notice.from != member);
    }

    /// Handles a peer's notice. No forwarded request may be on the fast path.
    pub(in crate::shard) fn on_notice(&mut self, core: &mut Core, from: MemberNumber, head: Head) {
        core.slow_peers.begin_handover(from, head.request);
        self.received.push(ReceivedNotice { from, head, earlier: None });
        self.tick(core);
    }

    /// Handles the release that follows a peer's notice. Other request IDs are ignored.
    pub(in crate::shard) fn on_release(&mut self, core: &mut Core, from: MemberNumber, id: u64) {
        core.slow_peers.end_handover(from, id);
        self.received.retain(|notice| (notice.from, notice.head.request) != (from, id));
    }

    /// When [`Handovers::tick`] may have work.
    pub(in crate::shard) fn next_deadline(&self, core: &Core) -> Option<Duration> {
        let returns = core.is_returning && core.view.is_some();
        (returns || !self.received.is_empty()).then_some(self.next_check)
    }

    /// Acknowledges the notices whose earlier requests are answered, and continues this node's return.
    pub(in crate::shard) fn tick(&mut self, core: &mut Core) {
        self.next_check = core.now.elapsed + CHECK_INTERVAL;
        self.received.retain_mut(|ReceivedNotice { from, head, earlier }| {
            // Until the sender is up here, requests pass it by and are not held back.
            if !core.view.as_ref().is_some_and(|view| view.is_up(*from)) {
                return true;
            }
            let earlier = earlier.get_or_insert_with(|| core.client_routes.snapshot());
            let is_busy = core.client_routes.has_any_of(earlier);
            if !is_busy {
                core.send(*from, *head, PeerMessage::Declined(Decline::NotMine));
            }
            is_busy
        });
        if core.is_returning {
            self.continue_return(core);
        }
    }

    fn continue_return(&mut self, core: &mut Core) {
        let Some(view) = core.view.clone() else { return };
        let now = core.now.elapsed;
        let is_acknowledged = self.is_acknowledged();
        match &mut self.own_return {
            Return::Done => {}
            // Members of an earlier release would take the notice for a stop, and ignore the release.
            Return::AwaitsPeers { .. } if !view.ring.has(Feature::Handover) => {
                self.end_return(core)
            }
            Return::AwaitsPeers { until } => {
                let factor = core.config.timeout_factor;
                let is_late = now >= *until.get_or_insert(now + PEERS_TIMEOUT * factor);
                if is_late || view.ring.members.iter().all(|member| view.is_up(member.number)) {
                    self.send_notices(core, &view);
                    core.slow_peers.begin_handover(view.me, OWN_NOTICE);
                    self.own_return = Return::AwaitsAcknowledgements {
                        until: now + ACKNOWLEDGEMENT_TIMEOUT * factor,
                        earlier: core.client_routes.snapshot(),
                    };
                }
            }
            Return::AwaitsAcknowledgements { until, earlier } => {
                if now >= *until || is_acknowledged && !core.client_routes.has_any_of(earlier) {
                    self.end_return(core);
                }
            }
        }
    }

    fn end_return(&mut self, core: &mut Core) {
        self.own_return = Return::Done;
        core.is_returning = false;
        if let Some(me) = core.view.as_ref().map(|view| view.me) {
            core.slow_peers.end_handover(me, OWN_NOTICE);
        }
        for SentNotice { to, head, .. } in std::mem::take(&mut self.sent).into_values() {
            core.send(to, head, WaitMessage::EndWait);
        }
    }
}
