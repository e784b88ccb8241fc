//! Routed writes in the reference model, at the node of their client.
//!
//! The rules are:
//!
//! - At most one replica has a write at a time. It goes to another one only after that replica has
//!   declined it or has answered with a failure.
//! - It goes to the first replica in the preference order of its slot, unless that one is down, has
//!   not answered a probe, is catching up, or has given the write back.
//! - Its client gets a failure only if no replica has it, and the outcome `Unknown` only if one has.
//! - It is answered by its deadline.
//!
//! The shard decides how long it holds a write back, and these checks say where the write may go.
//! Not here: the write at its coordinator, where it is like any other (`inputs`).

use std::collections::BTreeSet;
use std::time::Duration;

use ringdove_protocol::ring::{MemberNumber, Token};
use ringdove_protocol::wire::{
    self, BatchedMessage, Decline, FailureCode, Frame, Outcome, Payload, PeerMessage, Request,
    Response, StoreReason,
};

use super::cluster_model::{Checked, ClusterModel, Turn, check};
use super::shard_model::{ReplyTo, ShardModel};
use crate::shard::Effect;

/// A client's routed write that this node does not coordinate, or not yet.
#[derive(Debug)]
pub(super) struct RoutedWrite {
    pub(super) reply_to: ReplyTo,
    /// Its operation ID identifies it in frames, because the histories never retry a routed write.
    put: wire::Put,
    deadline: Duration,
    /// The replica that has it now.
    holder: Option<Holder>,
    /// The replicas that it may pass over, for a reason that has held since it arrived.
    skippable: BTreeSet<u16>,
}

/// A replica that was sent a write, and has not given it back.
#[derive(Debug, Clone, Copy)]
struct Holder {
    member: u16,
    request: u64,
    /// Whether it may decline. After all replicas have declined, the write is no longer routed.
    may_decline: bool,
}

impl ShardModel {
    /// A client's routed write arrives.
    pub(super) fn begin_routed(&mut self, reply_to: ReplyTo, put: wire::Put, now: Duration) {
        let deadline = now + Duration::from_millis(put.timeout_ms.into());
        let skippable = BTreeSet::new();
        self.routed.push(RoutedWrite { reply_to, put, deadline, holder: None, skippable });
    }

    /// The place of an operation among the routed writes.
    pub(super) fn routed_place(&self, operation: u128) -> Option<usize> {
        self.routed.iter().position(|write| write.put.operation == operation)
    }

    /// Notes a member's frame, which answers a probe and may give a write back.
    pub(super) fn follow_route_answer(&mut self, from: u16, frame: &Frame<Payload>) {
        self.probed.remove(&from);
        let gives_back = |holder: &mut Holder| {
            let has_done_nothing = match &frame.message {
                Payload::Peer(PeerMessage::Declined(Decline::Unsettled)) => holder.may_decline,
                Payload::Response(Response::Failure(_)) => true,
                _ => false,
            };
            (holder.member, holder.request) == (from, frame.request) && has_done_nothing
        };
        for write in &mut self.routed {
            if write.holder.take_if(gives_back).is_some() {
                write.skippable.insert(from);
            }
        }
    }

    fn is_catching_up_for(&self, put: &wire::Put) -> bool {
        self.missed.contains_key(&Token::of(&put.key).slot().number())
    }
}

impl ClusterModel {
    /// Whether a replica leaves a member's routed write to the next one.
    pub(super) fn declines_routed(&mut self, turn: &Turn<'_>, write: &wire::Write) -> bool {
        let declines = write.options.routed && turn.model.is_catching_up_for(&write.put);
        self.counts.routed_declined += u64::from(declines);
        declines
    }

    /// Follows the routed writes that the shard has forwarded or begun to coordinate in this step.
    pub(super) fn follow_routes(&mut self, turn: &mut Turn<'_>) -> Checked {
        let sent = turn.effects.iter().filter_map(|effect| match effect {
            Effect::Send(to, frame) => Some((to.0, frame)),
            _ => None,
        });
        for (to, _) in sent.clone().filter(|(_, frame)| is_probe(&frame.message)) {
            self.counts.probes += 1;
            turn.model.probed.insert(to);
        }
        self.note_skippable(&mut turn.model);
        for (to, frame) in sent {
            let delta = match &frame.message {
                Payload::Request(Request::Put(write)) => {
                    let may_decline = write.options.routed;
                    let holder = Holder { member: to, request: frame.request, may_decline };
                    self.follow_forward(&mut turn.model, write.put.operation, holder)?;
                    continue;
                }
                Payload::Peer(PeerMessage::Store(it)) if it.reason == StoreReason::Write => {
                    &it.delta
                }
                Payload::Peer(PeerMessage::KeepHint(it)) => &it.delta,
                _ => continue,
            };
            let operation = delta.values.first().map(|(_, value)| value.meta.operation);
            if let Some(at) = operation.and_then(|it| turn.model.routed_place(it)) {
                let write = turn.model.routed.remove(at);
                self.check_route(&write, self.own_turn(&turn.model, &write))?;
                self.counts.routed_here += 1;
                self.coordinate(turn, write.reply_to, write.put)?;
            }
        }
        Ok(())
    }

    fn note_skippable(&self, model: &mut ShardModel) {
        let mut routed = std::mem::take(&mut model.routed);
        for write in &mut routed {
            let is_skippable = |replica: &u16| {
                !model.up.contains(replica)
                    || model.probed.contains(replica)
                    || *replica == model.member && model.is_catching_up_for(&write.put)
            };
            write.skippable.extend(self.replica_set.iter().copied().filter(is_skippable));
        }
        model.routed = routed;
    }

    fn follow_forward(&mut self, model: &mut ShardModel, operation: u128, to: Holder) -> Checked {
        let Some(at) = model.routed_place(operation) else {
            return check(!to.may_decline, || "a plain write is routed".to_owned());
        };
        let write = &mut model.routed[at];
        self.check_route(write, to.may_decline.then_some(to.member))?;
        self.counts.routed_forwarded += 1;
        write.holder = Some(to);
        Ok(())
    }

    /// This node, if it takes a write in its turn and not only as the last resort.
    fn own_turn(&self, model: &ShardModel, write: &RoutedWrite) -> Option<u16> {
        let is_replica = self.replica_set.contains(&model.member);
        (is_replica && !model.is_catching_up_for(&write.put)).then_some(model.member)
    }

    /// Checks that no replica has a write, and that it may pass over all replicas before `next`.
    /// Without `next`, those are all replicas.
    fn check_route(&mut self, write: &RoutedWrite, next: Option<u16>) -> Checked {
        check(write.holder.is_none(), || format!("a replica may still apply {write:?}"))?;
        let slot = Token::of(&write.put.key).slot();
        let mut order = self.replica_set.clone();
        order.sort_by_key(|it| self.ring.partition(slot).coordinator_rank(slot, MemberNumber(*it)));
        self.counts.diverted += u64::from(next != Some(order[0]));
        let mut passed = order.iter().take_while(|replica| Some(**replica) != next);
        let wronged = passed.find(|replica| !write.skippable.contains(replica));
        check(wronged.is_none(), || format!("{wronged:?} is passed over for {next:?}: {write:?}"))
    }

    /// Checks the answer to a routed write that this node has not coordinated.
    pub(super) fn routed_answered(
        &mut self,
        turn: &Turn<'_>,
        write: &RoutedWrite,
        message: &Response,
    ) -> Checked {
        if let (Some(holder), Some((request, answer))) = (write.holder, &turn.answer)
            && holder.request == *request
        {
            return check(answer == message, || format!("not the replica's answer: {message:?}"));
        }
        match message {
            Response::PutReply(reply) => {
                self.counts.routed_unknown += 1;
                let is_unknown = reply.outcome == Outcome::Unknown && reply.dot.is_none();
                check(is_unknown && write.holder.is_some(), || format!("{reply:?} for {write:?}"))
            }
            Response::Failure(failure) if failure.code() == FailureCode::LevelNotMet => {
                if turn.now >= write.deadline && write.holder.is_none() {
                    return Ok(());
                }
                // The route ends at this node if that reaches too few others.
                let own = self.own_turn(&turn.model, write);
                self.check_route(write, own.filter(|_| !self.reached(turn, &write.put)))
            }
            other => Err(format!("{other:?} is no answer to {write:?}")),
        }
    }
}

/// Checks that no routed write has outlived its deadline by more than the delay of a retry.
pub(super) fn check_route_deadlines(turn: &Turn<'_>) -> Checked {
    let is_late = |write: &&RoutedWrite| turn.now > write.deadline + Duration::from_millis(10);
    let late = turn.model.routed.iter().find(is_late);
    check(late.is_none(), || format!("no answer by its deadline: {late:?}"))
}

/// Whether a message only asks for a sign of life. Without zones, no read asks for a digest.
pub(super) fn is_probe(message: &Payload) -> bool {
    match message {
        Payload::Peer(PeerMessage::Fetch(fetch)) => fetch.digest,
        Payload::Batched(BatchedMessage::Confirm(confirm)) => confirm.slots.is_empty(),
        _ => false,
    }
}
