//! Backups of a data directory: making, checking and restoring them.
//!
//! A backup is read from the files alone, so it works whether the node runs, hangs or is stopped.
//! The logs are copied first and the control state last: the ring may list retired actor IDs that a
//! log does not know yet, but never the other way round.
//!
//! A restored directory is an old copy. Its `node.note` says so, and the next start behaves as with
//! [`NodeConfig::restored`](crate::server::NodeConfig::restored). A detached restore writes new
//! metadata files instead, which make the directory a cluster of its own.
//!
//! Invariant: the directory that is backed up or checked is not changed. Not here: the files of a
//! backup (`storage`).

use std::io;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use rand::RngExt;
use rand::rand_core::UnwrapErr;
use rand::rngs::SysRng;
use ringdove_control::ControlState;
use ringdove_core::storage::{
    BackupError, BackupSummary, BackupWriter, CheckReport, Damage, DetailedCheckReport, MANIFEST,
    Manifest, MetaFiles, Origin, examine, require_empty,
};

use super::node_note::{CONTROL, NODE, NodeNote, decode_node, encode_node, halves};

/// How much of its cluster's data a backup holds.
#[derive(Debug, Clone, Copy, PartialEq)]
#[non_exhaustive]
pub struct Coverage {
    /// The share of the key space, from 0 to 1, for which the backed-up node was a replica.
    pub share: f64,
    /// Whether the node had lost data and was still catching up, so that even keys of that share
    /// may be missing.
    pub catching_up: bool,
}

/// Copies the data directory `data` into `dir`, which must be missing or empty.
pub fn back_up(data: &Path, dir: &Path) -> Result<BackupSummary, BackupError> {
    let before = decode_node(&note(data, NODE)?).map_err(other_release_error(data))?;
    let mut writer = BackupWriter::begin(dir, origin(data)?)?;
    for shard in 0..before.shards {
        writer.log_synced_to(&data.join(format!("shard-{shard}")), before.synced(shard))?;
    }
    // The control state is read after the logs, so that it is at least as new as they are.
    writer.note(CONTROL, &note(data, CONTROL)?)?;
    let node = decode_node(&note(data, NODE)?).map_err(other_release_error(data))?;
    // The node may have restarted since its logs were copied. The manifest says where they end.
    writer.note(NODE, &encode_node(&NodeNote { backup: true, reached: Vec::new(), ..node }))?;
    writer.finish()
}

/// Checks a data directory or a backup. A node may be running on the directory.
pub fn verify(dir: &Path) -> Result<CheckReport, BackupError> {
    examine_directory(dir).map(|examined| examined.checked)
}

/// Checks a backup, and returns how much of its cluster's data it holds. The coverage is `None` if
/// the backup is damaged.
pub fn verify_backup(backup: &Path) -> Result<(CheckReport, Option<Coverage>), BackupError> {
    require_manifest(backup)?;
    let DetailedCheckReport { checked, recovering, .. } = examine_directory(backup)?;
    if !checked.damage.is_empty() {
        return Ok((checked, None));
    }
    let share = control_state(backup)?.share_of_slots();
    Ok((checked, Some(Coverage { share, catching_up: recovering })))
}

/// Whether a directory is a backup or a copy of one, complete or not.
pub fn is_backup(dir: &Path) -> bool {
    let node = MetaFiles::read(dir, NODE).ok().flatten().and_then(|node| decode_node(&node).ok());
    // A backup without the mark is recognised by lacking the files that
    // every process leaves in a data directory.
    let was_used = ["lock", "notes.spare", "shard-0/lock"].iter().any(|it| dir.join(it).exists());
    node.is_some_and(|node| node.backup) || !was_used && dir.join("shard-0").is_dir()
}

fn examine_directory(dir: &Path) -> Result<DetailedCheckReport, BackupError> {
    let notes = [NODE, CONTROL];
    // Damaged metadata files are reported by the check below. A file from a later release is
    // intact, but a node of this release cannot start on it, so that is an error.
    if let Ok(Some(control)) = MetaFiles::read(dir, CONTROL) {
        decode_control(&control).map_err(other_release_error(dir))?;
    }
    let node = match MetaFiles::read(dir, NODE) {
        Ok(Some(node)) => Some(decode_node(&node).map_err(other_release_error(dir))?),
        Ok(None) if !dir.join("shard-0").is_dir() => {
            return Err(BackupError::NotData(dir.to_owned()));
        }
        // The check below reports the missing or damaged `node.note`. The logs that exist can still
        // be checked.
        Ok(None) => None,
        Err(why) if why.kind() == io::ErrorKind::InvalidData => None,
        Err(why) => return Err(unreadable(dir, NODE)(why)),
    };
    let shards = node.as_ref().map_or_else(|| shards_of(dir), |node| node.shards);
    let mut examined = examine(dir, &notes, shards)?;
    let checked = &mut examined.checked;
    if is_backup(dir) && !dir.join(MANIFEST).exists() {
        let why =
            "the file is missing, so this backup is incomplete and other files may be missing, too";
        checked.damage.insert(0, damage(MANIFEST.to_owned(), why.to_owned()));
    } else if let Some(node) = node.filter(|_| checked.damage.is_empty()) {
        checked.damage = short_logs(checked, &node.reached);
    }
    Ok(examined)
}

/// Reports the logs that end before the batch that their node had recorded as durable.
fn short_logs(checked: &CheckReport, reached: &[u64]) -> Vec<Damage> {
    let ends = checked.logs.iter().map(|end| end.batch.0);
    let short = ends.zip(reached).enumerate().filter(|(_, (end, reached))| end < *reached);
    let short = short.map(|(shard, (end, reached))| {
        let why = format!("the log ends with batch {end}, but the node had written batch {reached}: its end is missing");
        damage(format!("shard-{shard}"), why)
    });
    short.collect()
}

fn damage(file: String, why: String) -> Damage {
    Damage { file, offset: 0, why, keys: Vec::new() }
}

/// Checks a backup, and copies it into the data directory `data`, which must be missing or empty.
/// Returns the report and the number of bytes written. If the backup is damaged, nothing is written
/// and the number is `None`.
pub fn restore(backup: &Path, data: &Path) -> Result<(CheckReport, Option<u64>), BackupError> {
    let (checked, restored) = check_and_restore(backup, data, |node, _| {
        let node = NodeNote { restored: true, backup: false, ..node };
        Ok(vec![(NODE, encode_node(&node))])
    })?;
    Ok((checked, restored.map(|(written, _)| written)))
}

/// Like [`restore`], but a node that starts on `data` is a new one-node cluster, which never joins
/// the cluster of the backup. Also returns how much of the original cluster's data the new one has.
pub fn restore_detached(
    backup: &Path,
    data: &Path,
) -> Result<(CheckReport, Option<(u64, Coverage)>), BackupError> {
    check_and_restore(backup, data, |NodeNote { format, shards, .. }, manifest| {
        let mut random = UnwrapErr(SysRng);
        let state = control_state(backup)?.detached(manifest.origin.time, &mut random);
        // With a new directory ID the node has its own restore-detection file, and can run beside
        // the original.
        let (directory, used_by) = (random.random(), halves(state.id.0));
        let node = NodeNote { format, shards, directory, used_by, ..NodeNote::default() };
        Ok(vec![(CONTROL, state.encode()), (NODE, encode_node(&node))])
    })
}

/// Checks and copies a backup. `notes` builds the new directory's metadata files from the backup's
/// `node.note` and manifest.
fn check_and_restore(
    backup: &Path,
    data: &Path,
    notes: impl FnOnce(NodeNote, &Manifest) -> Result<Vec<(&'static str, Vec<u8>)>, BackupError>,
) -> Result<(CheckReport, Option<(u64, Coverage)>), BackupError> {
    // These errors are found at once, while the full check may take minutes.
    require_manifest(backup)?;
    require_empty(data)?;
    let (checked, coverage) = verify_backup(backup)?;
    let (Some(manifest), Some(coverage)) = (&checked.manifest, coverage) else {
        return Ok((checked, None));
    };
    let notes =
        notes(decode_node(&note(backup, NODE)?).map_err(other_release_error(backup))?, manifest)?;
    let notes = Vec::from_iter(notes.iter().map(|(name, document)| (*name, document.as_slice())));
    let written = ringdove_core::storage::restore(backup, manifest, data, &notes)?;
    Ok((checked, Some((written, coverage))))
}

fn require_manifest(backup: &Path) -> Result<(), BackupError> {
    match Manifest::load(backup) {
        Ok(None) => Err(BackupError::NoManifest(backup.to_owned())),
        // A damaged manifest is reported by the check.
        Ok(Some(_)) | Err(_) => Ok(()),
    }
}

/// The number of shard directories in `dir`.
fn shards_of(dir: &Path) -> u16 {
    (0..).take_while(|shard| dir.join(format!("shard-{shard}")).is_dir()).count() as u16
}

fn note(dir: &Path, name: &str) -> Result<Vec<u8>, BackupError> {
    let note = MetaFiles::read(dir, name).map_err(|why| match why.kind() {
        // This error already names the file.
        io::ErrorKind::InvalidData => BackupError::Note(why),
        _ => unreadable(dir, name)(why),
    })?;
    note.ok_or_else(|| BackupError::NotData(dir.to_owned()))
}

fn unreadable(dir: &Path, name: &str) -> impl Fn(io::Error) -> BackupError + use<> {
    let path = dir.join(format!("{name}.note"));
    move |why| BackupError::Io { path: path.clone(), why }
}

/// The error for a metadata file that another release wrote.
fn other_release_error(dir: &Path) -> impl Fn(io::Error) -> BackupError + use<> {
    let dir = dir.to_owned();
    move |why| BackupError::Foreign { dir: dir.clone(), why }
}

fn decode_control(bytes: &[u8]) -> io::Result<ControlState> {
    let invalid = |why| io::Error::new(io::ErrorKind::InvalidData, format!("control.note: {why}"));
    ControlState::decode(bytes).map_err(invalid)
}

fn control_state(dir: &Path) -> Result<ControlState, BackupError> {
    decode_control(&note(dir, CONTROL)?).map_err(other_release_error(dir))
}

/// The node and cluster that a backup comes from, according to the control state.
fn origin(data: &Path) -> Result<Origin, BackupError> {
    let state = control_state(data)?;
    let ring = state.ring.as_ref();
    let member = ring.and_then(|ring| ring.member_by_id(state.id));
    let time = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Ok(Origin {
        node: state.id.to_string(),
        name: member.map(|member| member.name.clone()).unwrap_or_default(),
        cluster: ring.map(|ring| ring.cluster).or(state.bound).map(|cluster| cluster.to_string()),
        time: time.as_millis() as u64,
    })
}
