//! The latency of one peer, estimated from the answers that a shard gets anyway.
//!
//! One request is timed at a time, so the estimate costs no message and almost no work. It has two
//! parts. The *usual* latency says when a read is hedged, and ignores outliers. The *recent* latency says
//! which peer is asked first, and consists of the outliers: a peer that pauses is fast most of the time.
//!
//! Invariant: a high latency is forgotten after a bounded time, so a peer that is no longer asked gets
//! another chance. Not here: the order of the peers (`peers`).

use std::time::Duration;

use ringdove_protocol::wire::{Level, Options};

/// Latencies below this are all the same. They differ by chance, and a key's route should change seldom.
pub(super) const NOTICEABLE: Duration = Duration::from_millis(10);
/// A latency is remembered for this many times its length. So a peer that stays as it is delays requests
/// for at most this part of the time.
const MEMORY_FACTOR: u32 = 100;
const MEMORY_MAX: Duration = Duration::from_secs(10);
/// A new sample has one part in this many of the usual latency.
const SMOOTHING: u64 = 16;
/// A sample counts as at most this many times the usual latency, plus [`OUTLIER_EXTRA_MICROS`]. Otherwise
/// each pause would postpone the hedges that must hide the next one.
const OUTLIER_FACTOR: u64 = 4;
const OUTLIER_EXTRA_MICROS: u64 = 5_000;

/// The kinds of request that are timed. Each has its own usual latency.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::shard) enum Timed {
    /// A question that the peer answers from its own copy.
    Fetch,
    /// A forwarded read that needs no other zone.
    NearRead,
    /// A forwarded read that may need another zone.
    Read,
    /// A forwarded write.
    Write,
}

impl Timed {
    /// The kind of a forwarded request. `None` if its duration would say little about the peer: a routed
    /// request may wait for its key, and one at the level `all` waits for the slowest replica.
    #[inline]
    pub(in crate::shard) fn of_forwarded(
        level: Level,
        options: Options,
        writes: bool,
    ) -> Option<Self> {
        if options.routed || level == Level::All {
            None
        } else if writes {
            Some(Timed::Write)
        } else if options.local || level.is_one() {
            Some(Timed::NearRead)
        } else {
            Some(Timed::Read)
        }
    }
}

#[derive(Debug, Clone, Copy)]
struct TimedRequest {
    id: u64,
    kind: Timed,
    sent: Duration,
}

/// The estimate for one peer.
#[derive(Debug, Default)]
pub(super) struct Latency {
    timed: Option<TimedRequest>,
    /// The moving average for each kind of request, in microseconds.
    usual: [Option<u64>; 4],
    /// The longest of the recent samples, if it is noticeable, and until when it is remembered.
    worst: Duration,
    worst_until: Duration,
}

impl Latency {
    /// Begins to time a request, unless another one is being timed.
    #[inline]
    pub(super) fn on_sent(&mut self, id: u64, kind: Timed, now: Duration) {
        if self.timed.is_none_or(|it| is_lost(it, now)) {
            self.timed = Some(TimedRequest { id, kind, sent: now });
        }
    }

    /// Takes a sample if a message answers the request that is being timed.
    #[inline]
    pub(super) fn on_message(&mut self, id: u64, now: Duration) {
        if let Some(TimedRequest { kind, sent, .. }) = self.timed.take_if(|it| it.id == id) {
            self.add_sample(kind, now.saturating_sub(sent), now);
        }
    }

    fn add_sample(&mut self, kind: Timed, took: Duration, now: Duration) {
        let micros = took.min(MEMORY_MAX).as_micros() as u64;
        let usual = &mut self.usual[kind as usize];
        *usual = Some(usual.map_or(micros, |usual| {
            let sample = micros.min(usual * OUTLIER_FACTOR + OUTLIER_EXTRA_MICROS);
            (usual * (SMOOTHING - 1) + sample) / SMOOTHING
        }));
        if took >= NOTICEABLE && (took >= self.worst || now >= self.worst_until) {
            self.worst = took;
            self.worst_until = now + took.saturating_mul(MEMORY_FACTOR).min(MEMORY_MAX);
        }
    }

    /// Stops waiting for the answer that is being timed, because its lane has broken.
    pub(super) fn on_lane_lost(&mut self) {
        self.timed = None;
    }

    /// The usual latency of a kind of request in microseconds, once one has been answered.
    #[inline]
    pub(super) fn usual_micros(&self, kind: Timed) -> Option<u64> {
        self.usual[kind as usize]
    }

    /// The longest that the peer has recently taken, or has taken so far for the request that is being
    /// timed. Other messages of the peer do not shorten it: on a slow link they keep arriving.
    #[inline]
    pub(super) fn recent(&self, now: Duration) -> Duration {
        let worst = if now < self.worst_until { self.worst } else { Duration::ZERO };
        match self.timed.filter(|it| !is_lost(*it, now)) {
            Some(timed) => worst.max(now.saturating_sub(timed.sent)),
            None => worst,
        }
    }
}

/// Whether no answer is expected any more. A peer drops some frames, such as one for another shard.
#[inline]
fn is_lost(request: TimedRequest, now: Duration) -> bool {
    now.as_secs() > request.sent.as_secs() + MEMORY_MAX.as_secs()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// Times a fetch that is sent at `sent` and answered `took` milliseconds later.
    fn answer(latency: &mut Latency, sent: u64, took: u64) {
        latency.on_sent(sent, Timed::Fetch, ms(sent));
        latency.on_message(sent, ms(sent + took));
    }

    #[test]
    fn only_the_answer_to_the_timed_request_ends_the_wait() {
        let mut latency = Latency::default();
        latency.on_sent(1, Timed::Fetch, ms(0));
        latency.on_sent(2, Timed::Fetch, ms(20));
        latency.on_message(2, ms(30));
        assert_eq!(latency.recent(ms(40)), ms(40));
        latency.on_message(1, ms(50));
        assert_eq!(latency.recent(ms(90)), ms(50));
    }

    #[test]
    fn a_pause_is_remembered_in_proportion_to_its_length() {
        for (pause, remembered) in [(12, 1_200), (50, 5_000), (400, 10_000)] {
            let mut latency = Latency::default();
            answer(&mut latency, 0, pause);
            answer(&mut latency, 500, 1);
            assert_eq!(latency.recent(ms(pause + remembered - 1)), ms(pause));
            assert_eq!(latency.recent(ms(pause + remembered)), Duration::ZERO);
        }
    }

    #[test]
    fn a_pause_hardly_changes_the_usual_latency_but_a_lasting_change_does() {
        let mut latency = Latency::default();
        answer(&mut latency, 0, 1);
        answer(&mut latency, 10, 400);
        assert_eq!(latency.usual_micros(Timed::Fetch), Some(1_500));
        (1..60).for_each(|second| answer(&mut latency, second * 1_000, 40));
        assert!(latency.usual_micros(Timed::Fetch) > Some(36_000));
        assert_eq!(latency.usual_micros(Timed::Read), None);
    }

    #[test]
    fn a_request_that_is_never_answered_is_forgotten() {
        let mut latency = Latency::default();
        latency.on_sent(1, Timed::Fetch, ms(0));
        assert_eq!(latency.recent(ms(11_000)), Duration::ZERO);
        answer(&mut latency, 11_000, 2);
        assert_eq!(latency.usual_micros(Timed::Fetch), Some(2_000));
    }
}
