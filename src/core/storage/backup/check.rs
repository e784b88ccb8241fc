//! Checks a data directory, or a backup of one: its manifest, meta files, checkpoints and logs.
//!
//! Invariant: nothing is changed, so a node may run on the directory during the check. Not here:
//! checking a single log (`verify`), and interpreting the meta files (`server`).

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use super::manifest::{FileChecksum, MANIFEST, Manifest};
use super::scan::Damage;
use super::verify::{CheckedLog, check_log};
use super::writer::{BackupError, failed};
use crate::storage::files::meta_files::note_file;
use crate::storage::log::checkpoint::NAMES;
use crate::storage::{Batch, LogEnd, MetaFiles, StoreError};

/// The result of checking a directory.
#[derive(Debug, Default)]
pub struct CheckReport {
    /// The manifest, if the directory is a backup.
    pub manifest: Option<Manifest>,
    /// The ends of the logs, by shard.
    pub logs: Vec<LogEnd>,
    /// The number of keys with a value, in all logs that can be opened.
    pub keys: u64,
    /// Every damaged location that was found.
    pub damage: Vec<Damage>,
}

/// The result of checking a directory, together with the recovery state of its logs.
#[derive(Debug)]
#[non_exhaustive]
pub struct DetailedCheckReport {
    /// The key count and the damage.
    pub checked: CheckReport,
    /// Whether any log records that its node had lost synced data and had not caught up yet.
    pub recovering: bool,
}

/// Checks a directory that should have the meta files named in `notes` and `shards` logs.
pub fn examine(
    dir: &Path,
    notes: &[&str],
    shards: u16,
) -> Result<DetailedCheckReport, BackupError> {
    let (mut checked, mut recovering) = (CheckReport::default(), false);
    match Manifest::load(dir) {
        Ok(manifest) => checked.manifest = manifest,
        Err(why) if why.kind() == ErrorKind::InvalidData => {
            let why = format!("{why}; without it, missing or shortened files are not noticed");
            checked.damage.push(Damage::new(MANIFEST, 0, why));
        }
        Err(why) => return Err(failed(&dir.join(MANIFEST))(why)),
    }
    let mut sums = BTreeMap::new();
    for name in notes {
        check_meta_file(dir, &note_file(name), &mut checked.damage, &mut sums, true)?;
    }
    for shard in 0..shards {
        let name = format!("shard-{shard}");
        // A checkpoint is optional: a log has none until its first compaction.
        for note in NAMES.map(note_file) {
            let path = format!("{name}/{note}");
            check_meta_file(dir, &path, &mut checked.damage, &mut sums, false)?;
        }
        recovering |= check_shard(dir, shard, &mut checked, &mut sums)?;
    }
    compare(&mut checked, &sums);
    Ok(DetailedCheckReport { checked, recovering })
}

/// Verifies the checksum inside one meta file, and records the file's checksum in `sums`.
fn check_meta_file(
    dir: &Path,
    file: &str,
    damage: &mut Vec<Damage>,
    sums: &mut BTreeMap<String, FileChecksum>,
    required: bool,
) -> Result<(), BackupError> {
    let path = dir.join(file);
    let bytes = match fs::read(&path) {
        Err(why) if why.kind() == ErrorKind::NotFound => {
            if required {
                damage.push(Damage::new(file, 0, "the file is missing"));
            }
            return Ok(());
        }
        read => read.map_err(failed(&path))?,
    };
    if let Err(why) = MetaFiles::unseal(&bytes) {
        damage.push(Damage::new(file, 0, format!("it {why}")));
    }
    sums.insert(file.to_owned(), FileChecksum::of(&bytes));
    Ok(())
}

/// Checks the log of a shard. Returns whether it was catching up after a loss of synced data.
fn check_shard(
    dir: &Path,
    shard: u16,
    checked: &mut CheckReport,
    sums: &mut BTreeMap<String, FileChecksum>,
) -> Result<bool, BackupError> {
    let name = format!("shard-{shard}");
    let path = dir.join(&name);
    let logs = checked.manifest.as_ref().map_or(&[][..], |manifest| &manifest.logs);
    // A log that was cut off between two batches looks intact. Only the manifest shows that it
    // should be longer.
    let least = logs.get(usize::from(shard)).map_or(Batch(0), |end| end.batch);
    let log = match check_log(&path, least) {
        Ok(log) => log,
        Err(StoreError::Io(why)) if is_missing(&path, &why) => {
            checked.damage.push(Damage::new(name, 0, "the directory is missing"));
            return Ok(false);
        }
        // Neither copy of the checkpoint can be read.
        Err(StoreError::Damaged { file, offset, why }) => {
            let file = format!("{name}/{file}");
            // The check of the meta files may have reported this file already.
            if !checked.damage.iter().any(|known| known.file == file) {
                checked.damage.push(Damage::new(file, offset as usize, why));
            }
            return Ok(false);
        }
        Err(why) => return Err(BackupError::Log { dir: path, why }),
    };
    let CheckedLog { end, keys, damage, recovering, sums: of_log } = log;
    checked.logs.push(end);
    checked.keys += keys;
    let below = |file: String| format!("{name}/{file}");
    checked.damage.extend(damage.into_iter().map(|it| Damage { file: below(it.file), ..it }));
    sums.extend(of_log.into_iter().map(|(file, sum)| (below(file), sum)));
    Ok(recovering)
}

fn is_missing(path: &Path, why: &io::Error) -> bool {
    why.kind() == ErrorKind::NotFound && !path.exists()
}

/// Compares the files with the manifest. Files already reported as damaged are not reported again.
fn compare(checked: &mut CheckReport, sums: &BTreeMap<String, FileChecksum>) {
    let Some(manifest) = &checked.manifest else { return };
    let mut differ = Vec::new();
    let mut differs = |file: &String, why: &str| {
        if !checked.damage.iter().any(|known| known.file == *file) {
            differ.push(Damage::new(file, 0, why));
        }
    };
    for (file, sum) in &manifest.files {
        match sums.get(file) {
            None => differs(file, "the file is missing"),
            Some(found) if found.len != sum.len => {
                differs(file, &format!("it has {} bytes and should have {}", found.len, sum.len));
            }
            Some(found) if found.crc != sum.crc => {
                differs(file, "it does not match its checksum in the manifest");
            }
            Some(_) => {}
        }
    }
    for file in sums.keys().filter(|file| !manifest.files.contains_key(*file)) {
        differs(file, "the manifest does not name it");
    }
    checked.damage.append(&mut differ);
}
