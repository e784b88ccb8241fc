//! Speeds up the rounds of anti-entropy when a member of another zone is reachable again.
//!
//! Writes during a cut between sites often leave no hints, because a site in which every member is
//! a replica has no fallbacks. A pull needs two comparisons with the same peer, so at the usual
//! pace the sites would differ for up to two seconds for each peer.
//!
//! Invariant: only the time between rounds changes, and only for a bounded number of rounds.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::ring::{MemberNumber, View};

/// The factor by which the rounds are closer together.
const SPEEDUP: u32 = 5;
/// The quick rounds for each peer: two comparisons, and two more in case its connection was not
/// ready.
const ROUNDS_PER_PEER: usize = 4;
/// The limit on quick rounds in a row. In a large cluster they reach some peers of each zone, and
/// ordinary rounds do the rest.
const ROUNDS_MAX: usize = 64;

/// The peers in other zones that are down, and the quick rounds that are left.
#[derive(Debug, Default)]
pub(super) struct Healing {
    down: BTreeSet<MemberNumber>,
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
            self.rounds_left = (peers.len() * ROUNDS_PER_PEER).min(ROUNDS_MAX);
        }
        self.down = peers.filter(|peer| !view.is_near(*peer) && !view.is_up(*peer)).collect();
        has_healed
    }

    /// Counts a round that begins.
    pub(super) fn on_round(&mut self) {
        self.rounds_left = self.rounds_left.saturating_sub(1);
    }

    /// The mean time until the next round.
    pub(super) fn interval(&self, usual: Duration) -> Duration {
        if self.rounds_left > 0 { usual / SPEEDUP } else { usual }
    }
}
