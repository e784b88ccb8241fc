//! Verifies a whole log: each batch, the chain of links between batches, and each value that a key
//! or a hint refers to.
//!
//! First the log is opened as a node would open it. That shows whether its records are consistent
//! and which values are live. Then every segment is scanned, to find all damage and not only the
//! first.
//!
//! Invariant: nothing is changed, so a node may run during the check. Not here: the other files of
//! a data directory (`check`).

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;

use ringdove_protocol::causality::Entry;
use ringdove_protocol::key::Key;

use super::live_values::LiveValues;
use super::manifest::FileChecksum;
use super::scan::{Damage, Scan};
use super::snapshot::{Snapshot, with_snapshot};
use crate::storage::files::names::file_name;
use crate::storage::log::record::decode_value;
use crate::storage::{Batch, FileName, LogEnd, Options, Store, StoreError, ValuePointer};

/// The result of verifying a log.
#[derive(Debug, Default)]
pub struct CheckedLog {
    /// The last batch.
    pub end: LogEnd,
    /// The number of keys with a value. 0 if the log cannot be opened.
    pub keys: u64,
    /// Every damaged location. File names are relative to the log's directory.
    pub damage: Vec<Damage>,
    /// Whether the node had lost synced data, and had not caught up yet.
    pub(in crate::storage) recovering: bool,
    /// The length and CRC-32C of each segment.
    pub(in crate::storage) sums: BTreeMap<FileName, FileChecksum>,
}

/// Verifies the log in a shard's directory. A log that ends before the batch `least` also counts as
/// damaged.
pub fn check_log(dir: &Path, least: Batch) -> Result<CheckedLog, StoreError> {
    with_snapshot(dir, |snapshot| {
        let refused = match Store::open(snapshot.clone(), Options::for_tool()) {
            Ok((store, _)) => {
                let live = LiveValues::of(entries(&store).flat_map(|(_, pointers)| pointers))?;
                let (mut checked, broken) = read(snapshot, &live, least)?;
                checked.keys = store.key_count();
                checked.recovering = store.recovering();
                name_keys(&store, broken, &mut checked.damage);
                return Ok(checked);
            }
            Err(why @ (StoreError::Damaged { .. } | StoreError::Foreign { .. })) => why,
            Err(why) => return Err(why),
        };
        // There is no index, so the live values are unknown, but the batches can still be scanned.
        let (mut checked, _) = read(snapshot, &LiveValues::default(), least)?;
        match refused {
            // The scan's report is more complete than recovery's, which stops at the first damage.
            _ if !checked.damage.is_empty() => {}
            StoreError::Damaged { file, offset, why } => {
                // All checksums match, so the records must contradict each other.
                checked.damage.push(Damage { file, offset, why, keys: Vec::new() });
            }
            why => return Err(why),
        }
        Ok(checked)
    })
}

/// Every key and hint that has values.
fn entries<'s>(store: &'s Store) -> Box<dyn Iterator<Item = (Key, Vec<ValuePointer>)> + 's> {
    let pointers =
        |entry: &Entry<ValuePointer>| entry.values().iter().map(|(_, pointer)| *pointer).collect();
    let keys = store.occupied().flat_map(|slot| store.walk(slot, None));
    let keys = keys.map(move |((_, key), entry)| (key, pointers(&entry)));
    let hints = store.hints().map(|(_, head)| {
        (head.key.clone(), head.delta.values.iter().map(|(_, pointer)| *pointer).collect())
    });
    Box::new(keys.chain(hints))
}

/// Scans the log and verifies these values. Also returns the corrupt ones.
pub(in crate::storage) fn read(
    snapshot: &Snapshot,
    live: &LiveValues,
    least: Batch,
) -> Result<(CheckedLog, Vec<ValuePointer>), StoreError> {
    let (mut scan, mut sums, mut broken) =
        (Scan::after(&snapshot.start), BTreeMap::new(), Vec::new());
    scan.must_reach(least);
    let last = snapshot.segments.last().copied().unwrap_or(0);
    let mut first = 0;
    // One buffer serves all segments, because the allocator is slow to return the memory of many.
    let mut bytes = Vec::new();
    for segment in snapshot.expected() {
        if segment < first {
            continue;
        }
        if let Some(range) = snapshot.start.removed.before(segment) {
            scan.skip_removed(range);
        }
        if snapshot.segments.binary_search(&segment).is_err() {
            scan.missing(segment);
            continue;
        }
        match snapshot.read_segment_into(segment, &mut bytes) {
            Err(why) if why.kind() == ErrorKind::NotFound => {
                // Compaction removed the segment during the check. That is not damage: its live
                // values were moved past the end of the snapshot.
                let range = snapshot.later_start()?.and_then(|start| start.removed.around(segment));
                let Some(range) = range.filter(|range| range.next <= last) else {
                    return Err(why.into());
                };
                scan.skip_removed(range);
                first = range.next;
                continue;
            }
            read => read?,
        }
        sums.insert(file_name(segment), FileChecksum::of(&bytes));
        scan.segment(segment, &bytes)?;
        broken.extend(live.in_segment(segment)?.into_iter().filter(|pointer| {
            let stored =
                bytes.get(pointer.offset as usize..(pointer.offset + pointer.len) as usize);
            stored.is_none_or(|stored| decode_value(stored).is_err())
        }));
    }
    let (end, damage) = scan.finish();
    Ok((CheckedLog { end: end.last, keys: 0, damage, recovering: false, sums }, broken))
}

/// Adds the corrupt values to `damage`, each with its keys.
fn name_keys(store: &Store, broken: Vec<ValuePointer>, damage: &mut Vec<Damage>) {
    if broken.is_empty() {
        return;
    }
    let mut keys: BTreeMap<ValuePointer, Vec<Key>> =
        broken.into_iter().map(|at| (at, Vec::new())).collect();
    for (key, pointers) in entries(store) {
        for pointer in pointers {
            if let Some(keys) = keys.get_mut(&pointer) {
                keys.push(key.parent());
            }
        }
    }
    damage.extend(keys.into_iter().map(|(pointer, keys)| {
        let why = "the value does not match its checksum".to_owned();
        Damage { file: file_name(pointer.segment), offset: pointer.offset.into(), why, keys }
    }));
}
