//! Routes each event to the part of the shard that handles it.
//!
//! Invariant: the parts do the work, and this module keeps no state. Not here: the checks of a
//! client's request before any part sees it (`admission`).

use std::time::Duration;

use ringdove_protocol::causality::DotSet;
use ringdove_protocol::ring::{MemberNumber, Token, View};
use ringdove_protocol::wire::{
    CopyMessage, Decline, ExchangeRole, FailureReason, Fetched, Frame, Kind, Payload, PeerMessage,
    Request, Response, Traffic,
};

use crate::shard::Shard;
use crate::shard::core::replica_table::ReplicaTable;
use crate::shard::event::{Effect, Event, Now, Origin};
use crate::shard::forward::reconnect::Reconnect;
use crate::shard::forward::{ANNOUNCEMENT_ID, Handovers};
use crate::shard::gather::{on_count, on_inspect};
use crate::shard::in_flight::continuations::Ready;
use crate::shard::in_flight::fault::scheduling_fault;
use crate::shard::in_flight::gate::Held;
use crate::shard::keys::on_list;
use crate::shard::put::relay;
use crate::shard::put::replica_write::on_store;
use crate::shard::rebalancing::slot_reset::is_stale_beside;
use crate::shard::replies::{Head, ReplyTo};

/// How much later a timer fires again if its handler has left it due.
const TIMER_POSTPONEMENT: Duration = Duration::from_millis(1);

/// Calls a method of the waiting list of each part.
macro_rules! each_list {
    ($shard:ident.$method:ident($($argument:expr),*)) => {
        [
            $shard.puts.waiting.$method($($argument),*),
            $shard.gets.waiting.$method($($argument),*),
            $shard.gets.held.waiting.$method($($argument),*),
            $shard.puts.retry_lookups.$method($($argument),*),
            $shard.forwards.waiting.$method($($argument),*),
            $shard.confirmations.waiting.$method($($argument),*),
            $shard.batches.forwarded.$method($($argument),*),
            $shard.gathers.waiting.$method($($argument),*),
            $shard.lists.waiting.$method($($argument),*),
            $shard.core.gate.requests.$method($($argument),*),
            $shard.hints.deliveries.$method($($argument),*),
            $shard.anti_entropy.exchanges.$method($($argument),*),
            $shard.anti_entropy.downloads.requests.$method($($argument),*),
            $shard.scrub.repairs.$method($($argument),*),
            $shard.commands.groups.$method($($argument),*),
            $shard.commands.held_acks.$method($($argument),*),
            $shard.commands.queued_writes.$method($($argument),*),
        ]
    };
}

impl Shard {
    /// Handles one event on the slow path, and appends the resulting effects. Frames that are
    /// already encoded go to the shard's send buffer instead.
    pub fn handle(&mut self, now: Now, event: Event, effects: &mut Vec<Effect>) {
        assert!(now.elapsed >= self.core.now.elapsed, "time does not go back");
        if matches!(event, Event::Tick) && !self.prepare_tick(now.elapsed) {
            return;
        }
        self.core.now = now;
        if let Some(token) = self.core.gate_of(&event) {
            return self.core.hold_frame(token, event);
        }
        match event {
            Event::View(view) => self.on_view(view),
            Event::Client(origin, frame) => self.on_client(origin, frame),
            Event::Commands(origin, batch) => self.on_driver_batch(origin, batch),
            Event::StepAnswered(id, response) => {
                self.transactions.on_answer(&mut self.core, id, *response)
            }
            Event::Peer(from, frame) => self.on_peer(from, frame),
            Event::EndWait(origin) => self.end_wait(ReplyTo::Client(origin)),
            Event::EndAllWaits => self.end_all_waits(),
            Event::LaneLost(member) => self.on_lane_lost(member),
            Event::Appended(upto) => self.core.on_appended(upto),
            Event::Synced(upto) => self.core.on_synced(upto),
            Event::SyncFailed(why) => self.core.on_sync_failed(why),
            Event::Refuse(actors) => {
                let strays = self.outgoing.stray_actors(&self.core);
                self.actor_votes.on_refuse(&mut self.core, &self.hints, &strays, actors);
            }
            Event::Retire(old, new) => self.core.on_retire(old, new),
            Event::Read(ticket, result) => {
                self.core.store.on_read(ticket);
                let load = self.core.loads.on_read(&mut self.core.store, ticket, result);
                self.core.ready.extend(load.map(Ready::Loaded));
                self.core.metrics.deferred_reads += 1;
                if let Some((token, released)) = self.core.gate.on_read(ticket) {
                    released.into_iter().for_each(|held| self.resume(held));
                    self.core.gate.forget_if_due(token);
                }
            }
            Event::Woken(away) => {
                Reconnect::begin(&mut self.core);
                self.core.on_woken(away);
            }
            Event::Tick => self.on_tick(),
        }
        self.run_ready();
        self.take_effects(effects);
    }

    /// The next frame that has waited for the disk and can go on now. After each [`Event::Read`],
    /// pass these to [`Shard::handle`] before any other event.
    pub fn next_released(&mut self) -> Option<Event> {
        self.core.next_released()
    }

    /// Continues work that has waited for the disk.
    fn resume(&mut self, held: Held) {
        match held {
            Held::Group(id) => self.coordinator().on_gate_open(id),
            Held::Turn(slot) => self.coordinator().start_queued(slot),
            Held::Watch(token, id) => self.on_watched_key_loaded((token, id)),
            Held::List(id) => self.lists.on_gate_open(&mut self.core, &self.hints, id),
            Held::Request(id) | Held::Admitted(id) => self.core.release_request(id),
            Held::Frame(event) => self.core.gate.released.push_back(event),
        }
        self.run_ready();
    }

    /// Whether [`Shard::try_fast_path`] has left effects for [`Shard::take_effects`].
    #[inline]
    pub fn has_effects(&self) -> bool {
        !self.core.effects.is_empty()
    }

    /// Appends the effects that have not been returned yet. They belong with the frames that are in
    /// the send buffer now.
    pub fn take_effects(&mut self, effects: &mut Vec<Effect>) {
        self.note_copying();
        effects.append(&mut self.core.effects);
    }

    /// Counts a frame that has missed the fast path although its kind can take it.
    fn count_slow_path(&mut self, kind: Kind) {
        self.core.metrics.slow += u64::from(kind.may_take_fast_path());
    }

    fn on_client(&mut self, origin: Origin, frame: Frame<Request>) {
        self.count_slow_path(frame.message.kind());
        self.on_request(ReplyTo::Client(origin), Head::of(&frame), frame.message);
    }

    fn on_peer(&mut self, from: MemberNumber, frame: Frame<Payload>) {
        self.count_slow_path(frame.message.kind());
        self.on_peer_frame(from, frame);
    }

    /// Handles a member's frame, or the `Store` that a relay's frame contains.
    fn on_peer_frame(&mut self, from: MemberNumber, mut frame: Frame<Payload>) {
        let (head, kind) = (Head::of(&frame), frame.message.kind());
        // The request that this frame answers may still wait on the fast path, where the handlers
        // below would not find it.
        if kind.part() == ExchangeRole::Answers {
            self.move_to_slow_path(head.request);
        }
        // Shard, clock and replica set are all chosen by the frame's slot, so the slot must be that
        // of the key.
        let fits = frame.message.spec().key.is_none_or(|key| Token::of(key).slot() == head.slot);
        if !self.core.is_peer(from) || !self.core.is_in_shard(head.slot) || !fits {
            log::debug!("shard {}: a misplaced frame of member {from}", self.core.config.shard);
            return;
        }
        self.core.peers.on_message(from, head.request, self.core.now.elapsed);
        self.core.note_contact(from);
        if [Kind::Stored, Kind::StoredBeside, Kind::Declined].contains(&kind) {
            self.core.relays.on_answer(from, head.request, self.core.now.elapsed);
        }
        if !self.resolve_frame(from, &mut frame) {
            return;
        }
        // The epoch fence: this node's answer must not count for a quorum of another replica set
        // than the one that it knows.
        if self.core.is_of_another_epoch(&frame) {
            return self.core.send(from, head, PeerMessage::Declined(Decline::OtherRing));
        }
        if frame.message.spec().traffic == Traffic::ClientsOnly {
            return;
        }
        match frame.message {
            Payload::Request(request) => {
                self.on_request(ReplyTo::Member(from, head.request), head, request);
            }
            Payload::Response(response) => {
                if let Some(forward) = self.forwards.waiting.take(head.request) {
                    self.forwards.on_answer(&mut self.core, head.request, forward, from, response);
                } else if matches!(response, Response::Failure(FailureReason::Stopping)) {
                    self.record_all_routes();
                    self.handovers.on_notice(&mut self.core, from, head);
                } else {
                    self.on_wait_response(from, head.request, response);
                }
            }
            Payload::Peer(message) => self.on_peer_message(from, head, message),
            Payload::Wait(message) => self.on_wait_message(from, head, message),
            Payload::WriteBatch(batch) => self.coordinator().on_batch(from, head, batch),
            Payload::Batched(message) => self.on_batched_message(from, head, message),
            // The server handles these, and gives none to a shard.
            Payload::Publish(_) | Payload::Activity(_) => {}
            Payload::Copy(message) => self.on_copy_message(from, head, message),
            Payload::Time(time) => self.core.observe(time.0),
            Payload::Relay(relay) => {
                let store = relay::pass_on(&mut self.core, from, head, relay);
                self.on_peer_frame(from, store);
            }
            Payload::Relayed(relayed) => {
                let (coordinator, store) = relay::as_direct(head, relayed);
                self.on_peer_frame(coordinator, store);
            }
        }
    }

    fn on_copy_message(&mut self, from: MemberNumber, head: Head, message: CopyMessage) {
        let core = &mut self.core;
        match message {
            CopyMessage::Offer(offer) => self.anti_entropy.on_offer(core, from, head, offer),
            CopyMessage::Wanted { offer, offset, bytes } => core.send_piece(
                from,
                head,
                offer,
                offset as usize..offset.saturating_add(bytes) as usize,
            ),
            CopyMessage::Piece(piece) => {
                if let Some(frame) = self.anti_entropy.on_piece(core, from, head, piece) {
                    match core.gate_of_frame(&frame) {
                        Some(token) => core.hold_frame(token, Event::Peer(from, frame)),
                        None => {
                            self.anti_entropy.downloads.is_counted = true;
                            self.on_peer_frame(from, frame);
                            self.anti_entropy.downloads.is_counted = false;
                        }
                    }
                }
                self.anti_entropy.pull_more(&mut self.core);
            }
            CopyMessage::Unwanted(offer) => core.offers.on_unwanted(from, offer),
            CopyMessage::Progress(parts) => self.gathers.on_progress(head.request, &parts),
        }
    }

    fn on_peer_message(&mut self, from: MemberNumber, head: Head, message: PeerMessage) {
        let core = &mut self.core;
        match message {
            PeerMessage::Store(store) => on_store(core, from, head, store),
            PeerMessage::KeepHint(hint) => self.hints.on_keep_hint(core, from, head, hint),
            PeerMessage::Stored => self.on_stored(from, head.request, None),
            PeerMessage::StoredBeside(uncovered) => {
                self.on_stored(from, head.request, Some(uncovered))
            }
            PeerMessage::Kept => {
                if let Some(put) = self.puts.waiting.take(head.request) {
                    self.puts.on_hint_kept(core, head.request, put, from);
                }
            }
            PeerMessage::Remember(it) => core.note_attempt(it.operation, head.token, || it.attempt),
            PeerMessage::Declined(Decline::OtherRing) => self.on_epoch_mismatch(from, head.request),
            PeerMessage::Declined(Decline::Unsettled) if head.request == ANNOUNCEMENT_ID => {
                Handovers::on_announcement(core, from, head.slot);
            }
            PeerMessage::Declined(Decline::Unsettled) => self.on_unsettled(from, head.request),
            PeerMessage::Declined(Decline::Damaged) => {
                self.anti_entropy.on_damaged(core, head.request, from);
                // A scrub repair needs to know that the other copy is corrupt, too. For any other
                // request the member just does not count.
                if !self.scrub.on_declined(core, head.request, from) {
                    self.on_peer_lost(from, head.request);
                }
            }
            PeerMessage::Declined(
                Decline::Overloaded | Decline::ReadOnly | Decline::Full | Decline::NotMine,
            ) => self.on_peer_lost(from, head.request),
            PeerMessage::Fetch(fetch) => self.fetch_backlog.on_fetch(core, from, head, fetch),
            PeerMessage::Fetched(fetched) => self.on_fetched(from, head.request, fetched),
            PeerMessage::Summary(summary) => {
                self.anti_entropy.on_summary(core, from, head, summary)
            }
            PeerMessage::SlotHashes(hashes) => {
                self.anti_entropy.on_slot_hashes(core, from, head, hashes)
            }
            PeerMessage::ClocksWanted(wanted) => {
                self.anti_entropy.on_clocks_wanted(core, &mut self.outgoing, from, head, wanted)
            }
            // Both the handoff of slots and anti-entropy ask for clocks.
            PeerMessage::Clocks(clocks) => match self.outgoing.on_clocks(core, from, head, &clocks)
            {
                None => self.anti_entropy.on_clocks(core, from, head, clocks),
                Some(covered) => {
                    if let Some(view) = core.view.clone() {
                        self.drop_old_copies(&view, covered);
                    }
                }
            },
            PeerMessage::ClosingWanted(wanted) => {
                self.anti_entropy.folding.on_fold_request(core, from, head, wanted)
            }
            PeerMessage::Closing(reports) => {
                self.anti_entropy.folding.on_fold_report(core, from, head, reports)
            }
            PeerMessage::Ask(ask) => self.anti_entropy.on_ask(core, from, head, ask),
            PeerMessage::Page(page) if is_stale_beside(core, head.slot, &page.clock) => {
                self.rebuild_stale_slot(head.slot);
            }
            PeerMessage::Page(page) => {
                core.check_own_dots(head.slot, &page.clock);
                self.anti_entropy.on_page(core, from, head, page);
                self.coordinator().on_clock_grown(head.slot);
            }
            PeerMessage::Inspect(inspect) => on_inspect(core, &self.hints, from, head, inspect),
            PeerMessage::Inspected(inspected) => {
                self.gathers.on_inspected(core, head.request, from, inspected)
            }
            PeerMessage::Count(count) => {
                on_count(core, &self.hints, &self.anti_entropy, from, head, count)
            }
            PeerMessage::Counted(counted) => {
                self.gathers.on_epoch(core, head.request, from, head.epoch);
                self.gathers.on_counted(core, head.request, from, head.slot.number(), counted)
            }
            PeerMessage::List(list) => on_list(core, &self.hints, from, head, &list),
            PeerMessage::Listed(listed) => {
                if let Some(draft) = self.lists.waiting.take(head.request) {
                    let part = (from, head.slot.number());
                    self.lists.on_listed(core, &self.hints, head.request, draft, part, listed);
                }
            }
        }
    }

    fn on_view(&mut self, view: View) {
        // Only the slow path can continue a request under another replica set.
        self.move_all_to_slow_path();
        self.core.replicas = ReplicaTable::of(&view);
        self.core.peers.on_view(&view, self.core.now.elapsed);
        self.core.attempts.on_ring(view.ring.epoch, self.core.now.elapsed);
        self.handovers.on_view(&self.core);
        self.update_retired_actors(&view);
        self.core.notifications.are_on = view.ring.policies.has_events();
        let before = self.core.view.replace(view.clone());
        self.core.check_for_rollback(&view, before.as_ref());
        self.core.start_recovery_if_needed();
        if before.is_none() {
            self.core.start_precaution(&view);
        }
        if before.as_ref().is_some_and(|before| before.memory_rollbacks < view.memory_rollbacks) {
            self.discard_recent_dots(&view);
        }
        self.core.update_recovery(&view);
        self.core.ask_for_new_epoch();
        self.update_transitions(&view);
        self.anti_entropy.on_view(&mut self.core, &self.outgoing);
        self.hints.redirect_to_replicas(&self.core, &view, before.as_ref());
        self.update_requests(&view, before.as_ref().unwrap_or(&view));
        self.update_waits(&view, before.as_ref());
        self.run_ready();
        let Some(before) = before else {
            self.core.resume_clock();
            self.look_for_actors_to_retire();
            return self.hints.deliver_all(&mut self.core);
        };
        if before.peers.keys().any(|member| !before.is_up(*member)) {
            self.core.last_outage = Some(self.core.now.elapsed);
        }
        Reconnect::on_view(&mut self.core, &view, &before);
        // A member that went down will not answer, so no request may wait for it any longer.
        let went_down = |number: &MemberNumber| before.is_up(*number) && !self.core.is_up(*number);
        let lost: Vec<MemberNumber> = before.peers.keys().copied().filter(went_down).collect();
        for member in lost {
            self.on_lane_lost(member);
        }
        self.hints.deliver_all(&mut self.core);
    }

    /// Lets reads, writes and commands in flight continue with the current replica sets. Other
    /// requests do not depend on replica sets.
    fn update_requests(&mut self, view: &View, before: &View) {
        let has_new_zone = view.zone_of(view.me) != before.zone_of(before.me);
        let has_new_set =
            |slot| view.ring.partition(slot).since != before.ring.partition(slot).since;
        for id in self.waiting() {
            let core = &mut self.core;
            if let Some(put) = self.puts.waiting.take(id) {
                self.puts.on_view(core, view, id, put, has_new_zone);
            } else if let Some(get) = self.gets.waiting.take(id) {
                self.gets.on_view(core, view, id, get);
            } else if let Some(group) = self.commands.groups.take(id) {
                match has_new_set(group.slot()) {
                    true => self.coordinator().on_group_view(id, group, view),
                    false => self.commands.groups.restore(id, group),
                }
            }
        }
    }

    /// A member has declined a request because it has another ring or replica set than this node.
    /// Gossip will soon bring the newer ring to the node that lacks it.
    fn on_epoch_mismatch(&mut self, from: MemberNumber, id: u64) {
        let core = &mut self.core;
        if let Some(put) = self.puts.waiting.take(id) {
            self.puts.on_epoch_mismatch(core, id, put, from);
        } else if let Some(get) = self.gets.waiting.take(id) {
            self.gets.on_epoch_mismatch(core, id, get, from);
        } else if let Some(draft) = self.lists.waiting.take(id) {
            self.lists.on_other_ring(core, &self.hints, id, draft, from);
        } else {
            self.on_peer_lost(from, id);
        }
    }

    /// A new replica has stored a write, but does not count for it before it has caught up. Or a
    /// replica leaves a routed request to the next one.
    fn on_unsettled(&mut self, from: MemberNumber, id: u64) {
        if let Some(put) = self.puts.waiting.take(id) {
            self.puts.on_unsettled(&mut self.core, id, put, from);
        } else if let Some(forward) = self.forwards.waiting.take(id) {
            self.forwards.on_declined(&mut self.core, id, forward, from);
        } else if let Some(forward) = self.forwarded_watches.waiting.take(id) {
            self.forwarded_watches.on_declined(&mut self.core, id, forward, from);
        } else {
            self.on_peer_lost(from, id);
        }
    }

    /// Adds to the client routes the routed writes in flight that have bypassed the router, because a
    /// handover must wait for them too.
    fn record_all_routes(&mut self) {
        self.move_all_to_slow_path();
        self.puts.record_routes(&mut self.core);
        self.batches.record_routes(&mut self.core);
    }

    /// Frames to a member may have been lost, so no request waits for that member any longer.
    fn on_lane_lost(&mut self, member: MemberNumber) {
        // Hints and hedged reads, which stand in for the member, exist only on the slow path.
        self.move_all_to_slow_path();
        self.drop_backlog_of(member);
        self.core.relays.forget(member);
        self.core.peers.on_lane_lost(member);
        self.handovers.on_lane_lost(&mut self.core, member);
        self.core.offers.on_lane_lost(member);
        self.anti_entropy.on_lane_lost(member);
        for id in self.waiting() {
            self.puts.on_relay_lost(&mut self.core, id, member);
            self.on_peer_lost(member, id);
        }
        self.on_waits_lane_lost(member);
    }

    /// Tells the request with this ID that the member will not answer it.
    pub(in crate::shard) fn on_peer_lost(&mut self, from: MemberNumber, id: u64) {
        self.handovers.on_acknowledged(id);
        let (core, hints) = (&mut self.core, &mut self.hints);
        if let Some(put) = self.puts.waiting.take(id) {
            self.puts.on_peer_lost(core, id, put, from);
        } else if let Some(get) = self.gets.waiting.take(id) {
            self.gets.on_peer_lost(core, id, get, from);
        } else if let Some(lookup) = self.puts.retry_lookups.take(id) {
            self.puts.on_lookup_peer_lost(core, hints, id, lookup, from);
        } else if let Some(forward) = self.forwards.waiting.take(id) {
            self.forwards.on_peer_lost(core, id, forward, from);
        } else if let Some(confirmation) = self.confirmations.waiting.take(id) {
            self.confirmations.on_peer_lost(core, id, confirmation, from);
        } else if let Some(batch) = self.batches.forwarded.take(id) {
            self.batches.on_peer_lost(core, id, batch, from);
        } else if let Some(gather) = self.gathers.waiting.take(id) {
            self.gathers.on_peer_lost(core, id, gather, from);
        } else if let Some(draft) = self.lists.waiting.take(id) {
            self.lists.on_peer_lost(core, hints, id, draft, from);
        } else if let Some(delivery) = self.hints.deliveries.take(id) {
            self.hints.on_peer_lost(core, id, delivery, from);
        } else if let Some(exchange) = self.anti_entropy.exchanges.take(id) {
            self.anti_entropy.exchange_lost(core, id, exchange, from);
        } else if let Some(request) = self.anti_entropy.downloads.requests.take(id) {
            self.anti_entropy.piece_lost(core, id, request, from);
        } else if let Some(repair) = self.scrub.repairs.take(id) {
            self.scrub.on_peer_lost(core, id, repair, from);
        } else if let Some(group) = self.commands.groups.take(id) {
            self.coordinator().on_group_peer_lost(id, group, from);
        } else if let Some(held) = self.commands.held_acks.take(id) {
            self.coordinator().on_held_peer_lost(id, held, from);
        }
    }

    /// Handles the timer of the request with this ID.
    fn on_timer(&mut self, id: u64) {
        let (core, hints) = (&mut self.core, &mut self.hints);
        if let Some(put) = self.puts.waiting.take(id) {
            self.puts.on_timer(core, id, put);
        } else if let Some(get) = self.gets.waiting.take(id) {
            self.gets.on_timer(core, id, get);
        } else if let Some(held) = self.gets.held.waiting.take(id) {
            self.gets.held.on_timer(core, id, held);
        } else if let Some(lookup) = self.puts.retry_lookups.take(id) {
            self.puts.on_lookup_timer(core, hints, id, lookup);
        } else if let Some(forward) = self.forwards.waiting.take(id) {
            self.forwards.on_timer(core, hints, id, forward);
        } else if let Some(confirmation) = self.confirmations.waiting.take(id) {
            self.confirmations.on_timer(core, id, confirmation);
        } else if let Some(batch) = self.batches.forwarded.take(id) {
            self.batches.on_timer(core, id, batch);
        } else if let Some(gather) = self.gathers.waiting.take(id) {
            self.gathers.on_timer(core, id, gather);
        } else if let Some(draft) = self.lists.waiting.take(id) {
            self.lists.on_timer(core, hints, id, draft);
        } else if let Some(delivery) = self.hints.deliveries.take(id) {
            self.hints.on_timer(core, id, delivery);
        } else if let Some(exchange) = self.anti_entropy.exchanges.take(id) {
            self.anti_entropy.on_exchange_timer(core, id, exchange);
        } else if let Some(request) = self.anti_entropy.downloads.requests.take(id) {
            self.anti_entropy.on_piece_timer(core, id, request);
        } else if let Some(repair) = self.scrub.repairs.take(id) {
            self.scrub.ask_next_replica(core, id, repair);
        } else if let Some(group) = self.commands.groups.take(id) {
            self.coordinator().on_group_timer(id, group);
        } else if let Some(held) = self.commands.held_acks.take(id) {
            self.coordinator().on_held_timer(id, held);
        } else if let Some(queued) = self.commands.queued_writes.take(id) {
            self.coordinator().on_queued_write_timer(id, queued);
        } else if core.gate.requests.has(id) {
            core.release_request(id);
        } else {
            scheduling_fault("a request with a timer is in none of the waiting lists");
            each_list!(self.remove(id));
        }
    }

    /// A replica has made a delta durable. `uncovered` names the values that an overwrite did not
    /// replace there.
    fn on_stored(&mut self, from: MemberNumber, id: u64, uncovered: Option<DotSet>) {
        let core = &mut self.core;
        if let Some(put) = self.puts.waiting.take(id) {
            self.puts.on_stored(core, id, put, from, uncovered);
        } else if let Some(delivery) = self.hints.deliveries.take(id) {
            self.hints.on_stored(core, id, delivery, from);
        }
    }

    fn on_fetched(&mut self, from: MemberNumber, id: u64, fetched: Fetched) {
        let core = &mut self.core;
        if let Some(get) = self.gets.waiting.take(id) {
            self.gets.on_fetched(core, id, get, from, fetched);
        } else if let Some(held) = self.gets.held.waiting.take(id) {
            self.gets.held.on_fetched(core, id, held, from, fetched);
        } else if let Some(lookup) = self.puts.retry_lookups.take(id) {
            self.puts.on_lookup_fetched(core, &mut self.hints, id, lookup, from, fetched);
        } else if let Some(repair) = self.scrub.repairs.take(id) {
            self.scrub.on_fetched(core, id, repair, from, fetched);
        }
    }

    fn on_tick(&mut self) {
        // The feed, which the timers below serve, tells which keys have a conflict.
        self.core.judge_documents();
        self.run_ready();
        while let Some((_, id)) =
            self.next_wake().filter(|(wake, _)| *wake <= self.core.now.elapsed)
        {
            self.on_timer(id);
            self.run_ready();
            let again = self
                .next_wake()
                .is_some_and(|(wake, next)| next == id && wake <= self.core.now.elapsed);
            if again {
                self.postpone(id);
            }
        }
        self.on_wait_timers();
        self.transactions.on_timers(&mut self.core);
        self.router.retry(&mut self.core, &mut self.forwards);
        for admitted in self.reconnect.take_due(self.core.now.elapsed) {
            self.dispatch(admitted);
        }
        self.retry_backlog();
        self.fetch_backlog.retry(&mut self.core);
        if self.handovers.may_begin_wait(&self.core) {
            self.record_all_routes();
        }
        if self.handovers.must_change(&self.core) {
            self.handovers.begin_change(&mut self.core);
        }
        self.handovers.tick(&mut self.core);
        self.hints.deliver_all(&mut self.core);
        self.run_ready();
        self.anti_entropy_tick();
        self.anti_entropy.trim_deletes(&mut self.core);
        self.core.repeat_offers();
        self.scrub.scan_next(&mut self.core);
        self.look_for_actors_to_retire();
        self.anti_entropy.pull_more(&mut self.core);
        self.coordinator().sweep();
        self.coordinator().sweep_marks();
        self.coordinator().sweep_history();
        let gets = &self.gets;
        let corrupt = self.compactor.step(&mut self.core, |victims| gets.needs_segments(victims));
        if let Some(hint) = corrupt {
            self.discard_hint(hint);
        }
        self.deadline_scan.step(&mut self.core);
        self.removals.step(&mut self.core, &mut self.confirmations);
        self.core.tend_index();
        self.run_ready();
        self.send_batched_replies();
    }

    /// Moves a timer that is still due after it was handled, which would keep the tick from ending.
    fn postpone(&mut self, id: u64) {
        scheduling_fault("a timer must end its request or be set to a later time");
        let later = self.core.now.elapsed + TIMER_POSTPONEMENT;
        each_list!(self.rearm(id, later));
    }

    /// The time of the earliest timer on the slow path, and the ID of its request.
    pub(in crate::shard) fn next_wake(&self) -> Option<(Duration, u64)> {
        each_list!(self.next()).into_iter().flatten().min()
    }

    /// How many requests are in flight on both paths, and how many bytes they hold.
    pub(in crate::shard) fn in_flight(&self) -> (usize, u64) {
        let (transactions, their_bytes) = self.transactions.load();
        let fast = self.puts.fast.len() + self.gets.fast.len() + self.forwards.fast.len();
        let requests = each_list!(self.len()).into_iter().sum::<usize>()
            + self.router.len()
            + self.reconnect.len()
            + self.backlog.len()
            + self.batches.len()
            + self.watches.awaiting_disk
            + transactions;
        let bytes = self.puts.fast.bytes()
            + self.gets.fast.bytes()
            + self.forwards.fast.bytes()
            + self.router.bytes()
            + self.reconnect.bytes()
            + self.backlog.bytes()
            + their_bytes;
        (fast + requests, bytes + each_list!(self.bytes()).into_iter().sum::<u64>())
    }

    /// The IDs of all requests that wait on the slow path, oldest first.
    fn waiting(&self) -> Vec<u64> {
        let mut ids = each_list!(self.ids(|_| true)).concat();
        ids.sort_unstable();
        ids
    }
}
