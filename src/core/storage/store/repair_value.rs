//! Repairs a value in place when the disk has corrupted it.
//!
//! A dot names one value for ever, and a value has one encoding. So the value of another replica under the same dot has
//! exactly the bytes that were written here. Writing them to the same place makes the batch valid again, and the next
//! start finds a log without damage. (A new record would make the value readable, but the log would still be damaged.)
//!
//! Invariant: only the original bytes are written. Either the checksum or the rest must match the bytes that are still
//! there; and a crash in between leaves each sector in its old or its repaired state. Not here: fetching the value
//! (`shard::scrub`), and other damage to a batch: that is found, and refused, when the log is opened (`recover`).

use crate::causality::Value;
use crate::storage::files::names::file_name;
use crate::storage::log::record::{VALUE_CRC_BYTES, put_value};
use crate::storage::{Batch, Disk, Store, ValuePointer};

impl<D: Disk> Store<D> {
    /// Rewrites the corrupted value at this place. `false`, with nothing changed, when `value` is not the original or
    /// the disk refuses the write. It is durable once the next appended batch is.
    pub fn repair_value(&mut self, place: ValuePointer, value: &Value) -> bool {
        if self.poisoned().is_some() {
            return false;
        }
        let mut bytes = Vec::new();
        put_value(&mut bytes, value);
        let (file, offset) = (file_name(place.segment), u64::from(place.offset));
        let Ok(there) = self.disk_mut().read_now(&file, offset, place.len) else { return false };
        if there.len() != bytes.len() {
            return false;
        }
        let (crc, rest) = bytes.split_at(VALUE_CRC_BYTES);
        if !there.starts_with(crc) && !there.ends_with(rest) {
            return false;
        }
        let next = Batch(self.end().batch.0 + 1);
        self.segments.mark_dirty(place.segment, next);
        self.disk_mut().write(&file, offset, &bytes).is_ok()
    }
}
