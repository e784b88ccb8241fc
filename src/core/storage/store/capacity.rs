//! Whether the disk has room for a write, and the space that is kept for deletes and compaction.
//!
//! Not here: measuring the free space (`file_jobs`).

use super::Store;
use crate::storage::Disk;

/// Space that is reserved for deletes and similar records when the disk is full.
const RESERVE_BYTES: u64 = 1 << 20;

impl<D: Disk> Store<D> {
    /// The reason why there is no room for `bytes` more, or `None` if there is room. Data that are
    /// staged anyway wait in memory until there is room.
    pub fn no_room_for(&self, bytes: u64) -> Option<&str> {
        let full =
            || self.segment_error.as_deref().filter(|_| !self.staging.fits(&self.segments, bytes));
        self.append_blocked().or_else(full)
    }

    /// The reason why no new values should be stored although there is room: a disk that is nearly
    /// full needs the rest for deletes, and for emptying old segments.
    pub fn low_space(&self) -> Option<&str> {
        self.low_space.as_deref()
    }

    /// Whether the disk is full or nearly full, although there may be room in existing segments.
    pub(in crate::storage) fn lacks_space(&self) -> bool {
        self.segment_error.is_some() || self.low_space.is_some()
    }

    /// Whether the tail repair must still be done before the first append.
    pub(in crate::storage) fn needs_tail_repair(&self) -> bool {
        self.pending_repair.is_some()
    }

    /// The reason why the last append found no room although its segment exists, if that happened.
    /// The next [`Store::flush`] tries again.
    pub fn append_blocked(&self) -> Option<&str> {
        self.append_blocked.as_deref()
    }

    /// The headroom that a caller must add to the size of a new value when it asks
    /// [`Store::no_room_for`]. It stays free for small records that free much space, such as
    /// deletes and delivered hints.
    pub fn reserve(&self) -> u64 {
        RESERVE_BYTES.min(u64::from(self.segment_bytes) / 8)
    }
}
