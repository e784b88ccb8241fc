//! The file from which a shard's scrub and compaction go on after a restart.
//!
//! Invariant: no promise depends on the file, so it is not fsynced. An old or damaged one only repeats
//! some work. Not here: its contents (`shard`).

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ringdove_core::shard::{Now, Shard};
use ringdove_io::rt;

/// The least time between two writes of the file while the node runs.
const SAVE_INTERVAL: Duration = Duration::from_secs(10);

pub(in crate::server) struct UpkeepFile {
    path: PathBuf,
    saved: Vec<u8>,
    next_save: Duration,
}

impl UpkeepFile {
    /// Gives a new shard what its predecessor has saved, if anything.
    pub(in crate::server) fn open(data: &Path, number: u16, shard: &mut Shard, now: Now) -> Self {
        let path = data.join(format!("upkeep-{number}"));
        let saved =
            fs::read(&path).inspect(|saved| shard.restore_upkeep(now, saved)).unwrap_or_default();
        UpkeepFile { path, saved, next_save: now.elapsed + SAVE_INTERVAL }
    }

    /// Has another thread write the file, if it is time and there is news.
    pub(in crate::server) fn tend(&mut self, shard: &Shard, now: Duration) {
        if now < self.next_save {
            return;
        }
        self.next_save = now + SAVE_INTERVAL;
        if let Some(bytes) = shard.save_upkeep().filter(|bytes| *bytes != self.saved) {
            self.saved.clone_from(&bytes);
            let path = self.path.clone();
            rt::spawn(rt::blocking(move || write(&path, &bytes))).detach();
        }
    }

    /// Writes the file for a shard that has stopped.
    pub(in crate::server) fn close(&self, shard: &Shard) {
        if let Some(bytes) = shard.save_upkeep() {
            write(&self.path, &bytes);
        }
    }
}

fn write(path: &Path, bytes: &[u8]) {
    let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path);
    if let Err(error) = file.and_then(|mut file| file.write_all(bytes)) {
        log::info!(
            "{} was not saved: {error}; a restart will begin the scrub anew",
            path.display()
        );
    }
}
