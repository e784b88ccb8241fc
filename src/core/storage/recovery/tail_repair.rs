//! Repairs the tail of a log after recovery has read all of it.
//!
//! Invariant: the repair can be repeated after an error. Not here: deciding what must be repaired
//! (`recover`).

use std::io;
use std::ops::Range;

use crate::storage::Disk;
use crate::storage::files::zeros::ZEROS;
use crate::storage::log::segment::Segments;

/// A range of bytes in a segment.
#[derive(Debug)]
pub(super) struct Extent {
    pub(super) segment: u32,
    pub(super) bytes: Range<usize>,
}

/// The writes that make all replayed batches durable and erase the torn tail.
#[derive(Debug)]
pub(in crate::storage) struct TailRepair {
    pub(super) maybe_unsynced: Vec<Extent>,
    pub(super) torn: Vec<Extent>,
}

impl TailRepair {
    /// Does all repairs. After an error it can be called again.
    pub(in crate::storage) fn run(
        &self,
        disk: &mut dyn Disk,
        segments: &Segments,
    ) -> io::Result<()> {
        let name = |extent: &Extent| {
            segments.get(extent.segment).expect("it was read from there").name.as_str()
        };
        let mut touched: Vec<&str> = Vec::new();
        // Write these batches again, because an fsync alone is not enough: after a failed fsync the
        // kernel may keep their pages cached and marked clean.
        for batches in self.maybe_unsynced.chunk_by(|a, b| a.segment == b.segment) {
            let (first, last) = (&batches[0], &batches[batches.len() - 1]);
            let (from, len) = (first.bytes.start, last.bytes.end - first.bytes.start);
            let bytes = disk.read_now(name(first), from as u64, len as u32)?;
            disk.write(name(first), from as u64, &bytes)?;
            touched.push(name(first));
        }
        // Zero the torn tail, so that its remains are not read as batches after later appends.
        for extent in &self.torn {
            for from in extent.bytes.clone().step_by(ZEROS.len()) {
                let len = ZEROS.len().min(extent.bytes.end - from);
                disk.write(name(extent), from as u64, &ZEROS[..len])?;
            }
            touched.push(name(extent));
        }
        touched.dedup();
        touched.into_iter().try_for_each(|name| disk.sync_handle(name)?.sync())
    }
}
