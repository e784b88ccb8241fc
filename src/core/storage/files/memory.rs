//! An in-memory disk with deterministic fault injection: lost and torn writes, delayed reads, and
//! failed calls.
//!
//! Every file has the contents that readers see and its durable contents. They differ by the writes
//! that no fsync has covered.
//!
//! - A power loss treats each 512-byte sector separately: any prefix of the writes to that sector
//!   may have reached it.
//! - Killing the process loses no written data.
//! - A failed fsync behaves as on Linux: the writes that it covered are never retried, yet readers
//!   see them until the power fails.
//!
//! Clones share the disk, so a simulator can hold it while stores are opened and closed.
//!
//! Invariant: the same seed and the same calls give the same outcome. No fault except
//! [`MemoryDisk::flip`] loses data that a successful fsync covered. Not here: time. The simulator
//! decides when to run a [`MemorySync`] and when to call [`MemoryDisk::take_due_reads`].

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

use super::contents::{DiskCall, Fault, File, Shared, WaitingRead, no_space};
use super::disk::FileChange;
use super::index_files::{Contents, IndexFiles, ReadableFile};
use crate::storage::{Disk, DiskRead, Examine, FileName, MakeHandle, ReadTicket, SyncHandle};

/// A directory of files in memory.
#[derive(Debug, Clone)]
pub struct MemoryDisk {
    shared: Arc<Mutex<Shared>>,
}

/// Makes durable everything that was written to one file before this handle was created.
#[derive(Debug)]
pub struct MemorySync {
    shared: Arc<Mutex<Shared>>,
    file: FileName,
    /// The handle covers the writes before this number.
    before: u64,
}

/// Creates, reads or removes files of a [`MemoryDisk`].
#[derive(Debug)]
pub struct MemoryMake {
    shared: Arc<Mutex<Shared>>,
    change: FileChange,
}

impl MemoryDisk {
    /// An empty disk whose random behaviour follows from `seed`.
    pub fn new(seed: u64) -> Self {
        let shared = Shared {
            files: BTreeMap::new(),
            removed: BTreeMap::new(),
            rng: ChaCha8Rng::seed_from_u64(seed),
            writes: 0,
            tickets: 0,
            waiting: Vec::new(),
            later: 0.0,
            pages: None,
            calls: 0,
            fault: None,
            armed: BTreeSet::new(),
            disarmed: BTreeMap::new(),
            capacity: None,
            refuses_overwrites: false,
            bad_bytes: Vec::new(),
        };
        MemoryDisk { shared: Arc::new(Mutex::new(shared)) }
    }

    fn shared(&self) -> MutexGuard<'_, Shared> {
        lock(&self.shared)
    }

    /// Answers reads with a ticket instead of bytes, with this probability.
    pub fn delay_reads(&self, probability: f64) {
        self.shared().later = probability;
    }

    /// Drops the pages from the page cache that have not been used lately. From the first call on,
    /// exactly those reads are answered with a ticket that need such a page.
    pub fn evict_pages(&self) {
        self.shared().pages.get_or_insert_default().evict();
    }

    /// Completes the waiting reads in random order: returns their tickets and results.
    pub fn take_due_reads(&self) -> Vec<(ReadTicket, Result<Vec<u8>, String>)> {
        let mut shared = self.shared();
        let mut waiting = std::mem::take(&mut shared.waiting);
        let mut due = Vec::with_capacity(waiting.len());
        while !waiting.is_empty() {
            let at = shared.rng.random_range(0..waiting.len());
            let WaitingRead { ticket, name, offset, len } = waiting.swap_remove(at);
            if let Some(pages) = &mut shared.pages {
                pages.add_read(&name, offset..offset + u64::from(len));
            }
            let bytes = shared.disarm(DiskCall::Read);
            let bytes = bytes.and_then(|()| shared.read(&name, offset, len));
            due.push((ticket, bytes.map_err(|error| error.to_string())));
        }
        due
    }

    /// The number of calls so far, including fsyncs.
    pub fn calls(&self) -> u64 {
        self.shared().calls
    }

    /// Makes the `n`-th call from now on fail, counted from 1 and including fsyncs.
    pub fn fail_call(&self, n: u64, fault: Fault) {
        let mut shared = self.shared();
        shared.fault = Some((shared.calls + n, fault));
    }

    /// Whether the call that will fail has been reached.
    pub fn fault_reached(&self) -> bool {
        let shared = self.shared();
        shared.fault.is_some_and(|(at, _)| shared.calls >= at)
    }

    /// Makes the next call of this kind fail. A delayed read fails when it completes.
    pub fn fail_next(&self, call: DiskCall) {
        self.shared().armed.insert(call);
    }

    /// The number of calls of this kind that failed because of [`MemoryDisk::fail_next`].
    pub fn failed_calls(&self, call: DiskCall) -> u64 {
        self.shared().disarmed.get(&call).copied().unwrap_or(0)
    }

    /// Injects no more faults, and lifts the limit on space.
    pub fn heal(&self) {
        self.make_room();
        let mut shared = self.shared();
        shared.fault = None;
        shared.armed.clear();
    }

    /// Lifts the limit on space, as if files had been deleted.
    pub fn make_room(&self) {
        let mut shared = self.shared();
        shared.capacity = None;
        shared.refuses_overwrites = false;
    }

    /// Makes every write fail for lack of space until [`MemoryDisk::make_room`], after a part of it
    /// was written. A full copy-on-write file system does the same: it needs new blocks even to
    /// overwrite data.
    pub fn refuse_overwrites(&self) {
        self.shared().refuses_overwrites = true;
    }

    /// The size of all files together.
    pub fn used(&self) -> u64 {
        self.shared().used()
    }

    /// Limits the total size of all files to `bytes`.
    pub fn set_capacity(&self, bytes: u64) {
        self.shared().capacity = Some(bytes);
    }

    /// Simulates a kill of the process: reads in flight are never answered, and all written data
    /// stay.
    pub fn kill(&self) {
        self.shared().waiting.clear();
    }

    /// Simulates a power loss: any of the sectors that no fsync has covered may be lost.
    pub fn power_loss(&self) {
        let mut shared = self.shared();
        shared.waiting.clear();
        // Random sectors would almost never be all lost or all kept, so draw these two cases
        // explicitly.
        let share = match shared.rng.random_range(0..4) {
            0 => 0.0,
            1 => 1.0,
            _ => shared.rng.random_range(0.0..1.0),
        };
        let removed = std::mem::take(&mut shared.removed);
        if share < 1.0 {
            shared.files.extend(removed);
        }
        let names: Vec<FileName> = shared.files.keys().cloned().collect();
        for name in names {
            shared.settle(&name, u64::MAX, |rng, count| {
                (0..count).filter(|_| rng.random_bool(share)).count()
            });
        }
        for file in shared.files.values_mut() {
            file.seen.clone_from(&file.durable);
        }
    }

    /// Makes every later read that includes this byte of a file fail, as on a disk with a bad sector.
    pub fn make_unreadable(&self, name: &str, offset: u64) {
        self.shared().bad_bytes.push((name.to_owned(), offset));
    }

    /// Flips one bit, both in the contents that readers see and in the durable ones.
    pub fn flip(&self, name: &str, bit: u64) {
        let mut shared = self.shared();
        let at = (bit / 8) as usize;
        if let Ok(file) = shared.file(name) {
            file.seen[at] ^= 1 << (bit % 8);
            file.durable[at] ^= 1 << (bit % 8);
        }
    }

    /// A separate disk with a durable copy of the contents that readers see now.
    pub fn copy(&self, seed: u64) -> MemoryDisk {
        let copy = MemoryDisk::new(seed);
        for (name, file) in &self.shared().files {
            copy.shared().files.insert(name.clone(), File::durable(file.seen.clone()));
        }
        copy
    }

    /// A copy of the contents after a power loss now, if all unsynced writes were lost.
    pub fn durable_copy(&self, seed: u64) -> MemoryDisk {
        let copy = MemoryDisk::new(seed);
        for (name, file) in &self.shared().files {
            copy.shared().files.insert(name.clone(), File::durable(file.durable.clone()));
        }
        copy
    }

    /// Replaces all files by copies of another disk's files, as restoring a backup does.
    pub fn restore(&self, other: &MemoryDisk) {
        let files = other.copy(0).shared().files.clone();
        let mut shared = self.shared();
        shared.waiting.clear();
        shared.removed.clear();
        shared.files = files;
    }

    /// The names of all files, and the contents that readers see.
    pub fn contents(&self) -> BTreeMap<FileName, Vec<u8>> {
        self.shared().files.iter().map(|(name, file)| (name.clone(), file.seen.clone())).collect()
    }
}

fn lock(shared: &Mutex<Shared>) -> MutexGuard<'_, Shared> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Disk for MemoryDisk {
    fn list(&mut self) -> io::Result<Vec<FileName>> {
        let mut shared = self.shared();
        shared.call(DiskCall::Read)?;
        Ok(shared.files.keys().cloned().collect())
    }

    fn len(&mut self, name: &str) -> io::Result<u64> {
        let mut shared = self.shared();
        shared.call(DiskCall::Read)?;
        Ok(shared.file(name)?.seen.len() as u64)
    }

    fn make_handle(&mut self, name: &str, len: u64, spare: u64) -> Box<dyn MakeHandle> {
        let change = FileChange::Zeros { name: name.to_owned(), len, spare };
        Box::new(MemoryMake { shared: Arc::clone(&self.shared), change })
    }

    fn room_handle(&mut self, bytes: u64) -> Box<dyn MakeHandle> {
        Box::new(MemoryMake { shared: Arc::clone(&self.shared), change: FileChange::Room(bytes) })
    }

    fn read_ahead_handle(
        &mut self,
        names: Vec<FileName>,
        reader: Arc<dyn Examine>,
    ) -> Box<dyn MakeHandle> {
        Box::new(MemoryMake {
            shared: Arc::clone(&self.shared),
            change: FileChange::ReadAhead(names, reader),
        })
    }

    fn trim_handle(
        &mut self,
        saved: Vec<(FileName, Vec<u8>)>,
        gone: Vec<FileName>,
    ) -> Box<dyn MakeHandle> {
        Box::new(MemoryMake {
            shared: Arc::clone(&self.shared),
            change: FileChange::Trim { saved, gone },
        })
    }

    fn write(&mut self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut shared = self.shared();
        if let Err(fault) = shared.call(DiskCall::Write) {
            let part = shared.rng.random_range(0..=bytes.len());
            shared.write(name, offset, &bytes[..part])?;
            return Err(fault);
        }
        if shared.refuses_overwrites {
            let part = shared.rng.random_range(0..=bytes.len());
            shared.write(name, offset, &bytes[..part])?;
            return Err(no_space());
        }
        shared.write(name, offset, bytes)
    }

    fn read(&mut self, name: &str, offset: u64, len: u32) -> io::Result<DiskRead> {
        let mut shared = self.shared();
        let later = shared.later;
        let later = match shared.is_cached(name, offset, len as usize) {
            Some(is_cached) => !is_cached,
            None => later > 0.0 && shared.rng.random_bool(later),
        };
        if later {
            shared.count()?;
            shared.tickets += 1;
            let ticket = ReadTicket(shared.tickets);
            shared.waiting.push(WaitingRead { ticket, name: name.to_owned(), offset, len });
            return Ok(DiskRead::Later(ticket));
        }
        shared.call(DiskCall::Read)?;
        shared.read(name, offset, len).map(DiskRead::Now)
    }

    fn fill_at_once(&mut self, name: &str, offset: u64, bytes: &mut [u8]) -> io::Result<bool> {
        let is_cached = self.shared().is_cached(name, offset, bytes.len());
        if !is_cached.unwrap_or_else(|| self.shared().later == 0.0) {
            return Ok(false);
        }
        self.fill(name, offset, bytes).map(|()| true)
    }

    fn fill(&mut self, name: &str, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
        let mut shared = self.shared();
        shared.call(DiskCall::Read)?;
        bytes.copy_from_slice(&shared.read(name, offset, bytes.len() as u32)?);
        Ok(())
    }

    fn sync_handle(&mut self, name: &str) -> io::Result<Box<dyn SyncHandle>> {
        let before = self.shared().writes;
        Ok(Box::new(MemorySync { shared: Arc::clone(&self.shared), file: name.to_owned(), before }))
    }

    fn index_files(&self) -> Option<Arc<dyn IndexFiles>> {
        Some(Arc::new(self.clone()))
    }
}

impl IndexFiles for MemoryDisk {
    fn names(&self) -> io::Result<Vec<FileName>> {
        self.clone().list()
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn ReadableFile>> {
        let size = self.clone().len(name)?;
        Ok(Box::new(MemoryFile { disk: self.clone(), name: name.to_owned(), size }))
    }

    fn create(&self, name: &str, contents: &mut Contents<'_>) -> io::Result<()> {
        // The contents may be read from this disk, so it is not locked yet.
        let mut bytes = Vec::new();
        contents(&mut bytes)?;
        let mut shared = self.shared();
        let fault = shared.call(DiskCall::Make);
        // Half of the failing calls take effect anyway, as when the fsync after a rename fails.
        if fault.is_err() && shared.rng.random_bool(0.5) {
            return fault;
        }
        shared.check_free_space(bytes.len() as u64)?;
        shared.removed.remove(name);
        shared.cache(name, 0..bytes.len() as u64);
        shared.files.insert(name.to_owned(), File::durable(bytes));
        fault
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let mut shared = self.shared();
        shared.call(DiskCall::Make)?;
        shared.trim(&[], &[name.to_owned()], false);
        Ok(())
    }

    fn check_room(&self, bytes: u64) -> io::Result<()> {
        self.shared().check_free_space(bytes)
    }
}

/// A file of a [`MemoryDisk`] that is open for reading.
#[derive(Debug)]
struct MemoryFile {
    disk: MemoryDisk,
    name: FileName,
    size: u64,
}

impl ReadableFile for MemoryFile {
    fn size(&self) -> u64 {
        self.size
    }

    fn fill(&self, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
        self.disk.clone().fill(&self.name, offset, bytes)
    }

    fn fill_at_once(&self, offset: u64, bytes: &mut [u8]) -> bool {
        self.disk.clone().fill_at_once(&self.name, offset, bytes).unwrap_or(false)
    }
}

impl MakeHandle for MemoryMake {
    fn make(&self) -> io::Result<()> {
        let mut shared = lock(&self.shared);
        let fault = shared.call(DiskCall::Make);
        // Half of the failing calls take effect anyway, as when the fsync after a rename fails.
        if fault.is_err() && shared.rng.random_bool(0.5) {
            return fault;
        }
        match &self.change {
            FileChange::Zeros { name, len, spare } => {
                if *spare > 0 && !shared.files.contains_key(name) {
                    shared.check_free_space(len + spare)?;
                }
                shared.make_zeros(name, *len)?;
            }
            FileChange::Room(bytes) | FileChange::Headroom(bytes) => {
                shared.check_free_space(*bytes)?
            }
            FileChange::ReadAhead(names, reader) => {
                for name in names {
                    let bytes = &shared.file(name)?.seen;
                    reader.examine(name, &mut &bytes[..]);
                    let len = bytes.len() as u64;
                    shared.cache(name, 0..len);
                }
            }
            FileChange::Trim { saved, gone } => shared.trim(saved, gone, fault.is_err()),
        }
        fault
    }
}

impl SyncHandle for MemorySync {
    fn sync(&self) -> io::Result<()> {
        let mut shared = lock(&self.shared);
        if let Err(fault) = shared.call(DiskCall::Sync) {
            // The writes leave the unsynced list whether or not they reached the disk, so a second
            // fsync succeeds without writing them.
            shared.settle(&self.file, self.before, |rng, count| rng.random_range(0..=count));
            return Err(fault);
        }
        // On a real disk, an fsync of a removed file succeeds through its open descriptor.
        let Some(file) = shared.files.get_mut(&self.file) else { return Ok(()) };
        let meant = file.unsynced.partition_point(|write| write.number < self.before);
        for write in file.unsynced.drain(..meant) {
            file.durable[write.offset..write.offset + write.bytes.len()]
                .copy_from_slice(&write.bytes);
        }
        Ok(())
    }

    fn covers(&self, earlier: &dyn SyncHandle) -> bool {
        (earlier as &dyn Any).downcast_ref::<Self>().is_some_and(|earlier| {
            Arc::ptr_eq(&self.shared, &earlier.shared)
                && self.file == earlier.file
                && self.before >= earlier.before
        })
    }
}
