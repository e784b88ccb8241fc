//! Finds the members whose data lanes are open but carry nothing, although their heartbeats arrive.
//!
//! A network with a wrong MTU passes heartbeats and handshakes, and drops the first large packet again
//! and again. So the members are sent a *check* in turn: a request of more than a packet's worth, which
//! their shard answers without its disk. It queues behind whatever else the lane carries, so it also
//! shows a lane that other data has blocked.
//!
//! A link may work for a moment whenever its member is avoided, and fail again afterwards. So a lane that
//! was late is *on probation*: it has stalled as soon as it is late again, and after a stall its member
//! gets writes but coordinates nothing.
//!
//! On a link that is merely too slow for the writes, a check can wait for many seconds. A lane that is
//! moving is late, but has not stalled. If it is late again, its member coordinates nothing, as after a stall.
//!
//! Invariant: a lane that has stalled counts as working again only after it has answered in time, and not
//! before [`RECOVERY_TIME`] has passed. Not here: what follows from a stall (`stalls`).

use std::collections::BTreeMap;
use std::ops::Bound;
use std::time::Duration;

use ringdove_protocol::ring::MemberNumber;
use ringdove_protocol::timeouts::TimeoutFactor;
use ringdove_protocol::wire::CheckId;

use super::RemoteMember;
use super::stalls::RECOVERY_TIME;
use crate::event::{Effect, Now};

/// The time between two checks of this node, and between the repetitions of one that has no answer.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// A lane is late if a check has no answer after this many repetitions, which take 2.5 s. New commands
/// then go to other coordinators, but the requests in flight may still succeed.
const LATE_REPETITIONS: u32 = 5;
/// It has stalled after 6 s. By then requests have timed out on it, and a stalled shard at either end has
/// been reported as that.
const STALL_REPETITIONS: u32 = 12;
/// A lane that is closed after this many repetitions has stalled too. The other end takes its turns at
/// other times, so it may find the stall a little earlier, and then closes the lane.
const CLOSED_STALL_REPETITIONS: u32 = STALL_REPETITIONS - 3;

/// The checks of the lanes to all members.
#[derive(Debug, Default)]
pub(super) struct LaneChecks {
    /// When the next check is due; `None` until a lane has opened.
    next: Option<Now>,
    last_checked: Option<MemberNumber>,
    last_number: u64,
    unanswered: BTreeMap<MemberNumber, Check>,
    stalled: BTreeMap<MemberNumber, StalledLane>,
    probations: BTreeMap<MemberNumber, Probation>,
}

#[derive(Debug, Clone, Copy)]
struct Probation {
    until: Now,
    /// Whether the lane has stalled, or was late twice.
    is_relapse: bool,
}

#[derive(Debug, Clone, Copy)]
struct Check {
    id: CheckId,
    /// How often it has been sent on an open lane.
    sent: u32,
    /// What `sent` was when the lane last moved, if it has.
    moved_at: Option<u32>,
}

#[derive(Debug, Clone, Copy)]
struct StalledLane {
    /// The lane of the check that has found it.
    lane: u64,
    /// The last time at which that check had no answer.
    at: Now,
}

impl LaneChecks {
    /// Begins to check, because a lane has opened.
    pub fn begin(&mut self, now: Now) {
        self.next.get_or_insert(now + CHECK_INTERVAL);
    }

    /// When [`LaneChecks::tick`] has work.
    pub fn next_deadline(&self) -> Option<Now> {
        self.next
    }

    /// Whether a lane to this member has stalled.
    pub fn has_stalled(&self, member: MemberNumber) -> bool {
        self.stalled.contains_key(&member)
    }

    /// The members whose lanes are late, or on probation after a relapse. One may appear twice.
    pub fn late(&self) -> impl Iterator<Item = MemberNumber> {
        let late = self.unanswered.iter().filter(|(_, check)| check.sent > LATE_REPETITIONS);
        let on_probation = self.probations.iter().filter(|(_, it)| it.is_relapse);
        late.map(|(member, _)| *member).chain(on_probation.map(|(member, _)| *member))
    }

    /// Forgets the checks in flight, because it is this node's fault that their answers are not read.
    /// Returns whether one was late.
    pub fn forget_unanswered(&mut self) -> bool {
        let was_late = self.unanswered.values().any(|check| check.sent > LATE_REPETITIONS);
        self.unanswered.clear();
        was_late
    }

    /// Sends the checks that are due. Returns whether the set of late or stalled lanes has changed.
    pub fn tick(
        &mut self,
        now: Now,
        others: &BTreeMap<MemberNumber, RemoteMember>,
        factor: TimeoutFactor,
        effects: &mut Vec<Effect>,
    ) -> bool {
        if self.next.is_none_or(|next| now < next) {
            return false;
        }
        self.next = Some(now + CHECK_INTERVAL * factor);
        // Whatever else keeps a member from answering is reported as that.
        let is_checked = |member: &MemberNumber| {
            others
                .get(member)
                .is_some_and(|it| it.up && it.lane == Some(true) && it.stall.is_none())
        };
        let before = self.troubled();
        self.stalled.retain(|member, _| others.get(member).is_some_and(|known| known.up));
        // While answers are slow, the lane may be about to be late again.
        let is_slow = |member| self.unanswered.get(&member).is_some_and(|check| check.sent > 0);
        self.probations.retain(|member, it| now < it.until || is_slow(*member));
        // A check outlasts its lane. The other end closes that as soon as it has found the stall itself.
        self.unanswered
            .retain(|member, _| others.get(member).is_some_and(|it| it.up && it.stall.is_none()));
        let after = self.last_checked.map_or(Bound::Unbounded, Bound::Excluded);
        let in_turn = others.range((after, Bound::Unbounded)).chain(others).map(|(it, _)| *it);
        if let Some(member) = { in_turn }.find(is_checked) {
            self.last_checked = Some(member);
            self.last_number += 1;
            // Only the lane that has stalled can show that it works again.
            let lane = self.stalled.get(&member).map_or(self.last_number, |it| it.lane);
            let id = CheckId { lane, serial: self.last_number as u16 };
            self.unanswered.entry(member).or_insert(Check { id, sent: 0, moved_at: None });
        }
        for (member, check) in self.unanswered.iter_mut().filter(|(it, _)| is_checked(it)) {
            let was_late =
                self.probations.contains_key(member) || self.stalled.contains_key(member);
            let stalls_at = match check.moved_at {
                // The last bytes leave the socket's buffer unseen.
                Some(moved_at) => moved_at.saturating_add(STALL_REPETITIONS),
                None if was_late => LATE_REPETITIONS,
                None => STALL_REPETITIONS,
            };
            if check.sent >= stalls_at {
                self.stalled.insert(*member, StalledLane { lane: check.id.lane, at: now });
            }
            check.sent = check.sent.saturating_add(1);
            // A check is repeated, because it is lost if its lane is replaced.
            effects.push(Effect::CheckLane(*member, check.id));
        }
        self.troubled() != before
    }

    fn troubled(&self) -> [Vec<MemberNumber>; 2] {
        [self.late().collect(), self.stalled.keys().copied().collect()]
    }

    /// Notes that the lanes to a member have closed. If they were about to stall, they count as stalled
    /// at once. Their replacements carry small frames for a moment, so requests would rely on them.
    pub fn on_closed(&mut self, now: Now, member: MemberNumber) {
        if let Some(check) = self.unanswered.get(&member)
            && check.moved_at.is_none()
            && check.sent >= CLOSED_STALL_REPETITIONS
        {
            self.stalled.insert(member, StalledLane { lane: check.id.lane, at: now });
        }
    }

    /// Notes that the lane of a member's check is moving.
    pub fn on_moved(&mut self, member: MemberNumber) {
        if let Some(check) = self.unanswered.get_mut(&member) {
            check.moved_at = Some(check.sent);
        }
    }

    /// Handles the answer to a check. Returns whether its lane is no longer late, or no longer stalled.
    pub fn on_answer(&mut self, now: Now, member: MemberNumber, serial: u16) -> bool {
        // On a lane that is far behind, the answers to the repetitions of earlier checks keep arriving.
        if self.unanswered.get(&member).is_none_or(|check| check.id.serial != serial) {
            return false;
        }
        let was_late = self.unanswered.remove(&member).is_some_and(|it| it.sent > LATE_REPETITIONS);
        let has_recovered =
            self.stalled.get(&member).is_some_and(|it| now >= it.at + RECOVERY_TIME);
        if has_recovered {
            self.stalled.remove(&member);
        }
        if was_late || has_recovered {
            let is_relapse = has_recovered || self.probations.contains_key(&member);
            self.probations.insert(member, Probation { until: now + RECOVERY_TIME, is_relapse });
        }
        was_late || has_recovered
    }
}
