//! A round of slot sync with one peer, and the walks that come between rounds.
//!
//! Not here: what is compared and copied (`sync`), and which values are read again (`scrub`).

use super::Shard;
use crate::ring::{MemberNumber, View};
use crate::storage::Disk;

impl<D: Disk> Shard<D> {
    /// Begins a round if one is due. A full node compares and copies nothing, but it goes on to drop the copies that others
    /// have now, because that makes room.
    pub(super) fn sync_tick(&mut self) {
        if !self.sync.begins(&mut self.core, &self.old) || self.core.store.poisoned().is_some() {
            return;
        }
        let Some(view) = self.core.view.clone() else { return };
        let held_back = self.old.held_back(&self.core, &view);
        self.drop_old_copies(&view, held_back);
        let Some(peer) = self.round_peer(&view) else { return };
        if self.core.can_accept_pages() {
            self.sync.begin_rounds(&mut self.core, &view, peer);
        }
        self.old.ask_going(&mut self.core, &view, peer);
    }

    /// The peer of the round that begins: one that a ring step waits for, and from time to time the next of all in
    /// turn.
    fn round_peer(&mut self, view: &View) -> Option<MemberNumber> {
        let waited_for = self.old.seat_peers(&self.core, view);
        if let Some(peer) = self.sync.next_seat_peer(&waited_for) {
            return Some(peer);
        }
        if self.core.disk_has_room() {
            self.sync.strip_some(&mut self.core);
            self.sync.trim_deletes(&mut self.core);
            self.scrub.read_some(&mut self.core);
        }
        let strays = self.old.stray_peers(&self.core, view);
        self.sync.next_peer(view, strays)
    }
}
