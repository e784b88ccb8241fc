//! The state of the in-memory disk: what readers see, what is durable, and which calls will fail.
//!
//! Not here: the disk's interface, and the effect of a power loss (`memory`).

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::ops::Range;

use rand::RngExt;
use rand::rngs::ChaCha8Rng;

use super::disk::{another_length, nearly_full};
use super::memory_pages::MemoryPages;
use crate::storage::{FileName, ReadTicket};

/// The unit that a disk writes atomically.
const SECTOR_BYTES: usize = 512;

/// How long an injected fault lasts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// Only the chosen call fails. A failed write may have written some of its bytes.
    Once,
    /// The chosen call and all later ones fail, until
    /// [`MemoryDisk::heal`](crate::storage::MemoryDisk::heal).
    ForEver,
}

/// A kind of call that can be chosen to fail, see
/// [`MemoryDisk::fail_next`](crate::storage::MemoryDisk::fail_next).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskCall {
    /// Bytes are written to a file.
    Write,
    /// Bytes of a file are read, now or later, or the files are listed.
    Read,
    /// A file is synced.
    Sync,
    /// A file is created, or files are removed.
    Make,
}

impl DiskCall {
    /// Every kind.
    pub const ALL: [DiskCall; 4] =
        [DiskCall::Write, DiskCall::Read, DiskCall::Sync, DiskCall::Make];
}

#[derive(Debug, Clone, Default)]
pub(super) struct File {
    /// The contents that readers see.
    pub(super) seen: Vec<u8>,
    pub(super) durable: Vec<u8>,
    /// Writes that no fsync has covered, in order.
    pub(super) unsynced: Vec<Write>,
}

impl File {
    /// A file with these contents, all of them durable.
    pub(super) fn durable(contents: Vec<u8>) -> Self {
        File { seen: contents.clone(), durable: contents, unsynced: Vec::new() }
    }
}

#[derive(Debug, Clone)]
pub(super) struct Write {
    pub(super) number: u64,
    pub(super) offset: usize,
    pub(super) bytes: Vec<u8>,
}

/// A read that will complete later.
#[derive(Debug)]
pub(super) struct WaitingRead {
    pub(super) ticket: ReadTicket,
    pub(super) name: FileName,
    pub(super) offset: u64,
    pub(super) len: u32,
}

#[derive(Debug)]
pub(super) struct Shared {
    pub(super) files: BTreeMap<FileName, File>,
    /// Removed files that a power loss may bring back.
    pub(super) removed: BTreeMap<FileName, File>,
    pub(super) rng: ChaCha8Rng,
    pub(super) writes: u64,
    pub(super) tickets: u64,
    /// Reads that will complete later.
    pub(super) waiting: Vec<WaitingRead>,
    pub(super) later: f64,
    /// If there is a page cache, it decides which reads complete later.
    pub(super) pages: Option<MemoryPages>,
    pub(super) calls: u64,
    pub(super) fault: Option<(u64, Fault)>,
    /// Kinds whose next call fails.
    pub(super) armed: BTreeSet<DiskCall>,
    /// The number of calls that failed because they were armed, by kind.
    pub(super) disarmed: BTreeMap<DiskCall, u64>,
    /// The limit on the total size of all files.
    pub(super) capacity: Option<u64>,
    /// Whether even overwrites fail for lack of space, as on a full copy-on-write file system.
    pub(super) refuses_overwrites: bool,
    /// The files and offsets of bytes that cannot be read.
    pub(super) bad_bytes: Vec<(FileName, u64)>,
}

impl Shared {
    pub(super) fn file(&mut self, name: &str) -> io::Result<&mut File> {
        let missing = || io::Error::new(ErrorKind::NotFound, format!("no file {name}"));
        self.files.get_mut(name).ok_or_else(missing)
    }

    /// Counts a call, and fails if a fault was injected for it.
    pub(super) fn call(&mut self, call: DiskCall) -> io::Result<()> {
        self.count()?;
        self.disarm(call)
    }

    /// Counts a call, and fails if a fault was set for its number.
    pub(super) fn count(&mut self) -> io::Result<()> {
        self.calls += 1;
        match self.fault {
            Some((at, Fault::Once)) if self.calls == at => Err(injected()),
            Some((at, Fault::ForEver)) if self.calls >= at => Err(injected()),
            Some(_) | None => Ok(()),
        }
    }

    /// Fails if this kind of call was armed.
    pub(super) fn disarm(&mut self, call: DiskCall) -> io::Result<()> {
        if self.armed.remove(&call) {
            *self.disarmed.entry(call).or_default() += 1;
            return Err(injected());
        }
        Ok(())
    }

    /// Puts bytes into the page cache, if there is one.
    pub(super) fn cache(&mut self, name: &str, bytes: Range<u64>) {
        if let Some(pages) = &mut self.pages {
            pages.add(name, bytes);
        }
    }

    /// Whether bytes are in the page cache, if there is one.
    pub(super) fn is_cached(&mut self, name: &str, offset: u64, len: usize) -> Option<bool> {
        Some(self.pages.as_mut()?.has(name, offset..offset + len as u64))
    }

    pub(super) fn used(&self) -> u64 {
        self.files.values().map(|file| file.seen.len() as u64).sum()
    }

    pub(super) fn write(&mut self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let number = self.writes;
        self.writes += 1;
        let file = self.file(name)?;
        let offset = offset as usize;
        let end = offset.checked_add(bytes.len()).filter(|end| *end <= file.seen.len());
        let Some(end) = end else {
            return Err(io::Error::new(ErrorKind::InvalidInput, "a write past the file's end"));
        };
        file.seen[offset..end].copy_from_slice(bytes);
        file.unsynced.push(Write { number, offset, bytes: bytes.to_vec() });
        self.cache(name, offset as u64..end as u64);
        Ok(())
    }

    pub(super) fn read(&mut self, name: &str, offset: u64, len: u32) -> io::Result<Vec<u8>> {
        let end = offset.saturating_add(u64::from(len));
        if self.bad_bytes.iter().any(|(file, at)| file == name && (offset..end).contains(at)) {
            return Err(rustix::io::Errno::IO.into());
        }
        self.cache(name, offset..end);
        let file = self.file(name)?;
        let range = offset.min(usize::MAX as u64) as usize..end.min(usize::MAX as u64) as usize;
        let bytes = file.seen.get(range).map(<[u8]>::to_vec);
        bytes.ok_or_else(|| io::Error::new(ErrorKind::UnexpectedEof, "a read past the file's end"))
    }

    /// Decides which writes before number `before` become durable. Each sector gets a prefix of the
    /// writes to it, whose length `keep` draws from `0..=count`.
    pub(super) fn settle(
        &mut self,
        name: &str,
        before: u64,
        mut keep: impl FnMut(&mut ChaCha8Rng, usize) -> usize,
    ) {
        let Shared { files, rng, .. } = self;
        let Some(file) = files.get_mut(name) else { return };
        let meant = file.unsynced.partition_point(|write| write.number < before);
        let writes: Vec<Write> = file.unsynced.drain(..meant).collect();
        let mut sectors: BTreeMap<usize, Vec<&Write>> = BTreeMap::new();
        for write in writes.iter().filter(|write| !write.bytes.is_empty()) {
            let last = (write.offset + write.bytes.len() - 1) / SECTOR_BYTES;
            for sector in write.offset / SECTOR_BYTES..=last {
                sectors.entry(sector).or_default().push(write);
            }
        }
        for (sector, writes) in sectors {
            let kept = keep(rng, writes.len());
            let (from, to) = (sector * SECTOR_BYTES, (sector + 1) * SECTOR_BYTES);
            for write in writes.into_iter().take(kept) {
                let from = from.max(write.offset);
                let to = to.min(write.offset + write.bytes.len());
                file.durable[from..to]
                    .copy_from_slice(&write.bytes[from - write.offset..to - write.offset]);
            }
        }
    }
}

impl Shared {
    /// Fails if fewer than `bytes` are free.
    pub(super) fn check_free_space(&self, bytes: u64) -> io::Result<()> {
        match self.capacity.map(|most| most.saturating_sub(self.used())) {
            Some(free) if free < bytes => Err(nearly_full(free, bytes)),
            Some(_) | None => Ok(()),
        }
    }

    pub(super) fn make_zeros(&mut self, name: &str, len: u64) -> io::Result<()> {
        if let Some(file) = self.files.get(name) {
            let found = file.seen.len() as u64;
            return if found == len { Ok(()) } else { Err(another_length(name, found, len)) };
        }
        let used = self.used();
        if self.capacity.is_some_and(|capacity| used.saturating_add(len) > capacity) {
            return Err(no_space());
        }
        self.files.insert(name.to_owned(), File::durable(vec![0; len as usize]));
        Ok(())
    }

    /// Replaces the `saved` files, then removes the `gone` ones. No free space is needed, because
    /// the real disk has a spare file for this. If `fails` is set, it stops at a random step.
    pub(super) fn trim(&mut self, saved: &[(FileName, Vec<u8>)], gone: &[FileName], fails: bool) {
        let steps = saved.len() + gone.len();
        let done = if fails { self.rng.random_range(0..=steps) } else { steps };
        for (name, bytes) in saved.iter().take(done) {
            self.files.insert(name.clone(), File::durable(bytes.clone()));
        }
        for name in gone.iter().take(done.saturating_sub(saved.len())) {
            if let Some(file) = self.files.remove(name) {
                // The real disk does not fsync the directory after a removal, so a power loss may
                // undo it.
                self.removed.insert(name.clone(), file);
            }
        }
    }
}

pub(super) fn injected() -> io::Error {
    io::Error::other("injected fault")
}

pub(super) fn no_space() -> io::Error {
    io::Error::new(ErrorKind::StorageFull, "no space left on the disk")
}
