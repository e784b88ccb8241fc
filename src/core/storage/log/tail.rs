//! A cache of the end of the log, from which recently written values are read.
//!
//! Invariant: the cache has the bytes that were written, so it says nothing about what the disk
//! holds now. Only fast-path reads use it. All other reads, including the scrubber's, go to the
//! disk. Not here: data that are not appended yet (`staging`).

use std::collections::VecDeque;
use std::ops::Range;

use crate::storage::ValuePointer;

/// The buffer grows with the log up to this size, and then gets its full capacity at once.
const GROWN_BYTES_MAX: usize = 1 << 20;

/// The last batches of the log, in a ring buffer.
#[derive(Debug, Default)]
pub(in crate::storage) struct TailCache {
    ring: Vec<u8>,
    /// The position in the ring buffer for the next batch.
    next: usize,
    /// The extents of bytes that are contiguous both in the log and in the ring buffer, oldest
    /// first. Adjacent batches are merged, so there are few extents however small the batches are.
    extents: VecDeque<CachedExtent>,
    /// The capacity in bytes. It is 0 unless the store is configured otherwise.
    most: usize,
}

#[derive(Debug)]
struct CachedExtent {
    segment: u32,
    offset: u32,
    at: usize,
    len: usize,
}

impl CachedExtent {
    /// The position after the extent: its segment, its offset, and its position in the ring buffer.
    fn end(&self) -> (u32, u32, usize) {
        (self.segment, self.offset + self.len as u32, self.at + self.len)
    }
}

impl TailCache {
    /// Empties the cache and sets its capacity in bytes.
    pub(in crate::storage) fn keep(&mut self, most: usize) {
        *self = TailCache { most, ..TailCache::default() };
    }

    /// The capacity in bytes, if one was set.
    pub(in crate::storage) fn capacity(&self) -> Option<usize> {
        (self.most > 0).then_some(self.most)
    }

    /// The memory that has been written to.
    pub(in crate::storage) fn memory(&self) -> u64 {
        self.ring.len() as u64
    }

    /// Caches a batch that was appended at this position.
    pub(in crate::storage) fn push(&mut self, segment: u32, offset: u32, batch: &[u8]) {
        let len = batch.len();
        if len > self.most {
            return;
        }
        // A batch never wraps around, so that every value is one contiguous slice.
        if self.next + len > self.most {
            self.forget(self.next..self.most);
            self.next = 0;
        }
        let (from, to) = (self.next, self.next + len);
        self.forget(from..to);
        let (over, beyond) = batch.split_at(self.ring.len().min(to) - from);
        self.ring[from..from + over.len()].copy_from_slice(over);
        // Doubling a large buffer would copy it while requests wait. Pages that have not been
        // written yet take no memory.
        if to > GROWN_BYTES_MAX {
            self.ring.reserve_exact(self.most - self.ring.len());
        }
        self.ring.extend_from_slice(beyond);
        self.next = to;
        match self.extents.back_mut() {
            Some(last) if last.end() == (segment, offset, from) => last.len += len,
            _ => self.extents.push_back(CachedExtent { segment, offset, at: from, len }),
        }
    }

    /// Evicts the bytes in this part of the ring buffer, which are the oldest.
    fn forget(&mut self, part: Range<usize>) {
        while let Some(oldest) = self.extents.front_mut().filter(|extent| part.contains(&extent.at))
        {
            let gone = part.end - oldest.at;
            if gone >= oldest.len {
                self.extents.pop_front();
            } else {
                oldest.offset += gone as u32;
                (oldest.at, oldest.len) = (part.end, oldest.len - gone);
            }
        }
    }

    /// The bytes of a value, if they are cached.
    #[inline]
    pub(in crate::storage) fn bytes_at(&self, pointer: ValuePointer) -> Option<&[u8]> {
        let before =
            |kept: &CachedExtent| (kept.segment, kept.offset) <= (pointer.segment, pointer.offset);
        let after = self.extents.partition_point(before);
        let kept = self.extents.get(after.checked_sub(1)?);
        let kept = kept.filter(|kept| kept.segment == pointer.segment)?;
        let (from, len) = ((pointer.offset - kept.offset) as usize, pointer.len as usize);
        self.ring[kept.at..kept.at + kept.len].get(from..from + len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_has_what_was_written_last_and_nothing_else() {
        let mut tail = TailCache::default();
        tail.keep(1000);
        let mut log: Vec<u8> = Vec::new();
        for number in 0..400_u32 {
            let batch = vec![number as u8; (number as usize * 37) % 300 + 1];
            let offset = log.len() as u32;
            tail.push(1, offset, &batch);
            log.extend_from_slice(&batch);
            let here = ValuePointer { segment: 1, offset, len: batch.len() as u32 };
            assert_eq!(tail.bytes_at(here), Some(&batch[..]));
            for offset in (0..log.len() as u32).step_by(13) {
                let pointer = ValuePointer { segment: 1, offset, len: 1 };
                let found = tail.bytes_at(pointer);
                assert!(found.is_none_or(|found| found == &log[offset as usize..][..1]));
                assert_eq!(tail.bytes_at(ValuePointer { segment: 2, ..pointer }), None);
            }
            let early =
                ValuePointer { segment: 1, offset: log.len().saturating_sub(700) as u32, len: 1 };
            assert!(tail.bytes_at(early).is_some(), "less than one batch of the ring is unused");
            assert!(tail.ring.len() <= 1000 && tail.extents.len() <= 2);
        }
        tail.push(1, log.len() as u32, &[7; 1001]);
        assert_eq!(
            tail.bytes_at(ValuePointer { segment: 1, offset: log.len() as u32, len: 1 }),
            None
        );
    }
}
