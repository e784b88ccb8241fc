//! One shard of one node in the reference: its copies, its hints, and its pending requests.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use ringdove_protocol::causality::{self, DotSet, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::wire::{self, Level};

use super::actors::Missed;
use super::confirmations::BatchedRead;
use super::offers::{Download, OfferId, Offered, PieceRequest};
use super::reference::{
    Change, Dot, Dots, Place, RangeContext, ReplicaAnswer, Slot, Values, Written, join, place,
};
use super::routing::RoutedWrite;
use crate::shard::ShardConfig;
use crate::storage::Batch;

/// The recipient of an answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReplyTo {
    /// A client, by its request.
    Client(u64),
    /// A member that forwarded a client's request.
    Member(u16, u64),
}

/// A delta kept for an unreachable replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Hint {
    pub(super) owed_to: u16,
    pub(super) key: Key,
    pub(super) change: Change,
}

/// A write in flight.
#[derive(Debug)]
pub(super) struct Put {
    pub(super) reply_to: ReplyTo,
    /// The request id that its frames carry, once one was seen.
    pub(super) id: Option<u64>,
    pub(super) key: Key,
    pub(super) dot: Dot,
    pub(super) change: Change,
    pub(super) operation: u128,
    /// Whether it is the first write of an overwrite, and the uncovered values that replicas named.
    pub(super) overwrites: bool,
    /// Whether it is an earlier attempt, which gets no second write.
    pub(super) is_repeated: bool,
    pub(super) uncovered: Dots,
    /// The least and the most that the context for its writer covers.
    pub(super) context: [Dots; 2],
    pub(super) siblings: usize,
    pub(super) needed: usize,
    pub(super) strict: bool,
    pub(super) replicas: BTreeSet<u16>,
    /// The fallbacks that keep a hint of the write, and the replica that each stands for.
    pub(super) fallbacks: BTreeMap<u16, Option<u16>>,
    /// The fallbacks that were asked and have not answered yet, and the replica that each stands
    /// for.
    pub(super) standing: BTreeMap<u16, u16>,
    /// The batch that holds the write, from when that is known until it is fsynced.
    pub(super) batch: Option<Batch>,
}

impl Put {
    /// Notes that a replica has the write. A fallback that stands for it no longer counts.
    fn has(&mut self, replica: u16) {
        self.replicas.insert(replica);
        self.fallbacks.retain(|_, stands_for| *stands_for != Some(replica));
    }

    pub(super) fn counted_fallbacks(&self) -> usize {
        if self.strict { 0 } else { self.fallbacks.len() }
    }

    pub(super) fn met(&self) -> bool {
        self.replicas.len() + self.counted_fallbacks() >= self.needed
    }
}

/// A read in flight.
#[derive(Debug, Clone)]
pub(super) struct Get {
    pub(super) reply_to: ReplyTo,
    pub(super) id: Option<u64>,
    pub(super) key: Key,
    pub(super) needed: usize,
    pub(super) answers: BTreeMap<u16, ReplicaAnswer>,
    pub(super) asked: BTreeSet<u16>,
    pub(super) replied: bool,
    pub(super) values: Values,
    pub(super) deadline: Duration,
    /// Replicas whose answer does not count, because they lost data.
    pub(super) catching: BTreeSet<u16>,
    /// Whether the own copy lost data: the shard may then read it again at any time.
    pub(super) unjudged: bool,
}

impl Get {
    pub(super) fn counted(&self) -> usize {
        self.answers.keys().filter(|replica| !self.catching.contains(replica)).count()
    }

    /// Whether the replicas differ in their values, or may differ in a delete.
    pub(super) fn has_disagreed(&self) -> bool {
        let joined = self.joined();
        let differ = |(a, b): (&ReplicaAnswer, &ReplicaAnswer)| a.clock != b.clock;
        self.answers.values().any(|it| it.dots != joined.dots)
            || self.answers.values().zip(self.answers.values().skip(1)).any(differ)
    }

    pub(super) fn joined(&self) -> ReplicaAnswer {
        join(self.answers.values())
    }
}

/// A member's fetch, and the slot as it was when that arrived.
#[derive(Debug)]
pub(super) struct AskedCopy {
    /// The member, and the ID of its request.
    pub(super) sender: (u16, u64),
    pub(super) fetch: wire::Fetch,
    pub(super) copy: Slot,
    pub(super) is_recovering: bool,
}

/// A request forwarded to a replica.
#[derive(Debug)]
pub(super) struct Forward {
    pub(super) reply_to: ReplyTo,
    pub(super) id: Option<u64>,
    pub(super) key: Key,
    pub(super) writes: bool,
}

/// A slot being copied.
#[derive(Debug)]
pub(super) struct Exchange {
    pub(super) peer: u16,
    pub(super) slot: u16,
    pub(super) nonce: u64,
    pub(super) after: Option<Place>,
    pub(super) began: Option<Dots>,
    pub(super) deadline: Duration,
}

/// A hint in flight.
#[derive(Debug)]
pub(super) struct Delivery {
    pub(super) hint: Hint,
    pub(super) deadline: Duration,
    /// Whether it was still on offer when its deadline was set. That deadline is then extended.
    pub(super) is_offered: bool,
}

/// A client's operation, as its coordinator remembers it.
#[derive(Debug)]
pub(super) struct Operation {
    pub(super) key: Key,
    /// The dot of its first write.
    pub(super) first: Dot,
    /// The write that a retry repeats: the second one, if an overwrite wrote twice.
    pub(super) last: Change,
}

/// An acknowledgement owed to a member once the data are durable.
#[derive(Debug)]
pub(super) struct Owed {
    pub(super) to: u16,
    pub(super) request: u64,
    pub(super) batch: Batch,
    /// The change, unless it is a hint.
    pub(super) copy: Option<(u16, Place, Change)>,
    /// The values that an overwrite did not cover, which the acknowledgement must name.
    pub(super) uncovered: Dots,
}

/// The contents of a disk.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Image {
    pub(super) slots: BTreeMap<u16, Slot>,
    pub(super) hints: Vec<Hint>,
    /// The dots that ever were live here, by slot.
    pub(super) held: BTreeSet<(u16, Dot)>,
    /// Actors that will be listed as retired, and those that are.
    pub(super) refused: BTreeSet<u64>,
    pub(super) retired: BTreeSet<u64>,
    /// Whether fsynced data is missing.
    pub(super) recovering: bool,
}

/// How many older hints of a key are checked for whether a new one has seen them.
const SUPERSEDED_LOOK: usize = 16;
/// How many older writes a hint may replace.
const REPLACED_MOST: usize = 64;

/// One shard of one node.
#[derive(Debug, Default)]
pub(super) struct ShardModel {
    pub(super) member: u16,
    pub(super) actor_nonce: u64,
    pub(super) now: Image,
    /// The disk contents after each batch that is appended but not fsynced.
    pub(super) images: BTreeMap<Batch, Image>,
    pub(super) durable: Image,
    pub(super) saved: Option<Image>,
    /// Whether its log was damaged, so that it starts with the salvaged part.
    pub(super) damaged: bool,
    // The fields below are lost with the process.
    pub(super) up: BTreeSet<u16>,
    pub(super) appended: Batch,
    pub(super) synced: Batch,
    pub(super) counters: BTreeMap<u16, u64>,
    pub(super) peer_clocks: BTreeMap<(u16, u16), Dots>,
    pub(super) puts: Vec<Put>,
    pub(super) gets: Vec<Get>,
    /// The reads whose replies are fixed, and wait until a majority has stored what they show.
    pub(super) held: Vec<Get>,
    /// The fetches that are answered after an fsync.
    pub(super) fetches: Vec<AskedCopy>,
    /// Writes coordinated in this process, by operation.
    pub(super) operations: BTreeMap<u128, Operation>,
    pub(super) forwards: Vec<Forward>,
    pub(super) exchanges: BTreeMap<u64, Exchange>,
    /// The nonce of each slot's latest exchange.
    pub(super) last_nonces: BTreeMap<u16, u64>,
    pub(super) deliveries: BTreeMap<u64, Delivery>,
    pub(super) routed: Vec<RoutedWrite>,
    /// The first writes of overwrites that may be written again, each with its second write and
    /// the time at which it was noted.
    pub(super) first_writes: Vec<(Key, Dot, Option<Dot>, Duration)>,
    /// The members that have sent nothing since they were probed.
    pub(super) probed: BTreeSet<u16>,
    pub(super) batched_reads: Vec<BatchedRead>,
    /// The frames that the shard offers, those that it was offered, and its requests for pieces.
    pub(super) offers: BTreeMap<OfferId, Offered>,
    pub(super) downloads: BTreeMap<OfferId, Download>,
    pub(super) pieces: BTreeMap<u64, PieceRequest>,
    pub(super) owed: Vec<Owed>,
    pub(super) rounds: BTreeMap<(u16, u16), u64>,
    /// The epoch of the shard's ring, and the newest that each member is known to have.
    pub(super) epoch: u32,
    pub(super) epochs: BTreeMap<u16, u32>,
    /// Whether the shard has had a ring in this process.
    pub(super) began: bool,
    /// Slots that count for no read, and the data that they must catch up with.
    pub(super) missed: BTreeMap<u16, Missed>,
    /// Those of these slots that have come back with dots of refused or listed actors.
    pub(super) possibly_stale: BTreeSet<u16>,
    /// Every write that was coordinated in this process.
    pub(super) coordinated: Vec<(Key, Change)>,
    /// The last request about retired actors to each peer, by class.
    pub(super) fold_requests: BTreeMap<(u16, u16), u64>,
    /// The shard's dots of retired actors when a member asked for them, by member, class and
    /// request.
    pub(super) asked_of: BTreeMap<(u16, u16, u64), BTreeMap<u16, Dots>>,
    /// The other members' reports, by slot.
    pub(super) reports: BTreeMap<u16, BTreeMap<u16, Dots>>,
}

impl ShardModel {
    /// A new process starts with the contents of the disk.
    pub(super) fn start(&mut self, actor_nonce: u64) {
        let ShardModel { member, now, durable, saved, .. } = std::mem::take(self);
        *self = ShardModel { member, actor_nonce, now, durable, saved, ..ShardModel::default() };
    }

    pub(super) fn slot(&mut self, slot: u16) -> &mut Slot {
        self.now.slots.entry(slot).or_default()
    }

    pub(super) fn mint(&mut self, slot: u16) -> Dot {
        let counter = self.counters.entry(slot).or_default();
        *counter += 1;
        let counter = *counter;
        (self.actor(), counter)
    }

    /// Stops waiting for any answer of a member.
    pub(super) fn lost(&mut self, member: u16) {
        for get in &mut self.gets {
            get.asked.remove(&member);
        }
        for put in &mut self.puts {
            put.standing.remove(&member);
        }
        self.exchanges.retain(|_, exchange| exchange.peer != member);
        self.deliveries.retain(|_, delivery| delivery.hint.owed_to != member);
        self.probed.remove(&member);
        self.offers.retain(|offer, _| offer.member != member);
        self.downloads.retain(|offer, _| offer.member != member);
        self.pieces.retain(|_, piece| piece.offer.member != member);
    }

    /// Stops waiting for a member's answer to one request.
    pub(super) fn declined(&mut self, member: u16, id: u64) {
        for get in self.gets.iter_mut().filter(|get| get.id == Some(id)) {
            get.asked.remove(&member);
        }
        for put in self.puts.iter_mut().filter(|put| put.id == Some(id)) {
            put.standing.remove(&member);
        }
        self.exchanges.retain(|other, exchange| *other != id || exchange.peer != member);
        if self.deliveries.get(&id).is_some_and(|delivery| delivery.hint.owed_to == member) {
            self.deliveries.remove(&id);
        }
    }

    /// Stops waiting for late answers.
    pub(super) fn tick(&mut self, now: Duration, config: &ShardConfig) {
        for get in self.gets.iter_mut().filter(|get| get.deadline <= now) {
            get.asked.clear();
        }
        let late = self.pieces.iter().filter(|(_, piece)| piece.deadline <= now);
        for request in Vec::from_iter(late.map(|(request, _)| *request)) {
            self.lose_piece(request);
        }
        for (id, exchange) in self.exchanges.iter_mut().filter(|(_, it)| it.deadline <= now) {
            if self.downloads.values().any(|download| download.frame.request == *id) {
                exchange.deadline = now + config.ask_timeout;
            }
        }
        self.exchanges.retain(|_, exchange| exchange.deadline > now);
        for (id, delivery) in &mut self.deliveries {
            if delivery.deadline <= now && delivery.is_offered {
                delivery.deadline = now + config.hint_timeout;
                delivery.is_offered = self.offers.values().any(|it| it.frame.request == *id);
            }
        }
        self.deliveries.retain(|_, delivery| delivery.deadline > now);
    }

    /// All batches up to this one are durable.
    pub(super) fn on_synced(&mut self, upto: Batch, replica_set: &[u16]) {
        let later = self.images.split_off(&Batch(upto.0 + 1));
        if let Some((_, image)) = std::mem::replace(&mut self.images, later).pop_last() {
            self.durable = image;
        }
        self.synced = self.synced.max(upto);
        let replica = replica_set.contains(&self.member);
        for put in self.puts.iter_mut().filter(|put| put.batch.is_some_and(|at| at <= upto)) {
            put.batch = None;
            if replica {
                put.has(self.member);
            } else {
                put.fallbacks.insert(self.member, None);
            }
        }
    }

    /// A member keeps a hint of the delta that it was sent with this request.
    pub(super) fn on_kept(&mut self, from: u16, id: u64) {
        for put in self.puts.iter_mut().filter(|put| put.id == Some(id)) {
            if let Some(replica) = put.standing.remove(&from)
                && !put.replicas.contains(&replica)
            {
                put.fallbacks.insert(from, Some(replica));
            }
        }
    }

    /// A member has the delta of this request on its disk. Returns whether that removes a hint.
    pub(super) fn on_stored(
        &mut self,
        from: u16,
        id: u64,
        replica_set: &[u16],
        uncovered: &Dots,
    ) -> bool {
        for put in self.puts.iter_mut().filter(|put| put.id == Some(id)) {
            if replica_set.contains(&from) {
                put.has(from);
                if put.overwrites {
                    put.uncovered.join(uncovered);
                }
            }
        }
        if self.deliveries.get(&id).is_none_or(|delivery| delivery.hint.owed_to != from) {
            return false;
        }
        let Some(Delivery { hint, .. }) = self.deliveries.remove(&id) else { return false };
        let at = self.now.hints.iter().position(|kept| *kept == hint);
        at.map(|at| self.now.hints.remove(at)).is_some()
    }

    /// Keeps a hint, unless it is kept already, and drops older ones that its writer had seen.
    /// Returns how many.
    pub(super) fn keep(&mut self, mut hint: Hint) -> usize {
        let of_key = || (0..self.now.hints.len()).filter(|at| self.now.hints[*at].key == hint.key);
        let same = |at: usize| {
            let kept = &self.now.hints[at];
            kept.owed_to == hint.owed_to && kept.change.dots() == hint.change.dots()
        };
        if of_key().rev().take(SUPERSEDED_LOOK).any(same) {
            return 0;
        }
        let mut dropped = Vec::new();
        for at in of_key().rev().take(SUPERSEDED_LOOK) {
            let older = &self.now.hints[at];
            let seen = older.change.dots().into_iter().all(|dot| hint.change.context.has(dot));
            // Only this node's own dots are carried on. Other coordinators have their writes on
            // their own disks.
            let mut replaced = older.change.dots();
            replaced.retain(|(actor, _)| {
                actor >> causality::Actor::NONCE_BITS == u64::from(self.member)
            });
            replaced.extend(&older.change.replaced);
            let fit = hint.change.replaced.len() + replaced.len() <= REPLACED_MOST;
            if seen && fit && older.owed_to == hint.owed_to {
                hint.change.replaced.extend(replaced);
                dropped.push(at);
            }
        }
        for at in &dropped {
            self.now.hints.remove(*at);
        }
        self.now.hints.push(hint);
        dropped.len()
    }

    /// All hints for a key, joined.
    pub(super) fn hinted(&self, key: &Key) -> (Values, Dots) {
        let (mut slot, mut context, at) = (Slot::default(), Dots::default(), place(key));
        for hint in self.now.hints.iter().filter(|hint| hint.key == *key) {
            context.join(&hint.change.context);
            hint.change.dots().into_iter().for_each(|dot| context.add(dot));
            slot.apply(&at, &hint.change);
        }
        (slot.entry(&at).values, context)
    }
}

/// The repairs of finished reads, for each replica that had less.
pub(super) type Repairs = VecDeque<(u16, Key, Change)>;

/// The read repairs of a finished read: for each replica, the original delta of each value that it
/// lacks and whose bytes some replica sent.
pub(super) fn repairs(get: &Get, out: &mut Repairs) {
    let joined = get.joined();
    for (member, answer) in &get.answers {
        for dot in joined.dots.difference(&answer.dots) {
            if let Some(value) = get.values.get(dot) {
                out.push_back((*member, get.key.clone(), as_written(*dot, value)));
            }
        }
    }
}

/// A change that repeats a write exactly.
pub(super) fn as_written(dot: Dot, value: &Rc<Written>) -> Change {
    let values = Values::from([(dot, Rc::clone(value))]);
    let context = value.context.clone();
    Change { values, context, ..Change::default() }
}

/// How many answers a level needs from a replica set.
pub(super) fn needed(level: Level, replica_set: usize) -> usize {
    match level {
        Level::One => 1,
        Level::Quorum => replica_set / 2 + 1,
        Level::All => replica_set,
        Level::Count(count) => count.into(),
    }
}

// ---- conversion of the shard's types to those of the reference ----

pub(super) fn dots(set: &DotSet) -> Dots {
    let mut all = BTreeSet::new();
    for (actor, ranges) in set.by_actor() {
        for (first, last) in ranges.iter() {
            all.extend((first..=last).map(|n| (actor.bits(), n)));
        }
    }
    Dots { named: all, closed: set.closed_actors().iter().map(|actor| actor.bits()).collect() }
}

pub(super) fn dot(dot: causality::Dot) -> Dot {
    (dot.actor.bits(), dot.counter)
}

pub(super) fn written(value: &Value) -> Rc<Written> {
    let Value { meta, bytes } = value;
    let context = dots(&meta.context);
    Rc::new(Written { bytes: bytes.to_vec(), operation: meta.operation, context })
}

pub(super) fn change(delta: &causality::Delta<Value>) -> Change {
    Change {
        values: delta.values.iter().map(|(at, value)| (dot(*at), written(value))).collect(),
        deleted: delta.deleted.map(dot),
        replaced: delta.replaced.iter().copied().map(dot).collect(),
        context: dots(&delta.context),
    }
}

pub(super) fn range_context(range: &crate::storage::RangeContext) -> RangeContext {
    let place = |(_, key): &crate::storage::Position| place(key);
    RangeContext {
        after: range.after.as_ref().map(place),
        last: place(&range.last),
        context: dots(&range.context),
    }
}

pub(super) fn page(page: &wire::AntiEntropyPage) -> super::reference::Page {
    let entry = |(key, entry): &(Key, causality::Entry<Option<Value>>)| {
        let live = entry.dots().map(dot).collect();
        let brought = entry.values().iter();
        let brought = brought.filter_map(|(at, value)| Some((dot(*at), written(value.as_ref()?))));
        (place(key), (live, brought.collect(), dots(entry.residual())))
    };
    super::reference::Page {
        clock: dots(&page.clock),
        began: dots(&page.began),
        after: page.after.as_ref().map(place),
        upto: page.upto.as_ref().map(place),
        entries: page.entries.iter().map(entry).collect(),
        deletes: page.deletes.iter().map(|(at, key)| (dot(*at), key.clone())).collect(),
        mark: page.mark.as_ref().map(dots),
    }
}
