//! A driver's state for one Redis client: its session, and its unparsed input.
//!
//! Many clients send a whole pipeline before they read a reply. While a client's replies are backed
//! up, its commands wait. If the node also stopped reading, the two would deadlock. So the node
//! *reads ahead*: it buffers the rest of the pipeline, as far as there is room (`uploads.rs`).
//!
//! It also reads ahead while a command waits for a change. A client's close arrives only after all
//! its bytes, so the node would otherwise pop an element for a client that has gone.
//!
//! Invariant: commands are parsed in the order of their bytes, and only bytes that have arrived
//! or have been reserved take memory. Not here: the socket (`connection.rs`), and the requests of commands (`redis.rs`).

use std::collections::VecDeque;
use std::time::Duration;

use ringdove_resp::{Arguments, Parsed, Parser, ProtocolError, Request, Session};

use super::client_room::CLIENT_KEEP_BYTES;
use super::in_flight::{InFlightRequests, Pressure};

/// The node reads ahead once a client has read no reply for this long. A client that reads while it
/// sends gets backpressure instead, so its pipeline may have any length.
const READ_AHEAD_DELAY: Duration = Duration::from_millis(250);
/// The bytes of a client's replies, unsent or expected, at which its next command waits.
const WINDOW_BYTES: usize = 16 << 20;
/// The limit that replaces [`WINDOW_BYTES`] while the replies of all clients take much memory.
const CROWDED_WINDOW_BYTES: usize = 1 << 20;
/// How much input is read behind a delete of many keys, to find out whether its client has gone.
const BEHIND_DELETE_BYTES: usize = 64 << 20;
/// Small reads are joined up to this size, so that the backlog has few parts.
const CHUNK_BYTES: usize = 64 << 10;
/// The buffer of a large command grows by this much beyond its known length, for the options that
/// may follow a value.
const SLACK_BYTES: usize = 1 << 10;
/// The least and the most input that is reserved at a time if its length is unknown.
const STEP_BYTES_MIN: usize = 16 << 10;
const STEP_BYTES_MAX: usize = 1 << 20;
/// A command of this length keeps its input buffer, instead of being copied out of it.
const IN_PLACE_BYTES: usize = 256 << 10;
/// What an argument takes besides its bytes: its position in the parser, and its slice.
const ARGUMENT_OVERHEAD_BYTES: usize = 48;

/// A client that speaks the Redis protocol.
#[derive(Debug)]
pub(in crate::server) struct RedisClient {
    /// The client's commands in flight.
    pub(in crate::server) session: Session,
    /// The requests in flight that those commands have caused.
    pub(in crate::server) in_flight: InFlightRequests,
    /// The requests that wait for the client's next turn.
    pub(in crate::server) queued: VecDeque<Request>,
    /// Whether the client is on the driver's list of those with work to continue.
    pub(in crate::server) is_scheduled: bool,
    /// The bytes that the client has sent and that are not parsed yet.
    pub(in crate::server) input: Input,
    /// A command that must run alone and waits for the earlier ones, with its length in bytes.
    pub(in crate::server) deferred: Option<(Arguments, usize)>,
    /// The part of [`Session::expected`] that the driver has counted.
    pub(in crate::server) counted: usize,
    /// Whether the replies of all clients, unsent or expected, took much memory at the last count.
    pub(in crate::server) is_under_memory_pressure: bool,
    /// When the node may read ahead, unless the unsent replies first fall below this many bytes.
    read_ahead_after: Option<(Duration, usize)>,
}

/// Whether to read from a client whose replies are backed up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::server) enum ReadAhead {
    /// Read, because the client has stopped reading replies.
    Now,
    /// The client has just read some replies. Check again at this time.
    At(Duration),
    /// A check is already scheduled, and its time has not come yet.
    Later,
}

impl RedisClient {
    /// A new client. `first` holds the bytes that were read to detect its protocol.
    pub(in crate::server) fn new(
        session: Session,
        in_flight: InFlightRequests,
        first: Vec<u8>,
    ) -> Self {
        let input = Input { bytes: first, ..Input::default() };
        RedisClient {
            session,
            in_flight,
            input,
            queued: VecDeque::new(),
            is_scheduled: false,
            deferred: None,
            counted: 0,
            is_under_memory_pressure: false,
            read_ahead_after: None,
        }
    }

    /// Whether a command can go on without waiting for an answer.
    pub(in crate::server) fn has_work(&self) -> bool {
        !self.queued.is_empty() || self.session.has_yielded()
    }

    /// Whether the client's next command must wait for earlier ones.
    pub(in crate::server) fn is_busy(&self) -> bool {
        self.session.is_busy()
            || self.in_flight.repeatable.has_postponed()
            || self.deferred.is_some() && self.session.has_commands()
    }

    /// The least weight of the next command, or 0 while more of it must arrive.
    #[inline]
    pub(super) fn weight_of_next(&self) -> usize {
        let arguments = match &self.deferred {
            Some((arguments, _)) => Some(arguments.len()),
            None if self.input.may_be_complete() => {
                self.input.parser.announced_arguments(self.input.ahead())
            }
            None => None,
        };
        arguments.map_or(0, Session::weight_of)
    }

    /// Whether a command in flight must learn when the client has gone. The end of a connection
    /// arrives only after all input that was sent before it, so that input must be read.
    pub(in crate::server) fn watches_for_hangup(&self) -> bool {
        let deletes =
            || self.session.deletes_in_pages() && self.input.buffer_memory() < BEHIND_DELETE_BYTES;
        !self.input.ended && (self.in_flight.has_waits() || deletes())
    }

    /// The bytes of replies, unsent or expected, at which the client's next command waits.
    pub(in crate::server) fn window(&self, pressure: Pressure) -> usize {
        // A postponed request waits for the unsent replies, so these count as backed up.
        if self.in_flight.repeatable.has_postponed() {
            return CLIENT_KEEP_BYTES;
        }
        let window =
            if self.is_under_memory_pressure { CROWDED_WINDOW_BYTES } else { WINDOW_BYTES };
        window.min(pressure.client_bytes_max())
    }

    /// The memory of the client's commands and replies, apart from its input and output.
    #[inline]
    pub(in crate::server) fn command_memory(&self) -> usize {
        let deferred = self.deferred.as_ref().map_or(0, |(_, len)| *len);
        self.session.held()
            + self.session.running_bytes()
            + self.session.transaction_bytes()
            + deferred
    }

    /// Decides whether to read ahead, from how long the unsent replies have not shrunk.
    pub(in crate::server) fn read_ahead(&mut self, now: Duration, unsent: usize) -> ReadAhead {
        match &mut self.read_ahead_after {
            Some((due, before)) if unsent >= *before => {
                *before = unsent;
                if now >= *due { ReadAhead::Now } else { ReadAhead::Later }
            }
            read_ahead_after => {
                ReadAhead::At(read_ahead_after.insert((now + READ_AHEAD_DELAY, unsent)).0)
            }
        }
    }

    /// Records that the client's replies are no longer backed up.
    pub(in crate::server) fn reset_read_ahead(&mut self) {
        self.read_ahead_after = None;
    }
}

/// Bytes from a client that are not parsed yet.
#[derive(Debug, Default)]
pub(in crate::server) struct Input {
    parser: Parser,
    /// The next commands begin at `start`.
    bytes: Vec<u8>,
    start: usize,
    /// The input after `bytes`. It is kept in parts, so that it grows and shrinks without being
    /// copied.
    backlog: VecDeque<Vec<u8>>,
    /// The capacity of those parts.
    backlog_bytes: usize,
    /// Their length.
    backlog_len: usize,
    /// The least length of the next command, if the parser has found it incomplete.
    needs: usize,
    /// The length of input for which there is room, until the next command is taken.
    pub(super) reserved: usize,
    /// Whether the client has closed its side.
    pub(in crate::server) ended: bool,
}

impl Input {
    /// Adds bytes from the socket.
    pub(in crate::server) fn push(&mut self, bytes: &[u8]) {
        self.backlog_len += bytes.len();
        if let Some(last) = self.backlog.back_mut().filter(|last| last.len() < CHUNK_BYTES) {
            self.backlog_bytes -= last.capacity();
            last.extend_from_slice(bytes);
            self.backlog_bytes += last.capacity();
        } else {
            let part = bytes.to_vec();
            self.backlog_bytes += part.capacity();
            self.backlog.push_back(part);
        }
    }

    /// The contiguous bytes from the next command on.
    fn ahead(&self) -> &[u8] {
        &self.bytes[self.start..]
    }

    /// The same, or nothing if the parser has begun with that command.
    pub(in crate::server) fn next_commands(&mut self) -> &[u8] {
        if self.bytes.is_empty() {
            self.take_from_backlog(1);
        }
        if self.parser.is_between_commands() { self.ahead() } else { &[] }
    }

    /// Drops this many bytes of whole commands.
    pub(in crate::server) fn skip(&mut self, len: usize) {
        self.start += len;
        if len > 0 {
            self.needs = 0;
            self.reserved = 0;
        }
        // A few remaining bytes must not keep the buffer of a large command alive. Its room has passed
        // to the command, so the client would get as much again without waiting for it.
        let rest = self.bytes.len() - self.start;
        if rest == 0 || rest <= CLIENT_KEEP_BYTES && self.start > CLIENT_KEEP_BYTES {
            self.drop_parsed();
        }
    }

    fn drop_parsed(&mut self) {
        self.bytes = self.ahead().to_vec();
        self.start = 0;
    }

    /// Takes the next command, or says how many bytes it needs.
    pub(in crate::server) fn parse(&mut self) -> Result<Parsed, ProtocolError> {
        loop {
            let is_in_place = self.start == 0 && self.needs >= IN_PLACE_BYTES;
            let parsed = if is_in_place {
                self.parser.parse_in_place(&mut self.bytes)?
            } else {
                self.parser.parse(&self.bytes[self.start..])?
            };
            if let Parsed::Needs(needs) = parsed {
                self.needs = needs;
            }
            match parsed {
                Parsed::Command(..) if is_in_place => (self.needs, self.reserved) = (0, 0),
                Parsed::Command(_, len) => self.skip(len),
                Parsed::Needs(needs) if self.take_from_backlog(needs) => continue,
                Parsed::Needs(_) if self.start > 0 => self.drop_parsed(),
                Parsed::Needs(_) => {}
            }
            return Ok(parsed);
        }
    }

    /// Drops all input, because no more commands are accepted.
    pub(in crate::server) fn discard(&mut self) {
        *self = Input { ended: self.ended, ..Input::default() };
    }

    /// The number of unparsed bytes.
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.bytes.len() - self.start + self.backlog_len
    }

    /// Whether the input may have a whole command.
    pub(super) fn may_be_complete(&self) -> bool {
        self.len() >= self.needs.max(1)
    }

    /// The least memory that the next command will take, if it is incomplete.
    pub(super) fn announced_memory(&self) -> Option<usize> {
        let (arrived, missing) = self.parser.argument_counts();
        (self.needs > self.len())
            .then(|| self.needs + (arrived + missing) * ARGUMENT_OVERHEAD_BYTES)
    }

    /// The length of input to reserve before more is read, on a node with this limit.
    pub(super) fn next_reservation(&self, limit: usize) -> usize {
        let have = self.len();
        if have >= self.needs {
            return have + (have / 4).clamp(STEP_BYTES_MIN, STEP_BYTES_MAX);
        }
        grown_len(have, self.needs).min(limit + SLACK_BYTES).max(have + STEP_BYTES_MIN)
    }

    /// The memory of the input, including what is reserved.
    #[inline]
    pub(super) fn memory(&self) -> usize {
        let (arrived, missing) = self.parser.argument_counts();
        let arguments = if self.reserved > 0 { arrived + missing } else { arrived };
        self.buffer_memory().max(self.reserved) + arguments * ARGUMENT_OVERHEAD_BYTES
    }

    #[inline]
    fn buffer_memory(&self) -> usize {
        self.bytes.capacity() + self.backlog_bytes
    }

    /// Appends the next part of the backlog to a command that needs at least `needs` bytes. Returns
    /// `false` if the backlog is empty.
    fn take_from_backlog(&mut self, needs: usize) -> bool {
        let Some(part) = self.backlog.pop_front() else { return false };
        self.backlog_bytes -= part.capacity();
        self.backlog_len -= part.len();
        if self.bytes.is_empty() {
            self.bytes = part;
            return true;
        }
        if self.start > 0 {
            self.drop_parsed();
        }
        let (have, len) = (self.bytes.len(), self.bytes.len() + part.len());
        if len > self.bytes.capacity() {
            // Beyond its reservation the buffer at most doubles, because an announced length alone
            // must not make the node allocate megabytes.
            let most = if self.reserved >= len { self.reserved } else { have * 2 };
            let room = grown_len(have, needs).min(most).max(len);
            self.bytes.reserve_exact(room - have);
        }
        self.bytes.extend_from_slice(&part);
        true
    }
}

/// The size to which the buffer of an incomplete command grows. That is by at least a quarter, or
/// copying a command of many short arguments would take quadratic time.
fn grown_len(have: usize, needs: usize) -> usize {
    (needs + SLACK_BYTES).max(have + have / 4)
}
