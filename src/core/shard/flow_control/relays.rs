//! The writes that each relay has yet to answer. They tell which replica of a zone should be the
//! relay, and when a relayed write is overdue.
//!
//! A lane delivers in order, so a write waits behind earlier ones. It therefore gets time for their
//! bytes as well as its own, and a short stall makes only the front of a queue overdue. After that
//! time it is still not overdue as long as the queue moves: sending values again would only slow
//! the link further.
//!
//! Invariant: this only decides routes and timers, and never which answers count. Not here: what is
//! done about an overdue write (`put::routes`).

use std::collections::VecDeque;
use std::time::Duration;

use ringdove_protocol::ring::MemberNumber;

/// The round trip that is assumed until a relay has answered.
const ROUND_TRIP_ASSUMED: Duration = Duration::from_millis(100);
/// The newest round trip has one part in this many of the moving average.
const SMOOTHING: u32 = 8;
/// No write is overdue sooner. Between racks a round trip is shorter than the jitter of an fsync.
const PATIENCE_MIN: Duration = Duration::from_millis(20);
/// The time that each byte adds. This is 1 MB/s, because a connection that has been idle needs
/// several round trips to reach its full speed.
const PATIENCE_PER_BYTE: Duration = Duration::from_micros(1);
/// A relay is replaced when it has been overdue for this long, even if no request waits for it.
/// Writes may overtake each other when the relay changes, so a short stall is no reason.
const SILENT_AFTER: Duration = Duration::from_millis(250);
/// The limit on the unanswered writes that are tracked for one relay.
const UNANSWERED_MAX: usize = 1 << 16;

/// The members that this shard has used as relays. There are few, so a plain list is enough.
#[derive(Debug, Default)]
pub(in crate::shard) struct Relays(Vec<RelayState>);

#[derive(Debug)]
struct RelayState {
    member: MemberNumber,
    /// The moving average of the time from sending a write to the relay's answer.
    round_trip: Option<Duration>,
    /// The writes without an answer, by ascending request ID.
    unanswered: VecDeque<SentWrite>,
    /// The sum of their bytes.
    unanswered_bytes: u64,
    /// When the relay last answered one of those writes.
    answered_at: Duration,
    /// Whether a write has waited for the relay in vain since its last answer.
    was_awaited_in_vain: bool,
}

#[derive(Debug)]
struct SentWrite {
    id: u64,
    at: Duration,
    bytes: u32,
}

/// Whether a request ID was drawn no later than another. IDs may wrap around.
fn is_at_most(id: u64, other: u64) -> bool {
    other.wrapping_sub(id) <= u64::MAX / 2
}

fn patience(round_trip: Option<Duration>, bytes: u32) -> Duration {
    (round_trip.unwrap_or(ROUND_TRIP_ASSUMED) * 2).max(PATIENCE_MIN) + PATIENCE_PER_BYTE * bytes
}

impl RelayState {
    fn new(member: MemberNumber, now: Duration) -> Self {
        RelayState {
            member,
            round_trip: None,
            unanswered: VecDeque::new(),
            unanswered_bytes: 0,
            answered_at: now,
            was_awaited_in_vain: false,
        }
    }

    /// When the oldest unanswered write is overdue.
    fn overdue_at(&self) -> Option<Duration> {
        let oldest = self.unanswered.front()?;
        Some(oldest.at.max(self.answered_at) + patience(self.round_trip, oldest.bytes))
    }
}

impl Relays {
    fn get(&self, member: MemberNumber) -> Option<&RelayState> {
        self.0.iter().find(|relay| relay.member == member)
    }

    fn get_mut(&mut self, member: MemberNumber) -> Option<&mut RelayState> {
        self.0.iter_mut().find(|relay| relay.member == member)
    }

    /// Chooses the relay among the replicas of one zone: the first that is not silent. If all are,
    /// the link is the likely cause, and the first is as good as any.
    pub(in crate::shard) fn choose(
        &self,
        replicas: &[MemberNumber],
        now: Duration,
    ) -> MemberNumber {
        let is_silent = |relay: &RelayState| {
            relay.was_awaited_in_vain
                || relay.overdue_at().is_some_and(|at| at + SILENT_AFTER <= now)
        };
        let answering = replicas.iter().find(|member| !self.get(**member).is_some_and(is_silent));
        *answering.unwrap_or(&replicas[0])
    }

    /// Records that a write of this many bytes was sent to a relay. Returns the earliest time at
    /// which it is overdue.
    pub(in crate::shard) fn on_sent(
        &mut self,
        member: MemberNumber,
        id: u64,
        bytes: u32,
        now: Duration,
    ) -> Duration {
        let index = self.0.iter().position(|relay| relay.member == member).unwrap_or_else(|| {
            self.0.push(RelayState::new(member, now));
            self.0.len() - 1
        });
        let relay = &mut self.0[index];
        let queued = relay.unanswered_bytes + u64::from(bytes);
        if relay.unanswered.len() < UNANSWERED_MAX {
            relay.unanswered.push_back(SentWrite { id, at: now, bytes });
            relay.unanswered_bytes = queued;
        }
        now + patience(relay.round_trip, u32::try_from(queued).unwrap_or(u32::MAX))
    }

    /// Records a member's answer to a write, whether or not that write still waits for it.
    #[inline]
    pub(in crate::shard) fn on_answer(&mut self, member: MemberNumber, id: u64, now: Duration) {
        if !self.0.is_empty() {
            self.note_answer(member, id, now);
        }
    }

    #[inline(never)]
    fn note_answer(&mut self, member: MemberNumber, id: u64, now: Duration) {
        let Some(relay) = self.get_mut(member) else { return };
        relay.was_awaited_in_vain = false;
        // Earlier writes have arrived too, or are lost for good.
        while relay.unanswered.front().is_some_and(|sent| is_at_most(sent.id, id))
            && let Some(sent) = relay.unanswered.pop_front()
        {
            relay.answered_at = now;
            relay.unanswered_bytes -= u64::from(sent.bytes);
            if sent.id == id {
                let took = now.saturating_sub(sent.at);
                let smoothed = |usual: Duration| (usual * (SMOOTHING - 1) + took) / SMOOTHING;
                relay.round_trip = Some(relay.round_trip.map_or(took, smoothed));
            }
        }
    }

    /// Records that a write has waited for a relay in vain.
    pub(in crate::shard) fn mark_overdue(&mut self, member: MemberNumber) {
        if let Some(relay) = self.get_mut(member) {
            relay.was_awaited_in_vain = true;
        }
    }

    /// Forgets a member whose lane broke, because the writes in flight will never be answered.
    pub(in crate::shard) fn forget(&mut self, member: MemberNumber) {
        self.0.retain(|relay| relay.member != member);
    }

    /// How long an answer to a write of this many bytes may take: two usual round trips, and the
    /// time for its transfer.
    pub(in crate::shard) fn patience(&self, member: MemberNumber, bytes: u32) -> Duration {
        patience(self.get(member).and_then(|relay| relay.round_trip), bytes)
    }

    /// When the relay is overdue, if it has yet to answer the write with this ID.
    pub(in crate::shard) fn overdue_at(&self, member: MemberNumber, id: u64) -> Option<Duration> {
        let relay = self.get(member)?;
        relay.overdue_at().filter(|_| is_at_most(relay.unanswered[0].id, id))
    }

    /// When the relay last answered a write that it had to pass on.
    pub(in crate::shard) fn answered_at(&self, member: MemberNumber) -> Duration {
        self.get(member).map_or(Duration::ZERO, |relay| relay.answered_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const P: MemberNumber = MemberNumber(4);
    const Q: MemberNumber = MemberNumber(5);

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn a_small_write_behind_a_large_one_waits_as_long_as_the_queue_moves() {
        let mut relays = Relays::default();
        // The IDs wrap around.
        let [first, large, small] = [u64::MAX - 1, u64::MAX, 1];
        relays.on_sent(P, first, 0, ms(0));
        assert_eq!(relays.overdue_at(P, first), Some(ms(200)), "no round trip is known yet");
        relays.on_answer(P, first, ms(40));
        relays.on_sent(P, large, 1_000_000, ms(100));
        relays.on_sent(P, small, 0, ms(100));
        assert_eq!(relays.overdue_at(P, first), None);
        assert_eq!(relays.overdue_at(P, small), Some(ms(100 + 80 + 1_000)));
        relays.on_answer(P, large, ms(460));
        assert_eq!(relays.overdue_at(P, small), Some(ms(460 + 2 * 80)));
    }

    #[test]
    fn a_write_gets_time_for_the_bytes_that_are_ahead_of_it() {
        let mut relays = Relays::default();
        let due = [1, 2, 3].map(|id| relays.on_sent(P, id, 100_000, ms(0)));
        assert_eq!(due, [300, 400, 500].map(ms));
        relays.on_answer(P, 2, ms(40));
        assert_eq!(relays.on_sent(P, 4, 0, ms(40)), ms(40 + 80 + 100));
    }

    #[test]
    fn a_silent_relay_is_replaced_until_it_answers_a_later_write() {
        let mut relays = Relays::default();
        relays.on_sent(P, 1, 0, ms(0));
        assert_eq!([449, 450].map(|now| relays.choose(&[P, Q], ms(now))), [P, Q]);
        relays.on_sent(Q, 2, 0, ms(450));
        assert_eq!(relays.choose(&[P, Q], ms(9_000)), P, "all are silent");
        relays.on_answer(Q, 2, ms(9_000));
        assert_eq!(relays.choose(&[P, Q], ms(9_000)), Q);
        relays.on_answer(P, 2, ms(9_001));
        assert_eq!(relays.choose(&[P, Q], ms(9_001)), P);
    }
}
