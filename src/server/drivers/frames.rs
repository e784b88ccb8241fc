//! The part of a driver that turns the bytes of its sockets into frames, and closes connections.
//!
//! Not here: the effect of a frame (`clients.rs`, `members.rs`).

use bytes::{Bytes, BytesMut};
use ringdove_protocol::wire;

use super::connection::{Filled, Role};
use super::driver::Driver;
use super::turn::Turn;

/// The most reads of one connection in one round, so that other connections get their turn.
pub(in crate::server) const MAX_READS_PER_ROUND: usize = 4;
/// At this size, the replies of the fast path move to their connections, where limits apply.
const SEND_BUFFER_BYTES_MAX: usize = 1 << 20;

impl Driver {
    /// Reads a connection until a short read or, with `until_empty`, until a read finds nothing. In
    /// both cases the number of reads is limited.
    pub(in crate::server) fn on_readable(&mut self, at: usize, until_empty: bool) {
        if self.sockets.connections.get_mut(at).is_some_and(|it| it.as_redis().is_some()) {
            return self.read_commands(at, until_empty);
        }
        let mut buffer = std::mem::take(&mut self.buffer);
        let is_lane = self.sockets.connections.get_mut(at).is_some_and(|it| it.as_lane().is_some());
        let mut turn =
            if is_lane { Turn::of_lane(self.turns.was_round_used_up) } else { Turn::default() };
        for reads in 0.. {
            let pressure = self.sockets.pressure();
            let Some(connection) = self.sockets.connections.get_mut(at) else { break };
            if connection.paused(pressure) {
                connection.stalled = true;
                if pressure.low_memory && !is_lane {
                    self.note_upload_backlog(at);
                }
                break;
            }
            // During an overload one read is enough: requests that will only be shed must not delay
            // those that were accepted.
            if reads == if pressure.overloaded { 1 } else { MAX_READS_PER_ROUND } {
                self.sockets.schedule_read(at);
                break;
            }
            let Some(limit) = self.read_limit(at) else { break };
            let Some(connection) = self.sockets.connections.get_mut(at) else { break };
            match connection.fill(&mut buffer[..limit], &self.context.counters) {
                Ok(Filled::Bytes { len, more }) => {
                    self.handle_frames(at, &buffer[..len], &mut turn);
                    self.flush_send_buffer();
                    if !more && let Some(connection) = self.sockets.connections.get_mut(at) {
                        connection.end_backlog();
                    }
                    if !more && !until_empty || turn.was_over() {
                        break;
                    }
                }
                Ok(Filled::Large) => {
                    let whole = connection.take_large_frame();
                    self.install_waiting_view();
                    self.handle_frame(at, Bytes::from(whole).into());
                }
                Ok(Filled::Kept { len, ended }) => {
                    if ended && is_lane && len > 0 {
                        // These may be the last replies of a member that stops. The next read
                        // finds the end again.
                        self.abandon_lane(at);
                        self.handle_frames(at, &buffer[..len], &mut turn);
                        self.flush_send_buffer();
                        if !turn.was_over() {
                            self.close(at, "the other end closed it");
                        }
                    } else if ended {
                        self.close(at, "the other end closed it");
                    } else if len > 0 {
                        self.handle_frames(at, &buffer[..len], &mut turn);
                        self.flush_send_buffer();
                    } else {
                        connection.end_backlog();
                        self.retry_if_without_room(at);
                    }
                    break;
                }
                Err(error) => self.close(at, &error.to_string()),
            }
        }
        self.buffer = buffer;
        self.sockets.account_memory(at);
        self.evict_largest_clients();
    }

    /// Handles the complete frames in `bytes` until backpressure or the end of the turn
    /// stops it, and keeps the rest.
    fn handle_frames(&mut self, at: usize, mut bytes: &[u8], turn: &mut Turn) {
        self.install_waiting_view();
        let mut unprepared = bytes.len();
        while !bytes.is_empty() {
            if self.sockets.overloaded {
                bytes = self.shed_excess_requests(at, bytes);
            }
            // Prefetch the index entries for several frames at once, so that the cache misses
            // overlap.
            if bytes.len() <= unprepared {
                unprepared = bytes.len().saturating_sub(self.shard.prefetch(bytes).max(1));
            }
            let pressure = self.sockets.pressure();
            let Some(connection) = self.sockets.connections.get_mut(at) else { return };
            if connection.closing {
                return;
            }
            if connection.paused(pressure) {
                // The socket may report no further event, so `stalled` makes sure that the kept
                // bytes are parsed once there is room.
                connection.stalled = true;
                self.sockets.has_unread_requests |= connection.is_at_request_limit();
                return connection.keep(bytes);
            }
            if turn.was_over() {
                return self.keep_for_next_turn(at, bytes);
            }
            let is_client = matches!(connection.role, Role::Client(_));
            let header = match wire::peek(bytes) {
                Ok(header) => header.filter(|header| header.frame_bytes() <= bytes.len()),
                Err(malformed) => return self.malformed(at, 0, &malformed.to_string()),
            };
            let Some(header) = header else { return connection.keep(bytes) };
            if is_client && !self.admits_frame() {
                turn.end();
                return self.keep_for_next_turn(at, bytes);
            }
            let (frame, rest) = bytes.split_at(header.frame_bytes());
            if !self.fast_frame(at, &header, frame) {
                self.handle_frame(at, BytesMut::from(frame));
                if turn.is_over() {
                    self.sockets.schedule_read(at);
                }
            } else if self.shard.send_buffer().size() >= SEND_BUFFER_BYTES_MAX {
                self.flush_send_buffer();
                self.evict_largest_clients();
            }
            bytes = rest;
        }
    }

    fn handle_frame(&mut self, at: usize, frame: BytesMut) {
        match self.sockets.connections.get_mut(at).map(|connection| &connection.role) {
            Some(Role::Client(_)) => self.client_frame(at, frame),
            Some(Role::Lane(lane)) => {
                let member = lane.member;
                self.lane_frame(at, member, frame);
            }
            // A Redis connection carries no frames.
            Some(Role::Redis(_)) | None => {}
        }
    }

    /// Closes a connection. Replies to its requests in flight will be dropped.
    pub(in crate::server) fn close(&mut self, at: usize, why: &str) {
        self.end_subscriptions(at);
        self.end_waits_of(at);
        self.turns.remove(at);
        let id = self.sockets.connections.id(at);
        let Some(connection) = self.sockets.remove(at) else { return };
        match &connection.role {
            Role::Client(_) | Role::Redis(_) => {
                self.activity().redis_clients().remove(&id);
                log::debug!("a client's connection is closed: {why}")
            }
            Role::Lane(lane) => {
                let (member, number) = (lane.member, lane.number);
                let why = lane.buffers.write_error.clone().unwrap_or_else(|| why.to_owned());
                self.abort_replacement(lane);
                // The forwarded writes in this lane now end as unknown. If the member is only paused,
                // it must learn that before it reads them.
                connection.reset();
                self.on_lane_closed(at, member, number, &why);
            }
        }
        self.report_drained();
    }

    pub(in crate::server) fn close_scheduled(&mut self) {
        for (id, why) in self.sockets.take_to_close(self.now.elapsed) {
            if let Some(at) = self.sockets.connections.index_of(id) {
                self.close(at, why);
            }
        }
    }
}
