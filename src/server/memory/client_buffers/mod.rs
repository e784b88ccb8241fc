//! The memory of all clients of a node, on all fronts, and the queue of those that wait for it.
//!
//! A connection's memory has two parts ([`Usage`]). The *fixed* part is its state and its small
//! buffers, which the limit on connections bounds. The *variable* part is everything beyond that.
//! A client reserves it before the node reads a large request or accepts a large reply, and waits
//! if there is no room:
//!
//! - All clients share a *pool* of five eighths of the limit, less the fixed parts.
//! - Clients that need little have another eighth to themselves, so large values do not delay them.
//! - One client at a time has the *overdraft*, with which it may grow beyond the pool. It goes to
//!   the client that has waited longest. Commands with many arguments and replies of many pages grow
//!   in steps, so without it they could fill the pool and all wait for each other.
//!
//! Invariant: a waiting client gets its room eventually, provided that the fronts disconnect those
//! that hold room without progress ([`Stall`]). Not here: measuring a connection's memory
//! (`drivers`, `http`).

mod claim;
mod replies;
mod share;
mod stall;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;
use std::time::Instant;

pub(in crate::server) use claim::{Claim, Usage};
pub(in crate::server) use replies::{
    ExpectedReply, LARGE_REPLY_BYTES, ReplyRoom, limit_reply, may_return_values, needed_room,
    repeatable_bytes,
};
pub(in crate::server) use share::{Account, Share};
pub(in crate::server) use stall::{Progress, STALL_CHECK_INTERVAL, Stall};

use super::{Budget, Reservation};

/// A client with at most this much variable memory counts as small.
pub(in crate::server) const SMALL_CLIENT_BYTES: usize = 256 << 10;
/// A node accepts one client for each this many bytes of its memory. A connection takes a fifth of
/// that at most, which it does with HTTP over TLS.
const MEMORY_PER_CLIENT: u64 = 200 << 10;
/// The least limit on connections that follows from a node's memory.
const CLIENTS_MIN: usize = 256;

/// The most client connections for which a node has memory.
pub(super) fn clients_max(node_memory: Option<u64>) -> usize {
    let clients = node_memory.and_then(|bytes| usize::try_from(bytes / MEMORY_PER_CLIENT).ok());
    clients.unwrap_or(usize::MAX).max(CLIENTS_MIN)
}

/// The buffers of all clients of a node.
#[derive(Debug)]
pub(in crate::server) struct ClientBuffers {
    state: Mutex<State>,
    replies: Mutex<replies::Table>,
    limit: usize,
    // These follow from `state`, and are read for each request without its lock.
    variable: AtomicUsize,
    is_low: AtomicBool,
    is_crowded: AtomicBool,
    is_overrun: AtomicBool,
}

#[derive(Debug)]
struct State {
    limit: usize,
    /// The sum of `fixed` and `variable`, for the metrics.
    counted: Reservation,
    fixed: usize,
    /// It includes the room in `granted`.
    variable: usize,
    /// The part of `variable` that small clients hold.
    small: usize,
    /// The part of `variable` that waiting clients hold, unless they are small.
    held_by_waiting: usize,
    /// The waiting clients by their tickets: those that would still be small, and the others.
    small_queue: BTreeMap<u64, Waiting>,
    large_queue: BTreeMap<u64, Waiting>,
    /// The room that waiting clients have been given and have not collected yet.
    granted: HashMap<u64, Grant>,
    is_overdraft_taken: bool,
    next_ticket: u64,
}

/// Additional room for one client.
#[derive(Debug, Clone, Copy)]
struct Grant {
    bytes: usize,
    /// Whether the client is still small with it.
    is_small: bool,
    is_overdraft: bool,
}

#[derive(Debug)]
struct Waiting {
    wanted: Grant,
    since: Instant,
    waker: Waker,
}

impl ClientBuffers {
    /// Buffers that count towards `budget`, and have its limit.
    pub(in crate::server) fn new(budget: &Arc<Budget>) -> Arc<Self> {
        // The multiples of the limit below must not overflow.
        let limit = usize::try_from(budget.limit()).unwrap_or(usize::MAX).min(usize::MAX / 8);
        let state = State {
            limit,
            counted: budget.empty_reservation(),
            fixed: 0,
            variable: 0,
            small: 0,
            held_by_waiting: 0,
            small_queue: BTreeMap::new(),
            large_queue: BTreeMap::new(),
            granted: HashMap::new(),
            is_overdraft_taken: false,
            next_ticket: 0,
        };
        Arc::new(ClientBuffers {
            state: Mutex::new(state),
            replies: Mutex::default(),
            limit,
            variable: AtomicUsize::new(0),
            is_low: AtomicBool::new(false),
            is_crowded: AtomicBool::new(false),
            is_overrun: AtomicBool::new(false),
        })
    }

    /// The limit in bytes. It is also the size of the largest request or reply.
    #[inline]
    pub(in crate::server) fn limit(&self) -> usize {
        self.limit
    }

    /// The variable memory of all clients.
    #[inline]
    pub(in crate::server) fn variable(&self) -> usize {
        self.variable.load(Ordering::Relaxed)
    }

    /// Whether more than half of the pool is in use. Clients then take nothing that they have not
    /// reserved.
    #[inline]
    pub(in crate::server) fn is_low(&self) -> bool {
        self.is_low.load(Ordering::Relaxed)
    }

    /// Whether there are so many connections that they should not keep spare capacity.
    #[inline]
    pub(in crate::server) fn is_crowded(&self) -> bool {
        self.is_crowded.load(Ordering::Relaxed)
    }

    /// Whether memory that could not be reserved beforehand endangers the node. That is the memory
    /// of published messages, and of the short replies to writes.
    #[inline]
    pub(in crate::server) fn is_overrun(&self) -> bool {
        self.is_overrun.load(Ordering::Relaxed)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the state, and then gives room to the clients that wait for it.
    fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.lock();
        let result = change(&mut state);
        let woken = state.serve_queues();
        let used = (state.fixed + state.variable) as u64;
        state.counted.set(used);
        self.variable.store(state.variable, Ordering::Relaxed);
        self.is_low.store(state.variable > state.pool() / 2, Ordering::Relaxed);
        self.is_crowded.store(state.fixed > self.limit / 4, Ordering::Relaxed);
        self.is_overrun.store(state.counted.bytes() > self.limit as u64 / 2 * 5, Ordering::Relaxed);
        drop(state);
        woken.into_iter().for_each(Waker::wake);
        result
    }
}

impl State {
    /// The variable memory that all clients may have together, apart from the overdraft.
    fn pool(&self) -> usize {
        (self.limit / 8 * 5).saturating_sub(self.fixed).max(self.limit / 4)
    }

    /// The variable memory that small clients may have even if the pool is full.
    fn small_pool(&self) -> usize {
        self.limit / 8
    }

    fn fits(&self, wanted: Grant) -> bool {
        self.variable + wanted.bytes <= self.pool()
            || wanted.is_small && self.small + wanted.bytes <= self.small_pool()
    }

    /// Grants room in the order of arrival. Returns the wakers of the clients that got some.
    fn serve_queues(&mut self) -> Vec<Waker> {
        let mut woken = Vec::new();
        loop {
            let firsts = [self.small_queue.first_key_value(), self.large_queue.first_key_value()];
            let firsts = firsts.into_iter().flatten();
            let fitting = firsts.clone().find(|(_, it)| self.fits(it.wanted));
            let oldest = firsts.min_by_key(|(ticket, _)| **ticket);
            let next = fitting.or(oldest.filter(|_| self.may_overdraw()));
            let Some((&ticket, _)) = next else { return woken };
            let is_overdraft = fitting.is_none();
            let waiting = self.dequeue(ticket).expect("it is first in a queue");
            let grant = Grant { is_overdraft, ..waiting.wanted };
            self.is_overdraft_taken |= is_overdraft;
            self.variable += grant.bytes;
            self.small += if grant.is_small { grant.bytes } else { 0 };
            self.granted.insert(ticket, grant);
            woken.push(waiting.waker);
        }
    }

    /// Memory that was taken without a reservation must be released first. That is how publishers
    /// wait for their subscribers.
    fn may_overdraw(&self) -> bool {
        let active = (self.variable - self.small).saturating_sub(self.held_by_waiting);
        !self.is_overdraft_taken && active <= self.pool()
    }

    fn dequeue(&mut self, ticket: u64) -> Option<Waiting> {
        self.small_queue.remove(&ticket).or_else(|| self.large_queue.remove(&ticket))
    }
}
