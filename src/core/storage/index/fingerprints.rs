//! Cached fingerprints of the slots' clocks, which anti-entropy compares between replicas every
//! second.
//!
//! The fingerprints are in one array because a comparison needs all of them. Fetching each from its
//! slot would cause thousands of cache misses.
//!
//! Invariant: a returned fingerprint is that of the current clock, provided that the store reports
//! every [change](Fingerprints::changed).

use std::cell::Cell;

use ringdove_protocol::ring::{SLOTS, Slot};

/// The number of slots whose stale bits share one word.
const GROUP: usize = u64::BITS as usize;

/// The fingerprints, by slot number.
pub(in crate::storage) struct Fingerprints {
    known: Box<[Cell<u64>]>,
    /// One bit for each slot whose clock has changed since its fingerprint was computed. The bitmap
    /// is small enough to stay in the CPU cache, so setting a bit costs a write little.
    stale: Box<[Cell<u64>]>,
}

impl Fingerprints {
    /// The fingerprints of empty clocks.
    pub(in crate::storage) fn new() -> Self {
        let zeros = |len: usize| vec![Cell::new(0); len].into_boxed_slice();
        Fingerprints {
            known: zeros(usize::from(SLOTS)),
            stale: zeros(usize::from(SLOTS).div_ceil(GROUP)),
        }
    }

    /// Records that a slot's clock has changed, or will change before the next query.
    pub(in crate::storage) fn changed(&self, slot: Slot) {
        let (group, bit) = stale_bit(slot);
        self.stale[group].set(self.stale[group].get() | bit);
    }

    /// The slots whose clocks have changed, in groups.
    pub(in crate::storage) fn stale(
        &self,
    ) -> impl Iterator<Item = impl Iterator<Item = Slot> + Clone> {
        let groups = self.stale.iter().map(Cell::get).enumerate().filter(|(_, bits)| *bits != 0);
        groups.map(|(group, bits)| {
            let without_lowest = |bits: &u64| Some(bits & (bits - 1)).filter(|rest| *rest != 0);
            let lowest = move |bits: u64| (group * GROUP) as u16 + bits.trailing_zeros() as u16;
            std::iter::successors(Some(bits), without_lowest).map(lowest).filter_map(Slot::new)
        })
    }

    /// Records that a slot was reset. That is the only change that does not grow a clock.
    pub(in crate::storage) fn emptied(&self, slot: Slot) {
        self.known[usize::from(slot.number())].set(0);
    }

    /// Whether the cached fingerprint shows that a slot's clock is not empty. `false` proves
    /// nothing.
    pub(in crate::storage) fn shows_dots(&self, slot: Slot) -> bool {
        self.known[usize::from(slot.number())].get() != 0
    }

    /// The fingerprint of a slot, which is computed if the clock has changed.
    pub(in crate::storage) fn of(&self, slot: Slot, compute: impl FnOnce() -> u64) -> u64 {
        let ((group, bit), known) = (stale_bit(slot), &self.known[usize::from(slot.number())]);
        if self.stale[group].get() & bit != 0 {
            known.set(compute());
            self.stale[group].set(self.stale[group].get() & !bit);
        }
        known.get()
    }
}

fn stale_bit(slot: Slot) -> (usize, u64) {
    let number = usize::from(slot.number());
    (number / GROUP, 1 << (number % GROUP))
}
