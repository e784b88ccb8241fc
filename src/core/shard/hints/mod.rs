//! Deltas kept for unreachable replicas, and their delivery.
//!
//! Invariant: a hint is removed only when the member that it is owed to has it on its synced disk, or when a later hint
//! for the same member had seen everything that it brings; `created = delivered + superseded + pending`. A fallback's
//! own copy is not touched. When the space is full, new hints are declined, and none is dropped.
//! Not here: which node is asked to keep a hint (`put`), and the index of hints (`books`).

mod index;

use std::collections::BTreeSet;
use std::time::Duration;

use super::core::Core;
use super::core::continuations::{AfterFsync, AfterRead, Ready};
use super::core::loads::Values;
use super::core::reply::Head;
use crate::causality::{Actor, Delta, Dot, DotSet, Entry, Renewals, Value};
use crate::key::Key;
use crate::ring::{MemberNumber, Slot, Token, View};
use crate::rules::{Rule, holds};
use crate::storage::{Disk, HintHead, HintId, ValuePointer};
use crate::wire::{Decline, Failure, FailureCode, KeepHint, PeerMessage, Put, Store, StoreReason};

use index::{HINT_OVERHEAD, hint_bytes};

/// How long a leaving node tries to read a hint before it drops it, as a compaction would.
const UNREADABLE_HINT_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) use index::Hints;

/// How many older hints of a key are checked for whether a new one has seen them.
const SUPERSEDE_SCAN_MAX: usize = 16;
/// How many older writes a hint may replace: each new one names them all again.
const REPLACED_DOTS_MAX: usize = 64;
/// Hints that this node keeps for itself are applied in small batches, so that no step takes long.
const LOCAL_DELIVERY_PAUSE: Duration = Duration::from_millis(1);

/// A hint on its way to the member that it is owed to.
#[derive(Debug)]
pub(super) struct Delivery {
    to: MemberNumber,
    hint: HintId,
}

/// All hints for a key, joined.
#[derive(Debug, Default)]
pub(super) struct JoinedHints {
    /// Live values by dot.
    pub(super) values: Vec<(Dot, ValuePointer)>,
    /// The context for a client that is shown these values.
    pub(super) context: DotSet,
    pub(super) renewals: Renewals,
}

impl Hints {
    /// A coordinator asks this node to keep a delta for an unreachable replica.
    pub(super) fn on_keep_hint<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        from: MemberNumber,
        head: Head,
        hint: KeepHint,
    ) {
        let KeepHint { owed_to, key, delta } = hint;
        if let Some(decline) = self.reason_to_decline(core, head.slot, owed_to, &key, &delta) {
            return core.send(from, head, PeerMessage::Declined(decline));
        }
        if holds(Rule::HintIsNoCopy) {
            self.keep(core, owed_to, head.slot, &key, delta);
        } else {
            core.apply(head.slot, &key, delta);
        }
        core.when_synced(AfterFsync::HintKept(from, head));
        self.deliver_to(core, owed_to);
    }

    fn reason_to_decline<D: Disk>(
        &self,
        core: &Core<D>,
        slot: Slot,
        owed_to: MemberNumber,
        key: &Key,
        delta: &Delta<Value>,
    ) -> Option<Decline> {
        let mine = |view: &View| {
            !view.is_replica(slot)
                && view.ring.replica_set(slot).contains(&owed_to)
                && !view.leaves()
        };
        if !core.view.as_ref().is_some_and(mine) {
            Some(Decline::NotMine)
        } else if core.has_retired_dot(delta) {
            Some(Decline::OtherRing)
        } else if self.bytes() + hint_bytes(key, delta) > core.config.hint_bytes_max
            || core.unsynced.len() >= core.config.unsynced_max
        {
            Some(Decline::Overloaded)
        } else {
            core.disk_declines(key, delta)
        }
    }

    /// Whether this node may keep a write as a hint for each of `owners`.
    pub(super) fn check_hint_room<D: Disk>(
        &self,
        core: &Core<D>,
        replicas: usize,
        put: &Put,
    ) -> Result<(), Failure> {
        if core.view.as_ref().is_some_and(View::leaves) {
            let message = "no replica of the key is reachable, and this node keeps no hints because it is \
                           leaving; nothing was written; try another node";
            return Err(Failure::new(FailureCode::LevelNotMet, message));
        }
        let value = put.value.as_ref().map_or(0, bytes::Bytes::len);
        let each = HINT_OVERHEAD + (put.key.as_bytes().len() + value) as u64;
        if self.bytes() + each * replicas as u64 <= core.config.hint_bytes_max {
            return Ok(());
        }
        Err(Failure::new(
            FailureCode::Overloaded,
            format!(
                "no replica of the key is reachable, and this node's hints are full ({} bytes); nothing was \
                 written; try another node",
                self.bytes()
            ),
        ))
    }

    /// Keeps a delta for an unreachable replica.
    pub(super) fn keep<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        owed_to: MemberNumber,
        slot: Slot,
        key: &Key,
        mut delta: Delta<Value>,
    ) {
        assert!(!core.is_me(owed_to), "nobody owes itself");
        if self.is_duplicate(core, owed_to, key, &delta) {
            return;
        }
        let (older, replaced) = self.superseded_by(core, owed_to, key, &delta);
        if holds(Rule::TellReplaced) {
            delta.replaced.extend(replaced);
        }
        let id = core.store.stage_hint(owed_to.0, slot, key, delta);
        core.staged();
        let head = core.store.hint(id).expect("it was staged just now");
        self.add(id, head);
        // Not earlier: the two may come into different batches, and a crash between them must leave one.
        self.superseded += older.len() as u64;
        older.into_iter().for_each(|id| self.delete(core, id));
    }

    /// Whether this very delta is kept for the member already: its frame came twice, or the write was retried.
    fn is_duplicate<D: Disk>(
        &self,
        core: &Core<D>,
        owed_to: MemberNumber,
        key: &Key,
        delta: &Delta<Value>,
    ) -> bool {
        let latest = self.of_key(key).rev().take(SUPERSEDE_SCAN_MAX);
        let mut heads = latest.filter_map(|id| core.store.hint(id));
        heads.any(|head| head.owed_to == owed_to.0 && head.delta.dots().eq(delta.dots()))
    }

    /// Older hints for the same member and key whose dots the writer of a new one had seen. They need not be delivered:
    /// a context is causally closed, so it also covers all that they replaced. The new hint must name the dots that
    /// were written here, because no other node may have them, and the replicas' clocks would have a gap for ever. Dots
    /// of other nodes are on other disks: a replica has its own writes, and any other node keeps them for every
    /// replica.
    fn superseded_by<D: Disk>(
        &self,
        core: &Core<D>,
        owed_to: MemberNumber,
        key: &Key,
        new: &Delta<Value>,
    ) -> (Vec<HintId>, Vec<Dot>) {
        let (mut older, mut dots) = (Vec::new(), Vec::new());
        for id in self.of_key(key).rev().take(SUPERSEDE_SCAN_MAX) {
            let Some(HintHead { delta, .. }) =
                core.store.hint(id).filter(|head| head.owed_to == owed_to.0)
            else {
                continue;
            };
            // The context of a put may cover a renewal of a value that the put does not replace.
            let all_seen = if delta.renewals.is_empty() || !holds(Rule::RenewalHintStays) {
                delta.dots().all(|dot| new.context.contains(dot))
            } else {
                delta.renewals.all().iter().all(|(dot, older)| new.renewals.replaces(*dot, older))
            };
            let theirs = delta.dots().filter(|dot| core.is_me(MemberNumber(dot.actor.member())));
            let theirs = Vec::from_iter(theirs.chain(delta.replaced.iter().copied()));
            let fit = dots.len() + theirs.len() <= REPLACED_DOTS_MAX;
            if (all_seen || !holds(Rule::SupersedeSeen)) && fit {
                dots.extend(theirs);
                older.push(id);
            }
        }
        (older, dots)
    }

    /// Drops hints with writes of listed (retired) actors. No member had any when the actors were listed, so these are
    /// from an old copy of a disk, or were salvaged.
    pub(super) fn drop_retired<D: Disk>(&mut self, core: &mut Core<D>, dead: &[Actor]) {
        let of_theirs = |head: &HintHead| head.delta.dots().any(|dot| dead.contains(&dot.actor));
        let hints = core.store.hints().filter(|(_, head)| of_theirs(head));
        for id in hints.map(|(id, _)| id).collect::<Vec<_>>() {
            self.delete(core, id);
            self.superseded += 1;
        }
    }

    fn delete<D: Disk>(&mut self, core: &mut Core<D>, id: HintId) {
        if let Some(head) = core.store.hint(id).cloned() {
            self.remove(id, &head);
            self.unreadable_since.remove(&id);
            core.store.stage_hint_done(id);
            core.staged();
            core.ready.push_back(Ready::HintRemoved);
        }
    }

    /// The disk let a hint rot, so it can never be delivered. Other nodes have the write, or it is lost.
    pub(super) fn give_up<D: Disk>(&mut self, core: &mut Core<D>, id: HintId) {
        self.delete(core, id);
        self.superseded += 1;
    }

    /// Whether anything is kept for a key.
    pub(super) fn has_any(&self, key: &Key) -> bool {
        self.of_key(key).next().is_some()
    }

    /// The hints kept for a key.
    pub(super) fn hints_for<D: Disk>(&self, core: &Core<D>, key: &Key) -> Vec<HintHead> {
        self.of_key(key).filter_map(|id| core.store.hint(id)).cloned().collect()
    }

    /// The same without values: the key's entry, and a clock of the writes in it.
    pub(super) fn entry_of<D: Disk>(&self, core: &Core<D>, key: &Key) -> (Entry<()>, DotSet) {
        let (mut entry, mut clock) = (Entry::default(), DotSet::EMPTY);
        for id in self.of_key(key) {
            let Some(head) = core.store.hint(id) else { continue };
            entry.apply(&mut clock, head.delta.clone().map(|_, _| ()));
        }
        (entry, clock)
    }

    /// Joins all hints for a key: each is a delta, applied as a replica would.
    pub(super) fn joined<D: Disk>(&self, core: &Core<D>, key: &Key) -> JoinedHints {
        let (mut entry, mut clock, mut context) = (Entry::default(), DotSet::EMPTY, DotSet::EMPTY);
        for head in self.hints_for(core, key) {
            context.union(&head.delta.context);
            head.delta.dots().for_each(|dot| context.insert(dot));
            entry.apply(&mut clock, head.delta);
        }
        JoinedHints { values: entry.values().to_vec(), context, renewals: entry.renewals().clone() }
    }

    /// Sends hints to every member that is up, up to the limit for each.
    pub(super) fn deliver_all<D: Disk>(&mut self, core: &mut Core<D>) {
        for member in self.members() {
            self.deliver_to(core, member);
        }
    }

    fn deliver_to<D: Disk>(&mut self, core: &mut Core<D>, member: MemberNumber) {
        if !core.view.as_ref().is_some_and(|view| view.is_up(member)) {
            return;
        }
        let most = core.config.hints_in_flight_max;
        for _ in 0..most {
            let next = self.next_for(member, most, core.now.elapsed, &core.store);
            let Some(id) = next else { return };
            let request = core.ids.draw();
            let delivery = Delivery { to: member, hint: id };
            let wake = core.now.elapsed + core.config.hint_timeout;
            self.deliveries.insert(request, wake, 0, delivery);
            let head = core.store.hint(id).expect("the index lists hints of the store");
            let wanted = head.delta.values.clone();
            core.load(wanted, AfterRead::DeliverHint(request));
        }
        if core.is_me(member) {
            self.back_off(member, core.now.elapsed + LOCAL_DELIVERY_PAUSE);
        }
    }

    /// The ring has changed: hints for members that are no longer replicas go to the current replicas.
    pub(super) fn redirect_to_replicas<D: Disk>(&mut self, core: &Core<D>, view: &View) {
        if !holds(Rule::SeatHints) {
            return;
        }
        let wanting = core.store.hints().filter_map(|(id, head)| {
            let partition = view.ring.partition(head.slot);
            let owed_to = MemberNumber(head.owed_to);
            let seated = partition.is_sent(owed_to);
            let heirs = self.redirected_to(id);
            let is_replica = |heir: &MemberNumber| partition.row.contains(heir);
            if seated && heirs.is_none() || heirs.is_some_and(|heirs| heirs.iter().all(is_replica))
            {
                return None;
            }
            let replica_set = partition.row.iter().copied();
            let heirs = if seated { BTreeSet::from([owed_to]) } else { replica_set.collect() };
            Some((id, head.clone(), heirs))
        });
        for (id, head, heirs) in wanting.collect::<Vec<_>>() {
            self.redirect(id, &head, heirs);
        }
    }

    /// Notes that a hint could not be read. Returns whether this node is leaving, and has waited long enough for it.
    fn blocks_leaving<D: Disk>(&mut self, core: &Core<D>, id: HintId) -> bool {
        let now = core.now.elapsed;
        core.view.as_ref().is_some_and(View::leaves)
            && now >= *self.unreadable_since.entry(id).or_insert(now) + UNREADABLE_HINT_TIMEOUT
    }

    /// The values of a hint are loaded: sends it.
    pub(super) fn deliver<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        request: u64,
        mut values: Values,
        whole: bool,
    ) {
        let Some(delivery) = self.deliveries.take(request) else { return };
        let Some(head) = core.store.hint(delivery.hint).cloned() else {
            return self.deliveries.remove(request);
        };
        if !whole && self.blocks_leaving(core, delivery.hint) {
            log::error!(
                "shard {}: a write of key {} that was kept for another node cannot be read from this disk; it is \
                 dropped, so that this node can leave",
                core.config.shard,
                head.key
            );
            self.deliveries.remove(request);
            return self.give_up(core, delivery.hint);
        }
        if !whole {
            // It is retried after its timeout; later hints do not wait for that.
            let to = delivery.to;
            self.mark_unreadable(to, delivery.hint);
            self.deliveries.restore(request, delivery);
            return self.deliver_to(core, to);
        }
        let HintHead { slot, key, delta, .. } = head;
        let Delta { values: places, deleted, replaced, renewals, context } = delta;
        let values = places.into_iter().filter_map(|(dot, _)| Some((dot, values.remove(&dot)?)));
        let delta = Delta { values: values.collect(), deleted, replaced, renewals, context };
        let token = Token::of(&key);
        assert_eq!(token.slot(), slot, "a hint's slot is its key's");
        if core.is_me(delivery.to) {
            // This node has become a replica of the slot. What is staged first is durable first.
            if core.disk_declines(&key, &delta).is_some() {
                return self.retry_later(core, request, delivery);
            }
            self.deliveries.remove(request);
            if !core.is_fenced(slot, &key, &delta, StoreReason::Hint) {
                core.apply(slot, &key, delta);
            }
            return self.finish_delivery(core, &delivery);
        }
        let store = Store { key, delta, reason: StoreReason::Hint, overwrites: false };
        core.send(delivery.to, Head::key(token, request), PeerMessage::Store(store));
        if holds(Rule::HintAfterAck) {
            self.deliveries.restore(request, delivery);
        } else {
            self.deliveries.remove(request);
            self.delete(core, delivery.hint);
        }
    }

    /// The member has it on its synced disk.
    pub(super) fn on_stored<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        request: u64,
        delivery: Delivery,
        from: MemberNumber,
    ) {
        if from != delivery.to {
            return self.deliveries.restore(request, delivery);
        }
        self.deliveries.remove(request);
        self.finish_delivery(core, &delivery);
        self.deliver_to(core, delivery.to);
    }

    fn finish_delivery<D: Disk>(&mut self, core: &mut Core<D>, delivery: &Delivery) {
        if core.store.hint(delivery.hint).is_none() {
            return;
        }
        // A failed disk cannot remove the hint, but later hints must not wait for it.
        let done = self.mark_delivered(delivery.hint, delivery.to);
        if done && core.store.poisoned().is_none() {
            self.delete(core, delivery.hint);
            self.delivered += 1;
        }
    }

    /// The member declined, is lost, or did not answer in time: the hint is retried later.
    pub(super) fn retry_later<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        request: u64,
        delivery: Delivery,
    ) {
        self.deliveries.remove(request);
        if self.requeue(delivery.to, delivery.hint) {
            // It could not be read here, which says nothing about the member.
            return self.deliver_to(core, delivery.to);
        }
        self.back_off(delivery.to, core.now.elapsed + core.config.hint_retry);
    }

    /// The lane to the member broke.
    pub(super) fn on_peer_lost<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        request: u64,
        delivery: Delivery,
        from: MemberNumber,
    ) {
        if from == delivery.to {
            self.retry_later(core, request, delivery);
        } else {
            self.deliveries.restore(request, delivery);
        }
    }
}
