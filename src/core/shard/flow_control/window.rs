//! A congestion window for background traffic, which follows the delay of its answers.
//!
//! The time from a request to its answer includes every queue on the way: the source's disk, the
//! link and both processors. Clients wait in the same queues. So the window grows while the delay
//! is near its *base*, which is the delay without this traffic, and shrinks otherwise. That keeps
//! the bottleneck busy and its queue short, as FAST TCP and LEDBAT do. From time to time the window
//! drops to its minimum for a few requests, in order to measure the base again.
//!
//! One window serves all peers, but they may be behind different links. So each path also has a *cap*,
//! which follows the rate at which it has delivered. A window that fast peers have opened then cannot
//! flood a slow one, and neither can many nodes that copy from the same source.
//!
//! Invariant: an empty window admits a request of any size. A request is overdue only when its peer
//! has stopped answering, not when it waits behind earlier ones. Not here: what is requested.

use std::collections::BTreeMap;
use std::time::Duration;

use ringdove_protocol::ring::MemberNumber;
use ringdove_protocol::rules::{Rule, holds};

use crate::shard::Now;

/// The minimum of all shards' windows together, and that of a single one.
const NODE_BYTES_MIN: u64 = 32 << 10;
const BYTES_MIN: u64 = 2 << 10;

/// A lane drops pages when twice as much waits in it.
const BYTES_MAX: u64 = 16 << 20;

/// The queueing delay that is aimed at is this plus half the base, up to the maximum.
const TARGET_MIN: Duration = Duration::from_millis(8);
/// What takes the place of [`TARGET_MIN`] while clients wait in the same queues.
const TARGET_BESIDE_CLIENTS: Duration = Duration::from_millis(1);
const TARGET_MAX: Duration = Duration::from_millis(100);

/// The share of the way to the right size that the window goes in one round trip.
const GAIN: f64 = 0.7;

/// One answer that is faster than the base by more than this shows that the base is wrong.
const JITTER_MAX: Duration = Duration::from_millis(20);

/// The answers from which the base is measured, and the least round trips between two measurements.
const PROBE_ANSWERS: u32 = 6;
const ROUND_TRIPS_PER_PROBE: u32 = 48;

/// A path's cap is what it delivers in its shortest delay and [`TARGET_MAX`], times this factor.
const CAP_GAIN: f64 = 1.5;

/// A peer is far slower than another if that delivers this many times as much, with at most half the delay.
/// This holds only for some time after its last answer, so that it gets another chance.
const FAR_SLOWER_FACTOR: u64 = 3;
const FAR_SLOWER_DELAY_MIN: Duration = Duration::from_millis(30);
const FAR_SLOWER_TIME: Duration = Duration::from_secs(2);

/// About three packets. Small requests leave in bursts of this size, or each would take a packet of its own.
const BURST_BYTES: u64 = 4 << 10;

/// Bytes in flight under a limit. Once that is reached, there is no room until a whole burst fits.
#[derive(Debug, Default)]
struct InFlight {
    bytes: u64,
    is_draining: bool,
}

impl InFlight {
    fn has_room(&self, limit: u64) -> bool {
        self.bytes < limit && !self.is_draining
    }

    fn add(&mut self, bytes: u64, limit: u64) {
        self.bytes += bytes;
        self.is_draining = self.bytes >= limit;
    }

    fn remove(&mut self, bytes: u64, limit: u64) {
        self.bytes -= bytes;
        self.is_draining &= self.bytes + BURST_BYTES.min(limit / 2) > limit;
    }
}

/// A request in flight.
#[derive(Debug, Clone, Copy)]
struct Request {
    peer: MemberNumber,
    bytes: u64,
    sent_at: Duration,
    is_probe: bool,
    /// The bytes that its peer had answered by then.
    answered_before: u64,
}

/// What is known of the way to one peer and back.
#[derive(Debug, Default)]
struct Path {
    in_flight: InFlight,
    cap: u64,
    /// The bytes of all requests that it has answered.
    answered: u64,
    base: Duration,
    /// The shortest delay. Unlike the base, it does not rise with the queue of other copies.
    least: Duration,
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
    maximum: u64,
    in_flight: InFlight,
    last_peer: Option<MemberNumber>,
    requests: BTreeMap<u64, Request>,
    paths: BTreeMap<MemberNumber, Path>,
    /// The answers that the current measurement of the base still needs.
    probes_left: u32,
    next_probe: Duration,
    /// Whether it aims at half the delay, and so leaves a shared bottleneck to other copies.
    pub(in crate::shard) gives_way: bool,
    /// Whether the shard is serving clients, so that the queue must be short.
    pub(in crate::shard) is_beside_clients: bool,
}

impl Window {
    /// The window of one of a node's shards.
    pub(in crate::shard) fn new(shards: u16) -> Self {
        let minimum = (NODE_BYTES_MIN / u64::from(shards)).max(BYTES_MIN);
        Window {
            size: minimum,
            minimum,
            maximum: BYTES_MAX,
            in_flight: InFlight::default(),
            last_peer: None,
            requests: BTreeMap::new(),
            paths: BTreeMap::new(),
            probes_left: 0,
            next_probe: Duration::ZERO,
            gives_way: false,
            is_beside_clients: false,
        }
    }

    /// Keeps the window from growing beyond `bytes`.
    pub(in crate::shard) fn at_most(self, bytes: u64) -> Self {
        Window { maximum: bytes.clamp(self.minimum, BYTES_MAX), ..self }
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

    /// The bytes that may be in flight to one peer.
    pub(in crate::shard) fn size_for(&self, peer: MemberNumber) -> u64 {
        self.size().min(self.cap(peer))
    }

    fn cap(&self, peer: MemberNumber) -> u64 {
        if !holds(Rule::CopyFollowsDelay) {
            return BYTES_MAX;
        }
        self.paths.get(&peer).map_or(0, |path| path.cap).max(self.cap_min())
    }

    fn cap_min(&self) -> u64 {
        (self.minimum / 4).max(BYTES_MIN)
    }

    pub(in crate::shard) fn has_room(&self) -> bool {
        self.in_flight.has_room(self.size())
    }

    pub(in crate::shard) fn has_room_for(&self, peer: MemberNumber) -> bool {
        self.has_room()
            && self.paths.get(&peer).is_none_or(|path| path.in_flight.has_room(self.cap(peer)))
    }

    /// How many requests are in flight.
    pub(in crate::shard) fn requests(&self) -> usize {
        self.requests.len()
    }

    /// Sorts peers so that the one with the least to do comes first. One that answers faster is
    /// then asked more often.
    pub(in crate::shard) fn load_of(&self, peer: MemberNumber) -> impl Ord + use<> {
        // Loads are compared in whole bursts, so that a burst goes to one peer.
        let bursts = self.paths.get(&peer).map_or((0, 0), |path| {
            (path.in_flight.bytes / BURST_BYTES, path.answered / BURST_BYTES)
        });
        (!self.has_room_for(peer), bursts, self.last_peer != Some(peer))
    }

    /// Whether a peer has recently answered far more slowly than another. A bottleneck at this node delays
    /// all peers alike.
    pub(in crate::shard) fn is_far_slower(
        &self,
        now: Duration,
        peer: MemberNumber,
        other: MemberNumber,
    ) -> bool {
        self.paths.get(&peer).zip(self.paths.get(&other)).is_some_and(|(path, other)| {
            path.last.is_some_and(|(_, at)| now < at + FAR_SLOWER_TIME)
                && other.cap > path.cap * FAR_SLOWER_FACTOR
                && other.timeouts == 0
                && path.delay > FAR_SLOWER_DELAY_MIN.max(other.delay * 2)
        })
    }

    /// The time at which this many round trips will have passed since the last answer.
    pub(in crate::shard) fn after_round_trips(&self, count: u32) -> Duration {
        let answers = self.paths.values().filter_map(|path| Some(path.last?.1));
        answers.max().unwrap_or_default() + self.delay() * count
    }

    /// The recent delay of the peer that was asked last.
    pub(in crate::shard) fn delay(&self) -> Duration {
        self.last_peer
            .and_then(|peer| self.paths.get(&peer))
            .map_or(Duration::ZERO, |path| path.delay)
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
        let cap = self.cap(peer);
        let path = self.paths.entry(peer).or_default();
        self.requests.insert(
            id,
            Request { peer, bytes, sent_at: now, is_probe, answered_before: path.answered },
        );
        path.in_flight.add(bytes, cap);
        self.in_flight.add(bytes, self.size());
        self.last_peer = Some(peer);
    }

    /// The peer of a request in flight, and for how long it has been in flight.
    pub(in crate::shard) fn age(&self, now: Duration, id: u64) -> Option<(MemberNumber, Duration)> {
        self.requests.get(&id).map(|it| (it.peer, now - it.sent_at))
    }

    fn take(&mut self, id: u64) -> Option<Request> {
        let request = self.requests.remove(&id)?;
        self.in_flight.remove(request.bytes, self.size());
        let cap = self.cap(request.peer);
        self.paths.entry(request.peer).or_default().in_flight.remove(request.bytes, cap);
        Some(request)
    }

    /// Forgets a request that will not be answered. Returns its bytes, if it was in flight.
    pub(in crate::shard) fn cancel(&mut self, id: u64) -> Option<u64> {
        self.take(id).map(|it| it.bytes)
    }

    /// Adapts the window to the delay of an answer. `moved` are its real bytes, if those of the request were
    /// an estimate. Returns the request's bytes, if it was in flight.
    pub(in crate::shard) fn on_answer(
        &mut self,
        Now { elapsed: now, wall_ms }: Now,
        id: u64,
        moved: Option<u64>,
    ) -> Option<u64> {
        // A window that is hardly used has not been tried, and must not grow.
        let growth_max = if self.in_flight.bytes * 4 >= self.size { 2.0 } else { 1.0 };
        let request = self.take(id)?;
        let delay = now.saturating_sub(request.sent_at);
        let cap = self.cap(request.peer);
        let is_cap_lowest = cap == self.cap_min();
        let moved = moved.unwrap_or(request.bytes);
        let path = self.paths.entry(request.peer).or_default();
        let before = path.last.replace((request, now));
        let is_fresh = before.is_none_or(|(before, _)| request.is_probe && !before.is_probe);
        path.delay = if is_fresh { delay } else { (path.delay * 7 + delay) / 8 };
        // A late probe may already wait behind the full window of another shard.
        let rise_max = if request.is_probe { JITTER_MAX / 4 } else { Duration::ZERO };
        path.base = if is_fresh { delay } else { path.delay.min(path.base + rise_max) };
        path.base = path.base.min(delay + JITTER_MAX);
        path.least = if before.is_none() { delay } else { path.least.min(delay) };
        if request.is_probe && is_cap_lowest {
            // The delay is not of this copy's making, so the path may have become longer.
            path.least += (delay - path.least) / 8;
        }
        path.answered += moved;
        path.timeouts = 0;
        let round_trips = (CAP_GAIN * (path.least + TARGET_MAX).div_duration_f64(delay)).min(4.0);
        let carried = ((path.answered - request.answered_before) as f64 * round_trips) as u64;
        // In one round trip it at most halves or doubles.
        path.cap = carried.clamp(cap.saturating_sub(moved / 2), cap + moved);
        if request.is_probe {
            self.probes_left = self.probes_left.saturating_sub(1);
            // All shards and nodes measure at the same time, or each would take the others' queue
            // for a part of the base.
            let period_ms = 1_000
                * (path.base * ROUND_TRIPS_PER_PROBE).as_secs().clamp(2, 16).next_power_of_two();
            self.next_probe = now + Duration::from_millis(period_ms - wall_ms % period_ms);
        } else {
            let least = if self.is_beside_clients { TARGET_BESIDE_CLIENTS } else { TARGET_MIN };
            let target = (least + path.base / 2).min(TARGET_MAX) / (1 + u32::from(self.gives_way));
            let ratio = (path.base + target).div_duration_f64(delay).min(growth_max);
            let change = GAIN * (ratio - 1.0) * request.bytes.min(self.size) as f64;
            self.size =
                self.size.saturating_add_signed(change as i64).clamp(self.minimum, self.maximum);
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

    fn time(elapsed: Duration) -> Now {
        Now { elapsed, wall_ms: elapsed.as_millis() as u64 }
    }

    #[test]
    fn a_window_that_a_fast_peer_has_opened_does_not_flood_another() {
        let mut window = Window::new(1);
        for id in 0..100 {
            window.on_sent(Duration::from_millis(id), id, PEER, window.size_for(PEER));
            window.on_answer(time(Duration::from_millis(id + 1)), id, None);
        }
        assert_eq!(window.size_for(PEER), BYTES_MAX);
        assert_eq!(window.size_for(MemberNumber(2)), NODE_BYTES_MIN / 4);
    }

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
                        while window.has_room_for(PEER) {
                            let bytes = window.size_for(PEER) / 4;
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
                    windows[shard].on_answer(time(now), id, None);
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
        window.on_answer(time(SECOND), 2, None);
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
