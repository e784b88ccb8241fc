//! A round of slot sync with one peer, and the walks that come between rounds.
//!
//! Not here: what is compared and copied (`sync`), and which values are read again (`scrub`).

use super::Shard;
use crate::ring::{MemberNumber, View};
use crate::storage::Disk;

impl<D: Disk> Shard<D> {
    /// Begins a round if one is due. A full node compares and copies nothing, but it goes on to drop the copies that others
    /// have now, because that makes room.
    pub(super) fn anti_entropy_tick(&mut self) {
        if !self.anti_entropy.take_due_round(&mut self.core, &self.outgoing)
            || self.core.store.poisoned().is_some()
        {
            return;
        }
        let Some(view) = self.core.view.clone() else { return };
        let held_back = self.outgoing.covered_slots(&self.core, &view);
        self.drop_old_copies(&view, held_back);
        let Some(peer) = self.round_peer(&view) else { return };
        if self.core.can_accept_pages() {
            self.anti_entropy.begin_rounds(&mut self.core, &view, peer);
        }
        self.outgoing.request_clocks(&mut self.core, &view, peer);
    }

    /// The peer of the round that begins: one that a ring step waits for, and from time to time the next of all in
    /// turn.
    fn round_peer(&mut self, view: &View) -> Option<MemberNumber> {
        let waited_for = self.outgoing.transition_peers(&self.core, view);
        if let Some(peer) = self.anti_entropy.next_transition_peer(&waited_for) {
            return Some(peer);
        }
        if self.core.disk_has_room() {
            self.anti_entropy.strip_residuals(&mut self.core);
            self.anti_entropy.trim_deletes(&mut self.core);
            self.scrub.scan_next(&mut self.core);
        }
        let strays = self.outgoing.stray_peers(&self.core, view);
        self.anti_entropy.next_peer(view, strays)
    }
}
