//! Repairs a corrupt value in place.
//!
//! A dot identifies one value for ever, and a value has exactly one encoding. So another replica's
//! value with the same dot has the very bytes that were written here. Writing them to the same
//! location makes the batch valid again, and the next start finds an undamaged log. A new record
//! would make the value readable, but would leave the log damaged.
//!
//! Invariant: only the original bytes are written, so a crash during the repair leaves each sector
//! in its old or its repaired state. Not here: fetching the value (`shard::repair::scrub`), and other
//! damage to a batch, which makes recovery refuse the log (`recover`).

use ringdove_protocol::causality::Value;

use crate::storage::files::names::file_name;
use crate::storage::log::record::{VALUE_CRC_BYTES, put_value};
use crate::storage::{Batch, Store, ValuePointer};

impl Store {
    /// Overwrites the corrupt value at this pointer. Returns `false` if `value` is not the original
    /// or the disk refuses the write. The repair is durable once the next appended batch is.
    pub fn repair_value(&mut self, pointer: ValuePointer, value: &Value) -> bool {
        if self.poisoned().is_some() {
            return false;
        }
        let mut bytes = Vec::new();
        put_value(&mut bytes, value);
        let (file, offset) = (file_name(pointer.segment), u64::from(pointer.offset));
        let Ok(there) = self.disk_mut().read_now(&file, offset, pointer.len) else { return false };
        // Compaction lengthens a corrupt value when it moves it, so such a value is never repaired
        // in place.
        if there.len() != bytes.len() {
            return false;
        }
        let (crc, rest) = bytes.split_at(VALUE_CRC_BYTES);
        // Either the checksum or the payload on disk must still match. That is the evidence that
        // these are the original bytes.
        if !there.starts_with(crc) && !there.ends_with(rest) {
            return false;
        }
        let next = Batch(self.end().batch.0 + 1);
        // Include this segment in the next batch's fsync.
        self.segments.mark_dirty(pointer.segment, next);
        self.disk_mut().write(&file, offset, &bytes).is_ok()
    }
}
