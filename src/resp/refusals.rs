//! Counts the commands of the last hour that were refused as unsupported. Many programs only log such an
//! error, so `doctor` and a metric show them.
//!
//! Invariant: the memory is bounded, whatever names clients send. Not here: which errors count
//! (`commands`).

use std::collections::{BTreeMap, VecDeque};

const MINUTE_MS: u64 = 60_000;
/// For how many minutes a refusal counts.
const MINUTES: u64 = 60;
/// The most commands that are counted by name.
const NAMES_MAX: usize = 64;

/// A kind of command that was refused.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Refusal {
    /// Its name in capitals, with its subcommand or a few words if only some of its uses are refused.
    pub command: String,
    /// What the operator or the program can do instead.
    pub way_out: String,
}

impl Refusal {
    /// The name under which commands are counted that have no valid name, or find no room.
    pub const OTHERS: &str = "(others)";
}

/// The number of refusals in one minute.
#[derive(Debug)]
struct MinuteCount {
    /// Minutes since 1970.
    minute: u64,
    count: u64,
}

/// The refusals of one driver's clients.
#[derive(Debug, Default)]
pub struct RefusalLog {
    /// For each kind, the minutes in which it was refused.
    minutes: BTreeMap<Refusal, VecDeque<MinuteCount>>,
}

impl RefusalLog {
    /// Counts a refusal at this time, in milliseconds since 1970.
    pub fn add(&mut self, mut refusal: Refusal, now_ms: u64) {
        if self.minutes.len() >= NAMES_MAX && !self.minutes.contains_key(&refusal) {
            refusal.command = Refusal::OTHERS.to_owned();
        }
        let minutes = self.minutes.entry(refusal).or_default();
        match minutes.back_mut() {
            Some(MinuteCount { minute, count }) if *minute >= now_ms / MINUTE_MS => *count += 1,
            _ => minutes.push_back(MinuteCount { minute: now_ms / MINUTE_MS, count: 1 }),
        }
    }

    /// Forgets what is older than an hour, and returns the count of each kind.
    pub fn of_last_hour(&mut self, now_ms: u64) -> Vec<(Refusal, u64)> {
        self.minutes.retain(|_, minutes| {
            minutes.retain(|it| it.minute + MINUTES > now_ms / MINUTE_MS);
            !minutes.is_empty()
        });
        let sum = |minutes: &VecDeque<MinuteCount>| minutes.iter().map(|it| it.count).sum();
        self.minutes.iter().map(|(refusal, minutes)| (refusal.clone(), sum(minutes))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(command: impl ToString) -> Refusal {
        Refusal { command: command.to_string(), way_out: String::new() }
    }

    #[test]
    fn a_refusal_counts_for_an_hour() {
        let mut log = RefusalLog::default();
        [0, 1, 30].into_iter().for_each(|minute| log.add(refusal("XADD"), minute * MINUTE_MS));
        assert_eq!(log.of_last_hour(59 * MINUTE_MS), [(refusal("XADD"), 3)]);
        assert_eq!(log.of_last_hour(61 * MINUTE_MS), [(refusal("XADD"), 1)]);
        assert_eq!(log.of_last_hour(90 * MINUTE_MS), []);
    }

    #[test]
    fn names_beyond_the_limit_are_counted_together() {
        let mut log = RefusalLog::default();
        (0..NAMES_MAX + 10).chain([0]).for_each(|number| log.add(refusal(number), 0));
        let counts = BTreeMap::from_iter(log.of_last_hour(0));
        assert_eq!(counts.len(), NAMES_MAX + 1);
        assert_eq!([counts[&refusal(Refusal::OTHERS)], counts[&refusal(0)]], [10, 2]);
    }
}
