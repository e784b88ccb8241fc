//! How many bytes of the log count, and how many no longer do.
//!
//! Invariant: every byte that stops counting is dead in the segment where it lies, until that segment is removed. So a
//! compaction that meets no new writes comes to an end. The sizes are estimates, a few per cent off. Not here: what follows from them (`compact`).

use std::collections::VecDeque;

use crate::storage::Place;

/// The bytes of a record with a key, besides the key and the values.
const HEAD: u64 = 24;
/// The bytes that a value takes besides its own.
const VALUE: u64 = 16;

/// About how many bytes a record with a key of this length has, without values.
pub(in crate::storage) fn head(key: usize) -> u64 {
    HEAD + key as u64
}

/// About how many bytes a value takes in a record.
pub(in crate::storage) fn value(place: Place) -> u64 {
    VALUE + u64::from(place.len)
}

/// The bytes of a log.
#[derive(Debug, Default)]
pub(in crate::storage) struct Worth {
    live: u64,
    /// By segment, from `first` on.
    dead: VecDeque<u64>,
    first: u32,
    all_dead: u64,
}

impl Worth {
    /// The bytes that something refers to.
    pub(in crate::storage) fn live(&self) -> u64 {
        self.live
    }

    /// All others.
    pub(in crate::storage) fn dead(&self) -> u64 {
        self.all_dead
    }

    /// The dead bytes of one segment.
    pub(in crate::storage) fn dead_in(&self, segment: u32) -> u64 {
        let place = segment.checked_sub(self.first);
        place.and_then(|place| self.dead.get(place as usize)).copied().unwrap_or(0)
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
        if self.dead.is_empty() {
            self.first = segment;
        }
        while segment < self.first {
            self.dead.push_front(0);
            self.first -= 1;
        }
        let place = (segment - self.first) as usize;
        if place >= self.dead.len() {
            self.dead.resize(place + 1, 0);
        }
        self.dead[place] += bytes;
        self.all_dead += bytes;
    }

    /// The segments up to this one are gone.
    pub(in crate::storage) fn removed(&mut self, through: u32) {
        let count = (through + 1).saturating_sub(self.first) as usize;
        let gone = self.dead.drain(..count.min(self.dead.len()));
        self.all_dead -= gone.sum::<u64>();
        self.first = self.first.max(through + 1);
    }
}
