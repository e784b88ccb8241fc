//! The commands on counters, hashes, sets and sorted sets.
//!
//! Each handler only translates: it returns a [`Plan`], which has the commands for the cluster and
//! says how their results become the reply. So one handler serves a command on its own (`run`),
//! and in a transaction or a pipeline, where the commands for a key travel together (`batch`).
//!
//! Not here: what the commands do (`shard::types`).

pub mod algebra;
pub mod batch;
mod call;
pub mod exclusive;
pub mod leases;
mod list;
pub mod members;
pub mod rename;
mod run;
pub mod sorted;
pub mod strings;

pub use call::{Plan, PlanResult};
pub use run::{is_typed, read_first, request, start};
