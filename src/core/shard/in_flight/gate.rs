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
use ringdove_protocol::ring::{Slot, Token};
use ringdove_protocol::wire::Request;

use super::waiting::Waiting;
use crate::shard::event::Event;
use crate::shard::in_flight::reply_to::ReplyTo;
use crate::storage::{ColdRows, READS_PER_STEP, ReadTicket};

/// How often commands begin again without getting any further. After that they block. Only a script
/// that finds its members one by one gets there.
const ATTEMPTS_MAX: u32 = 16;
/// How many values and parts of runs of a key are remembered as read.
const WARMED_MAX: usize = 16_384;

/// Work that waits for the disk.
#[derive(Debug)]
pub(in crate::shard) enum Held {
    /// The group of commands with this ID.
    Group(u64),
    /// The next turn of the serial operations in this slot.
    Turn(Slot),
    /// The next read of the watched key with this token and ID.
    Watch(Token, u64),
    /// The shard's own part of the page of keys with this ID.
    List(u64),
    /// The request with this ID in [`Gate::requests`].
    Request(u64),
    /// The same, if it has been admitted.
    Admitted(u64),
    /// The event of any other frame from a member.
    Frame(Box<Event>),
}

/// A client's or a member's request that waits for the disk.
#[derive(Debug)]
pub(in crate::shard) struct HeldRequest {
    pub(in crate::shard) stage: RequestStage,
    /// The end of its timeout.
    pub(in crate::shard) deadline: Duration,
}

/// How far a request had got when it began to wait.
#[derive(Debug)]
pub(in crate::shard) enum RequestStage {
    /// It has just arrived with this event.
    Arrived(Box<Event>),
    /// It has been admitted, and this shard coordinates it.
    Admitted(ReplyTo, Box<Request>),
}

/// The reads for one token, and the work that waits for them.
#[derive(Debug, Default)]
struct Queue {
    reads: BTreeSet<ReadTicket>,
    /// Oldest first, each with the last read that had begun by then. Waiting for later reads too, it
    /// could wait for as long as requests for the key keep coming.
    held: VecDeque<(ReadTicket, Held)>,
    /// How many of those are frames or requests, and how many of these have been admitted.
    frames: usize,
    admitted: usize,
}

impl Held {
    fn is_frame(&self) -> bool {
        matches!(self, Held::Request(_) | Held::Admitted(_) | Held::Frame(_))
    }
}

/// What one attempt of commands has begun to read, or has found in the page cache.
#[derive(Debug, Default)]
pub(in crate::shard) struct Attempt {
    pub(in crate::shard) values: BTreeSet<Dot>,
    pub(in crate::shard) rows: BTreeSet<ColdRows>,
    /// The number of reads that it waits for.
    pub(in crate::shard) reads: usize,
}

impl Attempt {
    /// Whether it may begin no more reads. The next attempt goes on from there.
    pub(in crate::shard) fn is_full(&self) -> bool {
        self.reads >= READS_PER_STEP
    }
}

/// What has been read for the commands on one key.
#[derive(Debug, Default)]
struct Warmed {
    /// Each with the last read of the attempt that first needed it.
    values: BTreeMap<Dot, ReadTicket>,
    rows: BTreeMap<ColdRows, ReadTicket>,
    attempts: u32,
    /// Whether commands have ended while others waited. All this is forgotten when none waits any more.
    is_due: bool,
    /// The seed of a random choice, so that the next attempt needs what has been read.
    seed: Option<u64>,
}

/// Counts of the reads for which a shard's thread has waited.
#[derive(Debug, Clone, Copy, Default)]
pub struct BlockingReads {
    /// Those of the index.
    pub rows: u64,
    /// Those of the log.
    pub values: u64,
}

impl BlockingReads {
    /// The reads that an earlier count did not have.
    #[must_use]
    pub fn since(self, earlier: Self) -> Self {
        BlockingReads { rows: self.rows - earlier.rows, values: self.values - earlier.values }
    }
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
    /// The blocking reads of the work that cannot wait here.
    pub(in crate::shard) allowed_reads: BlockingReads,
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
        !self.queues.is_empty() && self.queues.get(&token).is_some_and(|queue| queue.frames > 0)
    }

    /// Whether requests for a token wait that have been admitted.
    pub(in crate::shard) fn holds_admitted(&self, token: Token) -> bool {
        self.queues.get(&token).is_some_and(|queue| queue.admitted > 0)
    }

    /// How many reads are in flight.
    pub(in crate::shard) fn reads(&self) -> usize {
        self.tickets.len()
    }

    /// Closes the gate for a token until this read has finished.
    pub(in crate::shard) fn close_for(&mut self, token: Token, ticket: ReadTicket) {
        self.queues.entry(token).or_default().reads.insert(ticket);
        self.tickets.insert(ticket, token);
    }

    /// Holds back work. The gate must be closed for its token.
    pub(in crate::shard) fn hold(&mut self, token: Token, work: Held) {
        let queue = self.queues.get_mut(&token).expect("the gate is closed");
        queue.frames += usize::from(work.is_frame());
        queue.admitted += usize::from(matches!(work, Held::Admitted(_)));
        queue.held.push_back((*queue.reads.last().expect("the gate is closed"), work));
    }

    /// Handles a finished read. Returns its token, and the work that can go on, oldest first.
    pub(in crate::shard) fn on_read(&mut self, ticket: ReadTicket) -> Option<(Token, Vec<Held>)> {
        let token = self.tickets.remove(&ticket)?;
        let queue = self.queues.get_mut(&token).expect("a ticket belongs to a queue");
        queue.reads.remove(&ticket);
        let oldest = queue.reads.first().copied();
        let count = queue.held.partition_point(|(last, _)| oldest.is_none_or(|it| *last < it));
        let released = Vec::from_iter(queue.held.drain(..count).map(|(_, work)| work));
        queue.frames -= released.iter().filter(|it| it.is_frame()).count();
        queue.admitted -= released.iter().filter(|it| matches!(it, Held::Admitted(_))).count();
        if oldest.is_none() {
            self.queues.remove(&token);
        }
        Some((token, released))
    }

    /// Whether commands may still wait for a value. Once it has been read they never do so again, because
    /// some file systems cannot tell that it is cached. Until then, other commands on the key may need it too.
    pub(in crate::shard) fn may_wait_for(&self, token: Token, value: Dot) -> bool {
        self.may_wait(token, |warmed| warmed.values.get(&value))
    }

    /// The same for rows of the index.
    pub(in crate::shard) fn may_wait_for_rows(&self, token: Token, rows: &ColdRows) -> bool {
        self.may_wait(token, |warmed| warmed.rows.get(rows))
    }

    fn may_wait(&self, token: Token, read_by: impl Fn(&Warmed) -> Option<&ReadTicket>) -> bool {
        let Some(warmed) = self.warmed.get(&token) else { return true };
        // Later reads must not count. On a busy key some are always in flight, so commands would
        // read the same bytes again and again, and keep each other waiting.
        let oldest = self.queues.get(&token).and_then(|queue| queue.reads.first());
        let is_in_flight = |last| oldest.is_some_and(|oldest| oldest <= last);
        warmed.attempts < ATTEMPTS_MAX && read_by(warmed).is_none_or(is_in_flight)
    }

    /// Returns whether an attempt has begun any read. Its commands then wait, and begin again.
    pub(in crate::shard) fn note_attempt(&mut self, token: Token, attempt: Attempt) -> bool {
        if attempt.reads == 0 {
            return false;
        }
        let last = *self.queues[&token].reads.last().expect("the reads have closed the gate");
        let warmed = self.warmed.entry(token).or_default();
        warmed.attempts += u32::from(!attempt.is_full());
        for value in attempt.values {
            warmed.values.entry(value).or_insert(last);
        }
        for rows in attempt.rows {
            warmed.rows.entry(rows).or_insert(last);
        }
        true
    }

    /// Keeps the seed of a random choice for the next attempt.
    pub(in crate::shard) fn keep_seed(&mut self, token: Token, seed: u64) {
        self.warmed.entry(token).or_default().seed = Some(seed);
    }

    /// Takes the seed that the last attempt has kept.
    pub(in crate::shard) fn take_seed(&mut self, token: Token) -> Option<u64> {
        self.warmed.get_mut(&token)?.seed.take()
    }

    /// Records that the commands on a key have got further.
    pub(in crate::shard) fn note_progress(&mut self, token: Token) {
        if let Some(warmed) = self.warmed.get_mut(&token) {
            warmed.attempts = 0;
            if warmed.values.len() + warmed.rows.len() > WARMED_MAX {
                warmed.values.clear();
                warmed.rows.clear();
            }
        }
    }

    /// Forgets what has been read for the commands on a key. While other commands wait, that is put off,
    /// because they would have to begin their reads again.
    pub(in crate::shard) fn forget(&mut self, token: Token) {
        if !self.is_closed(token) {
            self.warmed.remove(&token);
        } else if let Some(warmed) = self.warmed.get_mut(&token) {
            warmed.is_due = true;
        }
    }

    /// Forgets what was put off, after the work that a read has released has run.
    pub(in crate::shard) fn forget_if_due(&mut self, token: Token) {
        if self.warmed.get(&token).is_some_and(|warmed| warmed.is_due) {
            self.forget(token);
        }
    }
}
