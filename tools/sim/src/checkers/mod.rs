//! The store's promises, each as a checker of the clients' history and the final state of the
//! disks.
//!
//! - [`lost`]: an acknowledged write is present, or was replaced by a write that had seen it.
//! - [`resurrection`]: nothing is present that an acknowledged write had replaced.
//! - [`overwrites`]: a quorum overwrite replaces all earlier quorum writes.
//! - [`phantom`]: every value shown was written to that key, and is unchanged.
//! - [`effect`]: a write reported as failed never has an effect.
//! - [`convergence`]: replicas end equal, other nodes keep nothing, and all reads agree.
//! - [`antichain`]: siblings are concurrent.
//! - [`regular`]: a read whose quorum overlaps a write's shows that write, or what replaced it.
//! - [`monotonic`]: a quorum read never returns an older state than an earlier one.
//! - [`again`]: a retry writes nothing new if its first attempt had succeeded on a quorum.
//! - [`session`]: a read with a floor shows what the floor covers, or what replaced it.
//! - [`expired`]: a value with a TTL is gone in the end, and no read shows it once the
//!   coordinator's clock has passed its deadline.
//! - [`deadlines`]: a read shows a value with the deadline that its renewals give it.
//! - [`residue`]: a deleted key leaves nothing, and no live record names it.
//! - [`commands`]: an increment or a member stays until a reset sees it or it expires, and no
//!   longer.
//! - [`exact`]: while nothing fails, the routed writes of a key have a serial order.
//! - [`twice`]: whatever fails, one of two acknowledged increments has read the other.
//! - [`kept_ttl`]: a write that races with a TTL does not leave its key without one.
//! - [`listings`]: a list has every key that a quorum read is sure to find.
//!
//! Some checks run during the history, in other modules:
//!
//! - `observer`: a dot identifies one event.
//! - `idle`: equal replicas clean up, and then the cluster becomes idle.
//! - `floors`, `clients::requests`: the answer "not yet" is true, and every read ends.
//! - `cluster::processes`: every hint is accounted for.
//!
//! Invariant: a checker knows the clients' history and the final state, but not the rules of the
//! protocol, so that a wrong rule cannot excuse itself.

mod again;
mod antichain;
pub(crate) mod commands;
mod convergence;
mod deadlines;
mod effect;
pub(crate) mod exact;
mod expired;
mod graph;
pub(crate) mod kept_ttl;
pub(crate) mod leases;
pub(crate) mod listings;
mod lost;
mod monotonic;
mod overwrites;
mod phantom;
mod regular;
mod residue;
mod resurrection;
pub(crate) mod serial;
mod session;
pub(crate) mod snapshots;
pub(crate) mod transactions;
pub(crate) mod twice;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use ringdove_protocol::causality::{Actor, Dot, DotSet, RetiredActors};
use ringdove_protocol::ring::Slot;

pub(crate) use convergence::{difference, unequal};
pub(crate) use graph::Graph;
pub(crate) use phantom::origin_of;

use crate::counts::Counts;
use crate::history::{History, OpId};
use crate::renewals::Observed;

/// A broken promise.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The name of the checker that reports the violation.
    pub checker: &'static str,
    /// A description of the violation.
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
    /// The node's index.
    pub(crate) node: usize,
    /// The run's slots of which the node is a replica.
    pub(crate) is_replica: BTreeSet<Slot>,
    /// The clock of each slot that has one.
    pub(crate) clocks: BTreeMap<Slot, DotSet>,
    /// The live dots of each key that has any, by the key's index in the history.
    pub(crate) entries: BTreeMap<usize, Vec<Dot>>,
    /// The dots of the renewals of each key's live values.
    pub(crate) renewals: BTreeMap<usize, Vec<Dot>>,
    /// The residual context of each key that has one, and the values that its renewals wait for.
    pub(crate) residuals: BTreeMap<usize, DotSet>,
    /// Hints not delivered yet.
    pub(crate) hints: usize,
    /// Why the node's logs keep live records, by key index. Filled in only at the end of a run.
    pub(crate) live: BTreeMap<usize, &'static str>,
}

/// A rollback of a node's disks that nothing detected.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SilentRestore {
    /// The node's index.
    pub(crate) node: usize,
    /// The time of the rollback.
    pub(crate) at: Duration,
    /// When the node again had a ring as new as the one before the rollback, or `None` if it has
    /// none yet. Until then it may accept requests for a partition that it had fenced.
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
    /// The reads at level `all`, through every node, after everything was healed.
    pub(crate) final_reads: &'a [OpId],
    /// The undetected rollbacks of disks.
    pub(crate) silent_restores: &'a [SilentRestore],
    /// The actor IDs in use in the end.
    pub(crate) actors: BTreeSet<Actor>,
    /// The actor IDs that are retired in the end.
    pub(crate) retired: &'a RetiredActors,
    /// The renewals that were minted.
    pub(crate) renewals: &'a Observed,
    /// Whether no disk lost fsynced data.
    pub(crate) disks_kept: bool,
    /// How many replicas a slot has, if that never changes.
    pub(crate) replica_set: Option<usize>,
    /// Whether the history's handovers name every loss that ends a promise.
    pub(crate) records_losses: bool,
}

/// Runs every checker.
pub(crate) fn check_all(evidence: &Evidence<'_>, counts: &mut Counts) -> Vec<Violation> {
    let mut found = Vec::new();
    found.extend(effect::check(evidence));
    found.extend(lost::check(evidence, counts));
    found.extend(resurrection::check(evidence));
    found.extend(overwrites::check(evidence, counts));
    found.extend(convergence::check(evidence));
    found.extend(antichain::check(evidence));
    found.extend(regular::check(evidence, counts));
    found.extend(monotonic::check(evidence, counts));
    found.extend(again::check(evidence, counts));
    found.extend(session::check(evidence, counts));
    found.extend(residue::check(evidence, counts));
    found.extend(expired::check(evidence, counts));
    found.extend(deadlines::check(evidence, counts));
    found
}
