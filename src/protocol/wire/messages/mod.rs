//! What frames carry. `message` lists the messages of the data plane, `payload` sorts them by direction,
//! and `table` states the properties of each kind. The other modules are what only members send each other.

pub(super) mod attempt;
pub(super) mod batch;
pub(super) mod copy;
pub(super) mod journal;
pub(super) mod message;
pub(super) mod payload;
pub(super) mod peer;
pub(super) mod relay;
pub(super) mod resolve;
mod shard_problems;
pub(super) mod table;
