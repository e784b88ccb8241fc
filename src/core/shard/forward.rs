//! Requests for a key of which this node is no replica: a replica is asked to coordinate.
//!
//! Invariant: a write goes to a second replica only when the first certainly did nothing: it said so with a `Failure`.
//! When the connection is lost after sending, the outcome is `Unknown`, without a dot. Reads go on to the next replica
//! at once, because they have no effect.
//! When no replica can be reached, a sloppy write is kept here as hints, and a read at level one is answered from them.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;

use super::core::Core;
use super::core::continuations::Ready;
use super::core::reply::{Head, ReplyTo};
use super::core::waiting::Waiting;
use crate::ring::{MemberNumber, Token};
use crate::storage::Disk;
use crate::wire::{
    Failure, FailureCode, Keyed, Level, Outcome, PutReply, Request, Response, SideEffect,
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
    /// Replicas asked whose answer may still come.
    pending: BTreeSet<MemberNumber>,
    /// Replicas not asked yet.
    untried: VecDeque<MemberNumber>,
    deadline: Duration,
    hedge_delay: Duration,
    /// Why the last replica did nothing.
    failure: Option<Failure>,
}

/// The requests that were forwarded.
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

    /// The replicas that are up, in the order in which they will be asked. A request goes where the one before it for the same
    /// key waits for its answer, however long that takes, so that they take effect in order.
    fn replicas<D: Disk>(&self, core: &Core<D>, token: Token) -> VecDeque<MemberNumber> {
        let view = core.view.as_ref().expect("admitted only with a ring");
        let up =
            view.ring.replica_set(token.slot()).iter().copied().filter(|owner| view.is_up(*owner));
        let now = core.now.elapsed;
        let has_silent = up.clone().any(|owner| core.silent.is_slow(owner, now));
        let mut replicas: VecDeque<MemberNumber> = core.silent.slow_last(now, up);
        let same = |other: &Forward| (other.token == token).then(|| other.pending.last().copied());
        if has_silent
            && let Some(before) = self.waiting.latest(same).flatten()
            && let Some(place) = replicas.iter().position(|replica| *replica == before)
        {
            replicas.remove(place);
            replicas.push_front(before);
        }
        replicas
    }

    /// Sends the request to the next replica that is up, or ends without one.
    fn try_next_replica<D: Disk>(&mut self, core: &mut Core<D>, id: u64, mut forward: Forward) {
        while let Some(replica) = forward.untried.pop_front() {
            if core.view.as_ref().is_some_and(|view| view.is_up(replica)) {
                let message = forwarded_message(core, &forward);
                core.send(replica, Head::key(forward.token, id), message);
                core.silent.on_request_sent(replica, core.now.elapsed);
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

    /// A replica answered.
    pub(super) fn on_answer<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        id: u64,
        mut forward: Forward,
        from: MemberNumber,
        message: Response,
    ) {
        if !forward.pending.remove(&from) {
            return self.waiting.restore(id, forward);
        }
        match message {
            // It did nothing, for a reason that may not apply to another replica.
            Response::Failure(failure) if is_node_specific(failure.code) => {
                forward.failure = Some(failure);
                self.try_next_replica(core, id, forward);
            }
            answer => {
                self.waiting.remove(id);
                core.reply(forward.reply_to, forward.token, answer);
            }
        }
    }

    /// The connection to a member was lost.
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

    /// The patience or the whole timeout has run out.
    pub(super) fn on_timer<D: Disk>(&mut self, core: &mut Core<D>, id: u64, mut forward: Forward) {
        core.silent.mark_late(&forward.pending);
        let over = core.now.elapsed >= forward.deadline;
        match (forward.is_safe_to_retry, over) {
            (false, true) => self.reply_unknown(core, id, forward),
            (true, true) => {
                forward.failure = Some(Failure::new(
                    FailureCode::LevelNotMet,
                    "no replica of the key answered in time; a read changes nothing; try again",
                ));
                self.give_up_on_replicas(core, id, forward);
            }
            (false, false) => {
                self.waiting.rearm(id, forward.deadline);
                self.waiting.restore(id, forward);
            }
            (true, false) => {
                let wake = (core.now.elapsed + forward.hedge_delay).min(forward.deadline);
                self.waiting.rearm(id, wake);
                self.try_next_replica(core, id, forward);
            }
        }
    }

    /// A replica may have applied the write, and no answer will come any more.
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

/// The request as a replica gets it. It must answer a little before this node's own deadline.
fn forwarded_message<D: Disk>(core: &Core<D>, forward: &Forward) -> Request {
    let left = forward.deadline.saturating_sub(core.now.elapsed) * 9 / 10;
    let mut request = forward.request.clone();
    let hop = request.hop_mut().expect("a request about a key");
    *hop.timeout_ms = u32::try_from(left.as_millis()).unwrap_or(u32::MAX).max(1);
    *hop.forwarded = true;
    request
}

/// Whether a failure is about the node and not about the request.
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
