//! What the clients of a run do.

use std::time::Duration;

use ringdove_protocol::wire::Level;

use super::Profile;
use crate::random::SimRng;

/// What the clients do.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Workload {
    /// Slots that the keys lie in.
    pub(crate) slots: usize,
    /// The number of keys in each slot.
    pub(crate) keys_per_slot: usize,
    /// How many clients.
    pub(crate) sessions: usize,
    /// The total number of operations of all clients.
    pub(crate) ops: usize,
    /// The mean think time of a client between two operations.
    pub(crate) think: Duration,
    /// The weights of: get, put with a context, blind put, overwrite, delete with a context, and
    /// delete without one.
    pub(crate) kinds: [f64; 6],
    /// The levels to choose from.
    pub(crate) levels: Vec<Level>,
    /// How likely a write is strict.
    pub(crate) strict: f64,
    /// How likely an older context is sent instead of the last one.
    pub(crate) stale: f64,
    /// How likely another session's context is sent.
    pub(crate) borrowed: f64,
    /// How likely a client stays with its node.
    pub(crate) sticky: f64,
    /// How likely a write with an unknown outcome is retried under its operation ID.
    pub(crate) retry: f64,
    /// The fraction of clients that read with a floor.
    pub(crate) floors: f64,
    /// How likely a put has a TTL. If this is above 0, the nodes' clocks are skewed, too.
    pub(crate) ttls: f64,
    /// How likely an operation changes a key's TTL instead.
    pub(crate) renewals: f64,
    /// How likely an operation is local.
    pub(crate) local: f64,
    /// How likely an operation is available.
    pub(crate) available: f64,
    /// How likely an operation leaves its level and its options to the bucket's policy.
    pub(crate) by_policy: f64,
    /// The longest value.
    pub(crate) value_len: usize,
    /// The least and greatest request timeout, in milliseconds.
    pub(crate) timeout_ms: (u64, u64),
}

impl Workload {
    /// Adds renewals to most runs with TTLs. The profile `renewals` mostly uses strict quorums,
    /// because the promises are strongest there.
    pub(super) fn add_renewals(&mut self, rng: &mut SimRng, profile: Profile) {
        if profile == Profile::Renewals {
            (self.ttls, self.renewals, self.strict) = (0.8, rng.pick(&[0.3, 0.6]), 1.0);
            self.levels = vec![Level::One, Level::Quorum, Level::Quorum];
            (self.slots, self.ops) = (1, 2 * self.ops);
        } else if self.ttls > 0.0 {
            self.renewals = rng.pick(&[0.0, 0.15, 0.4, 0.4]);
        }
    }

    pub(super) fn draw(rng: &mut SimRng, floors: &mut SimRng, profile: Profile) -> Workload {
        let mut kinds = [3.0, 3.0, 1.0, 1.0, 1.0, 0.1];
        for weight in &mut kinds {
            *weight *= rng.pick(&[0.2, 1.0, 1.0, 3.0]);
        }
        let levels = match rng.index(4) {
            0 => vec![Level::Quorum],
            1 => vec![Level::One, Level::Quorum],
            2 => vec![Level::One],
            _ => vec![Level::One, Level::Quorum, Level::Quorum, Level::All, Level::Count(2)],
        };
        Workload {
            slots: rng.pick(&[1, 1, 2, 4]),
            keys_per_slot: rng.pick(&[1, 2, 3]),
            sessions: rng.pick(&[1, 2, 3, 5]),
            ops: rng.range(20, 120) as usize,
            think: rng.micros(2_000, 150_000),
            kinds,
            levels,
            strict: rng.pick(&[0.0, 0.5, 1.0]),
            stale: rng.pick(&[0.0, 0.1, 0.4]),
            borrowed: rng.pick(&[0.0, 0.1]),
            sticky: rng.pick(&[0.0, 0.8, 1.0]),
            retry: rng.pick(&[0.0, 0.0, 0.5]),
            floors: floors.pick(&[0.0, 0.0, 0.4, 1.0]),
            ttls: 0.0,
            renewals: 0.0,
            local: 0.0,
            available: 0.0,
            by_policy: 0.0,
            value_len: rng.pick(&[0, 60, 400]),
            timeout_ms: match (profile, rng.pick(&[(200, 800), (1_000, 3_000), (5_000, 5_000)])) {
                (Profile::Calm, _) => (10_000, 10_000),
                (_, timeout) => timeout,
            },
        }
    }
}
