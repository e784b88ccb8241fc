//! Forwards a request to a replica when this node is not a replica of its key.
//!
//! Invariant: a write goes to a second replica only after the first has answered with a failure,
//! which proves that it did nothing. If the connection is lost after a write was sent, the outcome
//! is `Unknown`, without a dot. Reads have no effect, so they are hedged and retried freely.
//!
//! When no replica can be reached, this node keeps a sloppy write as hints, and answers a read at
//! level one from its hints (`ready`).

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;

use super::core::Core;
use super::in_flight::continuations::Ready;
use super::in_flight::waiting::Waiting;
use super::replies::{Head, ReplyTo};
use crate::ring::{MemberNumber, Token};
use crate::storage::Disk;
use crate::wire::{
    FailureCode, FailureReason, Keyed, Level, Outcome, PutReply, Request, Response, SideEffect,
};

/// A client's request that was forwarded to a replica.
#[derive(Debug)]
pub(super) struct Forward {
    reply_to: ReplyTo,
    token: Token,
    request: Request,
    /// How many nodes the request needs.
    level: Level,
    /// Whether a second replica may get the request while the first may still act on it.
    is_safe_to_retry: bool,
    /// The replicas that were asked and may still answer.
    pending: BTreeSet<MemberNumber>,
    /// The replicas that were not asked yet, in the order in which they will be.
    untried: VecDeque<MemberNumber>,
    deadline: Duration,
    hedge_delay: Duration,
    /// The latest failure of a replica. The client gets it if no other replica does better.
    failure: Option<FailureReason>,
}

/// The forwarded requests that are in flight.
#[derive(Debug, Default)]
pub(super) struct Forwards {
    pub(super) waiting: Waiting<Forward>,
}

impl Forwards {
    /// Forwards a client's request about a key of which this node is not a replica.
    pub(super) fn forward<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        reply_to: ReplyTo,
        token: Token,
        request: Request,
    ) {
        let spec = request.spec();
        let (bytes, is_safe_to_retry) = (spec.bytes as u64, spec.effect == SideEffect::None);
        let Keyed { level, timeout_ms, .. } = spec.keyed().expect("a request about a key");
        let replicas = self.replicas(core, token);
        let timeout = core.config.timeout(timeout_ms);
        let hedge_delay = timeout / core.config.hedge_divisor;
        let forward = Forward {
            reply_to,
            token,
            request,
            level,
            is_safe_to_retry,
            pending: BTreeSet::new(),
            untried: replicas,
            deadline: core.now.elapsed + timeout,
            hedge_delay,
            failure: None,
        };
        core.metrics.forwards += 1;
        let id = core.ids.draw();
        let wake = core.now.elapsed + hedge_delay;
        self.waiting.begin(id, wake, bytes);
        self.try_next_replica(core, id, forward);
    }

    /// The replicas that are up, in the order in which they will be asked. Slow replicas come last.
    fn replicas<D: Disk>(&self, core: &Core<D>, token: Token) -> VecDeque<MemberNumber> {
        let view = core.view.as_ref().expect("admitted only with a ring");
        let up = view
            .ring
            .replica_set(token.slot())
            .iter()
            .copied()
            .filter(|replica| view.is_up(*replica));
        let now = core.now.elapsed;
        let has_slow = up.clone().any(|replica| core.slow_peers.is_slow(replica, now));
        let mut replicas: VecDeque<MemberNumber> = core.slow_peers.slow_last(now, up);
        let same = |other: &Forward| (other.token == token).then(|| other.pending.last().copied());
        // A replica that has just become slow may still hold an earlier request for this key. This
        // one follows it there, however long that takes, so that they take effect in order.
        if has_slow
            && let Some(before) = self.waiting.latest(same).flatten()
            && let Some(index) = replicas.iter().position(|replica| *replica == before)
        {
            replicas.remove(index);
            replicas.push_front(before);
        }
        replicas
    }

    /// Sends the request to the next replica that is up. Gives up if there is none and no answer is
    /// pending.
    fn try_next_replica<D: Disk>(&mut self, core: &mut Core<D>, id: u64, mut forward: Forward) {
        while let Some(replica) = forward.untried.pop_front() {
            // The replica may have gone down since the list was made.
            if core.view.as_ref().is_some_and(|view| view.is_up(replica)) {
                let message = forwarded_message(core, &forward);
                core.send(replica, Head::key(forward.token, id), message);
                core.slow_peers.on_request_sent(replica, core.now.elapsed);
                forward.pending.insert(replica);
                self.waiting.restore(id, forward);
                return;
            }
        }
        if forward.pending.is_empty() {
            self.give_up_on_replicas(core, id, forward);
        } else {
            self.waiting.restore(id, forward);
        }
    }

    fn give_up_on_replicas<D: Disk>(&mut self, core: &mut Core<D>, id: u64, forward: Forward) {
        self.waiting.remove(id);
        core.ready.push_back(Ready::NoReplica(forward.reply_to, forward.request, forward.failure));
    }

    /// Handles a replica's response.
    pub(super) fn on_answer<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        id: u64,
        mut forward: Forward,
        from: MemberNumber,
        message: Response,
    ) {
        // A duplicate, or the late answer of a replica that has already been given up.
        if !forward.pending.remove(&from) {
            return self.waiting.restore(id, forward);
        }
        match message {
            // The replica did nothing, for a reason that may not apply to another replica.
            Response::Failure(failure) if is_node_specific(failure.code()) => {
                forward.failure = Some(failure);
                self.try_next_replica(core, id, forward);
            }
            answer => {
                self.waiting.remove(id);
                core.reply(forward.reply_to, forward.token, answer);
            }
        }
    }

    /// Handles the loss of the connection to a member.
    pub(super) fn on_peer_lost<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        id: u64,
        mut forward: Forward,
        from: MemberNumber,
    ) {
        if !forward.pending.remove(&from) {
            return self.waiting.restore(id, forward);
        }
        if forward.is_safe_to_retry {
            self.try_next_replica(core, id, forward);
        } else {
            self.reply_unknown(core, id, forward);
        }
    }

    /// Handles the end of the hedge delay, or of the whole timeout.
    pub(super) fn on_timer<D: Disk>(&mut self, core: &mut Core<D>, id: u64, mut forward: Forward) {
        core.slow_peers.mark_late(&forward.pending);
        let over = core.now.elapsed >= forward.deadline;
        match (forward.is_safe_to_retry, over) {
            (false, true) => self.reply_unknown(core, id, forward),
            (true, true) => {
                forward.failure = Some(FailureReason::ForwardedReadTimedOut);
                self.give_up_on_replicas(core, id, forward);
            }
            // A write is never hedged: two coordinators would write it under two dots.
            (false, false) => {
                self.waiting.rearm(id, forward.deadline);
                self.waiting.restore(id, forward);
            }
            // A hedged read: the replicas that were asked before may still answer first.
            (true, false) => {
                let wake = (core.now.elapsed + forward.hedge_delay).min(forward.deadline);
                self.waiting.rearm(id, wake);
                self.try_next_replica(core, id, forward);
            }
        }
    }

    /// Tells the client that a replica may have applied the write, and that no answer will come.
    fn reply_unknown<D: Disk>(&mut self, core: &mut Core<D>, id: u64, forward: Forward) {
        self.waiting.remove(id);
        core.metrics.unknowns += 1;
        let replica_set =
            core.view.as_ref().map_or(0, |view| view.ring.replica_set(forward.token.slot()).len());
        let reply = PutReply {
            outcome: Outcome::Unknown,
            dot: None,
            context: Bytes::new(),
            owners: 0,
            fallbacks: 0,
            needed: u8::try_from(forward.level.needed(replica_set)).unwrap_or(u8::MAX),
            siblings: 0,
        };
        core.reply(forward.reply_to, forward.token, Response::PutReply(reply));
    }
}

/// The request as a replica gets it.
fn forwarded_message<D: Disk>(core: &Core<D>, forward: &Forward) -> Request {
    // The replica must give up a little earlier than this node, so that its own report of a timeout
    // still arrives.
    let left = forward.deadline.saturating_sub(core.now.elapsed) * 9 / 10;
    let mut request = forward.request.clone();
    let hop = request.hop_mut().expect("a request about a key");
    *hop.timeout_ms = u32::try_from(left.as_millis()).unwrap_or(u32::MAX).max(1);
    *hop.forwarded = true;
    request
}

/// Whether a failure is caused by the state of one node, so that another replica may succeed.
fn is_node_specific(code: FailureCode) -> bool {
    match code {
        FailureCode::NotReady
        | FailureCode::Overloaded
        | FailureCode::ReadOnly
        | FailureCode::DiskFull
        | FailureCode::Damaged
        | FailureCode::LevelNotMet
        | FailureCode::NotYet => true,
        FailureCode::Refused | FailureCode::BadContext | FailureCode::TooManySiblings => false,
    }
}
