//! Limits the share of a shard's time that slow scripts take.
//!
//! The budget of a request limits one stall. Without this, many requests could follow each other
//! and stall the other keys for as long as they like.

use std::time::Duration;

use super::script::ScriptBudget;

/// A script that takes at most this long is never refused, and does not count.
const SHORT: Duration = Duration::from_millis(2);
/// Slow scripts get one part in this many of the time.
const PARTS: u32 = 4;

/// The time that slow scripts have taken beyond their share.
#[derive(Debug, Default)]
pub struct ScriptShare {
    debt: Duration,
    /// When `debt` was last reduced.
    at: Duration,
}

impl ScriptShare {
    /// How long a script that starts now may take at most, if that is less than its budget.
    pub fn limit(&mut self, now: Duration) -> Option<Duration> {
        self.debt = self.debt.saturating_sub(now.saturating_sub(self.at) / PARTS);
        self.at = now;
        (self.debt > ScriptBudget::FULL.time).then_some(SHORT)
    }

    /// Records how long a script has taken.
    pub fn record(&mut self, took: Duration) {
        self.debt += took.saturating_sub(SHORT);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_scripts_get_a_quarter_of_the_time_and_short_ones_all_of_it() {
        let (mut share, mut now, mut slow) = (ScriptShare::default(), Duration::ZERO, 0);
        while now < Duration::from_secs(40) {
            let took = share.limit(now).unwrap_or(ScriptBudget::FULL.time);
            share.record(took);
            slow += u32::from(took > SHORT);
            now += took;
        }
        assert!((100..=105).contains(&slow), "{slow}");
        let mut share = ScriptShare::default();
        (0..1_000).for_each(|_| share.record(SHORT));
        assert_eq!(share.limit(Duration::ZERO), None);
    }
}
