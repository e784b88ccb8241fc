//! Members that answer heartbeats but do not store writes in time, and whether they are avoided.
//!
//! A node's watchdog finds that its own disk or one of its shards has stalled, and its heartbeats say so.
//! Its peers find lanes that have stalled (`lane_checks`). Such a member is *avoided*: the shards treat it
//! as down, so that no request waits for it, and it coordinates nothing itself.
//!
//! Invariant: a member is avoided only if each of its partitions has a quorum of working replicas
//! without it. So nodes that are all slow keep serving, in their usual order. Not here: the watchdog
//! (`server`), and what is reported (`problems`).

use std::collections::BTreeSet;
use std::time::Duration;

use super::super::{Effect, Now};
use super::Membership;
use crate::ring::{MemberNumber, Partition};
use crate::wire::gossip::StallCause;

/// For how long a member must have worked before it no longer counts as stalled. A slow disk finishes an
/// operation now and then, and must not draw requests back each time.
pub(super) const RECOVERY_TIME: Duration = Duration::from_secs(10);

impl Membership {
    /// Records that this node is stalled at present.
    pub fn on_own_stall(&mut self, now: Now, cause: StallCause, effects: &mut Vec<Effect>) {
        self.stalled_until = now + RECOVERY_TIME;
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
        // In a large cluster, the regular heartbeats would take minutes to reach every member.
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
            self.lane_checks.forget_unanswered();
        }
        self.changed |= self.lane_checks.tick(now, &self.others, effects);
    }

    /// Handles a member's answer to the check of a lane.
    pub fn on_lane_checked(&mut self, now: Now, member: MemberNumber) {
        self.changed |= self.lane_checks.on_answer(now, member);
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
        self.is_up(member) && self.lane_checks.has_stalled(member)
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
        let works = |member: &&MemberNumber| {
            let is_usable = self.others.get(member).is_none_or(|known| known.usable());
            is_usable && !self.is_stalled(**member) && self.takes_writes(**member)
        };
        let has_quorum = |set: &[MemberNumber]| set.iter().filter(works).count() > set.len() / 2;
        let can_spare = |partition: &Partition, member: MemberNumber| {
            !partition.row.contains(&member)
                || has_quorum(&partition.row)
                    && has_quorum(&self.ring.part(self.ring.group_of(member), &partition.row))
        };
        let stalled = self.by_age.iter().copied().filter(|member| self.is_stalled(*member));
        stalled.filter(|it| self.ring.partitions.iter().all(|at| can_spare(at, *it))).collect()
    }
}
