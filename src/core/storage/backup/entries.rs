//! Reads the keys and values of a backup without running a node.
//!
//! Invariant: nothing is changed or locked, so the backup may be on a read-only disk. Not here:
//! whether the backup is complete (`check`).

use std::collections::BTreeMap;
use std::io;
use std::ops::ControlFlow;
use std::path::Path;

use ringdove_protocol::causality::{Entry, Value};
use ringdove_protocol::key::Key;

use super::snapshot::{Snapshot, with_snapshot};
use super::typed::{TypedValue, typed_values};
use super::writer::BackupError;
use crate::storage::{
    Options, ReadResult, RealDisk, SalvageReport, Store, StoreError, ValuePointer, salvage,
};

/// What a key of a backup holds. After concurrent writes of different types, it has several.
#[derive(Debug, Clone, Default)]
pub struct BackupEntry {
    /// The plain values, including those that have expired, unless they are part of a counter.
    pub plain: Entry<Value>,
    /// The counter and the collections.
    pub typed: Vec<TypedValue>,
}

/// Calls `visit` for each key of a backup that has `shards` logs, always in the same order, until
/// `visit` breaks. Counters and collections are shown as they are at `now_ms`.
///
/// Hints are left out: they are writes for other members, and nothing in this backup shows whether
/// they were overwritten since.
pub fn read_entries(
    backup: &Path,
    shards: usize,
    now_ms: u64,
    mut visit: impl FnMut(Key, BackupEntry) -> ControlFlow<()>,
) -> Result<(), BackupError> {
    for dir in (0..shards).map(|shard| backup.join(format!("shard-{shard}"))) {
        let read = with_snapshot(&dir, |snapshot| read_log(snapshot, now_ms, &mut visit));
        if read.map_err(|why| BackupError::Log { dir, why })?.is_break() {
            break;
        }
    }
    Ok(())
}

/// Writes the intact keys of the damaged log in `dir` as a new log into the directory `into`, which
/// [`read_entries`] can read.
pub fn salvage_copy(dir: &Path, into: &Path) -> Result<SalvageReport, BackupError> {
    let copy = RealDisk::open(into).map_err(BackupError::Directory)?;
    let damaged = Snapshot::of_damaged(dir);
    let saved = damaged.and_then(|mut damaged| salvage(&mut damaged, copy, Options::for_tool()));
    saved.map_err(|why| BackupError::Log { dir: dir.to_owned(), why })
}

fn read_log(
    snapshot: &Snapshot,
    now_ms: u64,
    visit: &mut impl FnMut(Key, BackupEntry) -> ControlFlow<()>,
) -> Result<ControlFlow<()>, StoreError> {
    let (mut store, _) = Store::open(snapshot.clone(), Options::for_tool())?;
    for slot in store.occupied().collect::<Vec<_>>() {
        let mut typed = BTreeMap::new();
        for (key, values) in typed_values(&mut store, slot, now_ms) {
            typed.insert(key, values?);
        }
        for ((_, key), entry) in store.walk_plain(slot, None).collect::<Vec<_>>() {
            let typed = typed.remove(&key).unwrap_or_default();
            let is_counter = typed.iter().any(TypedValue::is_counter);
            let plain = if is_counter { Entry::default() } else { load(&mut store, &entry)? };
            if visit(key, BackupEntry { plain, typed }).is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        let entry = |typed| BackupEntry { plain: Entry::default(), typed };
        if typed.into_iter().any(|(key, typed)| visit(key, entry(typed)).is_break()) {
            return Ok(ControlFlow::Break(()));
        }
    }
    Ok(ControlFlow::Continue(()))
}

/// Replaces the value pointers of an entry by the values that they point to.
fn load(store: &mut Store, entry: &Entry<ValuePointer>) -> Result<Entry<Value>, StoreError> {
    let mut values = Vec::with_capacity(entry.values().len());
    for (dot, pointer) in entry.values() {
        let ReadResult::Now(value) = store.read(*pointer)? else {
            return Err(io::Error::other("a read of a backup was deferred").into());
        };
        values.push((*dot, value));
    }
    Ok(Entry::from_parts(values, entry.residual().clone()).with_renewals(entry.renewals().clone()))
}
