//! Scripts: their form and limits, the interface of the engine that runs them, and their share of a
//! shard's time.

pub(super) mod script;
pub(super) mod script_engine;
pub(super) mod script_share;
