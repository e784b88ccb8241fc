//! Callers that do not have the node's secret: counted, and named in the log once in a while.
//!
//! A few are normal while the secret of a cluster changes, so the first ones of an address are not worth a line.
//!
//! Invariant: however many there are, the memory and the log that they take are bounded. Nothing is told to the callers.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The least time between two lines of the log.
const MIN_LOG_INTERVAL: Duration = Duration::from_secs(60);
/// The packets and connections of an address before it is named.
const MIN_FAILURES_TO_LOG: u64 = 20;
/// The addresses that are counted at a time.
const MAX_TRACKED_ADDRESSES: usize = 64;

/// The callers since the last line of the log.
#[derive(Debug, Default)]
pub(in crate::server) struct AuthFailureLog(Mutex<FailureCounts>);

#[derive(Debug, Default)]
struct FailureCounts {
    counts: BTreeMap<IpAddr, u64>,
    logged: Option<Instant>,
}

impl AuthFailureLog {
    /// One more packet or connection came from there.
    pub(in crate::server) fn record(&self, from: SocketAddr) {
        let sentence =
            self.0.lock().unwrap_or_else(PoisonError::into_inner).record(from.ip(), Instant::now());
        if let Some(sentence) = sentence {
            log::warn!("{sentence}");
        }
    }

    /// A member came from there: it tries each of its secrets, so it may have failed before.
    pub(in crate::server) fn reset(&self, from: SocketAddr) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).counts.remove(&from.ip());
    }
}

impl FailureCounts {
    /// What to log, if it is time for that.
    fn record(&mut self, from: IpAddr, now: Instant) -> Option<String> {
        if self.counts.len() >= MAX_TRACKED_ADDRESSES && !self.counts.contains_key(&from) {
            return None;
        }
        let count = self.counts.entry(from).or_default();
        *count += 1;
        let is_early = self.logged.is_some_and(|last| now < last + MIN_LOG_INTERVAL);
        if *count < MIN_FAILURES_TO_LOG || is_early {
            return None;
        }
        let sentence = format!(
            "{from} has another secret than this node, or none: {count} packets and connections were refused. If a node of this \
             cluster runs there, start it with the same --secret-file"
        );
        self.counts.clear();
        self.logged = Some(now);
        Some(sentence)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_persistent_stranger_is_named_once_a_minute_and_a_passing_one_never() {
        let (mut heard, begin) = (FailureCounts::default(), Instant::now());
        let [ours, theirs] = [1, 2].map(|last| IpAddr::from([10, 0, 0, last]));
        let mut said = Vec::new();
        for second in 0..100 {
            if second < 3 {
                said.extend(heard.record(ours, begin));
            }
            said.extend(heard.record(theirs, begin + Duration::from_secs(second)));
        }
        assert_eq!(said.len(), 2, "{said:?}");
        assert!(said[0].starts_with("10.0.0.2 has another secret") && said[0].contains(" 20 "));
        assert!(said[1].starts_with("10.0.0.2 has another secret") && said[1].contains(" 60 "));
        (0..1000).for_each(|n| {
            drop(heard.record(IpAddr::from([10, 1, (n / 250) as u8, (n % 250) as u8]), begin))
        });
        assert!(heard.counts.len() <= MAX_TRACKED_ADDRESSES);
    }
}
