//! The in-memory index: all keys, with pointers to their values in the log.
//!
//! `slots` is the index of one shard, and `changes` applies records to it. Each slot has an
//! `ordered` table that maps `packed` keys to their `entry`. The index also has the `fingerprints`
//! of the slots' clocks, the `expiries` of values with a TTL, and the counts of live bytes and
//! garbage (`space`). `victims` finds the data that compaction must move. The members of counters
//! and collections are in `collections`, and `subkeys` applies their records. `buckets` says which
//! slots have keys of a bucket. Not here: the bytes of values.

mod buckets;
mod changes;
pub(super) mod collections;
pub(super) mod entry;
pub(super) mod expiries;
pub(super) mod fingerprints;
pub(super) mod ordered;
pub(super) mod packed;
pub(super) mod slots;
pub(super) mod space;
pub(super) mod subkeys;
pub(super) mod victims;
