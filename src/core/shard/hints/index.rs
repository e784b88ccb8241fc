//! The in-memory index of a shard's hints: by recipient, by key, by slot and by actor.
//!
//! Invariants:
//!
//! - A hint is in the queue of each member that still needs it, as idle, in flight or unreadable.
//! - The hints of one key go to a member one at a time, oldest first. An unreadable hint does not
//!   hold up the later ones.
//!
//! Not here: the contents of the hints, which are in the store.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;
use ringdove_protocol::causality::Actor;
use ringdove_protocol::key::{Key, VALUE_BYTES_MAX};
use ringdove_protocol::ring::{MemberNumber, Slot, Token, View};

use super::Delivery;
use super::limits::{DeclinedHints, HintLimits, stored_hint_bytes, stored_hint_memory};
use crate::shard::flow_control::copy_flow::RateLimit;
use crate::shard::flow_control::window::Window;
use crate::shard::in_flight::waiting::Waiting;
use crate::storage::{HintHead, HintId, Store as Log};

/// No further hint is sent to a member while this many bytes are in flight to it. Large hints stay in
/// memory until they are fetched.
const IN_FLIGHT_BYTES_MAX: u64 = 16 << 20;
/// How many idle hints are searched for one whose key has no hint in flight.
const IDLE_SCAN_MAX: usize = 256;
/// The memory of a delivery besides its key and values: its entries here, its timer and its read.
const DELIVERY_MEMORY: u64 = 384;
/// The memory of a slot's count of hints.
const SLOT_MEMORY: u64 = 24;
/// The memory that a redirected hint takes for its set of recipients, and in their queues.
const REDIRECTED_MEMORY: u64 = 180;
/// How long a shard waits before it tries again to deliver a large hint.
const LARGE_RETRY: Duration = Duration::from_millis(20);

/// A hint's place in the order of the ring. The hints of one key are in the order of their age.
type Place = (Token, Box<[u8]>, HintId);

fn place(key: &Key, id: HintId) -> Place {
    (Token::of(key), key.as_bytes().into(), id)
}

/// The hints of one shard.
#[derive(Debug, Default)]
pub(in crate::shard) struct Hints {
    by_member: BTreeMap<MemberNumber, HintQueue>,
    /// The hints of each key, with the keys in ring order.
    by_key: BTreeSet<Place>,
    /// How many hints each slot has.
    by_slot: BTreeMap<Slot, u64>,
    /// How many hints have a dot of each actor.
    by_actor: BTreeMap<Actor, u64>,
    /// The recipients of hints whose original target is no longer a replica. It is not known which
    /// replica took over the target's data, so every replica gets the hint.
    redirected: BTreeMap<HintId, BTreeSet<MemberNumber>>,
    /// Whether a hint has been kept since the last view whose target is no longer a replica.
    pub(super) has_misdirected: bool,
    /// When each hint first failed to be read while this node was leaving.
    pub(super) unreadable_since: BTreeMap<HintId, Duration>,
    bytes: u64,
    count: u64,
    /// The memory of the kept hints, here and in the store.
    memory: u64,
    pub(super) limits: HintLimits,
    /// Until then, the shard asks for the right to deliver large hints.
    wants_large_until: Duration,
    /// The checks of a write change nothing else, and so have no mutable access.
    pub(super) declined: Cell<DeclinedHints>,
    pub(in crate::shard) created: u64,
    pub(in crate::shard) delivered: u64,
    pub(in crate::shard) superseded: u64,
    /// The deliveries in flight.
    pub(in crate::shard) deliveries: Waiting<Delivery>,
    /// The limits on the hints for each member.
    pub(super) flows: BTreeMap<MemberNumber, (Window, RateLimit)>,
}

/// The hints that one member still needs.
#[derive(Debug, Default)]
struct HintQueue {
    /// The hints that wait to be sent, oldest first. The flag is set for hints that could not be
    /// read at the last attempt, which sorts them last.
    idle: BTreeSet<(bool, HintId)>,
    /// The hints in flight, at most one for each key.
    in_flight: BTreeMap<HintId, (Box<[u8]>, u64)>,
    /// Their keys, and the sum of their memory.
    keys_in_flight: BTreeSet<Box<[u8]>>,
    bytes_in_flight: u64,
    /// The hints that could not be read, and wait for their timeout before the next attempt.
    unreadable: BTreeSet<HintId>,
    /// No hint is sent to the member before this time.
    not_before: Duration,
}

impl HintQueue {
    /// Ends the delivery of a hint. Returns whether the hint was in flight or unreadable.
    fn end_delivery(&mut self, id: HintId) -> bool {
        let sent = self.in_flight.remove(&id);
        if let Some((key, bytes)) = &sent {
            self.keys_in_flight.remove(key);
            self.bytes_in_flight -= bytes;
        }
        self.unreadable.remove(&id) || sent.is_some()
    }
}

impl Hints {
    /// Builds the index of the hints in a store.
    pub(in crate::shard) fn of(store: &Log) -> Self {
        let mut hints = Hints::default();
        for id in store.packed_hints().keys() {
            hints.add(*id, store);
        }
        hints
    }

    /// Indexes a hint, and queues it for the member that it is owed to.
    pub(super) fn add(&mut self, id: HintId, store: &Log) {
        let head = &store.hint(id).expect("the store has the hint");
        self.by_member.entry(MemberNumber(head.owed_to)).or_default().idle.insert((false, id));
        self.by_key.insert(place(&head.key, id));
        *self.by_slot.entry(head.slot).or_default() += 1;
        for actor in actors(head) {
            *self.by_actor.entry(actor).or_default() += 1;
        }
        self.bytes += stored_hint_bytes(head);
        self.memory += stored_hint_memory(&store.packed_hints()[&id]);
        self.count += 1;
        self.created += 1;
    }

    /// The members that still need a hint.
    fn recipients(&self, id: HintId, owed_to: u16) -> BTreeSet<MemberNumber> {
        let recipients = self.redirected.get(&id).cloned();
        recipients.unwrap_or_else(|| BTreeSet::from([MemberNumber(owed_to)]))
    }

    /// The replicas that still need a redirected hint, or `None` if the hint was never redirected.
    pub(super) fn redirected_to(&self, id: HintId) -> Option<&BTreeSet<MemberNumber>> {
        self.redirected.get(&id)
    }

    /// Replaces the set of members that need a hint.
    pub(super) fn redirect(
        &mut self,
        id: HintId,
        owed_to: u16,
        recipients: BTreeSet<MemberNumber>,
    ) {
        let before = self.recipients(id, owed_to);
        // Members in both sets are left alone, so that a delivery in flight is not disturbed.
        for member in before.difference(&recipients) {
            self.dequeue(*member, id);
        }
        for member in recipients.difference(&before) {
            self.by_member.entry(*member).or_default().idle.insert((false, id));
        }
        self.redirected.insert(id, recipients);
    }

    /// Takes a hint out of a member's queue, whatever its state.
    fn dequeue(&mut self, member: MemberNumber, id: HintId) {
        if let Some(queue) = self.by_member.get_mut(&member) {
            for late in [false, true] {
                queue.idle.remove(&(late, id));
            }
            queue.end_delivery(id);
        }
    }

    /// Records that a member has stored a hint durably. Returns whether no other member needs it.
    pub(super) fn mark_delivered(&mut self, id: HintId, member: MemberNumber) -> bool {
        self.dequeue(member, id);
        self.redirected.get_mut(&id).is_none_or(|recipients| {
            recipients.remove(&member);
            recipients.is_empty()
        })
    }

    /// Removes a hint from the index and from all queues.
    pub(super) fn remove(&mut self, id: HintId, store: &Log) {
        let head = &store.hint(id).expect("the store has the hint");
        for member in self.recipients(id, head.owed_to) {
            self.dequeue(member, id);
        }
        self.redirected.remove(&id);
        self.by_key.remove(&place(&head.key, id));
        count_down(&mut self.by_slot, &head.slot);
        for actor in actors(head) {
            count_down(&mut self.by_actor, &actor);
        }
        self.bytes -= stored_hint_bytes(head);
        self.memory -= stored_hint_memory(&store.packed_hints()[&id]);
        self.count -= 1;
    }

    /// Picks the next hint to send to a member, and marks it as in flight. Returns `None` if no
    /// hint can be sent now, for example because `most` hints or too many bytes are in flight.
    pub(super) fn next_for(
        &mut self,
        member: MemberNumber,
        most: usize,
        now: Duration,
        store: &Log,
    ) -> Option<HintId> {
        let queue = self.by_member.get(&member)?;
        // Unreadable hints count toward the limit, so that a bad disk is not asked for all of them
        // at once.
        if queue.in_flight.len() + queue.unreadable.len() >= most || now < queue.not_before {
            return None;
        }
        if queue.bytes_in_flight >= IN_FLIGHT_BYTES_MAX {
            return None;
        }
        // Hints of one key must arrive in order, so a key with a hint in flight is skipped. The
        // search is bounded, because one hot key may fill the whole queue.
        let (key, idle) = queue.idle.iter().take(IDLE_SCAN_MAX).find_map(|idle| {
            let key = store.packed_hints().get(&idle.1)?.key();
            (!queue.keys_in_flight.contains(key)).then_some((key, *idle))
        })?;
        let (_, id) = idle;
        let bytes = DELIVERY_MEMORY + stored_hint_bytes(&store.hint(id)?);
        if !self.may_send(member, bytes, now) {
            return None;
        }
        let queue = self.by_member.get_mut(&member)?;
        queue.idle.remove(&idle);
        queue.keys_in_flight.insert(key.into());
        queue.bytes_in_flight += bytes;
        queue.in_flight.insert(id, (key.into(), bytes));
        Some(id)
    }

    /// Whether there is memory to send a member a hint of this size. If not, the end of a delivery or
    /// of a pause makes the shard try again.
    fn may_send(&mut self, member: MemberNumber, bytes: u64, now: Duration) -> bool {
        let in_flight = self.memory_in_flight();
        if bytes <= self.limits.in_flight {
            // A member that does not answer must not stop the deliveries to the others.
            return in_flight + bytes <= self.limits.in_flight
                || self.by_member[&member].bytes_in_flight == 0;
        }
        self.wants_large_until = now + 2 * LARGE_RETRY;
        if !self.limits.may_deliver_large {
            self.back_off(member, now + LARGE_RETRY);
            return false;
        }
        in_flight == 0 || in_flight + bytes <= VALUE_BYTES_MAX as u64
    }

    /// Records that a hint could not be read, so that later hints of its key do not wait for it.
    pub(super) fn mark_unreadable(&mut self, member: MemberNumber, id: HintId) {
        if let Some(queue) = self.by_member.get_mut(&member)
            && queue.end_delivery(id)
        {
            queue.unreadable.insert(id);
        }
    }

    /// Pauses the delivery of hints to a member until `not_before`.
    pub(super) fn back_off(&mut self, member: MemberNumber, not_before: Duration) {
        if let Some(queue) = self.by_member.get_mut(&member) {
            queue.not_before = queue.not_before.max(not_before);
        }
    }

    /// Queues a hint again whose delivery failed. Returns whether it was never sent, because it
    /// could not be read.
    pub(super) fn requeue(&mut self, member: MemberNumber, id: HintId) -> bool {
        let Some(queue) = self.by_member.get_mut(&member) else { return false };
        let unread = queue.unreadable.contains(&id);
        if queue.end_delivery(id) {
            queue.idle.insert((unread, id));
        }
        unread
    }

    /// The members that have a queue of hints, which may be empty by now.
    pub(super) fn members(&self) -> Vec<MemberNumber> {
        self.by_member.keys().copied().collect()
    }

    /// The hints kept for a key, oldest first.
    pub(super) fn of_key(&self, key: &Key) -> impl DoubleEndedIterator<Item = HintId> + '_ {
        // There are normally no hints, and this saves hashing the key.
        let places = (!self.by_key.is_empty()).then(|| {
            let first = place(key, HintId(0));
            let last = (first.0, first.1.clone(), HintId(u64::MAX));
            self.by_key.range(first..=last)
        });
        places.into_iter().flatten().map(|(.., id)| *id)
    }

    /// The keys that have hints within this range of the ring, in ring order.
    pub(in crate::shard) fn keys_of(
        &self,
        tokens: RangeInclusive<Token>,
    ) -> impl Iterator<Item = (Token, Key)> {
        let (first, last) = (*tokens.start(), *tokens.end());
        // Every key sorts after the empty one, so the range starts at the first key of this token.
        let from = self.by_key.range((first, Box::default(), HintId(0))..);
        let mut previous = None;
        from.take_while(move |(token, ..)| *token <= last)
            .filter(move |&(_, key, _)| previous.replace(key) != Some(key))
            .map(|(token, key, _)| (*token, Key::unchecked(Bytes::copy_from_slice(key))))
    }

    /// Whether any hint has a dot of an actor.
    pub(in crate::shard) fn has_dot_of(&self, actor: Actor) -> bool {
        self.by_actor.contains_key(&actor)
    }

    /// How many hints belong to the slots of one class.
    pub(in crate::shard) fn count_class(&self, class: u16, classes: u16) -> u64 {
        let of_class = self.by_slot.iter().filter(|(slot, _)| slot.shard(classes) == class);
        of_class.map(|(_, count)| count).sum()
    }

    /// How many hints are kept.
    pub(in crate::shard) fn pending(&self) -> u64 {
        self.count
    }

    /// How many bytes the hints count toward `hint_bytes_max`.
    pub(in crate::shard) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The memory of the kept hints.
    pub(super) fn kept_memory(&self) -> u64 {
        self.memory
            + SLOT_MEMORY * self.by_slot.len() as u64
            + REDIRECTED_MEMORY * self.redirected.len() as u64
    }

    /// The memory of the hints that are being delivered.
    pub(super) fn memory_in_flight(&self) -> u64 {
        self.by_member.values().map(|queue| queue.bytes_in_flight).sum()
    }

    /// Whether a large hint is in flight, or was due a moment ago.
    pub(super) fn delivers_large(&self, now: Duration) -> bool {
        now < self.wants_large_until
            || self.by_member.values().any(|queue| queue.bytes_in_flight > self.limits.in_flight)
    }

    /// When the next pause ends for a member that is up and has hints waiting, or the shard stops
    /// asking for large deliveries.
    pub(in crate::shard) fn next_retry(&self, view: &View, now: Duration) -> Option<Duration> {
        self.by_member
            .iter()
            .filter(|(member, queue)| view.is_up(**member) && !queue.idle.is_empty())
            .map(|(_, queue)| queue.not_before)
            .chain([self.wants_large_until])
            .filter(|at| *at > now)
            .min()
    }
}

/// Decrements a count, and removes it when it reaches zero.
fn count_down<K: Ord>(counts: &mut BTreeMap<K, u64>, of: &K) {
    if let Some(count) = counts.get_mut(of) {
        *count -= 1;
        if *count == 0 {
            counts.remove(of);
        }
    }
}

/// The distinct actors of a hint's dots.
fn actors(head: &HintHead) -> BTreeSet<Actor> {
    head.delta.dots().map(|dot| dot.actor).collect()
}
