//! The index: all keys, with pointers to their values in the log.
//!
//! The entries are rows of sorted runs on the disk (`stored`, `rows`), and the tables in memory are
//! their cache (`cache`). From time to time `saving` copies the changed entries into a `cut`, which
//! becomes a new run, and everything else into the `manifest`.
//! `walk` reads tables and runs as one, `names` and `name_changes` have the keys in byte order,
//! and `describe` prints
//! the files.
//!
//! `slots` is the index of one shard, `changes` applies records to it, and `dropping` empties slots. Each slot has an
//! `ordered` table that maps `packed` keys to their `entry`. The members of counters and collections
//! are in `collections`, each key with its `summary`, and `subkeys` applies their records.
//!
//! Some state is always in memory: the `fingerprints` of the slots' clocks, the next `deadlines`,
//! the counts of live bytes and garbage (`space`), which slots have keys of which `buckets`,
//! and the `hints`. `victims` finds the data that compaction must move. Not here: the bytes of values.

mod buckets;
mod cache;
mod changes;
pub(super) mod collections;
pub(super) mod cut;
pub(super) mod deadlines;
pub(super) mod describe;
mod dropping;
pub(super) mod entry;
pub(super) mod fingerprints;
pub(super) mod hints;
pub(super) mod manifest;
mod name_changes;
pub(super) mod names;
pub(super) mod options;
pub(super) mod ordered;
pub(super) mod packed;
mod range_contexts;
mod rows;
mod saving;
pub(super) mod slots;
pub(super) mod space;
pub(super) mod stored;
pub(super) mod subkeys;
mod summaries;
pub(super) mod summary;
#[cfg(test)]
mod tests;
pub(super) mod victims;
pub(super) mod walk;
