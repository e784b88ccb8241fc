//! Peers that are asked last: *slow* ones, which owe this shard an answer, and *lagging* ones,
//! which have missed writes.
//!
//! The failure detector needs seconds to find that a host is gone. A shard that waits for an answer
//! notices within milliseconds, and need not wait for that peer again on every read. A node that is
//! only paused or busy is spared in the same way. A lagging node is busy catching up, and each of
//! its stale answers would cost a read repair.
//!
//! A peer that has not answered a routed request for a while is sent a *probe*, which it can answer
//! at once. That tells a peer that is busy from one that is *silent*.
//!
//! Invariant: this only decides an order. A slow peer is still asked when its answer is needed, and
//! any message from it ends its slowness. Not here: which members are down (`control`), and when a
//! read is hedged (`pacing`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringdove_protocol::ring::MemberNumber;

/// A peer that was asked and sends nothing for this long is slow.
const SLOW_AFTER: Duration = Duration::from_millis(3);
/// A peer that has missed writes is avoided for this long. After that, a read shows whether it has
/// caught up.
const LAGGING_FOR: Duration = Duration::from_millis(100);
/// A routed request waits this long before its coordinator is probed. No peer is probed more often.
pub(in crate::shard) const PROBE_INTERVAL: Duration = Duration::from_millis(100);
/// A lane that is late has been silent for at least this long.
const LATE_LANE_SILENCE: Duration = Duration::from_secs(2);

/// The peers that are asked last. There are few, so plain lists are enough.
#[derive(Debug, Default)]
pub(in crate::shard) struct SlowPeers {
    /// The peers that were asked and have sent nothing since, each with the time from which it is
    /// slow. Zero marks a peer that a request has already waited for in vain.
    awaited: Vec<(MemberNumber, Duration)>,
    /// The peers that have missed writes, each with the time until which it is avoided.
    lagging: Vec<(MemberNumber, Duration)>,
    /// The peers that have sent nothing since they were probed, each with the time of that probe.
    probed: Vec<(MemberNumber, Duration)>,
    /// The peers whose lanes drop large messages. They stay silent whatever small ones arrive.
    late_lanes: Vec<MemberNumber>,
    /// The members that hand keys over or take them back, each with the ID of its notice.
    handovers: Vec<(MemberNumber, u64)>,
    /// When each peer may be probed again.
    next_probes: BTreeMap<MemberNumber, Duration>,
}

impl SlowPeers {
    /// Records that a peer was asked for something that it can answer at once.
    #[inline]
    pub(in crate::shard) fn on_request_sent(&mut self, member: MemberNumber, now: Duration) {
        // The time runs from the oldest unanswered request.
        if self.awaited.iter().all(|(other, _)| *other != member) {
            self.awaited.push((member, now + SLOW_AFTER));
        }
    }

    /// Records that a request has waited for these peers in vain.
    pub(in crate::shard) fn mark_late(&mut self, members: &BTreeSet<MemberNumber>) {
        for member in members {
            self.awaited.retain(|(other, _)| other != member);
            self.awaited.push((*member, Duration::ZERO));
        }
    }

    /// Records that a message from a peer has arrived.
    #[inline]
    pub(in crate::shard) fn on_message(&mut self, member: MemberNumber) {
        if let Some(index) = self.awaited.iter().position(|(other, _)| *other == member) {
            self.awaited.swap_remove(index);
        }
        if !self.probed.is_empty() {
            self.forget_probe(member);
        }
    }

    /// Records a probe of a peer, unless it was probed just now. Returns whether to send it.
    pub(in crate::shard) fn begin_probe(&mut self, member: MemberNumber, now: Duration) -> bool {
        let next = self.next_probes.entry(member).or_default();
        if now < *next {
            return false;
        }
        *next = now + PROBE_INTERVAL;
        if self.probed_at(member).is_none() {
            self.probed.push((member, now));
        }
        true
    }

    #[cold]
    fn forget_probe(&mut self, member: MemberNumber) {
        match self.late_lanes.contains(&member) {
            true => self.mark_late(&BTreeSet::from([member])),
            false => self.probed.retain(|(other, _)| *other != member),
        }
    }

    /// Makes these peers count as silent, in place of those of the last call.
    pub(in crate::shard) fn set_late_lanes(&mut self, late: &[MemberNumber], now: Duration) {
        let before = std::mem::replace(&mut self.late_lanes, late.to_vec());
        self.probed.retain(|(member, _)| before.contains(member) == late.contains(member));
        self.mark_late(&late.iter().copied().collect());
        let new = late.iter().filter(|member| !before.contains(member));
        self.probed.extend(new.map(|member| (*member, now.saturating_sub(LATE_LANE_SILENCE))));
    }

    /// Records a member's notice that it is stopping or returning.
    pub(in crate::shard) fn begin_handover(&mut self, member: MemberNumber, notice: u64) {
        self.handovers.push((member, notice));
    }

    /// Records that a member has released the requests that its notice held back.
    pub(in crate::shard) fn end_handover(&mut self, member: MemberNumber, notice: u64) {
        self.handovers.retain(|other| *other != (member, notice));
    }

    /// Whether routed requests for a member must be held back.
    #[inline]
    pub(in crate::shard) fn is_in_handover(&self, member: MemberNumber) -> bool {
        self.handovers.iter().any(|(other, _)| *other == member)
    }

    /// Forgets what only holds for the lost connection to a peer.
    pub(in crate::shard) fn on_lane_lost(&mut self, member: MemberNumber) {
        self.forget_probe(member);
        self.handovers.retain(|(other, _)| *other != member);
    }

    /// When a peer was first probed, if it has sent nothing since.
    #[inline]
    pub(in crate::shard) fn probed_at(&self, member: MemberNumber) -> Option<Duration> {
        self.probed.iter().find(|(other, _)| *other == member).map(|(_, at)| *at)
    }

    /// Whether a peer is slow.
    pub(in crate::shard) fn is_slow(&self, member: MemberNumber, now: Duration) -> bool {
        self.awaited.iter().any(|(other, from)| *other == member && *from <= now)
    }

    /// Whether a peer was asked at least a [`PROBE_INTERVAL`] ago, and has sent nothing since.
    pub(in crate::shard) fn is_probe_due(&self, member: MemberNumber, now: Duration) -> bool {
        now.checked_sub(PROBE_INTERVAL - SLOW_AFTER).is_some_and(|then| self.is_slow(member, then))
    }

    /// Whether a request has waited for a peer in vain, and the peer has sent nothing since.
    pub(in crate::shard) fn is_late(&self, member: MemberNumber) -> bool {
        self.awaited.contains(&(member, Duration::ZERO))
    }

    /// The first criterion of the order where peers are in several zones: the own zone, then the
    /// others, then the peers that a request has waited for in vain. Being slow does not count,
    /// because a round trip to another zone may take far longer than [`SLOW_AFTER`].
    pub(in crate::shard) fn distance(&self, member: MemberNumber, is_far: bool) -> u8 {
        if self.is_late(member) { 2 } else { u8::from(is_far) }
    }

    /// Records that a peer's answer showed that it has missed writes.
    pub(in crate::shard) fn mark_lagging(&mut self, member: MemberNumber, now: Duration) {
        self.lagging.retain(|(other, until)| *other != member && now < *until);
        self.lagging.push((member, now + LAGGING_FOR));
    }

    /// The rank of a peer. Lower ranks are asked first:
    ///
    /// - 0: normal.
    /// - 1: slow.
    /// - 2: lagging.
    /// - 3: both slow and lagging, or a request has already waited for it in vain.
    #[inline]
    pub(in crate::shard) fn rank(&self, member: MemberNumber, now: Duration) -> u8 {
        if self.lagging.iter().any(|(other, until)| *other == member && now < *until) {
            return 2 + u8::from(self.is_slow(member, now));
        }
        match self.awaited.iter().find(|(other, from)| *other == member && *from <= now) {
            None => 0,
            Some((_, Duration::ZERO)) => 3,
            Some(_) => 1,
        }
    }

    /// Sorts the replicas that a read asks by rank. Replicas of equal rank keep their order.
    pub(in crate::shard) fn ranked<C: FromIterator<MemberNumber>>(
        &self,
        now: Duration,
        members: impl Iterator<Item = MemberNumber>,
    ) -> C {
        let mut members = Vec::from_iter(members);
        members.sort_by_key(|member| self.rank(*member, now));
        members.into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_peer_is_asked_last_until_it_sends_a_message() {
        let members = [1, 2, 3].map(MemberNumber);
        let [first, second, _] = members;
        let order = |slow: &SlowPeers, now| slow.ranked::<Vec<_>>(now, members.into_iter());
        let mut slow = SlowPeers::default();
        slow.on_request_sent(first, SLOW_AFTER);
        slow.on_request_sent(first, SLOW_AFTER * 2);
        assert_eq!(order(&slow, SLOW_AFTER), members, "it has some time");
        assert_eq!(order(&slow, SLOW_AFTER * 2), [2, 3, 1].map(MemberNumber));
        slow.mark_late(&BTreeSet::from([second]));
        assert_eq!(order(&slow, SLOW_AFTER * 2), [3, 1, 2].map(MemberNumber));
        slow.on_message(first);
        assert_eq!(order(&slow, SLOW_AFTER * 9), [1, 3, 2].map(MemberNumber));
        slow.on_message(second);
        assert_eq!(order(&slow, SLOW_AFTER * 9), members);
    }

    #[test]
    fn a_peer_is_due_for_a_probe_only_if_it_has_sent_nothing_for_a_whole_interval() {
        let member = MemberNumber(1);
        let mut slow = SlowPeers::default();
        slow.on_request_sent(member, Duration::ZERO);
        assert!(!slow.is_probe_due(member, PROBE_INTERVAL / 2));
        assert!(slow.is_probe_due(member, PROBE_INTERVAL));
        slow.on_message(member);
        slow.on_request_sent(member, PROBE_INTERVAL);
        assert!(!slow.is_probe_due(member, PROBE_INTERVAL * 3 / 2));
        assert!(slow.is_probe_due(member, PROBE_INTERVAL * 2));
    }

    #[test]
    fn a_lagging_peer_is_avoided_for_a_while_unless_the_other_one_is_late() {
        let [behind, other] = [1, 2].map(MemberNumber);
        let first =
            |slow: &SlowPeers, now| slow.ranked::<Vec<_>>(now, [behind, other].into_iter())[0];
        let mut slow = SlowPeers::default();
        slow.mark_lagging(behind, SLOW_AFTER);
        slow.on_message(behind);
        assert_eq!(
            [LAGGING_FOR, LAGGING_FOR + SLOW_AFTER].map(|now| first(&slow, now)),
            [other, behind]
        );
        slow.on_request_sent(other, SLOW_AFTER);
        assert_eq!(first(&slow, LAGGING_FOR), other);
        slow.mark_late(&BTreeSet::from([other]));
        assert_eq!(first(&slow, LAGGING_FOR), behind);
    }
}
