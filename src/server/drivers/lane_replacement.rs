//! Moves a lane to a connection under a newer secret, while the old connection still works.
//!
//! Each end sends a [`LaneEnd`] on the old connection, and all further frames on the new one. It
//! reads the new one only after the other end's `LaneEnd` has arrived.
//!
//! Invariant: no frame is lost or overtaken, or else both connections are closed, as for any broken
//! lane. Not here: when the new connection is opened (`cluster/dial.rs`).

use ringdove_core::shard::event::Event;
use ringdove_protocol::ring::Slot;
use ringdove_protocol::wire::LaneEnd;

use super::connection::{Lane, LaneState};
use super::driver::Driver;
use crate::server::queues::inbox::NewLane;

impl Driver {
    pub(super) fn lane_at(&mut self, at: usize) -> Option<&mut Lane> {
        self.sockets.connections.get_mut(at)?.as_lane()
    }

    /// Takes a lane's `old` connection out of use, so that `new` can replace it. Returns whether the
    /// two must be linked by [`Driver::link_lane_connections`].
    pub(super) fn retire_lane(&mut self, old: usize, new: &NewLane) -> bool {
        let connection = self.sockets.connections.get_mut(old);
        // Under the same secret, the member has dialled again because it found the old one broken.
        let is_renewed = connection.is_some_and(|it| it.secret() != new.link.secret);
        let Some(lane) = self.lane_at(old).filter(|_| is_renewed) else {
            self.close(old, "a newer connection replaces it");
            return false;
        };
        let is_lossless = lane.state == LaneState::Intact;
        if !is_lossless {
            lane.state = LaneState::Replaced;
        }
        self.lanes.remove_closed(old, new.member, new.number);
        // The old connection stays open for a moment. The other node may not have the new one yet,
        // and would take a close for a broken lane.
        self.sockets.start_linger(old, self.now.elapsed);
        if !is_lossless {
            self.step(Event::LaneLost(new.member));
            self.give_view_to_shard();
        }
        is_lossless
    }

    /// Ends this node's frames on the `old` connection, and lets the `new` one wait for the member's.
    /// `slot` is any slot of the lane.
    pub(super) fn link_lane_connections(&mut self, old: usize, new: usize, slot: Slot) {
        let epoch = self.lanes.view().map(|view| view.ring.epoch).unwrap_or_default();
        let end = LaneEnd::frame(slot, epoch);
        let connection = self.sockets.connections.get_mut(old).expect("it was retired just now");
        connection.queue(&end).expect("the frame has no body");
        self.sockets.mark_dirty(old);
        let old_id = self.sockets.connections.id(old);
        let new_id = self.sockets.connections.id(new);
        if let Some(lane) = self.lane_at(old).filter(|lane| !lane.is_drained) {
            lane.successor = Some(new_id);
            self.lane_at(new).expect("it was added just now").predecessor = Some(old_id);
        }
    }

    /// Handles the member's last frame on a connection. This node may not have the new one yet.
    pub(super) fn on_lane_end(&mut self, at: usize) {
        // The forwarded requests in an abandoned connection were dropped, so the lane has a gap.
        let Some(lane) = self.lane_at(at).filter(|lane| !lane.is_abandoned) else { return };
        lane.is_drained = true;
        let successor = lane.successor.take();
        let Some(next) = successor.and_then(|id| self.sockets.connections.index_of(id)) else {
            return;
        };
        self.lane_at(next).expect("only a lane replaces a lane").predecessor = None;
        self.sockets.resume(next);
    }

    /// Closes the other connection if one is closed in the middle of a replacement.
    pub(super) fn abort_replacement(&mut self, closed: &Lane) {
        for id in closed.predecessor.into_iter().chain(closed.successor) {
            if let Some(at) = self.sockets.connections.index_of(id) {
                self.close(at, "a connection broke while it was being replaced");
            }
        }
    }
}
