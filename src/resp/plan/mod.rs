//! Runs plans. A [`Plan`] is the translation of a Redis command: it has the commands for the
//! cluster, and says how their results become the reply.
//!
//! So one plan serves a command on its own (`run`), in a script (`call`), and in a transaction or a
//! pipeline, where the commands for a key travel together (`batch`). `paged_reply` encodes the
//! members of a collection as they arrive. `read_and_write` runs the commands on plain values that
//! read before they write. `several_keys` lays out a request for a serial bucket or a watched key.
//!
//! Not here: the plan of any Redis command (`commands`), and what the cluster does with it
//! (`shard`).

mod batch;
mod call;
mod paged_reply;
mod read_and_write;
mod run;
mod several_keys;

pub use batch::{Batch, Handlers};
pub use call::{
    Call, Combine, Plan, PlanResult, SetOperation, content, description, integer, length, standard,
    whether_met,
};
pub use paged_reply::{Layout, List};
pub use read_and_write::{ReadAndWrite, needs_two_requests, read_and_write};
pub use run::{
    confirm_if_watched, fetch, fetch_calls, fetch_without_events, is_typed, read_first, request,
    results, start,
};
