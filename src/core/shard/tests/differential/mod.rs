//! Differential tests: the shard is compared with a small reference model, step by step, on random
//! histories.
//!
//! - `reference`: the rules of one slot, written independently of the shard
//! - `shard_model`: the data and the pending requests of one shard
//! - `cluster_model`, `inputs`, `outputs`: follow every step of every shard, and report the first
//!   difference
//! - `overwrite_round2`: overwrites that are written again, because a replica named uncovered
//!   values
//! - `actors`: actors that are refused, listed as retired and folded, and stale slots that are
//!   reset
//! - `salvage`: the data that a damaged log still yields
//! - `transitions`: which nodes refuse requests and which count during replica set changes, and
//!   when a copy may be dropped
//! - `history`: the random histories
//!
//! The histories put a few nodes through everything that the harness can do. Clients send writes of
//! every kind, retries, deletes and reads, at every level and to any node. Frames are lost,
//! duplicated, held back and reordered. Connections break, nodes are wrongly considered down,
//! fsyncs stall, the power fails, nodes stop, and backups are restored. Some histories also retire
//! actors, some damage disks, and some change replica sets.
//!
//! Invariant: a difference names the history, the node and the event. So these tests find the step
//! in which a rule was broken, even if it has no consequence. Not here: the guarantees of a history
//! as a whole (`chaos`, and the simulator).
//!
//! While replica sets change, only these changes and the quorum answers are checked, not how copies
//! are joined or where hints go. Actors are retired only while replica sets do not change, and all
//! nodes learn of that at once.

mod actors;
mod cluster_model;
mod history;
mod inputs;
mod outputs;
mod overwrite_round2;
mod reference;
mod salvage;
mod shard_model;
mod transitions;

pub(in crate::shard) use cluster_model::{ClusterModel, Input, Shutdown};
pub(in crate::shard) use transitions::TransitionModel;

use std::collections::BTreeMap;

use history::{History, Kind};
use ringdove_protocol::rules::{Rule, without};
use ringdove_protocol::testing::histories::{self, some_of};

/// Steps of a history. Each makes a handful of steps of shards.
const STEPS: usize = 60;
/// How many histories of each kind are compared in every run of the tests: a few hundred steps of
/// shards each.
const HISTORIES: [(Kind, u64); 4] =
    [(Kind::Plain, 40), (Kind::Retirements, 30), (Kind::Moves, 8), (Kind::Damage, 10)];

/// How often each thing happened.
type Met = BTreeMap<&'static str, u64>;

/// The first difference from the reference in a history, if any, and how often each thing happened.
fn run(kind: Kind, seed: u64) -> (Option<String>, Met) {
    let mut history = History::new(kind, seed);
    for _ in 0..STEPS {
        history.step();
        if history.cluster.difference().is_some() {
            break;
        }
    }
    history.end();
    let met = match kind {
        Kind::Plain | Kind::Retirements | Kind::Damage => history.cluster.watched().counts.all(),
        Kind::Moves => history.cluster.watched_transitions().counts.all(),
    };
    let difference = history.cluster.difference();
    (difference.map(|why| format!("{kind:?} {seed}: {why}")), met.into_iter().collect())
}

#[test]
fn the_shard_does_what_the_reference_does() {
    let mut all = Met::new();
    for (kind, count) in HISTORIES {
        for seed in some_of(0..count) {
            let (difference, met) = run(kind, seed);
            assert!(difference.is_none(), "{}", difference.unwrap_or_default());
            met.into_iter().for_each(|(what, count)| *all.entry(what).or_default() += count);
        }
    }
    let seldom: Vec<_> = all.iter().filter(|(_, count)| **count == 0).collect();
    assert!(seldom.is_empty() || !histories::all(), "never met: {seldom:?} of {all:?}");
}

/// Rules that these histories depend on: without one of them the reference soon notices. (Rules
/// that need a rarer order of events have scripts of their own, beside this folder.) Each with the
/// first history to try.
const NOTICED: [(Kind, Rule, u64); 34] = [
    (Kind::Plain, Rule::Contiguous, 0),
    (Kind::Plain, Rule::ClosedContext, 10),
    (Kind::Plain, Rule::PutContext, 0),
    (Kind::Plain, Rule::KeepResidual, 0),
    (Kind::Plain, Rule::CoveredStaysGone, 0),
    (Kind::Plain, Rule::AdoptLast, 0),
    (Kind::Plain, Rule::Attempts, 0),
    (Kind::Plain, Rule::AckAfterSync, 0),
    (Kind::Plain, Rule::HintAfterAck, 0),
    (Kind::Plain, Rule::HintIsNoCopy, 0),
    (Kind::Plain, Rule::StrictOwners, 0),
    (Kind::Plain, Rule::CountOnce, 0),
    (Kind::Plain, Rule::DeleteLog, 0),
    (Kind::Plain, Rule::Mark, 0),
    (Kind::Plain, Rule::InheritMark, 0),
    (Kind::Plain, Rule::NotListedIsGone, 19),
    (Kind::Plain, Rule::JoinCovers, 4),
    (Kind::Plain, Rule::UnknownIsSaid, 0),
    (Kind::Plain, Rule::SupersedeSeen, 0),
    (Kind::Retirements, Rule::LifeFence, 5),
    (Kind::Retirements, Rule::NoHintsListed, 37),
    (Kind::Retirements, Rule::CloseCovered, 0),
    (Kind::Retirements, Rule::StartOver, 0),
    (Kind::Moves, Rule::SettledCounts, 0),
    (Kind::Moves, Rule::SeatFirst, 0),
    (Kind::Moves, Rule::Fence, 0),
    (Kind::Moves, Rule::AfterFence, 42),
    (Kind::Moves, Rule::Enough, 0),
    (Kind::Moves, Rule::EverySet, 15),
    (Kind::Moves, Rule::DropCovered, 100),
    (Kind::Damage, Rule::DamagedClock, 0),
    (Kind::Damage, Rule::SalvageSeen, 0),
    (Kind::Damage, Rule::TellAgain, 0),
    (Kind::Damage, Rule::RecoverFirst, 0),
];

#[test]
#[ignore = "checks the tests, by breaking rules"]
fn a_broken_rule_is_noticed() {
    let mut unnoticed = Vec::new();
    let few = if histories::all() { NOTICED.len() } else { 6 };
    for (kind, rule, first) in NOTICED.into_iter().rev().step_by(NOTICED.len() / few) {
        let differs = |seed: &u64| without(rule, || run(kind, *seed).0).is_some();
        match (first..first + 60).find(differs) {
            Some(seed) => println!("{rule:?}: noticed in {kind:?} {seed}"),
            None => unnoticed.push(rule),
        }
    }
    assert!(unnoticed.is_empty(), "nothing differs without {unnoticed:?}");
}
