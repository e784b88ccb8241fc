//! Reads everything that a store holds, and compares it with the journal of a run.

use std::path::Path;

use ringdove_core::storage::{ReadResult, RealDisk, RestoreFile, Store, StoreError, ValuePointer};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::Slot;

use super::change::{At, Contents};
use super::driver::{Driver, ID, SMALL};
use super::journal::Journal;

/// The contents of a store, and the values that it refused to return because they are corrupt.
pub fn contents(store: &mut Store) -> Result<(Contents, Vec<At>), String> {
    let (mut found, mut damaged) = (Contents::default(), Vec::new());
    let slots: Vec<Slot> = store.occupied().collect();
    let walked: Vec<_> = slots.iter().flat_map(|slot| store.walk(*slot, None)).collect();
    for ((_, key), entry) in walked {
        for (dot, pointer) in entry.values() {
            let at = (key.clone(), dot.counter);
            match read(store, &key, *pointer)? {
                Some(bytes) => drop(found.values.insert(at, bytes)),
                None => damaged.push(at),
            }
        }
    }
    let hints: Vec<_> = store.hints().map(|(_, head)| head.clone()).collect();
    for head in hints {
        for (dot, pointer) in &head.delta.values {
            let at = (head.key.clone(), dot.counter);
            match read(store, &head.key, *pointer)? {
                Some(bytes) => drop(found.hints.insert(at, bytes)),
                None => damaged.push(at),
            }
        }
    }
    found.clocks = store.slots().map(|slot| (slot, store.clock(slot).clone())).collect();
    let with_deletes: Vec<Slot> = store.slots_with_deletes().collect();
    let deletes = with_deletes.into_iter().flat_map(|slot| store.deletes(slot));
    found.deletes = deletes.map(|(dot, key)| (key, dot.counter)).collect();
    Ok((found, damaged))
}

/// A value's bytes, or `None` if the store reports them as corrupt.
fn read(store: &mut Store, key: &Key, pointer: ValuePointer) -> Result<Option<Vec<u8>>, String> {
    match store.read(pointer) {
        Ok(ReadResult::Now(value)) => Ok(Some(value.bytes.to_vec())),
        Ok(ReadResult::Later(_)) => Err("a real disk answered a read with a ticket".to_owned()),
        Err(StoreError::Damaged { .. } | StoreError::Rotten(_)) => Ok(None),
        Err(why) => Err(format!("key {key} cannot be read: {why}")),
    }
}

/// Compares a store with its journal, which was cut where the log ends.
pub fn same(store: &mut Store, journal: &Journal, seed: u64) -> Result<(), String> {
    let (found, damaged) = contents(store)?;
    if let Some((key, number)) = damaged.first() {
        return Err(format!("value {number} of key {key} is damaged"));
    }
    let expected = journal.contents(seed, u64::MAX);
    match found.differs_from(&expected) {
        Some(what) => Err(format!("{what} is not as it was written")),
        None => Ok(()),
    }
}

/// Opens a directory after a crash or a failed call, and checks every guarantee: all acknowledged
/// writes are there, followed by a prefix of the others; opening again changes nothing; and the
/// store accepts new writes.
pub fn after_crash(
    dir: &Path,
    guard_dir: &Path,
    seed: u64,
    mut journal: Journal,
) -> Result<(), String> {
    let opened = || {
        let disk = RealDisk::open(dir).map_err(|why| why.to_string())?;
        Store::open(disk, SMALL).map_err(|why| format!("a crash is taken for damage: {why}"))
    };
    let (mut store, first) = opened()?;
    let file = RestoreFile::open(guard_dir, ID).map_err(|why| format!("{why:?}"))?;
    let written = file.written(1).map_err(|why| why.to_string())?;
    if written.is_some_and(|written| written.reaches_beyond(&[store.end()])) {
        return Err("the log lacks batches that were written before the process ended".to_owned());
    }
    drop(file);
    journal.opened(first.batches)?;
    same(&mut store, &journal, seed)?;
    drop(store);
    let (mut store, again) = opened()?;
    if again.batches != first.batches {
        return Err(format!("the log ended at {}, then at {}", first.batches, again.batches));
    }
    same(&mut store, &journal, seed)?;
    drop(store);
    let disk = RealDisk::open(dir).map_err(|why| why.to_string())?;
    let mut driver = Driver::open(disk, guard_dir, seed, journal)?;
    driver.run(10).and_then(|()| driver.settle()).map_err(|why| format!("later writes: {why}"))?;
    same(&mut driver.store, &driver.journal, seed)?;
    let journal = driver.journal.clone();
    drop(driver);
    same(&mut opened()?.0, &journal, seed).map_err(|why| format!("after later writes: {why}"))
}
