//! Claims about members, merged: the larger claim stays.
//!
//! Invariant: what is known after some news does not depend on their order, nor on how often they came (the order of
//! [`Claim`]). Only members of the ring in force have claims, so no removed member comes back. A claim is passed on
//! only when it changed something here. Every wrong claim about this process is refuted. Not here: finding silent
//! members (`detector`).

use super::super::{Effect, Now};
use super::fingerprints::print;
use super::{Membership, detector};
use crate::ring::MemberNumber;
use crate::wire::gossip::{Claim, Details, Digest, Essentials, MAX_ACCUSERS, MemberState, News};

/// How news came.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    /// By a rumour, from the member itself, or by this node's own judgement: others must hear it.
    Spreads,
    /// By comparing what two members know: others will get it the same way.
    Settled,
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
        let News { of, claim, accusers, essentials, details } = news;
        if of == self.me {
            return self.hear_of_me(claim, effects);
        }
        let Some(known) = self.known.get_mut(&of) else { return false };
        let learnt = known.learn(essentials, details);
        if learnt {
            self.to_compare.insert(of);
        }
        let before = known.claim;
        let larger = before.is_none_or(|before| before < claim);
        let accused = before == Some(claim)
            && claim.rank == MemberState::Suspect
            && add_accusers(&mut known.accusers, &accusers);
        if larger {
            known.claim = Some(claim);
            known.lived(claim.boot, now);
            known.accusers.clear();
            if claim.rank == MemberState::Suspect {
                add_accusers(&mut known.accusers, &accusers);
            }
        }
        if !(learnt || larger || accused) {
            return false;
        }
        self.reprint(of);
        self.changed = true;
        if larger {
            self.claimed(now, of, before, claim, effects);
        }
        if source == Source::Spreads && (larger || accused) {
            self.rumours.start(of);
        }
        true
    }

    /// What follows from a larger claim.
    fn claimed(
        &mut self,
        now: Now,
        of: MemberNumber,
        before: Option<Claim>,
        claim: Claim,
        effects: &mut Vec<Effect>,
    ) {
        self.detector.suspicions.remove(&of);
        match claim.rank {
            MemberState::Alive => {
                let another_run_id = before.is_none_or(|before| before.boot < claim.boot);
                if let Some(known) = self.known.get_mut(&of)
                    && another_run_id
                {
                    (known.doubted, known.unreachable) = (false, false);
                }
                self.sign(of);
            }
            MemberState::Suspect => {
                self.detector.suspicions.insert(of, now);
                if self.confirms(of) {
                    self.inquire(now, of, effects);
                }
            }
            MemberState::Down | MemberState::Left => {
                self.detector.inquiries.remove(&of);
                if let Some(known) = self.known.get_mut(&of) {
                    known.doubted = false;
                }
            }
        }
    }

    /// Another member claims something of this node: refutes it if it is wrong.
    fn hear_of_me(&mut self, claim: Claim, effects: &mut Vec<Effect>) -> bool {
        let mine = self.voice.claim();
        if claim <= mine {
            return false;
        }
        if claim.boot > mine.boot && !self.rolled_back {
            // The state that a later start saved is not on this disk.
            (self.rolled_back, self.changed) = (true, true);
        }
        if claim.boot > mine.boot || claim.rank == MemberState::Left {
            if !self.outlived {
                self.outlived = true;
                effects.push(Effect::Log(log::Level::Error, outlived(claim, mine.boot)));
            }
            return false;
        }
        self.detector.strained(1);
        self.reassert(claim.incarnation.saturating_add(1));
        true
    }

    /// Claims that this node is alive, overriding all earlier claims.
    pub(super) fn reassert(&mut self, incarnation: u64) {
        self.voice.incarnation = incarnation;
        self.reprint(self.me);
        self.rumours.start(self.me);
    }

    /// This node itself found a member silent.
    pub(super) fn accuse(&mut self, now: Now, of: MemberNumber, effects: &mut Vec<Effect>) {
        let Some(claim) = self.known.get(&of).and_then(|known| known.claim) else { return };
        if !matches!(claim.rank, MemberState::Alive | MemberState::Suspect) {
            return;
        }
        let (claim, accusers) = (claim.ranked(MemberState::Suspect), vec![self.me]);
        let news = News { of, claim, accusers, essentials: None, details: None };
        self.merge(now, news, Source::Spreads, effects);
        // The accused is told first, because it may well be alive.
        self.send_rumours(of, effects);
    }

    /// A suspicion was not refuted in time.
    pub(super) fn condemn(&mut self, now: Now, of: MemberNumber, effects: &mut Vec<Effect>) {
        let Some(claim) = self.known.get(&of).and_then(|known| known.claim) else { return };
        let claim = claim.ranked(MemberState::Down);
        let news = News { of, claim, accusers: Vec::new(), essentials: None, details: None };
        self.merge(now, news, Source::Spreads, effects);
    }

    /// Brings a member's part of the fingerprint up to date.
    pub(super) fn reprint(&mut self, of: MemberNumber) {
        if of == self.me {
            let new = print(&self.voice.digest(of));
            self.prints.replace(of, std::mem::replace(&mut self.my_print, new), new);
        } else if let Some(known) = self.known.get_mut(&of) {
            let new = print(&known.digest(of));
            self.prints.replace(of, std::mem::replace(&mut known.print, new), new);
        }
    }

    /// What a node with this digest of a member lacks: first the member's address, then the rest.
    pub(super) fn newer(&self, than: &Digest) -> (Option<News>, Option<News>) {
        let own = self.digest(than.of);
        let Some((own, claim)) = own.and_then(|own| own.claim.map(|claim| (own, claim))) else {
            return (None, None);
        };
        let (essentials, details) = self.told(than.of);
        let essentials = essentials.filter(|_| than.essentials < own.essentials);
        let details = details.filter(|_| than.details < own.details);
        let accusers = self.known.get(&than.of).map(|known| known.accusers.clone());
        let accusers = accusers.unwrap_or_default();
        let first = News { of: than.of, claim, accusers, essentials, details: None };
        let second =
            details.map(|it| News { essentials: None, details: Some(it), ..first.clone() });
        let some = than.claim < Some(claim) || first.essentials.is_some();
        (some.then_some(first), second)
    }

    pub(super) fn told(&self, of: MemberNumber) -> (Option<Essentials>, Option<Details>) {
        if of == self.me {
            return (Some(self.voice.essentials()), Some(self.voice.details()));
        }
        let known = self.known.get(&of);
        (known.and_then(|it| it.essentials), known.and_then(|it| it.details.clone()))
    }

    /// How much this node knows of a member of its ring.
    pub(super) fn digest(&self, of: MemberNumber) -> Option<Digest> {
        if of == self.me {
            return Some(self.voice.digest(of));
        }
        self.known.get(&of).map(|known| known.digest(of))
    }

    /// Whether this node must check a suspicion: it is in the small committee that all members pick alike.
    fn confirms(&self, suspect: MemberNumber) -> bool {
        let accused = self.known.get(&suspect).is_some_and(|it| it.accusers.contains(&self.me));
        let mine = detector::rendezvous(suspect, self.me);
        let alive = self.known.iter().filter(|(_, known)| known.rank() == Some(MemberState::Alive));
        let before = alive.filter(|(other, _)| detector::rendezvous(suspect, **other) < mine);
        !accused && before.take(detector::COMMITTEE).count() < detector::COMMITTEE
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
        let claimed = claim.boot;
        format!(
            "members know start {claimed} of this node, but this is start {mine}: {why}. Members ignore this node until it is \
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
            if a.rank != MemberState::Left {
                prop_assert!(a < Claim::alive(a.boot, a.incarnation + 1), "the same life refutes");
            }
            if a.rank == MemberState::Left && b.rank != MemberState::Left && b.boot == a.boot {
                prop_assert!(b < a, "who left has left, for this life");
            }
        }
    }
}
