//! Frames that are offered, and fetched in pieces, in the reference model.
//!
//! The rules are:
//!
//! - An offered frame is checked like one that is sent whole, at the moment of its offer.
//! - Each piece is the requested part of that frame, or is empty.
//! - The receiver applies the frame with its last piece, and not at all if a piece was lost.
//! - It acknowledges an offered delta without fetching it only if the delta would change nothing.
//!
//! The shard decides when it asks for a piece, and for how large a one.

use std::time::Duration;

use bytes::Bytes;
use ringdove_protocol::causality::Resolve;
use ringdove_protocol::wire::{CopyMessage, Frame, Payload, PeerMessage};

use super::cluster_model::{Checked, ClusterModel, Turn, check};
use super::reference::{Dots, place};
use super::shard_model::{Owed, ShardModel, change};
use crate::shard::{Effect, Shard};

/// An offer, by the member at its other end and its ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct OfferId {
    pub(super) member: u16,
    id: u64,
}

/// An offered frame.
#[derive(Debug, Clone)]
pub(super) struct Offered {
    pub(super) frame: Frame<Payload>,
    bytes: Bytes,
}

/// An offered frame at its receiver.
#[derive(Debug)]
pub(super) struct Download {
    pub(super) frame: Frame<Payload>,
    missing_bytes: usize,
}

/// A request for a piece.
#[derive(Debug, Clone, Copy)]
pub(super) struct PieceRequest {
    pub(super) offer: OfferId,
    bytes: usize,
    pub(super) deadline: Duration,
}

impl ClusterModel {
    /// The frames that the shard has first offered in this step, as if it had sent them whole.
    pub(super) fn newly_offered(
        &mut self,
        model: &mut ShardModel,
        effects: &[Effect],
        shard: &Shard,
    ) -> Vec<Effect> {
        let mut sent = Vec::new();
        for effect in effects {
            let Effect::Send(to, Frame { message: Payload::Copy(message), .. }) = effect else {
                continue;
            };
            let CopyMessage::Offer(offer) = message else { continue };
            let id = OfferId { member: to.0, id: offer.id };
            if model.offers.contains_key(&id) {
                continue;
            }
            let bytes = shard.core.offers.frame(offer.id).expect("it was offered just now");
            let frame = Frame::<Payload>::split(&mut bytes[..].into()).expect("a frame");
            let mut frame = frame.expect("all of it");
            frame.message.resolve(shard.store().retired()).expect("its sender knows the actors");
            sent.push(Effect::Send(*to, frame.clone()));
            let offered = Offered { frame, bytes };
            self.offered.insert(OfferId { member: model.member, ..id }, offered.clone());
            model.offers.insert(id, offered);
        }
        sent
    }

    /// Applies a member's message about an offer. `frame` has its header.
    pub(super) fn on_copy_message(
        &mut self,
        turn: &mut Turn<'_>,
        from: u16,
        frame: &Frame<Payload>,
        message: &CopyMessage,
    ) -> Checked {
        let offer_of = |id: u64| OfferId { member: from, id };
        match message {
            CopyMessage::Offer(offer) => {
                let frame = self.offered[&offer_of(offer.id)].frame.clone();
                let download = Download { frame, missing_bytes: offer.bytes as usize };
                turn.model.downloads.entry(offer_of(offer.id)).or_insert(download);
            }
            CopyMessage::Wanted { offer, offset, bytes } => {
                turn.wanted = Some((offer_of(*offer), *offset as usize..(offset + bytes) as usize));
            }
            CopyMessage::Piece(piece) => return self.on_piece(turn, from, frame, piece),
            CopyMessage::Unwanted(offer) => drop(turn.model.offers.remove(&offer_of(*offer))),
            CopyMessage::Progress(_) => unreachable!("the model's clients ask for no status"),
        }
        Ok(())
    }

    fn on_piece(
        &mut self,
        turn: &mut Turn<'_>,
        from: u16,
        frame: &Frame<Payload>,
        piece: &Bytes,
    ) -> Checked {
        let model = &mut turn.model;
        let Some(asked) = model.pieces.get(&frame.request).copied() else { return Ok(()) };
        if piece.len() != asked.bytes {
            model.lose_piece(frame.request);
            return Ok(());
        }
        model.pieces.remove(&frame.request);
        let Some(download) = model.downloads.get_mut(&asked.offer) else { return Ok(()) };
        download.missing_bytes -= piece.len();
        if download.missing_bytes > 0 {
            self.counts.partial_downloads += 1;
            return Ok(());
        }
        let mut whole = model.downloads.remove(&asked.offer).expect("it was found there").frame;
        // Data counts under the ring of its last piece, and a comparison under that of its offer.
        match &whole.message {
            Payload::Peer(PeerMessage::Page(_)) => {
                self.counts.downloaded_pages += 1;
                whole.epoch = frame.epoch;
            }
            Payload::Peer(PeerMessage::Store(_)) => {
                self.counts.downloaded_deltas += 1;
                whole.epoch = frame.epoch;
            }
            _ => self.counts.downloaded_comparisons += 1,
        }
        self.on_peer_frame(turn, from, whole)
    }

    /// Follows a message about an offer that the shard sends to a member under this request ID.
    pub(super) fn follow_copy_message(
        &mut self,
        turn: &mut Turn<'_>,
        to: u16,
        request: u64,
        message: &CopyMessage,
    ) -> Checked {
        match message {
            CopyMessage::Wanted { offer, bytes, .. } => {
                let offer = OfferId { member: to, id: *offer };
                let deadline = turn.now + self.config.ask_timeout;
                let asked = PieceRequest { offer, bytes: *bytes as usize, deadline };
                turn.model.pieces.insert(request, asked);
            }
            CopyMessage::Piece(piece) => {
                let (offer, part) = turn.wanted.take().ok_or("a piece that nobody asked for")?;
                let bytes = turn.model.offers.get(&offer).map(|it| it.bytes.clone());
                let bytes = bytes.unwrap_or_default();
                if piece.is_empty() || part.end == bytes.len() {
                    turn.model.offers.remove(&offer);
                }
                let is_right = piece.is_empty() || bytes.get(part) == Some(piece);
                check(is_right, || "a piece is not the part that was asked for".to_owned())?;
            }
            CopyMessage::Unwanted(offer) => {
                let download = turn.model.downloads.remove(&OfferId { member: to, id: *offer });
                let Frame { message, slot, .. } = download.ok_or("it was not offered")?.frame;
                if let Payload::Peer(PeerMessage::Store(store)) = message {
                    self.counts.unfetched_deltas += 1;
                    let mut change = change(&store.delta);
                    change.replaced.retain(|(actor, _)| !turn.model.is_retired(*actor));
                    // The acknowledgement is checked against the disk, so no batch need be named.
                    turn.model.owed.push(Owed {
                        to,
                        request,
                        batch: turn.model.synced,
                        copy: Some((slot.number(), place(&store.key), change)),
                        uncovered: Dots::default(),
                    });
                }
            }
            CopyMessage::Offer(_) | CopyMessage::Progress(_) => {}
        }
        Ok(())
    }
}

impl ShardModel {
    /// Gives up a request for a piece, and with it the frame and the exchange that waits for that.
    pub(super) fn lose_piece(&mut self, request: u64) {
        let Some(PieceRequest { offer, .. }) = self.pieces.remove(&request) else { return };
        if let Some(Download { frame, .. }) = self.downloads.remove(&offer) {
            self.exchanges.retain(|id, it| *id != frame.request || it.peer != offer.member);
        }
    }
}
