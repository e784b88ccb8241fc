//! Pulls the queued slots from peers: a few at a time, each page by page, as fast as pacing allows.
//!
//! Invariant: there is at most one exchange for each slot. Not here: what a page contains (`page`).

use rand::RngExt;

use super::AntiEntropy;
use super::page::Exchange;
use crate::ring::{MemberNumber, Slot};
use crate::shard::core::Core;
use crate::shard::get::Gets;
use crate::shard::replies::Head;
use crate::wire::{PageRequest, PeerMessage};

/// The most slots with small pages that are pulled in the place of one slot with full pages.
const MAX_CONCURRENCY_FACTOR: u64 = 16;
/// The limit on that factor while the driver is busy. Pages arrive together, and requests wait
/// until all of them are applied.
const BUSY_CONCURRENCY_FACTOR: usize = 4;
/// The most pulls at a time that requests wait for.
const URGENT_PULLS_MAX: usize = 64;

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
    }

    /// Ends the exchanges of some slots, so that their pages in flight are ignored.
    pub(in crate::shard) fn end_exchanges(
        &mut self,
        core: &mut Core,
        about: impl Fn(Slot) -> bool,
    ) {
        for id in self.exchanges.ids(|exchange| about(exchange.slot)) {
            if let Some(exchange) = self.exchanges.take(id) {
                // Another pull would begin at once, with the clock that is about to be dropped.
                self.detours.cancel(exchange.slot);
                self.end_exchange(core, id, &exchange);
            }
        }
    }

    /// Queues a slot to be pulled from a peer, unless it is queued or being pulled already.
    pub(in crate::shard) fn pull_from(&mut self, slot: Slot, peer: MemberNumber) {
        if !self.in_flight.contains(&slot) {
            self.queue.push(slot, peer);
        }
    }

    /// How many slots are pulled at a time: `full` if pages are full, and more if they are small.
    /// After a short outage nearly all slots lack a few writes, and each would otherwise wait for
    /// the round trips of those before it.
    fn concurrency(&self, full: usize, page_bytes: u64) -> usize {
        let little = page_bytes / self.average_page_bytes.unwrap_or(page_bytes).max(1);
        full * little.clamp(1, MAX_CONCURRENCY_FACTOR) as usize
    }

    /// Adds a page to the moving average of page sizes.
    pub(super) fn note_page_size(&mut self, bytes: u64) {
        self.average_page_bytes =
            Some(self.average_page_bytes.map_or(bytes, |average| (average * 7 + bytes) / 8));
    }

    /// Begins exchanges for queued slots, as far as the limits on concurrency and pace allow.
    pub(in crate::shard) fn pull_more(&mut self, core: &mut Core) {
        let mut at_once = self.concurrency(core.config.asks_max, core.config.page_bytes);
        if core.load_shedder.is_busy() {
            at_once = at_once.min(core.config.asks_max * BUSY_CONCURRENCY_FACTOR);
        }
        self.bursts.refill(core.now.elapsed);
        while self.in_flight.len() < at_once
            && let Some(next) = self.queue.first()
        {
            // A round after the pause finds the slot again.
            if core.is_copy_paused(next) {
                self.queue.pop();
                self.detours.cancel(next);
                continue;
            }
            // Pages are charged when they arrive, so those in flight are estimated.
            let bytes_in_flight =
                self.in_flight.len() as u64 * self.average_page_bytes.unwrap_or(0);
            if !core.pacer.may_pull(core.now.elapsed, bytes_in_flight) {
                return;
            }
            let page = self.average_page_bytes.unwrap_or(core.config.page_bytes);
            // Bursts only protect clients. A node with few requests pulls without them.
            if self.is_under_load() && !self.bursts.try_take(page, core.is_incoming(next)) {
                return;
            }
            let Some((slot, peer)) = self.queue.pop() else { return };
            let up = core.view.as_ref().is_some_and(|view| view.is_up(peer));
            // The slot leaves the queue. A later round finds the difference again.
            if !up || !core.can_accept_pages() {
                continue;
            }
            self.in_flight.insert(slot);
            let peer = self.detours.source(core, slot, peer, self.healing.is_active());
            // Random, so that a page for an earlier process cannot match this exchange.
            let nonce = core.rng.random();
            let exchange = Exchange {
                peer,
                slot,
                nonce,
                after: None,
                began: None,
                epoch: None,
                had: None,
                is_urgent: false,
            };
            let id = core.ids.draw();
            let wake = core.now.elapsed + core.config.ask_timeout;
            request_page(core, id, &exchange);
            self.exchanges.insert(id, wake, 0, exchange);
        }
    }

    /// Pulls a slot for a request that waits for it: at once, beside any other exchange, and
    /// whatever the pace of copying is.
    pub(in crate::shard) fn pull_now(&mut self, core: &mut Core, slot: Slot, peer: MemberNumber) {
        if self.urgent.len() < URGENT_PULLS_MAX
            && core.can_accept_pages()
            && self.urgent.insert((slot, peer))
        {
            let (id, nonce) = (core.ids.draw(), core.rng.random());
            let exchange = Exchange {
                peer,
                slot,
                nonce,
                after: None,
                began: None,
                epoch: None,
                had: None,
                is_urgent: true,
            };
            request_page(core, id, &exchange);
            // A lost message must not cost the request all of its time.
            self.exchanges.insert(
                id,
                core.now.elapsed + core.config.ask_timeout / core.config.hedge_divisor,
                0,
                exchange,
            );
        }
    }

    /// Requests the next page of an exchange, and restarts its timeout.
    pub(in crate::shard) fn request_next_page(
        &mut self,
        core: &mut Core,
        id: u64,
        exchange: Exchange,
    ) {
        request_page(core, id, &exchange);
        self.exchanges.rearm(id, core.now.elapsed + core.config.ask_timeout);
        self.exchanges.restore(id, exchange);
    }

    /// Ends an exchange that is complete, or that is given up until another round.
    pub(in crate::shard) fn end_exchange(&mut self, core: &mut Core, id: u64, exchange: &Exchange) {
        self.exchanges.remove(id);
        if exchange.is_urgent {
            self.urgent.remove(&(exchange.slot, exchange.peer));
            return;
        }
        self.in_flight.remove(&exchange.slot);
        let is_taken = core.view.as_ref().is_some_and(|view| view.takes(exchange.slot));
        if let Some(peer) = self.detours.next_source(exchange.slot).filter(|_| is_taken) {
            self.pull_from(exchange.slot, peer);
        }
        self.pull_more(core);
    }

    /// Ends an exchange if its peer is the member whose connection broke.
    pub(in crate::shard) fn exchange_lost(
        &mut self,
        core: &mut Core,
        id: u64,
        exchange: Exchange,
        from: MemberNumber,
    ) {
        if exchange.peer == from {
            self.end_exchange(core, id, &exchange);
        } else {
            self.exchanges.restore(id, exchange);
        }
    }
}

pub(super) fn request_page(core: &mut Core, id: u64, exchange: &Exchange) {
    let ask = PageRequest {
        nonce: exchange.nonce,
        // The current clock is sent each time, so that the page omits writes that arrived
        // meanwhile.
        clock: core.store.clock(exchange.slot).clone(),
        after: exchange.after.clone(),
        began: exchange.began.clone(),
    };
    core.metrics.asks += 1;
    core.send(exchange.peer, Head::slot(exchange.slot, id), PeerMessage::Ask(ask));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_that_bring_little_are_copied_side_by_side() {
        let mut anti_entropy = AntiEntropy::default();
        let mut at_once = |page| {
            (0..99).for_each(|_| anti_entropy.note_page_size(page));
            anti_entropy.concurrency(8, 1 << 20)
        };
        assert_eq!([2 << 20, 300, 1 << 18].map(&mut at_once), [8, 128, 32]);
        assert_eq!(AntiEntropy::default().concurrency(8, 1 << 20), 8, "nothing is known yet");
    }
}
