//! Holds the requests that have found their slot locked by a transaction across slots.
//!
//! They leave the slot's queue, so that the step which ends the lock can get its turn, and they run
//! again right behind that step. A timer covers a lock that another coordinator ends.
//!
//! Invariant: a request that waits has had no effect. Of those that want the lock, the oldest transaction
//! comes first, and the other requests keep their order.

use std::collections::VecDeque;
use std::time::Duration;

use ringdove_protocol::wire::{CommitStep, FailureReason};

use crate::shard::commands::Coordinator;
use crate::shard::commands::group::{Group, Job, Stage};

/// The interval at which waiting requests run again, unless a turn of their slot comes sooner.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

impl Coordinator<'_> {
    /// Sets the finished requests of a group aside that have met a lock.
    pub(super) fn hold_locked(&mut self, group: &mut Group) {
        for job in Vec::from_iter(group.finished.extract_if(.., |job| job.is_locked)) {
            let deadline = job.request.deadline;
            let id = *self.state.lock_waits.entry(group.slot()).or_insert_with(|| {
                let id = self.core.ids.draw();
                let mut waiting =
                    Group::new((group.token, group.key.clone()), group.terms, deadline);
                waiting.stage = Stage::Locked;
                let wake = deadline.min(self.core.now.elapsed + RETRY_INTERVAL);
                self.state.groups.insert(id, wake, 0, waiting);
                id
            });
            let Some(mut waiting) = self.state.groups.take_known(id) else { continue };
            self.state.groups.grow(id, job.request.commands.size() as u64);
            waiting.deadline = waiting.deadline.max(deadline);
            waiting.jobs.push_back(Job { is_locked: true, ..Job::new(job.request) });
            self.state.groups.restore(id, waiting);
        }
    }

    /// Orders the requests for a turn in a tagged bucket: the steps that end locks, the requests that
    /// take none, and then those that take one.
    pub(super) fn take_up_locked(&mut self, id: u64, group: &mut Group) {
        if !group.key.is_tagged() || group.jobs.is_empty() {
            return;
        }
        if let Some(waiting_id) = self.state.lock_waits.remove(&group.slot())
            && let Some(mut waiting) = self.state.groups.take_known(waiting_id)
        {
            self.state.groups.remove(waiting_id);
            let bytes = waiting.jobs.iter().map(|it| it.request.commands.size() as u64).sum();
            self.state.groups.grow(id, bytes);
            group.deadline = group.deadline.max(waiting.deadline);
            waiting.jobs.append(&mut group.jobs);
            group.jobs = waiting.jobs;
        }
        // A younger transaction that got the lock first would abort at the older one's other slots,
        // and all would wait for that.
        let rank = |job: &Job| match job.request.commands.commit_step() {
            Some(CommitStep::Finish { .. }) => (0, None),
            Some(CommitStep::Forget(_)) | None => (1, None),
            Some(CommitStep::Prepare { attempt, .. }) => (2, Some(attempt.seniority())),
        };
        group.jobs.make_contiguous().sort_by_key(rank);
    }

    /// Fails the waiting requests whose time is over, and gets a turn for the others.
    pub(in crate::shard::commands) fn on_locked_timer(&mut self, id: u64, mut group: Box<Group>) {
        let now = self.core.now.elapsed;
        let jobs = std::mem::take(&mut group.jobs).into_iter();
        let (late, left): (VecDeque<Job>, _) = jobs.partition(|job| job.request.deadline <= now);
        late.into_iter().for_each(|job| self.fail_job(job, group.token, FailureReason::SlotLocked));
        // A group that is in the queue has come later, so it must take them up in front of its own.
        let mut queued = self.state.queues.get(&group.slot()).into_iter().flatten();
        let is_taken_up = queued.any(|other| {
            self.state
                .groups
                .get(*other)
                .is_some_and(|it| it.stage == Stage::Queued && it.key.is_tagged())
        });
        if is_taken_up && !left.is_empty() {
            group.jobs = left;
            return self.rest(id, group, Stage::Locked, now + RETRY_INTERVAL);
        }
        self.end_group(id, group.token);
        for job in left {
            let bytes = job.request.commands.size() as u64;
            self.begin_serial(job.request, group.slot(), bytes);
        }
    }
}
