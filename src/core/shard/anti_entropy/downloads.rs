//! Fetches the large frames that peers have offered, piece by piece and one of each peer at a time.
//!
//! Invariant: a frame is handled only when it is whole, and then like any other. Not here: the sender
//! (`core::offers`), and when the next piece may be requested (`pull`).

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use ringdove_protocol::causality::{Actor, Dot};
use ringdove_protocol::ring::MemberNumber;
use ringdove_protocol::wire::{
    CopyMessage, Decline, FRAME_BYTES_MAX, Frame, Offer, OfferContent, Payload, PeerMessage,
    StuckCause, Traffic,
};

use super::AntiEntropy;
use super::exchange::Exchange;
use crate::shard::core::Core;
use crate::shard::flow_control::copy_flow::CopiedBytes;
use crate::shard::in_flight::continuations::AfterFsync;
use crate::shard::in_flight::waiting::Waiting;
use crate::shard::memory::Reservation;
use crate::shard::replies::Head;

/// Comparisons that nothing waits for rest this many times as long as they took, up to the maximum.
const REST_FACTOR: u32 = 4;
const REST_MAX: Duration = Duration::from_secs(15);

/// The sender of an offer, and the offer's ID.
type DownloadId = (MemberNumber, u64);

/// A frame that is being fetched, or waits for its turn.
#[derive(Debug)]
struct Download {
    head: Head,
    offer: Offer,
    offered_at: Duration,
    requested: u32,
    received: u32,
    /// The pieces so far, by their offsets.
    pieces: BTreeMap<u32, Bytes>,
    /// Counts the whole frame from its first piece on, so that a download that has begun can end.
    memory: Reservation,
}

/// A frame that waits for its next piece to be requested.
#[derive(Clone, Copy)]
pub(super) struct Turn {
    pub(super) place: usize,
    pub(super) source: MemberNumber,
}

/// Which limits apply to the pieces of a frame.
#[derive(PartialEq, Eq)]
enum Priority {
    /// None, because a client waits for it.
    Urgent,
    /// The window.
    Comparison,
    /// All limits on copying.
    Data,
}

/// A request for a piece.
#[derive(Debug)]
pub(in crate::shard) struct PieceRequest {
    download: DownloadId,
    offset: u32,
    bytes: u32,
}

#[derive(Debug, Default)]
pub(in crate::shard) struct Downloads {
    open: BTreeMap<DownloadId, Download>,
    /// Those with pieces that have not been requested, in turn.
    turns: std::collections::VecDeque<DownloadId>,
    pub(in crate::shard) requests: Waiting<PieceRequest>,
    /// Whether the frame that is being handled was counted as its pieces arrived.
    pub(in crate::shard) is_counted: bool,
    /// For each peer, when the rest after its last large comparison ends.
    rests: BTreeMap<MemberNumber, Duration>,
}

impl Downloads {
    pub(super) fn has_unrequested(&self) -> bool {
        !self.turns.is_empty()
    }

    /// The first turn whose source can be asked for more. A slow source must not hold up the others, so
    /// the pages of different sources share the window.
    pub(super) fn next_turn(&self, core: &Core) -> Option<Turn> {
        let window = &core.copying.window;
        let is_page =
            |id| self.open.get(id).is_some_and(|it| it.offer.content == OfferContent::Page);
        let is_ready = |id: &DownloadId| window.has_room_for(id.0) && self.has_memory(core, id);
        let mut ready = self.turns.iter().enumerate().filter(|(_, id)| is_ready(id));
        let pages = ready.clone().take_while(|(_, id)| is_page(*id));
        let least_busy = pages.min_by_key(|(_, id)| window.load_of(id.0));
        let (place, &(source, _)) = least_busy.or_else(|| ready.next())?;
        Some(Turn { place, source })
    }

    /// Whether a frame has its memory, or can get it.
    fn has_memory(&self, core: &Core, id: &DownloadId) -> bool {
        self.open.get(id).is_none_or(|it| {
            it.requested > 0 || core.copy_budgets.received.has_turn_for(it.offer.bytes.into())
        })
    }

    /// Whether the next frame waits for memory.
    pub(super) fn lacks_memory(&self, core: &Core) -> bool {
        self.turns.front().is_some_and(|id| !self.has_memory(core, id))
    }

    /// The memory of the frames that are being fetched.
    pub(in crate::shard) fn memory(&self) -> u64 {
        self.open.values().map(|it| it.memory.bytes()).sum()
    }

    /// How many frames of a source are being fetched, or wait for their turn.
    pub(super) fn count_of(&self, source: MemberNumber) -> usize {
        self.open.range((source, 0)..=(source, u64::MAX)).count()
    }

    /// Whether a peer's answer to a round is being fetched.
    pub(in crate::shard) fn has_comparison(&self, peer: MemberNumber) -> bool {
        self.open
            .range((peer, 0)..=(peer, u64::MAX))
            .any(|(_, it)| it.offer.content == OfferContent::Comparison)
    }

    /// Whether another round with a peer would give comparisons too much of a slow link.
    pub(in crate::shard) fn is_resting(&self, now: Duration, peer: MemberNumber) -> bool {
        self.rests.get(&peer).is_some_and(|until| now < *until)
    }

    /// Whether the page of an exchange is being fetched.
    pub(super) fn has_page_of(&self, exchange: u64) -> bool {
        self.open.values().any(|it| it.head.request == exchange)
    }

    /// The bytes of unfinished frames that have arrived for a class of slots.
    pub(super) fn received(&self, class: u16, classes: u16) -> u64 {
        self.open
            .values()
            .filter(|it| it.head.slot.shard(classes) == class)
            .filter(|it| it.offer.content != OfferContent::Comparison)
            .map(|it| u64::from(it.received))
            .sum()
    }

    pub(super) fn on_lane_lost(&mut self, member: MemberNumber) {
        self.open.retain(|(from, _), _| *from != member);
        self.turns.retain(|(from, _)| *from != member);
        self.rests.remove(&member);
    }
}

impl AntiEntropy {
    pub(in crate::shard) fn on_offer(
        &mut self,
        core: &mut Core,
        from: MemberNumber,
        head: Head,
        offer: Offer,
    ) {
        let id = (from, offer.id);
        if self.downloads.open.contains_key(&id)
            || !(1..=FRAME_BYTES_MAX).contains(&(offer.bytes as usize))
        {
            return;
        }
        let exchange = self.exchanges.get(head.request).filter(|it| it.peer == from);
        let turns = &self.downloads.turns;
        let place = if exchange.is_some_and(Exchange::is_urgent) {
            0
        } else if offer.content == OfferContent::Comparison {
            // A round must not wait for minutes behind large values.
            turns.iter().take_while(|it| self.priority(it) != Priority::Data).count()
        } else {
            turns.len()
        };
        self.downloads.turns.insert(place, id);
        if exchange.is_some() {
            self.note_page_size(offer.bytes.into());
            super::pull::on_answer(core, head.request, 0);
        }
        self.downloads.open.insert(
            id,
            Download {
                head,
                offer,
                offered_at: core.now.elapsed,
                requested: 0,
                received: 0,
                pieces: BTreeMap::new(),
                memory: core.copy_budgets.received.empty_reservation(),
            },
        );
        self.pull_more(core);
    }

    fn priority(&self, id: &DownloadId) -> Priority {
        match self.downloads.open.get(id) {
            Some(it) if it.offer.content == OfferContent::Comparison => Priority::Comparison,
            Some(it) if self.exchanges.get(it.head.request).is_some_and(Exchange::is_urgent) => {
                Priority::Urgent
            }
            Some(_) | None => Priority::Data,
        }
    }

    /// The size of the next piece, if that need not wait for the limits on copied data.
    pub(super) fn exempt_piece(&self, core: &Core) -> Option<u32> {
        let id @ (from, _) = self.downloads.turns.front()?;
        let download = self.downloads.open.get(id)?;
        match self.priority(id) {
            Priority::Urgent => (download.requested == download.received)
                .then_some(super::pull::URGENT_LIMITS.page_bytes),
            Priority::Comparison => core
                .copying
                .window
                .has_room_for(*from)
                .then(|| super::pull::piece_bytes(core, *from)),
            Priority::Data => None,
        }
    }

    /// Passes the exchange of a page on to a far faster source, unless much of the page has arrived.
    fn leave_slow_source(&mut self, core: &Core, id @ (from, _): DownloadId) {
        let download = self.downloads.open.get(&id).filter(|it| {
            it.offer.content == OfferContent::Page && it.requested <= it.offer.bytes / 4
        });
        let Some(id) = download.map(|it| it.head.request) else { return };
        let Some(mut exchange) = self.exchanges.take(id) else { return };
        if exchange.peer == from && self.has_faster_source(core, &exchange) {
            self.change_source(core, &mut exchange);
            self.stages.set_ready_first(exchange.slot, id);
        }
        self.exchanges.restore(id, exchange);
    }

    /// Requests at most so many further bytes of the frame at this place, unless it is no longer needed.
    pub(super) fn request_piece(&mut self, core: &mut Core, place: usize, most: u32) {
        let Some(id @ (from, offer)) = self.downloads.turns.remove(place) else { return };
        self.leave_slow_source(core, id);
        let Some(download) = self.downloads.open.get_mut(&id) else { return };
        let head = download.head;
        let is_needed = match &download.offer.content {
            OfferContent::Comparison => true,
            OfferContent::Page => {
                self.exchanges.get(head.request).is_some_and(|it| it.peer == from)
            }
            OfferContent::Delta(dots) => !answer_without_delta(core, from, head, dots),
        };
        if !is_needed {
            self.downloads.open.remove(&id);
            return core.send(from, head, CopyMessage::Unwanted(offer));
        }
        let offset = download.requested;
        let bytes = most.min(download.offer.bytes - offset);
        download.requested += bytes;
        download.memory.set(download.offer.bytes.into());
        if download.requested < download.offer.bytes {
            self.downloads.turns.insert(place, id);
        }
        let request = core.ids.draw();
        core.copying.window.on_sent(core.now.elapsed, request, from, bytes.into());
        if download.offer.content != OfferContent::Comparison {
            core.charge_copy_rate(bytes.into());
        }
        self.downloads.requests.insert(
            request,
            core.now.elapsed + core.config.ask_timeout,
            0,
            PieceRequest { download: id, offset, bytes },
        );
        core.send(
            from,
            Head::slot(head.slot, request),
            CopyMessage::Wanted { offer, offset, bytes },
        );
    }

    /// Adds a piece to its frame. Returns the frame if it is whole.
    pub(in crate::shard) fn on_piece(
        &mut self,
        core: &mut Core,
        from: MemberNumber,
        head: Head,
        piece: Bytes,
    ) -> Option<Frame<Payload>> {
        self.downloads.requests.get(head.request).filter(|it| it.download.0 == from)?;
        let request = self.downloads.requests.take(head.request)?;
        if piece.len() != request.bytes as usize {
            self.piece_lost(core, head.request, request, from);
            return None;
        }
        self.downloads.requests.remove(head.request);
        let bytes = u64::from(request.bytes);
        super::pull::on_answer(core, head.request, bytes);
        let download = self.downloads.open.get_mut(&request.download)?;
        match download.offer.content {
            OfferContent::Comparison => {
                let rest = ((core.now.elapsed - download.offered_at) * REST_FACTOR).min(REST_MAX);
                let until = self.downloads.rests.entry(from).or_default();
                *until = (core.now.elapsed + rest).max(*until);
            }
            OfferContent::Page => core.count_copied(CopiedBytes { all: bytes, values: bytes }),
            OfferContent::Delta(_) => {
                core.copying.on_hint(core.now.elapsed, bytes);
                core.copying.meter.on_copied(
                    core.now.elapsed,
                    core.load_shedder.worked,
                    CopiedBytes { all: bytes, values: bytes },
                );
            }
        }
        download.received += request.bytes;
        download.pieces.insert(request.offset, piece);
        if download.received < download.offer.bytes {
            return None;
        }
        let mut whole = BytesMut::with_capacity(download.received as usize);
        self.downloads
            .open
            .remove(&request.download)?
            .pieces
            .into_values()
            .for_each(|piece| whole.extend_from_slice(&piece));
        match Frame::<PeerMessage>::split(&mut whole) {
            // The sender has checked with each piece that a page may still name its ring.
            Ok(Some(frame)) if frame.message.is_bulk() => {
                Some(Frame { epoch: head.epoch, ..frame.map(Payload::Peer) })
            }
            // A comparison describes the moment when it was made, and keeps the epoch of that.
            Ok(Some(frame)) if frame.message.spec().traffic == Traffic::AntiEntropy => {
                Some(frame.map(Payload::Peer))
            }
            _ => {
                log::warn!("member {from} has offered an invalid frame");
                None
            }
        }
    }

    /// Gives up the frame of a piece if that was requested from this member.
    pub(in crate::shard) fn piece_lost(
        &mut self,
        core: &mut Core,
        id: u64,
        request: PieceRequest,
        from: MemberNumber,
    ) {
        if request.download.0 != from {
            return self.downloads.requests.restore(id, request);
        }
        self.downloads.requests.remove(id);
        core.copying.window.cancel(id);
        let download = self.downloads.open.remove(&request.download);
        if let Some(id) = download.map(|it| it.head.request)
            && let Some(exchange) = self.exchanges.take(id)
        {
            self.exchange_lost(core, id, exchange, from);
        }
        self.pull_more(core);
    }

    pub(in crate::shard) fn on_piece_timer(
        &mut self,
        core: &mut Core,
        id: u64,
        request: PieceRequest,
    ) {
        let from = request.download.0;
        if let Some(deadline) = super::pull::later_deadline(core, id) {
            self.downloads.requests.rearm(id, deadline);
            return self.downloads.requests.restore(id, request);
        }
        core.copying.window.on_timeout(id);
        super::pull::note_failure(core, StuckCause::Silent(from));
        self.piece_lost(core, id, request, from);
    }
}

/// Answers the sender of a delta if its bytes would make no difference. Returns whether it does.
fn answer_without_delta(
    core: &mut Core,
    from: MemberNumber,
    head: Head,
    dots: &[(u64, u64)],
) -> bool {
    let clock = core.store.clock(head.slot);
    if !core.view.as_ref().is_some_and(|view| view.takes(head.slot)) {
        core.send(from, head, PeerMessage::Declined(Decline::NotMine));
    } else if !core.disk_has_room() {
        core.send(from, head, PeerMessage::Declined(Decline::Full));
    } else if dots
        .iter()
        .all(|(actor, counter)| clock.names(Dot::new(Actor::from_bits(*actor), *counter)))
    {
        // A page or another fallback has brought the write already.
        core.when_synced(AfterFsync::Stored(from, head));
    } else {
        return false;
    }
    true
}
