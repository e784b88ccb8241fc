//! A hint as the index keeps it: the bytes of its record in the manifest, with pointers for its values.
//!
//! An outage may leave millions of hints, and a decoded one takes several times as much memory.

use ringdove_protocol::causality::{Resolve, RetiredActors};
use ringdove_protocol::fields::Reader;
use ringdove_protocol::ring::Slot;

use crate::storage::log::record::{Record, RecordWriter, Records};
use crate::storage::{Body, HintHead, HintId};

/// The bytes of a record's kind and length.
const RECORD_HEAD_BYTES: usize = 5;

/// An undelivered hint. [`Store::hint`](crate::storage::Store::hint) decodes all of it.
#[derive(Debug)]
pub struct PackedHint {
    /// The number of the member that the hint is for.
    pub owed_to: u16,
    /// The key's slot.
    pub slot: Slot,
    /// The segment that has its record.
    pub(super) recorded: u32,
    pub(super) record: Box<[u8]>,
}

impl PackedHint {
    pub(super) fn new(id: HintId, recorded: u32, head: HintHead) -> Self {
        let HintHead { owed_to, slot, key, delta } = head;
        let delta = delta.map(|_, pointer| Body::Kept(pointer));
        let mut record = Vec::with_capacity(128);
        RecordWriter::new(&mut record, &mut Vec::new()).hint(id, owed_to, slot, &key, &delta);
        // Shrinking the vector might keep its larger allocation.
        PackedHint { owed_to, slot, recorded, record: record.as_slice().into() }
    }

    pub(super) fn unpack(&self, retired: &RetiredActors) -> HintHead {
        let record = Records::of_manifest(&self.record).next().and_then(Result::ok);
        let mut record = record.expect("it was encoded by this process");
        record.resolve(retired).expect("actors are listed before a record covers them");
        let Record::Hint { owed_to, slot, key, delta, .. } = record else {
            unreachable!("it was encoded as a hint");
        };
        HintHead { owed_to, slot, key, delta: delta.map(|_, value| value.pointer()) }
    }

    /// The bytes of its key.
    pub fn key(&self) -> &[u8] {
        let mut reader = Reader::new(&self.record[RECORD_HEAD_BYTES..]);
        // The ID, the member and the slot come first.
        let key = reader.varint().and_then(|_| reader.take(4)).and_then(|_| reader.byte_string());
        key.expect("it was encoded by this process")
    }

    /// The bytes that it has on the heap.
    pub fn heap_bytes(&self) -> u64 {
        self.record.len() as u64
    }
}
