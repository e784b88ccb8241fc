//! Drains the routed requests from a node that is stopping, so that none of them ends as unknown.
//!
//! The node sends each peer's shards a notice: the failure `Stopping`, which answers no request.
//! A peer then routes to the next replica, and acknowledges the notice with `Declined` once its
//! earlier requests are answered.
//!
//! Not here: how long the node waits for that (`server`).

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Forward, Forwards};
use crate::ring::{Feature, MemberNumber, Slot};
use crate::shard::core::Core;
use crate::shard::replies::Head;
use crate::storage::Disk;
use crate::wire::{Decline, FailureReason, PeerMessage, Response};

/// The interval at which a shard looks whether it can acknowledge a notice.
const CHECK_INTERVAL: Duration = Duration::from_millis(2);

/// The notices that are not acknowledged yet.
#[derive(Debug, Default)]
pub(in crate::shard) struct Drains {
    /// Those that this shard has sent, by request ID.
    sent: BTreeMap<u64, MemberNumber>,
    /// Those that it has received.
    received: Vec<(MemberNumber, Head)>,
    next_check: Duration,
}

impl Drains {
    /// Tells all peers that this node is stopping.
    pub(in crate::shard) fn begin<D: Disk>(&mut self, core: &mut Core<D>) {
        let Some(view) = core.view.clone().filter(|it| it.ring.has(Feature::Coordinator)) else {
            return;
        };
        for (member, peer) in view.peers.iter().filter(|(member, _)| view.is_up(**member)) {
            // The slot of a frame chooses the receiver's shard.
            let slots = Slot::all().take(peer.shards.max(core.config.shards).into());
            for slot in Vec::from_iter(slots.filter(|slot| core.is_in_shard(*slot))) {
                let id = core.ids.draw();
                self.sent.insert(id, *member);
                core.send(
                    *member,
                    Head::slot(slot, id),
                    Response::Failure(FailureReason::Stopping),
                );
            }
        }
    }

    /// Whether no peer waits for this shard to coordinate a request, or will send it one.
    pub(in crate::shard) fn is_drained(&self) -> bool {
        self.sent.is_empty()
    }

    /// Handles the acknowledgement of a notice. Other request IDs are ignored.
    pub(in crate::shard) fn on_acknowledged(&mut self, id: u64) {
        self.sent.remove(&id);
    }

    /// Forgets the notices to and from a member.
    pub(in crate::shard) fn on_lane_lost(&mut self, member: MemberNumber) {
        self.sent.retain(|_, other| *other != member);
        self.received.retain(|(other, _)| *other != member);
    }

    /// Handles a peer's notice. No forwarded request may be on the fast path.
    pub(in crate::shard) fn on_notice<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        forwards: &Forwards,
        from: MemberNumber,
        head: Head,
    ) {
        core.slow_peers.mark_stopping(from);
        self.received.push((from, head));
        self.acknowledge(core, forwards);
    }

    /// When [`Drains::acknowledge`] may have work.
    pub(in crate::shard) fn next_deadline(&self) -> Option<Duration> {
        (!self.received.is_empty()).then_some(self.next_check)
    }

    /// Acknowledges the notices of the peers that have answered all routed requests.
    pub(in crate::shard) fn acknowledge<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        forwards: &Forwards,
    ) {
        self.next_check = core.now.elapsed + CHECK_INTERVAL;
        self.received.retain(|(member, head)| {
            let awaits_it = |it: &Forward| it.options.routed && it.pending.contains(member);
            let is_awaited = forwards.waiting.any(awaits_it);
            if !is_awaited {
                core.send(*member, *head, PeerMessage::Declined(Decline::NotMine));
            }
            is_awaited
        });
    }
}
