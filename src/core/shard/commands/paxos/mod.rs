//! Serial operations: commands that exclude each other, although no node is a leader.
//!
//! The serial operations of a slot take *turns*. For each turn a majority agrees on a *decision*:
//! the deltas that some commands make. The agreement is Disk Paxos, and its only tool is the
//! *round*: a strict quorum write that each replica acknowledges with its clock. If one has more
//! than the coordinator, the coordinator catches up with it, and has then read a majority. Replicas
//! keep no other state for it than ordinary values ([`Mark`](ringdove_protocol::wire::Mark)s) and the number of
//! the last turn in the slot's clock.
//!
//! In the words of Gafni and Lamport, "Disk Paxos" (2003): a turn is an instance, a claim is phase
//! 1, a proposal is phase 2, and a mark is a disk block.
//!
//! ```text
//! claim ─▶ judge or adopt ─▶ propose ─▶ commit ─▶ answers, and tidy
//!  ▲ │ beaten                   │ beaten
//!  └─┴──────────────────────────┘
//! ```
//!
//! 1. The coordinator writes a *claim* of the next turn, with a ballot, in a round.
//! 2. If it finds proposals for the turn, it *adopts* the decision with the highest ballot.
//!    Otherwise it *judges*: it runs its commands on a scratch copy of the key (`judge`).
//! 3. It writes the decision as a *proposal*, in a round. Unless that shows a higher ballot, the
//!    turn is decided.
//! 4. It *commits* the deltas to the key, and adds the turn to the clock. Then it answers, and
//!    deletes the marks.
//!
//! Two majorities share a replica, which shows the earlier of two marks to the writer of the later.
//! So either the higher claim beats the lower proposal, or it finds and adopts it.
//!
//! The dots of a decision belong to a second actor ID of the node that has judged
//! ([`Actor::serial`](ringdove_protocol::causality::Actor::serial)), and follow those that the slot's clock has
//! of it. So a commit can be repeated by anyone, and a proposal that loses leaves no gap. If a
//! majority loses its data and a turn is decided twice, the two decisions are merely concurrent.
//!
//! Invariant: a copy that has a turn in its clock has that turn's deltas, and a majority has all
//! earlier ones. This file has the queue: one group of each slot runs at a time.

mod judge;
mod lock_waits;
mod marks;
mod rounds;

use std::time::Duration;

use ringdove_protocol::ring::{Slot, Token};
use ringdove_protocol::wire::{Level, Options};

use super::group::{Group, Job, Stage};
use super::survey::GROUP_MAX;
use crate::shard::commands::Coordinator;
use crate::shard::in_flight::continuations::Ready;
use crate::shard::in_flight::gate::Held;
use crate::shard::in_flight::typed::{Terms, TypedRequest};

/// How many groups at the end of a queue are searched for one that a request can join.
const GROUPS_SEARCHED: usize = 8;

impl Coordinator<'_> {
    /// Takes on a serial request for a key of which this node is a replica.
    pub(super) fn begin_serial(&mut self, request: TypedRequest, slot: Slot, bytes: u64) {
        let queued = self.state.queues.get(&slot).into_iter().flatten().rev().copied();
        // The requests that wait for one key, for one serial bucket or for tagged ones share a turn.
        for id in Vec::from_iter(queued.take(GROUPS_SEARCHED)) {
            let Some(mut group) = self.state.groups.take(id) else { continue };
            let is_in_bucket = group.key.is_serial() && group.key.bucket() == request.key.bucket()
                || group.key.is_tagged() && request.key.is_tagged();
            if group.stage == Stage::Queued
                && (group.key == request.key || is_in_bucket)
                && group.jobs.len() < GROUP_MAX
            {
                group.deadline = group.deadline.max(request.deadline);
                group.jobs.push_back(Job::new(request));
                self.state.groups.grow(id, bytes);
                return self.state.groups.restore(id, group);
            }
            self.state.groups.restore(id, group);
        }
        let (id, deadline) = (self.core.ids.draw(), request.deadline);
        let terms = Terms {
            read: Level::Quorum,
            write: Some((Level::Quorum, true)),
            options: Options::NONE,
            is_read_and_write: false,
        };
        let mut group = Group::new((Token::of(&request.key), request.key.clone()), terms, deadline);
        (group.stage, group.turn) = (Stage::Queued, Some(Box::default()));
        group.jobs.push_back(Job::new(request));
        self.state.groups.insert(id, deadline, bytes, group);
        let queue = self.state.queues.entry(slot).or_default();
        queue.push_back(id);
        if queue.len() == 1 {
            self.core.ready.push_back(Ready::NextInQueue(slot));
        }
    }

    /// Starts the first group of a slot's queue, unless it runs already.
    pub(in crate::shard) fn start_queued(&mut self, slot: Slot) {
        let Some(&id) = self.state.queues.get(&slot).and_then(|queue| queue.front()) else {
            return;
        };
        match self.state.groups.take(id) {
            Some(group) if group.stage == Stage::Queued => {
                if !self.awaits_disk(&group) {
                    return self.begin_turn(id, group);
                }
                self.core.gate.hold(group.token, Held::Turn(slot));
                self.state.groups.restore(id, group);
            }
            Some(group) => self.state.groups.restore(id, group),
            None => {}
        }
    }

    /// Fails the requests of a queued group whose time is over.
    pub(super) fn on_queued_timer(&mut self, id: u64, mut group: Box<Group>) {
        let now = self.core.now.elapsed;
        for job in std::mem::take(&mut group.jobs) {
            match job.request.deadline > now {
                true => group.jobs.push_back(job),
                false => self.fail_job(job, group.token, judge::NO_TURN),
            }
        }
        match group.jobs.iter().map(|job| job.request.deadline).min() {
            Some(next) => self.rest(id, group, Stage::Queued, next),
            None => self.end_group(id, group.token),
        }
    }

    /// Lets a group wait for its timer.
    fn rest(&mut self, id: u64, mut group: Box<Group>, stage: Stage, until: Duration) {
        self.update_ownership(id, &group);
        self.state.groups.rearm(id, until);
        group.stage = stage;
        self.state.groups.restore(id, group);
    }

    /// Takes a group that has ended out of its slot's queue, if it is in it.
    pub(super) fn leave_queue(&mut self, id: u64, slot: Slot) {
        let Some(queue) = self.state.queues.get_mut(&slot) else { return };
        let Some(place) = queue.iter().position(|other| *other == id) else { return };
        queue.remove(place);
        if queue.is_empty() {
            self.state.queues.remove(&slot);
        } else if place == 0 {
            self.core.ready.push_back(Ready::NextInQueue(slot));
        }
    }
}
