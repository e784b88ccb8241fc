//! Delivers the clients' requests, and records the responses in the history.
//!
//! Checks that every read ends in time if its node runs, that a response belongs to its request,
//! and that no request is refused without a reason.
//!
//! Invariant: each request ends exactly once for its client, by a response or by a timeout.
//!
//! Not here: which operations clients choose (`clients`), and whether the results are right
//! (`checkers`).

use ringdove_core::shard::Origin;
use ringdove_core::storage::{DiskCall, MemoryDisk};
use ringdove_protocol::key::DEFAULT_BUCKET;
use ringdove_protocol::ring::{CLOCK_SKEW_MAX_MS, Epoch, Slot};
use ringdove_protocol::wire;
use ringdove_protocol::wire::{Frame, GetReply, Level, PutReply, Response, Source};

use super::levels;
use crate::checkers::origin_of;
use crate::clients::{Clients, SavedContext, Waiting};
use crate::cluster::Cluster;
use crate::event_queue::SimEvent;
use crate::history::{Answered, Basis, Kind, Op, OpId, Outcome, Shown};

/// Whether a value may have this TTL if its write has asked for the other. A TTL counts from the stamp,
/// and so is shorter by as much as the hybrid clock was ahead of the wall clock.
fn is_ttl_for(ttl_ms: Option<u64>, asked: Option<u64>) -> bool {
    match (ttl_ms, asked) {
        (Some(ttl), Some(asked)) => ttl <= asked && asked - ttl <= CLOCK_SKEW_MAX_MS,
        _ => ttl_ms == asked,
    }
}

impl Clients {
    /// Lets a client issue its next operation.
    pub(crate) fn act(&mut self, cluster: &mut Cluster, session: usize) {
        if cluster.healed || self.issued_all() {
            return;
        }
        let Cluster { nodes, history, now, mix, .. } = &*cluster;
        let Some(op) = self.next(session, nodes, history, *now, mix.pipelines()) else {
            let wait = self.think();
            return cluster.schedule_in(wait, SimEvent::Act { session });
        };
        let has_floor = op.kind == Kind::Get && op.basis == Basis::Context;
        cluster.counts.floor_reads += u64::from(has_floor);
        self.invoke(cluster, op);
    }

    /// Starts a final read of a key at level `all`.
    pub(crate) fn start_final_read(
        &mut self,
        cluster: &mut Cluster,
        key: usize,
        node: usize,
    ) -> OpId {
        let id = cluster.history.next_id();
        self.invoke(cluster, Op::read(id, usize::MAX, key, node, Level::All, cluster.now));
        id
    }

    pub(super) fn invoke(&mut self, cluster: &mut Cluster, op: Op) {
        let id = op.id;
        cluster.history.ops.push(op);
        self.issue(cluster, id);
    }

    /// Sends an operation to its node, for the first time or again.
    fn issue(&mut self, cluster: &mut Cluster, id: OpId) {
        let op = cluster.history.op_mut(id);
        op.tries += 1;
        let node = op.node;
        let (history, healed) = (&cluster.history, cluster.healed);
        let (mut frame, timeout) = self.request(history, id, &cluster.nodes, healed);
        if let wire::Request::Put(write) = &mut frame.message {
            let age = cluster.now - history.op(id).invoked;
            write.age_ms = write.put.again.then_some(age.as_millis() as u64);
        }
        let request = frame.request;
        cluster.trace.line(cluster.now, || format!("invoke {}", cluster.history.describe(id)));
        let Some(process) = &cluster.nodes[node].process else {
            return self.give_up(cluster, id, request);
        };
        let start = process.start;
        let wait = self.rng.micros(50, 2_000);
        let give_up_after = timeout + self.rng.micros(10_000, 1_000_000);
        let origin = Origin { driver: 0, connection: id.0.into(), request };
        if let Some(frame) = cluster.round_trip(&frame) {
            cluster.schedule_in(wait, SimEvent::Request { node, start, origin, frame });
        }
        cluster.schedule_in(give_up_after, SimEvent::GiveUp { op: id, request });
    }

    /// Records that a request is sent as a batched command.
    pub(crate) fn note_batched(&mut self, request: u64) {
        self.waiting.get_mut(&request).into_iter().for_each(|waiting| waiting.is_batched = true);
    }

    /// Records the state of a node at the moment that a client's request arrives.
    pub(crate) fn note_arrival(
        &mut self,
        cluster: &mut Cluster,
        node: usize,
        request: u64,
        slot: Slot,
    ) {
        let (asked, now) = (&cluster.nodes[node], cluster.now);
        if let Some(waiting) = self.waiting.get_mut(&request) {
            waiting.replica = asked.is_replica(slot);
            (waiting.wall_ms, waiting.skew_ms) = (asked.now(now).wall_ms, asked.wall_skew_ms);
            let op = cluster.history.op_mut(waiting.op);
            if op.by_policy {
                let policy = asked.ring.policies.of(DEFAULT_BUCKET);
                cluster.counts.by_policy += u64::from(policy.is_some());
                levels::expect_policy(op, policy.copied().unwrap_or_default());
            }
        }
    }

    /// Records which node has coordinated a request, and under which ring it has answered.
    pub(crate) fn note_answer(
        &mut self,
        cluster: &Cluster,
        request: u64,
        (node, epoch): (usize, Epoch),
    ) {
        if let Some(waiting) = self.waiting.get_mut(&request) {
            let slot = cluster.history.keys[cluster.history.op(waiting.op).key].slot;
            waiting.answered = cluster.answered(slot, node, waiting.epochs[node], epoch);
            waiting.answered_under = epoch;
        }
    }

    /// Sends a node's response to its client.
    pub(crate) fn deliver_reply(
        &mut self,
        cluster: &mut Cluster,
        origin: Origin,
        frame: Frame<Response>,
    ) {
        if frame.request != origin.request {
            let what = format!("request {} is answered as {}", origin.request, frame.request);
            return cluster.violate("replies", what);
        }
        let wait = self.rng.micros(50, 2_000);
        let op = OpId(origin.connection as u32);
        if let Some(frame) = cluster.round_trip(&frame) {
            cluster.schedule_in(wait, SimEvent::Reply { op, request: origin.request, frame });
        }
    }

    /// Breaks the client connections to a node. Requests in flight there get no response.
    pub(crate) fn lose(&mut self, cluster: &mut Cluster, node: usize) {
        let lost = self.waiting.iter().filter(|(_, waiting)| waiting.node == node);
        let lost: Vec<(u64, OpId)> =
            lost.map(|(request, waiting)| (*request, waiting.op)).collect();
        for (request, op) in lost {
            let wait = self.rng.micros(0, 50_000);
            cluster.schedule_in(wait, SimEvent::GiveUp { op, request });
        }
    }

    /// Ends a request that got no response, with an unknown outcome.
    pub(crate) fn give_up(&mut self, cluster: &mut Cluster, op: OpId, request: u64) {
        if let Some(waiting) = self.waiting.remove(&request) {
            cluster.trace.line(cluster.now, || format!("{op} is given up"));
            bounded(cluster, &waiting);
            self.ended(cluster, op, Outcome::Unknown);
        }
    }

    /// Handles a response that has reached its client.
    pub(crate) fn hear(
        &mut self,
        cluster: &mut Cluster,
        op: OpId,
        request: u64,
        frame: Frame<Response>,
    ) {
        if self.waiting.contains_key(&request) && drops_reply(cluster, op, &frame.message) {
            return;
        }
        let Some(waiting) = self.waiting.remove(&request) else { return };
        cluster.history.op_mut(op).zone = levels::zone_of(cluster, cluster.history.op(op));
        // A ring that no longer counts by zone may have been decided while the answer travelled.
        let zone = waiting.answered.zone;
        let zone = zone.filter(|_| cluster.counts_by_zone_since(waiting.answered_under));
        cluster.history.op_mut(op).answered = Answered { zone, ..waiting.answered };
        match frame.message {
            Response::PutReply(reply) if !cluster.history.op(op).is_write() => {
                self.on_renew_reply(cluster, op, &reply)
            }
            Response::PutReply(reply) => self.on_put_reply(cluster, op, &reply),
            Response::GetReply(reply) => {
                unexpired(cluster, &waiting, &reply);
                levels::check_read(cluster, op, &reply);
                self.on_get_reply(cluster, op, &reply);
            }
            Response::Failure(failure) => {
                use ringdove_protocol::wire::FailureCode::*;
                levels::check_refusal(cluster, op, &failure);
                match failure.code() {
                    DiskFull => cluster.counts.full_refusals += 1,
                    Damaged if may_have_corrupt_value(cluster) => cluster.counts.unreadable += 1,
                    Refused | BadContext | Damaged => {
                        let line = cluster.history.describe(op);
                        cluster.violate("refusal", format!("{line}: {failure}"));
                    }
                    NotYet => cluster.counts.not_yets += 1,
                    LevelNotMet | Overloaded | TooManySiblings | ReadOnly | NotReady => {}
                }
                self.ended(cluster, op, Outcome::Failed);
            }
            other => cluster.violate("replies", format!("{op} is answered with {other:?}")),
        }
    }

    fn on_put_reply(&mut self, cluster: &mut Cluster, id: OpId, reply: &PutReply) {
        let (key, session) = (cluster.history.op(id).key, cluster.history.op(id).session);
        let slot = cluster.history.keys[key].slot;
        if let Some(dot) = reply.dot {
            cluster.observer.minted(&mut cluster.history, slot, dot, id);
            cluster.history.op_mut(id).reply_dot = Some(dot);
        }
        if !reply.context.is_empty() {
            let op = cluster.history.op(id);
            // The context of an overwrite covers only what the answering attempt had seen.
            let attempt = op.attempts.iter().find(|(dot, _)| Some(*dot) == reply.dot);
            let mut shown = attempt.map_or(&op.seen, |(_, seen)| seen).clone();
            shown.push(id);
            self.remember(session, key, SavedContext { bytes: reply.context.clone(), shown });
        }
        match reply.outcome {
            wire::Outcome::Ok => {
                levels::check_write(cluster, id, reply);
                cluster.history.op_mut(id).replicas = reply.owners;
                cluster.history.op_mut(id).needed = reply.needed;
                self.ended(cluster, id, Outcome::Ok);
                if let Some(dot) = reply.dot.filter(|_| reply.is_short()) {
                    cluster.check_short_write(id, slot, dot);
                }
                let quorum = cluster.history.op(id).quorum_of();
                if let Some(dot) = reply.dot.filter(|_| quorum.is_some()) {
                    cluster.replica_sets.note_quorum(id, slot, dot);
                    cluster.check_whole(slot, true);
                }
            }
            wire::Outcome::Unknown => self.ended(cluster, id, Outcome::Unknown),
        }
    }

    fn on_renew_reply(&mut self, cluster: &mut Cluster, id: OpId, reply: &PutReply) {
        if let Some(dot) = reply.dot {
            cluster.observer.renewals.answered(cluster.history.op(id), dot);
        }
        if reply.outcome == wire::Outcome::Unknown {
            return self.ended(cluster, id, Outcome::Unknown);
        }
        cluster.counts.renewals += u64::from(reply.dot.is_some());
        let op = cluster.history.op_mut(id);
        // A delete that only fallbacks confirmed still changed something.
        (op.replicas, op.needed, op.may_be_minted) =
            (reply.owners, reply.needed, reply.dot.is_some());
        self.ended(cluster, id, Outcome::Ok);
    }

    fn on_get_reply(&mut self, cluster: &mut Cluster, id: OpId, reply: &GetReply) {
        let (key, session) = (cluster.history.op(id).key, cluster.history.op(id).session);
        let slot = cluster.history.keys[key].slot;
        let mut shown = Vec::new();
        for (dot, value) in &reply.values {
            let place = cluster.history.keys[key].key.clone();
            // A read reports the renewed TTL. The observer needs the value as it was written.
            let mut written = value.clone();
            match origin_of(&cluster.history, key, value) {
                Ok(op) => {
                    shown.push(op);
                    let asked = cluster.history.op(op).ttl_ms;
                    let observed = cluster.observer.written_ttl(slot, *dot);
                    let mut candidates = observed.into_iter().chain([value.meta.ttl_ms]);
                    written.meta.ttl_ms =
                        candidates.find(|it| is_ttl_for(*it, asked)).unwrap_or(asked);
                    match observed {
                        Some(_) => cluster.observer.value(
                            &mut cluster.history,
                            slot,
                            &place,
                            *dot,
                            &written,
                        ),
                        None => cluster.observer.minted(&mut cluster.history, slot, *dot, op),
                    }
                }
                Err(violation) => cluster.violations.push(violation),
            }
            let (own, deadline) = (written.meta.expires_at(), value.meta.expires_at());
            let told = Shown { dot: *dot, stamp: value.meta.stamp, own, deadline };
            cluster.history.op_mut(id).deadlines.push(told);
        }
        shown.sort_unstable();
        if shown.windows(2).any(|two| two[0] == two[1]) {
            let line = cluster.history.describe(id);
            cluster.violate("one value per operation", format!("{line} shows {shown:?}"));
        }
        cluster.counts.sibling_reads += u64::from(shown.len() > 1);
        cluster.counts.hint_reads += u64::from(reply.source == Source::Hints);
        // A batched command gets no context.
        if !reply.context.is_empty() || cluster.mix.batches.is_none() {
            let saved = SavedContext { bytes: reply.context.clone(), shown: shown.clone() };
            self.remember(session, key, saved);
        }
        let op = cluster.history.op_mut(id);
        op.shown = shown;
        op.replicas = reply.answered;
        op.needed = reply.needed;
        op.source = reply.source;
        self.ended(cluster, id, Outcome::Ok);
    }

    /// Records the end of an attempt. The session then retries, or schedules its next operation.
    fn ended(&mut self, cluster: &mut Cluster, id: OpId, outcome: Outcome) {
        let now = cluster.now;
        let op = cluster.history.op_mut(id);
        // A later attempt may fail where an earlier one had an effect.
        if !(op.outcome == Outcome::Unknown && outcome == Outcome::Failed) {
            op.outcome = outcome;
            op.returned = matches!(outcome, Outcome::Ok | Outcome::Failed).then_some(now);
        }
        let (session, write, is_read) = (op.session, op.is_write(), op.kind == Kind::Get);
        let counted = match (write, outcome) {
            (true, Outcome::Ok) => Some(&mut cluster.counts.ok_writes),
            (true, Outcome::Failed) => Some(&mut cluster.counts.failed_writes),
            (true, Outcome::Unknown) => Some(&mut cluster.counts.unknown_writes),
            (false, Outcome::Ok) if is_read => Some(&mut cluster.counts.ok_reads),
            (_, _) => None,
        };
        if let Some(count) = counted {
            *count += 1;
        }
        cluster.trace.line(cluster.now, || {
            let shown = crate::history::list(&cluster.history.op(id).shown);
            format!("{id} ends {outcome:?} {shown}")
        });
        if session >= self.sessions.len() {
            return;
        }
        let unknown = write && outcome == Outcome::Unknown && !cluster.healed;
        if unknown && self.tries_again(id) {
            cluster.history.op_mut(id).node = self.rng.index(cluster.nodes.len());
            return self.issue(cluster, id);
        }
        let wait = self.think();
        cluster.schedule_in(wait, SimEvent::Act { session });
    }
}

/// Drops the replies to some writes that have succeeded on a quorum. Their clients give up a while later,
/// and may retry what others have replaced since.
fn drops_reply(cluster: &mut Cluster, id: OpId, response: &Response) -> bool {
    let op = cluster.history.op(id);
    let Response::PutReply(PutReply { outcome: wire::Outcome::Ok, dot: Some(dot), .. }) = response
    else {
        return false;
    };
    let is_exact = matches!(op.level, Level::Quorum | Level::All)
        && !op.options.is_local_or_available()
        && !op.by_policy;
    let has_faults = !cluster.healed && cluster.mix.faults.iter().any(|weight| *weight > 0.0);
    let is_dropped = op.is_write() && op.tries == 1 && is_exact && id.0 % 16 == 11 && has_faults;
    if is_dropped {
        let slot = cluster.history.keys[op.key].slot;
        cluster.observer.minted(&mut cluster.history, slot, *dot, id);
        let op = cluster.history.op_mut(id);
        op.dots_when_done = op.dots.clone();
    }
    is_dropped
}

/// Checks that a replica which coordinates a read shows no value that had expired, by its own
/// clock, when the read arrived.
fn unexpired(cluster: &mut Cluster, waiting: &Waiting, reply: &GetReply) {
    let node = &cluster.nodes[waiting.node];
    let clock_stayed = node.wall_skew_ms == waiting.skew_ms;
    // A node that loses its replica meanwhile passes the read on to one with another clock.
    let slot = cluster.history.keys[cluster.history.op(waiting.op).key].slot;
    let has_coordinated = waiting.replica && node.is_replica(slot);
    let expired = |at: u64| at <= waiting.wall_ms && has_coordinated && clock_stayed;
    let mut shown = reply.values.iter().filter_map(|(_, value)| value.meta.expires_at());
    if shown.any(expired) {
        let line = cluster.history.describe(waiting.op);
        cluster.violate("expired", format!("{line} shows a value that had expired"));
    }
}

/// Checks that a read timed out only if its node was down or paused meanwhile.
fn bounded(cluster: &mut Cluster, waiting: &Waiting) {
    let Waiting { op, node, start, pauses, replica, .. } = *waiting;
    let node = &cluster.nodes[node];
    let ran = node.runs(start) && node.answers() && node.pauses == pauses;
    // Reads from hints wait for the disk as long as it takes, if the disk delays reads at all.
    let read = cluster.history.op(op);
    let may_use_hints = read.level == wire::Level::One || read.options.available;
    let hints = cluster.mix.disks.later > 0.0 && !replica && may_use_hints;
    if ran && !hints && !waiting.is_batched && cluster.history.op(op).kind == Kind::Get {
        let line = cluster.history.describe(op);
        cluster.violate("bounded reads", format!("{line} was not answered"));
    }
}

/// Whether a fault may have made a value unreadable.
pub(super) fn may_have_corrupt_value(cluster: &Cluster) -> bool {
    let failed = |disk: &MemoryDisk| disk.failed_calls(DiskCall::Read) > 0;
    cluster.counts.flips > 0 || cluster.nodes.iter().any(|node| node.disks.iter().any(failed))
}
