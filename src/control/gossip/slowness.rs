//! Decides whether this node is *slow*: it stores writes in time, but steadily later than the others.
//!
//! Each node measures its own *latency*, which is the longest of three delays, and its heartbeats carry
//! that. So the verdict needs no accusations and no requests, and does not depend on how long requests
//! queue.
//!
//! | cause | delay |
//! |---|---|
//! | pauses | the second longest pause of the last 10 to 20 s, counting about one a second |
//! | disk | the time of an fsync, as the server has last reported it |
//! | link | the shortest round trip of the heartbeats of the last 2 s, less the distance to other zones |
//!
//! Invariants: only a node itself decides that it is slow, so all members agree. One pause never makes it
//! slow, and neither does a delay that it shares with more than a third of the others. Not here: measuring
//! pauses and fsyncs (`server`), and what follows from the verdict (`shard`).

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use rand::seq::IteratorRandom;
use ringdove_protocol::ring::MemberNumber;
use ringdove_protocol::wire::gossip::{Latency, LatencyCause};

use super::Membership;
use crate::event::{DelayCause, Effect, Now};

/// A node with less latency is never slow. The timeout factor multiplies it.
pub const SLOW_LATENCY_MIN: Duration = Duration::from_millis(25);
/// Shorter delays need not be reported, because they change no verdict. The timeout factor multiplies it.
pub const NEGLIGIBLE_DELAY: Duration = Duration::from_millis(5);
/// A slow node has at least this many times the latency of two thirds of the others.
const SLOW_RATIO: u32 = 4;
/// For how long that must last. Meanwhile the others notice a cause that they share.
const CONFIRMATION_TIME: Duration = Duration::from_secs(3);
/// For how long a new member reports no latency. It has not measured its disk yet, and would make the
/// others seem slow.
const WARM_UP_TIME: Duration = Duration::from_secs(5);
/// For how long a round trip counts, and the latency that a member has reported. In a large cluster, the
/// members that were heard in this time are a random sample.
const SAMPLE_TTL: Duration = Duration::from_secs(2);
const MAX_ROUND_TRIPS: usize = 16;
/// A pause counts for this many times its length, within these bounds. Long pauses delay as many requests
/// as short ones do that come more often.
const PAUSE_TTL_FACTOR: u32 = 50;
const PAUSE_TTL_MIN: Duration = Duration::from_secs(10);
const PAUSE_TTL_MAX: Duration = Duration::from_secs(20);
/// Pauses within this time count as one, because one disturbance may cause several.
const PAUSE_SPACING: Duration = Duration::from_millis(900);
/// Two pauses of this many times [`SLOW_LATENCY_MIN`] are steady. Healthy machines now and then have two
/// shorter ones in a row, so it takes three of those.
const LONG_PAUSE_RATIO: u32 = 4;
/// The longest time between two reports of a disk's delay, without the fsyncs that measure it.
const DISK_REPORT_INTERVAL: Duration = Duration::from_millis(1500);
/// The shortest round trip to a zone is remembered for one to two of these periods, because routes change.
const DISTANCE_PERIOD: Duration = Duration::from_secs(3600);
/// For how long a slow node must be well before it is no longer slow.
const RECOVERY_TIME: Duration = Duration::from_secs(30);
/// Each relapse multiplies that time by this factor, for the first few.
const RELAPSE_FACTOR: u32 = 4;
const MAX_RELAPSES: u32 = 3;
/// Relapses are forgotten once the node has not been slow for this long.
const RELAPSE_MEMORY: Duration = Duration::from_secs(3600);
/// The time between two probes that are sent for the sake of the verdict.
const CALL_INTERVAL: Duration = Duration::from_secs(1);

/// This node's delays, and its verdict on them.
#[derive(Debug)]
pub(super) struct Slowness {
    warm_at: Now,
    pauses: Pauses,
    disk: Option<Sample>,
    link: Link,
    /// Since when the latency has been far above that of the others.
    worse_since: Option<Now>,
    verdict: Verdict,
    /// When a changed verdict is sent once more, because datagrams get lost.
    repeat_at: Option<Now>,
    next_neighbour_probe: Now,
}

#[derive(Debug, Clone, Copy)]
struct Sample {
    at: Now,
    delay: Duration,
}

/// The recent pauses, the oldest first.
#[derive(Debug, Default)]
struct Pauses(VecDeque<Sample>);

impl Pauses {
    fn counts(pause: &Sample, now: Now) -> bool {
        let ttl = pause.delay.saturating_mul(PAUSE_TTL_FACTOR);
        now < pause.at + ttl.clamp(PAUSE_TTL_MIN, PAUSE_TTL_MAX)
    }

    fn record(&mut self, pause: Sample) {
        self.0.retain(|it| Pauses::counts(it, pause.at));
        match self.0.back_mut().filter(|last| pause.at < last.at + PAUSE_SPACING) {
            Some(last) => last.delay = last.delay.max(pause.delay),
            None => self.0.push_back(pause),
        }
    }

    /// The length that at least `count` recent pauses have reached.
    fn reached_by(&self, count: usize, now: Now) -> Duration {
        let recent = self.0.iter().filter(|it| Pauses::counts(it, now));
        let mut lengths = Vec::from_iter(recent.map(|it| it.delay));
        lengths.sort_unstable();
        lengths.into_iter().nth_back(count - 1).unwrap_or_default()
    }
}

/// The recent round trips of this node's probes.
#[derive(Debug, Default)]
struct Link {
    round_trips: VecDeque<(MemberNumber, Sample)>,
    /// The shortest round trip to each other zone in this period, and in the one before it.
    distances: BTreeMap<String, Duration>,
    earlier_distances: BTreeMap<String, Duration>,
    period_end: Now,
}

impl Link {
    fn record(&mut self, to: MemberNumber, round_trip: Sample) {
        if self.round_trips.len() == MAX_ROUND_TRIPS {
            self.round_trips.pop_front();
        }
        self.round_trips.push_back((to, round_trip));
    }

    /// Records a round trip to another zone, and returns the part of it that the distance does not explain.
    fn beyond_distance(&mut self, zone: &str, round_trip: Sample) -> Duration {
        if round_trip.at >= self.period_end {
            self.period_end = round_trip.at + DISTANCE_PERIOD;
            self.earlier_distances = std::mem::take(&mut self.distances);
        }
        let shortest = self.distances.entry(zone.to_owned()).or_insert(round_trip.delay);
        *shortest = round_trip.delay.min(*shortest);
        let earlier = self.earlier_distances.get(zone).copied().unwrap_or(Duration::MAX);
        round_trip.delay - earlier.min(*shortest)
    }

    /// The delay that the ways to all members have in common. That of a single way may be the fault of
    /// its other end.
    fn delay(&self, now: Now) -> Duration {
        let recent = self.round_trips.iter().filter(|(_, it)| now < it.at + SAMPLE_TTL);
        let first = recent.clone().next().map(|(member, _)| member);
        let has_several = recent.clone().any(|(member, _)| Some(member) != first);
        recent.map(|(_, it)| it.delay).min().filter(|_| has_several).unwrap_or_default()
    }
}

/// Whether this node is slow, and how often it was before.
#[derive(Debug, Default)]
struct Verdict {
    /// When the node is no longer slow, or ceased to be; `None` if it never was.
    until: Option<Now>,
    relapses: u32,
}

impl Verdict {
    fn is_slow(&self, now: Now) -> bool {
        self.until.is_some_and(|until| now < until)
    }

    fn recovery_time(&self) -> Duration {
        RECOVERY_TIME * RELAPSE_FACTOR.pow(self.relapses)
    }

    /// Makes the node slow, or keeps it so.
    fn renew(&mut self, now: Now) {
        if let Some(ended) = self.until.filter(|until| now >= *until) {
            let is_relapse = now < ended + RELAPSE_MEMORY;
            self.relapses = if is_relapse { MAX_RELAPSES.min(self.relapses + 1) } else { 0 };
        }
        self.until = Some(now + self.recovery_time());
    }
}

impl Slowness {
    /// The state of a node that has just become a member.
    pub fn new(now: Now) -> Self {
        Slowness {
            warm_at: now + WARM_UP_TIME,
            pauses: Pauses::default(),
            disk: None,
            link: Link::default(),
            worse_since: None,
            verdict: Verdict::default(),
            repeat_at: None,
            next_neighbour_probe: now,
        }
    }

    fn disk_delay(&self, now: Now) -> Duration {
        // The server may need two fsyncs for its next report.
        let is_current = |it: &Sample| {
            now < it.at + DISK_REPORT_INTERVAL + 2 * it.delay.min(DISK_REPORT_INTERVAL)
        };
        self.disk.filter(is_current).map(|it| it.delay).unwrap_or_default()
    }

    fn latency(&self, now: Now) -> Latency {
        let pauses = self.pauses.reached_by(2, now);
        let disk = self.disk_delay(now);
        let delay = pauses.max(disk).max(self.link.delay(now));
        let cause = match delay {
            _ if delay == pauses => LatencyCause::Pauses,
            _ if delay == disk => LatencyCause::Disk,
            _ => LatencyCause::Link,
        };
        Latency::new(delay, cause, self.verdict.is_slow(now))
    }

    /// Whether a latency of at least `least` rests on more than two short pauses.
    fn is_steady(&self, now: Now, least: Duration) -> bool {
        self.pauses.reached_by(3, now) >= least
            || self.pauses.reached_by(2, now) >= least * LONG_PAUSE_RATIO
            || self.disk_delay(now).max(self.link.delay(now)) >= least
    }
}

impl Membership {
    /// Records a delay that the server has measured on this node.
    pub fn on_delay(&mut self, now: Now, cause: DelayCause, delay: Duration) {
        let sample = Sample { at: now, delay };
        match cause {
            DelayCause::Pause => self.slowness.pauses.record(sample),
            DelayCause::Fsync => self.slowness.disk = Some(sample),
        }
    }

    /// Records the round trip of a probe.
    pub(super) fn on_round_trip(&mut self, now: Now, to: MemberNumber, took: Duration) {
        let zone_of = |member| self.ring.member(member).map(|it| it.zone.as_str());
        let mut sample = Sample { at: now, delay: took };
        if let Some(zone) = zone_of(to).filter(|zone| Some(*zone) != zone_of(self.me)) {
            sample.delay = self.slowness.link.beyond_distance(zone, sample);
        }
        self.slowness.link.record(to, sample);
    }

    /// Updates this node's latency and its verdict. It needs no timer, because probes are due twice a second.
    pub(super) fn watch_slowness(&mut self, now: Now, effects: &mut Vec<Effect>) {
        if now < self.slowness.warm_at {
            return;
        }
        let least = SLOW_LATENCY_MIN * self.timeout_factor;
        let is_worse = self.is_far_above_others(self.me, self.slowness.latency(now), now);
        let slowness = &mut self.slowness;
        slowness.worse_since = is_worse.then(|| slowness.worse_since.unwrap_or(now));
        if slowness.worse_since.is_some_and(|since| now >= since + CONFIRMATION_TIME)
            && slowness.is_steady(now, least)
        {
            slowness.verdict.renew(now);
        }
        let latency = slowness.latency(now);
        let was_slow = self.local.latency.replace(latency).is_some_and(|it| it.is_slow);
        if latency.is_slow != was_slow {
            effects.push(self.verdict_log(latency, now));
            self.changed = true;
            self.slowness.repeat_at = Some(now + CALL_INTERVAL);
            self.call_all(now, effects);
        } else if self.slowness.repeat_at.take_if(|at| now >= *at).is_some() {
            self.call_all(now, effects);
        }
        if now >= self.slowness.next_neighbour_probe && self.slowness.link.delay(now) >= least {
            self.slowness.next_neighbour_probe = now + CALL_INTERVAL;
            self.probe_neighbour(now, effects);
        }
    }

    /// Probes a member of this node's zone. In a large cluster all recent probes may have gone to other
    /// zones, over a link that is congested for the whole site.
    fn probe_neighbour(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let zone = self.ring.member(self.me).map(|it| &it.zone);
        let near = self.ring.members.iter().filter(|it| Some(&it.zone) == zone);
        let up = near.filter(|it| self.others.get(&it.number).is_some_and(|known| known.up));
        if let Some(member) = up.map(|it| it.number).choose(&mut self.random) {
            self.call(now, member, effects);
        }
    }

    fn verdict_log(&self, latency: Latency, now: Now) -> Effect {
        if !latency.is_slow {
            let text = "this node is no longer slow, and takes its preferred keys back";
            return Effect::Log(log::Level::Info, text.to_owned());
        }
        let text = format!(
            "this node is slow because of {}: its latency is {} ms, and that of the others {} ms; \
             it yields its preferred keys until it has been well for {} s",
            latency.cause.words(),
            latency.ms,
            self.latency_of_others(self.me, now).unwrap_or_default(),
            self.slowness.verdict.recovery_time().as_secs(),
        );
        Effect::Log(log::Level::Warn, text)
    }

    /// The latency that a member reports, if it is up.
    pub fn latency_of(&self, member: MemberNumber) -> Option<Latency> {
        if member == self.me {
            return self.local.latency;
        }
        self.others.get(&member).filter(|known| known.up)?.latency
    }

    /// The latency in milliseconds that two thirds of the members beside this one do not exceed, among
    /// those that have just reported one.
    pub fn latency_of_others(&self, member: MemberNumber, now: Now) -> Option<u16> {
        let is_fresh = |other: &MemberNumber| {
            let heard = self.others.get(other).map_or(Some(now), |known| known.last_heard);
            heard.is_some_and(|heard| now < heard + SAMPLE_TTL)
        };
        let others = self.by_age.iter().copied().filter(|it| *it != member).filter(is_fresh);
        let mut latencies = Vec::from_iter(others.filter_map(|it| Some(self.latency_of(it)?.ms)));
        latencies.sort_unstable();
        let worst_third = latencies.len() / 3;
        latencies.into_iter().nth_back(worst_third)
    }

    /// Whether this latency of a member makes it slow, if it lasts.
    pub fn is_far_above_others(&self, member: MemberNumber, latency: Latency, now: Now) -> bool {
        let is_far_above = |others: u16| u32::from(latency.ms) >= SLOW_RATIO * u32::from(others);
        Duration::from_millis(latency.ms.into()) >= SLOW_LATENCY_MIN * self.timeout_factor
            && self.latency_of_others(member, now).is_some_and(is_far_above)
    }

    /// Whether a member is up, and says that it is slow.
    pub fn is_slow(&self, member: MemberNumber) -> bool {
        self.latency_of(member).is_some_and(|it| it.is_slow)
    }

    /// The slow members, by number.
    pub(super) fn slow_members(&self) -> Vec<MemberNumber> {
        self.ring.members.iter().map(|it| it.number).filter(|it| self.is_slow(*it)).collect()
    }
}
