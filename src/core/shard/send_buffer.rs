//! Frames that a shard has written as bytes, ready to be sent.
//!
//! Usual requests are answered this way: no message is built, and a write is encoded once for all replicas.
//!
//! Invariant: each frame is whole and has its checksum. Not here: all other frames, which are
//! [`Effect`](super::Effect)s.

use std::ops::Range;

use super::event::Origin;
use crate::ring::MemberNumber;
use crate::wire::{self, Header};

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
    /// Its bytes among all.
    frame: Range<usize>,
    /// How many effects of the same step come before it.
    after: usize,
}

/// The frames of a step.
#[derive(Debug, Default)]
pub struct SendBuffer {
    bytes: Vec<u8>,
    frames: Vec<QueuedFrame>,
}

impl SendBuffer {
    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.frames.is_empty()
    }

    /// The frames in order: the receiver, the bytes, and how many effects of the step come before.
    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = (To, &[u8], usize)> {
        self.frames.iter().map(|post| (post.to, &self.bytes[post.frame.clone()], post.after))
    }

    /// Forgets all frames. Their memory is used again.
    #[inline]
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.frames.clear();
    }

    /// Writes a frame, and returns where it lies. `None` if `put_body` gives up, or if it is too large.
    pub(super) fn write(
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
    pub(super) fn bytes(&self, frame: &Range<usize>) -> &[u8] {
        &self.bytes[frame.clone()]
    }

    /// Has a frame sent.
    #[inline]
    pub(super) fn send(&mut self, to: To, frame: Range<usize>, after: usize) {
        self.frames.push(QueuedFrame { to, frame, after });
    }
}
