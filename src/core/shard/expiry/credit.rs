//! Lets removal keep up with the writes that cause it.
//!
//! Removal is paced, so that a mass expiry hardly delays clients. But under a steady load that pace
//! may be lower than the rate at which keys expire, and the backlog would grow for ever. So each
//! deadline or version that a write adds earns one removal beyond the pace. Those removals take their share of the
//! shard's time, which slows the writers down if it must.

/// The most credit that is kept, and so the most removals that begin at once.
const CREDIT_MAX: u64 = 8_192;

/// The removals that writes have earned.
#[derive(Debug, Default)]
pub(in crate::shard) struct Credit {
    /// How many of the deadlines that were added no longer earn anything.
    used: u64,
}

impl Credit {
    /// How many removals may begin, if this many deadlines have been added in all.
    pub(in crate::shard) fn available(&self, added: u64) -> usize {
        (added - self.used).min(CREDIT_MAX) as usize
    }

    /// Pays for as many of `removals` as possible, and returns how many are left to the pace.
    pub(in crate::shard) fn spend(&mut self, added: u64, removals: usize) -> usize {
        let available = self.available(added);
        let paid = removals.min(available);
        self.used = added - (available - paid) as u64;
        removals - paid
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_deadline_pays_for_one_removal_and_old_ones_for_few() {
        let mut credit = Credit::default();
        assert_eq!(credit.spend(10, 4), 0);
        assert_eq!(credit.spend(12, 9), 1);
        assert_eq!(credit.available(12), 0);
        assert_eq!(credit.spend(1_000_000, 10_000), 10_000 - CREDIT_MAX as usize);
        assert_eq!(credit.available(1_000_003), 3);
    }
}
