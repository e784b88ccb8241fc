//! Hinted handoff: a fallback keeps the deltas that an unreachable replica missed, and delivers
//! them when the replica is back.
//!
//! Invariants:
//!
//! - A hint is removed only when its recipient has stored it durably, or when a later hint for the
//!   same member replaces everything that it brings. The exceptions are corrupt hints and hints of
//!   retired actors, which are counted as superseded.
//! - `created = delivered + superseded + pending`.
//! - Keeping a hint does not change the fallback's own entries or clocks.
//! - When the space for hints is full, new hints are declined. No kept hint is dropped to make
//!   room.
//!
//! Not here: the choice of the node that keeps a hint (`put`), the index of hints (`index`), and the
//! room for them (`limits`).

mod index;
mod limits;

use std::collections::BTreeSet;
use std::time::Duration;

use ringdove_protocol::causality::{Actor, Delta, Dot, DotSet, Entry, Renewals, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{MemberNumber, Slot, Token, View};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{
    Decline, FailureReason, KeepHint, PeerMessage, Put, Store, StoreReason, WriteBatch, literal,
};

use super::core::Core;
use super::in_flight::continuations::{AfterFsync, AfterRead, Ready};
use super::in_flight::loads::Values;
use super::replies::Head;
use crate::shard::flow_control::copy_flow::RateLimit;
use crate::shard::flow_control::window::Window;
use crate::storage::{HintHead, HintId, ValuePointer};

use limits::{HINT_OVERHEAD, Size};

/// How long a leaving node keeps trying to read a hint. After that it drops the hint, as compaction
/// would.
const UNREADABLE_HINT_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) use index::Hints;
use limits::Priority;
pub use limits::{DeclinedHints, HintLimits, HintMemory};

/// How many of a key's latest hints are checked for whether a new hint supersedes them.
const SUPERSEDE_SCAN_MAX: usize = 16;
/// How many dots of superseded hints one hint may carry. Each newer hint repeats them all, so the
/// number must be bounded.
const REPLACED_DOTS_MAX: usize = 64;
/// The pause between batches of hints that this node delivers to itself or offers, which lets
/// requests run in between.
const BATCH_PAUSE: Duration = Duration::from_millis(1);

/// The most large hints that wait for one member to fetch them.
const OFFERS_MAX: usize = 128;

/// The most deliveries that one step begins.
const HINTS_PER_STEP: usize = 64;

/// A hint in flight to one member.
#[derive(Debug)]
pub(super) struct Delivery {
    to: MemberNumber,
    hint: HintId,
    /// Whether the hint had yet to be fetched in pieces when the timer was last set.
    is_offered: bool,
}

/// The result of joining all hints of a key.
#[derive(Debug, Default)]
pub(super) struct JoinedHints {
    /// The live values, by dot.
    pub(super) values: Vec<(Dot, ValuePointer)>,
    /// The causal context for a client that is shown these values.
    pub(super) context: DotSet,
    pub(super) renewals: Renewals,
}

impl Hints {
    /// Handles a coordinator's request to keep a delta for an unreachable replica.
    pub(super) fn on_keep_hint(
        &mut self,
        core: &mut Core,
        from: MemberNumber,
        head: Head,
        hint: KeepHint,
    ) {
        let KeepHint { owed_to, key, delta } = hint;
        let batch = WriteBatch::new(key.clone(), DotSet::EMPTY, vec![(key, delta)]);
        self.on_keep_hints(core, from, head, owed_to, batch);
    }

    /// Keeps the deltas of one write as hints, all of them or none.
    pub(super) fn on_keep_hints(
        &mut self,
        core: &mut Core,
        from: MemberNumber,
        head: Head,
        owed_to: MemberNumber,
        batch: WriteBatch,
    ) {
        let deltas = batch.deltas;
        let declines =
            |(key, delta): &(Key, _)| self.reason_to_decline(core, head.slot, owed_to, key, delta);
        if let Some(decline) = deltas.iter().find_map(declines) {
            return core.send(from, head, PeerMessage::Declined(decline));
        }
        if !self.admits(core, Size::of_deltas(&deltas), Priority::Optional) {
            return core.send(from, head, PeerMessage::Declined(Decline::Overloaded));
        }
        // The deltas stay out of this node's entries and clocks. This node is not a replica of the
        // slot, so only the delivery of a hint ensures that the write reaches one.
        for (key, delta) in deltas {
            if holds(Rule::HintIsNoCopy) {
                self.keep(core, owed_to, head.slot, &key, delta);
            } else {
                core.apply(head.slot, &key, delta);
            }
        }
        // The coordinator may count the hint for its level, so it must be durable first.
        core.when_synced(AfterFsync::HintKept(from, head));
        // The replica may be reachable from here although the coordinator cannot reach it.
        self.deliver_to(core, owed_to);
    }

    /// Returns why this node cannot keep a hint, or `None` if it can.
    fn reason_to_decline(
        &self,
        core: &Core,
        slot: Slot,
        owed_to: MemberNumber,
        key: &Key,
        delta: &Delta<Value>,
    ) -> Option<Decline> {
        // The coordinator's ring may be older or newer than this one. A replica keeps no hints for
        // its own slots, and a leaving node takes none, because it must deliver all of them before
        // it can go.
        let mine = |view: &View| {
            !view.is_replica(slot)
                && view.ring.replica_set(slot).contains(&owed_to)
                && !view.leaves()
        };
        if !core.view.as_ref().is_some_and(mine) {
            Some(Decline::NotMine)
        } else if core.has_retired_dot(delta) {
            // This shard may have promised that it holds no hint of that actor (see `actor_gc`).
            Some(Decline::OtherRing)
        } else if core.unsynced.len() >= core.config.unsynced_max {
            Some(Decline::Overloaded)
        } else {
            core.disk_declines(key, delta)
        }
    }

    /// Whether there is room for the hints of a write. If not, the write counts as declined.
    fn admits(&self, core: &Core, size: Size, priority: Priority) -> bool {
        let Some(shortage) = self.shortage(core, size, priority) else { return true };
        let mut declined = self.declined.get();
        declined.count(shortage);
        self.declined.set(declined);
        false
    }

    /// Checks that this node can keep one hint of a write for each of the key's `replicas`.
    pub(super) fn check_hint_room(
        &self,
        core: &Core,
        replicas: usize,
        put: &Put,
    ) -> Result<(), FailureReason> {
        if core.view.as_ref().is_some_and(View::leaves) {
            return Err(FailureReason::NoHintsWhileLeaving);
        }
        let value = put.value.as_ref().map_or(0, bytes::Bytes::len);
        let size = Size::of_copies(replicas as u64, put.key.as_bytes().len() as u64, value as u64);
        if self.admits(core, size, Priority::Needed) {
            return Ok(());
        }
        Err(literal::HintsFull { bytes: self.bytes() }.build())
    }

    /// Stores a delta as a hint for the replica `owed_to`, and removes the hints that it
    /// supersedes.
    pub(super) fn keep(
        &mut self,
        core: &mut Core,
        owed_to: MemberNumber,
        slot: Slot,
        key: &Key,
        mut delta: Delta<Value>,
    ) {
        assert!(!core.is_me(owed_to), "a node keeps no hints for itself");
        if self.is_duplicate(core, owed_to, key, &delta) {
            return;
        }
        let (older, replaced) = self.superseded_by(core, owed_to, key, &delta);
        // The superseded hints will never arrive. Without their dots, the replica's clock would
        // keep a gap.
        if holds(Rule::TellReplaced) {
            delta.replaced.extend(replaced);
        }
        let id = core.store.stage_hint(owed_to.0, slot, key, delta);
        core.staged();
        if self.pending() == 0 {
            core.store.watch_headroom(true);
        }
        self.add(id, &core.store);
        self.has_misdirected |=
            core.view.as_ref().is_none_or(|it| !it.ring.partition(slot).is_sent(owed_to));
        // The older hints are deleted after the new one is staged. The records may fall into
        // different batches, and a crash between them must leave at least one.
        self.superseded += older.len() as u64;
        older.into_iter().for_each(|id| self.delete(core, id));
    }

    /// Whether this delta is already kept for the member, because its frame arrived twice or the
    /// write was retried.
    fn is_duplicate(
        &self,
        core: &Core,
        owed_to: MemberNumber,
        key: &Key,
        delta: &Delta<Value>,
    ) -> bool {
        let latest = self.of_key(key).rev().take(SUPERSEDE_SCAN_MAX);
        let mut heads = latest.filter_map(|id| core.store.hint(id));
        heads.any(|head| head.owed_to == owed_to.0 && head.delta.dots().eq(delta.dots()))
    }

    /// Returns the older hints for the same member and key that a new hint supersedes, and the dots
    /// that the new hint must carry in their place.
    ///
    /// A hint is superseded if the new writer had seen its dots. It need not be delivered: a
    /// context is causally closed, so the new one also covers everything that the older hint
    /// replaced.
    fn superseded_by(
        &self,
        core: &Core,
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
            // Only a newer renewal supersedes a renewal. The context of a put may cover the
            // renewal's dot without replacing the renewed value.
            let all_seen = if delta.renewals.is_empty() || !holds(Rule::RenewalHintStays) {
                delta.dots().all(|dot| new.context.contains(dot))
            } else {
                delta.renewals.all().iter().all(|(dot, older)| new.renewals.replaces(*dot, older))
            };
            // Dots that were minted here may be on no other node, so the new hint must carry them,
            // or the replicas' clocks would have a gap for ever. Dots of other nodes are on other
            // disks: a replica has its own writes, and any other coordinator keeps hints for every
            // replica.
            let carried = delta.dots().filter(|dot| core.is_me(MemberNumber(dot.actor.member())));
            let carried = Vec::from_iter(carried.chain(delta.replaced.iter().copied()));
            // If its dots do not fit, the older hint stays and is delivered by itself.
            let fit = dots.len() + carried.len() <= REPLACED_DOTS_MAX;
            if (all_seen || !holds(Rule::SupersedeSeen)) && fit {
                dots.extend(carried);
                older.push(id);
            }
        }
        (older, dots)
    }

    /// Drops the hints that have a dot of one of these retired actors.
    ///
    /// No member held such a hint when the actors were listed, so these come from a restored disk
    /// or a salvaged log.
    pub(super) fn drop_retired(&mut self, core: &mut Core, retired: &[Actor]) {
        if !retired.iter().any(|actor| self.has_dot_of(*actor)) {
            return;
        }
        let has_retired_dot =
            |head: &HintHead| head.delta.dots().any(|dot| retired.contains(&dot.actor));
        let hints = core.store.hints().filter(|(_, head)| has_retired_dot(head));
        for id in hints.map(|(id, _)| id).collect::<Vec<_>>() {
            self.delete(core, id);
            self.superseded += 1;
        }
    }

    /// Removes a hint from the index and from the log.
    fn delete(&mut self, core: &mut Core, id: HintId) {
        if core.store.packed_hints().contains_key(&id) {
            self.remove(id, &core.store);
            self.unreadable_since.remove(&id);
            core.store.stage_hint_done(id);
            core.staged();
            // A leaving node may be waiting for its last hint to go.
            core.ready.push_back(Ready::HintRemoved);
        }
    }

    /// Drops a hint that is corrupt on disk and can never be delivered. Its write is lost unless
    /// another node has it.
    pub(super) fn give_up(&mut self, core: &mut Core, id: HintId) {
        self.delete(core, id);
        // Counting it as superseded keeps `created = delivered + superseded + pending` true.
        self.superseded += 1;
    }

    /// Whether any hint is kept for a key.
    pub(super) fn has_any(&self, key: &Key) -> bool {
        self.of_key(key).next().is_some()
    }

    /// The hints kept for a key.
    pub(super) fn hints_for(&self, core: &Core, key: &Key) -> Vec<HintHead> {
        self.of_key(key).filter_map(|id| core.store.hint(id)).collect()
    }

    /// Joins the hints of a key without their values. Returns the entry, and a clock of the writes
    /// in it.
    pub(super) fn entry_of(&self, core: &Core, key: &Key) -> (Entry<()>, DotSet) {
        let (mut entry, mut clock) = (Entry::default(), DotSet::EMPTY);
        for id in self.of_key(key) {
            let Some(head) = core.store.hint(id) else { continue };
            entry.apply(&mut clock, head.delta.map(|_, _| ()));
        }
        (entry, clock)
    }

    /// Joins all hints of a key, by applying their deltas as a replica would.
    pub(super) fn joined(&self, core: &Core, key: &Key) -> JoinedHints {
        let (mut entry, mut clock, mut context) = (Entry::default(), DotSet::EMPTY, DotSet::EMPTY);
        for head in self.hints_for(core, key) {
            // A fallback has no clock of the slot, so the context is built from the hints alone.
            context.union(&head.delta.context);
            head.delta.dots().for_each(|dot| context.insert(dot));
            entry.apply(&mut clock, head.delta);
        }
        JoinedHints { values: entry.values().to_vec(), context, renewals: entry.renewals().clone() }
    }

    /// Sends hints to every member that is up, as many as the limits on hints in flight allow.
    pub(super) fn deliver_all(&mut self, core: &mut Core) {
        for member in self.members() {
            self.deliver_to(core, member);
        }
    }

    /// Starts as many deliveries to one member as the limits allow, if that member is up.
    fn deliver_to(&mut self, core: &mut Core, member: MemberNumber) {
        if !core.view.as_ref().is_some_and(|view| view.is_up(member)) {
            return;
        }
        let most = core.config.hints_in_flight_max;
        let now = core.now.elapsed;
        let pause = core.copy_pauses_until();
        for _ in 0..most.min(HINTS_PER_STEP) {
            let (window, rate) = self
                .flows
                .entry(member)
                .or_insert_with(|| (Window::new(core.config.shards), RateLimit::default()));
            window.is_beside_clients = core.copying.duty_cycle.has_clients;
            let free_at = rate.free_at.max(pause.unwrap_or_default());
            if free_at > now {
                return self.back_off(member, free_at);
            }
            if !window.has_room_for(member) || core.offers.deltas_for(member) >= OFFERS_MAX {
                return;
            }
            let next = self.next_for(member, most, core.now.elapsed, &core.store);
            let Some(id) = next else { return };
            let request = core.ids.draw();
            let delivery = Delivery { to: member, hint: id, is_offered: false };
            // The timer covers the disk read as well, so it also retries a hint that is unreadable.
            let wake = core.now.elapsed + core.config.hint_timeout;
            self.deliveries.insert(request, wake, 0, delivery);
            let head = core.store.hint(id).expect("the index lists hints of the store");
            let wanted = head.delta.values.clone();
            if let Some((window, rate)) =
                self.flows.get_mut(&member).filter(|_| !core.is_me(member))
            {
                let values: u64 = wanted.iter().map(|(_, pointer)| u64::from(pointer.len)).sum();
                // The values of a large hint move under the receiver's limits.
                let bytes = HINT_OVERHEAD
                    + head.key.as_bytes().len() as u64
                    + if core.offers_delta(values) { core.config.offer_bytes_min } else { values };
                window.on_sent(now, request, member, bytes);
                // Every other member may be delivering hints too, and the limit is for their sum.
                let senders = core.view.as_ref().map_or(1, |view| view.peers.len());
                rate.charge(now, core.copy_rate(), (bytes * senders as u64) as i64);
            }
            core.load(wanted, AfterRead::DeliverHint(request));
        }
        // Local deliveries wait for no acknowledgement. Without a pause, a long queue would be
        // applied back to back and hold up requests.
        if core.is_me(member) {
            self.back_off(member, core.now.elapsed + BATCH_PAUSE);
        }
    }

    /// Adapts the hints to a new ring: hints for a member that is no longer a replica go to the
    /// current replicas.
    pub(super) fn redirect_to_replicas(&mut self, core: &Core, view: &View, before: Option<&View>) {
        // Most views only say who is up, and a pass over all hints would hold up requests.
        let has_new_partitions = before.is_none_or(|it| it.ring.partitions != view.ring.partitions);
        if !(std::mem::take(&mut self.has_misdirected) || has_new_partitions)
            || !holds(Rule::SeatHints)
        {
            return;
        }
        let wanting = core.store.packed_hints().iter().filter_map(|(&id, head)| {
            let partition = view.ring.partition(head.slot);
            let owed_to = MemberNumber(head.owed_to);
            let is_target_current = partition.is_sent(owed_to);
            let recipients = self.redirected_to(id);
            let is_replica = |recipient: &MemberNumber| partition.row.contains(recipient);
            // Nothing changes if the target still gets the slot's writes, or if the hint was
            // redirected before and all its recipients are still replicas.
            if is_target_current && recipients.is_none()
                || recipients.is_some_and(|recipients| recipients.iter().all(is_replica))
            {
                return None;
            }
            let replica_set = partition.row.iter().copied();
            // If the original target is back, it alone needs the hint. Otherwise it is not known
            // which replica took its place, so all of them get it.
            let recipients =
                if is_target_current { BTreeSet::from([owed_to]) } else { replica_set.collect() };
            Some((id, head.owed_to, recipients))
        });
        for (id, owed_to, recipients) in wanting.collect::<Vec<_>>() {
            self.redirect(id, owed_to, recipients);
        }
    }

    /// Records that a hint could not be read. Returns whether this node is leaving and has tried
    /// long enough.
    fn blocks_leaving(&mut self, core: &Core, id: HintId) -> bool {
        let now = core.now.elapsed;
        core.view.as_ref().is_some_and(View::leaves)
            && now >= *self.unreadable_since.entry(id).or_insert(now) + UNREADABLE_HINT_TIMEOUT
    }

    /// Sends a hint whose values have been loaded. `whole` is false if some could not be read.
    pub(super) fn deliver(
        &mut self,
        core: &mut Core,
        request: u64,
        mut values: Values,
        whole: bool,
    ) {
        let Some(mut delivery) = self.deliveries.take(request) else { return };
        // The hint may have been superseded during the disk read.
        let Some(head) = core.store.hint(delivery.hint) else {
            return self.end_request(request, delivery.to);
        };
        // A node cannot leave while it has hints, so an unreadable one would keep it for ever.
        if !whole && self.blocks_leaving(core, delivery.hint) {
            log::error!(
                "shard {}: a write of key {} that was kept for another node cannot be read from this disk; it is \
                 dropped, so that this node can leave",
                core.config.shard,
                head.key
            );
            self.end_request(request, delivery.to);
            return self.give_up(core, delivery.hint);
        }
        if !whole {
            // The disk may return the value later, so the hint is retried when its timer fires.
            // Later hints do not wait for that.
            let to = delivery.to;
            self.mark_unreadable(to, delivery.hint);
            self.leave_window(request, to);
            self.deliveries.restore(request, delivery);
            return self.deliver_to(core, to);
        }
        let HintHead { slot, key, delta, .. } = head;
        let Delta { values: pointers, deleted, replaced, renewals, context } = delta;
        let values = pointers.into_iter().filter_map(|(dot, _)| Some((dot, values.remove(&dot)?)));
        let delta = Delta { values: values.collect(), deleted, replaced, renewals, context };
        let token = Token::of(&key);
        assert_eq!(token.slot(), slot, "a hint's slot is its key's");
        if core.is_me(delivery.to) {
            // This node has become a replica of the slot, and applies the hint itself.
            if core.disk_declines(&key, &delta).is_some() {
                return self.retry_later(core, request, delivery);
            }
            self.end_request(request, delivery.to);
            if !core.is_fenced(slot, &key, &delta, StoreReason::Hint) {
                core.allow_blocking(|core| core.apply(slot, &key, delta));
            }
            // No fsync is awaited. The log keeps its order, so the removal of the hint cannot
            // become durable before the delta.
            return self.finish_delivery(core, &delivery);
        }
        let store =
            Store { key, delta, reason: StoreReason::Hint, overwrites: false, local: false };
        delivery.is_offered =
            core.send_in_background(delivery.to, Head::key(token, request), store);
        if delivery.is_offered {
            self.leave_window(request, delivery.to);
            self.back_off(delivery.to, core.now.elapsed + BATCH_PAUSE);
        }
        // The hint stays until the replica confirms it, because it may be the only copy.
        if holds(Rule::HintAfterAck) {
            self.deliveries.restore(request, delivery);
        } else {
            self.end_request(request, delivery.to);
            self.delete(core, delivery.hint);
        }
    }

    /// Handles a member's confirmation that it has stored a hint durably.
    pub(super) fn on_stored(
        &mut self,
        core: &mut Core,
        request: u64,
        delivery: Delivery,
        from: MemberNumber,
    ) {
        // Only the recipient's confirmation may remove the hint.
        if from != delivery.to {
            return self.deliveries.restore(request, delivery);
        }
        if let Some((window, _)) = self.flows.get_mut(&from) {
            window.on_answer(core.now, request, None);
        }
        self.end_request(request, delivery.to);
        self.finish_delivery(core, &delivery);
        // Each confirmation makes room for the next hint, so the recipient sets the pace.
        self.deliver_to(core, delivery.to);
    }

    /// Records that one recipient has a hint, and deletes the hint if no other needs it.
    fn finish_delivery(&mut self, core: &mut Core, delivery: &Delivery) {
        // The hint may have been superseded while it was in flight.
        if !core.store.packed_hints().contains_key(&delivery.hint) {
            return;
        }
        // After a failed fsync the hint cannot be deleted from the log. It still leaves the queue,
        // so that later hints do not wait for it.
        let done = self.mark_delivered(delivery.hint, delivery.to);
        if done && core.store.poisoned().is_none() {
            self.delete(core, delivery.hint);
            self.delivered += 1;
        }
    }

    fn leave_window(&mut self, request: u64, to: MemberNumber) {
        if let Some((window, _)) = self.flows.get_mut(&to) {
            window.cancel(request);
        }
    }

    fn end_request(&mut self, request: u64, to: MemberNumber) {
        self.deliveries.remove(request);
        self.leave_window(request, to);
    }

    /// Sends a hint again later, unless its recipient is only slow.
    pub(super) fn on_timer(&mut self, core: &mut Core, request: u64, mut delivery: Delivery) {
        let now = core.now.elapsed;
        let window = self.flows.get_mut(&delivery.to).map(|(window, _)| window);
        let deadline = match delivery.is_offered {
            true => Some(now + core.config.hint_timeout),
            false => window.as_ref().and_then(|it| {
                it.deadline(request, core.config.hint_timeout, core.config.slow_peer_factor)
            }),
        };
        if let Some(deadline) = deadline.filter(|at| *at > now) {
            delivery.is_offered &= core.offers.has_request(request);
            self.deliveries.rearm(request, deadline);
            return self.deliveries.restore(request, delivery);
        }
        window.into_iter().for_each(|it| it.on_timeout(request));
        self.retry_later(core, request, delivery);
    }

    /// Queues a hint again, because its recipient declined it, became unreachable or did not answer
    /// in time.
    fn retry_later(&mut self, core: &mut Core, request: u64, delivery: Delivery) {
        self.end_request(request, delivery.to);
        if self.requeue(delivery.to, delivery.hint) {
            // The local read failed, which says nothing about the member, so there is no back-off.
            return self.deliver_to(core, delivery.to);
        }
        self.back_off(delivery.to, core.now.elapsed + core.config.hint_retry);
    }

    /// Handles a member that declined a hint, or whose connection broke.
    pub(super) fn on_peer_lost(
        &mut self,
        core: &mut Core,
        request: u64,
        delivery: Delivery,
        from: MemberNumber,
    ) {
        // A broken connection is reported to all waiting requests, whichever member they wait for.
        if from == delivery.to {
            self.retry_later(core, request, delivery);
        } else {
            self.deliveries.restore(request, delivery);
        }
    }
}
