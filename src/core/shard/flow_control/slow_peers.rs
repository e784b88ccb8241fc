//! Members that owe this shard an answer for longer than usual, or that have missed writes: they are asked last.
//!
//! The members agree within seconds that a host is gone. A shard that waits for its answer notices within milliseconds, and
//! need not wait for it again with every read. A node that only pauses, or has much to do, is left alone for as long. One
//! that catches up has much to do, too, and each of its old answers would cost a repair.
//!
//! Invariant: this is an order, and nothing else. A silent member is still asked where its answer is needed, and one
//! message from it is enough to make it a replica like any other. Not here: which members are down (`control`), and
//! when another one is asked as well (`pace`).

use std::collections::BTreeSet;
use std::time::Duration;

use crate::ring::MemberNumber;

/// A member that was asked and sends nothing for so long is silent.
const SLOW_AFTER: Duration = Duration::from_millis(3);
/// A member that has missed writes is spared for so long. Then a read shows whether it has caught up.
const LAGGING_FOR: Duration = Duration::from_millis(100);

/// The members that are asked last. There are few.
#[derive(Debug, Default)]
pub(in crate::shard) struct SlowPeers {
    /// Those that were asked and have not been heard since, each with the time from which it is silent.
    awaited: Vec<(MemberNumber, Duration)>,
    /// Those that have missed writes, each with the time until which it is spared.
    lagging: Vec<(MemberNumber, Duration)>,
}

impl SlowPeers {
    /// This member was asked for something that it can answer at once.
    #[inline]
    pub(in crate::shard) fn on_request_sent(&mut self, member: MemberNumber, now: Duration) {
        if self.awaited.iter().all(|(other, _)| *other != member) {
            self.awaited.push((member, now + SLOW_AFTER));
        }
    }

    /// These members are late with an answer.
    pub(in crate::shard) fn mark_late(&mut self, members: &BTreeSet<MemberNumber>) {
        for member in members {
            self.on_message(*member);
            self.awaited.push((*member, Duration::ZERO));
        }
    }

    /// A message from this member arrived.
    #[inline]
    pub(in crate::shard) fn on_message(&mut self, member: MemberNumber) {
        if let Some(place) = self.awaited.iter().position(|(other, _)| *other == member) {
            self.awaited.swap_remove(place);
        }
    }

    /// Whether this member is silent.
    pub(in crate::shard) fn is_slow(&self, member: MemberNumber, now: Duration) -> bool {
        self.awaited.iter().any(|(other, from)| *other == member && *from <= now)
    }

    /// This member's answer showed that it has missed writes.
    pub(in crate::shard) fn mark_lagging(&mut self, member: MemberNumber, now: Duration) {
        self.lagging.retain(|(other, until)| *other != member && now < *until);
        self.lagging.push((member, now + LAGGING_FOR));
    }

    /// Members are asked in the order of this number, which is 0 for most. One that is behind comes before a silent one only
    /// once a request has waited for that one in vain.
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

    /// The replicas that a read asks, in their order as far as their rank is the same.
    pub(in crate::shard) fn ranked<C: FromIterator<MemberNumber>>(
        &self,
        now: Duration,
        members: impl Iterator<Item = MemberNumber>,
    ) -> C {
        let mut members = Vec::from_iter(members);
        members.sort_by_key(|member| self.rank(*member, now));
        members.into_iter().collect()
    }

    /// The members in their order, but silent ones last. Forwarded requests change their way no more often than that, because
    /// they must not overtake each other.
    pub(in crate::shard) fn slow_last<C: FromIterator<MemberNumber>>(
        &self,
        now: Duration,
        members: impl Iterator<Item = MemberNumber>,
    ) -> C {
        let (silent, heard): (Vec<_>, Vec<_>) =
            members.partition(|member| self.is_slow(*member, now));
        heard.into_iter().chain(silent).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_asked_last_from_when_it_is_silent_until_it_is_heard() {
        let members = [1, 2, 3].map(MemberNumber);
        let [first, second, _] = members;
        let order = |silent: &SlowPeers, now| silent.slow_last::<Vec<_>>(now, members.into_iter());
        let mut silent = SlowPeers::default();
        silent.on_request_sent(first, SLOW_AFTER);
        silent.on_request_sent(first, SLOW_AFTER * 2);
        assert_eq!(order(&silent, SLOW_AFTER), members, "it has some time");
        assert_eq!(order(&silent, SLOW_AFTER * 2), [2, 3, 1].map(MemberNumber));
        silent.mark_late(&BTreeSet::from([second]));
        assert_eq!(order(&silent, SLOW_AFTER * 2), [3, 1, 2].map(MemberNumber));
        silent.on_message(first);
        assert_eq!(order(&silent, SLOW_AFTER * 9), [1, 3, 2].map(MemberNumber));
        silent.on_message(second);
        assert_eq!(order(&silent, SLOW_AFTER * 9), members);
    }

    #[test]
    fn a_member_that_is_behind_is_spared_for_a_while_unless_the_other_one_is_late() {
        let [behind, other] = [1, 2].map(MemberNumber);
        let first =
            |silent: &SlowPeers, now| silent.ranked::<Vec<_>>(now, [behind, other].into_iter())[0];
        let mut silent = SlowPeers::default();
        silent.mark_lagging(behind, SLOW_AFTER);
        silent.on_message(behind);
        assert_eq!(
            [LAGGING_FOR, LAGGING_FOR + SLOW_AFTER].map(|now| first(&silent, now)),
            [other, behind]
        );
        silent.on_request_sent(other, SLOW_AFTER);
        assert_eq!(first(&silent, LAGGING_FOR), other);
        silent.mark_late(&BTreeSet::from([other]));
        assert_eq!(first(&silent, LAGGING_FOR), behind);
    }
}
