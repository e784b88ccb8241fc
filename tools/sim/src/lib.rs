//! Simulates whole Ringdove clusters on virtual time, network and disks, from one seed, and checks
//! their promises.
//!
//! The state machines are the real ones: [`ringdove_core::shard::Shard`] over
//! [`ringdove_core::storage::Store`], with every frame passed through the real codec. Everything around
//! them is simulated: time, links, disks, the clients, and in most profiles the failure detector. Each seed draws its
//! own mix of cluster size, workload and faults. When the faults end, the cluster must become
//! quiet, and then the checkers examine the clients' history and the disks. This is deterministic
//! simulation testing, as in FoundationDB (Zhou et al. 2021).
//!
//! Invariant: a seed and its options determine every byte of a run.
//!
//! Not here: real sockets, disks and clocks. Tests with real processes must find what the model of
//! the simulation hides.

pub mod batch;
mod batched;
mod calls;
pub mod canaries;
mod checkers;
pub mod cli;
mod clients;
pub mod clocks;
mod cluster;
pub mod copies;
mod counts;
pub mod discovery;
mod dot_origins;
mod event_queue;
mod faults;
mod floors;
#[cfg(test)]
mod histories;
mod history;
mod idle;
mod machines;
pub mod members;
mod mix;
mod moves;
mod network;
mod node;
mod nodes;
mod observer;
#[cfg(all(test, feature = "canaries"))]
mod pinned;
mod promises;
mod random;
pub mod register;
mod renewals;
mod replica_sets;
mod setup;
mod trace;
mod value;
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};

use ringdove_protocol::rules::Rule;

pub use checkers::Violation;
pub use counts::Counts;
pub use mix::Profile;
pub use world::phases::Report;

/// The parameters of a run other than its seed.
#[derive(Debug, Clone, Copy, Default)]
pub struct Options {
    /// How many nodes; each seed draws its own number when `None`.
    pub nodes: Option<usize>,
    /// Which kinds of faults.
    pub profile: Profile,
    /// Whether runs with replica set changes leave out all restores, wipes and copies of disks.
    pub disks_stay: bool,
    /// Whether the index is on the disk, with a cache of a few entries and faults of its own.
    pub small_cache: bool,
    /// Whether the trace is kept.
    pub trace: bool,
    /// Whether the history is kept, as JSON lines.
    pub export: bool,
    /// The rule that is switched off, if one is.
    pub broken: Option<Rule>,
}

/// Runs one seed. A panic of a state machine is reported as a violation.
pub fn run(seed: u64, options: Options) -> Report {
    let report = guarded(options.broken, || world::phases::run(seed, options));
    report.unwrap_or_else(|panic| Report { violations: vec![panic], ..Report::default() })
}

/// Runs a history with one rule switched off or none, and turns a panic into a violation.
fn guarded<T>(broken: Option<Rule>, history: impl FnOnce() -> T) -> Result<T, Violation> {
    let run = AssertUnwindSafe(|| {
        #[cfg(feature = "canaries")]
        if let Some(rule) = broken {
            return ringdove_protocol::rules::without(rule, history);
        }
        assert!(broken.is_none(), "this build breaks no rules");
        history()
    });
    catch_unwind(run).map_err(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        Violation::new("panic", text.unwrap_or_else(|| "with no message".to_owned()))
    })
}
