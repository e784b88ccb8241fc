//! Differential tests: the shard is compared with a small reference model, step by step, on random
//! histories.
//!
//! - `reference`: the rules of one slot, written independently of the shard
//! - `shard_model`: the data and the pending requests of one shard
//! - `cluster_model`, `inputs`, `outputs`: follow every step of every shard, and report the first
//!   difference
//! - `routing`: the replica that coordinates a routed write
//! - `confirmations`: batched reads, and the confirmations that they rely on
//! - `offers`: pages, deltas and comparisons that are fetched in pieces
//! - `overwrite_round2`: overwrites that are written again, because a replica named uncovered
//!   values
//! - `actors`: actors that are refused, listed as retired and folded, and stale slots that are
//!   reset
//! - `salvage`: the data that a damaged log still yields
//! - `transitions`: which nodes refuse requests and which count during replica set changes, and
//!   when a copy may be dropped
//! - `history`: the random histories
//!
//! The histories run the newest protocol with the default policies, and put a few nodes through
//! everything that the harness can do. Clients send writes of every kind, routed overwrites,
//! repeats, deletes, reads and batched reads, at every level and to any node. Frames are lost,
//! duplicated, held back and reordered. Connections break, nodes are wrongly considered down,
//! fsyncs stall, the power fails, nodes stop, and backups are restored. Some histories also retire
//! actors, some damage disks, and some change replica sets.
//!
//! Invariant: a difference names the history, the node and the event. So these tests find the step
//! in which a rule was broken, even if it has no consequence. In the end the replicas must become
//! equal. Not here: the other guarantees of a history as a whole, which the simulator checks.
//!
//! The model leaves out the following, which scripts and the simulator cover:
//!
//! - Commands that write, batched or not: data types, serial operations, transactions and history.
//!   So no key has a queue, and no forwarded command confirms its own slot.
//! - TTLs, and so the confirmations of expired values. Batches of several commands.
//! - The lookup of a retry, and the memory of operation IDs, for which the shards get no bytes.
//! - Routed deletes and repeats, and the order of one connection's routed writes.
//! - The handover of a node that stops or returns, and the wait for connections after an outage.
//! - Zones, relays, local and available requests, watches, the feed and lists of keys.
//! - The pace of a copy, the choice of its source, and reports of its progress. The model takes the
//!   shard's requests for pages and pieces as given, and does not extend them for slow peers.
//!
//! While replica sets change, only these changes and the quorum answers are checked: not routes, how
//! copies are joined, or where hints go. Those histories batch no reads and offer no deltas. Actors
//! are retired only while replica sets do not change, and all nodes learn of that at once.

mod actors;
mod cluster_model;
mod confirmations;
mod history;
mod inputs;
mod offers;
mod outputs;
mod overwrite_round2;
mod reference;
mod routing;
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

/// Plays a history until its end, or until its first difference from the reference.
fn play(kind: Kind, seed: u64) -> History {
    let mut history = History::new(kind, seed);
    for _ in 0..STEPS {
        history.step();
        if history.cluster.difference().is_some() {
            return history;
        }
    }
    history.end();
    history
}

/// Checks that a history follows the reference and converges. Returns how often each thing happened.
fn run(kind: Kind, seed: u64) -> Result<Vec<(&'static str, u64)>, String> {
    let mut history = play(kind, seed);
    let converged = history.converge();
    history.cluster.difference().map_or(converged, |why| Err(why.to_owned()))?;
    Ok(match kind {
        Kind::Plain | Kind::Retirements | Kind::Damage => history.cluster.watched().counts.all(),
        Kind::Moves => history.cluster.watched_transitions().counts.all(),
    })
}

#[test]
fn the_shard_does_what_the_reference_does() {
    let mut all = Met::new();
    for (kind, count) in HISTORIES {
        for seed in some_of(0..count) {
            let met = run(kind, seed).unwrap_or_else(|why| panic!("{kind:?} {seed}: {why}"));
            met.into_iter().for_each(|(what, count)| *all.entry(what).or_default() += count);
        }
    }
    let seldom: Vec<_> = all.iter().filter(|(_, count)| **count == 0).collect();
    assert!(seldom.is_empty() || !histories::all(), "never met: {seldom:?} of {all:?}");
}

/// Rules that these histories depend on: without one of them the reference soon notices. (Rules
/// that need a rarer order of events have scripts of their own, beside this folder.) Each with the
/// first history to try.
const NOTICED: [(Kind, Rule, u64); 36] = [
    (Kind::Plain, Rule::Contiguous, 0),
    (Kind::Plain, Rule::ClosedContext, 14),
    (Kind::Plain, Rule::PutContext, 0),
    (Kind::Plain, Rule::KeepResidual, 0),
    (Kind::Plain, Rule::CoveredStaysGone, 0),
    (Kind::Plain, Rule::AdoptLast, 0),
    (Kind::Plain, Rule::Attempts, 17),
    (Kind::Plain, Rule::AckAfterSync, 0),
    (Kind::Plain, Rule::HintAfterAck, 0),
    (Kind::Plain, Rule::HintIsNoCopy, 0),
    (Kind::Plain, Rule::StrictOwners, 21),
    (Kind::Plain, Rule::CountOnce, 0),
    (Kind::Plain, Rule::DeleteLog, 0),
    (Kind::Plain, Rule::Mark, 0),
    (Kind::Plain, Rule::InheritMark, 0),
    (Kind::Plain, Rule::JoinCovers, 6),
    (Kind::Plain, Rule::UnknownIsSaid, 22),
    (Kind::Plain, Rule::SupersedeSeen, 0),
    (Kind::Plain, Rule::OneCoordinator, 0),
    (Kind::Plain, Rule::ConfirmAfterArrival, 0),
    (Kind::Retirements, Rule::LifeFence, 8),
    (Kind::Retirements, Rule::NoHintsListed, 38),
    (Kind::Retirements, Rule::CloseCovered, 0),
    (Kind::Retirements, Rule::StartOver, 0),
    (Kind::Moves, Rule::SettledCounts, 0),
    (Kind::Moves, Rule::SeatFirst, 0),
    (Kind::Moves, Rule::Fence, 0),
    (Kind::Moves, Rule::AfterFence, 53),
    (Kind::Moves, Rule::Enough, 0),
    (Kind::Moves, Rule::EverySet, 41),
    (Kind::Moves, Rule::DropCovered, 100),
    (Kind::Damage, Rule::NotListedIsGone, 0),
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
        let differs =
            |seed: &u64| without(rule, || play(kind, *seed).cluster.difference().is_some());
        match (first..first + 60).find(differs) {
            Some(seed) => println!("{rule:?}: noticed in {kind:?} {seed}"),
            None => unnoticed.push(rule),
        }
    }
    assert!(unnoticed.is_empty(), "nothing differs without {unnoticed:?}");
}
