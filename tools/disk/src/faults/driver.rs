//! Drives a store as a node does, with appends, delayed fsyncs, preallocated segments and
//! continuous compaction.
//!
//! Everything follows from the seed, so a run can be repeated up to any disk call.

use std::collections::VecDeque;
use std::path::Path;

use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};
use ringdove_core::storage::{
    Body, CompactionProgress, Counters, Disk, Options, RestoreFile, SegmentJob, Store, StoreError,
    SyncJob,
};
use ringdove_protocol::causality::{Delta, Dot, DotSet, Entry, Value};

use super::change::{Change, Kind};
use super::journal::Journal;

/// Small segments, so that compaction runs all the time.
pub const SMALL: Options = Options::with_segments(4096);

/// The directory ID under which the restore-detection file is kept.
pub const ID: u128 = 1;

/// An open store and its jobs in flight.
pub struct Driver {
    pub store: Store,
    pub journal: Journal,
    /// The restore-detection file, which is outside the directory as it is for a node.
    file: RestoreFile,
    seed: u64,
    rng: ChaCha8Rng,
    syncs: VecDeque<SyncJob>,
    making: Option<SegmentJob>,
}

impl Driver {
    /// Opens the store on a disk. The second argument is the directory of the restore-detection
    /// file.
    pub fn open(
        disk: impl Disk,
        guard_dir: &Path,
        seed: u64,
        mut journal: Journal,
    ) -> Result<Self, String> {
        let (store, opened) = Store::open(disk, SMALL).map_err(|why| why.to_string())?;
        journal.opened(opened.batches)?;
        let mut file = RestoreFile::open(guard_dir, ID).map_err(|why| format!("{why:?}"))?;
        file.begin(1, &[store.end()]).map_err(|why| why.to_string())?;
        let rng = ChaCha8Rng::seed_from_u64(seed ^ journal.last());
        let (syncs, making) = (VecDeque::new(), None);
        Ok(Driver { store, journal, file, seed, rng, syncs, making })
    }

    /// Makes changes for this many rounds, or until the store refuses them because a call failed.
    pub fn run(&mut self, rounds: u32) -> Result<(), StoreError> {
        (0..rounds).try_for_each(|_| {
            for _ in 0..self.rng.random_range(0..5) {
                self.change();
            }
            self.go_on()
        })
    }

    /// Appends and fsyncs everything.
    pub fn settle(&mut self) -> Result<(), StoreError> {
        // Several rounds, because the creation of a segment may have to be retried.
        for _ in 0..8 {
            self.append()?;
            self.make_segment();
        }
        self.sync(0)
    }

    fn change(&mut self) {
        let change = Change::of(self.seed, self.journal.last() + 1);
        let (bytes, stores) = change.bytes();
        let reserve = if stores { self.store.reserve() } else { 0 };
        if self.store.no_room_for(bytes + reserve).is_some() {
            self.journal.refused += 1;
            return;
        }
        let number = change.number;
        self.stage(change);
        self.journal.staged(number, self.store.open_batch().0);
    }

    fn stage(&mut self, change: Change) {
        let (slot, dot) = (change.slot(), change.dot());
        let (key, store) = (&change.key, &mut self.store);
        let new = |bytes: Vec<u8>| Value { bytes: bytes.into(), ..Value::default() };
        let mut put = |values: Vec<(Dot, Body)>, deletes: &[Dot]| {
            let entry = Entry::from_parts(values, DotSet::EMPTY);
            store.stage_entry(slot, key, &[dot], deletes, entry);
        };
        match change.kind {
            Kind::Put(bytes) => put(vec![(dot, Body::New(new(bytes)))], &[]),
            Kind::Delete => put(Vec::new(), &[dot]),
            Kind::Add(bytes) => {
                let entry = self.store.entry(slot, key).unwrap_or_default();
                let kept = entry.values().iter().map(|(dot, pointer)| (*dot, Body::Kept(*pointer)));
                let values = kept.chain([(dot, Body::New(new(bytes)))]).collect();
                let entry = Entry::from_parts(values, DotSet::EMPTY);
                self.store.stage_entry(slot, key, &[dot], &[], entry);
            }
            Kind::Mark => {
                let mark: DotSet = store.deletes(slot).map(|(dot, _)| dot).collect();
                store.stage_mark(slot, &mark);
            }
            Kind::Hint(bytes) => {
                let delta = Delta::put(dot, new(bytes), DotSet::EMPTY);
                store.stage_hint(3, slot, key, delta);
            }
            Kind::Deliver => {
                let oldest = store.hints().next().map(|(id, _)| id);
                oldest.into_iter().for_each(|id| store.stage_hint_done(id));
            }
        }
    }

    /// Does one round of a node's background work.
    fn go_on(&mut self) -> Result<(), StoreError> {
        self.append()?;
        if self.rng.random_bool(0.6) {
            self.make_segment();
        }
        self.compact();
        let late = self.rng.random_range(0..3);
        self.sync(late)
    }

    fn append(&mut self) -> Result<(), StoreError> {
        let flushed = self.store.flush();
        let whole = flushed.is_ok() && !self.store.unwritten();
        let noted = self.file.record_log_end(0, whole.then(|| self.store.end()));
        self.syncs.extend(flushed?);
        noted.map_err(StoreError::Io)
    }

    fn make_segment(&mut self) {
        self.making = self.making.take().or_else(|| self.store.segment_job());
        if let Some(job) = self.making.take() {
            self.store.on_segment(job.run());
        }
    }

    fn compact(&mut self) {
        for _ in 0..20 {
            if !self.store.compacts() {
                break;
            }
            match self.store.compact(Counters::default) {
                Ok(CompactionProgress::More | CompactionProgress::Emptied) => {}
                Ok(CompactionProgress::NoRoom) | Err(_) => break,
            }
        }
        if self.store.emptied().is_some() {
            self.store.release();
        }
    }

    /// Runs fsyncs until at most `late` of them are pending.
    fn sync(&mut self, late: usize) -> Result<(), StoreError> {
        while self.syncs.len() > late {
            let job = self.syncs.pop_front().expect("there is one");
            if let Err(why) = job.run() {
                self.store.poison(why.to_string());
                return Err(StoreError::Io(why));
            }
            self.store.on_synced(job.upto);
            self.journal.synced(job.upto.0);
        }
        Ok(())
    }
}
