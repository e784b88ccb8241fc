//! Room on the disk, and what is kept free for deletes and compaction.
//!
//! Not here: finding out how much is free (`changes`).

use super::Store;
use crate::storage::Disk;

/// Space that is reserved for deletes and similar records when the disk is full.
const RESERVE_BYTES: u64 = 1 << 20;

impl<D: Disk> Store<D> {
    /// The reason why there is no room for `bytes` more, if that is so. Data that are staged all the same wait until
    /// there is room.
    pub fn no_room_for(&self, bytes: u64) -> Option<&str> {
        let full =
            || self.segment_error.as_deref().filter(|_| !self.staging.fits(&self.segments, bytes));
        self.append_blocked().or_else(full)
    }

    /// The reason why no new values should be stored although there is room: a disk that is nearly full needs the rest for
    /// deletes, and for emptying old segments.
    pub fn low_space(&self) -> Option<&str> {
        self.low_space.as_deref()
    }

    /// Whether the disk is full or nearly full, although there may be room in existing segments.
    pub(in crate::storage) fn lacks_space(&self) -> bool {
        self.segment_error.is_some() || self.low_space.is_some()
    }

    /// Whether repairs must be done before the first append.
    pub(in crate::storage) fn needs_tail_repair(&self) -> bool {
        self.pending_repair.is_some()
    }

    /// The reason why the last append found no room although its segment exists, if that is so. The next
    /// [`Store::flush`] tries it again.
    pub fn append_blocked(&self) -> Option<&str> {
        self.append_blocked.as_deref()
    }

    /// The additional bytes for which a caller that stores new values must ask [`Store::full`]. They stay free for
    /// small records that free much space: deletes, delivered hints.
    pub fn reserve(&self) -> u64 {
        RESERVE_BYTES.min(u64::from(self.segment_bytes) / 8)
    }
}
