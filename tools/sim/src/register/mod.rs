//! Histories of the ring register: every node may try to lead, and no ring may fork.
//!
//! Six machines found a cluster and change several of its members at a time. Messages are lost,
//! duplicated and reordered. Processes stop and return, with or without their last writes. Machines
//! are wiped or restored from backups, and know it. Removed machines are discarded as soon as they
//! say that they may go. The Paxos registers are the real ones ([`ringdove_control::register`]),
//! while the founding is a minimal model. Every fourth history tests the real founding instead
//! (`founding`), and every eighth a cluster of which many disks are restored at once (`restored`).
//! In another eighth, new members replace others, which have no vote although they may still run.
//!
//! The main checkers:
//!
//! - `fork`: each epoch has only one ring, whether chosen or learnt. No node is in two foundings.
//! - `vote`: founders are unanimous, and vote once.
//! - `stuck`: after healing, another epoch can be decided if a quorum of the newest ring is up.
//!
//! Invariant: the checkers count votes themselves, and know nothing of the registers' rules.
//!
//! Not here: time, heartbeats, leader election, and undetected disk rollbacks, which no vote
//! survives.

mod founding;
mod machine;
mod messages;
mod restored;
mod world;

use std::fmt;
use std::ops::Range;

use ringdove_protocol::rules::Rule;

use crate::{Violation, guarded};

/// The rules that these histories are about.
pub const RULES: &[Rule] = &[
    Rule::SyncVotes,
    Rule::SyncRing,
    Rule::Adopt,
    Rule::OldRing,
    Rule::OldestHalf,
    Rule::BallotNonce,
    Rule::CopyIsNew,
    Rule::WipeIsNew,
    Rule::Unanimous,
    Rule::VoteOnce,
    Rule::Closed,
    Rule::LastOut,
    Rule::Ready,
    Rule::NewestRing,
    Rule::AllFound,
    Rule::UnsureWaits,
    Rule::FoundingKept,
    Rule::FileRemembers,
];

/// What happened in a history, or in many.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Seen {
    /// Histories.
    pub histories: u64,
    /// Histories with a founding.
    pub founded: u64,
    /// Epochs reached.
    pub epochs: u64,
    /// Attempts to decide.
    pub attempts: u64,
    /// Proposals that the register refused: a member was not ready, or too few answered.
    pub refused: u64,
    /// Attempts that took over what another node had proposed.
    pub adopted: u64,
    /// Writes lost by a kill.
    pub writes_lost: u64,
    /// Machines wiped or restored from old copies.
    pub disks_back: u64,
    /// Machines discarded after they were removed.
    pub thrown_away: u64,
    /// Rings that successors founded, and those after them.
    pub refounded: u64,
    /// Rings with a member that was replaced, and has no vote.
    pub with_succeeded: u64,
}

impl Seen {
    fn add(&mut self, other: &Seen) {
        self.histories += other.histories;
        self.founded += other.founded;
        self.epochs += other.epochs;
        self.attempts += other.attempts;
        self.refused += other.refused;
        self.adopted += other.adopted;
        self.writes_lost += other.writes_lost;
        self.disks_back += other.disks_back;
        self.thrown_away += other.thrown_away;
        self.refounded += other.refounded;
        self.with_succeeded += other.with_succeeded;
    }

    /// Whether every kind of event occurred at least once.
    pub fn is_whole(&self) -> bool {
        let Seen { founded, epochs, attempts, refused, adopted, .. } = *self;
        let Seen { writes_lost, disks_back, thrown_away, refounded, with_succeeded, .. } = *self;
        let counts = [
            founded,
            epochs,
            attempts,
            refused,
            adopted,
            writes_lost,
            disks_back,
            thrown_away,
            refounded,
            with_succeeded,
        ];
        counts.into_iter().all(|count| count > 0)
    }
}

impl fmt::Display for Seen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} histories: {} founded, {} epochs of {} attempts ({} took over another's ring, {} proposals refused), \
             {} writes lost by kills, {} disks wiped or restored, {} removed members thrown away, {} epochs after \
             successors went on without a quorum, {} with a member that has no vote",
            self.histories,
            self.founded,
            self.epochs,
            self.attempts,
            self.adopted,
            self.refused,
            self.writes_lost,
            self.disks_back,
            self.thrown_away,
            self.refounded,
            self.with_succeeded
        )
    }
}

/// One history, with one rule switched off or none. A panic of a machine is a violation like any
/// other.
pub fn run(seed: u64, broken: Option<Rule>) -> (Seen, Vec<Violation>) {
    // Foundings and restored clusters are histories of their own kinds.
    let history = || match seed % 8 {
        3 | 7 => founding::run(seed),
        5 => restored::run(seed),
        _ => world::World::new(seed).run(),
    };
    guarded(broken, history).unwrap_or_else(|panic| (Seen::default(), vec![panic]))
}

/// Histories of these seeds, up to the first that breaks a promise.
pub fn run_seeds(seeds: Range<u64>, broken: Option<Rule>) -> (Seen, Option<(u64, Violation)>) {
    let mut sum = Seen::default();
    for seed in seeds {
        let (seen, violations) = run(seed, broken);
        sum.add(&seen);
        if let Some(first) = violations.into_iter().next() {
            return (sum, Some((seed, first)));
        }
    }
    (sum, None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringdove_protocol::testing::histories;

    #[test]
    fn no_history_forks_or_gets_stuck() {
        let (seen, failed) = run_seeds(histories::some_of(0..300), None);
        assert_eq!(failed, None);
        assert!(!histories::all() || seen.is_whole(), "vacuous: {seen}");
    }

    #[test]
    fn a_history_is_its_seed() {
        assert_eq!(run(7, None), run(7, None));
        assert_ne!(run(7, None).0, run(8, None).0);
    }

    /// Seeds that once broke a promise.
    #[test]
    fn regression_seeds_pass() {
        for seed in FOUND {
            assert_eq!(run(*seed, None).1, []);
        }
    }

    const FOUND: &[u64] = &[109, 733, 813, 1557, 3261];
}
