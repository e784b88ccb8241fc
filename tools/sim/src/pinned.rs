//! Tests that particular seeds fail once a rule is switched off, so that `.ci/run`
//! guards the rules of consensus without the many histories that would find them by chance.
//!
//! A change of the protocol changes the histories of all seeds. The test then goes on with the
//! following seeds, which only takes longer, and prints the one to pin instead.
//!
//! Not here: the rules that have a script (`testing::guards`).

use ringdove_protocol::rules::Rule;
use ringdove_protocol::testing::guards::sole_guard;

use crate::canaries::{ALL_FEATURES, SERIAL, limit_of, violations};
use crate::{clocks, discovery, register};

/// How many seeds are tried if the pinned one no longer fails, before `limit_of` scales that.
const SEEDS_MAX: u64 = 1_000;

/// For each rule, a seed of the histories that `canaries::catch` runs for it.
const PINNED: &[(Rule, u64)] = &[
    (Rule::ListAsksAgain, 98),
    (Rule::ListNamesTtl, 140),
    (Rule::ExpiryNeedsMajority, 80),
    (Rule::EndedTtlStays, 0),
    (Rule::TtlAgain, 0),
    (Rule::SerialWholeTurn, 165),
    (Rule::OneCoordinator, 5),
    (Rule::KeyQueue, 0),
    (Rule::SerialHigher, 75),
    (Rule::SerialOver, 59),
    (Rule::SerialOnce, 10),
    (Rule::SweepMarks, 1),
    (Rule::SyncVotes, 301_216),
    (Rule::SyncRing, 84),
    (Rule::Adopt, 4),
    (Rule::OldRing, 48),
    (Rule::OldestHalf, 154),
    (Rule::BallotNonce, 2_828),
    (Rule::CopyIsNew, 4),
    (Rule::WipeIsNew, 14),
    (Rule::Unanimous, 3),
    (Rule::VoteOnce, 15),
    (Rule::ExpectedVotes, 1),
    (Rule::WithdrawUnfounded, 14),
    (Rule::CallersFirst, 2),
    (Rule::ClusterNames, 0),
    (Rule::AddressWorks, 30),
    (Rule::KeepCalling, 3),
    (Rule::Closed, 304_834),
    (Rule::LastOut, 474),
    (Rule::Ready, 2),
    (Rule::NewestRing, 805),
    (Rule::AllFound, 1_797),
    (Rule::UnsureWaits, 821),
    (Rule::FoundingKept, 1_261),
    (Rule::FileRemembers, 2_229),
    (Rule::AvoidStalled, 0),
    (Rule::SlowIsNotDown, 1),
    (Rule::RecoverSlowly, 0),
    (Rule::CheckLanes, 0),
    (Rule::HearingOutranksRumour, 2),
    (Rule::HandOver, 0),
    (Rule::HandBack, 7),
    (Rule::YieldKeys, 0),
    (Rule::YieldByHandover, 0),
    (Rule::ConfirmAfterArrival, 6),
    (Rule::ConfirmNoOp, 0),
    (Rule::NewActorAfterRollback, 2),
    (Rule::CopyFollowsDelay, 0),
    (Rule::ReadyWithData, 0),
    (Rule::ReadyWithoutPlan, 5),
    (Rule::SucceededHasNoVote, 0),
    (Rule::PlanForReturned, 25),
    (Rule::TimeByMajority, 0),
    (Rule::TimeIsSaved, 0),
];

#[test]
fn each_pinned_seed_fails_only_without_its_rule() {
    for &(rule, pinned) in PINNED {
        let needs_rule = |seed: &u64| {
            !violations(rule, *seed, Some(rule)).is_empty()
                && violations(rule, *seed, None).is_empty()
        };
        let seed = (pinned..pinned + limit_of(rule, SEEDS_MAX)).find(needs_rule);
        let seed = seed.unwrap_or_else(|| panic!("no history needs {rule:?}"));
        if seed != pinned {
            eprintln!("pin seed {seed} for {rule:?}, because seed {pinned} no longer fails");
        }
    }
}

#[test]
fn each_rule_of_consensus_has_a_script_or_a_seed() {
    for rule in [SERIAL, register::RULES, discovery::RULES, clocks::RULES, ALL_FEATURES].concat() {
        let has_script = sole_guard(rule).is_some();
        assert!(has_script || PINNED.iter().any(|(other, _)| *other == rule), "{rule:?}");
    }
}
