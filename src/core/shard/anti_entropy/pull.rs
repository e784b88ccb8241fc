//! Pulls the queued slots from peers, page by page, as fast as the limits of `flow_control` allow.
//!
//! What has begun goes first: pieces of offered frames, then further pages, then new slots. The size
//! of a page follows the window, so a slow link or disk gets small pages.
//!
//! Invariant: there is at most one exchange for each slot, apart from urgent ones. Not here: what a
//! page contains (`page`), and which replica is asked (`sources`).

use std::time::Duration;

use rand::RngExt;
use ringdove_protocol::causality::DotSet;
use ringdove_protocol::ring::{MemberNumber, Slot};
use ringdove_protocol::wire::{CopyLimit, PageLimits, PageRequest, PeerMessage, StuckCause};

use super::AntiEntropy;
use super::exchange::{Cursor, Exchange, Mode, Stage};
use super::queue::{Source, Urgency};
use super::sizes::set_bytes;
use crate::shard::core::Core;
use crate::shard::get::Gets;
use crate::shard::in_flight::continuations::AfterFsync;
use crate::shard::replies::Head;

/// A window is filled with about this many requests, so that sources, link and receiver work at once.
pub(super) const REQUESTS_PER_WINDOW: usize = 4;

/// The bounds on what one request asks for. Clients wait while a page is put together or applied.
const REQUEST_BYTES_MIN: u64 = 2 << 10;
pub(super) const REQUEST_BYTES_MAX: u64 = 256 << 10;

/// While hints arrive, one small page is requested in this many round trips.
const CRAWL_ROUND_TRIPS: u32 = 16;

/// No further slot is begun while this many wait for busy sources.
const BLOCKED_EXCHANGES_MAX: usize = 4;

/// So many large pages are fetched side by side: one from each of three replicas.
const PAGES_IN_PARALLEL: usize = 3;

/// What a page is charged besides its contents.
const PAGE_OVERHEAD: u64 = 256;

/// The pages of a slot are requested one after the other. So the last slots get pages of this many
/// windows from a distant peer, which keeps the link busy most of the time.
const WINDOWS_PER_DISTANT_PAGE: u64 = 32;

/// Sources should have to keep large pages for this shard up to its memory for copies divided by this.
const OFFERED_DIVISOR: u64 = 8;

/// How soon a download that waits for memory looks again. Other shards free it without an event.
const MEMORY_RETRY: Duration = Duration::from_millis(10);

/// Only the first request of an exchange carries a clock that is larger than this.
const REPEATED_CLOCK_BYTES_MAX: u64 = 2 << 10;

/// The most pulls at a time that requests wait for, and the size of their pages.
const URGENT_PULLS_MAX: usize = 64;
pub(super) const URGENT_LIMITS: PageLimits =
    PageLimits { page_bytes: 128 << 10, frame_bytes: 256 << 10 };

impl AntiEntropy {
    /// Empties a slot, which must then catch up as if it had never been here.
    pub(in crate::shard) fn reset_slot(&mut self, core: &mut Core, gets: &mut Gets, slot: Slot) {
        self.forget_slot(core, gets, slot);
        // This may be the only copy of some dots, and then the actor ID must be retired.
        core.counters.note_discarded(slot);
        core.restart_recovery(slot);
        core.metrics.slots_started_over += 1;
    }

    /// Drops all data and state of a slot, except the counters of this shard's actor, whose dots
    /// other nodes know.
    pub(in crate::shard) fn forget_slot(&mut self, core: &mut Core, gets: &mut Gets, slot: Slot) {
        // Pages and read answers in flight omit values that the old copy had.
        self.end_exchanges(core, |other| other == slot);
        gets.abort_reads(core, slot);
        core.store.stage_slot_reset(slot);
        core.staged_in(slot);
        core.entry_counts.forget(slot);
        core.orders.forget(slot);
        core.slot_emptied(slot);
        // The counter stays, but the empty clock no longer has the dots that it counted.
        core.counters.mark_possible_gap(slot);
        self.forget_peer_clocks(slot);
        self.folding.forget(slot);
        self.catch_up.forget(slot);
    }

    /// Ends the exchanges of some slots, so that their pages in flight are ignored.
    pub(in crate::shard) fn end_exchanges(
        &mut self,
        core: &mut Core,
        about: impl Fn(Slot) -> bool,
    ) {
        self.stages.forget_interrupted(&about);
        for id in self.exchanges.ids(|exchange| about(exchange.slot)) {
            if let Some(mut exchange) = self.exchanges.take(id) {
                // Another pull would begin at once, with the clock that is about to be dropped.
                exchange.follow_up = None;
                self.end_exchange(core, id, &exchange, None);
            }
        }
    }

    /// Queues a slot to be pulled from a peer, unless it is queued or being pulled already.
    pub(in crate::shard) fn pull_from(&mut self, slot: Slot, peer: MemberNumber) {
        if !self.stages.is_active(slot) {
            self.queue.push(slot, Source::Preferred(peer));
        }
    }

    /// Adds a page to the moving average of page sizes.
    pub(super) fn note_page_size(&mut self, bytes: u64) {
        self.average_page_bytes =
            Some(self.average_page_bytes.map_or(bytes, |average| (average * 7 + bytes) / 8));
    }

    /// Sends as many requests as the limits allow.
    pub(in crate::shard) fn pull_more(&mut self, core: &mut Core) {
        self.held_until = None;
        loop {
            while let Some(bytes) = self.exempt_piece(core) {
                self.request_piece(core, 0, bytes);
            }
            let active = self.stages.active_count();
            let ready = self.stages.ready().len();
            let may_begin = !self.queue.is_empty()
                && active < core.config.asks_max
                && active as u64 * self.average_page_bytes.unwrap_or(0)
                    <= core.config.copy_bytes_max / OFFERED_DIVISOR;
            let has_work = may_begin || ready > 0 || self.downloads.has_unrequested();
            if !has_work || !self.may_request(core) {
                return;
            }
            self.held_until =
                self.downloads.lacks_memory(core).then_some(core.now.elapsed + MEMORY_RETRY);
            if let Some(turn) = self.downloads.next_turn(core) {
                // Otherwise one large value would leave the other sources idle.
                let are_few = active < ready + PAGES_IN_PARALLEL && !self.yields_to_hints(core);
                if !(are_few && self.start_page(core, may_begin)) {
                    self.request_piece(core, turn.place, piece_bytes(core, turn.source));
                }
            } else if self.yields_to_hints(core) && core.copying.window.requests() > 0 {
                return;
            } else if let Some(until) = self.crawls_until(core) {
                self.held_until = Some(until);
                return;
            } else if !self.start_page(core, may_begin) {
                return;
            }
        }
    }

    /// Requests the next page of an exchange, or else begins one. Returns `false` if neither is possible.
    fn start_page(&mut self, core: &mut Core, may_begin: bool) -> bool {
        if let Some((id, exchange)) = self.next_ready(core) {
            self.request_page(core, id, exchange);
        } else if may_begin && self.stages.ready().len() < BLOCKED_EXCHANGES_MAX {
            self.begin_exchange(core);
        } else {
            return false;
        }
        true
    }

    /// Takes the first waiting exchange whose source can be asked for more. A slow source must not hold
    /// up the others.
    fn next_ready(&mut self, core: &Core) -> Option<(u64, Exchange)> {
        for place in 0..self.stages.ready().len() {
            let id = self.stages.ready()[place];
            let Some(mut exchange) = self.exchanges.take_known(id) else { continue };
            self.change_source(core, &mut exchange);
            if core.copying.window.has_room_for(exchange.peer) {
                self.stages.set(exchange.slot, Stage::Requested);
                return Some((id, exchange));
            }
            self.exchanges.restore(id, exchange);
        }
        None
    }

    /// Whether a further request may be sent now. If only time stands in the way, a timer is set.
    fn may_request(&mut self, core: &mut Core) -> bool {
        let now = core.now.elapsed;
        let pause = core.copy_pauses_until();
        let flow = &mut core.copying;
        flow.window.is_beside_clients = flow.duty_cycle.has_clients;
        let limit = if flow.rate.free_at > now {
            self.held_until = Some(flow.rate.free_at);
            CopyLimit::Setting
        } else if let Some(until) = core.pacer.holds_copy_until(now) {
            self.held_until = Some(until);
            CopyLimit::Clients
        } else if flow.disk.is_full() || core.store.is_near_headroom() && flow.window.requests() > 0
        {
            CopyLimit::Disk
        } else if pause.is_some() && flow.window.has_room() {
            // This is no limit to report: on a slow link the pauses cost nothing.
            self.held_until = pause;
            return false;
        } else {
            return flow.window.has_room();
        };
        flow.meter.on_limit(limit, self.held_until.unwrap_or(now));
        false
    }

    /// Whether hints are probably bringing the same writes, so that pulls go on only at a crawl.
    fn yields_to_hints(&self, core: &Core) -> bool {
        let next = self.queue.first().or_else(|| self.stages.active(..).next());
        core.copying.receives_hints(core.now.elapsed)
            && next.is_some_and(|slot| {
                self.queue.urgency(slot) == Urgency::Repair && !core.is_recovering_slot(slot)
            })
    }

    /// Until when pulls leave the link to hints, if they do.
    fn crawls_until(&self, core: &Core) -> Option<Duration> {
        let until = self
            .yields_to_hints(core)
            .then(|| core.copying.window.after_round_trips(CRAWL_ROUND_TRIPS))?;
        (until > core.now.elapsed)
            .then(|| until.min(core.now.elapsed + core.config.transition_interval))
    }

    /// Takes the next slot from the queue. If it cannot be pulled now, a later round finds it again.
    fn begin_exchange(&mut self, core: &mut Core) {
        let Some((slot, source)) = self.queue.pop() else { return };
        if core.is_copy_paused(slot) || !core.is_up(source.peer()) || !core.can_accept_pages() {
            return;
        }
        core.copying.window.gives_way = self.queue.gives_way(slot);
        let earlier = self.stages.take(slot);
        let id = core.ids.draw();
        self.stages.set(slot, Stage::Ready(id));
        let mut exchange = self.exchange_for(core, slot, source);
        if let Some(Stage::Interrupted(cursor)) = earlier
            && cursor.began.as_ref().is_some_and(|began| !began.is_within(core.store.clock(slot)))
        {
            exchange.cursor = *cursor;
        }
        self.exchanges.insert(id, core.now.elapsed + core.config.ask_timeout, 0, exchange);
    }

    /// Finds the exchanges that a restart has interrupted, by the range contexts of their pages.
    pub(super) fn recall_interrupted(&mut self, core: &Core) {
        for slot in core.store.slots() {
            let mut ranges = core.store.range_contexts(slot);
            let Some(first) = ranges.next().filter(|it| it.after.is_none()) else { continue };
            let last = ranges.fold(&first.last, |last, next| {
                let goes_on =
                    next.after.as_ref() == Some(last) && first.context.is_within(&next.context);
                if goes_on { &next.last } else { last }
            });
            let cursor = Cursor {
                after: Some(last.1.clone()),
                began: Some(first.context.clone()),
                small_clock: Some(core.store.clock(slot).bases()),
                had: None,
            };
            self.stages.set(slot, Stage::Interrupted(Box::new(cursor)));
        }
    }

    /// Pulls a slot for a request that waits for it: at once, beside any other exchange, and
    /// whatever the pace of copying is.
    pub(in crate::shard) fn pull_now(&mut self, core: &mut Core, slot: Slot, peer: MemberNumber) {
        let is_same = |it: &Exchange| it.is_urgent() && it.slot == slot && it.peer == peer;
        let urgent = self.exchanges.len() - self.stages.active_count();
        if urgent < URGENT_PULLS_MAX && core.can_accept_pages() && !self.exchanges.any(is_same) {
            let id = core.ids.draw();
            let exchange = Exchange::new(slot, peer, core.rng.random(), Mode::Urgent);
            self.exchanges.begin(id, core.now.elapsed, 0);
            self.request_page(core, id, exchange);
            // A lost message must not cost the request all of its time.
            self.exchanges
                .rearm(id, core.now.elapsed + core.config.ask_timeout / core.config.hedge_divisor);
        }
    }

    /// The source of a pull that has brought only some of its pages, and the clock with which it will
    /// end. Until then the slot may have a part of a batch.
    pub(in crate::shard) fn unfinished_pull(&self, slot: Slot) -> Option<(MemberNumber, DotSet)> {
        let is_unfinished = |it: &Exchange| it.slot == slot && it.cursor.began.is_some();
        let exchange = self.exchanges.get(*self.exchanges.ids(is_unfinished).first()?)?;
        Some((exchange.peer, exchange.cursor.began.clone()?))
    }

    /// Requests the next page of an exchange as soon as the limits allow.
    pub(super) fn continue_exchange(&mut self, core: &mut Core, id: u64, exchange: Exchange) {
        if exchange.is_urgent() {
            return self.request_page(core, id, exchange);
        }
        if core.is_copy_paused(exchange.slot) {
            return self.interrupt(core, id, exchange);
        }
        self.exchanges.rearm(id, core.now.elapsed + core.config.ask_timeout);
        self.stages.set(exchange.slot, Stage::Ready(id));
        self.exchanges.restore(id, exchange);
        self.pull_more(core);
    }

    fn request_page(&mut self, core: &mut Core, id: u64, mut exchange: Exchange) {
        // With the current clock a page omits the writes that have arrived meanwhile. But the earlier
        // pages of a large slot fill it with gaps, which say nothing about the keys that remain.
        let own = core.store.clock(exchange.slot);
        let is_small = set_bytes(own) <= REPEATED_CLOCK_BYTES_MAX;
        let clock =
            exchange.cursor.small_clock.as_ref().filter(|_| !is_small).unwrap_or(own).clone();
        if is_small || exchange.cursor.small_clock.is_none() {
            // A few thousand gaps are cheaper to repeat than the values between them.
            let is_bearable = set_bytes(own) <= 64 * REPEATED_CLOCK_BYTES_MAX;
            exchange.cursor.small_clock = Some(if is_bearable { own.clone() } else { own.bases() });
        }
        let limits = if exchange.is_urgent() {
            URGENT_LIMITS
        } else {
            self.charge_page(core, id, exchange.peer)
        };
        let ask = PageRequest {
            nonce: exchange.nonce,
            clock,
            after: exchange.cursor.after.clone(),
            began: exchange.cursor.began.clone(),
        };
        core.metrics.asks += 1;
        core.send(
            exchange.peer,
            Head { token: limits.token(), ..Head::slot(exchange.slot, id) },
            PeerMessage::Ask(ask),
        );
        self.exchanges.rearm(id, core.now.elapsed + core.config.ask_timeout);
        self.exchanges.restore(id, exchange);
    }

    /// Chooses the size of a page, and takes what it will probably need from the window.
    fn charge_page(&self, core: &mut Core, id: u64, peer: MemberNumber) -> PageLimits {
        let slots = self.slots_to_pull();
        let is_crawling = self.yields_to_hints(core);
        let share = if is_crawling { REQUEST_BYTES_MIN } else { request_bytes(core, peer, slots) };
        // After a short outage most slots lack little, so many are requested at once. They must not
        // flood the link if that suddenly changes.
        let expected = self.average_page_bytes.unwrap_or(share);
        let bytes = share.min(REQUEST_BYTES_MIN + 4 * expected);
        let charge = PAGE_OVERHEAD + expected.min(bytes);
        core.copying.window.on_sent(core.now.elapsed, id, peer, charge);
        // On a fast link the round trips are no brake, so the crawl gets as small a share of the rate.
        let weight = if is_crawling { CRAWL_ROUND_TRIPS } else { 1 };
        core.charge_copy_rate(charge as i64 * i64::from(weight));
        let window = &core.copying.window;
        let is_distant = slots < REQUESTS_PER_WINDOW && window.is_distant(peer) && !is_crawling;
        // A source sends nothing while it reads a page, and must not be taken for silent.
        let readable = self.source_read_rate.unwrap_or(REQUEST_BYTES_MAX / 4).max(bytes);
        let page_bytes = if is_distant {
            readable.min(WINDOWS_PER_DISTANT_PAGE * window.size_for(peer))
        } else {
            bytes
        };
        PageLimits { page_bytes: page_bytes as u32, frame_bytes: 2 * bytes as u32 }
    }

    /// Ends an exchange. With a cursor, the slot's next exchange goes on from there.
    pub(super) fn end_exchange(
        &mut self,
        core: &mut Core,
        id: u64,
        exchange: &Exchange,
        resume_at: Option<Cursor>,
    ) {
        let slot = exchange.slot;
        self.exchanges.remove(id);
        if exchange.is_urgent() {
            return;
        }
        let refund = core.copying.window.cancel(id).unwrap_or(0);
        core.charge_copy_rate(-(refund as i64));
        match resume_at {
            Some(cursor) => self.stages.set(slot, Stage::Interrupted(Box::new(cursor))),
            None => _ = self.stages.take(slot),
        }
        let is_taken = core.view.as_ref().is_some_and(|view| view.takes(slot));
        if let Some(follow_up) = exchange.follow_up.filter(|_| is_taken) {
            self.queue.push(slot, Source::Required(follow_up.peer()));
        }
        self.pull_more(core);
        if !self.is_pulling() && std::mem::take(&mut self.has_slowed_rounds) {
            self.schedule_soon(core);
        }
    }

    /// Ends an exchange so that the slot's next one goes on where it has stopped.
    fn interrupt(&mut self, core: &mut Core, id: u64, mut exchange: Exchange) {
        let cursor = std::mem::take(&mut exchange.cursor);
        self.end_exchange(core, id, &exchange, cursor.after.is_some().then_some(cursor));
    }

    /// Interrupts an exchange if its peer is the member that will not answer.
    pub(in crate::shard) fn exchange_lost(
        &mut self,
        core: &mut Core,
        id: u64,
        mut exchange: Exchange,
        from: MemberNumber,
    ) {
        if exchange.peer != from {
            return self.exchanges.restore(id, exchange);
        }
        note_failure(core, StuckCause::Broken(from));
        if exchange.return_to_first_source() {
            core.copying.window.cancel(id);
            return self.continue_exchange(core, id, exchange);
        }
        self.interrupt(core, id, exchange);
    }

    /// Notes why a source has declined, if the request with this ID was for a page.
    pub(in crate::shard) fn on_damaged(&self, core: &mut Core, id: u64, from: MemberNumber) {
        if self.exchanges.has(id) {
            note_failure(core, StuckCause::Unreadable(from));
        }
    }

    pub(in crate::shard) fn on_exchange_timer(
        &mut self,
        core: &mut Core,
        id: u64,
        exchange: Exchange,
    ) {
        let waits_here = self.stages.ready().contains(&id) || self.downloads.has_page_of(id);
        let later = if waits_here {
            Some(core.now.elapsed + core.config.ask_timeout)
        } else {
            later_deadline(core, id)
        };
        if let Some(deadline) = later {
            self.exchanges.rearm(id, deadline);
            return self.exchanges.restore(id, exchange);
        }
        let peer = exchange.peer;
        core.copying.window.on_timeout(id);
        note_failure(core, StuckCause::Silent(peer));
        self.exchange_lost(core, id, exchange, peer);
    }

    /// Handles the fsync that [`note_staged`] has requested.
    pub(in crate::shard) fn on_copies_durable(&mut self, core: &mut Core) {
        core.copying.disk.on_fsync(core.now.elapsed);
        note_staged(core, 0);
        self.pull_more(core);
    }
}

/// How many bytes a request may ask for, if at most this many can be in flight.
fn request_bytes(core: &Core, peer: MemberNumber, requests: usize) -> u64 {
    let window = &core.copying.window;
    let part = |bytes: u64, parts: usize| bytes / parts.clamp(1, REQUESTS_PER_WINDOW) as u64;
    let of_window = part(window.size().min(core.copy_rate().unwrap_or(u64::MAX)), requests);
    // A few requests are spread over several sources, and each must still fill its path.
    let of_path = part(window.size_for(peer), requests / REQUESTS_PER_WINDOW);
    of_window.min(of_path).clamp(REQUEST_BYTES_MIN, REQUEST_BYTES_MAX)
}

pub(super) fn piece_bytes(core: &Core, peer: MemberNumber) -> u32 {
    request_bytes(core, peer, usize::MAX) as u32
}

/// Corrects the charge of a request by the bytes that it has brought.
pub(super) fn on_answer(core: &mut Core, id: u64, bytes: u64) {
    if let Some((source, age)) = core.copying.window.age(core.now.elapsed, id) {
        core.copying.meter.on_answer(source, age);
    }
    if let Some(charged) = core.copying.window.on_answer(core.now, id, Some(PAGE_OVERHEAD + bytes))
    {
        core.charge_copy_rate(bytes as i64 - charged as i64);
    }
}

/// The new deadline of a request whose timer has fired, if its peer is only slow.
pub(super) fn later_deadline(core: &Core, id: u64) -> Option<Duration> {
    core.copying
        .window
        .deadline(id, core.config.ask_timeout, core.config.slow_peer_factor)
        .filter(|at| *at > core.now.elapsed)
}

pub(super) fn note_failure(core: &mut Core, cause: StuckCause) {
    core.copying.meter.failure = core.copying.meter.failure.max(Some(cause));
}

/// Notes copied bytes that are in the log, and requests an fsync when there are enough.
pub(super) fn note_staged(core: &mut Core, bytes: u64) {
    if core.store.is_near_headroom() {
        core.copying.disk.keep_small();
    }
    if core.copying.disk.add(core.now.elapsed, bytes) {
        core.when_synced(AfterFsync::Copied);
    }
}
