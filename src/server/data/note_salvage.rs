//! Replaces a damaged or missing `node.note` or `control.note`, so that a node can start on the logs
//! beside it.
//!
//! `node.note` follows from the other files. The control state comes from the first of these that
//! applies:
//!
//! 1. The restore-detection file has a copy of it.
//! 2. The node has no other seeds. It becomes a cluster of its own, like a detached backup.
//! 3. The manifest of a backup names the node and its cluster, whose members supply the ring.
//!
//! Otherwise nothing shows that the logs belong to the cluster behind the seeds, and the node does
//! not start.
//!
//! Invariant: the directory then counts as restored, because it may be an old copy and lack votes.
//! The damaged files are kept. Not here: damaged logs (`node::salvage`).

use std::path::Path;
use std::{fs, io};

use rand::RngExt;
use rand::rand_core::UnwrapErr;
use rand::rngs::SysRng;
use ringdove_control::ControlState;
use ringdove_core::storage::{MANIFEST, Manifest, MetaFiles, RealDisk, RestoreFile};
use ringdove_protocol::ring::ClusterId;
use ringdove_protocol::wire::PROTOCOL_MAX;
use rustix::io::Errno;

use super::config::{NodeConfig, StartError};
use super::data_directory::{DEFAULT_RESTORE_FILE_DIR, decode_control};
use super::new_directory::SHARDS_MAX;
use super::node_note::{
    CONTROL, NODE, NodeNote, decode_node, encode_node, format_for, protocol_of,
};
use super::salvaged::{KEPT_NOTES, Loss};

/// Whether a directory has logs, but its `node.note` or `control.note` is damaged or missing.
pub(crate) fn has_damaged_notes(dir: &Path) -> bool {
    let is_damaged = |name| matches!(read_intact(dir, name), Ok(None));
    dir.join("shard-0").is_dir() && [NODE, CONTROL].into_iter().any(is_damaged)
}

/// Replaces the damaged metadata files of a node's directory, if it has any.
pub(in crate::server) fn salvage_notes(config: &NodeConfig) -> Result<(), StartError> {
    let dir = &config.data;
    if !has_damaged_notes(dir) {
        return Ok(());
    }
    let failed = |why| StartError::Notes { dir: dir.clone(), why };
    let notes = MetaFiles::open(dir)?;
    let node = read_intact(dir, NODE).map_err(failed)?;
    let node = node.as_deref().map(decode_node).transpose().map_err(failed)?;
    let control = read_intact(dir, CONTROL).map_err(failed)?;
    let control = control.as_deref().map(decode_control).transpose()?;
    let manifest = Manifest::load(dir).ok().flatten();
    let is_node_damaged = node.is_none();
    let is_control_damaged = control.is_none();

    let mut random = UnwrapErr(SysRng);
    let state = match control.or_else(|| copy_in_restore_file(node.as_ref()?, config)) {
        Some(state) => state,
        None if !has_other_seeds(config) => {
            let protocol = node.as_ref().map_or(PROTOCOL_MAX, |node| protocol_of(node.format));
            ControlState::detached_without_ring(protocol, &mut random)
        }
        None => manifest.as_ref().and_then(state_of_origin).ok_or_else(|| {
            let why = "control.note is damaged or missing, and no other file tells which cluster the data belongs to";
            failed(io::Error::new(io::ErrorKind::InvalidData, why))
        })?,
    };
    let is_detached = is_control_damaged && state.is_freshly_detached();
    let mut note = node.unwrap_or_else(|| NodeNote {
        format: format_for(state.protocol_needed()),
        shards: shard_count(dir, manifest.as_ref()),
        backup: dir.join(MANIFEST).exists(),
        ..NodeNote::default()
    });
    note.restored = true;
    if is_node_damaged || is_detached {
        // The restore-detection file of the old ID may belong to a node that still runs.
        note.directory = random.random();
    }
    // This refuses a control state that needs a later release, before anything is changed.
    let note = encode_node(&note);
    decode_node(&note).map_err(failed)?;

    let replace = || -> io::Result<()> {
        let kept = RealDisk::next_kept(&dir.join(KEPT_NOTES))?;
        fs::create_dir(&kept)?;
        if is_detached {
            let what =
                "the ring, the bucket policies and the mapping of Redis databases".to_owned();
            Loss { what, has_replicas: false }.save(&kept)?;
        }
        for (name, is_damaged) in [(NODE, is_node_damaged), (CONTROL, is_control_damaged)] {
            let file = format!("{name}.note");
            if is_damaged && dir.join(&file).exists() {
                fs::rename(dir.join(&file), kept.join(&file))?;
            }
        }
        // The mark of a restore comes first, so that no start trusts the new control state without it.
        notes.save(NODE, &note)?;
        if is_control_damaged {
            notes.save(CONTROL, &state.encode())?;
        }
        log::warn!("damaged metadata files were replaced, and are kept in {}", kept.display());
        Ok(())
    };
    replace().map_err(failed)
}

/// The document of a metadata file; `None` if the file is missing, corrupt or in a bad sector.
fn read_intact(dir: &Path, name: &str) -> io::Result<Option<Vec<u8>>> {
    match MetaFiles::read(dir, name) {
        Err(why) if why.kind() == io::ErrorKind::InvalidData => Ok(None),
        Err(why) if Errno::from_io_error(&why) == Some(Errno::IO) => Ok(None),
        read => read,
    }
}

/// The control state that the directory's restore-detection file has kept, unless a running node
/// holds that file.
fn copy_in_restore_file(node: &NodeNote, config: &NodeConfig) -> Option<ControlState> {
    let pages = config.pages.as_deref().unwrap_or(Path::new(DEFAULT_RESTORE_FILE_DIR));
    let file = RestoreFile::open(pages, node.directory_id()).ok()?;
    if fs::metadata(file.path()).is_ok_and(|it| it.len() == 0) {
        // Opening has created it. An error is ignored, because a leftover takes no space.
        let _ = fs::remove_file(file.path());
    }
    ControlState::decode(&file.state().ok()??).ok()
}

fn has_other_seeds(config: &NodeConfig) -> bool {
    let own = config.advertise.unwrap_or(config.listen).to_string();
    config.expect != Some(1) && config.seeds.iter().any(|seed| *seed != own)
}

/// The state of the node that a backup is from, as it was before that node had a ring.
fn state_of_origin(manifest: &Manifest) -> Option<ControlState> {
    let cluster = u64::from_str_radix(manifest.origin.cluster.as_deref()?, 16).ok()?;
    let id = manifest.origin.node.parse().ok()?;
    let fresh = ControlState::new(&mut UnwrapErr(SysRng));
    Some(ControlState { id, bound: Some(ClusterId(cluster)), ..fresh })
}

/// The number of shards, of which some may have lost their directories.
fn shard_count(dir: &Path, manifest: Option<&Manifest>) -> u16 {
    let is_known = |shard: &u16| {
        dir.join(format!("shard-{shard}")).is_dir()
            || manifest.is_some_and(|it| usize::from(*shard) < it.logs.len())
    };
    (0..SHARDS_MAX).rfind(is_known).map_or(1, |last| (last + 1).next_power_of_two())
}
