//! An in-memory disk that does as little as possible, so that it adds little to the measurement.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ringdove_core::storage::{
    Disk, DiskRead, Examine, FileName, IndexFiles, MakeHandle, MemoryDisk, SyncHandle,
};

type Files = BTreeMap<FileName, Vec<u8>>;

/// Files in memory.
#[derive(Debug, Clone, Default)]
pub struct QuickDisk(Arc<Mutex<Files>>);

/// A job that creates a file of a [`QuickDisk`]. Other changes to files are skipped, because no
/// measured cost depends on them.
#[derive(Debug)]
pub struct Make(QuickDisk, Option<(FileName, u64)>);

/// An fsync that does nothing.
#[derive(Debug)]
pub struct Durable;

impl QuickDisk {
    fn files(&self) -> MutexGuard<'_, Files> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl SyncHandle for Durable {
    fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    fn covers(&self, _: &dyn SyncHandle) -> bool {
        true
    }
}

impl MakeHandle for Make {
    fn make(&self) -> io::Result<()> {
        if let Some((name, len)) = &self.1 {
            self.0.files().insert(name.clone(), vec![0; *len as usize]);
        }
        Ok(())
    }
}

impl Disk for QuickDisk {
    fn list(&mut self) -> io::Result<Vec<FileName>> {
        Ok(self.files().keys().cloned().collect())
    }

    fn len(&mut self, name: &str) -> io::Result<u64> {
        Ok(self.files()[name].len() as u64)
    }

    fn make_handle(&mut self, name: &str, len: u64, _: u64) -> Box<dyn MakeHandle> {
        Box::new(Make(self.clone(), Some((name.to_owned(), len))))
    }

    fn room_handle(&mut self, _: u64) -> Box<dyn MakeHandle> {
        Box::new(Make(self.clone(), None))
    }

    fn read_ahead_handle(&mut self, _: Vec<FileName>, _: Arc<dyn Examine>) -> Box<dyn MakeHandle> {
        Box::new(Make(self.clone(), None))
    }

    fn trim_handle(
        &mut self,
        _: Vec<(FileName, Vec<u8>)>,
        gone: Vec<FileName>,
    ) -> Box<dyn MakeHandle> {
        self.files().retain(|name, _| !gone.contains(name));
        Box::new(Make(self.clone(), None))
    }

    fn write(&mut self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut files = self.files();
        let file = files.get_mut(name).expect("it was made");
        file[offset as usize..offset as usize + bytes.len()].copy_from_slice(bytes);
        Ok(())
    }

    fn read(&mut self, name: &str, offset: u64, len: u32) -> io::Result<DiskRead> {
        self.read_now(name, offset, len).map(DiskRead::Now)
    }

    fn fill_at_once(&mut self, name: &str, offset: u64, bytes: &mut [u8]) -> io::Result<bool> {
        self.fill(name, offset, bytes).map(|()| true)
    }

    fn fill(&mut self, name: &str, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
        let from = offset as usize;
        bytes.copy_from_slice(&self.files()[name][from..from + bytes.len()]);
        Ok(())
    }

    fn sync_handle(&mut self, _: &str) -> io::Result<Box<dyn SyncHandle>> {
        Ok(Box::new(Durable))
    }

    /// A store asks for these once, and no measured request reads them.
    fn index_files(&self) -> Option<Arc<dyn IndexFiles>> {
        Some(Arc::new(MemoryDisk::new(0)))
    }
}
