//! The schedule of anti-entropy: the peer of each round, and the background work that runs along
//! with the rounds.
//!
//! Not here: what is compared and copied (`anti_entropy`), and the search for corrupt values
//! (`scrub`).

use super::Shard;
use crate::ring::{MemberNumber, View};
use crate::storage::Disk;

impl<D: Disk> Shard<D> {
    /// Starts a round of anti-entropy if one is due.
    pub(super) fn anti_entropy_tick(&mut self) {
        if !self.anti_entropy.take_due_round(&mut self.core, &self.outgoing)
            || self.core.store.poisoned().is_some()
        {
            return;
        }
        let Some(view) = self.core.view.clone() else { return };
        let covered = self.outgoing.covered_slots(&self.core, &view);
        self.drop_old_copies(&view, covered);
        let Some(peer) = self.round_peer(&view) else { return };
        // A full node compares and copies nothing. It still hands off its outgoing slots, because
        // dropping them makes room.
        if self.core.can_accept_pages() {
            self.anti_entropy.begin_rounds(&mut self.core, &view, peer);
        }
        self.outgoing.request_clocks(&mut self.core, &view, peer);
    }

    /// Chooses the peer for a round. Peers that a replica set change waits for come first. From
    /// time to time the round goes to the next of all peers in turn, and then also does a share of
    /// the background work.
    fn round_peer(&mut self, view: &View) -> Option<MemberNumber> {
        let waited_for = self.outgoing.transition_peers(&self.core, view);
        if let Some(peer) = self.anti_entropy.next_transition_peer(&waited_for) {
            return Some(peer);
        }
        // All of this work may append to the log.
        if self.core.disk_has_room() {
            self.anti_entropy.strip_residuals(&mut self.core);
            self.anti_entropy.trim_deletes(&mut self.core);
            self.scrub.scan_next(&mut self.core);
        }
        let strays = self.outgoing.stray_peers(&self.core, view);
        self.anti_entropy.next_peer(view, strays)
    }
}
