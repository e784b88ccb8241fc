//! The memory of one lane's frames, and the encoding of large frames, which several lanes share.
//!
//! Invariant: a large frame is read only once the node has room for all of it, so a frame that has
//! begun to arrive never waits for memory. Not here: the limits (`memory/lanes.rs`), and what is done
//! with a frame for which there is no room (`members.rs`).

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ringdove_core::shard::Claim;
use ringdove_protocol::ring::{MemberNumber, Token};
use ringdove_protocol::wire::{self, Frame, Payload, WireError};
use ringdove_resp::Chunks;

use crate::server::memory::{Budget, LaneMemory, MemberMemory, Reservation};

/// From this size a frame that is sent has a buffer of its own.
const LARGE_FRAME_BYTES: usize = 64 << 10;
/// Frames that cannot be dropped may exceed a member's limit. A lane is given up if they have exceeded
/// it this many times, and nothing moves.
const STUCK_LIMIT_FACTOR: u64 = 2;
/// A lane is moving if it carries this much between two checks or more. The checks themselves are smaller.
const MOVED_BYTES_MIN: usize = 64 << 10;
/// A socket that has taken nothing for this long is blocked. On a slow link it takes a third of its buffer at a time.
const BLOCKED_AFTER: Duration = Duration::from_secs(3);
/// How soon a lane that waits for memory is tried again. Another driver may free it, and sends no event.
const RETRY_INTERVAL: Duration = Duration::from_millis(1);

/// What one lane takes of the node's memory.
#[derive(Debug)]
pub(in crate::server) struct LaneBuffers {
    node: Arc<LaneMemory>,
    member: Arc<MemberMemory>,
    /// The capacity that each of the two buffers keeps. A larger frame needs room before it is read.
    pub(super) keep_bytes: usize,
    /// The capacity of the send buffer, without the large frames.
    capacity: Reservation,
    /// The small frames that the socket has had no room for.
    unsent: Reservation,
    /// The large frame that is arriving, or waits for room.
    arriving: Option<ArrivingFrame>,
    /// Since when the socket has taken nothing, although bytes wait.
    blocked_since: Option<Instant>,
    /// The bytes that show that the lane is moving, although a check may wait behind them.
    moved_bytes: usize,
    /// Why the last write has failed.
    pub(super) write_error: Option<String>,
    _open: Reservation,
}

/// The room for a large frame from a member, which is held until its values are in the log.
#[derive(Debug)]
pub(super) struct ArrivingFrame {
    of_member: Claim,
    /// Claimed only after `of_member` is granted, so that one member cannot fill the node's queue.
    of_node: Option<Claim>,
    memory: Reservation,
}

impl ArrivingFrame {
    /// The size of the frame, or 0 while it has no room.
    fn bytes(&self) -> u64 {
        self.memory.bytes()
    }
}

fn reserved(budget: &Arc<Budget>, bytes: usize) -> Reservation {
    let mut reservation = budget.empty_reservation();
    reservation.set(bytes as u64);
    reservation
}

impl LaneBuffers {
    pub(super) fn new(node: &Arc<LaneMemory>, member: MemberNumber) -> Self {
        let member = node.of_member(member);
        LaneBuffers {
            _open: reserved(&node.open, 1),
            keep_bytes: node.buffer_bytes(),
            capacity: node.all.empty_reservation(),
            unsent: member.small.empty_reservation(),
            arriving: None,
            blocked_since: None,
            moved_bytes: 0,
            write_error: None,
            node: Arc::clone(node),
            member,
        }
    }

    /// The memory of all lanes to this lane's member.
    pub(super) fn member(&self) -> &MemberMemory {
        &self.member
    }

    /// Asks for the room for a large frame that has begun to arrive, and returns whether it has it.
    pub(super) fn try_receive(&mut self, frame_bytes: usize) -> bool {
        let bytes = frame_bytes as u64;
        let frame = self.arriving.get_or_insert_with(|| ArrivingFrame {
            of_member: self.member.arriving.claim(bytes),
            of_node: None,
            memory: self.node.all.empty_reservation(),
        });
        let has_room = frame.of_member.try_grant()
            && frame.of_node.get_or_insert_with(|| self.node.arriving.claim(bytes)).try_grant();
        if has_room {
            frame.memory.set(bytes);
        }
        has_room
    }

    /// Whether the lane is in the middle of a large frame.
    pub(super) fn is_receiving(&self) -> bool {
        self.arriving.is_some()
    }

    /// Whether the lane is not read, because its next frame has no room.
    pub(super) fn waits_for_room(&self) -> bool {
        self.arriving.as_ref().is_some_and(|frame| frame.bytes() == 0)
    }

    /// Notes that a frame has arrived, and takes its room if it had to ask for any.
    pub(super) fn on_arrived(&mut self) -> Option<ArrivingFrame> {
        self.arriving.take()
    }

    /// Counts bytes that were read from the socket.
    #[inline]
    pub(super) fn on_read(&mut self, bytes: usize) {
        self.moved_bytes = self.moved_bytes.saturating_add(bytes);
    }

    /// Whether the lane has moved since this last returned `true`. What arrives does not count while the
    /// socket takes nothing, because a link can fail in one direction.
    pub(super) fn take_has_moved(&mut self) -> bool {
        let is_blocked = self.blocked_since.is_some_and(|since| since.elapsed() >= BLOCKED_AFTER);
        let has_moved = self.moved_bytes >= MOVED_BYTES_MIN && !is_blocked;
        if has_moved || is_blocked {
            self.moved_bytes = 0;
        }
        has_moved
    }

    /// Appends a large frame to the lane's output. It counts for the member until it is sent.
    pub(super) fn queue_large(&mut self, frame: Bytes, out: &mut Chunks) {
        let _reservations = [self.member.reserve_large(frame.len())];
        out.push_shared(Bytes::from_owner(Counted { bytes: frame, _reservations }));
    }

    /// Whether so many small frames wait that bulk must leave the remaining room to the others.
    pub(super) fn is_full_for_small_bulk(&self, out: &Chunks) -> bool {
        // The frames of this round are not in `unsent` yet.
        let own = (out.size() - out.shared_bytes()) as u64;
        let others = self.member.small.used().saturating_sub(self.unsent.bytes());
        own + others >= self.member.small.limit() / 2
    }

    /// Counts what a write to the socket has left.
    pub(super) fn on_written(&mut self, written: Written<'_>) {
        let Written { out, unsent, sent, error } = written;
        let has_moved = sent > 0;
        // A socket with room takes bytes even if none of them arrive.
        if self.blocked_since.is_some() {
            self.moved_bytes = self.moved_bytes.saturating_add(sent);
        }
        self.write_error = error.map(io::Error::to_string);
        self.blocked_since = match unsent > 0 {
            true => self.blocked_since.filter(|_| !has_moved).or_else(|| Some(Instant::now())),
            false => None,
        };
        if unsent > 0 {
            // One buffer would double as it grows, and keep the bytes that have been sent.
            out.split_if_full();
        }
        self.unsent.set(unsent.min(out.size() - out.shared_bytes()) as u64);
        if self.capacity.bytes() != out.capacity() as u64 {
            self.capacity.set(out.capacity() as u64);
            self.keep_bytes = self.node.buffer_bytes();
        }
    }

    /// Whether frames pile up although the socket has taken nothing for this long.
    #[inline]
    pub(super) fn is_stuck(&self, patience: impl FnOnce() -> Duration) -> bool {
        self.blocked_since.is_some_and(|since| {
            self.member.small.used() / STUCK_LIMIT_FACTOR > self.member.small.limit()
                && since.elapsed() >= patience()
        })
    }
}

/// The state of a lane's output after a write to its socket.
pub(super) struct Written<'a> {
    pub(super) out: &'a mut Chunks,
    pub(super) unsent: usize,
    /// The bytes that the socket has taken.
    pub(super) sent: usize,
    pub(super) error: Option<&'a io::Error>,
}

/// Bytes that count towards budgets until their last clone is dropped.
struct Counted<const BUDGETS: usize> {
    bytes: Bytes,
    _reservations: [Reservation; BUDGETS],
}

impl<const BUDGETS: usize> AsRef<[u8]> for Counted<BUDGETS> {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// An encoded frame.
pub(super) enum Encoded<'a> {
    Small(&'a [u8]),
    Large(Bytes),
}

/// Encodes a driver's frames for lanes. A large write is encoded once for all its replicas.
#[derive(Debug, Default)]
pub(super) struct FrameEncoder {
    buffer: Vec<u8>,
    last_large: Option<LargeFrame>,
}

#[derive(Debug)]
struct LargeFrame {
    frame: Frame<Payload>,
    bytes: Bytes,
}

impl FrameEncoder {
    /// Fails if the message is too large for one frame.
    pub(super) fn encode(
        &mut self,
        frame: &Frame<Payload>,
        memory: &LaneMemory,
    ) -> Result<Encoded<'_>, WireError> {
        if let Some(last) = &self.last_large
            && last.frame == *frame
        {
            return Ok(Encoded::Large(last.bytes.clone()));
        }
        self.buffer.clear();
        if let Err(error) = wire::encode(frame, &mut self.buffer) {
            self.buffer = Vec::new();
            return Err(error);
        }
        if self.buffer.len() < LARGE_FRAME_BYTES {
            return Ok(Encoded::Small(&self.buffer));
        }
        let bytes = Bytes::from(std::mem::take(&mut self.buffer).into_boxed_slice());
        let _reservations = [&memory.all, &memory.large].map(|it| reserved(it, bytes.len()));
        let bytes = Bytes::from_owner(Counted { bytes, _reservations });
        self.last_large = Some(LargeFrame { frame: frame.clone(), bytes: bytes.clone() });
        Ok(Encoded::Large(bytes))
    }

    /// Forgets the last large frame, so that its memory is freed once it is sent.
    #[inline]
    pub(super) fn forget(&mut self) {
        if self.last_large.is_some() {
            self.last_large = None;
        }
    }
}

/// The state of flow control that a driver's lanes share.
#[derive(Debug, Default)]
pub(super) struct LaneFlow {
    pub(super) encoder: FrameEncoder,
    /// The IDs of the connections whose next frame waits for memory.
    pub(super) waiting: Vec<u64>,
    /// The large frames that the shard has been given, and may still hold.
    pub(super) handled: Vec<HandledFrame>,
}

/// A large frame that the shard has been given.
#[derive(Debug)]
pub(super) struct HandledFrame {
    pub(super) token: Token,
    pub(super) _room: ArrivingFrame,
}

impl LaneFlow {
    /// When the lanes that wait for memory are tried again.
    pub(super) fn next_deadline(&self, now: Duration) -> Option<Duration> {
        (!self.waiting.is_empty()).then(|| now + RETRY_INTERVAL)
    }
}
