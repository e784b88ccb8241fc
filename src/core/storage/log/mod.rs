//! The on-disk format of the write-ahead log, and the buffers in front of it.
//!
//! - A `segment` is a file of `batch`es, and a batch holds `record`s.
//! - A `key_file` repeats a segment's records without the values.
//! - The `checkpoint` replaces the segments that compaction has `removed`.
//! - `staging` buffers batches until they are appended, and `tail` caches the latest ones.
//! - `damage` describes a corrupt batch.
//!
//! Not here: when something is written (`store`).

pub(super) mod batch;
pub(super) mod checkpoint;
pub(super) mod damage;
pub(super) mod key_file;
pub(super) mod record;
pub(super) mod removed;
pub(super) mod segment;
pub(super) mod staging;
pub(super) mod tail;
