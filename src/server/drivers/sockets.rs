//! A driver's sockets: which ones will be read or written in this round, which ones will close, and the memory that they take.
//!
//! The memory of clients' buffers is bounded. One client may leave only so much unread. When all clients of a driver together
//! hold too much, it stops reading from clients with unread answers, and then disconnects the one that holds most.
//!
//! Invariant: a connection that was left unread because there was no room is read again once there is some, whether or
//! not its socket has news. Not here: one socket's buffers (`connection.rs`), and the frames in them (`frames.rs`).

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use mio::{Interest, Poll, Token};

use super::connection::Connection;
use super::in_flight::Pressure;
use super::slab::Slab;
use crate::server::metrics::metrics::Counters;

/// The time that the other end of a closing connection has to read the reason.
const LINGER: Duration = Duration::from_secs(5);

/// The time that a client has to show a token.
const LOGIN: Duration = Duration::from_secs(5);

/// The sockets of one driver.
pub(in crate::server) struct Sockets {
    pub(in crate::server) connections: Slab<Connection>,
    pub(in crate::server) poll: Poll,
    counters: Arc<Counters>,
    /// Connections to be written.
    dirty: Vec<usize>,
    /// Connections to be read again.
    again: Vec<usize>,
    /// Connections that will be closed, and the reasons.
    doomed: Vec<(u64, &'static str)>,
    /// Connections that are closing, and their deadlines.
    lingering: VecDeque<(Duration, u64)>,
    /// Clients that have yet to show a token, and their deadlines.
    strangers: VecDeque<(Duration, u64)>,
    /// Connections to be read again at a later time, the earliest first.
    postponed: VecDeque<(Duration, u64)>,
    /// The memory that clients' buffers take ...
    held: usize,
    /// ... and may take.
    limit: usize,
    /// The bytes that the reads of Redis clients will probably bring.
    expected: usize,
    /// Whether the shard refuses requests because it has no time for them.
    pub(in crate::server) overloaded: bool,
    /// Whether requests were left unread in this round, because their clients have as many under way as they may.
    pub(in crate::server) left: bool,
}

impl Sockets {
    /// No sockets yet. The buffers of all clients together may take `limit` bytes.
    pub(in crate::server) fn new(poll: Poll, limit: usize, counters: Arc<Counters>) -> Self {
        Sockets {
            connections: Slab::default(),
            poll,
            counters,
            dirty: Vec::new(),
            again: Vec::new(),
            doomed: Vec::new(),
            lingering: VecDeque::new(),
            strangers: VecDeque::new(),
            postponed: VecDeque::new(),
            held: 0,
            limit,
            expected: 0,
            overloaded: false,
            left: false,
        }
    }

    /// Whether something can be done without news from a socket.
    pub(in crate::server) fn busy(&self) -> bool {
        !(self.again.is_empty() && self.doomed.is_empty() && self.dirty.is_empty())
    }

    /// When the next connection must be closed, or read again.
    pub(in crate::server) fn next_deadline(&self) -> Option<Duration> {
        let first = [self.lingering.front(), self.strangers.front(), self.postponed.front()];
        first.into_iter().flatten().map(|(until, _)| *until).min()
    }

    /// The connections to be read again, whose sockets may have no news.
    pub(in crate::server) fn take_again(&mut self, now: Duration) -> Vec<usize> {
        while let Some(&(due, id)) = self.postponed.front()
            && due <= now
        {
            self.postponed.pop_front();
            if let Some(at) = self.connections.at(id) {
                self.read_again(at);
            }
        }
        let again = std::mem::take(&mut self.again);
        for at in &again {
            if let Some(connection) = self.connections.get_mut(*at) {
                connection.again = false;
            }
        }
        again
    }

    /// The connections that must be closed now, and the reasons.
    pub(in crate::server) fn take_doomed(&mut self, now: Duration) -> Vec<(u64, &'static str)> {
        while let Some(&(due, id)) = self.lingering.front()
            && due <= now
        {
            self.lingering.pop_front();
            self.doomed.push((id, "it did not close in time"));
        }
        while let Some(&(due, id)) = self.strangers.front()
            && due <= now
        {
            self.strangers.pop_front();
            let at = self.connections.at(id);
            let client = at.and_then(|at| self.connections.get_mut(at));
            if client.is_some_and(|client| client.access.is_unauthenticated()) {
                self.doomed.push((id, "it showed no token in time"));
            }
        }
        std::mem::take(&mut self.doomed)
    }

    /// Closes a connection soon, unless the client shows a token.
    pub(in crate::server) fn expect_login(&mut self, at: usize, now: Duration) {
        self.strangers.push_back((now + LOGIN, self.connections.id(at)));
    }

    /// The connection of the client that holds most, if all clients together hold more than they may.
    pub(in crate::server) fn heaviest(&self) -> Option<usize> {
        if self.held <= self.limit {
            return None;
        }
        let most = self.connections.iter().max_by_key(|(_, connection)| connection.counted);
        let (at, connection) = most?;
        let peer = connection.socket.peer_addr();
        let peer = peer.map_or_else(|_| "an unknown address".to_owned(), |peer| peer.to_string());
        log::warn!(
            "unfinished requests and unread answers of clients take {} bytes, and the limit is {}; \
             the client with the most, {} bytes, at {peer}, is disconnected; it should read its \
             answers sooner or send shorter pipelines, or else raise `request-bytes` in the \
             configuration of the node",
            self.held,
            self.limit,
            connection.counted
        );
        Some(at)
    }

    /// Removes a connection, which closes it.
    pub(in crate::server) fn remove(&mut self, at: usize) -> Option<Connection> {
        let mut connection = self.connections.remove(at)?;
        self.expected -= connection.as_redis().map_or(0, |(redis, _)| redis.counted);
        self.held -= connection.counted;
        Some(connection)
    }

    /// Adds a connection, which is read in the next round. `None` when it cannot be polled.
    pub(in crate::server) fn add(&mut self, mut connection: Connection) -> Option<usize> {
        let at = self.connections.next();
        let interest = Interest::READABLE | Interest::WRITABLE;
        let registry = self.poll.registry();
        if let Err(error) = registry.register(&mut connection.socket, Token(at), interest) {
            log::error!("a new connection cannot be polled, and is closed: {error}");
            return None;
        }
        let placed = self.connections.insert(connection);
        assert_eq!(placed, at);
        self.read_again(at);
        Some(at)
    }

    /// Marks a connection to be closed after the current step of the shard.
    pub(in crate::server) fn doom(&mut self, at: usize, why: &'static str) {
        self.doomed.push((self.connections.id(at), why));
    }

    /// Has a connection read in the next round, whether or not its socket reports data.
    pub(in crate::server) fn read_again(&mut self, at: usize) {
        if let Some(connection) = self.connections.get_mut(at)
            && !std::mem::replace(&mut connection.again, true)
        {
            self.again.push(at);
        }
    }

    /// Has a connection read at a time that is not before any such time given so far.
    pub(in crate::server) fn read_at(&mut self, at: usize, due: Duration) {
        self.postponed.push_back((due, self.connections.id(at)));
    }

    /// Closes a connection in a moment, unless the other end does so before.
    pub(in crate::server) fn expire(&mut self, at: usize, now: Duration) {
        self.lingering.push_back((now + LINGER, self.connections.id(at)));
    }

    /// Takes no more frames from a connection. It closes when the queued replies have been read, or after a time limit.
    pub(in crate::server) fn dismiss(&mut self, at: usize, now: Duration) {
        let Some(connection) = self.connections.get_mut(at) else { return };
        connection.closing = true;
        self.expire(at, now);
        self.mark_dirty(at);
    }

    /// Has a connection written at the end of the round.
    pub(in crate::server) fn mark_dirty(&mut self, at: usize) {
        if let Some(connection) = self.connections.get_mut(at)
            && !std::mem::replace(&mut connection.dirty, true)
        {
            self.dirty.push(at);
        }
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
            if let Err(error) = connection.write(&self.counters) {
                // Closing it steps the shard, whose effects must not leave in this round.
                log::debug!("a connection cannot be written to: {error}");
                self.doom(at, "it could not be written to");
                continue;
            }
            self.account_memory(at);
            let Some(connection) = self.connections.get_mut(at) else { continue };
            if connection.closing && connection.unsent() == 0 && !connection.lingers {
                connection.say_goodbye();
                self.read_again(at);
            } else {
                self.resume(at);
            }
        }
    }

    /// Reads a connection again if it was left unread and has room now.
    pub(in crate::server) fn resume(&mut self, at: usize) {
        let pressure = self.pressure();
        let Some(connection) = self.connections.get_mut(at) else { return };
        if connection.stalled && !connection.paused(pressure) {
            connection.stalled = false;
            self.read_again(at);
        }
    }

    /// Updates the count of the memory that a client's buffers use.
    pub(in crate::server) fn account_memory(&mut self, at: usize) {
        let Some(connection) = self.connections.get_mut(at) else { return };
        let held = connection.held();
        self.held -= std::mem::replace(&mut connection.counted, held);
        self.held += held;
    }

    /// Updates the count of what a Redis client's reads will bring, and slows it down if needed.
    /// Its replies cannot be refused, so they must fit before they are asked for.
    pub(in crate::server) fn weigh_expected(&mut self, at: usize) {
        let connection = self.connections.get_mut(at);
        let Some((redis, _)) = connection.and_then(Connection::as_redis) else { return };
        self.expected -= std::mem::replace(&mut redis.counted, redis.session.expected());
        self.expected += redis.counted;
        // A buffer may take four times the bytes that wait in it.
        redis.is_crowded = self.held + self.expected > self.limit / 4;
    }

    /// What there is too little of.
    pub(in crate::server) fn pressure(&self) -> Pressure {
        Pressure { no_memory: self.held > self.limit / 2, no_time: self.overloaded }
    }
}
