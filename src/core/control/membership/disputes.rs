//! Keeps using a member that this node has just heard, while the member refutes an outdated claim.
//!
//! When a network partition heals, each side learns the other side's claims that its own members
//! are down. These outrank what it knows. Believing them would cost it its quorums just as the
//! network recovers.
//!
//! Invariant: claims are merged and gossiped as always. A dispute only delays the change of this
//! node's view, by at most [`DISPUTE_TIMEOUT`].

use std::collections::btree_map::Entry;
use std::time::Duration;

use super::super::{Effect, Now};
use super::Membership;
use super::detector::MIN_SUSPICION_TIMEOUT;
use crate::ring::MemberNumber;
use crate::wire::gossip::{Claim, MemberState};

/// How long a member has to refute a disputed claim.
const DISPUTE_TIMEOUT: Duration = Duration::from_secs(1);

impl Membership {
    /// Begins or ends the dispute about a member after a larger claim has replaced `before`.
    pub(super) fn update_dispute(
        &mut self,
        now: Now,
        of: MemberNumber,
        before: Option<Claim>,
        effects: &mut Vec<Effect>,
    ) {
        if !self.is_disputable(now, of, before) {
            self.disputes.remove(&of);
        } else if let Entry::Vacant(dispute) = self.disputes.entry(of) {
            dispute.insert(now + DISPUTE_TIMEOUT);
            // The probe carries the claim, so its ack carries the refutation.
            self.probe(now, of, effects);
        }
    }

    fn is_disputable(&self, now: Now, of: MemberNumber, before: Option<Claim>) -> bool {
        let Some(known) = self.others.get(&of) else { return false };
        let Some((before, claim)) = before.zip(known.claim) else { return false };
        // A member that really failed has been silent for longer when it is declared down.
        let was_heard = known.last_heard.is_some_and(|heard| now < heard + MIN_SUSPICION_TIMEOUT);
        let is_near =
            |member: &MemberNumber| self.ring.zone_of(*member) == self.ring.zone_of(self.me);
        let is_unlikely = match claim.state {
            MemberState::Down => true,
            // After a short cut the other site has not got beyond its suspicions.
            MemberState::Suspect => {
                self.ring.counts_by_zone() && is_near(&of) && !known.accusers.iter().any(is_near)
            }
            MemberState::Alive | MemberState::Left => false,
        };
        is_unlikely && was_heard && known.up && !known.doubted && before.boot == claim.boot
    }

    /// Ends the disputes whose members have not refuted in time.
    pub(super) fn expire_disputes(&mut self, now: Now) {
        let before = self.disputes.len();
        self.disputes.retain(|_, until| now < *until);
        self.changed |= self.disputes.len() < before;
    }
}
