//! The schedule of anti-entropy: the peers of each round, and the background work that runs along
//! with the rounds.
//!
//! Not here: what is compared and copied (`anti_entropy`), and the search for corrupt values
//! (`scrub`).

use std::collections::BTreeSet;
use std::time::Duration;

use ringdove_protocol::ring::{MemberNumber, View};

use crate::shard::Shard;

impl Shard {
    /// Starts a round of anti-entropy if one is due.
    pub(in crate::shard) fn anti_entropy_tick(&mut self) {
        if !self.anti_entropy.take_due_round(&mut self.core, &self.outgoing) {
            return;
        }
        self.core.update_precaution();
        if self.core.store.poisoned().is_some() {
            return;
        }
        let Some(view) = self.core.view.clone() else { return };
        self.core.watch_headroom(&view);
        let covered = self.outgoing.covered_slots(&self.core, &view);
        self.drop_old_copies(&view, covered);
        let waited_for = self.outgoing.transition_peers(&self.core, &view);
        // A round trip may take longer than the time between two rounds.
        let must_rest = |shard: &Self, peer: MemberNumber| {
            shard.may_still_answer(peer)
                || !waited_for.contains(&peer) && shard.anti_entropy.rests_with(&shard.core, peer)
        };
        let awaited = self.anti_entropy.next_transition_peer(&waited_for);
        let ordinary = if awaited.is_none() { self.begin_ordinary_round(&view) } else { None };
        let in_turn = awaited.or(ordinary).filter(|peer| !must_rest(self, *peer));
        let sources =
            &self.core.pending_sources(&view, |_| true) | &self.core.uncompared_peers(&view);
        let mut others = self.peers_out_of_turn(&view, waited_for);
        others.retain(|peer| Some(*peer) != in_turn);
        for peer in in_turn.into_iter().chain(others) {
            // A handoff needs only clocks. At its pace, summaries could fill a slow link.
            let compares = ordinary == Some(peer) || sources.contains(&peer);
            // A full node compares and copies nothing. It still hands off its outgoing slots,
            // because dropping them makes room.
            if compares && self.core.can_accept_pages() {
                self.anti_entropy.begin_rounds(&mut self.core, &view, peer);
            }
            self.outgoing.request_clocks(&mut self.core, &view, peer);
        }
    }

    /// The peers that a round asks although it is not their turn, so that a step of a replica set
    /// change takes one round however many peers it waits for.
    fn peers_out_of_turn(
        &self,
        view: &View,
        mut waited_for: BTreeSet<MemberNumber>,
    ) -> BTreeSet<MemberNumber> {
        // Each comparison holds up requests. Under load that is only worth it for a replica set
        // that tolerates fewer failures until its step ends.
        if self.core.load_shedder.is_busy() && !waited_for.is_empty() {
            let urgent = self.core.pending_sources(view, |at| at.incoming().is_none());
            waited_for.retain(|peer| urgent.contains(peer));
        }
        waited_for.retain(|peer| !self.may_still_answer(*peer));
        waited_for
    }

    /// Whether a peer has yet to answer a recent request. A new request voids the answer to the
    /// last one, so a slow or distant peer that was asked in every round would never be heard.
    fn may_still_answer(&self, peer: MemberNumber) -> bool {
        let config = &self.core.config;
        let is_within = |asked: Option<Duration>, time| {
            asked.is_some_and(|at| self.core.now.elapsed < at + time)
        };
        is_within(self.anti_entropy.awaited_since(peer), config.ask_timeout)
            || self.anti_entropy.downloads.has_comparison(peer)
            || is_within(self.outgoing.awaited_since(peer), config.anti_entropy_interval)
    }

    /// Does a share of the background work, and chooses the next of all peers. While a replica set
    /// change waits for some peers, only some of the rounds are ordinary ones.
    fn begin_ordinary_round(&mut self, view: &View) -> Option<MemberNumber> {
        // All of this work may append to the log.
        if self.core.disk_has_room() {
            self.anti_entropy.strip_residuals(&mut self.core);
            self.anti_entropy.begin_trimming(&mut self.core);
        }
        let strays = self.outgoing.stray_peers(&self.core, view);
        self.anti_entropy.next_peer(view, strays)
    }
}
