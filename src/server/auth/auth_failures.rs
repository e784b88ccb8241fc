//! A rate-limited log of callers that do not have the node's secret.
//!
//! A few failures are normal during a secret rotation, so the first ones from an address are not
//! logged.
//!
//! Invariant: the memory and the log output are bounded, however many callers fail. Nothing is sent
//! to the callers.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The least time between two log lines.
const MIN_LOG_INTERVAL: Duration = Duration::from_secs(60);
/// The number of refused packets and connections from one address before it is logged.
const MIN_FAILURES_TO_LOG: u64 = 20;
/// The most addresses that are counted at a time.
const MAX_TRACKED_ADDRESSES: usize = 64;

/// The authentication failures since the last log line, by address.
#[derive(Debug, Default)]
pub(in crate::server) struct AuthFailureLog(Mutex<FailureCounts>);

#[derive(Debug, Default)]
struct FailureCounts {
    counts: BTreeMap<IpAddr, u64>,
    logged: Option<Instant>,
}

impl AuthFailureLog {
    /// Counts a refused packet or connection from `from`.
    pub(in crate::server) fn record(&self, from: SocketAddr) {
        let sentence =
            self.0.lock().unwrap_or_else(PoisonError::into_inner).record(from.ip(), Instant::now());
        if let Some(sentence) = sentence {
            log::warn!("{sentence}");
        }
    }

    /// Forgets the failures of an address from which a member has connected. A member tries each of
    /// its secrets, so it may have failed before.
    pub(in crate::server) fn reset(&self, from: SocketAddr) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).counts.remove(&from.ip());
    }
}

impl FailureCounts {
    /// Counts a failure, and returns the line to log if one is due.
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
    fn a_persistent_caller_is_logged_once_a_minute_and_a_passing_one_never() {
        let (mut failures, begin) = (FailureCounts::default(), Instant::now());
        let [ours, theirs] = [1, 2].map(|last| IpAddr::from([10, 0, 0, last]));
        let mut lines = Vec::new();
        for second in 0..100 {
            if second < 3 {
                lines.extend(failures.record(ours, begin));
            }
            lines.extend(failures.record(theirs, begin + Duration::from_secs(second)));
        }
        assert_eq!(lines.len(), 2, "{lines:?}");
        assert!(lines[0].starts_with("10.0.0.2 has another secret") && lines[0].contains(" 20 "));
        assert!(lines[1].starts_with("10.0.0.2 has another secret") && lines[1].contains(" 60 "));
        (0..1000).for_each(|n| {
            drop(failures.record(IpAddr::from([10, 1, (n / 250) as u8, (n % 250) as u8]), begin))
        });
        assert!(failures.counts.len() <= MAX_TRACKED_ADDRESSES);
    }
}
