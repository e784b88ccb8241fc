//! Observes each step of a shard, to learn which operation minted which dot and what it had seen.
//!
//! Most writes are minted in the step in which their request arrives. Some are minted later: after
//! the lookup of an earlier attempt, or after the node that they were forwarded to has failed to
//! coordinate them.
//!
//! Invariant: every dot belongs to one operation, and an overwrite has seen what its coordinator
//! had just before.
//!
//! Not here: how these observations are used (`checkers`).

use std::collections::BTreeSet;

use ringdove_core::shard::{Effect, Event, Shard};
use ringdove_core::storage::{HintHead, Store as Log, ValuePointer};
use ringdove_protocol::causality::{Actor, Delta, Dot, DotSet, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::Slot;
use ringdove_protocol::wire::{
    BatchedMessage, CommandBatch, Frame, KeepHint, Payload, PeerMessage, Relay, Request, Response,
    Store, StoreReason,
};

use crate::batched::requests_in;
use crate::history::{Basis, History, Kind, Op, OpId, WorkloadKey};
use crate::node::Node;
use crate::observer::{Observer, OverwriteContext};

/// Whether a write may be minted because of an event that is not its request.
pub(crate) fn may_mint_late(event: &Event) -> bool {
    match event {
        Event::Peer(_, frame) => {
            // A failure means that a forwarded write was not coordinated. This node may have become
            // a replica meanwhile, and then coordinates the write itself.
            let Frame { message, .. } = frame;
            matches!(
                message,
                Payload::Peer(PeerMessage::Fetched(_))
                    | Payload::Peer(PeerMessage::Declined(_))
                    | Payload::Response(Response::Failure(_))
                    | Payload::Batched(BatchedMessage::Confirmed(_))
            )
        }
        Event::Read(..) | Event::Tick | Event::LaneLost(_) | Event::View(_) => true,
        Event::Client(..)
        | Event::Commands(..)
        | Event::EndWait(_)
        | Event::EndAllWaits
        | Event::Woken(_)
        | Event::StepAnswered(..)
        | Event::Refuse(_)
        | Event::Retire(..)
        | Event::Appended(_)
        | Event::Synced(_)
        | Event::SyncFailed(_) => false,
    }
}

/// Whether an event may trigger an overwrite's second write, by acknowledging its first.
pub(crate) fn may_write_second(event: &Event) -> bool {
    match event {
        Event::Peer(_, Frame { message, .. }) => {
            matches!(
                message,
                Payload::Peer(PeerMessage::Stored)
                    | Payload::Peer(PeerMessage::StoredBeside(_))
                    | Payload::Peer(PeerMessage::Kept)
            )
        }
        Event::Appended(_) | Event::Synced(_) => true,
        _ => false,
    }
}

/// A replica's state of a key just before a step that may mint a dot for it.
pub(crate) struct KeySnapshot {
    key: usize,
    slot: Slot,
    /// The live dots at this node.
    visible: Vec<Dot>,
    /// The key's residual context: the dots that are covered but not in the slot's clock.
    residual: DotSet,
    /// The last counter that the shard minted in the slot.
    highest: u64,
    /// The actor ID that it minted that counter under.
    actor: Option<Actor>,
}

impl KeySnapshot {
    fn of(history: &History, shard: &Shard, key: usize) -> Self {
        let WorkloadKey { key: name, slot, .. } = &history.keys[key];
        let entry = shard.store().entry(*slot, name);
        let visible = entry.iter().flat_map(|entry| entry.dots()).collect();
        let residual = entry.map(|entry| entry.residual().clone()).unwrap_or_default();
        KeySnapshot {
            key,
            slot: *slot,
            visible,
            residual,
            highest: shard.minted(*slot),
            actor: shard.actor(),
        }
    }

    /// The counter of the first dot that the step can have minted. It may have taken a new actor ID.
    fn next_counter(&self, shard: &Shard) -> u64 {
        if self.actor.is_none_or(|actor| Some(actor) == shard.actor()) {
            self.highest + 1
        } else {
            1
        }
    }
}

/// Whether `op` is a delete that may yet be minted, or written a second time.
fn awaited_delete(op: &Op) -> bool {
    op.kind == Kind::Delete
        && op.may_go_on()
        && (op.dots.is_empty() || op.basis == Basis::Overwrite)
}

impl Observer {
    /// Notes the dots of writes that were minted long after their request, because an earlier
    /// attempt was looked for first.
    pub(crate) fn note_late_mints(&mut self, history: &mut History, node: &mut Node, shard: usize) {
        for (slot, dot, op, context) in self.new_values(history, node, shard, |_, _| true) {
            self.note_seen(history, slot, dot, op, &context);
            self.minted(history, slot, dot, op);
        }
    }

    /// Notes the dots of late writes that another request has replaced in the same step.
    pub(crate) fn note_replaced_mints(&mut self, history: &mut History, effects: &[Effect]) {
        let values = effects.iter().filter_map(sent_write).filter_map(|(.., it)| it.values.first());
        let operations = Vec::from_iter(values.map(|(_, value)| value.meta.operation));
        self.note_batched_mints(history, &operations, effects);
    }

    /// Notes the dots of the overwrites of a batch, from the frames of its step. One of them may
    /// have replaced another already, and their replies name no dots.
    pub(crate) fn note_batched_mints(
        &mut self,
        history: &mut History,
        overwrites: &[u128],
        effects: &[Effect],
    ) {
        let mut left = Vec::from_iter(overwrites.iter().filter_map(|it| history.by_operation(*it)));
        for (slot, key, delta) in effects.iter().filter_map(sent_write) {
            let is_first_write = |dot: &Dot| !delta.context.contains(*dot);
            let is_new = |dot: &Dot| self.op(slot, *dot).is_none();
            let Some(dot) = delta.dots().next().filter(is_first_write).filter(is_new) else {
                continue;
            };
            // A delete names no operation, but the commands for one key run in their order.
            let fits = |op: &Op| match delta.values.first() {
                Some((_, value)) => value.meta.operation == History::operation(op.id),
                None => op.kind == Kind::Delete && history.keys[op.key].key == *key,
            };
            if let Some(at) = left.iter().position(|op| fits(history.op(*op))) {
                let op = left.remove(at);
                self.note_seen(history, slot, dot, op, &delta.context);
                self.minted(history, slot, dot, op);
            }
        }
    }

    /// Records the contexts of the second writes that this step staged. A second write that is sent
    /// to no other node appears in no frame, so it must be read from the store.
    pub(crate) fn note_second_puts(
        &mut self,
        history: &mut History,
        node: &mut Node,
        shard: usize,
    ) {
        // Other values would have to be read from the disk, and that may change the history.
        for (slot, dot, op, context) in self.new_values(history, node, shard, Log::is_staged) {
            if history.op(op).attempts.iter().all(|(noted, _)| *noted != dot) {
                self.note_seen(history, slot, dot, op, &context);
            }
            // Another overwrite may replace this value before the response names its dot.
            self.minted(history, slot, dot, op);
        }
    }

    /// The values that a shard wrote under dots which are not attributed to an operation yet, each
    /// with its slot, dot, operation and context.
    fn new_values(
        &self,
        history: &History,
        node: &mut Node,
        shard: usize,
        is_meant: impl Fn(&Log, ValuePointer) -> bool,
    ) -> Vec<(Slot, Dot, OpId, DotSet)> {
        let Some(process) = &node.process else { return Vec::new() };
        let actor = process.shards[shard].shard.actor().unwrap_or(process.actor);
        let shards = process.shards.len() as u16;
        let store = process.shards[shard].shard.store();
        let mut new = Vec::new();
        for at in history.keys.iter().filter(|at| usize::from(at.slot.shard(shards)) == shard) {
            let entry = store.entry(at.slot, &at.key).unwrap_or_default();
            for (dot, place) in entry.values() {
                let unknown = dot.actor == actor && self.op(at.slot, *dot).is_none();
                if unknown && is_meant(store, *place) {
                    new.push((at.slot, *dot, *place));
                }
            }
        }
        let known = new.into_iter().filter_map(|(slot, dot, place)| {
            let value = node.staged_value(shard, place)?;
            let op = history.by_operation(value.meta.operation)?;
            Some((slot, dot, op, value.meta.context))
        });
        known.collect()
    }

    /// Records the dots of the new hints that a node made as a coordinator. Their request is either
    /// that of this step, or an earlier one for which all replicas have been tried. `deletes` finds
    /// the deletes that a dot may belong to.
    pub(crate) fn note_hints(
        &mut self,
        history: &mut History,
        node: &mut Node,
        shard: usize,
        deletes: impl Fn(&History, &Key, &DotSet) -> Vec<OpId>,
    ) {
        let Some(process) = &mut node.process else { return };
        let actor = process.shards[shard].shard.actor().unwrap_or(process.actor);
        let running = &mut process.shards[shard];
        let created = running.shard.metrics().hints_created;
        if created == std::mem::replace(&mut running.hints_noted, created) {
            return;
        }
        let store = running.shard.store();
        let own = |hint: &HintHead| hint.delta.dots().any(|dot| dot.actor == actor);
        let hints: Vec<HintHead> = store.hints().map(|(_, hint)| hint).filter(own).collect();
        for HintHead { slot, key, delta, .. } in hints {
            for (dot, place) in &delta.values {
                if self.op(slot, *dot).is_none() {
                    let value = node.staged_value(shard, *place);
                    let op = value.and_then(|value| history.by_operation(value.meta.operation));
                    let Some(op) = op else { continue };
                    self.note_seen(history, slot, *dot, op, &delta.context);
                    self.minted(history, slot, *dot, op);
                }
            }
            if let Some(dot) = delta.deleted.filter(|dot| self.op(slot, *dot).is_none()) {
                let may_be = deletes(history, &key, &delta.context);
                for op in &may_be {
                    self.note_seen(history, slot, dot, *op, &delta.context);
                    history.op_mut(*op).may_be_minted = true;
                }
                // If several deletes fit, only the response tells which one it was.
                if let [op] = may_be[..] {
                    self.minted(history, slot, dot, op);
                }
            }
        }
    }

    /// Records the contexts of the second writes among these effects. For a delete, only the
    /// response may tell which operation it was.
    pub(crate) fn note_seconds(&mut self, history: &mut History, effects: &[Effect]) {
        for (slot, key, delta) in effects.iter().filter_map(sent_write) {
            let Some(dot) = delta.dots().next().filter(|dot| delta.context.contains(*dot)) else {
                continue;
            };
            let named = delta.values.first().map(|(_, value)| value.meta.operation);
            let ops = match named {
                Some(operation) => history.by_operation(operation).into_iter().collect(),
                None => deletes_written(history, key),
            };
            let noted =
                |op: &OpId| history.op(*op).attempts.iter().any(|(attempt, _)| *attempt == dot);
            if !ops.iter().any(noted) {
                ops.into_iter()
                    .for_each(|op| self.note_seen(history, slot, dot, op, &delta.context));
            }
        }
    }

    /// Notes what an overwrite had seen, if it was minted late, or is known from a hint.
    fn note_seen(
        &mut self,
        history: &mut History,
        slot: Slot,
        dot: Dot,
        op: OpId,
        context: &DotSet,
    ) {
        if history.op(op).basis == Basis::Overwrite {
            history.op_mut(op).attempts.push((dot, Vec::new()));
            let overwrite = OverwriteContext { slot, dot, op, context: context.clone() };
            self.see(history, &overwrite);
            self.overwrite_contexts.push(overwrite);
        }
    }

    /// Recomputes what overwrites had seen. The operation of a dot that was minted and replaced in
    /// one step is known only once it is answered.
    pub(crate) fn complete_overwrite_contexts(&mut self, history: &mut History) {
        for overwrite in std::mem::take(&mut self.overwrite_contexts) {
            self.see(history, &overwrite);
        }
    }

    /// Notes the dots that a step minted, and what an overwrite could see.
    pub(crate) fn after_mint(
        &mut self,
        history: &mut History,
        node: &Node,
        shard: usize,
        (op, before): (OpId, KeySnapshot),
    ) {
        let Some(process) = &node.process else { return };
        let running = &process.shards[shard].shard;
        let actor = running.actor().unwrap_or(process.actor);
        let first = before.next_counter(running);
        let KeySnapshot { key, slot, mut visible, .. } = before;
        // A retry does not replace values that were written after its first attempt.
        let now = running.store().entry(slot, &history.keys[key].key).unwrap_or_default();
        visible.retain(|dot| now.value(*dot).is_none());
        let minted = first..=running.store().clock(slot).highest(actor);
        let minted: Vec<Dot> = minted.map(|counter| Dot::new(actor, counter)).collect();
        minted.iter().for_each(|dot| self.minted(history, slot, *dot, op));
        if history.op(op).basis == Basis::Overwrite && !minted.is_empty() {
            let seen = visible.iter().filter_map(|dot| self.op(slot, *dot));
            let seen: Vec<OpId> = seen.filter(|other| *other != op).collect();
            let op = history.op_mut(op);
            op.seen.extend(seen.iter().copied());
            op.attempts.extend(minted.into_iter().map(|dot| (dot, seen.clone())));
        }
    }

    /// Records what pending deletes had seen, if the step minted a dot that belongs to no known
    /// write. Such a delete may have been minted long after its request.
    pub(crate) fn note_late_deletes(
        &mut self,
        history: &mut History,
        node: &Node,
        shard: usize,
        late: Vec<KeySnapshot>,
    ) {
        let Some(process) = &node.process else { return };
        let running = &process.shards[shard].shard;
        let actor = running.actor().unwrap_or(process.actor);
        for before in late {
            let now = KeySnapshot::of(history, running, before.key);
            let first = before.next_counter(running);
            let KeySnapshot { key, slot, visible, residual, .. } = before;
            let mut seen: Vec<OpId> =
                visible.iter().filter_map(|dot| self.op(slot, *dot)).collect();
            // A second write also covers what another node named and this one never had.
            let known = self.covered(slot, &residual);
            let newly = self.covered(slot, &now.residual).into_iter();
            seen.extend(newly.filter(|op| history.op(*op).key == key && !known.contains(op)));
            let minted = first..=running.minted(slot);
            let minted = minted.map(|counter| Dot::new(actor, counter));
            // The frame of a second write that was sent has already shown what it covers.
            let is_noted = |history: &History, dot: Dot| {
                let ops = history.ops.iter().filter(|op| op.key == key);
                ops.flat_map(|op| &op.attempts).any(|(noted, _)| *noted == dot)
            };
            for dot in Vec::from_iter(minted.filter(|dot| self.op(slot, *dot).is_none())) {
                if is_noted(history, dot) || self.renewals.has(history, slot, dot) {
                    continue;
                }
                // Requests that have waited run in one step, so a delete may replace a write of that step.
                let earlier = (first..dot.counter).map(|it| Dot::new(actor, it));
                let known = earlier.clone().filter_map(|it| self.op(slot, it));
                seen.extend(known.filter(|op| history.op(*op).key == key));
                // If that write was sent to nobody, only its reply will name its dot.
                let is_open = earlier.clone().any(|it| self.op(slot, it).is_none());
                let mut context = DotSet::from_iter(earlier.chain(visible.iter().copied()));
                context.union(&now.residual);
                // The dot may belong to one of several deletes; only the reply tells which.
                let fits = |op: &&mut Op| awaited_delete(op) && op.key == key;
                for op in history.ops.iter_mut().filter(fits) {
                    op.may_be_minted = true;
                    if op.basis == Basis::Overwrite {
                        op.seen.extend(seen.iter().copied());
                        op.attempts.push((dot, seen.clone()));
                        let (op, context) = (op.id, context.clone());
                        let open = OverwriteContext { slot, dot, op, context };
                        self.overwrite_contexts.extend(is_open.then_some(open));
                    }
                }
            }
        }
    }

    fn see(&self, history: &mut History, overwrite: &OverwriteContext) {
        let OverwriteContext { slot, dot, op, context } = overwrite;
        let key = history.op(*op).key;
        let covered = self.covered(*slot, context).into_iter();
        let seen = covered.filter(|other| other != op && history.op(*other).key == key);
        let seen: Vec<OpId> = seen.collect();
        let op = history.op_mut(*op);
        let new: Vec<OpId> =
            seen.iter().filter(|other| !op.seen.contains(other)).copied().collect();
        op.seen.extend(new);
        let attempt = op.attempts.iter_mut().find(|(of, _)| of == dot);
        attempt.expect("it was noted with the dot").1 = seen;
    }
}

fn batch_in(event: &Event) -> Option<&CommandBatch> {
    match event {
        Event::Commands(_, batch)
        | Event::Peer(
            _,
            Frame { message: Payload::Batched(BatchedMessage::Commands(batch)), .. },
        ) => Some(batch),
        _ => None,
    }
}

/// If the event is a batch of commands, returns the operation IDs of its overwrites, in order.
pub(crate) fn overwrites_in(event: &Event) -> Vec<u128> {
    let operation = |request| match request {
        Request::Put(write) => Some(write.put.operation),
        _ => None,
    };
    batch_in(event).into_iter().flat_map(requests_in).filter_map(operation).collect()
}

/// The write that an effect sends to a replica or a fallback, if it sends one.
fn sent_write(effect: &Effect) -> Option<(Slot, &Key, &Delta<Value>)> {
    let Effect::Send(_, Frame { slot, message, .. }) = effect else { return None };
    match message {
        Payload::Peer(PeerMessage::Store(Store {
            key, delta, reason: StoreReason::Write, ..
        }))
        | Payload::Relay(Relay { store: Store { key, delta, .. }, .. })
        | Payload::Peer(PeerMessage::KeepHint(KeepHint { key, delta, .. })) => {
            Some((*slot, key, delta))
        }
        _ => None,
    }
}

/// If the event is a write request, returns its operation and the state of its key before the step.
pub(crate) fn before_mint(
    history: &History,
    node: &Node,
    shard: usize,
    event: &Event,
) -> Option<(OpId, KeySnapshot)> {
    let operation = |request: &Request| match request {
        Request::Put(write) => Some(write.put.operation),
        _ => None,
    };
    let operation = match event {
        Event::Client(_, Frame { message: request, .. })
        | Event::Peer(_, Frame { message: Payload::Request(request), .. }) => operation(request),
        _ => {
            // All dots of the step count as the operation's, so no other command may write.
            let batch = batch_in(event)?;
            let writes = batch.iter().filter(|command| command.access.writes()).count();
            requests_in(batch).find_map(|request| operation(&request)).filter(|_| writes == 1)
        }
    };
    let op = history.by_operation(operation?)?;
    let running = &node.process.as_ref()?.shards[shard].shard;
    Some((op, KeySnapshot::of(history, running, history.op(op).key)))
}

/// The state of each key of this shard that has a pending delete.
pub(crate) fn before_late_deletes(
    history: &History,
    node: &Node,
    shard: usize,
) -> Vec<KeySnapshot> {
    let Some(process) = &node.process else { return Vec::new() };
    let (shards, running) = (process.shards.len() as u16, &process.shards[shard].shard);
    let keys: BTreeSet<usize> =
        history.ops.iter().filter(|op| awaited_delete(op)).map(|op| op.key).collect();
    let here = |key: &usize| usize::from(history.keys[*key].slot.shard(shards)) == shard;
    keys.into_iter().filter(here).map(|key| KeySnapshot::of(history, running, key)).collect()
}

/// The overwriting deletes of a key that nodes may still work on, and may have written once.
fn deletes_written(history: &History, key: &Key) -> Vec<OpId> {
    let fits = |op: &&Op| {
        let written = !op.dots.is_empty() || op.may_be_minted;
        let same = op.kind == Kind::Delete && history.keys[op.key].key == *key;
        op.may_go_on() && written && same && op.basis == Basis::Overwrite
    };
    history.ops.iter().filter(fits).map(|op| op.id).collect()
}
