//! The shard beside a small reference, on random histories, step by step.
//!
//! | file | what |
//! |---|---|
//! | `reference` | the rules of one slot, written from the executable specification and from nothing else |
//! | `seat` | the data of one shard of one node, and its pending requests |
//! | `watch`, `hears`, `says` | follow every step of every shard, and report the first difference |
//! | `second` | overwrites that are written once more, because a replica named uncovered values |
//! | `lives` | actors that are refused, listed as retired and folded; copies that are too old for that |
//! | `salvage` | the data that a damaged log still yields |
//! | `seating` | replica changes: which nodes refuse, which count, when a copy may be dropped |
//! | `history` | the histories |
//!
//! The histories put a few nodes through everything that the harness can do: writes of every kind and retries, deletes,
//! reads at every level from any node; frames lost, doubled, held and out of order; lanes that break, nodes wrongly
//! considered down, syncs that wait, power cuts, stops, old copies of a disk. Some also list retired actors, some
//! damage disks, and some change replicas.
//!
//! Invariant: a difference names the history, the node, and the event. Not here: guarantees of a history as a whole
//! (`chaos`, and the simulator). This finds the step in which a rule was broken, even if it has no consequence. While
//! replicas change, only these changes and the answers to quorums are followed: not how copies are joined, nor where
//! hints go. Actors are listed only while replica sets stay as they are, and all nodes hear of that at once.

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

use crate::histories::{self, some_of};
use crate::rules::{Rule, without};
use history::{History, Kind};

/// Steps of a history. Each makes a handful of steps of shards.
const STEPS: usize = 60;
/// How many histories of each kind are compared in every run of the tests: a few hundred steps of shards each.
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

/// Rules that these histories depend on: without one of them the reference soon notices. (Rules that need a rarer order
/// of events have scripts of their own, beside this folder.) Each with the first history to try.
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
