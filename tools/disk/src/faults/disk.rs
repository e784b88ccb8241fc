//! A real directory with injected faults: its calls fail or kill the process.
//!
//! The real disk does all the work. A call that makes several changes to files is split into steps
//! here, so that a fault can come between any two. Not here: which call gets the fault (`fault`).

use std::any::Any;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ringdove_core::storage::{Disk, DiskRead, Examine, FileName, MakeHandle, RealDisk, SyncHandle};

use super::fault::{Call, Effect, Faults, die};

/// A directory with faults.
#[derive(Debug)]
pub struct FaultyDisk {
    real: RealDisk,
    dir: PathBuf,
    faults: Faults,
}

/// Fsyncs one file, unless a fault is injected.
#[derive(Debug)]
pub struct FaultySync(Box<dyn SyncHandle>, Faults);

/// Makes changes to files step by step.
#[derive(Debug)]
pub struct FaultyMake {
    dir: PathBuf,
    steps: Vec<(Step, Box<dyn MakeHandle>)>,
    faults: Faults,
}

#[derive(Debug)]
enum Step {
    /// Creates a segment of this many zeros.
    Segment(FileName, u64),
    /// Saves a meta file with these bytes. There is always room for it.
    Note(FileName, Vec<u8>),
    Removal,
    Reading,
}

impl FaultyDisk {
    pub fn open(dir: &Path, faults: Faults) -> Result<Self, String> {
        let real = RealDisk::open(dir).map_err(|why| why.to_string())?;
        Ok(FaultyDisk { real, dir: dir.to_owned(), faults })
    }

    fn steps(&self, steps: Vec<(Step, Box<dyn MakeHandle>)>) -> FaultyMake {
        FaultyMake { dir: self.dir.clone(), steps, faults: self.faults.clone() }
    }
}

impl Disk for FaultyDisk {
    fn list(&mut self) -> io::Result<Vec<FileName>> {
        self.real.list()
    }

    fn len(&mut self, name: &str) -> io::Result<u64> {
        self.real.len(name)
    }

    fn make_handle(&mut self, name: &str, len: u64, spare: u64) -> Box<dyn MakeHandle> {
        let real = self.real.make_handle(name, len, spare);
        Box::new(self.steps(vec![(Step::Segment(name.to_owned(), len), real)]))
    }

    fn room_handle(&mut self, bytes: u64) -> Box<dyn MakeHandle> {
        let real = self.real.room_handle(bytes);
        Box::new(self.steps(vec![(Step::Reading, real)]))
    }

    fn read_ahead_handle(
        &mut self,
        names: Vec<FileName>,
        reader: Arc<dyn Examine>,
    ) -> Box<dyn MakeHandle> {
        let real = self.real.read_ahead_handle(names, reader);
        Box::new(self.steps(vec![(Step::Reading, real)]))
    }

    fn trim_handle(
        &mut self,
        saved: Vec<(FileName, Vec<u8>)>,
        gone: Vec<FileName>,
    ) -> Box<dyn MakeHandle> {
        let mut steps = Vec::with_capacity(saved.len() + gone.len());
        for (name, bytes) in saved {
            let real = self.real.trim_handle(vec![(name.clone(), bytes.clone())], Vec::new());
            steps.push((Step::Note(name, bytes), real));
        }
        for name in gone {
            steps.push((Step::Removal, self.real.trim_handle(Vec::new(), vec![name])));
        }
        Box::new(self.steps(steps))
    }

    fn write(&mut self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let Some(effect) = self.faults.meets(Call::Write) else {
            return self.real.write(name, offset, bytes);
        };
        // A failed write may have written any part of its bytes.
        let part = bytes.len() * (self.faults.count(Call::Write) % 5) as usize / 4;
        self.real.write(name, offset, &bytes[..part])?;
        Err(effect.error())
    }

    fn read(&mut self, name: &str, offset: u64, len: u32) -> io::Result<DiskRead> {
        self.real.read(name, offset, len)
    }

    fn fill(&mut self, name: &str, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
        self.real.fill(name, offset, bytes)
    }

    fn sync_handle(&mut self, name: &str) -> io::Result<Box<dyn SyncHandle>> {
        Ok(Box::new(FaultySync(self.real.sync_handle(name)?, self.faults.clone())))
    }
}

impl SyncHandle for FaultySync {
    fn sync(&self) -> io::Result<()> {
        match self.1.meets(Call::Sync) {
            None => self.0.sync(),
            Some(effect) => {
                // Kill the process alternately before the fsync, and after it but before it is
                // reported.
                if effect == Effect::Kill && self.1.count(Call::Sync).is_multiple_of(2) {
                    self.0.sync()?;
                }
                Err(effect.error())
            }
        }
    }

    fn covers(&self, earlier: &dyn SyncHandle) -> bool {
        (earlier as &dyn Any)
            .downcast_ref::<Self>()
            .is_some_and(|earlier| self.0.covers(&*earlier.0))
    }
}

impl MakeHandle for FaultyMake {
    fn make(&self) -> io::Result<()> {
        self.steps.iter().try_for_each(|(step, real)| match step {
            Step::Segment(name, len) => self.place(name, &vec![0; *len as usize], &**real),
            Step::Note(name, bytes) => self.place(name, bytes, &**real),
            Step::Removal => self.either_side(Call::Unlink, || Ok(()), &**real),
            Step::Reading => real.make(),
        })
    }
}

impl FaultyMake {
    /// Creates a file under a temporary name and renames it, with a possible fault at either step.
    fn place(&self, name: &str, bytes: &[u8], real: &dyn MakeHandle) -> io::Result<()> {
        let unfinished = self.dir.join(format!("{name}.new"));
        let create = self.faults.meets(Call::Create);
        // Meta files use the space of the spare file.
        let has_room = matches!(create, Some(Effect::Full { .. })) && name.ends_with(".note");
        if let Some(effect) = create.filter(|_| !has_room) {
            if effect == Effect::Kill {
                fs::write(&unfinished, &bytes[..bytes.len() / 2])?;
            }
            return Err(effect.error());
        }
        self.either_side(Call::Rename, || fs::write(&unfinished, bytes), real)
    }

    /// Makes a change. An injected fault comes alternately before and after the change. A kill
    /// before the change first runs `begun`, which leaves the files of an unfinished change.
    fn either_side(
        &self,
        call: Call,
        begun: impl FnOnce() -> io::Result<()>,
        real: &dyn MakeHandle,
    ) -> io::Result<()> {
        let Some(effect) = self.faults.meets(call) else { return real.make() };
        if self.faults.count(call).is_multiple_of(2) {
            real.make()?;
        } else if effect == Effect::Kill {
            begun()?;
            die();
        }
        Err(effect.error())
    }
}
