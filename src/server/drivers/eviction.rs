//! Disconnects clients for the sake of the node's memory. There are three reasons:
//!
//! - A client holds room without progress while others wait for it.
//! - The commands and replies of one Redis client outgrow the buffers of all clients.
//! - Memory that cannot be reserved beforehand endangers the node.
//!
//! Invariant: a client is never blamed for the time in which it waits for the node.

use std::io::ErrorKind;
use std::time::Instant;

use super::connection::{Connection, Role};
use super::driver::Driver;
use crate::server::memory::client_buffers::{
    Progress, SMALL_CLIENT_BYTES, STALL_CHECK_INTERVAL, Stall,
};
use crate::server::network::listen::canonical;

impl Driver {
    /// Disconnects the clients that hold too much memory, the largest first.
    #[inline]
    pub(in crate::server) fn evict_largest_clients(&mut self) {
        while self.sockets.may_hold_too_much {
            match self.largest_client() {
                Some(at) => self.evict(at, "it held too much"),
                None => self.sockets.may_hold_too_much = false,
            }
        }
    }

    /// The client with the most memory among those that hold too much. Logs a warning.
    #[cold]
    fn largest_client(&self) -> Option<usize> {
        let buffers = &self.sockets.buffers;
        let is_too_much = |it: &Connection| {
            let has_overdraft = it.room.as_ref().is_some_and(|room| room.claim.has_overdraft());
            it.has_outgrown(buffers.limit())
                || buffers.is_overrun() && it.held() > SMALL_CLIENT_BYTES / 4 && !has_overdraft
        };
        // Lanes share large frames as subscribers share messages, but they have limits of their own.
        let clients = self.sockets.connections.iter().filter(|(_, it)| it.room.is_some());
        let holders = clients.filter(|(_, it)| is_too_much(it));
        let (at, connection) = holders.max_by_key(|(_, it)| (it.is_unresponsive, it.held()))?;
        let peer = connection.socket.peer_addr();
        let peer = peer
            .map_or_else(|_| "an unknown address".to_owned(), |peer| canonical(peer).to_string());
        log::warn!(
            "unfinished requests and unread answers of clients take {} bytes, and the limit is {}; \
             the client with the most, {} bytes, at {peer}, is disconnected; it should read its \
             answers sooner, send shorter pipelines or ask for less at a time, or else raise \
             `request-bytes` in the configuration of the node",
            buffers.variable(),
            buffers.limit(),
            connection.held()
        );
        Some(at)
    }

    /// Checks from time to time that the clients which hold room make progress.
    #[inline]
    pub(super) fn evict_stalled_clients(&mut self) {
        if self.sockets.next_stall_check.is_some_and(|due| due <= self.now.elapsed) {
            self.check_progress();
        }
    }

    #[cold]
    fn check_progress(&mut self) {
        let now = Instant::now();
        let shortage = self.sockets.buffers.shortage(now);
        let clients = self.sockets.connections.iter().filter(|(_, it)| it.room.is_some());
        let mut has_holders = false;
        for at in Vec::from_iter(clients.map(|(at, _)| at)) {
            has_holders |= self.refuse_late_writes(at);
            let Some(connection) = self.sockets.connections.get_mut(at) else { continue };
            let shared = connection.shared_bytes();
            let holds_room = connection.variable() + shared > 0;
            let is_awaited = holds_room && is_awaited(connection);
            let has_unsent = connection.unsent() > 0;
            // A blocked client has no way to make progress, so it keeps the little that it needs.
            let is_exempt = connection.in_flight().is_some_and(|it| it.has_waits())
                && connection.variable() + shared <= SMALL_CLIENT_BYTES;
            let is_unresponsive = connection.is_unresponsive;
            has_holders |= holds_room;
            let Some(room) = &mut connection.room else { continue };
            if !is_awaited || is_exempt && !room.claim.has_overdraft() {
                room.stall.reset();
                continue;
            }
            let progress = Progress {
                transferred: connection.transferred,
                written: connection.written,
                has_unread_replies: has_unsent,
            };
            let is_overdue = room.stall.is_overdue(progress, now);
            let Some(shortage) = shortage else { continue };
            // A client whose machine does not answer goes at once, so that its room spares a live one.
            if (is_overdue || is_unresponsive) && shortage.needs(&room.claim, shared) {
                Stall::warn(connection.socket.peer_addr().ok(), connection.held());
                self.evict(at, "it held room without progress");
            } else if has_unsent {
                // The poll reports a socket as writable only when a third of its buffer is free, so
                // a slow reader would look stalled.
                self.sockets.mark_dirty(at);
            }
        }
        self.sockets.next_stall_check =
            has_holders.then(|| self.now.elapsed + STALL_CHECK_INTERVAL);
    }

    fn evict(&mut self, at: usize, why: &str) {
        self.context.counters.clients_refused.increment();
        self.close(at, why);
    }
}

/// Whether the node waits for this client to send or to read, and not the other way round.
fn is_awaited(connection: &Connection) -> bool {
    let waits_for_room = connection.room.as_ref().is_some_and(|it| it.claim.is_waiting());
    // The messages of a subscriber may be what it waits for.
    if waits_for_room && connection.shared_bytes() == 0 {
        return false;
    }
    if connection.unsent() > 0 {
        return !connection.is_congested;
    }
    let is_being_served = match &connection.role {
        Role::Client(in_flight) => {
            in_flight.bytes() > 0 || connection.has_whole_frame() || in_flight.has_repeats()
        }
        Role::Redis(redis) if redis.in_flight.has_waits() => false,
        Role::Redis(redis) => {
            redis.session.has_commands()
                || redis.deferred.is_some()
                || redis.input.may_be_complete()
        }
        Role::Lane(_) => true,
    };
    let has_sent_nothing = || match connection.socket.peek(&mut [0]) {
        Ok(len) => len == 0,
        Err(error) => error.kind() != ErrorKind::Interrupted,
    };
    !is_being_served && has_sent_nothing()
}
