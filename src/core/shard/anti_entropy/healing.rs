//! Speeds up the rounds of anti-entropy when a member of another zone is reachable again.
//!
//! Writes during a cut between sites often leave no hints, because a site in which every member is
//! a replica has no fallbacks. A pull needs two comparisons with the same peer, so at the usual
//! pace the sites would differ for up to two seconds for each peer.
//!
//! All replicas of a zone then lack the same writes. So while the quick rounds last, only one of
//! them pulls a slot across the link, and the others pull from that one (`sources`). The rounds go
//! on for as long as such pulls bring data.
//!
//! Invariant: the number of quick rounds after a cut is bounded, so a neighbour that cannot reach
//! the other zone only delays the others.

use std::collections::BTreeSet;
use std::time::Duration;

use ringdove_protocol::ring::{MemberNumber, View};

/// The factor by which the rounds are closer together.
const SPEEDUP: u32 = 5;
/// The quick rounds for each peer: two comparisons, and two more in case its connection was not
/// ready.
const ROUNDS_PER_PEER: usize = 4;
/// The limit on quick rounds in a row that bring no data. In a large cluster they reach some peers
/// of each zone, and ordinary rounds do the rest.
const IDLE_ROUNDS_MAX: usize = 64;
/// The limit on all quick rounds after a cut: ten minutes at the default interval.
const ROUNDS_MAX: usize = 3_000;

/// The peers in other zones that are down, and the quick rounds that are left.
#[derive(Debug, Default)]
pub(super) struct Healing {
    down: BTreeSet<MemberNumber>,
    /// How many quick rounds follow the end of a cut, and each page that brings data.
    idle_rounds: usize,
    /// How many of those are left.
    idle_rounds_left: usize,
    /// How many quick rounds are left, whatever they bring.
    rounds_left: usize,
}

impl Healing {
    /// Notes the state of the peers that share slots. Returns whether a distant one is back.
    pub(super) fn on_view(
        &mut self,
        view: &View,
        peers: impl ExactSizeIterator<Item = MemberNumber>,
    ) -> bool {
        let has_healed = self.down.iter().any(|peer| view.is_up(*peer));
        if has_healed {
            self.idle_rounds = (peers.len() * ROUNDS_PER_PEER).min(IDLE_ROUNDS_MAX);
            (self.idle_rounds_left, self.rounds_left) = (self.idle_rounds, ROUNDS_MAX);
        }
        self.down = peers.filter(|peer| !view.is_near(*peer) && !view.is_up(*peer)).collect();
        has_healed
    }

    /// Counts a round that begins.
    pub(super) fn on_round(&mut self) {
        self.idle_rounds_left = self.idle_rounds_left.saturating_sub(1);
        self.rounds_left = self.rounds_left.saturating_sub(1);
    }

    /// Notes that a page has brought data, so more may be missing.
    pub(super) fn on_data(&mut self) {
        if self.is_active() {
            self.idle_rounds_left = self.idle_rounds;
        }
    }

    /// Whether the zone is catching up after a cut.
    pub(super) fn is_active(&self) -> bool {
        self.idle_rounds_left > 0 && self.rounds_left > 0
    }

    /// The mean time until the next round.
    pub(super) fn interval(&self, usual: Duration) -> Duration {
        if self.is_active() { usual / SPEEDUP } else { usual }
    }
}
