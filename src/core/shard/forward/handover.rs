//! Hands the coordination of keys over, so that a key never has two coordinators at once, and no request
//! ends as unknown. A node does that when it stops and when it returns. A slow node *yields* its keys in
//! the same way, and takes them back when it is well again.
//!
//! 1. The node sends each peer's shards a *notice*: the failure `Stopping`, which answers no request.
//! 2. A peer holds back the new requests that it would route to the node. It acknowledges the notice with
//!    `Declined` once all its earlier requests are answered, whichever replica has them.
//! 3. When all have acknowledged, a node that stops goes down, and the requests go to the next replica. Any
//!    other node now begins or ceases to coordinate, and *releases* the requests with `EndWait`.
//!
//! A node that has yielded declines routed requests, so all peers agree on the next replica whatever they
//! know. It also *announces* its yield, before the release and then at intervals, so that they need not ask
//! it first. The announcement is such a decline under a reserved ID.
//!
//! Invariant: every wait is bounded. A stop or a return that fails costs the order of some commands. A
//! yield that fails changes nothing, and is tried again. Not here: how long a node that stops waits
//! (`server`), which members are slow (`control`), and holding requests back (`router`).

use std::collections::BTreeMap;
use std::time::Duration;

use ringdove_protocol::ring::{MemberNumber, Slot, View};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{
    Decline, FailureReason, LaneCheck, PeerMessage, Response, WaitMessage,
};

use super::router::longest_hold;
use crate::shard::core::Core;
use crate::shard::core::handover_marks::MemberSlots;
use crate::shard::in_flight::client_routes::Snapshot;
use crate::shard::replies::Head;

/// The interval at which a shard looks whether a handover can go on.
const CHECK_INTERVAL: Duration = Duration::from_millis(2);
/// How long a node that returns waits for all members to be up. They dial it at least every second.
const PEERS_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a node waits before it tries again to yield or to take its keys back. The time doubles with each
/// failure, because clients wait during each attempt.
const FIRST_BACKOFF: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// The interval at which a yield is announced, and the time after which a peer forgets it.
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(1);
const ANNOUNCEMENT_TTL: Duration = Duration::from_secs(5);
/// The request ID of an announcement. The IDs above it belong to the checks of lanes.
pub(in crate::shard) const ANNOUNCEMENT_ID: u64 = LaneCheck::REQUEST - (1 << u16::BITS);
/// The ID of the notice that a shard gives itself, in order to hold back its own clients.
const OWN_NOTICE: u64 = 0;

/// The handovers in which a shard takes part.
#[derive(Debug, Default)]
pub(in crate::shard) struct Handovers {
    /// The notices that this shard has sent, by request ID.
    sent: BTreeMap<u64, SentNotice>,
    /// Those that it has received, and not acknowledged yet.
    received: Vec<ReceivedNotice>,
    own: OwnHandover,
    next_check: Duration,
    next_announcement: Duration,
    /// When a yield or its end may be tried again, and how long the last wait for that was.
    next_attempt: Duration,
    backoff: Duration,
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

/// How far this shard has got in handing its keys over or taking them back.
#[derive(Debug, Default)]
enum OwnHandover {
    #[default]
    None,
    /// The node has restarted. The time limit begins with the first view.
    AwaitsPeers {
        until: Option<Duration>,
    },
    AwaitsAcknowledgements {
        until: Duration,
        earlier: Snapshot,
    },
    Stopping,
}

impl Handovers {
    /// Tells all peers that this node is stopping.
    pub(in crate::shard) fn begin_stop(&mut self, core: &mut Core) {
        self.release(core);
        self.own = OwnHandover::Stopping;
        if let Some(view) = core.view.clone()
            && holds(Rule::HandOver)
        {
            self.send_notices(core, &view);
        }
    }

    /// Makes this node decline routed requests until its peers have handed its keys back.
    pub(in crate::shard) fn begin_return(&mut self, core: &mut Core) {
        core.is_returning = holds(Rule::HandBack);
        if core.is_returning {
            self.own = OwnHandover::AwaitsPeers { until: None };
        }
    }

    /// When this shard must begin to yield its keys or to take them back, if it must.
    fn next_change(&self, core: &Core) -> Option<Duration> {
        let view = core.view.as_ref()?;
        let is_slow = view.slow.contains(&view.me) && holds(Rule::YieldKeys);
        let must_change =
            is_slow != core.handover_marks.is_yielding && matches!(self.own, OwnHandover::None);
        must_change.then_some(self.next_attempt)
    }

    /// Whether [`Handovers::begin_change`] is due.
    pub(in crate::shard) fn must_change(&self, core: &Core) -> bool {
        self.next_change(core).is_some_and(|due| due <= core.now.elapsed)
    }

    /// Whether this tick may begin to wait for the routed operations in flight, which must then all be in
    /// the client routes.
    pub(in crate::shard) fn may_begin_wait(&self, core: &Core) -> bool {
        let is_due = |notice: &ReceivedNotice| notice.earlier.is_none() && core.is_up(notice.from);
        self.must_change(core)
            || matches!(self.own, OwnHandover::AwaitsPeers { .. })
            || self.received.iter().any(is_due)
    }

    /// Begins to yield this shard's keys, or to take them back. All routed operations in flight must be in
    /// the client routes.
    pub(in crate::shard) fn begin_change(&mut self, core: &mut Core) {
        let Some(view) = core.view.clone() else { return };
        self.await_acknowledgements(core, &view);
        if !holds(Rule::YieldByHandover) {
            self.complete(core);
        }
    }

    fn await_acknowledgements(&mut self, core: &mut Core, view: &View) {
        self.send_notices(core, view);
        core.handover_marks.hold(own_slots(core, view), OWN_NOTICE);
        self.own = OwnHandover::AwaitsAcknowledgements {
            until: core.now.elapsed + acknowledgement_timeout(core),
            earlier: core.client_routes.snapshot(),
        };
    }

    fn send_notices(&mut self, core: &mut Core, view: &View) {
        for (member, slot) in peer_shards(core, view) {
            let head = Head::slot(slot, core.ids.draw());
            self.sent.insert(head.request, SentNotice { to: member, head, is_acknowledged: false });
            core.send(member, head, Response::Failure(FailureReason::Stopping));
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

    /// Announces a yield at once, because a peer may have come up.
    pub(in crate::shard) fn on_view(&mut self, core: &Core) {
        self.next_announcement = core.now.elapsed;
    }

    /// Forgets the notices to and from a member.
    pub(in crate::shard) fn on_lane_lost(&mut self, core: &mut Core, member: MemberNumber) {
        core.handover_marks.on_lane_lost(member);
        self.sent.retain(|_, notice| notice.to != member);
        self.received.retain(|notice| notice.from != member);
    }

    /// Handles a peer's notice. All routed operations in flight must be in the client routes.
    pub(in crate::shard) fn on_notice(&mut self, core: &mut Core, from: MemberNumber, head: Head) {
        core.handover_marks.hold(slots_of_peer(core, from, head.slot), head.request);
        self.received.push(ReceivedNotice { from, head, earlier: None });
        self.tick(core);
    }

    /// Handles the release that follows a peer's notice. Other request IDs are ignored.
    pub(in crate::shard) fn on_release(&mut self, core: &mut Core, from: MemberNumber, id: u64) {
        core.handover_marks.release(from, id);
        self.received.retain(|notice| (notice.from, notice.head.request) != (from, id));
    }

    /// Handles a peer's announcement that its shard for a slot has yielded.
    pub(in crate::shard) fn on_announcement(core: &mut Core, from: MemberNumber, slot: Slot) {
        let until = core.now.elapsed + ANNOUNCEMENT_TTL * core.config.timeout_factor;
        core.handover_marks.mark_yielded(slots_of_peer(core, from, slot), until);
    }

    /// When [`Handovers::tick`] or [`Handovers::begin_change`] may have work.
    pub(in crate::shard) fn next_deadline(&self, core: &Core) -> Option<Duration> {
        let is_waiting = !matches!(self.own, OwnHandover::None | OwnHandover::Stopping);
        let check = (is_waiting || !self.received.is_empty()).then_some(self.next_check);
        let announcement = self.announces(core).then_some(self.next_announcement);
        [check, announcement, self.next_change(core), core.handover_marks.next_expiry()]
            .into_iter()
            .flatten()
            .min()
    }

    /// Whether this shard announces its yield. That would undo a notice that it has sent.
    fn announces(&self, core: &Core) -> bool {
        core.handover_marks.is_yielding && matches!(self.own, OwnHandover::None)
    }

    /// Acknowledges the notices whose earlier requests are answered, and continues this shard's handover.
    pub(in crate::shard) fn tick(&mut self, core: &mut Core) {
        self.next_check = core.now.elapsed + CHECK_INTERVAL;
        core.handover_marks.expire(core.now.elapsed);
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
        if !matches!(self.own, OwnHandover::None | OwnHandover::Stopping) {
            self.continue_own(core);
        }
        if self.announces(core) && self.next_announcement <= core.now.elapsed {
            self.announce(core);
        }
    }

    fn continue_own(&mut self, core: &mut Core) {
        let Some(view) = core.view.clone() else { return };
        let now = core.now.elapsed;
        let is_acknowledged = self.is_acknowledged();
        match &mut self.own {
            OwnHandover::None | OwnHandover::Stopping => {}
            OwnHandover::AwaitsPeers { until } => {
                let limit = *until.get_or_insert(now + PEERS_TIMEOUT * core.config.timeout_factor);
                if now >= limit || view.ring.members.iter().all(|it| view.is_up(it.number)) {
                    self.await_acknowledgements(core, &view);
                }
            }
            OwnHandover::AwaitsAcknowledgements { until, earlier } => {
                if is_acknowledged && !core.client_routes.has_any_of(earlier) {
                    self.complete(core);
                } else if now >= *until {
                    self.backoff = (self.backoff * 2).clamp(FIRST_BACKOFF, BACKOFF_MAX);
                    self.next_attempt = now + self.backoff;
                    self.release(core);
                }
            }
        }
    }

    /// Ends a handover that all peers have acknowledged.
    fn complete(&mut self, core: &mut Core) {
        self.backoff = Duration::ZERO;
        if !core.is_returning {
            core.handover_marks.is_yielding = !core.handover_marks.is_yielding;
        }
        self.release(core);
    }

    /// Ends this shard's handover, if there is one, and lets the requests go on that it has held back.
    fn release(&mut self, core: &mut Core) {
        self.own = OwnHandover::None;
        core.is_returning = false;
        if core.handover_marks.is_yielding {
            self.announce(core);
        }
        if let Some(me) = core.view.as_ref().map(|view| view.me) {
            core.handover_marks.release(me, OWN_NOTICE);
        }
        for SentNotice { to, head, .. } in std::mem::take(&mut self.sent).into_values() {
            core.send(to, head, WaitMessage::EndWait);
        }
    }

    /// Tells all peers, and this shard's own router, that this shard has yielded.
    fn announce(&mut self, core: &mut Core) {
        let Some(view) = core.view.clone() else { return };
        self.next_announcement = core.now.elapsed + ANNOUNCE_INTERVAL;
        core.handover_marks.mark_yielded(own_slots(core, &view), Duration::MAX);
        for (member, slot) in peer_shards(core, &view) {
            let head = Head::slot(slot, ANNOUNCEMENT_ID);
            core.send(member, head, PeerMessage::Declined(Decline::Unsettled));
        }
    }
}

/// How long a node waits for the acknowledgements, while its peers' clients wait too. Serial operations
/// that are queued behind a slow link need all the time that there is, but the release must come before the
/// peers' routers pass the node by.
fn acknowledgement_timeout(core: &Core) -> Duration {
    longest_hold(core) * 9 / 10
}

/// Each peer that is up, with one slot for each of its shards that has slots of this shard. The slot of a
/// frame chooses the receiver's shard.
fn peer_shards(core: &Core, view: &View) -> Vec<(MemberNumber, Slot)> {
    let up = view.peers.iter().filter(|(member, _)| view.is_up(**member));
    let shards = up.flat_map(|(member, peer)| {
        let slots = Slot::all().take(peer.shards.max(core.config.shards).into());
        slots.filter(|slot| core.is_in_shard(*slot)).map(|slot| (*member, slot))
    });
    shards.collect()
}

fn own_slots(core: &Core, view: &View) -> MemberSlots {
    MemberSlots { member: view.me, classes: core.config.shards, class: core.config.shard }
}

/// The slots that this shard has in common with a member's shard for `slot`.
fn slots_of_peer(core: &Core, member: MemberNumber, slot: Slot) -> MemberSlots {
    let classes = core.classes_with(member);
    MemberSlots { member, classes, class: slot.shard(classes) }
}
