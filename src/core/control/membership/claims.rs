//! Claims about members, merged: the larger claim stays.
//!
//! Invariant: what is known after some news does not depend on their order, nor on how often they came (the order of
//! [`Claim`]). Only members of the ring in force have claims, so no removed member comes back. A claim is passed on
//! only when it changed something here. Every wrong claim about this process is refuted. Not here: finding silent
//! members (`detector`).

use super::super::{Effect, Now};
use super::fingerprints::fingerprint_of;
use super::{Membership, detector};
use crate::ring::MemberNumber;
use crate::wire::gossip::{
    Claim, ContactInfo, Digest, MAX_ACCUSERS, MemberDetails, MemberState, News,
};

/// How news came.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    /// By a rumour, from the member itself, or by this node's own judgement: others must hear it.
    Gossip,
    /// By comparing what two members know: others will get it the same way.
    Reconciliation,
}

impl Membership {
    /// Merges this news; returns whether any of it was new.
    pub(super) fn merge_all(
        &mut self,
        now: Now,
        news: Vec<News>,
        source: Source,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let mut any = false;
        for news in news {
            any |= self.merge(now, news, source, effects);
        }
        any
    }

    pub(super) fn merge(
        &mut self,
        now: Now,
        news: News,
        source: Source,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let News { of, claim, accusers, contact: essentials, details } = news;
        if of == self.me {
            return self.on_claim_about_self(claim, effects);
        }
        let Some(known) = self.others.get_mut(&of) else { return false };
        let learnt = known.learn(essentials, details);
        if learnt {
            self.to_compare.insert(of);
        }
        let before = known.claim;
        let larger = before.is_none_or(|before| before < claim);
        let accused = before == Some(claim)
            && claim.state == MemberState::Suspect
            && add_accusers(&mut known.accusers, &accusers);
        if larger {
            known.claim = Some(claim);
            known.note_boot(claim.boot, now);
            known.accusers.clear();
            if claim.state == MemberState::Suspect {
                add_accusers(&mut known.accusers, &accusers);
            }
        }
        if !(learnt || larger || accused) {
            return false;
        }
        self.update_fingerprint(of);
        self.changed = true;
        if larger {
            self.on_new_claim(now, of, before, claim, effects);
        }
        if source == Source::Gossip && (larger || accused) {
            self.rumours.start(of);
        }
        true
    }

    /// What follows from a larger claim.
    fn on_new_claim(
        &mut self,
        now: Now,
        of: MemberNumber,
        before: Option<Claim>,
        claim: Claim,
        effects: &mut Vec<Effect>,
    ) {
        self.detector.suspicions.remove(&of);
        match claim.state {
            MemberState::Alive => {
                let another_run_id = before.is_none_or(|before| before.boot < claim.boot);
                if let Some(known) = self.others.get_mut(&of)
                    && another_run_id
                {
                    (known.doubted, known.unreachable) = (false, false);
                }
                self.note_sign_of_activity(of);
            }
            MemberState::Suspect => {
                self.detector.suspicions.insert(of, now);
                if self.must_confirm_suspicion(of) {
                    self.inquire(now, of, effects);
                }
            }
            MemberState::Down | MemberState::Left => {
                self.detector.inquiries.remove(&of);
                if let Some(known) = self.others.get_mut(&of) {
                    known.doubted = false;
                }
            }
        }
    }

    /// Another member claims something of this node: refutes it if it is wrong.
    fn on_claim_about_self(&mut self, claim: Claim, effects: &mut Vec<Effect>) -> bool {
        let mine = self.local.claim();
        if claim <= mine {
            return false;
        }
        if claim.boot > mine.boot && !self.rolled_back {
            // The state that a later start saved is not on this disk.
            (self.rolled_back, self.changed) = (true, true);
        }
        if claim.boot > mine.boot || claim.state == MemberState::Left {
            if !self.superseded {
                self.superseded = true;
                effects.push(Effect::Log(log::Level::Error, outlived(claim, mine.boot)));
            }
            return false;
        }
        self.detector.worsen_local_health(1);
        self.announce_alive(claim.incarnation.saturating_add(1));
        true
    }

    /// Claims that this node is alive, overriding all earlier claims.
    pub(super) fn announce_alive(&mut self, incarnation: u64) {
        self.local.incarnation = incarnation;
        self.update_fingerprint(self.me);
        self.rumours.start(self.me);
    }

    /// This node itself found a member silent.
    pub(super) fn suspect(&mut self, now: Now, of: MemberNumber, effects: &mut Vec<Effect>) {
        let Some(claim) = self.others.get(&of).and_then(|known| known.claim) else { return };
        if !matches!(claim.state, MemberState::Alive | MemberState::Suspect) {
            return;
        }
        let (claim, accusers) = (claim.with_state(MemberState::Suspect), vec![self.me]);
        let news = News { of, claim, accusers, contact: None, details: None };
        self.merge(now, news, Source::Gossip, effects);
        // The accused is told first, because it may well be alive.
        self.send_rumours(of, effects);
    }

    /// A suspicion was not refuted in time.
    pub(super) fn declare_down(&mut self, now: Now, of: MemberNumber, effects: &mut Vec<Effect>) {
        let Some(claim) = self.others.get(&of).and_then(|known| known.claim) else { return };
        let claim = claim.with_state(MemberState::Down);
        let news = News { of, claim, accusers: Vec::new(), contact: None, details: None };
        self.merge(now, news, Source::Gossip, effects);
    }

    /// Brings a member's part of the fingerprint up to date.
    pub(super) fn update_fingerprint(&mut self, of: MemberNumber) {
        if of == self.me {
            let new = fingerprint_of(&self.local.digest(of));
            self.fingerprints.replace(of, std::mem::replace(&mut self.own_fingerprint, new), new);
        } else if let Some(known) = self.others.get_mut(&of) {
            let new = fingerprint_of(&known.digest(of));
            self.fingerprints.replace(of, std::mem::replace(&mut known.fingerprint, new), new);
        }
    }

    /// What a node with this digest of a member lacks: first the member's address, then the rest.
    pub(super) fn news_since(&self, than: &Digest) -> (Option<News>, Option<News>) {
        let own = self.digest(than.of);
        let Some((own, claim)) = own.and_then(|own| own.claim.map(|claim| (own, claim))) else {
            return (None, None);
        };
        let (essentials, details) = self.metadata_of(than.of);
        let essentials = essentials.filter(|_| than.contact < own.contact);
        let details = details.filter(|_| than.details < own.details);
        let accusers = self.others.get(&than.of).map(|known| known.accusers.clone());
        let accusers = accusers.unwrap_or_default();
        let first = News { of: than.of, claim, accusers, contact: essentials, details: None };
        let second = details.map(|it| News { contact: None, details: Some(it), ..first.clone() });
        let some = than.claim < Some(claim) || first.contact.is_some();
        (some.then_some(first), second)
    }

    pub(super) fn metadata_of(
        &self,
        of: MemberNumber,
    ) -> (Option<ContactInfo>, Option<MemberDetails>) {
        if of == self.me {
            return (Some(self.local.essentials()), Some(self.local.details()));
        }
        let known = self.others.get(&of);
        (known.and_then(|it| it.essentials), known.and_then(|it| it.details.clone()))
    }

    /// How much this node knows of a member of its ring.
    pub(super) fn digest(&self, of: MemberNumber) -> Option<Digest> {
        if of == self.me {
            return Some(self.local.digest(of));
        }
        self.others.get(&of).map(|known| known.digest(of))
    }

    /// Whether this node must check a suspicion: it is in the small committee that all members pick alike.
    fn must_confirm_suspicion(&self, suspect: MemberNumber) -> bool {
        let accused = self.others.get(&suspect).is_some_and(|it| it.accusers.contains(&self.me));
        let mine = detector::rendezvous(suspect, self.me);
        let alive =
            self.others.iter().filter(|(_, known)| known.state() == Some(MemberState::Alive));
        let before = alive.filter(|(other, _)| detector::rendezvous(suspect, **other) < mine);
        !accused && before.take(detector::COMMITTEE_SIZE).count() < detector::COMMITTEE_SIZE
    }
}

/// Adds accusers. Whether any is new.
fn add_accusers(known: &mut Vec<MemberNumber>, more: &[MemberNumber]) -> bool {
    let before = known.len();
    for accuser in more {
        if known.len() < MAX_ACCUSERS && !known.contains(accuser) {
            known.push(*accuser);
        }
    }
    known.len() > before
}

/// The log message if members know more of this node than it can refute: a node that left can come back only by a
/// restart.
fn outlived(claim: Claim, mine: u64) -> String {
    let why = "this data directory is an older copy, or a second process runs on a copy";
    if claim.boot > mine {
        let on_new_claim = claim.boot;
        format!(
            "members know start {on_new_claim} of this node, but this is start {mine}: {why}. Members ignore this node until it is \
             restarted"
        )
    } else {
        format!(
            "members know that start {mine} of this node was stopped, but it runs: {why}, and was stopped. Members ignore this \
             node until it is restarted"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn claim() -> impl Strategy<Value = Claim> {
        let rank = prop::sample::select(vec![
            MemberState::Alive,
            MemberState::Suspect,
            MemberState::Down,
            MemberState::Left,
        ]);
        (0u64..3, 0u64..3, rank).prop_map(Claim::from)
    }

    proptest! {
        #[test]
        fn merging_is_commutative_associative_and_idempotent(a in claim(), b in claim(), c in claim()) {
            prop_assert_eq!(a.max(b), b.max(a));
            prop_assert_eq!(a.max(b).max(c), a.max(b.max(c)));
            prop_assert_eq!(a.max(a), a);
            prop_assert_eq!(a == b, a.cmp(&b).is_eq(), "equal weight is the same claim");
        }

        #[test]
        fn run_ids_and_refutations_win(a in claim(), b in claim()) {
            prop_assert!(a < Claim::alive(a.boot + 1, 0), "a restart beats whatever was said before");
            if a.state != MemberState::Left {
                prop_assert!(a < Claim::alive(a.boot, a.incarnation + 1), "the same life refutes");
            }
            if a.state == MemberState::Left && b.state != MemberState::Left && b.boot == a.boot {
                prop_assert!(b < a, "who left has left, for this life");
            }
        }
    }
}
