//! The keys in memory: which there are, and where in the log their values lie.
//!
//! `slots` is the index of a shard. It keeps the keys of each slot in an `ordered` table of `packed` keys, each with
//! the entry that is `held` for it. Beside them are the `fingerprints` of the slots' clocks, the values that expire
//! (`expiries`), and how much of the log still counts (`worth`). Not here: bytes of values.

mod changes;
pub(super) mod entry;
pub(super) mod expiries;
pub(super) mod fingerprints;
pub(super) mod ordered;
pub(super) mod packed;
pub(super) mod slots;
pub(super) mod space;
pub(super) mod victims;
