//! The promises, each as a checker over what clients saw and what disks hold in the end.
//!
//! | checker | says |
//! |---|---|
//! | [`lost`] | an acknowledged write is there, or replaced by a write that had seen it |
//! | [`resurrection`] | nothing is there that an acknowledged write had replaced |
//! | [`overwrites`] | a strict quorum overwrite replaces all earlier strict quorum writes |
//! | [`phantom`] | every value shown was written, to that key, unchanged |
//! | [`effect`] | a write reported as failed never has an effect |
//! | [`convergence`] | replicas end equal, no other node keeps anything, every node reads the same |
//! | [`antichain`] | values shown beside each other are concurrent |
//! | [`regular`] | a read whose quorum overlaps a write's shows that write, or what replaced it |
//! | [`session`] | a read with a floor shows what the floor covers, or what replaced it |
//! | [`expired`] | a value with a lifetime is gone in the end, and no read shows it after that by its coordinator's clock |
//! | [`deadlines`] | a read shows a value with the deadline that its renewals give it |
//! | [`residue`] | a deleted key leaves nothing, and no live record names it |
//! | `watch` | a dot names one event |
//! | `idle` | equal copies are cleaned up, and then the cluster goes quiet |
//! | `floors`, `requests` | "not yet" is true, and every read ends |
//! | `process` | every hint is accounted for |
//!
//! Invariant: a checker knows the clients' history and the final state, not the rules that are meant
//! to bring it about, so that a wrong rule cannot excuse itself.

mod antichain;
mod convergence;
mod deadlines;
mod effect;
mod expired;
mod graph;
mod lost;
mod overwrites;
mod phantom;
mod regular;
mod residue;
mod resurrection;
mod session;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use ringdove::causality::{Actor, Dot, DotSet, RetiredActors};
use ringdove::ring::Slot;

pub(crate) use convergence::{difference, unequal};
pub(crate) use graph::Graph;
pub(crate) use phantom::origin_of;

use crate::counts::Counts;
use crate::history::{History, OpId};
use crate::renewals::Observed;

/// A broken promise.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The checker that reports it.
    pub checker: &'static str,
    /// What it found.
    pub what: String,
}

impl Violation {
    /// A violation that this checker found.
    pub(crate) fn new(checker: &'static str, what: impl Into<String>) -> Self {
        Violation { checker, what: what.into() }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.checker, self.what)
    }
}

/// What one node holds of the run's keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Dump {
    /// The node's place.
    pub(crate) node: usize,
    /// The run's slots of which it is a replica.
    pub(crate) is_replica: BTreeSet<Slot>,
    /// The clock of each slot that has one.
    pub(crate) clocks: BTreeMap<Slot, DotSet>,
    /// The live dots of each key that has any, by its place in the history.
    pub(crate) entries: BTreeMap<usize, Vec<Dot>>,
    /// The dots of the renewals of those values.
    pub(crate) renewals: BTreeMap<usize, Vec<Dot>>,
    /// The residual context of each key that has one, and the values that its renewals wait for.
    pub(crate) residuals: BTreeMap<usize, DotSet>,
    /// Hints not delivered yet.
    pub(crate) hints: usize,
    /// Why its logs keep live records, by the key that they name. Filled in at the end only.
    pub(crate) live: BTreeMap<usize, &'static str>,
}

/// A disk that went back in time unnoticed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Silent {
    /// The node's place.
    pub(crate) node: usize,
    /// When.
    pub(crate) at: Duration,
    /// When its node had a ring again that is as new as the one before: until then it may accept requests for a
    /// partition that it had refused. `None` as long as it has none.
    pub(crate) until: Option<Duration>,
}

/// The input of the checkers.
pub(crate) struct Evidence<'a> {
    /// What clients did and saw.
    pub(crate) history: &'a History,
    /// What nodes hold in the end.
    pub(crate) dumps: &'a [Dump],
    /// Per key, the writes present in the end at any replica.
    pub(crate) present: Vec<BTreeSet<OpId>>,
    /// Per key, which write had seen which.
    pub(crate) graphs: Vec<Graph>,
    /// The reads at all replicas, from every node, after everything was healed.
    pub(crate) final_reads: &'a [OpId],
    /// When disks went back in time unnoticed.
    pub(crate) silent_restores: &'a [Silent],
    /// The actor IDs in use in the end.
    pub(crate) actors: BTreeSet<Actor>,
    /// The actor IDs retired by then.
    pub(crate) dead: &'a RetiredActors,
    /// The renewals that were minted.
    pub(crate) renewals: &'a Observed,
    /// Whether no disk lost synced data.
    pub(crate) disks_kept: bool,
    /// How many replicas a slot has, if that never changes.
    pub(crate) replica_set: Option<usize>,
}

/// Runs every checker.
pub(crate) fn judge(evidence: &Evidence<'_>, counts: &mut Counts) -> Vec<Violation> {
    let mut found = Vec::new();
    found.extend(effect::check(evidence));
    found.extend(lost::check(evidence, counts));
    found.extend(resurrection::check(evidence));
    found.extend(overwrites::check(evidence, counts));
    found.extend(convergence::check(evidence));
    found.extend(antichain::check(evidence));
    found.extend(regular::check(evidence, counts));
    found.extend(session::check(evidence, counts));
    found.extend(residue::check(evidence, counts));
    found.extend(expired::check(evidence, counts));
    found.extend(deadlines::check(evidence, counts));
    found
}
