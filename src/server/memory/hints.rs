//! Divides the memory for hints among the shards of a node.
//!
//! Kept hints may take three quarters of it, whichever shard has them, because one collection can be
//! larger than a shard's part. Optional ones stop at half of a shard's part. The last quarter is for
//! deliveries. A value may be larger than a shard's part of that, so the shards take turns at large hints.
//!
//! Not here: counting the hints, and declining them (`shard::hints`).

use std::sync::Arc;

use ringdove_core::shard::{HintLimits, HintMemory, Shard};

use super::{Budget, MemoryPart, NodeMemory, Reservation};

/// What the shards of a node share.
#[derive(Debug)]
pub(super) struct HintBudgets {
    kept: Arc<Budget>,
    /// Has room for one reservation, whose holder may deliver large hints.
    turn: Arc<Budget>,
}

impl HintBudgets {
    pub(super) fn new(limit: u64) -> Self {
        HintBudgets { kept: Budget::new(limit / 4 * 3), turn: Budget::new(1) }
    }
}

/// One shard's use of the memory for hints.
#[derive(Debug)]
pub(in crate::server) struct HintShare {
    per_shard: u64,
    all: Reservation,
    kept: Reservation,
    turn: Option<Reservation>,
}

impl HintShare {
    pub(in crate::server) fn of(memory: &NodeMemory) -> Self {
        HintShare {
            per_shard: memory.per_shard(MemoryPart::Hints),
            all: memory.of(MemoryPart::Hints).empty_reservation(),
            kept: memory.hints.kept.empty_reservation(),
            turn: None,
        }
    }

    /// Reports what a shard's hints take, and tells the shard what the others have left.
    pub(in crate::server) fn update(&mut self, memory: &NodeMemory, shard: &mut Shard) {
        shard.set_hint_limits(self.limits(&memory.hints, shard.hint_memory()));
    }

    fn limits(&mut self, budgets: &HintBudgets, used: HintMemory) -> HintLimits {
        self.all.set(used.kept + used.in_flight);
        self.kept.set(used.kept);
        self.turn = match used.delivers_large {
            true => self.turn.take().or_else(|| budgets.turn.try_reserve(1)),
            false => None,
        };
        HintLimits {
            kept: used.kept + budgets.kept.limit().saturating_sub(budgets.kept.used()),
            optional: self.per_shard / 2,
            in_flight: self.per_shard / 4,
            may_deliver_large: self.turn.is_some(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn share(budgets: &HintBudgets) -> HintShare {
        let all = Budget::new(4_000).empty_reservation();
        HintShare { per_shard: 1_000, all, kept: budgets.kept.empty_reservation(), turn: None }
    }

    #[test]
    fn a_shard_may_keep_what_the_others_have_left() {
        let budgets = HintBudgets::new(4_000);
        let [mut one, mut other] = [share(&budgets), share(&budgets)];
        let keeps = |kept| HintMemory { kept, ..HintMemory::default() };
        assert_eq!(one.limits(&budgets, keeps(2_000)).kept, 3_000);
        assert_eq!(other.limits(&budgets, keeps(100)).kept, 1_000);
        // A process with a higher limit may have stored more.
        assert_eq!(one.limits(&budgets, keeps(9_000)).kept, 9_000);
        assert_eq!(other.limits(&budgets, keeps(100)).kept, 100);
    }

    #[test]
    fn one_shard_at_a_time_delivers_large_hints() {
        let budgets = HintBudgets::new(4_000);
        let [mut one, mut other] = [share(&budgets), share(&budgets)];
        let large = HintMemory { delivers_large: true, ..HintMemory::default() };
        assert!(one.limits(&budgets, large).may_deliver_large);
        assert!(!other.limits(&budgets, large).may_deliver_large);
        assert!(one.limits(&budgets, large).may_deliver_large);
        assert!(!one.limits(&budgets, HintMemory::default()).may_deliver_large);
        assert!(other.limits(&budgets, large).may_deliver_large);
    }
}
