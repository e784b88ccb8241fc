//! The limit on hedged reads. Where every read is late, as under overload or with large values, hedges
//! would otherwise double the work.

/// At most one of this many reads is hedged in the long run.
const READS_PER_HEDGE: u32 = 32;
/// The most hedges in a row: all requests of one connection.
const HEDGE_BURST: u32 = 256;

/// Limits the share of the reads that are hedged.
#[derive(Debug, Default)]
pub(super) struct HedgeBudget {
    /// The number of reads that would make up for the hedges so far.
    debt: u32,
}

impl HedgeBudget {
    pub(super) fn on_read(&mut self) {
        self.debt = self.debt.saturating_sub(1);
    }

    pub(super) fn try_spend(&mut self) -> bool {
        let has_room = self.debt + READS_PER_HEDGE <= READS_PER_HEDGE * HEDGE_BURST;
        if has_room {
            self.debt += READS_PER_HEDGE;
        }
        has_room
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_a_burst_few_reads_are_hedged() {
        let mut budget = HedgeBudget::default();
        (0..1_000_000).for_each(|_| budget.on_read());
        assert_eq!((0..1_000).filter(|_| budget.try_spend()).count(), 256);
        let hedged = (0..3_200).filter(|_| {
            budget.on_read();
            budget.try_spend()
        });
        assert_eq!(hedged.count(), 100);
    }
}
