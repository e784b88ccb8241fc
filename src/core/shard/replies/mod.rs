//! Sending: frames the messages and responses of a shard, and addresses them.
//!
//! Invariant: every request is answered at most once, and to its sender.

mod contexts;
mod encoded;
pub(super) mod sizes;

use ringdove_protocol::ring::{Epoch, MemberNumber, Token};
use ringdove_protocol::wire::{EpochRule, FailureReason, Frame, Payload, RequestOutcome, Response};

use crate::shard::core::Core;
use crate::shard::event::Effect;
use crate::shard::in_flight::continuations::{Ready, WriteEnd};
use crate::shard::in_flight::fault::scheduling_fault;

pub(in crate::shard) use crate::shard::in_flight::reply_to::{Head, ReplyTo};

impl Core {
    /// The epoch of this node's ring, or 0 while it has none.
    pub(in crate::shard) fn epoch(&self) -> Epoch {
        self.view.as_ref().map_or(Epoch(0), |view| view.ring.epoch)
    }

    /// Sends a message to a member's shard.
    pub(in crate::shard) fn send(
        &mut self,
        to: MemberNumber,
        head: Head,
        message: impl Into<Payload>,
    ) {
        let message = message.into();
        if self.is_me(to) {
            // Every sender copes with a lost message.
            return scheduling_fault("a node has sent a message to itself");
        }
        let Head { slot, token, request, .. } = head;
        let epoch = match message.spec().epoch {
            EpochRule::Ring => self.epoch(),
            EpochRule::ReplicaSet | EpochRule::Fenced => self.replica_set_epoch(slot),
        };
        let frame = Frame { slot, epoch, request, token, message };
        if self.has_history() {
            self.send_time_before(to, &frame);
        }
        self.effects.push(Effect::Send(to, frame));
    }

    /// Answers the sender of a request.
    pub(in crate::shard) fn reply(&mut self, reply_to: ReplyTo, token: Token, message: Response) {
        if !self.waits.is_empty() {
            self.waits.remove(&reply_to);
        }
        self.room.end(reply_to, self.now.elapsed);
        self.release_notifications(reply_to, || message.spec().outcome == RequestOutcome::Ok);
        match reply_to {
            ReplyTo::Member(member, request) => {
                self.send(member, Head::key(token, request), message)
            }
            ReplyTo::Client(origin) => {
                self.client_routes.end(origin, token);
                // Counted here, because only the forwarding node knows that an answer from another
                // zone is short.
                let spec = message.spec();
                self.metrics.short_reads += u64::from(spec.is_short && !spec.wrote);
                self.metrics.short_writes += u64::from(spec.is_short && spec.wrote);
                let (slot, request) = (token.slot(), origin.request);
                let frame = Frame { slot, epoch: self.epoch(), request, token, message };
                self.effects.push(Effect::Reply(origin, frame));
            }
            ReplyTo::Group(id) => self.ready.push_back(Ready::GroupAnswered(id, Box::new(message))),
            ReplyTo::Batched(id) => {
                let spec = message.spec();
                let (confirmed, needed) = match &message {
                    Response::PutReply(it) => (it.owners.saturating_add(it.fallbacks), it.needed),
                    _ => (0, 1),
                };
                let is_met = spec.outcome == RequestOutcome::Ok;
                let end = WriteEnd {
                    is_met,
                    is_short: spec.is_short,
                    has_written: spec.wrote,
                    confirmed,
                    needed,
                };
                self.ready.push_back(Ready::BatchedWriteEnded(id, end));
            }
            ReplyTo::Watch(id) => self.ready.push_back(Ready::WatchRead(id, Box::new(message))),
            ReplyTo::Sweeper | ReplyTo::HistorySweep => {}
            // The shard's own requests serve expiry, which only needs to know whether a
            // delete has met its level.
            ReplyTo::Shard(id) => {
                let spec = message.spec();
                let is_met = spec.wrote && spec.outcome == RequestOutcome::Ok;
                self.ready.push_back(Ready::InternalRequestEnded(id, is_met));
            }
        }
    }

    /// Tells the sender that the request had no effect.
    pub(in crate::shard) fn refuse(
        &mut self,
        reply_to: ReplyTo,
        token: Token,
        reason: FailureReason,
    ) {
        self.metrics.failures += 1;
        self.reply(reply_to, token, Response::Failure(reason));
    }
}
