//! Encoded replies in several buffers. Copying a reply of many megabytes, or growing one buffer to
//! that size, would hold up the other connections.
//!
//! Invariant: the first buffer only grows until it is removed, so an offset into it stays valid.

use std::collections::VecDeque;

use bytes::Bytes;

/// The size at which [`Chunks::split_if_full`] begins another buffer.
pub(super) const CHUNK_BYTES: usize = 256 << 10;

/// A sequence of bytes, to which others can be appended without being copied.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Chunks {
    /// The buffers before `last`. None is empty or has spare capacity.
    closed: VecDeque<Buffer>,
    /// Their length.
    closed_bytes: usize,
    /// The part of `closed_bytes` that is in shared buffers.
    shared_bytes: usize,
    last: Vec<u8>,
}

/// A buffer that no longer grows.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Buffer {
    bytes: Bytes,
    /// Whether other connections refer to the same memory.
    is_shared: bool,
}

impl Chunks {
    /// The buffer to which bytes are appended.
    #[inline]
    pub fn last(&mut self) -> &mut Vec<u8> {
        &mut self.last
    }

    /// The number of bytes.
    #[inline]
    pub fn size(&self) -> usize {
        self.closed_bytes + self.last.len()
    }

    /// The memory of the buffers that are not shared, in bytes.
    #[inline]
    pub fn capacity(&self) -> usize {
        self.closed_bytes - self.shared_bytes + self.last.capacity()
    }

    /// The bytes of the buffers that are shared with other connections.
    #[inline]
    pub fn shared_bytes(&self) -> usize {
        self.shared_bytes
    }

    /// Appends bytes that other connections send too. The caller accounts for their memory.
    pub fn push_shared(&mut self, bytes: Bytes) {
        if !bytes.is_empty() {
            self.split();
            self.closed_bytes += bytes.len();
            self.shared_bytes += bytes.len();
            self.closed.push_back(Buffer { bytes, is_shared: true });
        }
    }

    /// Appends a large value as a buffer of its own, without copying it.
    pub(super) fn push_value(&mut self, bytes: Bytes) {
        self.split();
        self.closed_bytes += bytes.len();
        self.closed.push_back(Buffer { bytes, is_shared: false });
    }

    /// Whether there is more than one buffer.
    #[inline]
    pub fn is_split(&self) -> bool {
        self.closed_bytes > 0
    }

    /// The bytes of the first buffer.
    #[inline]
    pub fn first(&self) -> &[u8] {
        self.closed.front().map_or(&self.last[..], |it| &it.bytes[..])
    }

    /// Removes the first buffer, unless it is the only one.
    pub fn remove_first(&mut self) {
        let Some(Buffer { bytes, is_shared }) = self.closed.pop_front() else { return };
        self.closed_bytes -= bytes.len();
        self.shared_bytes -= if is_shared { bytes.len() } else { 0 };
    }

    /// The buffers in order.
    pub(super) fn buffers(&self) -> impl Iterator<Item = &[u8]> {
        self.closed.iter().map(|it| &it.bytes[..]).chain([&self.last[..]])
    }

    /// Begins another buffer if the last one is large.
    #[inline]
    pub fn split_if_full(&mut self) {
        if self.last.len() >= CHUNK_BYTES {
            self.split();
        }
    }

    fn split(&mut self) {
        let mut last = std::mem::take(&mut self.last);
        if !last.is_empty() {
            last.shrink_to_fit();
            self.closed_bytes += last.len();
            self.closed.push_back(Buffer { bytes: last.into(), is_shared: false });
        }
    }

    /// Appends the bytes of `other`, and takes its buffers if it has several. A single one is
    /// copied, so that small replies share a write to the socket.
    #[inline]
    pub(super) fn append(&mut self, other: &mut Chunks) {
        if !other.is_split() {
            return self.last.extend_from_slice(&other.last);
        }
        self.split();
        self.closed.append(&mut other.closed);
        self.closed_bytes += std::mem::take(&mut other.closed_bytes);
        self.shared_bytes += std::mem::take(&mut other.shared_bytes);
        self.last = std::mem::take(&mut other.last);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reply::{Reply, Version};

    #[test]
    fn a_long_reply_reaches_the_output_in_order_and_without_a_copy() {
        let mut members = Chunks::default();
        for number in 0..100_000 {
            Reply::Number(number).encode(Version::Two, members.last());
            members.split_if_full();
        }
        let addresses = Vec::from_iter(members.buffers().map(<[u8]>::as_ptr));
        assert_eq!(addresses.len(), 4);
        let listed = Reply::Encoded(b'*', 100_000, Box::new(members));
        let mut out = Chunks::default();
        Reply::Array(vec![Reply::OK, listed]).move_to(Version::Two, &mut out);
        assert!(out.buffers().skip(1).map(<[u8]>::as_ptr).eq(addresses));

        let numbers = String::from_iter((0..100_000).map(|number| format!(":{number}\r\n")));
        let expected = format!("*2\r\n+OK\r\n*100000\r\n{numbers}");
        assert_eq!(out.size(), expected.len());
        let mut sent = Vec::new();
        while out.is_split() {
            sent.extend_from_slice(out.first());
            out.remove_first();
        }
        sent.extend_from_slice(out.first());
        assert!(sent == expected.as_bytes());
    }
}
