//! Load shedding: an overloaded driver refuses excess requests straight from the read buffer, many
//! at a time, without decoding them.
//!
//! Invariant: a shed request has no effect, and gets one reply. Not here: when a shard is
//! overloaded (`shard::flow_control::load_shedding`), and how many requests it admits (`overload`).

use std::time::Duration;

use ringdove_protocol::wire::{self, HeaderSpec, RequestOutcome};

use super::connection::Role;
use super::driver::Driver;

/// A native client that has waited this long for its turn or for room has a backlog, however few
/// requests it has sent. Its requests would time out if the queue kept growing.
pub(super) const NATIVE_WAIT_MAX: Duration = Duration::from_secs(1);

impl Driver {
    /// Whether the client that is being read may begin one more request. If not, the request waits.
    #[inline]
    pub(super) fn admits_frame(&mut self) -> bool {
        // While load is shed, only those frames come this far that are admitted or are never shed.
        if self.turns.allowance() == 0 && !self.sockets.overloaded {
            self.turns.deny();
            return false;
        }
        self.turns.spend(1);
        true
    }

    /// Keeps the frames that must wait for a connection's next turn, and notes if a client has thereby
    /// sent more requests than it may have in flight.
    pub(super) fn keep_for_next_turn(&mut self, at: usize, bytes: &[u8]) {
        let Some(connection) = self.sockets.connections.get_mut(at) else { return };
        if let Role::Client(in_flight) = &connection.role {
            let mut rest = bytes;
            let mut frames = std::iter::from_fn(|| {
                rest = rest.get(wire::peek(rest).ok()??.frame_bytes()..)?;
                Some(())
            });
            self.sockets.has_unread_requests |= frames.nth(in_flight.room()).is_some();
        }
        connection.keep(bytes);
    }

    /// Refuses the large request that has begun to arrive from a client, and has the rest of it
    /// skipped. Returns `false` if it is no read or write.
    pub(super) fn shed_upload(&mut self, at: usize) -> bool {
        let Some(connection) = self.sockets.connections.get_mut(at) else { return false };
        let Some(header) = connection.announced_header() else { return false };
        let spec = HeaderSpec::of(header.kind).filter(|_| !connection.is_in_flight(header.request));
        let Some(spec) = spec else { return false };
        self.shard.shed_request(&header, connection.send_buffer());
        connection.skip_frame();
        if let Some(room) = &mut connection.room {
            room.claim.cancel();
            room.has_waiting_upload = false;
        }
        let timings = self.context.drivers[usize::from(self.context.number)].timings();
        timings.record_single_writer(spec.label, RequestOutcome::Refused, Duration::ZERO);
        self.context.counters.client_frames.add_single_writer(1);
        self.answered(at);
        true
    }

    /// Sheds the reads and writes at the start of a client's bytes, unless there is room for the
    /// first one. Returns the remaining bytes.
    pub(in crate::server) fn shed_excess_requests<'a>(
        &mut self,
        at: usize,
        all: &'a [u8],
    ) -> &'a [u8] {
        let pressure = self.sockets.pressure();
        let Some(connection) = self.sockets.connections.get_mut(at) else { return all };
        let is_read = !connection.closing && !connection.paused(pressure);
        let is_client = matches!(connection.role, Role::Client(_));
        if !(is_read
            && is_client
            && (self.turns.allowance() == 0 || connection.is_at_request_limit()))
        {
            return all;
        }
        let timings = self.context.drivers[usize::from(self.context.number)].timings();
        let mut bytes = all;
        // Any other frame ends the sequence. Invalid frames and duplicate IDs must get their errors
        // from the slow path.
        while let Ok(Some(header)) = wire::peek(bytes)
            && let Some((frame, rest)) = bytes.split_at_checked(header.frame_bytes())
            && let Some(spec) = HeaderSpec::of(header.kind)
            && wire::is_intact(&header, frame)
            && !connection.is_in_flight(header.request)
        {
            self.shard.shed_request(&header, connection.send_buffer());
            timings.record_single_writer(spec.label, RequestOutcome::Refused, Duration::ZERO);
            self.context.counters.client_frames.add_single_writer(1);
            self.context.counters.frames_out.add_single_writer(1);
            self.turns.deny();
            bytes = rest;
        }
        self.sockets.mark_dirty(at);
        bytes
    }
}
