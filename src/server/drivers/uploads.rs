//! How much a driver may read from a client. A request for which there is no room waits in its socket.
//!
//! The first few kilobytes need no reservation, and say how long the request is. The node reserves
//! that length before it reads on. From the end of the upload to the reply, the request counts as
//! one in flight, so the same room also bounds the large writes in flight.
//!
//! The timeout of a native request runs while it waits. So once a native client's uploads have waited
//! for a second, those that it has sent meanwhile are refused, and are skipped without being stored.
//!
//! Invariant: a header alone reserves nothing. Not here: the queue for room (`memory`).

use ringdove_resp::ProtocolError;

use super::client_room::{CLIENT_KEEP_BYTES, UploadBacklog};
use super::connection::{BUFFER_BYTES, Connection, Role};
use super::driver::Driver;
use super::in_flight::MAX_CLIENT_BYTES;
use super::load_shedding::NATIVE_WAIT_MAX;
use super::room_queue::IfFull;

impl Driver {
    /// How much of the driver's read buffer the next read of a connection may fill, including the
    /// bytes that a native client has kept. `None` if it must not be read now.
    #[inline]
    pub(super) fn read_limit(&mut self, at: usize) -> Option<usize> {
        let is_low = self.sockets.pressure().low_memory;
        let connection = self.sockets.connections.get_mut(at)?;
        let (unparsed, queued) = match &connection.role {
            Role::Lane(_) => return Some(BUFFER_BYTES),
            Role::Client(_) if connection.is_skipping() => return Some(BUFFER_BYTES),
            Role::Client(_) => (connection.unparsed_len(), 0),
            Role::Redis(redis) => (redis.input.len(), redis.session.transaction_bytes()),
        };
        match &connection.role {
            _ if unparsed + queued < CLIENT_KEEP_BYTES && !is_low => Some(BUFFER_BYTES),
            Role::Redis(_) => self.command_read_limit(at),
            Role::Client(_) | Role::Lane(_) => self.frame_read_limit(at, is_low),
        }
    }

    fn frame_read_limit(&mut self, at: usize, is_low: bool) -> Option<usize> {
        let connection = self.sockets.connections.get_mut(at)?;
        let have = connection.unparsed_len();
        if have < CLIENT_KEEP_BYTES || connection.closing {
            return Some(CLIENT_KEEP_BYTES.max(have));
        }
        let whole = connection.announced_frame_len();
        if whole > have.max(connection.reserved_input) {
            let is_idle = connection.in_flight()?.bytes() <= CLIENT_KEEP_BYTES;
            let if_full = if is_idle { IfFull::Queue } else { IfFull::AskLater };
            if self.is_upload_late(at) && self.shed_upload(at) {
                return Some(BUFFER_BYTES);
            }
            if self.reserve_input(at, whole, if_full).is_none() {
                self.note_upload_backlog(at);
                return None;
            }
            self.sockets.connections.get_mut(at)?.allocate_large_frame();
        }
        Some(if is_low { whole.max(have).min(BUFFER_BYTES) } else { BUFFER_BYTES })
    }

    /// Records that a native client's uploads wait for memory, unless they do already.
    pub(super) fn note_upload_backlog(&mut self, at: usize) {
        let Some(connection) = self.sockets.connections.get_mut(at) else { return };
        let Some(room) = connection.room.as_mut().filter(|it| it.backlog.is_none()) else { return };
        let since = self.now.elapsed;
        room.backlog = Some(UploadBacklog { since, transferred: connection.transferred });
        self.sockets.read_at(at, since + NATIVE_WAIT_MAX * self.context.timeout_factor);
    }

    /// Whether the next frame of a native client may have waited for too long.
    fn is_upload_late(&mut self, at: usize) -> bool {
        let Some(connection) = self.sockets.connections.get_mut(at) else { return false };
        let Some(room) = &mut connection.room else { return false };
        // A client sends no more than this ahead of its replies, so what follows was sent later.
        room.backlog
            .take_if(|it| connection.transferred - it.transferred > MAX_CLIENT_BYTES as u64);
        let wait_max = NATIVE_WAIT_MAX * self.context.timeout_factor;
        room.backlog.is_some_and(|it| self.now.elapsed >= it.since + wait_max)
    }

    fn command_read_limit(&mut self, at: usize) -> Option<usize> {
        let limit = self.sockets.buffers.limit();
        let connection = self.sockets.connections.get_mut(at)?;
        let is_unread = connection.unsent() > CLIENT_KEEP_BYTES;
        let (redis, out) = connection.as_redis()?;
        let session = &mut redis.session;
        let have = redis.input.len();
        // That input is discarded.
        if session.is_closing() {
            return Some(BUFFER_BYTES);
        }
        if have + session.transaction_bytes() < CLIENT_KEEP_BYTES {
            return Some(CLIENT_KEEP_BYTES - have);
        }
        if have < redis.input.reserved {
            return Some(BUFFER_BYTES.min(redis.input.reserved - have));
        }
        if redis.input.announced_memory().is_some_and(|it| it + session.transaction_bytes() > limit)
        {
            let error = ProtocolError(format!(
                "a command or a transaction may take at most {limit} bytes of this node's memory; \
                 send it in parts, or give the node more memory"
            ));
            session.end(&error, out);
            redis.input.discard();
            self.context.counters.clients_refused.increment();
            self.replied(at);
            self.sockets.schedule_read(at);
            return None;
        }
        // Reading behind a delete only shows sooner that its client has gone.
        let is_idle = session.running_bytes() <= CLIENT_KEEP_BYTES && !session.deletes_in_pages();
        let must_read = is_idle || is_unread || redis.in_flight.has_waits();
        let wanted = redis.input.next_reservation(limit);
        self.reserve_input(at, wanted, if must_read { IfFull::Queue } else { IfFull::AskLater })?;
        Some(BUFFER_BYTES.min(wanted - have))
    }

    /// Reserves room for this much unparsed input. Otherwise the client is read again when there is.
    fn reserve_input(&mut self, at: usize, bytes: usize, if_full: IfFull) -> Option<()> {
        let before = std::mem::replace(reserved(self.sockets.connections.get_mut(at)?), bytes);
        if self.cover_usage(at, if_full) {
            return Some(());
        }
        let connection = self.sockets.connections.get_mut(at)?;
        *reserved(connection) = before;
        match if_full {
            IfFull::AskLater => connection.stalled = true,
            IfFull::Queue => connection.room.as_mut()?.has_waiting_upload = true,
        }
        None
    }
}

/// The bytes of unparsed input for which a client has room.
fn reserved(connection: &mut Connection) -> &mut usize {
    match &mut connection.role {
        Role::Redis(redis) => &mut redis.input.reserved,
        Role::Client(_) | Role::Lane(_) => &mut connection.reserved_input,
    }
}
