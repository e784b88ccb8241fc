//! A driver's sockets: which ones will be read, written or closed, and the memory that they take.
//!
//! Each client has a limit on unsent replies, which is much lower while the node's client buffers
//! are short of memory.
//!
//! Invariant: a connection that backpressure left unread is read again once there is room, even if
//! its socket reports no new event. Not here: one socket's buffers (`connection.rs`), and the
//! frames in them (`frames.rs`).

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use mio::{Interest, Poll, Token};
use ringdove_protocol::timeouts::TimeoutFactor;

use super::client_room::ClientRoom;
use super::connection::{Connection, Role};
use super::in_flight::Pressure;
use super::slab::Slab;
use crate::server::memory::client_buffers::{Account, Claim, ClientBuffers, STALL_CHECK_INTERVAL};
use crate::server::metrics::counters::Counters;

/// How long the other end of a closing connection has to read the reason.
const LINGER_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a Redis client has to log in with a token.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The sockets of one driver.
pub(in crate::server) struct Sockets {
    pub(in crate::server) connections: Slab<Connection>,
    pub(in crate::server) poll: Poll,
    counters: Arc<Counters>,
    /// Connections to be written.
    dirty: Vec<usize>,
    /// Connections to be read again.
    to_read: Vec<usize>,
    /// Connections that will be closed, and the reasons.
    to_close: Vec<(u64, &'static str)>,
    /// Connections that are closing, and their deadlines.
    lingering: VecDeque<(Duration, u64)>,
    /// Clients that have not logged in yet, and their deadlines.
    unauthenticated: VecDeque<(Duration, u64)>,
    /// Connections to be read again at a later time, the earliest first.
    postponed: VecDeque<(Duration, u64)>,
    /// Clients whose postponed requests may be repeated now.
    to_repeat: Vec<usize>,
    /// The memory of all clients of the node.
    pub(super) buffers: Arc<ClientBuffers>,
    /// Counts the published messages that subscribers share.
    pub(super) messages: Account,
    /// Whether a client has grown so much that one may have to be disconnected.
    pub(super) may_hold_too_much: bool,
    /// When the clients that hold room are checked for progress, if there are any.
    pub(super) next_stall_check: Option<Duration>,
    /// When the current round began.
    now: Duration,
    /// The estimated size of the replies to the Redis reads in flight.
    expected: usize,
    /// Whether the shard is shedding load.
    pub(in crate::server) overloaded: bool,
    /// Whether requests were left unread in this round, because their clients are at the in-flight
    /// limit.
    pub(in crate::server) has_unread_requests: bool,
}

impl Sockets {
    /// Starts without sockets.
    pub(in crate::server) fn new(
        poll: Poll,
        buffers: Arc<ClientBuffers>,
        counters: Arc<Counters>,
    ) -> Self {
        Sockets {
            connections: Slab::default(),
            poll,
            counters,
            dirty: Vec::new(),
            to_read: Vec::new(),
            to_close: Vec::new(),
            lingering: VecDeque::new(),
            unauthenticated: VecDeque::new(),
            postponed: VecDeque::new(),
            to_repeat: Vec::new(),
            messages: Account::new(&buffers),
            buffers,
            may_hold_too_much: false,
            next_stall_check: None,
            now: Duration::ZERO,
            expected: 0,
            overloaded: false,
            has_unread_requests: false,
        }
    }

    /// Whether there is work to do without waiting for a socket event.
    pub(in crate::server) fn busy(&self) -> bool {
        !(self.to_read.is_empty()
            && self.to_close.is_empty()
            && self.dirty.is_empty()
            && self.to_repeat.is_empty())
    }

    /// When the next connection must be closed, read again, or checked for progress.
    pub(in crate::server) fn next_deadline(&self) -> Option<Duration> {
        let first = [self.lingering.front(), self.unauthenticated.front(), self.postponed.front()];
        first.into_iter().flatten().map(|(until, _)| *until).chain(self.next_stall_check).min()
    }

    /// Takes the connections that must be read again, even without a socket event.
    pub(in crate::server) fn take_to_read(&mut self, now: Duration) -> Vec<usize> {
        self.now = now;
        while let Some(&(due, id)) = self.postponed.front()
            && due <= now
        {
            self.postponed.pop_front();
            if let Some(at) = self.connections.index_of(id) {
                self.schedule_read(at);
            }
        }
        let to_read = std::mem::take(&mut self.to_read);
        for at in &to_read {
            if let Some(connection) = self.connections.get_mut(*at) {
                connection.read_scheduled = false;
            }
        }
        to_read
    }

    /// Takes the connections that must be closed now, with the reasons.
    pub(in crate::server) fn take_to_close(&mut self, now: Duration) -> Vec<(u64, &'static str)> {
        while let Some(&(due, id)) = self.lingering.front()
            && due <= now
        {
            self.lingering.pop_front();
            self.to_close.push((id, "it did not close in time"));
        }
        while let Some(&(due, id)) = self.unauthenticated.front()
            && due <= now
        {
            self.unauthenticated.pop_front();
            let at = self.connections.index_of(id);
            let client = at.and_then(|at| self.connections.get_mut(at));
            if client.is_some_and(|client| client.access.is_unauthenticated()) {
                self.to_close.push((id, "it showed no token in time"));
            }
        }
        std::mem::take(&mut self.to_close)
    }

    /// Closes a connection after [`LOGIN_TIMEOUT`], unless the client has logged in by then.
    pub(in crate::server) fn expect_login(
        &mut self,
        at: usize,
        now: Duration,
        factor: TimeoutFactor,
    ) {
        self.unauthenticated.push_back((now + LOGIN_TIMEOUT * factor, self.connections.id(at)));
    }

    /// Removes a connection, which closes it.
    pub(in crate::server) fn remove(&mut self, at: usize) -> Option<Connection> {
        let mut connection = self.connections.remove(at)?;
        self.expected -= connection.as_redis().map_or(0, |(redis, _)| redis.counted);
        Some(connection)
    }

    /// Adds a connection, which is read in the next round. `None` when it cannot be polled.
    pub(in crate::server) fn add(&mut self, mut connection: Connection) -> Option<usize> {
        let at = self.connections.next_index();
        let interest = Interest::READABLE | Interest::WRITABLE;
        let registry = self.poll.registry();
        if let Err(error) = registry.register(&mut connection.socket, Token(at), interest) {
            log::error!("a new connection cannot be polled, and is closed: {error}");
            return None;
        }
        if !matches!(connection.role, Role::Lane(_)) {
            connection.room = Some(ClientRoom::new(Claim::new(&self.buffers)));
        }
        let placed = self.connections.insert(connection);
        assert_eq!(placed, at);
        // Bytes may have been read ahead during the handshake, and the poll will not report those.
        self.schedule_read(at);
        Some(at)
    }

    /// Marks a connection to be closed after the current step of the shard.
    pub(in crate::server) fn schedule_close(&mut self, at: usize, why: &'static str) {
        self.to_close.push((self.connections.id(at), why));
    }

    /// Schedules a read of a connection in the next round, whether or not its socket reports data.
    pub(in crate::server) fn schedule_read(&mut self, at: usize) {
        if let Some(connection) = self.connections.get_mut(at)
            && !std::mem::replace(&mut connection.read_scheduled, true)
        {
            self.to_read.push(at);
        }
    }

    /// Schedules a read of a connection at `due`.
    pub(in crate::server) fn read_at(&mut self, at: usize, due: Duration) {
        let place = self.postponed.partition_point(|(other, _)| *other <= due);
        self.postponed.insert(place, (due, self.connections.id(at)));
    }

    /// Closes a connection after [`LINGER_TIMEOUT`], unless the other end closes it first.
    pub(in crate::server) fn start_linger(&mut self, at: usize, now: Duration) {
        self.lingering.push_back((now + LINGER_TIMEOUT, self.connections.id(at)));
    }

    /// Stops reading frames from a connection. It closes when the queued replies have been read, or
    /// after a time limit.
    pub(in crate::server) fn close_after_replies(&mut self, at: usize, now: Duration) {
        let Some(connection) = self.connections.get_mut(at) else { return };
        connection.closing = true;
        self.start_linger(at, now);
        self.mark_dirty(at);
    }

    /// Schedules a write of a connection at the end of the round.
    pub(in crate::server) fn mark_dirty(&mut self, at: usize) {
        if let Some(connection) = self.connections.get_mut(at)
            && !std::mem::replace(&mut connection.dirty, true)
        {
            self.dirty.push(at);
        }
    }

    /// The connections that will be written at the end of the round.
    pub(in crate::server) fn dirty(&self) -> &[usize] {
        &self.dirty
    }

    pub(in crate::server) fn writable(&mut self, at: usize) {
        if self.connections.get_mut(at).is_some_and(|connection| connection.unsent() > 0) {
            self.mark_dirty(at);
        }
    }

    pub(in crate::server) fn write_dirty(&mut self) {
        for at in std::mem::take(&mut self.dirty) {
            let Some(connection) = self.connections.get_mut(at) else { continue };
            connection.dirty = false;
            let unsent = connection.unsent();
            let written = connection.write(&self.counters);
            connection.account_lane(unsent, written.as_ref().err());
            match written {
                Ok(true) => self.mark_dirty(at),
                Ok(false) if self.buffers.is_crowded() => connection.shrink(),
                Ok(false) => {}
                Err(error) => {
                    // Closing may step the shard. This round's append is done, so that must wait
                    // for the next round.
                    log::debug!("a connection cannot be written to: {error}");
                    self.schedule_close(at, "it could not be written to");
                    continue;
                }
            }
            self.account_memory(at);
            let Some(connection) = self.connections.get_mut(at) else { continue };
            if connection.closing && connection.unsent() == 0 && !connection.lingers {
                connection.shutdown_write();
                self.schedule_read(at);
            } else {
                self.resume(at);
            }
        }
    }

    /// Schedules a read of a connection that backpressure left unread, if it has room now.
    pub(in crate::server) fn resume(&mut self, at: usize) {
        let pressure = self.pressure();
        let Some(connection) = self.connections.get_mut(at) else { return };
        if connection.stalled && !connection.paused(pressure) {
            connection.stalled = false;
            self.schedule_read(at);
        }
    }

    /// Updates the count of the memory that a client uses.
    pub(in crate::server) fn account_memory(&mut self, at: usize) {
        let Some(connection) = self.connections.get_mut(at).filter(|it| it.room.is_some()) else {
            return;
        };
        connection.split_output();
        let usage = connection.usage();
        if let Some(room) = &mut connection.room {
            room.claim.set(usage);
        }
        if connection.held() > 0 {
            self.may_hold_too_much |=
                connection.has_outgrown(self.buffers.limit()) || self.buffers.is_overrun();
            self.next_stall_check.get_or_insert(self.now + STALL_CHECK_INTERVAL);
        }
        if connection.in_flight().is_some_and(|it| it.repeatable.has_postponed())
            && let Some(room) = connection.room.as_mut().filter(|it| !it.claim.is_waiting())
            && !std::mem::replace(&mut room.is_repeat_scheduled, true)
        {
            self.to_repeat.push(at);
            self.next_stall_check.get_or_insert(self.now + STALL_CHECK_INTERVAL);
        }
    }

    /// Takes the clients whose postponed requests may be repeated now.
    pub(super) fn take_to_repeat(&mut self) -> Vec<usize> {
        let to_repeat = std::mem::take(&mut self.to_repeat);
        for at in &to_repeat {
            if let Some(room) = self.connections.get_mut(*at).and_then(|it| it.room.as_mut()) {
                room.is_repeat_scheduled = false;
            }
        }
        to_repeat
    }

    /// Updates the estimate of a Redis client's pending replies, and narrows its window if needed.
    /// A reply that finds no room must be read again, so it is better not to ask for it yet.
    pub(in crate::server) fn account_expected_replies(&mut self, at: usize) {
        let connection = self.connections.get_mut(at);
        let Some((redis, _)) = connection.and_then(Connection::as_redis) else { return };
        self.expected -= std::mem::replace(&mut redis.counted, redis.session.expected());
        self.expected += redis.counted;
        redis.is_under_memory_pressure =
            self.buffers.variable() + self.expected > self.buffers.limit() / 4;
    }

    /// The resources that the driver is short of.
    pub(in crate::server) fn pressure(&self) -> Pressure {
        Pressure { low_memory: self.buffers.is_low(), overloaded: self.overloaded }
    }
}
