//! Scenarios in which files are damaged at rest: flipped bytes, and missing, swapped or truncated
//! segments.

use std::fs;
use std::path::Path;

use rand::rngs::ChaCha8Rng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use ringdove_core::storage::{LogEnd, PreviousProcess, RealDisk, Store, StoreError, ValuePointer};

use super::Outcome;
use super::check;
use super::driver::{Driver, SMALL};
use super::journal::Journal;
use super::regions::{Files, NOTE, Region, is_segment, vouched};

/// A way to damage a directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Damage {
    Flip(Region),
    Missing,
    Swapped,
    Truncated,
}

/// An intact log with many segments and a checkpoint, all of whose writes are acknowledged.
pub struct Whole {
    seed: u64,
    files: Files,
    journal: Journal,
    /// The pointers to all live values.
    values: Vec<ValuePointer>,
    /// The end of the log according to the restore-detection file.
    end: LogEnd,
}

impl Whole {
    pub fn make(dir: &Path, guard_dir: &Path, seed: u64) -> Result<Self, String> {
        let disk = RealDisk::open(dir).map_err(|why| why.to_string())?;
        let note = NOTE.strip_suffix(".note").expect("it is a note");
        disk.notes().save(note, b"who this is").map_err(|why| why.to_string())?;
        let mut driver = Driver::open(disk, guard_dir, seed, Journal::default())?;
        driver.run(60).and_then(|()| driver.settle()).map_err(|why| why.to_string())?;
        let (store, journal) = (&driver.store, driver.journal.clone());
        let entries = store.occupied().flat_map(|slot| store.walk(slot, None).collect::<Vec<_>>());
        let values = entries.flat_map(|(_, entry)| entry.values().to_vec());
        let (values, end) = (values.map(|(_, place)| place).collect(), store.end());
        drop(driver);
        Ok(Whole { seed, files: files(dir)?, journal, values, end })
    }

    /// Whether the log has a part to which this damage applies.
    pub fn has(&self, damage: Damage) -> bool {
        match damage {
            Damage::Flip(region) => !region.places(&self.files, &self.values).is_empty(),
            Damage::Missing | Damage::Swapped | Damage::Truncated => true,
        }
    }

    /// Writes a damaged copy of the log into an empty directory, and opens that copy.
    pub fn suffers(
        &self,
        damage: Damage,
        at: u64,
        dir: &Path,
        guard_dir: &Path,
    ) -> Result<Outcome, String> {
        let mut damaged = self.files.clone();
        let what = self.harm(&mut damaged, damage, at)?;
        if damaged == self.files {
            return Ok(Outcome::NotReached);
        }
        fs::create_dir_all(dir).map_err(|why| why.to_string())?;
        for (name, bytes) in &damaged {
            fs::write(dir.join(name), bytes).map_err(|why| why.to_string())?;
        }
        let judged = if damage == Damage::Flip(Region::Note) {
            note_is_refused(dir)
        } else {
            self.judge(dir, guard_dir, vouched(&self.files, &damaged))
        };
        let outcome = judged.map_err(|why| format!("{what}: {why}"))?;
        let untouched = outcome != Outcome::Refused || files(dir)? == damaged;
        untouched.then_some(outcome).ok_or_else(|| format!("{what}: a refused log was changed"))
    }

    /// Damages the files, and returns a description of the damage.
    fn harm(&self, files: &mut Files, damage: Damage, at: u64) -> Result<String, String> {
        let mut rng = ChaCha8Rng::seed_from_u64(self.seed.rotate_left(32) ^ at);
        let mut names: Vec<String> =
            files.keys().filter(|name| is_segment(name)).cloned().collect();
        let segment = names.swap_remove(at as usize % names.len());
        let of = |name: &str| files[name].clone();
        match damage {
            Damage::Flip(region) => {
                let places = region.places(files, &self.values);
                let (name, range) = places.choose(&mut rng).ok_or("the log has no such place")?;
                let byte = rng.random_range(range.clone());
                let mask = rng.random_range(1..=u8::MAX);
                let both = region == Region::Checkpoint && at.is_multiple_of(2);
                let hit = |other: &String| other == name || both && other.starts_with("checkpoint");
                let hit = files.iter_mut().filter(|(other, _)| hit(other));
                hit.for_each(|(_, bytes)| bytes[byte] ^= mask);
                Ok(format!("{name}, byte {byte} xor {mask}"))
            }
            Damage::Missing => {
                files.remove(&segment);
                Ok(format!("{segment} removed"))
            }
            Damage::Swapped => {
                let other = names.choose(&mut rng).ok_or("the log has one segment")?;
                let (one, two) = (of(&segment), of(other));
                files.insert(segment.clone(), two);
                files.insert(other.clone(), one);
                Ok(format!("{segment} and {other} swapped"))
            }
            Damage::Truncated => {
                let bytes = files.get_mut(&segment).expect("it is a file");
                bytes.truncate(rng.random_range(0..bytes.len()));
                Ok(format!("{segment} cut to {} bytes", bytes.len()))
            }
        }
    }

    /// Opens a damaged log. It must either be refused, or make every loss detectable.
    fn judge(&self, dir: &Path, guard_dir: &Path, vouched: u64) -> Result<Outcome, String> {
        let disk = RealDisk::open(dir).map_err(|why| why.to_string())?;
        let (mut store, opened) = match Store::open(disk, SMALL) {
            Ok(opened) => opened,
            Err(StoreError::Damaged { .. } | StoreError::Foreign { .. }) => {
                return Ok(Outcome::Refused);
            }
            Err(why) => return Err(format!("it is not called damaged: {why}")),
        };
        if opened.batches < vouched {
            let last = opened.batches;
            return Err(format!(
                "it ends at batch {last}, and says itself that {vouched} was synced"
            ));
        }
        let (found, unreadable) = check::contents(&mut store)?;
        let mut expected = self.journal.contents(self.seed, opened.batches);
        for at in &unreadable {
            expected.values.remove(at);
            expected.hints.remove(at);
        }
        if let Some(what) = found.differs_from(&expected) {
            return Err(format!("{what} is wrong, and nothing says so"));
        }
        let written = PreviousProcess { actor_nonce: 1, ends: vec![self.end] };
        let shorter = written.reaches_beyond(&[store.end()]);
        if opened.batches < self.journal.acknowledged() && !shorter {
            return Err("acknowledged writes are missing, and nothing says so".to_owned());
        }
        drop(store);
        if shorter {
            return Ok(Outcome::Noticed);
        }
        if !unreadable.is_empty() {
            return Ok(Outcome::Unreadable);
        }
        check::after_crash(dir, guard_dir, self.seed, self.journal.clone())?;
        Ok(Outcome::Kept)
    }
}

fn note_is_refused(dir: &Path) -> Result<Outcome, String> {
    let disk = RealDisk::open(dir).map_err(|why| why.to_string())?;
    match disk.notes().load(NOTE.trim_end_matches(".note")) {
        Ok(_) => Err("a damaged note is read as if nothing had happened".to_owned()),
        Err(_) => Ok(Outcome::Refused),
    }
}

/// Reads the files of the log and the meta files.
fn files(dir: &Path) -> Result<Files, String> {
    let read = || -> std::io::Result<Files> {
        let mut files = Files::new();
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            // The lock and the spare file hold no data.
            if name != "lock" && name != "notes.spare" {
                files.insert(name, fs::read(entry.path())?);
            }
        }
        Ok(files)
    };
    read().map_err(|why| format!("{}: {why}", dir.display()))
}
