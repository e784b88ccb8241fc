//! The commands on counters, hashes, sets and sorted sets.
//!
//! Each handler only translates: it returns a [`Plan`], which has the commands for the cluster and
//! says how their results become the reply. So one handler serves a command on its own (`run`),
//! and in a transaction or a pipeline, where the commands for a key travel together (`batch`).
//!
//! Not here: what the commands do (`shard::types`).

mod batch;
mod call;
mod paged_reply;
mod run;

pub use batch::{Batch, Handlers};
pub use call::{Call, Combine, Plan, PlanResult, content, standard};
pub use paged_reply::{Layout, List};
pub use run::{fetch, is_typed, read_first, request, results, start};
