//! Members that answer heartbeats but do not store writes in time, and whether they are avoided.
//!
//! A node's watchdog finds that its own disk or one of its shards has stalled, and its heartbeats say so.
//! Its peers find lanes that have stalled (`lane_checks`). Such a member is *avoided*: the shards treat it
//! as down, so that no request waits for it, and it coordinates nothing itself.
//!
//! Invariant: a member is avoided only if each of its partitions has a quorum of working replicas
//! without it. So nodes that are all slow keep serving, in their usual order. Not here: finding a node's
//! own stall (`watchdog`), and what is reported (`problems`).

use std::collections::BTreeSet;
use std::time::Duration;

use ringdove_protocol::ring::MemberNumber;
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::gossip::StallCause;

use super::watchdog::Watchdog;
use super::{Membership, RemoteMember};
use crate::event::{Effect, Now};

/// For how long a member must have worked before it no longer counts as stalled. A slow disk finishes an
/// operation now and then, and must not draw requests back each time.
pub(super) const RECOVERY_TIME: Duration = Duration::from_secs(10);
/// For how long a link must have been broken before the other members are told.
const BROKEN_LINK_DELAY: Duration = Duration::from_secs(3);

impl Membership {
    /// Records that this node is stalled at present.
    pub fn on_own_stall(&mut self, now: Now, cause: StallCause, effects: &mut Vec<Effect>) {
        let recovery = if holds(Rule::RecoverSlowly) { RECOVERY_TIME } else { Watchdog::TICK };
        self.stalled_until = now + recovery;
        self.set_own_stall(now, Some(cause), effects);
    }

    fn set_own_stall(&mut self, now: Now, stall: Option<StallCause>, effects: &mut Vec<Effect>) {
        if std::mem::replace(&mut self.local.stall, stall) == stall {
            return;
        }
        self.changed = true;
        effects.push(match stall {
            Some(cause) => Effect::Log(log::Level::Warn, format!("this node {}", cause.words())),
            None => {
                Effect::Log(log::Level::Info, "this node stores writes in time again".to_owned())
            }
        });
        self.call_all(now, effects);
    }

    /// Records that an operation of this node's disk was slow a short while ago.
    pub fn on_slow_disk(&mut self, now: Now, effects: &mut Vec<Effect>) {
        self.slow_disk_until = now + 4 * Watchdog::TICK;
        self.set_disk_was_slow(now, true, effects);
    }

    fn set_disk_was_slow(&mut self, now: Now, was_slow: bool, effects: &mut Vec<Effect>) {
        if std::mem::replace(&mut self.local.disk_was_slow, was_slow) != was_slow {
            self.changed = true;
            self.call_all(now, effects);
        }
    }

    /// In a large cluster, the regular heartbeats would take minutes to reach every member.
    pub(super) fn call_all(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let up = self.others.iter().filter(|(_, known)| known.up);
        for member in Vec::from_iter(up.map(|(member, _)| *member)) {
            self.call(now, member, effects);
        }
    }

    /// Ends this node's stall after it has worked for long enough, and checks the lanes.
    pub(super) fn watch_stalls(&mut self, now: Now, effects: &mut Vec<Effect>) {
        if now >= self.stalled_until {
            self.set_own_stall(now, None, effects);
        } else {
            self.changed |= self.lane_checks.forget_unanswered();
        }
        if now >= self.slow_disk_until {
            self.set_disk_was_slow(now, false, effects);
        }
        let is_due = self.lane_checks.next_deadline().is_some_and(|due| due <= now);
        self.changed |= self.lane_checks.tick(now, &self.others, self.timeout_factor, effects);
        if is_due {
            self.report_broken_link(now, effects);
            // The probe that was sent when their lanes opened may have been lost.
            let awaited = self
                .others
                .iter()
                .filter(|(_, it)| it.awaits_ack && it.up && it.lane == Some(true));
            for member in Vec::from_iter(awaited.map(|(member, _)| *member)) {
                self.call(now, member, effects);
            }
        }
    }

    /// Names a member to which this node cannot send data in its heartbeats. Only the two ends of a link
    /// can notice that it is broken.
    fn report_broken_link(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let is_cut_off = |(member, known): &(&MemberNumber, &RemoteMember)| {
            let is_unreachable = known.unreachable && known.reached_by_relay && !known.up;
            self.has_stalled_lane(**member)
                || is_unreachable && now >= known.since + BROKEN_LINK_DELAY * self.timeout_factor
                || known.up
                    && known.answers_without_lanes()
                    && now >= known.lane_since + BROKEN_LINK_DELAY * self.timeout_factor
        };
        let member = self.others.iter().find(is_cut_off).map(|(member, _)| *member);
        if std::mem::replace(&mut self.local.cut_off_from, member) != member {
            self.call_all(now, effects);
        }
    }

    /// The member to which another says that it cannot send data, if both work for this node.
    pub fn broken_link_of(&self, member: MemberNumber) -> Option<MemberNumber> {
        let works = |it: &MemberNumber| {
            self.others.get(it).is_some_and(RemoteMember::usable) && !self.is_stalled(*it)
        };
        self.others.get(&member)?.cut_off_from.filter(|other| works(&member) && works(other))
    }

    /// Handles a member's answer to the check of a lane.
    pub fn on_lane_checked(&mut self, now: Now, member: MemberNumber, serial: u16) {
        self.changed |= self.lane_checks.on_answer(now, member, serial);
    }

    /// Notes that a lane whose check has no answer is moving.
    pub fn on_lane_moved(&mut self, member: MemberNumber) {
        self.lane_checks.on_moved(member);
    }

    /// Why a member says that it does not store writes in time, if it does.
    pub fn stall_of(&self, member: MemberNumber) -> Option<StallCause> {
        if member == self.me {
            return self.local.stall;
        }
        self.others.get(&member).filter(|known| known.up)?.stall
    }

    /// Whether a lane to a member carries nothing, although the member answers heartbeats.
    pub fn has_stalled_lane(&self, member: MemberNumber) -> bool {
        self.is_up(member) && self.lane_checks.has_stalled(member) && holds(Rule::CheckLanes)
    }

    /// The members that coordinate only what no other replica can: those whose lanes are late, and those
    /// that hang but cannot be avoided, because some partition needs them.
    pub(super) fn silent_members(&self) -> Vec<MemberNumber> {
        let hung =
            self.others.keys().copied().filter(|it| self.hangs(*it) && !self.is_avoided(*it));
        let late = self.lane_checks.late().filter(|_| holds(Rule::CheckLanes));
        BTreeSet::from_iter(late.chain(hung)).into_iter().collect()
    }

    /// Whether a member says that it stores no writes at all, and not just slowly.
    pub fn hangs(&self, member: MemberNumber) -> bool {
        matches!(self.stall_of(member), Some(StallCause::HungDisk | StallCause::Shard))
    }

    /// Whether a member does not store this node's writes in time, for either reason.
    pub fn is_stalled(&self, member: MemberNumber) -> bool {
        self.stall_of(member).is_some() || self.has_stalled_lane(member)
    }

    /// Whether requests did without a member when the view was last published.
    pub fn is_avoided(&self, member: MemberNumber) -> bool {
        self.avoided.contains(&member)
    }

    /// The stalled members that requests can do without.
    pub(super) fn members_to_avoid(&self) -> BTreeSet<MemberNumber> {
        let stalled = self.by_age.iter().copied().filter(|member| self.is_stalled(*member));
        let stalled = stalled.filter(|_| holds(Rule::AvoidStalled));
        stalled.filter(|member| self.can_spare(*member) || !holds(Rule::SlowIsNotDown)).collect()
    }

    /// Whether each partition of a stalled member has a quorum of working replicas.
    fn can_spare(&self, stalled: MemberNumber) -> bool {
        // Disks that are all slow pass the watchdog's limit one after the other, and recover like that.
        // Neither the first nor the last must be avoided, which would fail its requests in flight.
        let may_share_cause =
            self.stall_of(stalled) == Some(StallCause::SlowDisk) && !self.is_avoided(stalled);
        let works = |member: &&MemberNumber| {
            let known = self.others.get(member);
            let was_slow = known.map_or(self.local.disk_was_slow, |it| it.disk_was_slow);
            known.is_none_or(|it| it.usable())
                && !self.is_stalled(**member)
                && self.takes_writes(**member)
                && !(may_share_cause && was_slow)
        };
        let has_quorum = |set: &[MemberNumber]| set.iter().filter(works).count() > set.len() / 2;
        let group = self.ring.group_of(stalled);
        let mut rows = self.ring.partitions.iter().map(|it| &it.row);
        rows.all(|row| {
            !row.contains(&stalled) || has_quorum(row) && has_quorum(&self.ring.part(group, row))
        })
    }
}
