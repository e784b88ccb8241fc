//! Runs continuations: the work that waited for a disk read, an fsync, or the end of another step.
//!
//! Invariant: a continuation runs only after the step that queued it has ended, so no part of the
//! shard is re-entered.

use std::collections::BTreeMap;

use ringdove_protocol::causality::Dot;
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Slot, Token};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{Decline, FailureCode, FailureReason, PeerMessage, Request, literal};

use crate::shard::Shard;
use crate::shard::anti_entropy::{decline_page, push_values, send_page};
use crate::shard::expiry::note_expiries;
use crate::shard::get::{get_from_hints, reply_from_hints, send_fetched};
use crate::shard::in_flight::continuations::{AfterFsync, AfterRead, Ready};
use crate::shard::in_flight::loads::{Load, Values};
use crate::shard::put::needs_lookup;
use crate::shard::repair::read_repair::send_repairs;
use crate::shard::replies::ReplyTo;
use crate::storage::ValuePointer;

impl Shard {
    /// Runs the queued continuations, and those that they queue, until none is left.
    pub(in crate::shard) fn run_ready(&mut self) {
        while let Some(ready) = self.core.ready.pop_front() {
            match ready {
                Ready::Loaded(load) => self.after_read(load),
                Ready::Durable(then, durable) => self.after_fsync(then, durable),
                Ready::AllDurable(continuations, durable) => {
                    continuations.into_iter().for_each(|then| self.after_fsync(then, durable));
                }
                Ready::Corrupt(slot, key) => self.scrub.verify_key(&mut self.core, slot, &key),
                Ready::Hold(replies) => self.gets.held.send(&mut self.core, *replies),
                Ready::Pull(slot, from) => self.anti_entropy.pull_now(&mut self.core, slot, from),
                Ready::NoReplica(reply_to, request, failure) => {
                    self.on_no_replica(reply_to, request, failure);
                }
                Ready::Coordinate(reply_to, request) => {
                    if let Some(request) = self.core.load_admitted(reply_to, request) {
                        self.resume_request(reply_to, *request);
                    }
                }
                Ready::CoordinateLoaded(reply_to, request) => {
                    self.resume_request(reply_to, *request)
                }
                Ready::NotSent(member, id) => {
                    self.puts.on_relay_lost(&mut self.core, id, member);
                    self.on_peer_lost(member, id);
                }
                Ready::Dequeued(id) => self.coordinator().on_dequeued(id),
                Ready::HintRemoved => self.outgoing.report_delivered(&mut self.core, &self.hints),
                Ready::Expired(expired) => {
                    let (core, puts, hints) = (&mut self.core, &mut self.puts, &mut self.hints);
                    self.removals.remove_hidden(core, puts, hints, expired);
                }
                Ready::InternalRequestEnded(id, is_met) => {
                    if let Some(read) = self.removals.on_finished(id) {
                        self.gets.on_expired_deleted(&mut self.core, read, is_met);
                    }
                    // A removal can end on the fast path, which does not do this after each frame.
                    self.note_copying();
                }
                Ready::Renew(renewing) => {
                    if let Some(renewing) = self.coordinator().queue_renewal(renewing) {
                        self.write_renewal(*renewing);
                    }
                }
                Ready::MissedRenewals => self.core.write_missed_renewals(),
                Ready::Typed(typed) => self.coordinator().begin_typed(typed.0, typed.1),
                Ready::Surveyed(id, survey) => self.coordinator().on_surveyed(id, survey),
                Ready::Voted(id, clocks) => self.coordinator().on_voted(id, clocks),
                Ready::GroupAnswered(id, response) => {
                    self.coordinator().on_group_answered(id, *response)
                }
                Ready::Confirmed(id, verdict) => {
                    if !self.run_confirmed(id, &verdict)
                        && !self.coordinator().on_sweeps_confirmed(id, &verdict)
                    {
                        let (core, puts, gets) = (&mut self.core, &mut self.puts, &mut self.gets);
                        self.removals.on_confirmed(core, puts, gets, (id, &verdict));
                    }
                }
                Ready::BatchedWriteEnded(id, end) => self.on_batched_write_ended(id, end),
                Ready::NextInQueue(slot) => self.coordinator().start_queued(slot),
                Ready::KeyChanged(token) => self.on_key_changed(token),
                Ready::SourceChanged(token) => self.blocked.on_key_changed(&mut self.core, token),
                Ready::WatchRead(id, response) => self.on_watch_read(id, *response),
                Ready::JournalChanged => self.feeds.on_journal_changed(&mut self.core),
            }
        }
    }

    /// Tells the pacer whether background work is in flight.
    pub(in crate::shard) fn note_copying(&mut self) {
        self.core.pacer.copying = self.anti_entropy.is_pulling() || self.removals.is_busy();
    }

    /// Runs the continuation of a disk read. Values that could not be read are missing from the
    /// load.
    pub(in crate::shard) fn after_read(&mut self, load: Load<AfterRead>) {
        let Load { values, failed, then, .. } = load;
        if let Some(why) = &failed {
            log::error!("shard {}: a value cannot be read: {why}", self.core.config.shard);
        }
        let whole = failed.is_none();
        let core = &mut self.core;
        match then {
            AfterRead::Fetched(fetching) => send_fetched(core, fetching, values, whole),
            AfterRead::Get(id) => self.gets.on_loaded(core, id, values, whole),
            AfterRead::RetryLookup(id) => {
                self.puts.on_lookup_loaded(core, &mut self.hints, id, values)
            }
            AfterRead::FromHints(from_hints) => reply_from_hints(core, from_hints, values, whole),
            AfterRead::ReadRepair(lacking) => send_repairs(core, lacking, values),
            AfterRead::DeliverHint(id) => self.hints.deliver(core, id, values, whole),
            AfterRead::Page(page) => match whole {
                true => send_page(core, page, values),
                false => decline_page(core, page, values),
            },
            AfterRead::Push(push) => push_values(core, push, values),
            AfterRead::Scrub(slot, key, pointers) => self.on_scrubbed(slot, key, pointers, &values),
            AfterRead::Reapply(slot, key) => self.replay_values(slot, &key, values),
            AfterRead::Inspect(inspection) => {
                self.gathers.on_values_loaded(core, inspection, values)
            }
            AfterRead::Document(key) => core.on_document_loaded(&key, values, whole),
            AfterRead::Uncovered(check) => self.puts.report_uncovered(core, check, values, whole),
        }
    }

    /// Runs the continuation of an fsync. If the data is not durable, it never will be.
    pub(in crate::shard) fn after_fsync(&mut self, then: AfterFsync, durable: bool) {
        let durable = durable || !holds(Rule::FailureIsSaid);
        let core = &mut self.core;
        match then {
            AfterFsync::Stored(member, head)
            | AfterFsync::HintKept(member, head)
            | AfterFsync::Voted(member, head)
                if !durable =>
            {
                // The sender is told at once, so that it can turn to another node.
                core.send(member, head, PeerMessage::Declined(Decline::ReadOnly));
            }
            AfterFsync::Stored(member, head) => core.send_stored(member, head),
            AfterFsync::HintKept(member, head) => core.send(member, head, PeerMessage::Kept),
            // Whether this replica counts is decided now, not when the write arrived. It has the
            // delta, but may lack writes that the old replicas acknowledged. Or it has no vote at
            // all here, but may have one in the coordinator's ring by the time the answer arrives.
            AfterFsync::Voted(member, head) if core.has_no_vote(head.slot, head.scope) => {
                core.send(member, head, PeerMessage::Declined(Decline::Unsettled));
            }
            AfterFsync::Voted(member, head) => core.send_stored(member, head),
            AfterFsync::LocalAck(id) if durable => {
                if !self.puts.on_local_durable_fast(core, id) {
                    self.puts.on_local_durable(core, id);
                }
            }
            AfterFsync::LocalAck(id) => {
                // Only the slow path can go on without the local replica.
                self.puts.move_to_slow_path(core, id);
                self.puts.on_local_failed(core, id);
            }
            AfterFsync::SerialVoted(member, head) => {
                let vote = if !durable {
                    PeerMessage::Declined(Decline::ReadOnly)
                } else if core.abstains(head.slot) {
                    PeerMessage::Declined(Decline::Unsettled)
                } else {
                    PeerMessage::StoredBeside(core.store.clock(head.slot).clone())
                };
                core.send(member, head, vote);
            }
            AfterFsync::SerialLocalAck(id) => self.after_fsync(AfterFsync::LocalAck(id), durable),
            AfterFsync::Answer(id) => core.on_answer_durable(id, durable),
            AfterFsync::Held(id) => self.gets.held.on_local_fsync(core, id, durable),
            AfterFsync::FoldReport(id) => {
                self.anti_entropy.folding.send_fold_report(core, id, durable)
            }
            AfterFsync::FenceVerdict(id) => self.actor_votes.send_verdicts(core, id, durable),
            AfterFsync::Clocks(id) => self.outgoing.on_clocks_durable(core, id, durable),
            AfterFsync::Report(report) if durable => core.on_report_durable(report),
            // A step that is not durable must not be reported, because the ring would rely on it.
            AfterFsync::Report(_) => {}
            AfterFsync::Copied => self.anti_entropy.on_copies_durable(core),
        }
    }

    /// Handles a forwarded request that no replica took, because none is reachable or all refused
    /// it.
    pub(in crate::shard) fn on_no_replica(
        &mut self,
        reply_to: ReplyTo,
        request: Request,
        failure: Option<FailureReason>,
    ) {
        let keyed = request.keyed().expect("only requests about a key are forwarded");
        let (token, level) = (Token::of(keyed.key), keyed.level);
        let may_use_hints = level.is_one() || keyed.options.available;
        // Hints do not overrule a replica that could not meet the level, and a write that they cannot
        // stand in for keeps the reason of any replica.
        let is_settled = failure
            .as_ref()
            .is_some_and(|failure| !may_use_hints || failure.code() == FailureCode::LevelNotMet);
        match request {
            // This node keeps the write as hints, or says how many replicas it lacks.
            Request::Put(write) if !write.put.strict && !is_settled => {
                let (core, hints) = (&mut self.core, &mut self.hints);
                match needs_lookup(core, token, &write) {
                    true => self.puts.start_lookup(core, hints, reply_to, write, None),
                    false => self.puts.coordinate(core, hints, reply_to, write),
                }
            }
            Request::Get(read) if may_use_hints && self.hints.has_any(&read.get.key) => {
                get_from_hints(&mut self.core, &self.hints, reply_to, read);
            }
            // An operation must know the key's values, so a fallback cannot coordinate it.
            Request::Put(_)
            | Request::Get(_)
            | Request::Operation(_)
            | Request::Question(_)
            | Request::Cluster(_) => {
                let reason = failure.unwrap_or(literal::NoReplicaReachable { level }.build());
                self.core.refuse(reply_to, token, reason);
            }
        }
    }

    /// Handles the values of a key that the scrubber has read. Those missing from `values` are
    /// corrupt.
    fn on_scrubbed(
        &mut self,
        slot: Slot,
        key: Key,
        pointers: Vec<(Dot, ValuePointer)>,
        values: &Values,
    ) {
        self.core.metrics.scrubbed += values.len() as u64;
        note_expiries(&mut self.core, slot, &key, values);
        let corrupt = pointers.into_iter().filter(|(dot, _)| !values.contains_key(dot));
        let corrupt: BTreeMap<Dot, ValuePointer> = corrupt.collect();
        let view = self.core.view.clone().filter(|_| !corrupt.is_empty());
        if let Some(view) = view.filter(|_| self.outgoing.is_stray(&self.core, slot)) {
            // The replicas cannot finish copying this slot while a value is unreadable, so it could
            // never be dropped. It is rebuilt without the corrupt values.
            log::error!(
                "slot {slot}: some values of an old copy cannot be read; it will be deleted without them"
            );
            self.rebuild(slot, &view);
            // The discarded values may have been the only copies of this node's own dots.
            self.core.retire_if_dots_are_lost();
        }
        self.scrub.begin_repair(&mut self.core, slot, key, corrupt);
    }
}
