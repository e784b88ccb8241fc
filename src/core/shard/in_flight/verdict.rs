//! The outcome of a confirmation: the slots in which the local copy has all that the asked replicas had.
//!
//! Not here: asking the replicas (`confirm`).

use ringdove_protocol::causality::DotSet;
use ringdove_protocol::ring::Slot;

use crate::storage::Batch;

/// What the other replicas have said of some slots. It must be used in the step in which it is
/// complete, because the local copy may be reset later.
#[derive(Debug)]
pub(in crate::shard) struct Verdict {
    /// The wall clock before the replicas were asked. Expiry is judged by this time.
    pub(in crate::shard) began_ms: u64,
    /// The last local batch that was durable at that time.
    pub(in crate::shard) durable: Batch,
    has_failed: bool,
    /// The slots for which too few replicas have answered.
    excluded: Vec<Slot>,
    /// The clocks that differed from the local ones when the confirmation began, or were not durable.
    differing: Vec<(Slot, DotSet)>,
}

impl Verdict {
    /// The verdict before any answer.
    pub(in crate::shard) fn begun_at(began_ms: u64, durable: Batch) -> Self {
        Verdict {
            began_ms,
            durable,
            has_failed: false,
            excluded: Vec::new(),
            differing: Vec::new(),
        }
    }

    /// Records that these slots cannot be confirmed.
    pub(in crate::shard) fn exclude(&mut self, slots: &[Slot]) {
        self.excluded.extend_from_slice(slots);
    }

    /// Records that no slot can be confirmed.
    pub(in crate::shard) fn exclude_all(&mut self) {
        self.has_failed = true;
    }

    /// Records the answer of a replica.
    pub(in crate::shard) fn add_clocks(&mut self, clocks: Vec<(Slot, DotSet)>) {
        self.differing.extend(clocks);
    }

    /// The complete verdict, in which slots can be looked up.
    pub(in crate::shard) fn sorted(mut self) -> Self {
        self.excluded.sort_unstable();
        self.differing.sort_unstable_by_key(|(slot, _)| *slot);
        self
    }

    /// Whether a local copy of a slot with this clock has all that the other replicas had.
    #[inline]
    pub(in crate::shard) fn confirms(&self, slot: Slot, local: &DotSet) -> bool {
        !self.has_failed
            && self.excluded.binary_search(&slot).is_err()
            && self.other_clocks(slot).all(|theirs| theirs.is_within(local))
    }

    /// The clocks of those replicas that had a slot otherwise than the local copy.
    #[inline]
    pub(in crate::shard) fn other_clocks(&self, slot: Slot) -> impl Iterator<Item = &DotSet> {
        let first = self.differing.partition_point(|(other, _)| *other < slot);
        let of_slot = self.differing[first..].iter().take_while(move |(other, _)| *other == slot);
        of_slot.map(|(_, clock)| clock)
    }
}
