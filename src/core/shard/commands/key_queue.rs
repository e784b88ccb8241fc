//! The queue of a key, in which writes wait for an operation that is not done in one step.
//!
//! Nearly every write reads and changes the local copy at one moment, so the writes of one
//! coordinator have a serial order without waiting. Two kinds of groups do not:
//!
//! - A serial group, from its proposal until it has committed that locally.
//! - A group with a command that has begun, and goes on after a batch, a pause or a disk read.
//!
//! Such a group *owns* its key. Routed plain writes, renewals and other groups that write wait
//! until it is done, and then go on in the order of their arrival.
//!
//! Invariant: availability comes first. A wait is bounded, a write at level one does not wait, and
//! a local write does not wait for another zone. Writes that go on early are concurrent with the
//! owner, as those of another coordinator are.

use std::time::Duration;

use ringdove_protocol::ring::Token;
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{Level, Options, Request, Write};

use super::group::{Group, Stage};
use super::turn::Phase;
use super::{Coordinator, State};
use crate::shard::in_flight::continuations::{PendingRenewal, Ready};
use crate::shard::in_flight::typed::timeout_ms;
use crate::shard::replies::ReplyTo;

/// How long a serial group holds up other writes. A proposal that takes longer lacks its majority.
const SERIAL_HOLD_MAX: Duration = Duration::from_secs(1);
/// How long a command in several steps does.
const STEPS_HOLD_MAX: Duration = Duration::from_secs(2);

/// The writes that wait for the owner of a key.
#[derive(Debug)]
pub(super) struct KeyQueue {
    /// The ID of the group.
    owner: u64,
    /// When writes stop waiting for it.
    ends_at: Duration,
    /// Whether its quorum needs replicas in another zone.
    needs_other_zone: bool,
    /// The IDs of the groups and plain writes, oldest first. Some may have gone on already.
    waiting: Vec<u64>,
}

/// A plain write or a renewal in the queue of its key.
#[derive(Debug)]
pub(in crate::shard) enum QueuedWrite {
    Put { reply_to: ReplyTo, write: Box<Write>, deadline: Duration },
    Renewal(Box<PendingRenewal>),
}

/// What decides how long a write waits.
struct Waiter {
    token: Token,
    level: Level,
    options: Options,
    deadline: Duration,
}

impl State {
    /// Whether a group owns the key with this token.
    #[inline]
    pub(in crate::shard) fn has_queue(&self, token: Token) -> bool {
        !self.key_queues.is_empty() && self.key_queues.contains_key(&token)
    }
}

impl Group {
    /// Whether a write between now and the group's next step would not be in a serial order with
    /// it.
    fn owns_key(&self) -> bool {
        self.is_under_way() || self.turn.is_none() && self.terms.write.is_some() && self.awaits_disk
    }

    /// Whether the group is in the middle of a write, and so cannot wait for another owner. One that
    /// only waits for the disk can: the key may have had its owner before.
    fn is_under_way(&self) -> bool {
        match self.turn.as_deref() {
            Some(turn) => {
                let is_committed = turn.is_own && matches!(turn.phase, Phase::Committing(_));
                turn.own.as_ref().is_some_and(|own| own.first_dot().is_some()) && !is_committed
            }
            None => self.terms.write.is_some() && self.jobs.front().is_some_and(|it| it.has_begun),
        }
    }
}

impl Coordinator<'_> {
    /// Makes a group that is about to wait the owner of its key, or ends its ownership.
    pub(super) fn update_ownership(&mut self, id: u64, group: &Group) {
        if !group.owns_key() || !holds(Rule::KeyQueue) {
            return self.release_key(id, group.token);
        }
        let Some(view) = &self.core.view else { return };
        let hold = if group.turn.is_some() { SERIAL_HOLD_MAX } else { STEPS_HOLD_MAX };
        let ends_at = self.core.now.elapsed + hold * self.core.config.timeout_factor;
        self.state.key_queues.entry(group.token).or_insert_with(|| {
            let replicas = view.ring.replica_set(group.slot());
            let near = replicas.iter().filter(|it| view.is_near(**it) && view.is_up(**it)).count();
            let level = group.terms.write.map_or(Level::Quorum, |(level, _)| level);
            let needs_other_zone =
                !group.terms.options.local && near < level.needed(replicas.len());
            KeyQueue { owner: id, ends_at, needs_other_zone, waiting: Vec::new() }
        });
    }

    /// Lets the writes go on that wait for a group, if it owns the key.
    pub(super) fn release_key(&mut self, id: u64, token: Token) {
        if self.state.key_queues.get(&token).is_some_and(|queue| queue.owner == id)
            && let Some(queue) = self.state.key_queues.remove(&token)
        {
            self.core.ready.extend(queue.waiting.into_iter().map(Ready::Dequeued));
        }
    }

    /// When a write stops waiting for the owner of its key. `None` if it goes on now.
    fn end_of_wait(&self, waiter: &Waiter) -> Option<Duration> {
        let queue = self.state.key_queues.get(&waiter.token)?;
        let now = self.core.now.elapsed;
        // An available write may have to wait for late replicas afterwards.
        let share = if waiter.options.available { 8 } else { 2 };
        let until = queue.ends_at.min(now + waiter.deadline.saturating_sub(now) / share);
        let is_exempt = waiter.level.is_one() || waiter.options.local && queue.needs_other_zone;
        (!is_exempt && now < until).then_some(until)
    }

    fn join_queue(&mut self, id: u64, token: Token) {
        if let Some(queue) = self.state.key_queues.get_mut(&token) {
            queue.waiting.push(id);
        }
    }

    /// Lets a group wait if another owns its key. Otherwise gives it back.
    pub(super) fn queue_group(&mut self, id: u64, mut group: Box<Group>) -> Option<Box<Group>> {
        let token = group.token;
        let is_owned = self.state.key_queues.get(&token).is_some_and(|queue| queue.owner != id);
        let Some((level, _)) = group.terms.write.filter(|_| is_owned && !group.is_under_way())
        else {
            group.waits_until = None;
            return Some(group);
        };
        let deadlines = group.jobs.iter().map(|job| job.request.deadline);
        let deadline = deadlines.min().unwrap_or(group.deadline);
        let waiter = Waiter { token, level, options: group.terms.options, deadline };
        let until = self.end_of_wait(&waiter).map(|until| *group.waits_until.get_or_insert(until));
        let Some(until) = until.filter(|until| self.core.now.elapsed < *until) else {
            return Some(group);
        };
        self.join_queue(id, token);
        self.state.behind.remove(&(group.slot(), id));
        group.had.union(self.core.store.clock(token.slot()));
        self.state.groups.rearm(id, until);
        group.stage = Stage::BehindOwner;
        self.state.groups.restore(id, group);
        None
    }

    /// Lets a routed write wait if a group owns its key. Otherwise gives it back.
    pub(in crate::shard) fn queue_put(
        &mut self,
        reply_to: ReplyTo,
        token: Token,
        write: Write,
    ) -> Option<Write> {
        if !write.options.routed {
            return Some(write);
        }
        let deadline = self.core.now.elapsed + self.core.config.timeout(write.put.timeout_ms);
        let waiter = Waiter { token, level: write.put.level, options: write.options, deadline };
        let Some(until) = self.end_of_wait(&waiter) else { return Some(write) };
        let write = Box::new(write);
        self.queue_write(token, until, QueuedWrite::Put { reply_to, write, deadline });
        None
    }

    /// Lets a routed renewal wait after its read if a group owns its key. Otherwise gives it back.
    pub(in crate::shard) fn queue_renewal(
        &mut self,
        renewal: Box<PendingRenewal>,
    ) -> Option<Box<PendingRenewal>> {
        let Write { put, options, .. } = &renewal.requested.write;
        let token = Token::of(&put.key);
        let waiter =
            Waiter { token, level: put.level, options: *options, deadline: renewal.deadline };
        let Some(until) = self.end_of_wait(&waiter).filter(|_| options.routed) else {
            return Some(renewal);
        };
        self.queue_write(token, until, QueuedWrite::Renewal(renewal));
        None
    }

    fn queue_write(&mut self, token: Token, until: Duration, queued: QueuedWrite) {
        let put = match &queued {
            QueuedWrite::Put { write, .. } => &write.put,
            QueuedWrite::Renewal(renewal) => &renewal.requested.write.put,
        };
        let bytes = put.key.as_bytes().len() + put.value.as_ref().map_or(0, |value| value.len());
        let id = self.core.ids.draw();
        self.join_queue(id, token);
        self.state.queued_writes.insert(id, until, bytes as u64, queued);
    }

    /// Continues a group or a write for whose key the owner has ended.
    pub(in crate::shard) fn on_dequeued(&mut self, id: u64) {
        if let Some(queued) = self.state.queued_writes.take(id) {
            return self.resume_write(id, queued);
        }
        match self.state.groups.take(id) {
            Some(group) if group.stage == Stage::BehindOwner => self.run_group(id, group),
            Some(group) => self.state.groups.restore(id, group),
            None => {}
        }
    }

    /// Continues a write that has waited for as long as it may.
    pub(in crate::shard) fn on_queued_write_timer(&mut self, id: u64, mut queued: QueuedWrite) {
        match &mut queued {
            QueuedWrite::Put { write, .. } => write.options.routed = false,
            QueuedWrite::Renewal(renewal) => renewal.requested.write.options.routed = false,
        }
        self.resume_write(id, queued);
    }

    fn resume_write(&mut self, id: u64, queued: QueuedWrite) {
        self.state.queued_writes.remove(id);
        // It comes before the writes that have left the queue after it.
        self.core.ready.push_front(match queued {
            QueuedWrite::Put { reply_to, mut write, deadline } => {
                write.put.timeout_ms = timeout_ms(self.core.now.elapsed, deadline);
                Ready::Coordinate(reply_to, Box::new(Request::Put(*write)))
            }
            QueuedWrite::Renewal(renewal) => Ready::Renew(renewal),
        });
    }
}
