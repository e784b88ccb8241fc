//! Scatter-gather for questions that involve all shards: the driver that was asked collects the
//! parts.
//!
//! Invariant: a question is answered exactly once, at the latest at its deadline. Not here: merging
//! the parts (`requests/gathers.rs`), and how a shard asks the other members for its part.

use std::time::Duration;

use ringdove_core::shard::event::{Event, Gathered, Origin, ReservedConnection};
use ringdove_core::storage::free_bytes;
use ringdove_protocol::wire::{FailureReason, LogStats, Request, Response};

use super::driver::Driver;
use crate::server::cluster::disk_room::within_quota;
use crate::server::queues::inbox::{Completion, Mailbox, frame_of};
use crate::server::requests::gathers::{NextStep, NodeSums, Parts};

/// The deadline of a question. Shards answer sooner even when other members do not, so only a stuck
/// node reaches it.
const GATHER_TIMEOUT: Duration = Duration::from_secs(10);

impl Driver {
    /// Asks all shards of this node, and afterwards the control machine if the answer needs it.
    pub(in crate::server) fn gather(&mut self, reply_to: Origin, request: Request, parts: Parts) {
        let due = self.now.elapsed + GATHER_TIMEOUT * self.context.timeout_factor;
        let missing = usize::from(self.shards);
        let id = self.gathers.begin(reply_to, due, missing, parts);
        let origin = Origin {
            driver: self.context.number,
            connection: ReservedConnection::Gather.id(),
            request: id,
        };
        let frame = frame_of(id, request);
        let others = (0..).zip(self.context.drivers.iter());
        let others = others.filter(|(number, _)| *number != self.context.number);
        let busy = others.filter(|(_, driver)| !driver.request(origin, frame.clone())).count();
        if !self.gathers.tolerates_missing(id, busy) {
            return self.close_gather(id, Some(FailureReason::QueueFull));
        }
        self.step(Event::Client(origin, frame));
    }

    /// Handles a part of an answer from a shard or the control machine.
    pub(in crate::server) fn gather_reply(&mut self, origin: Origin, message: Response) {
        let next_step = self.gathers.add(origin.request, message);
        self.advance_gather(origin.request, next_step);
    }

    /// Handles a shard's counts for a status, or passes them to the driver that gathers them.
    pub(in crate::server) fn gathered(&mut self, origin: Origin, part: Gathered) {
        if origin.driver != self.context.number {
            let other = &self.context.drivers[usize::from(origin.driver)];
            return other.complete(Completion::Gathered(origin, part));
        }
        let next_step = self.gathers.add_shard_counts(origin.request, part);
        self.advance_gather(origin.request, next_step);
    }

    fn advance_gather(&mut self, id: u64, next_step: NextStep) {
        match next_step {
            NextStep::Wait => {}
            NextStep::Finish(failure) => self.close_gather(id, failure),
            NextStep::Ask(question, recovering) => {
                let origin = Origin {
                    driver: self.context.number,
                    connection: ReservedConnection::Gather.id(),
                    request: id,
                };
                if !self.context.control.ask_with_recovering(origin, *question, recovering) {
                    self.close_gather(id, Some(FailureReason::QueueFull));
                }
            }
        }
    }

    /// Fails the questions whose deadline has passed.
    pub(in crate::server) fn close_overdue_gathers(&mut self) {
        while let Some(id) = self.gathers.overdue(self.now.elapsed) {
            self.close_gather(id, Some(FailureReason::ShardsTimedOut));
        }
    }

    fn close_gather(&mut self, id: u64, failure: Option<FailureReason>) {
        let Some((reply_to, parts)) = self.gathers.end(id) else { return };
        let answered = match failure {
            Some(failure) => Err(failure),
            None => {
                let stats = || self.context.drivers.iter().map(Mailbox::stats);
                let hints = stats().map(|stats| stats.hints).sum();
                let copied = stats().map(|stats| stats.copied).sum();
                let free = free_bytes(&self.context.data);
                let free = within_quota(&self.context.drivers, free).unwrap_or(0);
                let log = LogStats { free, ..stats().map(|stats| stats.log).sum() };
                let ring = self.lanes.view().map(|view| &*view.ring);
                parts.finish(NodeSums { hints, copied, log, ring })
            }
        };
        match answered {
            Ok(answer) => self.reply(reply_to, frame_of(reply_to.request, answer)),
            Err(failure) => self.fail(reply_to, failure),
        }
    }
}
