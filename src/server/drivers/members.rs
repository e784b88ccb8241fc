//! The frames between a shard and the shards of other members.
//!
//! Invariant: a lane is never closed for being full. The shard holds back the work that would fill it
//! further. Of the frames that it sends all the same, a full lane leaves out only these:
//!
//! | frame | what makes up for it |
//! |---|---|
//! | bulk ([`LaneSpec::is_bulk`](ringdove_protocol::wire::LaneSpec::is_bulk)) | its sender, or anti-entropy |
//! | a replica's copy of a write on the fast path | the quorum for which the write was admitted, and anti-entropy |
//! | a large reply to a request without effect | a refusal, after which the member asks again |
//!
//! If any other frame is lost, the lane is closed and the shard is told. Not here: which lanes are
//! open (`network/lanes.rs`), and which are full (`lane_flow.rs`).

use std::time::Duration;

use bytes::BytesMut;
use ringdove_core::shard::event::Event;
use ringdove_protocol::ring::{MemberNumber, Slot, Token, View};
use ringdove_protocol::wire::{
    self, FailureReason, Frame, LaneCheck, LaneEnd, Payload, Response, Traffic,
};

use super::connection::{Connection, LaneState, Role};
use super::driver::Driver;
use super::lane_buffers::{Encoded, LaneBuffers};
use crate::server::network::lanes::{Direction, lane_count};
use crate::server::queues::inbox::NewLane;

/// The least time between two checks of one connection with large packets.
const FULL_CHECK_INTERVAL: Duration = Duration::from_secs(4);
/// A lane in which frames pile up is closed once its socket has taken nothing for this long.
const STUCK_AFTER: Duration = Duration::from_secs(5);

impl Driver {
    /// Handles a new view from the control machine.
    pub(in crate::server) fn on_view(&mut self, view: View) {
        let newly_down = self.lanes.newly_down(&view);
        let before = self.lanes.view.replace(view);
        self.lanes.closed_since_view.clear();
        // A new ring may list newly revoked tokens.
        self.close_unauthorised();
        for member in newly_down {
            // The member no longer answers, or is stalled. Frames in its old connections may arrive in
            // an hour or never, and would delay newer frames once it is back, so it gets new
            // connections.
            for at in self.lanes.connections_to(member) {
                self.close(at, "the member is down or stalled");
            }
        }
        self.give_view_to_shard();
        self.follow_ring(before.as_ref().map(|view| &*view.ring));
    }

    pub(super) fn give_view_to_shard(&mut self) {
        if let Some(view) = self.lanes.view_for_shard() {
            self.step(Event::View(view));
        }
    }

    /// Adds a lane after its handshake.
    pub(in crate::server) fn on_new_lane(&mut self, lane: NewLane) {
        let (member, number) = (lane.member, lane.number);
        let count = lane_count(self.shards, lane.shards);
        let known = self.lanes.count(member).unwrap_or(count);
        if number % self.shards != self.context.number || number >= count || known != count {
            // A directory never changes its number of shards, so a member that offers another count
            // than before is faulty.
            log::warn!(
                "member {member} offers an invalid lane, {number} of {count}; the connection is dropped"
            );
            return;
        }
        let old = self.lanes.open(member, number).filter(|old| self.retire_lane(*old, &lane));
        let shards = lane.shards;
        let buffers = LaneBuffers::new(&self.context.memory.lanes, member);
        let Some(at) = self.add_if_authorised(Connection::lane(lane, buffers)) else {
            if let Some(old) = old {
                self.lanes.opened(member, number, count, old);
                self.close(old, "the connection that should replace it is refused");
            }
            return;
        };
        if let Some(old) = old {
            let slot = Slot::all().find(|slot| slot.shard(count) == number);
            self.link_lane_connections(old, at, slot.expect("every lane has a slot"));
        }
        self.lanes.opened(member, number, count, at);
        self.context.control.lane_opened(member, number, shards);
        log::debug!("lane {number} to member {member} is open");
        self.give_view_to_shard();
        if self.lanes.connection_for(member, self.own_slot()) == Some(at) {
            self.send_all_scripts(|other| other == member);
        }
    }

    /// Handles the loss of a lane's connection.
    pub(in crate::server) fn on_lane_closed(
        &mut self,
        at: usize,
        member: MemberNumber,
        lane: u16,
        why: &str,
    ) {
        // A connection that was already replaced is no loss.
        if !self.lanes.remove_closed(at, member, lane) {
            return;
        }
        self.context.counters.lanes_lost.increment();
        // The members close their lanes to a node that is stopping, which is no news to it.
        let level = if self.stopping { log::Level::Info } else { log::Level::Warn };
        let name = self.lanes.view().map_or_else(|| member.to_string(), |it| it.name_of(member));
        log::log!(level, "lane {lane} to {name} is closed: {why}");
        self.lanes.closed_since_view.insert(member);
        self.context.control.lane_lost(member, lane);
        self.step(Event::LaneLost(member));
        self.give_view_to_shard();
    }

    /// The connection for a frame to a member's shard. `None` means that the frame must be dropped.
    pub(in crate::server) fn connection_to(
        &mut self,
        member: MemberNumber,
        slot: Slot,
    ) -> Option<usize> {
        let at = self
            .lanes
            .connection_for(member, slot)
            .filter(|at| self.link_allows(*at, member, Direction::To));
        let factor = self.context.timeout_factor;
        if let Some(at) = at
            && let Some(lane) = self.lane_at(at)
        {
            if !lane.buffers.is_stuck(|| STUCK_AFTER * factor) {
                return Some(at);
            }
            // Dropping the frame silently would leave a gap in the lane. Closing it tells the shard.
            lane.state = LaneState::Lossy;
            self.sockets.schedule_close(at, "the member has stopped reading from it");
        }
        self.context.counters.frames_lost.increment();
        None
    }

    /// Sends a frame to a member's shard, or drops it.
    pub(in crate::server) fn send(&mut self, member: MemberNumber, frame: Frame<Payload>) {
        let spec = frame.message.spec();
        let Some(at) = self.connection_to(member, frame.slot) else { return };
        let Some(connection) = self.sockets.connections.get_mut(at) else { return };
        let Some((lane, out)) = connection.as_lane_with_output() else { return };
        let memory = &self.context.memory.lanes;
        // These are judged before the frame itself counts, so that the first one always has room.
        let drops_large = spec.is_bulk && memory.is_full_for_large(lane.buffers.member());
        let refuses_large = memory.is_full_for_replies(lane.buffers.member());
        let before = out.size();
        let mut is_large = false;
        match self.lane_flow.encoder.encode(&frame, memory) {
            Ok(Encoded::Small(_)) if spec.is_bulk && lane.buffers.is_full_for_small_bulk(out) => {
                return self.context.counters.frames_lost.increment();
            }
            Ok(Encoded::Small(bytes)) => out.last().extend_from_slice(bytes),
            Ok(Encoded::Large(_)) if drops_large => {
                return self.context.counters.frames_lost.increment();
            }
            Ok(Encoded::Large(_)) if refuses_large && is_reply_without_effect(&frame.message) => {
                let message = Payload::Response(Response::Failure(FailureReason::ShardQueueFull));
                return self.send(member, Frame { message, ..frame });
            }
            Ok(Encoded::Large(bytes)) => {
                lane.buffers.queue_large(bytes, out);
                is_large = true;
            }
            Err(error) => {
                log::error!("a frame for member {member} is lost: {error}");
                return self.context.counters.frames_lost.increment();
            }
        }
        let bytes = (out.size() - before) as u64;
        self.context.counters.frames_out.add_single_writer(1);
        if spec.is_bulk || spec.traffic == Traffic::AntiEntropy {
            lane.copied_since_check += bytes;
        }
        if spec.traffic == Traffic::AntiEntropy {
            self.context.counters.sync_bytes_out.add(bytes);
        }
        self.sockets.mark_dirty(at);
        if is_large {
            self.update_full_lanes();
        }
    }

    /// Sends a check on a lane of this shard.
    pub(super) fn check_lane(&mut self, member: MemberNumber, check: LaneCheck) {
        let Some(epoch) = self.lanes.view().map(|view| view.ring.epoch) else { return };
        let now = self.now.elapsed;
        let at = self.lanes.connection_for(member, check.slot());
        let Some(lane) = at.and_then(|at| self.lane_at(at)) else { return };
        // Full checks would add most to the lanes that are late already, or busy with a copy.
        let is_repeated =
            std::mem::replace(&mut lane.last_check, check.request()) == check.request();
        let has_moved = lane.buffers.take_has_moved();
        if std::mem::take(&mut lane.copied_since_check) >= LaneCheck::BYTES
            || is_repeated
            || now < lane.next_full_check
        {
            self.send(member, check.short_frame(epoch));
        } else {
            lane.next_full_check = now + FULL_CHECK_INTERVAL;
            check.frames(epoch).for_each(|frame| self.send(member, frame));
        }
        if has_moved {
            self.context.control.lane_moved(member);
        }
    }

    /// A slot of this shard. In a frame that is about no key, it only chooses the lane.
    pub(super) fn own_slot(&self) -> Slot {
        let is_own = |slot: &Slot| slot.shard(self.shards) == self.context.number;
        Slot::all().find(is_own).expect("every shard has a slot")
    }

    /// Sends a message that is about no key on the lane of a slot, with the ID of a request.
    pub(super) fn send_unkeyed(
        &mut self,
        member: MemberNumber,
        (slot, request): (Slot, u64),
        message: Payload,
    ) {
        if let Some(epoch) = self.lanes.view().map(|view| view.ring.epoch) {
            self.send(member, Frame { slot, epoch, request, token: Token(0), message });
        }
    }

    /// Notes that the other end has closed a connection, before its last frames are read.
    pub(in crate::server) fn abandon_lane(&mut self, at: usize) {
        if let Some(lane) = self.sockets.connections.get_mut(at).and_then(Connection::as_lane) {
            lane.is_abandoned = true;
        }
    }

    fn is_abandoned(&mut self, at: usize) -> bool {
        let connection = self.sockets.connections.get_mut(at);
        connection.is_some_and(|it| matches!(&it.role, Role::Lane(lane) if lane.is_abandoned))
    }

    /// Handles a complete frame from a lane.
    pub(in crate::server) fn lane_frame(
        &mut self,
        at: usize,
        member: MemberNumber,
        mut frame: BytesMut,
    ) {
        self.context.counters.lane_frames.add_single_writer(1);
        if let Ok(Some(header)) = wire::peek(&frame) {
            self.keep_room_of_frame(at, header.token);
        }
        if !self.link_allows(at, member, Direction::From) {
            return self.context.counters.frames_lost.increment();
        }
        let frame = match Frame::<Payload>::split(&mut frame) {
            Ok(Some(frame)) => frame,
            Ok(None) => return self.close(at, "a frame is shorter than its header says"),
            Err(error) => return self.close(at, &error.to_string()),
        };
        if frame.slot.shard(self.shards) != self.context.number {
            return self.close(at, "a frame is about a slot of another lane");
        }
        if frame.message.spec().traffic == Traffic::ClientsOnly {
            return self.close(at, "a member sent a message that only clients send");
        }
        if LaneEnd::is(&frame) {
            return self.on_lane_end(at);
        }
        if let Some(serial) = LaneCheck::answered_by(&frame) {
            return self.context.control.lane_checked(member, serial);
        }
        match frame.message {
            // This node may have been frozen, and a write from before must not replace later ones.
            Payload::Request(_) if self.is_abandoned(at) => {
                self.context.counters.frames_lost.increment();
            }
            Payload::Batched(ref message) if self.is_abandoned(at) && message.writes() => {
                self.context.counters.frames_lost.increment();
            }
            Payload::Publish(publish) => self.on_message_of_member(member, &publish),
            Payload::Activity(message) => {
                self.on_activity_message(member, (frame.slot, frame.request), *message);
            }
            Payload::Request(_)
            | Payload::Response(_)
            | Payload::Peer(_)
            | Payload::Wait(_)
            | Payload::Batched(_)
            | Payload::Time(_)
            | Payload::Copy(_)
            | Payload::Relay(_)
            | Payload::Relayed(_)
            | Payload::WriteBatch(_) => self.step(Event::Peer(member, frame)),
        }
    }

    /// Whether the simulated links let a frame through. A dropped frame marks its lane as lossy,
    /// and the lane is closed once the link is open again. Until then neither side notices the cut.
    pub(in crate::server) fn link_allows(
        &mut self,
        at: usize,
        member: MemberNumber,
        direction: Direction,
    ) -> bool {
        let is_open = self.lanes.is_link_open(&self.context.links, member, direction);
        let Some(Connection { role: Role::Lane(lane), .. }) = self.sockets.connections.get_mut(at)
        else {
            return false;
        };
        match (lane.state, is_open) {
            (LaneState::Replaced, _) => return false,
            (LaneState::Lossy, true) => {
                self.sockets.schedule_close(at, "frames were lost in it");
                return false;
            }
            (LaneState::Intact | LaneState::Lossy, false) => lane.state = LaneState::Lossy,
            (LaneState::Intact, true) => {}
        }
        is_open
    }
}

/// Whether a message answers a request that has changed nothing, so that a refusal may replace it.
fn is_reply_without_effect(message: &Payload) -> bool {
    match message {
        Payload::Response(response) => !response.spec().wrote,
        Payload::Request(_)
        | Payload::Peer(_)
        | Payload::Publish(_)
        | Payload::Activity(_)
        | Payload::Wait(_)
        | Payload::Batched(_)
        | Payload::Time(_)
        | Payload::Copy(_)
        | Payload::Relay(_)
        | Payload::Relayed(_)
        | Payload::WriteBatch(_) => false,
    }
}
