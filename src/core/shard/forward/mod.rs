//! Forwards a request to a replica: because this node is none, or because the request is *routed*
//! to the preferred replica of its key (`router`, `preference`). This node may then be among the
//! replicas that are tried.
//!
//! Invariant: a write goes to a second replica only after the first has answered with a failure,
//! which proves that it did nothing. If the connection is lost after a write was sent, the outcome
//! is `Unknown`, without a dot. Reads have no effect, so they are hedged and retried freely.
//!
//! The replicas of this node's zone are asked first. A local request goes to no others, unless it
//! is available (`other_zone`).
//!
//! When no replica can be reached, this node keeps an available write, or one at level `one`, as hints.
//! It answers a read from
//! its hints if the read is available or at level one (`ready`).

pub(super) mod detour;
mod fast_path;
mod handover;
mod key_order;
mod other_zone;
mod preference;
pub(super) mod reconnect;
mod router;
pub(super) mod wait_rules;

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use ringdove_protocol::ring::{MemberNumber, Token};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{
    Commands, FailureCode, FailureReason, Keyed, Level, Options, Outcome, PutReply, Request,
    Response, SideEffect, WaitMessage, Watched,
};

use super::core::Core;
use super::flow_control::latency::Timed;
use super::hints::Hints;
use super::in_flight::continuations::Ready;
use super::in_flight::typed::timeout_ms;
use super::in_flight::waiting::Waiting;
use super::in_flight::window::Window;
use super::quorum::zones;
use super::replies::{Head, ReplyTo};

use fast_path::{Buffers, FastForward};
use key_order::KeyOrder;
use other_zone::{answer_from_other_zone, request_for_other_zone};
use preference::{is_silent, probe};
use wait_rules::{Quorum, next_probe, timeout_of_replica, waits_without_limit};

pub(super) use handover::{ANNOUNCEMENT_ID, Handovers};
pub(super) use preference::{Preference, can_coordinate};
pub(super) use router::{RoutedRequest, Router};

/// A request that its replica had no room for is sent again after this time. The time grows by as much
/// with each refusal, up to [`RESEND_DELAY_MAX`].
const RESEND_DELAY_STEP: Duration = Duration::from_millis(25);
const RESEND_DELAY_MAX: Duration = Duration::from_millis(400);
/// After this many refusals, the client gets the last one.
const RESENDS_MAX: u32 = 50;

/// The replicas to which a request may go.
struct Route {
    /// Those that are up, in the order in which they are asked.
    replicas: Vec<MemberNumber>,
    /// The preferred replica of a routed request.
    preferred: Option<MemberNumber>,
    /// The replica that is asked to pass the request on (`detour`).
    via: Option<MemberNumber>,
}

impl Route {
    fn along(replicas: Vec<MemberNumber>) -> Self {
        Route { replicas, preferred: None, via: None }
    }
}

/// What decides when the timer of a new request first fires.
#[derive(Debug, Clone, Copy)]
struct FirstWait {
    options: Options,
    timed: Option<Timed>,
    patience: Duration,
}

/// A client's request that was forwarded to a replica.
#[derive(Debug)]
pub(super) struct Forward {
    reply_to: ReplyTo,
    token: Token,
    request: Request,
    /// How many nodes the request needs.
    level: Level,
    options: Options,
    /// The replicas that were asked for a local request although they are in another zone.
    out_of_scope: Vec<MemberNumber>,
    /// Whether a second replica may get the request while the first may still act on it.
    is_safe_to_retry: bool,
    /// The replicas that were asked and may still answer.
    pending: BTreeSet<MemberNumber>,
    /// The replicas that were not asked yet, in the order in which they will be.
    untried: VecDeque<MemberNumber>,
    /// The replicas that have declined a routed request. They must take it if no other does.
    passed_over: Vec<MemberNumber>,
    /// The preferred replica of a routed request, until the request has gone to another.
    preferred: Option<MemberNumber>,
    /// The replica that is asked to pass the request on (`detour`).
    via: Option<MemberNumber>,
    /// When the wait of a watch ends. Its timeout counts from then.
    wait_until: Option<Duration>,
    deadline: Duration,
    /// How long each replica may take, and when the first has had that time. A plain read is hedged once
    /// before that.
    patience: Duration,
    patience_ends: Duration,
    /// The kind under which the request is timed, if it is.
    timed: Option<Timed>,
    /// The latest failure of a replica. The client gets it if no other replica does better.
    failure: Option<FailureReason>,
    /// How often a replica has had no room for the request.
    resends: u32,
    /// Whether the next timer sends the request to that replica again.
    awaits_resend: bool,
}

/// The forwarded requests that are in flight.
#[derive(Debug, Default)]
pub(super) struct Forwards {
    pub(super) waiting: Waiting<Forward>,
    pub(super) fast: Window<FastForward>,
    /// The buffers of finished requests on the fast path, for reuse.
    buffers: Vec<Buffers>,
    key_order: KeyOrder,
}

impl Forwards {
    /// Forwards a client's request about a key of which this node is not a replica.
    pub(super) fn forward(
        &mut self,
        core: &mut Core,
        reply_to: ReplyTo,
        token: Token,
        request: Request,
    ) {
        let is_ordered = request.wait_ms().is_none();
        let mut replicas = Vec::new();
        self.order_replicas(core, (token, request.options()), is_ordered, &mut replicas);
        self.forward_along(core, reply_to, request, Route::along(replicas));
    }

    fn forward_along(
        &mut self,
        core: &mut Core,
        reply_to: ReplyTo,
        request: Request,
        Route { replicas, preferred, via }: Route,
    ) {
        let spec = request.spec();
        let (bytes, is_safe_to_retry) = (spec.bytes as u64, spec.effect == SideEffect::None);
        let Keyed { key, level, timeout_ms, options, .. } =
            spec.keyed().expect("a request about a key");
        let token = Token::of(key);
        let timeout = core.config.timeout(timeout_ms);
        let wait_until = request.wait_ms().map(|wait_ms| core.end_of_wait(wait_ms));
        let due = wait_until.unwrap_or(core.now.elapsed);
        let deadline = due + timeout;
        let patience = timeout / core.config.hedge_divisor;
        // A watch waits for a change, and a read with a floor may wait for a write.
        let has_floor = match &request {
            Request::Get(read) => !read.get.floor.is_empty(),
            Request::Put(_)
            | Request::Operation(_)
            | Request::Question(_)
            | Request::Cluster(_) => false,
        };
        let timed = Timed::of_forwarded(level, options, !is_safe_to_retry)
            .filter(|_| wait_until.is_none() && !has_floor);
        let wake = due + self.first_wait(core, FirstWait { options, timed, patience }, &replicas);
        let forward = Forward {
            reply_to,
            token,
            request,
            level,
            options,
            out_of_scope: Vec::new(),
            is_safe_to_retry,
            pending: BTreeSet::new(),
            untried: replicas.into(),
            passed_over: Vec::new(),
            preferred,
            via,
            wait_until,
            deadline,
            patience,
            patience_ends: due + patience,
            timed,
            failure: None,
            resends: 0,
            awaits_resend: false,
        };
        core.metrics.forwards += 1;
        if !options.routed {
            self.key_order.begin(token, !is_safe_to_retry);
        }
        let id = core.ids.draw();
        if wait_until.is_some() {
            core.waits.insert(reply_to, id);
        }
        self.waiting.begin(id, wake, bytes);
        self.try_next_replica(core, id, forward);
    }

    /// Passes on a request that has had no effect, because a new ring has taken its key from this
    /// node. The request keeps its `deadline`.
    pub(super) fn pass_on(
        &mut self,
        core: &mut Core,
        reply_to: ReplyTo,
        mut request: Request,
        deadline: Duration,
    ) {
        let token = Token::of(request.keyed().expect("a request about a key").key);
        // A member that has forwarded the request tries the next replica by itself.
        if !matches!(reply_to, ReplyTo::Client(_)) {
            return core.refuse(reply_to, token, FailureReason::NotAReplicaAfterRead);
        }
        let hop = request.hop_mut().expect("a request about a key");
        *hop.timeout_ms = timeout_ms(core.now.elapsed, deadline);
        self.forward(core, reply_to, token, unrouted(request));
    }

    /// How long a new request for these replicas waits before its timer first fires.
    #[inline]
    fn first_wait(&self, core: &Core, request: FirstWait, replicas: &[MemberNumber]) -> Duration {
        match request.timed {
            Some(kind) if kind != Timed::Write && holds(Rule::HedgeForwards) => {
                let delay =
                    core.peers.hedge_delay(replicas, kind, self.fast.len() + self.waiting.len());
                request.patience.min(delay * core.config.timeout_factor)
            }
            _ if request.options.routed => next_probe(Duration::ZERO, request.patience),
            _ => request.patience,
        }
    }

    /// Forgets a request that has ended on the slow path.
    fn end(&mut self, id: u64, forward: &Forward) {
        self.waiting.remove(id);
        if !forward.options.routed {
            self.key_order.end(forward.token, !forward.is_safe_to_retry);
        }
    }

    /// Whether a new request for a key must wait until those in flight have ended, because it would follow
    /// them to a slow member. A hot key always has some in flight, and would never leave that member.
    #[inline]
    pub(super) fn must_leave_replica(&self, core: &Core, token: Token, options: Options) -> bool {
        let Some(view) = core.view.as_ref().filter(|view| !view.slow.is_empty()) else {
            return false;
        };
        let is_slow = |replica: MemberNumber| view.slow.contains(&replica);
        if options.routed
            || !self.key_order.has_writes(token)
            || !self.key_order.replica_of(token).is_some_and(is_slow)
        {
            return false;
        }
        let mut replicas = Vec::new();
        self.order_replicas(core, (token, options), false, &mut replicas);
        replicas.first().is_some_and(|first| !is_slow(*first))
    }

    /// Fills `replicas` with those that are up, in the order in which they will be asked. `is_ordered`
    /// says whether the request keeps its order with others for the key.
    fn order_replicas(
        &self,
        core: &Core,
        (token, options): (Token, Options),
        is_ordered: bool,
        replicas: &mut Vec<MemberNumber>,
    ) {
        let view = core.view.as_ref().expect("admitted only with a ring");
        let may_ask = |it: MemberNumber| options.available || zones::is_in_scope(view, options, it);
        let replica_set = view.ring.replica_set(token.slot()).iter().copied();
        replicas.extend(replica_set.filter(|replica| view.is_up(*replica) && may_ask(*replica)));
        // Lagging replicas keep their place, so that the route of a key changes seldom.
        // For a local request, another zone makes the answer short, so it comes after an overdue replica too.
        replicas.sort_by_key(|replica| {
            (options.local && !view.is_near(*replica), core.peers.rank(*replica, core.now.elapsed))
        });
        // The order may have been another when an earlier request for this key was sent. This one
        // follows it, however slow that replica is, so that they take effect in order.
        if is_ordered
            && let Some(before) = self.key_order.replica_of(token)
            && let Some(index) = replicas.iter().position(|replica| *replica == before)
        {
            replicas[..=index].rotate_right(1);
        }
    }

    /// Sends the request to the next replica that is up. Gives up if there is none and no answer is
    /// pending.
    fn try_next_replica(&mut self, core: &mut Core, id: u64, mut forward: Forward) {
        let is_hedge = !forward.pending.is_empty();
        if forward.options.routed && forward.advance_route(core) {
            return self.coordinate_here(core, id, forward);
        }
        send_to_next_replica(core, id, &mut forward);
        if !is_hedge
            && !forward.options.routed
            && let Some(replica) = forward.pending.first()
        {
            self.key_order.on_sent(forward.token, *replica);
        }
        if forward.pending.is_empty() {
            self.give_up_on_replicas(core, id, forward);
        } else {
            self.waiting.restore(id, forward);
        }
    }

    /// Ends the forwarding of a routed request whose next replica is this node.
    fn coordinate_here(&mut self, core: &mut Core, id: u64, mut forward: Forward) {
        self.end(id, &forward);
        let hop = forward.request.hop_mut().expect("a request about a key");
        *hop.timeout_ms = timeout_ms(core.now.elapsed, forward.deadline);
        core.ready.push_back(Ready::Coordinate(forward.reply_to, Box::new(forward.request)));
    }

    /// Handles a replica that leaves a routed request to the next one.
    pub(super) fn on_declined(
        &mut self,
        core: &mut Core,
        id: u64,
        mut forward: Forward,
        from: MemberNumber,
    ) {
        // A replica that has declined gets the request again under the same ID, and then must take
        // it. A duplicate of its first answer does not prove that it has done nothing.
        if !forward.request.options().routed || !forward.pending.remove(&from) {
            return self.waiting.restore(id, forward);
        }
        forward.passed_over.push(from);
        self.try_next_replica(core, id, forward);
    }

    fn give_up_on_replicas(&mut self, core: &mut Core, id: u64, forward: Forward) {
        self.end(id, &forward);
        core.ready.push_back(Ready::NoReplica(forward.reply_to, forward.request, forward.failure));
    }

    /// Handles a replica's response.
    pub(super) fn on_answer(
        &mut self,
        core: &mut Core,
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
            Response::Failure(FailureReason::ShardQueueFull) if forward.may_resend(core) => {
                let wake = forward.prepare_resend(core, from);
                self.waiting.rearm(id, wake);
                self.waiting.restore(id, forward);
            }
            // The replica did nothing, for a reason that may not apply to another replica.
            Response::Failure(failure) if is_node_specific(&failure, forward.options) => {
                forward.failure = Some(failure);
                self.try_next_replica(core, id, forward);
            }
            answer => {
                self.end(id, &forward);
                let answer = match forward.out_of_scope.contains(&from) {
                    true => answer_from_other_zone(answer, forward.quorum().needed(core)),
                    false => answer,
                };
                core.reply(forward.reply_to, forward.token, answer);
            }
        }
    }

    /// Tells the client of a watch that no change was seen, and lets the replicas forget it.
    pub(super) fn end_watch(&mut self, core: &mut Core, id: u64, forward: Forward) {
        self.end(id, &forward);
        for replica in forward.pending {
            core.send(replica, Head::key(forward.token, id), WaitMessage::EndWait);
        }
        core.reply(forward.reply_to, forward.token, Response::Watched(Watched::UNCHANGED));
    }

    /// Handles the loss of the connection to a member.
    pub(super) fn on_peer_lost(
        &mut self,
        core: &mut Core,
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
    pub(super) fn on_timer(
        &mut self,
        core: &mut Core,
        hints: &Hints,
        id: u64,
        mut forward: Forward,
    ) {
        if std::mem::take(&mut forward.awaits_resend) && core.now.elapsed < forward.deadline {
            forward.patience_ends = core.now.elapsed + forward.patience;
            // The replicas lack room, so a hedge would only add to their load.
            let request =
                FirstWait { options: forward.options, timed: None, patience: forward.patience };
            let wake = core.now.elapsed + self.first_wait(core, request, &[]);
            self.waiting.rearm(id, wake.min(forward.deadline));
            return self.try_next_replica(core, id, forward);
        }
        if !forward.options.routed && core.now.elapsed < forward.patience_ends.min(forward.deadline)
        {
            return self.hedge_early(core, id, forward);
        }
        // The timeout of a delete allows for many steps, but a silent replica takes none of them.
        let is_given_up = |replica: &MemberNumber| {
            let usual = core.config.timeout_default;
            core.peers.probed_at(*replica).is_some_and(|at| core.now.elapsed >= at + usual)
        };
        let over = core.now.elapsed >= forward.deadline
            || forward.request.commands().is_some_and(Commands::may_take_many_steps)
                && forward.pending.iter().all(is_given_up);
        if forward.options.routed && !over {
            let key = forward.request.keyed().expect("a request about a key").key;
            forward.pending.iter().for_each(|replica| probe(core, *replica, key));
            let is_overdue = core.now.elapsed >= forward.patience_ends
                || forward.pending.iter().all(|replica| is_silent(core, *replica));
            if !(forward.is_safe_to_retry && is_overdue) {
                self.waiting.rearm(id, next_probe(core.now.elapsed, forward.deadline));
                return self.waiting.restore(id, forward);
            }
        }
        core.peers.mark_overdue(forward.pending.iter().copied());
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
            // Every replica has had its time, and an answer at the deadline would come too late.
            (true, false) if forward.untried.is_empty() && hints_suffice(&forward, hints) => {
                self.give_up_on_replicas(core, id, forward);
            }
            // A hedged read: the replicas that were asked before may still answer first.
            (true, false) => {
                let wake = (core.now.elapsed + forward.patience).min(forward.deadline);
                self.waiting.rearm(id, wake);
                core.metrics.hedges +=
                    u64::from(forward.wait_until.is_none() && !forward.untried.is_empty());
                // An available read has no time to try the replicas one by one.
                while forward.options.available
                    && !forward.options.routed
                    && !forward.untried.is_empty()
                {
                    send_to_next_replica(core, id, &mut forward);
                }
                self.try_next_replica(core, id, forward);
            }
        }
    }

    /// Asks a second replica for a read whose first one has taken several times the usual latency.
    fn hedge_early(&mut self, core: &mut Core, id: u64, mut forward: Forward) {
        core.peers.mark_overdue(forward.pending.iter().copied());
        let view = core.view.as_ref().expect("admitted only with a ring");
        forward.untried.retain(|replica| view.is_up(*replica));
        // The answer of another zone would be short, and the read must not overtake a write of its key.
        if let Some(&next) = forward.untried.front()
            && zones::is_in_scope(view, forward.options, next)
            && !self.key_order.has_writes(forward.token)
        {
            core.metrics.hedges += 1;
            send_to_next_replica(core, id, &mut forward);
            // Otherwise the reads of a hot key would follow each other to the first replica for ever.
            self.key_order.on_sent(forward.token, next);
        }
        self.waiting.rearm(id, forward.patience_ends.min(forward.deadline));
        self.waiting.restore(id, forward);
    }

    /// Tells the client that a replica may have applied the write, and that no answer will come.
    fn reply_unknown(&mut self, core: &mut Core, id: u64, forward: Forward) {
        self.end(id, &forward);
        let reply = PutReply {
            outcome: Outcome::Unknown,
            dot: None,
            context: Bytes::new(),
            owners: 0,
            fallbacks: 0,
            needed: forward.quorum().give_up_writes(core, 1),
            siblings: 0,
        };
        core.reply(forward.reply_to, forward.token, Response::PutReply(reply));
    }
}

impl Forward {
    fn quorum(&self) -> Quorum {
        Quorum { slot: self.token.slot(), level: self.level, options: self.options }
    }

    fn timeout_ms(&self) -> u32 {
        self.request.keyed().expect("a request about a key").timeout_ms
    }

    /// Whether the request is sent again to a replica that has had no room for it. A write may be only
    /// if it is large, because only then have the later requests of its client waited for it.
    fn may_resend(&self, core: &Core) -> bool {
        let left = self.deadline.saturating_sub(core.now.elapsed);
        let has_time = waits_without_limit(self.reply_to, self.timeout_ms())
            || left > core.config.timeout(self.timeout_ms()) / 2 + self.resend_delay();
        (self.is_safe_to_retry || core.room.forwarded(self.token).contains(&self.reply_to))
            && self.pending.is_empty()
            && self.wait_until.is_none()
            && self.resends < RESENDS_MAX
            && has_time
    }

    fn resend_delay(&self) -> Duration {
        (RESEND_DELAY_STEP * (self.resends + 1)).min(RESEND_DELAY_MAX)
    }

    /// Makes a replica that has had no room the next one to ask, and returns when to do so.
    fn prepare_resend(&mut self, core: &Core, replica: MemberNumber) -> Duration {
        let wake = core.now.elapsed + self.resend_delay();
        if waits_without_limit(self.reply_to, self.timeout_ms()) {
            self.deadline = wake + core.config.timeout_default;
        }
        self.untried.push_front(replica);
        self.resends += 1;
        self.awaits_resend = true;
        wake
    }

    /// Moves the replica that gets a routed request next to the front of `untried`. Returns whether
    /// that is this node.
    fn advance_route(&mut self, core: &mut Core) -> bool {
        let view = core.view.as_ref().expect("admitted only with a ring");
        let next = loop {
            let next = self.untried.front().copied();
            // Another zone gives only a short answer, so it comes after those that have declined.
            let is_last_resort = next.is_none_or(|it| !zones::is_in_scope(view, self.options, it));
            if is_last_resort && !self.passed_over.is_empty() {
                self.passed_over.drain(..).rev().for_each(|it| self.untried.push_front(it));
                self.request = unrouted(self.request.clone());
                continue;
            }
            let Some(next) = next else { return false };
            let declines = next == view.me
                && self.request.options().routed
                && !can_coordinate(core, self.token.slot(), self.options.scope());
            if view.is_up(next) && !declines {
                break next;
            }
            self.untried.pop_front();
            self.passed_over.extend(declines.then_some(next));
        };
        core.metrics.diverted += u64::from(self.preferred.take_if(|it| *it != next).is_some());
        core.is_me(next)
    }
}

/// The request as one that any replica coordinates.
fn unrouted(request: Request) -> Request {
    let options = request.options().with_routed(false);
    request.with_options(options)
}

/// Sends the request to the next replica that is up. Does nothing if there is none.
fn send_to_next_replica(core: &mut Core, id: u64, forward: &mut Forward) {
    while let Some(replica) = forward.untried.pop_front() {
        // The replica may have gone down since the list was made.
        let Some(view) = core.view.as_ref().filter(|view| view.is_up(replica)) else { continue };
        let mut message = forwarded_message(core, forward, replica);
        if forward.options.available && !zones::is_in_scope(view, forward.options, replica) {
            message = request_for_other_zone(message);
            forward.out_of_scope.push(replica);
        }
        core.send(replica, Head::key(forward.token, id), message);
        // A replica that lets a watch wait owes no answer yet.
        if forward.wait_until.is_none() {
            core.peers.on_request_sent(replica, id, forward.timed, core.now.elapsed);
        }
        forward.pending.insert(replica);
        return;
    }
}

/// Whether the request is an available read that this node's hints may answer. A read with a floor
/// keeps waiting, because the replicas may be waiting for that floor.
fn hints_suffice(forward: &Forward, hints: &Hints) -> bool {
    match &forward.request {
        Request::Get(read) => {
            read.options.available && read.get.floor.is_empty() && hints.has_any(&read.get.key)
        }
        Request::Put(_) | Request::Operation(_) | Request::Question(_) | Request::Cluster(_) => {
            false
        }
    }
}

/// The request as a replica gets it.
fn forwarded_message(core: &Core, forward: &Forward, to: MemberNumber) -> Request {
    let wait = forward.wait_until.map(|until| until.saturating_sub(core.now.elapsed));
    let left = forward.deadline.saturating_sub(core.now.elapsed + wait.unwrap_or_default());
    let mut request = forward.request.clone();
    if let Some(wait) = wait {
        request.limit_wait(wait.as_millis() as u64);
    }
    let is_on_detour = forward.via == Some(to) && request.options().routed;
    let hop = request.hop_mut().expect("a request about a key");
    *hop.timeout_ms = timeout_of_replica(left);
    *hop.forwarded = !is_on_detour;
    request
}

/// Whether a failure is caused by the state of one node, so that another replica may succeed.
fn is_node_specific(failure: &FailureReason, options: Options) -> bool {
    match failure.code() {
        _ if matches!(failure, FailureReason::ReplyNeedsRoom { .. }) => false,
        // Load must not give a key a second coordinator.
        FailureCode::Overloaded => !options.routed,
        FailureCode::NotReady
        | FailureCode::ReadOnly
        | FailureCode::DiskFull
        | FailureCode::Damaged
        | FailureCode::LevelNotMet
        | FailureCode::NotYet => true,
        FailureCode::Refused | FailureCode::BadContext | FailureCode::TooManySiblings => false,
    }
}
