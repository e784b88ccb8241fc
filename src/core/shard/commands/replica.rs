//! The replica's side of a write batch.
//!
//! A replica applies a batch at once, but acknowledges it only when it also has all that the
//! coordinator had. Otherwise a quorum could have a command without the delete that came before it,
//! and a new TTL record would revive the members of a hash that had expired.
//!
//! Invariant: the deltas of a batch are applied in one step, and are in one batch of the log.

use std::time::Duration;

use ringdove_protocol::causality::{Delta, DotSet, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{MemberNumber, Scope, Token};
use ringdove_protocol::wire::{BatchRef, Decline, PeerMessage, StoreReason, WriteBatch};

use super::Coordinator;
use super::catch_up::PULL_INTERVAL;
use crate::shard::core::unsynced::DeferredAnswer;
use crate::shard::in_flight::continuations::AfterFsync;
use crate::shard::put::replica_write::report_on_overwrite;
use crate::shard::replies::Head;
use crate::shard::rivals;

/// How long a replica waits for writes in flight before it pulls the slot. Its acknowledgement is
/// often not needed, so it waits longer than a coordinator.
const IN_FLIGHT_WAIT: Duration = Duration::from_millis(10);

/// The acknowledgement of a batch, which waits for earlier writes.
#[derive(Debug)]
pub(in crate::shard) struct HeldAck {
    coordinator: MemberNumber,
    head: Head,
    vote: Vote,
    needs: DotSet,
    /// When the replica gives up, and declines the batch.
    deadline: Duration,
}

/// How a replica acknowledges a batch.
#[derive(Debug)]
enum Vote {
    Plain(AfterFsync),
    /// It names these rivals.
    Beside(DotSet),
}

impl Coordinator<'_> {
    /// Applies a coordinator's batch, or keeps it as hints.
    pub(in crate::shard) fn on_batch(&mut self, from: MemberNumber, head: Head, batch: WriteBatch) {
        let head = Head { scope: Scope::of_local(batch.local), ..head };
        if let Some(owed_to) = batch.owed_to {
            return self.hints.on_keep_hints(self.core, from, head, owed_to, batch);
        }
        if let Some(decline) = self.reason_to_decline(head, &batch) {
            return self.core.send(from, head, PeerMessage::Declined(decline));
        }
        let vote = match batch.turn {
            Some(turn) => {
                let has_rival = rivals::takes_first_write(self.core, Token::of(&batch.key), &batch);
                self.core.commit(head.slot, batch.deltas, turn);
                if has_rival {
                    // A serial vote has no room for rivals, so this replica gives none.
                    self.on_clock_grown(head.slot);
                    return self.core.send(from, head, PeerMessage::Declined(Decline::Overloaded));
                }
                if self.core.abstains(head.slot) {
                    self.on_clock_grown(head.slot);
                    return self.core.send(from, head, PeerMessage::Declined(Decline::Unsettled));
                }
                Vote::Plain(AfterFsync::SerialVoted(from, head))
            }
            None => {
                // The frame's own token is not verified.
                let last = batch.deltas.last().and_then(|(_, delta)| delta.dots().next());
                let token = Token::of(&batch.key);
                let deltas = batch.deltas.iter().map(|(key, delta)| (key, delta));
                let rivals =
                    rivals::find(self.core, token, (batch.rival_check, &batch.needs), deltas);
                self.apply_batch(token, batch.deltas);
                if batch.overwrites {
                    self.on_clock_grown(head.slot);
                    let entry = self.core.local_entry(head.slot, &batch.key);
                    let beside_others = last.filter(|last| entry.dots().any(|dot| dot != *last));
                    if report_on_overwrite(self.core, (from, head), batch.key, beside_others) {
                        return;
                    }
                }
                match rivals.is_empty() {
                    true => Vote::Plain(AfterFsync::Voted(from, head)),
                    false => Vote::Beside(rivals),
                }
            }
        };
        self.on_clock_grown(head.slot);
        // A replica that is still copying has no vote, and gets the earlier writes at its own pace.
        if batch.needs.is_within(self.core.store.clock(head.slot))
            || self.core.has_no_vote(head.slot, head.scope)
        {
            return self.cast(vote, from, head);
        }
        let (id, now) = (self.core.ids.draw(), self.core.now.elapsed);
        let deadline = now + self.core.config.timeout_default;
        let held = HeldAck { coordinator: from, head, vote, needs: batch.needs, deadline };
        self.state.held_acks.insert(id, now + IN_FLIGHT_WAIT, 0, held);
        self.state.behind.insert((head.slot, id));
    }

    fn cast(&mut self, vote: Vote, to: MemberNumber, head: Head) {
        match vote {
            Vote::Plain(then) => self.core.when_synced(then),
            Vote::Beside(rivals) => {
                let message = PeerMessage::StoredBeside(rivals);
                self.core.answer_when_synced(DeferredAnswer::Vote(to, head, message));
            }
        }
    }

    fn apply_batch(&mut self, token: Token, deltas: Vec<(Key, Delta<Value>)>) {
        if deltas.len() > 1 {
            self.core.store.keep_together(WriteBatch::log_bytes(&deltas));
        }
        for (key, delta) in deltas {
            let at = (token, key);
            if !self.core.apply_fast(&at, &delta) {
                self.core.apply(token.slot(), &at.1, delta);
            }
        }
    }

    /// Applies a batch of one value on the fast path. Returns `false`, and changes nothing, if the
    /// batch needs the slow path.
    pub(in crate::shard) fn on_batch_fast(
        &mut self,
        from: MemberNumber,
        head: Head,
        BatchRef { needs, checks_rivals, store, .. }: &BatchRef<'_>,
    ) -> bool {
        let core = &mut self.core;
        let bytes = (store.key.len() + store.value.map_or(0, |it| it.as_bytes().len())) as u64;
        // Every reason to decline, to hold the acknowledgement or to look for rivals leads to the slow path.
        let fits =
            core.replicas.others(head.slot).is_some_and(|it| it.replica_set_epoch == head.epoch)
                && core.unsynced.len() + self.state.held_acks.len() < core.config.unsynced_max
                && core.store.poisoned().is_none()
                && !core.is_key_memory_full()
                && core.check_disk(bytes, true).is_ok()
                && !core.is_retired(store.dot.actor)
                && needs.is_below(core.store.clock(head.slot))
                && (!checks_rivals || needs.is_all_of(core.store.clock(head.slot)));
        if !fits || !core.apply_encoded(head.token, store) {
            return false;
        }
        self.on_clock_grown(head.slot);
        self.core.when_synced(AfterFsync::Voted(from, head));
        true
    }

    fn reason_to_decline(&self, head: Head, batch: &WriteBatch) -> Option<Decline> {
        let core = &self.core;
        // A decision is no new write: a majority has held its proposal, as a node holds a hint.
        let is_decision = batch.turn.is_some_and(|turn| turn > 0);
        let reason = if is_decision { StoreReason::Hint } else { StoreReason::Write };
        if !core.view.as_ref().is_some_and(|view| view.takes(head.slot)) {
            Some(Decline::NotMine)
        } else if batch.deltas.iter().any(|(key, it)| core.is_fenced(head.slot, key, it, reason)) {
            Some(Decline::OtherRing)
        } else if core.unsynced.len() + self.state.held_acks.len() >= core.config.unsynced_max {
            Some(Decline::Overloaded)
        } else if core.store.poisoned().is_some() {
            Some(Decline::ReadOnly)
        } else {
            let adds = batch.adds();
            let needs_memory = |(key, _): &(Key, _)| {
                key.is_subkey() && core.is_key_memory_full() || core.check_key_memory(key).is_err()
            };
            let is_full = core.check_disk(batch.bytes(), adds).is_err()
                || adds && batch.deltas.iter().any(needs_memory);
            is_full.then_some(Decline::Full)
        }
    }

    /// Acknowledges a batch if the earlier writes have arrived.
    pub(super) fn release_if_covered(&mut self, id: u64, held: HeldAck) {
        if !held.needs.is_within(self.core.store.clock(held.head.slot)) {
            return self.state.held_acks.restore(id, held);
        }
        self.forget_held(id, &held);
        self.cast(held.vote, held.coordinator, held.head);
    }

    fn forget_held(&mut self, id: u64, held: &HeldAck) {
        self.state.held_acks.remove(id);
        self.state.behind.remove(&(held.head.slot, id));
    }

    /// Pulls the writes that an acknowledgement still waits for, or gives up.
    pub(in crate::shard) fn on_held_timer(&mut self, id: u64, held: HeldAck) {
        let (now, slot) = (self.core.now.elapsed, held.head.slot);
        if !held.needs.is_within(self.core.store.clock(slot)) {
            if now >= held.deadline || !self.core.view.as_ref().is_some_and(|view| view.takes(slot))
            {
                self.forget_held(id, &held);
                return self.core.send(
                    held.coordinator,
                    held.head,
                    PeerMessage::Declined(Decline::Overloaded),
                );
            }
            self.anti_entropy.pull_now(self.core, slot, held.coordinator);
        }
        self.state.held_acks.rearm(id, now + PULL_INTERVAL);
        self.release_if_covered(id, held);
    }

    /// Drops an acknowledgement that its coordinator no longer waits for.
    pub(in crate::shard) fn on_held_peer_lost(
        &mut self,
        id: u64,
        held: HeldAck,
        lost: MemberNumber,
    ) {
        match held.coordinator == lost {
            true => self.forget_held(id, &held),
            false => self.state.held_acks.restore(id, held),
        }
    }
}
