//! Holds back work until what it will read is in the page cache.
//!
//! The index and the values of data types are read synchronously. So that a miss does not hold up
//! the other keys, other threads first read the same bytes, and the work then begins again.
//!
//! Invariant: the gate only decides when work runs. It keeps none of the bytes, so a write in the
//! meantime cannot be undone by a stale load, and a read that misses all the same simply blocks.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use ringdove_protocol::causality::Dot;
use ringdove_protocol::ring::Token;

use super::waiting::Waiting;
use crate::shard::event::Event;
use crate::storage::ReadTicket;

/// How often commands begin again without getting any further. After that they block. Only a script
/// that finds its members one by one gets there.
const ATTEMPTS_MAX: u32 = 16;
/// How many values of a key are remembered as read.
const WARMED_MAX: usize = 16_384;

/// Work that waits for the disk.
#[derive(Debug)]
pub(in crate::shard) enum Held {
    /// The group of commands with this ID.
    Group(u64),
    /// The shard's own part of the page of keys with this ID.
    List(u64),
    /// The request with this ID in [`Gate::requests`].
    Request(u64),
    /// The event of any other frame from a member.
    Frame(Box<Event>),
}

/// A client's or a member's request that waits for the disk.
#[derive(Debug)]
pub(in crate::shard) struct HeldRequest {
    pub(in crate::shard) event: Box<Event>,
    /// The end of its timeout.
    pub(in crate::shard) deadline: Duration,
}

/// The reads for one token, and the work that waits for all of them.
#[derive(Debug, Default)]
struct Queue {
    reads: usize,
    held: Vec<Held>,
    has_frames: bool,
}

/// What has been read for the commands on one key.
#[derive(Debug, Default)]
struct Warmed {
    values: BTreeSet<Dot>,
    attempts: u32,
}

/// The work that waits for the disk, by token.
#[derive(Debug, Default)]
pub(in crate::shard) struct Gate {
    queues: BTreeMap<Token, Queue>,
    tickets: BTreeMap<ReadTicket, Token>,
    warmed: BTreeMap<Token, Warmed>,
    pub(in crate::shard) requests: Waiting<HeldRequest>,
    /// The frames that have waited, and that the driver has yet to hand in again.
    pub(in crate::shard) released: VecDeque<Box<Event>>,
    /// Whether the next frame is one of those, and so must not wait again.
    pub(in crate::shard) has_waited: bool,
}

impl Gate {
    /// Whether reads for a token are in flight.
    #[inline]
    pub(in crate::shard) fn is_closed(&self, token: Token) -> bool {
        !self.queues.is_empty() && self.queues.contains_key(&token)
    }

    /// Whether frames for a token wait, so that later ones must wait too.
    #[inline]
    pub(in crate::shard) fn holds_frames(&self, token: Token) -> bool {
        !self.queues.is_empty() && self.queues.get(&token).is_some_and(|queue| queue.has_frames)
    }

    /// How many reads are in flight.
    pub(in crate::shard) fn reads(&self) -> usize {
        self.tickets.len()
    }

    /// Closes the gate for a token until this read has finished.
    pub(in crate::shard) fn close_for(&mut self, token: Token, ticket: ReadTicket) {
        self.queues.entry(token).or_default().reads += 1;
        self.tickets.insert(ticket, token);
    }

    /// Holds back work. The gate must be closed for its token.
    pub(in crate::shard) fn hold(&mut self, token: Token, work: Held) {
        let queue = self.queues.get_mut(&token).expect("the gate is closed");
        queue.has_frames |= matches!(work, Held::Request(_) | Held::Frame(_));
        queue.held.push(work);
    }

    /// Handles a finished read, and returns the work that can go on, oldest first.
    pub(in crate::shard) fn on_read(&mut self, ticket: ReadTicket) -> Vec<Held> {
        let Some(token) = self.tickets.remove(&ticket) else { return Vec::new() };
        let mut queue = self.queues.remove(&token).expect("a ticket belongs to a queue");
        queue.reads -= 1;
        if queue.reads == 0 {
            return queue.held;
        }
        self.queues.insert(token, queue);
        Vec::new()
    }

    /// Whether commands may still wait for a value. They never do so twice, because some file
    /// systems cannot tell that it is cached.
    pub(in crate::shard) fn may_wait_for(&self, token: Token, value: Dot) -> bool {
        let warmed = self.warmed.get(&token);
        warmed.is_none_or(|it| it.attempts < ATTEMPTS_MAX && !it.values.contains(&value))
    }

    /// Records that commands wait for these values, and will then begin again.
    pub(in crate::shard) fn note_attempt(&mut self, token: Token, values: Vec<Dot>) {
        let warmed = self.warmed.entry(token).or_default();
        warmed.attempts += 1;
        warmed.values.extend(values);
    }

    /// Records that the commands on a key have got further.
    pub(in crate::shard) fn note_progress(&mut self, token: Token) {
        if let Some(warmed) = self.warmed.get_mut(&token) {
            warmed.attempts = 0;
            if warmed.values.len() > WARMED_MAX {
                warmed.values.clear();
            }
        }
    }

    /// Forgets what has been read for the commands on a key.
    pub(in crate::shard) fn forget(&mut self, token: Token) {
        self.warmed.remove(&token);
    }
}
