//! Large frames that wait for their receivers to fetch them in pieces.
//!
//! A value of 8 MiB would hold a slow lane for half a minute, and every request behind it. So
//! background work only *offers* a large frame, and the receiver's window decides when it moves.
//!
//! Invariant: an offer ends with its last piece, when it is unwanted, or when its lane is lost. It is
//! repeated until then. Not here: the receiver (`anti_entropy::downloads`).

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use ringdove_protocol::ring::{Epoch, MemberNumber, Slot};
use ringdove_protocol::wire::{
    self, AntiEntropyPage, CopyMessage, Frame, Offer, OfferContent, PeerMessage, Store,
};

use super::Core;
use crate::shard::in_flight::reply_to::Head;
use crate::shard::memory::Reservation;

#[derive(Debug)]
struct Offered {
    to: MemberNumber,
    head: Head,
    offer: Offer,
    frame: Bytes,
    memory: Reservation,
    /// For a page, how many actors were retired when it was put together.
    retired: Option<u32>,
    epoch: Epoch,
}

impl Offered {
    fn is_delta(&self) -> bool {
        matches!(self.offer.content, OfferContent::Delta(_))
    }
}

/// The offers of one shard, by their IDs.
#[derive(Debug, Default)]
pub(in crate::shard) struct Offers {
    open: BTreeMap<u64, Offered>,
    next_repetition: Duration,
}

impl Offers {
    pub(in crate::shard) fn next_deadline(&self) -> Option<Duration> {
        (!self.open.is_empty()).then_some(self.next_repetition)
    }

    /// Whether the frame with this request ID has yet to be fetched.
    pub(in crate::shard) fn has_request(&self, request: u64) -> bool {
        self.open.values().any(|it| it.head.request == request)
    }

    /// The encoded frame of an open offer.
    #[cfg(test)]
    pub(in crate::shard) fn frame(&self, offer: u64) -> Option<Bytes> {
        self.open.get(&offer).map(|it| it.frame.clone())
    }

    /// Whether a member has yet to fetch a delta of this slot.
    pub(in crate::shard) fn has_delta(&self, to: MemberNumber, slot: Slot) -> bool {
        self.open.values().any(|it| it.to == to && it.head.slot == slot && it.is_delta())
    }

    /// How many deltas a member has yet to fetch.
    pub(in crate::shard) fn deltas_for(&self, to: MemberNumber) -> usize {
        self.open.values().filter(|it| it.to == to && it.is_delta()).count()
    }

    /// The memory of the offered frames.
    pub(in crate::shard) fn memory(&self) -> u64 {
        self.open.values().map(|it| it.memory.bytes()).sum()
    }

    pub(in crate::shard) fn on_unwanted(&mut self, by: MemberNumber, offer: u64) {
        if self.open.get(&offer).is_some_and(|it| it.to == by) {
            self.open.remove(&offer);
        }
    }

    pub(in crate::shard) fn on_lane_lost(&mut self, member: MemberNumber) {
        self.open.retain(|_, it| it.to != member);
    }
}

impl Core {
    /// Whether a page that was put together under an earlier ring may name the current one. A new
    /// replica must not count it as pulled after a fence, nor apply it after a fold.
    pub(in crate::shard) fn is_page_current(&self, slot: Slot, epoch: Epoch, retired: u32) -> bool {
        self.view.as_ref().is_some_and(|view| view.ring.partition(slot).since <= epoch)
            && self.store.retired().count() == retired
    }

    /// Whether a delta with values of this size is offered instead of being sent.
    pub(in crate::shard) fn offers_delta(&self, bytes: u64) -> bool {
        bytes > self.config.offer_bytes_min
    }

    /// Sends a delta that no request waits for, or offers it if it is large. Returns whether it is.
    pub(in crate::shard) fn send_in_background(
        &mut self,
        to: MemberNumber,
        head: Head,
        store: Store,
    ) -> bool {
        if !self.offers_delta(
            store.delta.values.iter().map(|(_, value)| value.bytes.len() as u64).sum(),
        ) {
            self.send(to, head, PeerMessage::Store(store));
            return false;
        }
        let dots = store
            .delta
            .dots()
            .chain(store.delta.emptied())
            .map(|dot| (dot.actor.bits(), dot.counter))
            .collect();
        self.offer(to, head, PeerMessage::Store(store), OfferContent::Delta(dots));
        true
    }

    pub(in crate::shard) fn offer_page(
        &mut self,
        to: MemberNumber,
        head: Head,
        page: AntiEntropyPage,
    ) {
        self.offer(to, head, PeerMessage::Page(page), OfferContent::Page);
    }

    /// Answers a round of anti-entropy with the fingerprints or clocks of this many slots.
    pub(in crate::shard) fn send_comparison(
        &mut self,
        to: MemberNumber,
        head: Head,
        slots: usize,
        message: PeerMessage,
    ) {
        // The answers for all classes of slots leave at about the same time.
        let all_slots = slots as u64 * u64::from(self.classes_with(to));
        if all_slots > self.config.offer_slots_min {
            self.offer(to, head, message, OfferContent::Comparison);
        } else {
            self.send(to, head, message);
        }
    }

    fn offer(&mut self, to: MemberNumber, head: Head, message: PeerMessage, content: OfferContent) {
        // The lane may have been lost during the read, and nothing would end the offer then.
        if !self.is_up(to) {
            return;
        }
        let epoch = self.epoch();
        let mut frame = Vec::new();
        if let Err(error) = wire::encode(
            &Frame { slot: head.slot, epoch, request: head.request, token: head.token, message },
            &mut frame,
        ) {
            return log::error!("a frame for member {to} is lost: {error}");
        }
        if self.offers.open.is_empty() {
            self.offers.next_repetition = self.now.elapsed + self.config.ask_timeout;
        }
        let retired = (content == OfferContent::Page).then(|| self.store.retired().count());
        let offer = Offer { id: self.ids.draw(), bytes: frame.len() as u32, content };
        self.send(to, head, CopyMessage::Offer(offer.clone()));
        frame.shrink_to_fit();
        let memory = self.copy_budgets.sent.charge(frame.len() as u64);
        let frame = frame.into();
        self.offers
            .open
            .insert(offer.id, Offered { to, head, offer, frame, memory, retired, epoch });
    }

    /// Answers a member's request for these bytes of an offered frame.
    pub(in crate::shard) fn send_piece(
        &mut self,
        to: MemberNumber,
        head: Head,
        offer: u64,
        part: std::ops::Range<usize>,
    ) {
        let stands = |it: &&Offered| {
            it.to == to
                && part.end <= it.frame.len()
                && it
                    .retired
                    .is_none_or(|retired| self.is_page_current(it.head.slot, it.epoch, retired))
        };
        let frame = self.offers.open.get(&offer).filter(stands).map(|it| it.frame.clone());
        if frame.as_ref().is_none_or(|frame| part.end == frame.len()) {
            self.offers.on_unwanted(to, offer);
        }
        self.send(
            to,
            head,
            CopyMessage::Piece(frame.map(|frame| frame.slice(part)).unwrap_or_default()),
        );
    }

    /// Repeats the offers if it is time, so that their receivers can say that they no longer wait.
    pub(in crate::shard) fn repeat_offers(&mut self) {
        if self.offers.next_deadline().is_none_or(|due| due > self.now.elapsed) {
            return;
        }
        self.offers.next_repetition = self.now.elapsed + self.config.ask_timeout;
        for (to, head, offer) in
            Vec::from_iter(self.offers.open.values().map(|it| (it.to, it.head, it.offer.clone())))
        {
            self.send(to, head, CopyMessage::Offer(offer));
        }
    }
}
