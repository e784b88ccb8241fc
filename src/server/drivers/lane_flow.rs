//! Flow control on a driver's lanes: it tells the shard which lanes are full, and reads the lanes again
//! that have waited for memory.
//!
//! Invariant: the room of a large frame is freed only when the shard no longer holds the frame for its
//! disk. So a replica with a slow disk stops reading, and its senders see full lanes. Not here: the
//! limits (`memory/lanes.rs`), and the requests that wait (`shard`).

use ringdove_protocol::ring::Token;

use super::connection::Connection;
use super::driver::Driver;
use super::lane_buffers::HandledFrame;

impl Driver {
    /// Begins a round: other drivers may have filled or freed the node's memory since the last one.
    pub(super) fn resume_lanes(&mut self) {
        self.update_full_lanes();
        while let Some(id) = self.lane_flow.waiting.pop() {
            if let Some(at) = self.sockets.connections.index_of(id) {
                self.sockets.schedule_read(at);
            }
        }
    }

    /// Tells the shard for which members no more writes have room.
    pub(super) fn update_full_lanes(&mut self) {
        let memory = &self.context.memory.lanes;
        let full = self.shard.full_lanes();
        full.for_all.clear();
        full.for_large.clear();
        full.busy.clear();
        if memory.is_ample() {
            return;
        }
        for (member, at) in self.lanes.one_to_each_member() {
            let lane = self.sockets.connections.get_mut(at).and_then(Connection::as_lane);
            let Some(of_member) = lane.map(|lane| lane.buffers.member()) else { continue };
            if memory.is_full_for_small(of_member) {
                full.for_all.push(member);
            } else if memory.is_full_for_large(of_member) {
                full.for_large.push(member);
            } else if of_member.is_busy() {
                full.busy.push(member);
            }
        }
    }

    /// Has a connection read again soon, if it is a lane whose next frame waits for memory.
    pub(super) fn retry_if_without_room(&mut self, at: usize) {
        if self.lane_at(at).is_some_and(|lane| lane.buffers.waits_for_room()) {
            self.lane_flow.waiting.push(self.sockets.connections.id(at));
        }
    }

    /// Keeps the room of the frame that has just arrived on a lane, if it was large.
    pub(super) fn keep_room_of_frame(&mut self, at: usize, token: Token) {
        if let Some(room) = self.lane_at(at).and_then(|lane| lane.buffers.on_arrived()) {
            self.lane_flow.handled.push(HandledFrame { token, _room: room });
        }
    }

    /// Frees the room of the frames whose values are in the log. Call it after an append.
    pub(super) fn free_room_of_frames(&mut self) {
        if !self.lane_flow.handled.is_empty() && !self.shard.store().awaits_segment() {
            self.lane_flow.handled.retain(|frame| self.shard.holds_frames(frame.token));
        }
    }
}
