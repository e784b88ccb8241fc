//! How many bytes of the log count, and how many no longer do.
//!
//! Invariant: every byte that stops counting is dead in the segment where it lies, until that segment is removed. So a
//! compaction that meets no new writes comes to an end. The sizes are estimates, a few per cent off. Not here: what follows from them (`compact`).

use crate::key::DEFAULT_FRONT;
use crate::storage::ValuePointer;
use crate::storage::log::removed::Removed;

/// The bytes of a record with a key, besides the key and the values, ...
const HEAD: u64 = 32;
/// ... and of one in the short form.
const SHORT_HEAD: u64 = 4;
/// The bytes that a value takes besides its own.
const VALUE: u64 = 11;

/// About how many bytes a record with a key of this length has, without values.
pub(in crate::storage) fn head(key: usize) -> u64 {
    HEAD + key as u64
}

/// The same for the usual record of this key.
pub(in crate::storage) fn short_head(key: &[u8]) -> u64 {
    SHORT_HEAD + key.strip_prefix(DEFAULT_FRONT).unwrap_or(key).len() as u64
}

/// About how many bytes a value takes in a record.
pub(in crate::storage) fn value(place: ValuePointer) -> u64 {
    VALUE + u64::from(place.len)
}

/// The bytes of a log.
#[derive(Debug, Default)]
pub(in crate::storage) struct SpaceUsage {
    live: u64,
    /// Ascending by segment.
    unused: Vec<Unused>,
    all_dead: u64,
}

/// The bytes of a segment that have no live value.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::storage) struct Unused {
    segment: u32,
    /// Those that nothing refers to.
    pub(in crate::storage) dead: u64,
    /// Those of records that remove a key or a hint. They are needed while an older segment exists.
    pub(in crate::storage) cancelling: u64,
}

impl SpaceUsage {
    /// The bytes that something refers to.
    pub(in crate::storage) fn live(&self) -> u64 {
        self.live
    }

    /// All others.
    pub(in crate::storage) fn dead(&self) -> u64 {
        self.all_dead
    }

    /// Those of one segment.
    pub(in crate::storage) fn unused_in(&self, segment: u32) -> Unused {
        self.find(segment).map(|at| self.unused[at]).unwrap_or_default()
    }

    /// Bytes were written that count.
    pub(in crate::storage) fn add(&mut self, bytes: u64) {
        self.live += bytes;
    }

    /// Bytes in this segment count no longer.
    pub(in crate::storage) fn drop(&mut self, segment: u32, bytes: u64) {
        self.live -= bytes;
        self.waste(segment, bytes);
    }

    /// Bytes were written that the next checkpoint replaces, or that nothing refers to.
    pub(in crate::storage) fn waste(&mut self, segment: u32, bytes: u64) {
        self.of(segment).dead += bytes;
        self.all_dead += bytes;
    }

    /// A record of so many bytes, live or dead, removes a key or a hint.
    pub(in crate::storage) fn cancels(&mut self, segment: u32, bytes: u64) {
        self.of(segment).cancelling += bytes;
    }

    /// Forgets the segments that are gone, and the checkpoint, which counts as segment 0.
    pub(in crate::storage) fn removed(&mut self, removed: &Removed) {
        self.unused.retain(|one| one.segment > 0 && !removed.contains(one.segment));
        self.all_dead = self.unused.iter().map(|one| one.dead).sum();
    }

    fn find(&self, segment: u32) -> Result<usize, usize> {
        self.unused.binary_search_by_key(&segment, |one| one.segment)
    }

    fn of(&mut self, segment: u32) -> &mut Unused {
        let at = self.find(segment).unwrap_or_else(|at| {
            self.unused.insert(at, Unused { segment, ..Unused::default() });
            at
        });
        &mut self.unused[at]
    }
}
