//! The frames between a shard and the shards of other members.
//!
//! Invariant: a lane delivers every frame except bulk frames, or it is closed. If another frame is
//! lost, because too many bytes wait or a link is cut, the lane is closed and the shard is told.
//!
//! Bulk frames ([`LaneSpec::is_bulk`](ringdove_protocol::wire::LaneSpec::is_bulk)) may fill half of a lane. The
//! excess is dropped and the lane stays open, because one step of a shard may send more bulk than
//! any lane holds. Not here: which lanes are open (`network/lanes.rs`).

use std::time::Duration;

use bytes::BytesMut;
use ringdove_core::shard::event::Event;
use ringdove_protocol::ring::{MemberNumber, Slot, Token, View};
use ringdove_protocol::wire::{Frame, LaneCheck, LaneEnd, Payload, Traffic};

use super::connection::{Connection, LaneState, Role};
use super::driver::Driver;
use crate::server::network::lanes::{Direction, lane_count};
use crate::server::queues::inbox::NewLane;

/// The least time between two checks of one connection with large packets.
const FULL_CHECK_INTERVAL: Duration = Duration::from_secs(4);

impl Driver {
    /// Handles a new view from the control machine.
    pub(in crate::server) fn on_view(&mut self, view: View) {
        self.index.on_view(self.shard.store_mut(), &view);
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
                self.close(at, "the member does not answer");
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
        let Some(at) = self.add_if_authorised(Connection::lane(lane)) else {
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
        log::info!("lane {lane} to member {member} broke: {why}");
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
        is_bulk: bool,
    ) -> Option<usize> {
        let at = self
            .lanes
            .connection_for(member, slot)
            .filter(|at| self.link_allows(*at, member, Direction::To));
        let connection = at.and_then(|at| self.sockets.connections.get_mut(at));
        let room = connection.map(|connection| (connection.full(), connection.full_for_bulk()));
        match (at, room) {
            (Some(at), Some((false, full_for_bulk))) if !(is_bulk && full_for_bulk) => {
                return Some(at);
            }
            (Some(at), Some((true, _))) if !is_bulk => {
                // Dropping the frame silently would leave a gap in the lane. Closing it tells the
                // shard.
                self.sockets.schedule_close(at, "too much waits to be sent");
            }
            _ => {}
        }
        self.context.counters.frames_lost.increment();
        None
    }

    /// Sends a frame to a member's shard, or drops it.
    pub(in crate::server) fn send(&mut self, member: MemberNumber, frame: Frame<Payload>) {
        let spec = frame.message.spec();
        let Some(at) = self.connection_to(member, frame.slot, spec.is_bulk) else {
            return;
        };
        let Some(connection) = self.sockets.connections.get_mut(at) else { return };
        match connection.queue(&frame) {
            Ok(bytes) => {
                self.context.counters.frames_out.add_single_writer(1);
                if (spec.is_bulk || spec.traffic == Traffic::AntiEntropy)
                    && let Some(lane) = connection.as_lane()
                {
                    lane.copied_since_check += bytes;
                }
                if spec.traffic == Traffic::AntiEntropy {
                    self.context.counters.sync_bytes_out.add(bytes);
                }
                self.sockets.mark_dirty(at);
            }
            Err(error) => {
                self.context.counters.frames_lost.increment();
                log::error!("a frame for member {member} is lost: {error}");
            }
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
        if std::mem::take(&mut lane.copied_since_check) >= LaneCheck::BYTES
            || is_repeated
            || now < lane.next_full_check
        {
            return self.send(member, check.short_frame(epoch));
        }
        lane.next_full_check = now + FULL_CHECK_INTERVAL;
        check.frames(epoch).for_each(|frame| self.send(member, frame));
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
