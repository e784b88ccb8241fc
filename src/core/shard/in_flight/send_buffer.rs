//! Encoded frames that wait to be sent.
//!
//! The fast path sends through this buffer. It builds no message, and encodes a write once for all
//! replicas.
//!
//! Invariant: each frame is complete and has its checksum. Not here: the frames of the slow path,
//! which are [`Effect`](crate::shard::Effect)s.

use std::ops::Range;

use ringdove_protocol::ring::MemberNumber;
use ringdove_protocol::wire::{self, Header};

use crate::shard::event::Origin;

/// The receiver of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum To {
    /// A client of this node.
    Client(Origin),
    /// A member's shard.
    Member(MemberNumber),
}

/// A frame for one receiver.
#[derive(Debug)]
struct QueuedFrame {
    to: To,
    /// The frame's range in the buffer.
    frame: Range<usize>,
    /// How many effects of the same step come before the frame. This keeps the order between the
    /// two paths.
    after: usize,
}

/// The frames that one step of a shard has encoded.
#[derive(Debug, Default)]
pub struct SendBuffer {
    bytes: Vec<u8>,
    frames: Vec<QueuedFrame>,
}

impl SendBuffer {
    /// The bytes of the frames.
    #[inline]
    pub fn size(&self) -> usize {
        self.bytes.len()
    }

    /// Whether no frame waits to be sent.
    pub fn is_empty(&self) -> bool {
        self.frames.is_empty()
    }

    /// Iterates over the frames in order. Each comes with its receiver, its bytes, and the number
    /// of the step's effects that come before it.
    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = (To, &[u8], usize)> {
        self.frames
            .iter()
            .map(|queued| (queued.to, &self.bytes[queued.frame.clone()], queued.after))
    }

    /// Removes all frames, and keeps their memory for reuse.
    #[inline]
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.frames.clear();
    }

    /// Encodes a frame, and returns its range in the buffer. Returns `None`, and leaves the buffer
    /// unchanged, if `put_body` gives up or the frame is too large.
    pub(in crate::shard) fn write(
        &mut self,
        header: Header,
        put_body: impl FnOnce(&mut Vec<u8>) -> Option<()>,
    ) -> Option<Range<usize>> {
        let start = self.bytes.len();
        let mut whole = None;
        let sealed = wire::seal(header, &mut self.bytes, |out| whole = put_body(out));
        if sealed.is_err() || whole.is_none() {
            self.bytes.truncate(start);
            return None;
        }
        Some(start..self.bytes.len())
    }

    /// The bytes of a frame.
    #[inline]
    pub(in crate::shard) fn bytes(&self, frame: &Range<usize>) -> &[u8] {
        &self.bytes[frame.clone()]
    }

    /// Queues an encoded frame for a receiver.
    #[inline]
    pub(in crate::shard) fn send(&mut self, to: To, frame: Range<usize>, after: usize) {
        self.frames.push(QueuedFrame { to, frame, after });
    }
}
