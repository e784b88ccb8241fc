//! Brings the local copy up to the clocks of a survey, and handles the timers of groups.
//!
//! The missing writes are usually in flight, so the group first waits a moment. After that it pulls
//! the slot, as anti-entropy does.
//!
//! Invariant: commands run only on a copy that has all that the surveyed replicas had, unless the
//! request is available. Its answer is then short.

use std::time::Duration;

use ringdove_protocol::ring::{MemberNumber, Slot, View};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{FailureReason, literal};

use super::Coordinator;
use super::group::{Group, Stage};
use crate::shard::get::held::must_stay;
use crate::shard::in_flight::typed::Terms;

/// How long a group waits for writes in flight before it pulls the slot.
const IN_FLIGHT_WAIT: Duration = Duration::from_millis(2);
/// The interval at which a pull that has ended without the missing writes is repeated.
pub(super) const PULL_INTERVAL: Duration = Duration::from_millis(20);

impl Coordinator<'_> {
    /// Runs a group's commands if the local copy is up to date, and otherwise lets it wait.
    pub(super) fn catch_up(&mut self, id: u64, mut group: Box<Group>) {
        let (slot, now) = (group.token.slot(), self.core.now.elapsed);
        // A node that has lost the slot takes no pages, and would wait in vain.
        if !self.core.view.as_ref().is_some_and(|view| view.is_replica(slot)) {
            return self.pass_on_group(id, group);
        }
        let Terms { read, write, options, .. } = group.terms;
        // The pages so far may have split a write, which a read must see whole or not at all.
        if write.is_none() && group.turn.is_none() && must_stay(self.core, slot, read, options) {
            let is_new =
                |(from, _): &(MemberNumber, _)| group.survey.ahead.iter().all(|it| it.0 != *from);
            let unfinished = self.anti_entropy.unfinished_pull(slot).filter(is_new);
            group.survey.ahead.extend(unfinished);
        }
        let clock = self.core.store.clock(slot);
        group
            .survey
            .ahead
            .retain(|(_, theirs)| !theirs.is_within(clock) && holds(Rule::SurveyFirst));
        let until = match group.stage {
            Stage::CatchingUp(until) => until,
            _ if group.survey.ahead.is_empty() => return self.run_group(id, group),
            _ => {
                let until = now + self.patience_to_catch_up(&group);
                group.stage = Stage::CatchingUp(until);
                group.had.union(clock);
                // A write that a later one has overtaken is not in flight.
                let has_gap = group.survey.ahead.iter().any(|(_, theirs)| clock.has_gap_in(theirs));
                if has_gap {
                    self.pull_for(&group);
                }
                self.state.behind.insert((slot, id));
                self.state.groups.rearm(id, now + IN_FLIGHT_WAIT);
                return self.state.groups.restore(id, group);
            }
        };
        if !group.survey.ahead.is_empty() && now < until {
            return self.state.groups.restore(id, group);
        }
        self.state.behind.remove(&(slot, id));
        let missed = group.survey.ahead.len();
        if missed > 0 {
            let needed = group.survey.needed;
            let answered =
                group.survey.answered.saturating_sub(missed as u8).min(needed.saturating_sub(1));
            if group.turn.is_some() {
                return self.fail_group(id, group, &FailureReason::SerialNotDecided);
            }
            if !group.terms.options.available {
                let (answered, needed) = (answered.into(), needed.into());
                return self.fail_group(
                    id,
                    group,
                    &literal::TooFewAnswers { answered, needed, catching_up: 1 }.build(),
                );
            }
            (group.survey.answered, group.survey.is_majority) = (answered, false);
        }
        self.run_group(id, group);
    }

    /// How long a group waits for the writes that other replicas have.
    fn patience_to_catch_up(&self, group: &Group) -> Duration {
        let left = group.deadline.saturating_sub(self.core.now.elapsed);
        // A full replica cannot pull, and a delete that would make room must not depend on that.
        if group.terms.is_read_and_write && !self.core.can_accept_pages() {
            return left.min(IN_FLIGHT_WAIT);
        }
        match group.terms.options.available || group.terms.is_read_and_write {
            true => left / self.core.config.hedge_divisor,
            false => left,
        }
    }

    fn pull_for(&mut self, group: &Group) {
        // One at a time, because the first replica often has all that the others have.
        if let Some((member, _)) = group.survey.ahead.first() {
            self.anti_entropy.pull_now(self.core, group.token.slot(), *member);
        }
    }

    /// Continues the groups and acknowledgements that waited for writes in a slot.
    pub(in crate::shard) fn on_clock_grown(&mut self, slot: Slot) {
        self.core.write_missed_renewals();
        let behind = self.state.behind.range((slot, 0)..=(slot, u64::MAX));
        for id in Vec::from_iter(behind.map(|(_, id)| *id)) {
            if let Some(group) = self.state.groups.take(id) {
                self.catch_up(id, group);
            } else if let Some(held) = self.state.held_acks.take(id) {
                self.release_if_covered(id, held);
            }
        }
    }

    /// Handles a group's timer.
    pub(in crate::shard) fn on_group_timer(&mut self, id: u64, group: Box<Group>) {
        match group.stage {
            Stage::Gathering => self.begin_survey(id, group),
            Stage::Queued => self.on_queued_timer(id, group),
            Stage::Locked => self.on_locked_timer(id, group),
            Stage::Paused | Stage::BehindOwner => self.run_group(id, group),
            Stage::CatchingUp(until) => {
                let (now, clock) =
                    (self.core.now.elapsed, self.core.store.clock(group.token.slot()));
                // Plain writes on the fast path do not report that the clock has grown.
                let mut group = group;
                group.survey.ahead.retain(|(_, theirs)| !theirs.is_within(clock));
                self.pull_for(&group);
                let next = now + PULL_INTERVAL;
                self.state.groups.rearm(id, if until > now { next.min(until) } else { next });
                self.catch_up(id, group);
            }
            // The read and the write have their own timers, and always end.
            Stage::Surveying | Stage::Writing => {
                self.state.groups.rearm(id, self.timer_after(&group));
                self.state.groups.restore(id, group);
            }
        }
    }

    /// Adapts a group to a new replica set of its key.
    pub(in crate::shard) fn on_group_view(&mut self, id: u64, group: Box<Group>, view: &View) {
        match group.stage {
            // The write goes on with the new replicas.
            Stage::Writing => self.state.groups.restore(id, group),
            _ if !view.is_replica(group.token.slot()) => self.pass_on_group(id, group),
            // The replica that is ahead may have left the set, and may drop its copy.
            Stage::CatchingUp(_) => self.begin_survey(id, group),
            Stage::Gathering
            | Stage::Queued
            | Stage::Locked
            | Stage::Surveying
            | Stage::Paused
            | Stage::BehindOwner => self.state.groups.restore(id, group),
        }
    }

    /// Asks other replicas if a group waits for the writes of one that is lost.
    pub(in crate::shard) fn on_group_peer_lost(
        &mut self,
        id: u64,
        group: Box<Group>,
        lost: MemberNumber,
    ) {
        let is_awaited = group.survey.ahead.iter().any(|(member, _)| *member == lost);
        match group.stage {
            Stage::CatchingUp(_) if is_awaited => self.begin_survey(id, group),
            _ => self.state.groups.restore(id, group),
        }
    }
}
