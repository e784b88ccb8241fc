//! The in-memory index of a shard's hints: by recipient, by key, by slot and by actor.
//!
//! Invariants:
//!
//! - A hint is in the queue of each member that still needs it, as idle, in flight or unreadable.
//! - The hints of one key go to a member one at a time, oldest first. An unreadable hint does not
//!   hold up the later ones.
//!
//! Not here: the contents of the hints, which are in the store.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;
use ringdove_protocol::causality::{Actor, Delta, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{MemberNumber, Slot, Token, View};

use super::Delivery;
use crate::shard::flow_control::copy_flow::RateLimit;
use crate::shard::flow_control::window::Window;
use crate::shard::in_flight::waiting::Waiting;
use crate::storage::{HintHead, HintId, Store as Log};

/// No further hint is sent to a member while this many bytes are in flight to it. Large hints stay in
/// memory until they are fetched.
const IN_FLIGHT_BYTES_MAX: u64 = 16 << 20;
/// How many idle hints are searched for one whose key has no hint in flight.
const IDLE_SCAN_MAX: usize = 256;
/// The bytes counted for a hint in addition to its key and values.
pub(super) const HINT_OVERHEAD: u64 = 128;
/// The bytes counted for each dot of an older hint that a hint carries along.
const REPLACED_BYTES: u64 = 16;

/// Returns a sort key that orders keys by their position on the ring.
fn ring_order(key: &Key) -> (Token, Bytes) {
    (Token::of(key), key.to_bytes())
}

/// The hints of one shard.
#[derive(Debug, Default)]
pub(in crate::shard) struct Hints {
    by_member: BTreeMap<MemberNumber, HintQueue>,
    /// The hints of each key, with the keys in ring order.
    by_key: BTreeMap<(Token, Bytes), BTreeSet<HintId>>,
    /// How many hints each slot has.
    by_slot: BTreeMap<Slot, u64>,
    /// How many hints have a dot of each actor.
    by_actor: BTreeMap<Actor, u64>,
    /// The recipients of hints whose original target is no longer a replica. It is not known which
    /// replica took over the target's data, so every replica gets the hint.
    redirected: BTreeMap<HintId, BTreeSet<MemberNumber>>,
    /// When each hint first failed to be read while this node was leaving.
    pub(super) unreadable_since: BTreeMap<HintId, Duration>,
    bytes: u64,
    count: u64,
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
    in_flight: BTreeMap<HintId, (Key, u64)>,
    /// Their keys, and the sum of their bytes.
    keys_in_flight: BTreeSet<Key>,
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
        for (id, head) in store.hints() {
            hints.add(id, head);
        }
        hints
    }

    /// Indexes a hint, and queues it for the member that it is owed to.
    pub(super) fn add(&mut self, id: HintId, head: &HintHead) {
        self.by_member.entry(MemberNumber(head.owed_to)).or_default().idle.insert((false, id));
        self.by_key.entry(ring_order(&head.key)).or_default().insert(id);
        *self.by_slot.entry(head.slot).or_default() += 1;
        for actor in actors(head) {
            *self.by_actor.entry(actor).or_default() += 1;
        }
        self.bytes += stored_hint_bytes(head);
        self.count += 1;
        self.created += 1;
    }

    /// The members that still need a hint.
    fn recipients(&self, id: HintId, head: &HintHead) -> BTreeSet<MemberNumber> {
        let recipients = self.redirected.get(&id).cloned();
        recipients.unwrap_or_else(|| BTreeSet::from([MemberNumber(head.owed_to)]))
    }

    /// The replicas that still need a redirected hint, or `None` if the hint was never redirected.
    pub(super) fn redirected_to(&self, id: HintId) -> Option<&BTreeSet<MemberNumber>> {
        self.redirected.get(&id)
    }

    /// Replaces the set of members that need a hint.
    pub(super) fn redirect(
        &mut self,
        id: HintId,
        head: &HintHead,
        recipients: BTreeSet<MemberNumber>,
    ) {
        let before = self.recipients(id, head);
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
    pub(super) fn remove(&mut self, id: HintId, head: &HintHead) {
        for member in self.recipients(id, head) {
            self.dequeue(member, id);
        }
        self.redirected.remove(&id);
        if let Entry::Occupied(mut ids) = self.by_key.entry(ring_order(&head.key)) {
            ids.get_mut().remove(&id);
            if ids.get().is_empty() {
                ids.remove();
            }
        }
        count_down(&mut self.by_slot, &head.slot);
        for actor in actors(head) {
            count_down(&mut self.by_actor, &actor);
        }
        self.bytes -= stored_hint_bytes(head);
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
        let queue = self.by_member.get_mut(&member)?;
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
        let first = queue.idle.iter().take(IDLE_SCAN_MAX).find_map(|idle| {
            let key = &store.hint(idle.1)?.key;
            (!queue.keys_in_flight.contains(key)).then(|| (key.clone(), *idle))
        });
        let (key, idle) = first?;
        queue.idle.remove(&idle);
        let (_, id) = idle;
        let bytes = store.hint(id).map_or(0, stored_hint_bytes);
        queue.keys_in_flight.insert(key.clone());
        queue.bytes_in_flight += bytes;
        queue.in_flight.insert(id, (key, bytes));
        Some(id)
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
        let ids = if self.by_key.is_empty() { None } else { self.by_key.get(&ring_order(key)) };
        ids.into_iter().flatten().copied()
    }

    /// The keys that have hints within this range of the ring, in ring order.
    pub(in crate::shard) fn keys_of(
        &self,
        tokens: RangeInclusive<Token>,
    ) -> impl Iterator<Item = (Token, Key)> {
        let (first, last) = (*tokens.start(), *tokens.end());
        // Every key sorts after the empty one, so the range starts at the first key of this token.
        let from = self.by_key.range((first, Bytes::new())..);
        let keys = from.map(|((token, key), _)| (*token, key)).take_while(move |it| it.0 <= last);
        keys.map(|(token, key)| (token, Key::unchecked(key.clone())))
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

    /// When the next pause ends for a member that is up and has hints waiting.
    pub(in crate::shard) fn next_retry(&self, view: &View, now: Duration) -> Option<Duration> {
        self.by_member
            .iter()
            .filter(|(member, queue)| view.is_up(**member) && !queue.idle.is_empty())
            .map(|(_, queue)| queue.not_before)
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

/// How many bytes a new hint would count toward `hint_bytes_max`.
pub(super) fn hint_bytes(key: &Key, delta: &Delta<Value>) -> u64 {
    let values = delta.values.iter().map(|(_, value)| value.bytes.len() as u64);
    HINT_OVERHEAD + key.as_bytes().len() as u64 + values.sum::<u64>() + delta.renewals.bytes()
}

/// How many bytes a stored hint counts toward `hint_bytes_max`.
fn stored_hint_bytes(head: &HintHead) -> u64 {
    let values = head.delta.values.iter().map(|(_, pointer)| u64::from(pointer.len));
    let others = REPLACED_BYTES * head.delta.replaced.len() as u64 + head.delta.renewals.bytes();
    HINT_OVERHEAD + head.key.as_bytes().len() as u64 + values.sum::<u64>() + others
}
