//! What is in the files of a log, byte by byte, and the data on their way there.
//!
//! `staging` fills the open batch, and keeps the last ones in `tail`. It uses `segment`, which uses `keys`, the key
//! files; these use `record` and `batch`. A `checkpoint` stands for segments that are `removed`, and `damage` describes an
//! unreadable batch. Not here: when something is written (`store`).

pub(super) mod batch;
pub(super) mod checkpoint;
pub(super) mod damage;
pub(super) mod key_file;
pub(super) mod record;
pub(super) mod removed;
pub(super) mod segment;
pub(super) mod staging;
pub(super) mod tail;
