//! The fingerprint of each slot's clock, by which replicas compare their copies each second.
//!
//! They lie side by side, because such a comparison needs all of them: to fetch each from its slot would wait for memory
//! thousands of times.
//!
//! Invariant: a fingerprint is that of the present clock, if the store says when a clock [changes](Fingerprints::changed).

use std::cell::Cell;

use crate::ring::{SLOTS, Slot};

/// Slots whose marks share a number.
const GROUP: usize = u64::BITS as usize;

/// The fingerprints, by slot number.
pub(in crate::storage) struct Fingerprints {
    known: Box<[Cell<u64>]>,
    /// A bit for each slot whose clock has changed since its fingerprint was computed. So few bytes that a write finds them
    /// in the processor's cache.
    stale: Box<[Cell<u64>]>,
}

impl Fingerprints {
    /// Those of empty clocks.
    pub(in crate::storage) fn new() -> Self {
        let zeros = |len: usize| vec![Cell::new(0); len].into_boxed_slice();
        Fingerprints {
            known: zeros(usize::from(SLOTS)),
            stale: zeros(usize::from(SLOTS).div_ceil(GROUP)),
        }
    }

    /// A slot's clock has changed, or will before the next question.
    pub(in crate::storage) fn changed(&self, slot: Slot) {
        let (group, bit) = place(slot);
        self.stale[group].set(self.stale[group].get() | bit);
    }

    /// Whether a slot's clock is known not to be empty, without a look at it.
    pub(in crate::storage) fn shows_dots(&self, slot: Slot) -> bool {
        let (group, bit) = place(slot);
        self.stale[group].get() & bit == 0 && self.known[usize::from(slot.number())].get() != 0
    }

    /// The fingerprint of a slot, which is computed if the clock has changed.
    pub(in crate::storage) fn of(&self, slot: Slot, compute: impl FnOnce() -> u64) -> u64 {
        let ((group, bit), known) = (place(slot), &self.known[usize::from(slot.number())]);
        if self.stale[group].get() & bit != 0 {
            known.set(compute());
            self.stale[group].set(self.stale[group].get() & !bit);
        }
        known.get()
    }
}

fn place(slot: Slot) -> (usize, u64) {
    let number = usize::from(slot.number());
    (number / GROUP, 1 << (number % GROUP))
}
