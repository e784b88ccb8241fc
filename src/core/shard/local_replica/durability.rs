//! Waiting for the fsync. Acknowledgements, votes and reports are held back until the data behind
//! them is durable.
//!
//! A node can be configured to acknowledge writes that are in the log but not fsynced.
//! Acknowledgements then go out on [`Event::Appended`](crate::shard::Event::Appended). Messages
//! that let another node forget or drop something still wait for the fsync.
//!
//! Invariant: nothing is acknowledged before everything that was staged up to that moment is
//! fsynced (or written, in that configuration). Even a delta that changed nothing waits, because
//! the data that made it redundant may not be durable yet.

use ringdove_protocol::ring::Slot;
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{BatchedMessage, Decline, FailureReason, PeerMessage};

use crate::shard::core::Core;
use crate::shard::core::unsynced::DeferredAnswer;
use crate::shard::in_flight::continuations::{AfterFsync, Ready};
use crate::storage::Batch;

impl Core {
    /// Records that the open batch holds new data. Must be called whenever something is staged.
    pub(in crate::shard) fn staged(&mut self) {
        self.unsynced.last_staged = self.store.open_batch();
    }

    /// [`Core::staged`] for a change of a slot's entries or clock.
    #[inline]
    pub(in crate::shard) fn staged_in(&mut self, slot: Slot) {
        self.staged();
        self.unsynced.changed_in[usize::from(slot.number())] = self.unsynced.last_staged.0;
    }

    /// The last batch whose writes may be acknowledged.
    #[inline]
    pub(in crate::shard) fn durable_batch(&self) -> Batch {
        self.store.synced().max(self.unsynced.appended)
    }

    /// Whether a slot has changed after this batch.
    #[inline]
    pub(in crate::shard) fn has_changed_after(&self, slot: Slot, batch: Batch) -> bool {
        self.last_change(slot) > batch
    }

    /// The batch with the latest change of a slot.
    #[inline]
    pub(in crate::shard) fn last_change(&self, slot: Slot) -> Batch {
        Batch(self.unsynced.changed_in[usize::from(slot.number())])
    }

    /// Whether the changes in this batch may be acknowledged.
    #[inline]
    pub(in crate::shard) fn has_stored(&self, batch: Batch) -> bool {
        batch <= self.durable_batch() || !holds(Rule::ConfirmDurably)
    }

    /// Whether all changes of a slot may be acknowledged.
    #[inline]
    pub(in crate::shard) fn is_durable(&self, slot: Slot) -> bool {
        self.has_stored(self.last_change(slot))
    }

    /// Runs a continuation once everything staged so far is durable, or once it is known that it
    /// never will be.
    pub(in crate::shard) fn when_synced(&mut self, then: AfterFsync) {
        let batch = self.unsynced.last_staged;
        let acknowledged = then.is_acknowledgement() && batch <= self.unsynced.appended;
        if batch <= self.store.synced() || acknowledged || !holds(Rule::AckAfterSync) {
            // Even then it goes through the queue, so that the caller is not re-entered.
            return self.ready.push_back(Ready::Durable(then, true));
        }
        // After a failed fsync no other follows, so waiting would never end.
        if self.store.poisoned().is_some() {
            return self.ready.push_back(Ready::Durable(then, false));
        }
        let waiting = &mut self.unsynced.waiting;
        match waiting.back_mut() {
            Some((last, continuations)) if *last == batch => continuations.push(then),
            _ => {
                let mut continuations = Vec::with_capacity(self.unsynced.capacity_hint);
                continuations.push(then);
                waiting.push_back((batch, continuations));
            }
        }
        self.unsynced.count += 1;
    }

    /// Sends an answer once everything that it may depend on is durable.
    pub(in crate::shard) fn answer_when_synced(&mut self, answer: DeferredAnswer) {
        self.unsynced.next += 1;
        let id = self.unsynced.next;
        self.unsynced.answers.insert(id, answer);
        self.when_synced(AfterFsync::Answer(id));
    }

    /// Sends a deferred answer, or an error if its data will never be durable.
    pub(in crate::shard) fn on_answer_durable(&mut self, id: u64, durable: bool) {
        let Some(answer) = self.unsynced.answers.remove(&id) else { return };
        if let DeferredAnswer::Copy(.., Some(memory)) = &answer {
            self.room.fetched_bytes -= memory.bytes();
        }
        match answer {
            DeferredAnswer::Response(reply_to, token, response) if durable => {
                self.reply(reply_to, token, response);
            }
            DeferredAnswer::Response(reply_to, token, _) => {
                self.refuse(reply_to, token, FailureReason::NotDurable);
            }
            DeferredAnswer::Copy(member, head, ..)
            | DeferredAnswer::Vote(member, head, _)
            | DeferredAnswer::Confirmed(member, head, _)
                if !durable =>
            {
                self.send(member, head, PeerMessage::Declined(Decline::ReadOnly));
            }
            // This node has the write, but may lack others that the old replicas acknowledged.
            DeferredAnswer::Vote(member, head, _) if self.has_no_vote(head.slot, head.scope) => {
                self.send(member, head, PeerMessage::Declined(Decline::Unsettled));
            }
            DeferredAnswer::Copy(member, head, message, _)
            | DeferredAnswer::Vote(member, head, message) => self.send(member, head, message),
            DeferredAnswer::Confirmed(member, head, clocks) => {
                self.send(member, head, BatchedMessage::Confirmed(clocks));
            }
        }
    }

    /// Whether anything waits for an fsync.
    pub fn waits_for_disk(&self) -> bool {
        self.unsynced.count > 0 || self.store.waits_for_sync()
    }

    /// Releases the acknowledgements of batches that are written. Other continuations wait for the
    /// fsync.
    pub(in crate::shard) fn on_appended(&mut self, upto: Batch) {
        self.unsynced.appended = upto;
        let ready = self.unsynced.take(upto, AfterFsync::is_acknowledgement);
        self.ready.push_back(Ready::AllDurable(ready, true));
    }

    /// Releases all continuations of batches that are durable.
    pub(in crate::shard) fn on_synced(&mut self, upto: Batch) {
        self.store.on_synced(upto);
        let ready = self.unsynced.take(self.store.synced(), |_| true);
        self.ready.push_back(Ready::AllDurable(ready, true));
    }

    /// Makes the shard read-only after a failed fsync, and fails all waiting continuations.
    pub(in crate::shard) fn on_sync_failed(&mut self, why: String) {
        log::error!(
            "shard {}: read-only until a restart: {why}; synced data is safe",
            self.config.shard
        );
        // The fsync is not retried. The kernel may have dropped the dirty pages, so a second
        // attempt could succeed without writing them.
        self.store.poison(why);
        let all = self.unsynced.take(Batch(u64::MAX), |_| true);
        self.ready.push_back(Ready::AllDurable(all, false));
    }
}
