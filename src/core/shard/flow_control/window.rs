//! A congestion window for background traffic, which follows the delay of its answers.
//!
//! The time from a request to its answer includes every queue on the way: the source's disk, the
//! link and both processors. Clients wait in the same queues. So the window grows while the delay
//! is near its *base*, which is the delay without this traffic, and shrinks otherwise. That keeps
//! the bottleneck busy and its queue short, as FAST TCP and LEDBAT do. From time to time the window
//! drops to its minimum for a few requests, in order to measure the base again.
//!
//! Invariant: an empty window admits a request of any size. A request is overdue only when its peer
//! has stopped answering, not when it waits behind earlier ones. Not here: what is requested.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::ring::MemberNumber;
use crate::rules::{Rule, holds};

/// The minimum of all shards' windows together, and that of a single one.
const NODE_BYTES_MIN: u64 = 32 << 10;
const BYTES_MIN: u64 = 2 << 10;

/// A lane drops pages when twice as much waits in it.
const BYTES_MAX: u64 = 16 << 20;

/// The queueing delay that is aimed at is this plus half the base, up to the maximum.
const TARGET_MIN: Duration = Duration::from_millis(8);
const TARGET_MAX: Duration = Duration::from_millis(100);

/// The share of the way to the right size that the window goes in one round trip.
const GAIN: f64 = 0.7;

/// One answer that is faster than the base by more than this shows that the base is wrong.
const JITTER_MAX: Duration = Duration::from_millis(20);

/// The answers from which the base is measured, and the least round trips between two measurements.
const PROBE_ANSWERS: u32 = 6;
const ROUND_TRIPS_PER_PROBE: u32 = 48;

/// A request in flight.
#[derive(Debug, Clone, Copy)]
struct Request {
    peer: MemberNumber,
    bytes: u64,
    sent_at: Duration,
    is_probe: bool,
}

/// What is known of the way to one peer and back.
#[derive(Debug, Default)]
struct Path {
    in_flight: u64,
    /// The bytes of all requests that it has answered.
    answered: u64,
    base: Duration,
    /// The moving average of the delay.
    delay: Duration,
    /// The last request that it has answered, and when it did.
    last: Option<(Request, Duration)>,
    /// The requests that were given up since then.
    timeouts: u32,
}

/// The requests in flight, and how many bytes they may have.
#[derive(Debug)]
pub(in crate::shard) struct Window {
    size: u64,
    minimum: u64,
    in_flight: u64,
    requests: BTreeMap<u64, Request>,
    paths: BTreeMap<MemberNumber, Path>,
    /// The answers that the current measurement of the base still needs.
    probes_left: u32,
    next_probe: Duration,
    /// Whether it aims at half the delay, and so leaves a shared bottleneck to other copies.
    pub(in crate::shard) gives_way: bool,
}

impl Window {
    /// The window of one of a node's shards.
    pub(in crate::shard) fn new(shards: u16) -> Self {
        let minimum = (NODE_BYTES_MIN / u64::from(shards)).max(BYTES_MIN);
        Window {
            size: minimum,
            minimum,
            in_flight: 0,
            requests: BTreeMap::new(),
            paths: BTreeMap::new(),
            probes_left: 0,
            next_probe: Duration::ZERO,
            gives_way: false,
        }
    }

    /// The bytes that may be in flight now.
    pub(in crate::shard) fn size(&self) -> u64 {
        if !holds(Rule::CopyFollowsDelay) {
            BYTES_MAX / 2
        } else if self.probes_left > 0 {
            self.minimum
        } else {
            self.size
        }
    }

    pub(in crate::shard) fn has_room(&self) -> bool {
        self.in_flight < self.size()
    }

    /// How many requests are in flight.
    pub(in crate::shard) fn requests(&self) -> usize {
        self.requests.len()
    }

    /// Sorts peers so that the one with the least to do comes first. One that answers faster is
    /// then asked more often.
    pub(in crate::shard) fn load_of(&self, peer: MemberNumber) -> impl Ord + use<> {
        self.paths.get(&peer).map_or((0, 0), |path| (path.in_flight, path.answered))
    }

    /// Whether a link would mostly be idle if requests to this peer were sent one at a time.
    pub(in crate::shard) fn is_distant(&self, peer: MemberNumber) -> bool {
        self.paths.get(&peer).is_some_and(|path| path.base > TARGET_MIN / 2)
    }

    /// Notes a request that will move about this many bytes.
    pub(in crate::shard) fn on_sent(
        &mut self,
        now: Duration,
        id: u64,
        peer: MemberNumber,
        bytes: u64,
    ) {
        if now >= self.next_probe && self.probes_left == 0 {
            self.probes_left = PROBE_ANSWERS;
            if self.requests.is_empty() && now >= self.next_probe + Duration::from_secs(60) {
                // What was learnt in an earlier copy may no longer hold.
                self.size = self.minimum;
                self.paths.clear();
            }
        }
        let is_probe = self.probes_left > 0 && self.has_room();
        self.requests.insert(id, Request { peer, bytes, sent_at: now, is_probe });
        self.paths.entry(peer).or_default().in_flight += bytes;
        self.in_flight += bytes;
    }

    /// For how long a request has been in flight.
    pub(in crate::shard) fn age(&self, now: Duration, id: u64) -> Duration {
        self.requests.get(&id).map_or(Duration::ZERO, |it| now - it.sent_at)
    }

    fn take(&mut self, id: u64) -> Option<Request> {
        let request = self.requests.remove(&id)?;
        self.in_flight -= request.bytes;
        self.paths.entry(request.peer).or_default().in_flight -= request.bytes;
        Some(request)
    }

    /// Forgets a request that will not be answered. Returns its bytes, if it was in flight.
    pub(in crate::shard) fn cancel(&mut self, id: u64) -> Option<u64> {
        self.take(id).map(|it| it.bytes)
    }

    /// Adapts the window to the delay of an answer. Returns the request's bytes, if it was in flight.
    pub(in crate::shard) fn on_answer(&mut self, now: Duration, id: u64) -> Option<u64> {
        // A window that is hardly used has not been tried, and must not grow.
        let growth_max = if self.in_flight * 4 >= self.size { 2.0 } else { 1.0 };
        let request = self.take(id)?;
        let delay = now.saturating_sub(request.sent_at);
        let path = self.paths.entry(request.peer).or_default();
        let before = path.last.replace((request, now));
        let is_fresh = before.is_none_or(|(before, _)| request.is_probe && !before.is_probe);
        path.delay = if is_fresh { delay } else { (path.delay * 7 + delay) / 8 };
        path.base =
            if is_fresh || request.is_probe { path.delay } else { path.base.min(path.delay) };
        path.base = path.base.min(delay + JITTER_MAX);
        path.answered += request.bytes;
        path.timeouts = 0;
        if request.is_probe {
            self.probes_left = self.probes_left.saturating_sub(1);
            // The shards of a node measure at the same time, or each would take the others' queue
            // for a part of the base.
            let period =
                (path.base * ROUND_TRIPS_PER_PROBE).as_secs().clamp(2, 16).next_power_of_two();
            self.next_probe = Duration::from_secs((now.as_secs() / period + 1) * period);
        } else {
            let target =
                (TARGET_MIN + path.base / 2).min(TARGET_MAX) / (1 + u32::from(self.gives_way));
            let ratio = (path.base + target).div_duration_f64(delay).min(growth_max);
            let change = GAIN * (ratio - 1.0) * request.bytes.min(self.size) as f64;
            self.size =
                self.size.saturating_add_signed(change as i64).clamp(self.minimum, BYTES_MAX);
        }
        Some(request.bytes)
    }

    /// When a request in flight is overdue: after `timeout` if nothing speaks for more, and at the
    /// latest after `factor_max` times as long.
    pub(in crate::shard) fn deadline(
        &self,
        id: u64,
        timeout: Duration,
        factor_max: u32,
    ) -> Option<Duration> {
        let request = self.requests.get(&id).filter(|_| holds(Rule::CopyFollowsDelay))?;
        let path = &self.paths[&request.peer];
        let behind = path.last.filter(|(answered, _)| answered.sent_at <= request.sent_at);
        let silent_since = behind.map_or(request.sent_at, |(_, at)| at.max(request.sent_at));
        let patience = (timeout * (1 << path.timeouts.min(2))).max(path.delay * 4);
        Some((silent_since + patience).min(request.sent_at + timeout * factor_max))
    }

    /// Gives up a request that is overdue.
    pub(in crate::shard) fn on_timeout(&mut self, id: u64) {
        if let Some(request) = self.take(id) {
            self.paths.entry(request.peer).or_default().timeouts += 1;
            self.size = (self.size / 2).max(self.minimum);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const PEER: MemberNumber = MemberNumber(1);
    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn shards_fill_a_link_and_keep_its_queue_short() {
        for (rate, round_trip_ms) in
            [(250e3, 1), (250e3, 200), (2.5e6, 20), (12.5e6, 200), (125e6, 1)]
        {
            for shards in [1, 4, 16] {
                let mut windows = Vec::from_iter((0..shards).map(|_| Window::new(shards)));
                let mut arrivals = VecDeque::new();
                let mut now = Duration::ZERO;
                let mut free_at = Duration::ZERO;
                let mut longest_queue = Duration::ZERO;
                let mut carried = 0;
                while now < 120 * SECOND {
                    for (shard, window) in windows.iter_mut().enumerate() {
                        while window.has_room() {
                            let bytes = window.size() / 4;
                            carried += bytes;
                            window.on_sent(now, carried, PEER, bytes);
                            free_at =
                                free_at.max(now) + Duration::from_secs_f64(bytes as f64 / rate);
                            longest_queue = longest_queue.max(free_at - now);
                            arrivals.push_back((
                                free_at + Duration::from_millis(round_trip_ms),
                                shard,
                                carried,
                            ));
                        }
                    }
                    let (at, shard, id) = arrivals.pop_front().expect("a window is never closed");
                    now = at;
                    windows[shard].on_answer(now, id);
                }
                let share = carried as f64 / rate / now.as_secs_f64();
                let case = format!(
                    "{rate} B/s, {round_trip_ms} ms, {shards} shards: {share}, {longest_queue:?}"
                );
                let least_queue =
                    Duration::from_secs_f64((windows[0].minimum * u64::from(shards)) as f64 / rate);
                assert!(share > 0.8, "{case}");
                assert!(
                    longest_queue
                        < 3 * (least_queue + 3 * TARGET_MIN + Duration::from_millis(round_trip_ms)),
                    "{case}"
                );
            }
        }
    }

    #[test]
    fn a_request_is_not_overdue_while_earlier_ones_are_answered() {
        let mut window = Window::new(1);
        (1..=3).for_each(|id| window.on_sent(Duration::from_millis(id), id, PEER, 100));
        window.on_answer(SECOND, 2);
        assert_eq!(
            window.deadline(1, 5 * SECOND, 16),
            Some(5 * SECOND + Duration::from_millis(1)),
            "it was overtaken"
        );
        assert_eq!(window.deadline(3, 5 * SECOND, 16), Some(6 * SECOND));
        window.on_timeout(1);
        assert_eq!(window.deadline(3, 5 * SECOND, 16), Some(11 * SECOND));
    }
}
