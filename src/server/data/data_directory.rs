//! A node's data directory: the node's identity, the number of its starts, and the saved state of
//! its control machine.
//!
//! | file | content |
//! |---|---|
//! | `lock` | held by the one process that uses the directory |
//! | `node.note` | [`NodeNote`], MessagePack with named fields |
//! | `control.note` | [`ControlState::encode`] |
//! | `notes.spare` | space reserved for the next metadata file, in case the disk is full |
//! | `shard-K/` | the log of shard K |
//!
//! The directory's [`RestoreFile`] lies outside of it, on a file system in memory.
//!
//! Invariant: the number of shards never changes, because a slot belongs to shard `slot mod
//! shards`. An actor ID is durable before it is used. Not here: the logs (`storage`).

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU16, AtomicU32, Ordering};

use rand::TryRng;
use rand::rand_core::UnwrapErr;
use rand::rngs::SysRng;
use ringdove_control::ControlState;
use ringdove_core::storage::{
    Batch, LogEnd, MANIFEST, Manifest, MetaFiles, NonceChoice, ProcessEnd, RealDisk, RestoreFile,
    RestoreFileError, note_end,
};
use ringdove_protocol::ring::NodeId;

use super::config::StartError;
use super::new_directory::{MissingParts, NewDirectory, SHARDS_MAX};
use super::node_note::{CONTROL, NODE, NodeNote, decode_node, encode_node, format_for, halves};

/// The space that is taken from a log for metadata on a full disk: the spare file and a few small
/// files.
const RESERVED_META_BYTES: u64 = 256 << 10;
/// The default directory for restore-detection files. It is in memory, so a reboot removes them.
pub(super) const DEFAULT_RESTORE_FILE_DIR: &str = "/dev/shm";

/// The control state that the restore-detection file kept.
#[derive(Debug, Default)]
pub(in crate::server) struct LastState {
    /// The state, if the file has one.
    pub(in crate::server) state: Option<ControlState>,
    /// Whether it is certain that no state newer than this one, or than the directory's own, was
    /// ever written.
    pub(in crate::server) is_newest: bool,
    /// Whether the node was started without other seeds, so that no other node can know more.
    pub(in crate::server) alone: bool,
}

/// What [`DataDirectory::begin`] needs to know about the starting process.
#[derive(Debug, Clone, Copy)]
pub(in crate::server) struct StartParameters {
    /// The node ID under which the process starts.
    pub(in crate::server) id: NodeId,
    /// Whether the node is already a member of a ring.
    pub(in crate::server) member: bool,
    /// Whether the configuration names a directory for the restore-detection file.
    pub(in crate::server) pages_named: bool,
}

/// A data directory, locked for this process.
#[derive(Debug)]
pub(in crate::server) struct DataDirectory {
    notes: MetaFiles,
    path: PathBuf,
    /// The number of shards.
    pub(in crate::server) shards: u16,
    /// Whether this is a backup that was copied into place, and nothing tells where its logs must end.
    pub(in crate::server) is_unchecked_backup: bool,
    note: NodeNote,
    /// The format that `node.note` must have. It can rise while the node runs: see
    /// [`DataDirectory::current_note`].
    format: AtomicU16,
    /// The checksum of the control state that is on the disk.
    control: AtomicU32,
    /// The checksum of the control state that the previous process left.
    found: u32,
    /// The restore-detection file that this process updates, from [`DataDirectory::begin`] on.
    restore_file: Option<RestoreFile>,
    /// A restore-detection file that cannot be written. It is kept here so that it stays locked.
    _held: Option<RestoreFile>,
    /// Removes the directory if this start created it and fails before [`DataDirectory::begin`].
    new: Option<NewDirectory>,
}

impl DataDirectory {
    /// Opens and locks a directory, and creates its metadata files if it is new. The node must not
    /// serve anything before [`DataDirectory::begin`].
    pub(in crate::server) fn open(
        path: &Path,
        shards: Option<u16>,
    ) -> Result<(Self, ControlState), StartError> {
        let unreadable = |why: io::Error| StartError::Notes { dir: path.to_owned(), why };
        let missing = MissingParts::in_directory(path);
        let notes = MetaFiles::open(path)?;
        if !notes.has_spare() {
            make_room(&notes);
        }
        let node = notes.load(NODE).map_err(unreadable)?;
        let control = notes.load(CONTROL).map_err(unreadable)?;
        let new = (node.is_none() && control.is_none()).then(|| missing.made(&notes));
        let is_described = node.is_some();
        let found = control.as_deref().map(crc32c::crc32c);
        let (mut note, state) = match (node, control) {
            (None, control) => Self::make(&notes, control, shards)?,
            (Some(node), Some(control)) => {
                (decode_node(&node).map_err(unreadable)?, decode_control(&control)?)
            }
            (Some(_), None) => {
                let why = "control.note is missing: without it the node does not know who it is";
                return Err(unreadable(io::Error::new(io::ErrorKind::NotFound, why)));
            }
        };
        if let Some(wanted) = shards
            && wanted != note.shards
        {
            return Err(StartError::Shards { wanted, has: note.shards });
        }
        // Of a backup that was copied into place, only the manifest tells where the logs must end.
        if note.backup
            && note.reached.is_empty()
            && let Ok(Some(manifest)) = Manifest::load(path)
        {
            note.reached = manifest.logs.iter().map(|end| end.batch.0).collect();
        }
        let is_unchecked_backup = note.backup && note.reached.is_empty();
        // New directories, and those of format 1, have no directory ID yet. The latter save it with
        // their new format, so that a start that is refused leaves them unchanged.
        if note.directory == [0, 0] {
            note.directory = [random_u64()?, random_u64()?];
        }
        if !is_described {
            notes.save(NODE, &encode_node(&note)).map_err(unreadable)?;
        }
        let found = found.unwrap_or_else(|| crc32c::crc32c(&state.encode()));
        let (path, shards, control) = (path.to_owned(), note.shards, found.into());
        let (restore_file, _held) = (None, None);
        let format = note.format.into();
        let directory = DataDirectory {
            notes,
            path,
            shards,
            is_unchecked_backup,
            note,
            format,
            control,
            found,
            restore_file,
            _held,
            new,
        };
        Ok((directory, state))
    }

    /// Opens and locks the directory's restore-detection file. If that is impossible, it logs a
    /// warning and returns `None`. It is an error only if the configuration names a directory for
    /// the file, and the cause is not a lack of space.
    pub(in crate::server) fn restore_file(
        &mut self,
        pages: Option<&Path>,
    ) -> Result<Option<RestoreFile>, StartError> {
        let directory = self.note.directory_id();
        if let (Some(Ok(pages)), Ok(data)) =
            (pages.map(Path::canonicalize), self.path.canonicalize())
            && pages.starts_with(data)
        {
            let why = "it would be copied along with the data directory that it lies in";
            return Err(StartError::Page { page: pages, why: io::Error::other(why) });
        }
        let opened =
            RestoreFile::open(pages.unwrap_or(Path::new(DEFAULT_RESTORE_FILE_DIR)), directory);
        let read = opened.and_then(|restore_file| match restore_file.witness(self.shards) {
            Ok(_) => Ok(restore_file),
            Err(why) => Err(RestoreFileError::Io(restore_file.path().to_owned(), why)),
        });
        match read {
            Ok(restore_file) => {
                self.new.iter_mut().for_each(|new| new.add(restore_file.path()));
                Ok(Some(restore_file))
            }
            // Copies of a directory have the same directory ID, and so compete for this file's
            // lock.
            Err(RestoreFileError::InUse(restore_file)) => {
                Err(StartError::CopyInUse { dir: self.path.clone(), page: restore_file })
            }
            Err(RestoreFileError::Io(restore_file, why)) => {
                without_restore_file(&restore_file, why, pages.is_some())
            }
        }
    }

    /// The nonce of the previous process's actor ID, if the directory was used before.
    pub(in crate::server) fn last_actor_nonce(&self) -> Option<u64> {
        (self.note.starts > 0).then_some(self.note.actor_nonce)
    }

    /// Whether the directory was restored from a backup since its last start, or is a backup that
    /// was copied by hand.
    pub(in crate::server) fn is_restored(&self) -> bool {
        self.note.restored || self.note.backup
    }

    /// Whether a log was replaced by its salvaged part since the last start that got as far as
    /// [`DataDirectory::begin`].
    pub(in crate::server) fn is_salvaged(&self) -> bool {
        self.note.salvaged
    }

    /// Records that a log is about to be replaced by its salvaged part, so that the next start
    /// knows of the loss even after a crash.
    pub(in crate::server) fn mark_salvaged(&mut self, shard: u16) -> Result<(), StartError> {
        self.note.salvaged = true;
        // The new log numbers its batches from the start. The entries of the other logs stay,
        // because those logs may be damaged, too.
        if let Some(reached) = self.note.reached.get_mut(usize::from(shard)) {
            *reached = 0;
        }
        self.save_note()
    }

    /// The last batch of a shard's log that was durable when the node last started or stopped. 0 if
    /// that is unknown.
    pub(in crate::server) fn synced(&self, shard: u16) -> Batch {
        self.note.synced(shard)
    }

    /// Sets the durable batches that [`DataDirectory::begin`] records. They can differ from the
    /// ends of the logs: on a full disk a log may extend past its last fsynced batch, and a power
    /// cut may still tear that tail.
    pub(in crate::server) fn set_synced(&mut self, logs: impl Iterator<Item = Batch>) {
        self.note.reached = logs.map(|batch| batch.0).collect();
    }

    /// The address that the last process advertised, if it recorded one.
    pub(in crate::server) fn last_address(&self) -> Option<SocketAddr> {
        self.note.addr
    }

    /// Sets the address that [`DataDirectory::begin`] records for this process.
    pub(in crate::server) fn set_address(&mut self, addr: SocketAddr) {
        self.note.addr = Some(addr);
    }

    /// Gives a copied directory its own directory ID and restore-detection file, and leaves
    /// `shared` to the original. Otherwise the original could not start while the copy holds that
    /// file, and would mistake the copy's entries for a loss of data.
    pub(in crate::server) fn detach_from_original(
        &mut self,
        shared: Option<RestoreFile>,
        pages: Option<&Path>,
    ) -> Result<Option<RestoreFile>, StartError> {
        if let Some(unused) = shared.filter(|it| matches!(it.witness(self.shards), Ok(None))) {
            // The file is empty, so this start created it. An error is ignored, because a leftover
            // takes only a little memory.
            let _ = std::fs::remove_file(unused.path());
        }
        self.note.directory = [random_u64()?, random_u64()?];
        self.save_note()?;
        self.restore_file(pages)
    }

    fn save_note(&self) -> Result<(), StartError> {
        self.notes.save(NODE, &encode_node(&self.current_note())).map_err(|why| self.failed(why))
    }

    /// Whether the restore-detection file shows that votes are missing, or that logs with these
    /// ends lack durable data.
    pub(in crate::server) fn is_missing_synced_data(
        &self,
        restore_file: Option<&RestoreFile>,
        ends: &[LogEnd],
    ) -> Result<bool, StartError> {
        let Some(restore_file) = restore_file else { return Ok(false) };
        let witness = restore_file
            .witness(self.shards)
            .map_err(|why| restore_file_failed(restore_file, why))?;
        let Some(witness) = witness else { return Ok(false) };
        let now = self.last_end(ends);
        if witness.is_old(&now, ends, &self.note.ended) {
            log::info!(
                "{} is older than the data directory, which was started elsewhere since: it says nothing",
                restore_file.path().display()
            );
        }
        Ok(witness.sees_loss(&now, ends, &self.note.ended))
    }

    /// The last control state that the previous process saved, according to the restore-detection
    /// file.
    pub(in crate::server) fn last_state(
        &self,
        restore_file: Option<&RestoreFile>,
    ) -> Result<LastState, StartError> {
        let Some(restore_file) = restore_file else { return Ok(LastState::default()) };
        let failed = |why| restore_file_failed(restore_file, why);
        let Some(written) = restore_file.control(self.shards).map_err(failed)? else {
            return Ok(LastState::default());
        };
        let kept = restore_file.state().map_err(failed)?;
        // The file records checksums before each save, so they show whether the kept copy or the
        // directory's own state is the last one that was written.
        let checksum = kept.as_ref().map_or(self.found, |kept| crc32c::crc32c(kept));
        let is_newest = written.contains(&checksum) || written.contains(&self.found);
        let state = kept.and_then(|kept| ControlState::decode(&kept).ok());
        Ok(LastState { state, is_newest, alone: false })
    }

    /// Whether the previous process began under this node ID.
    pub(in crate::server) fn was_used_by(&self, id: NodeId) -> bool {
        self.note.used_by == halves(id.0)
    }

    /// How the previous process left the directory.
    fn last_end(&self, ends: &[LogEnd]) -> ProcessEnd {
        let ends = ends.iter().map(|end| end.batch.0).collect();
        ProcessEnd { actor_nonce: self.note.actor_nonce, control: self.found, ends }
    }

    /// Chooses and saves the actor nonce. The previous process's nonce is kept if the
    /// restore-detection file matches the ends of the logs, and otherwise a new one is drawn.
    /// Returns the nonce, and the restore-detection file if it can be written.
    pub(in crate::server) fn begin(
        &mut self,
        restore_file: Option<RestoreFile>,
        ends: &[LogEnd],
        StartParameters { id, member, pages_named }: StartParameters,
    ) -> Result<(u64, Option<RestoreFile>), StartError> {
        let unwritten = |why| StartError::Notes { dir: self.path.clone(), why };
        let written = match &restore_file {
            None => None,
            Some(restore_file) => restore_file
                .written(self.shards)
                .map_err(|why| restore_file_failed(restore_file, why))?,
        };
        let drawn = random_u64()?;
        // A node that is not a member yet always draws a new nonce, because it has written nothing
        // as the member that it will be.
        let last = self.last_actor_nonce().filter(|_| member);
        let choice = NonceChoice::after(last, written.as_ref(), ends, || drawn);
        match choice {
            NonceChoice::Kept(_) => {
                log::info!("nothing written before is missing: the actor ID is kept")
            }
            NonceChoice::Drawn(_) => log::info!("a new actor ID is drawn"),
        }
        // Remember how the previous process ended, so that a stale restore-detection file from that
        // process is not mistaken for evidence of a loss.
        if self.note.starts > 0 && choice.actor_nonce() != self.note.actor_nonce {
            let end = self.last_end(ends);
            note_end(&mut self.note.ended, end);
        }
        self.note = self.current_note();
        self.note.actor_nonce = choice.actor_nonce();
        self.note.starts += 1;
        self.note.used_by = halves(id.0);
        if self.note.backup {
            // The files change from now on, so the manifest would report them as damaged.
            match std::fs::remove_file(self.path.join(MANIFEST)) {
                Err(why) if why.kind() != io::ErrorKind::NotFound => return Err(unwritten(why)),
                Err(_) | Ok(()) => {}
            }
        }
        // The startup has acted on these marks by now.
        (self.note.restored, self.note.backup, self.note.salvaged) = (false, false, false);
        // The nonce must be durable before the first dot is minted under it.
        self.notes.save(NODE, &encode_node(&self.note)).map_err(unwritten)?;
        if let Some(mut restore_file) = restore_file {
            let begun = restore_file.begin(choice.actor_nonce(), ends);
            match begun.and_then(|()| restore_file.record_control(self.control(), self.control())) {
                Ok(()) => self.restore_file = Some(restore_file),
                Err(why) => {
                    without_restore_file(restore_file.path(), why, pages_named)?;
                    self._held = Some(restore_file);
                }
            }
        }
        self.new.take().into_iter().for_each(NewDirectory::keep);
        Ok((choice.actor_nonce(), self.restore_file.clone()))
    }

    /// Creates a new directory's control state, and returns it with the node note. The control
    /// state is written first, so that a directory with a `node.note` is complete.
    fn make(
        notes: &MetaFiles,
        control: Option<Vec<u8>>,
        shards: Option<u16>,
    ) -> Result<(NodeNote, ControlState), StartError> {
        let unwritten = |why| StartError::Notes { dir: notes.dir().to_owned(), why };
        if notes.dir().join("shard-0").is_dir() {
            let why = "it has data but no node.note, as after a restore that did not finish; remove it and \
                       restore again, put back its node.note, or use another directory";
            return Err(unwritten(io::Error::new(io::ErrorKind::NotFound, why)));
        }
        let state = match control {
            Some(control) => decode_control(&control)?,
            None => {
                let state = ControlState::new(&mut UnwrapErr(SysRng));
                notes.save(CONTROL, &state.encode()).map_err(unwritten)?;
                state
            }
        };
        let shards = shards.unwrap_or_else(default_shards);
        Ok((
            NodeNote { format: format_for(state.protocol_needed()), shards, ..NodeNote::default() },
            state,
        ))
    }

    /// The path of the directory.
    pub(in crate::server) fn path(&self) -> &Path {
        &self.path
    }

    /// The error of a start that cannot write the directory's metadata files.
    pub(in crate::server) fn failed(&self, why: io::Error) -> StartError {
        StartError::Notes { dir: self.path.clone(), why }
    }

    /// Whether a release that cannot run on this state would still open the directory.
    pub(in crate::server) fn needs_newer_format(&self, state: &ControlState) -> bool {
        format_for(state.protocol_needed()) > self.format.load(Ordering::Relaxed)
    }

    /// Makes the releases that cannot run on this state refuse the directory, durably.
    pub(in crate::server) fn raise_format(&self, state: &ControlState) -> io::Result<()> {
        if self.needs_newer_format(state) {
            let format = format_for(state.protocol_needed());
            self.notes.save(NODE, &encode_node(&NodeNote { format, ..self.note.clone() }))?;
            self.format.store(format, Ordering::Relaxed);
        }
        Ok(())
    }

    /// The node note with the current format. Saving `self.note` instead could undo a protocol
    /// switch.
    fn current_note(&self) -> NodeNote {
        NodeNote { format: self.format.load(Ordering::Relaxed), ..self.note.clone() }
    }

    /// Replaces the saved state of the control machine, durably.
    pub(in crate::server) fn save_control(&self, state: &ControlState) -> io::Result<()> {
        // Older releases must refuse the directory before it holds anything that they would
        // misread.
        self.raise_format(state)?;
        let bytes = state.encode();
        let next = crc32c::crc32c(&bytes);
        // The restore-detection file is updated first, so that the directory never holds a state
        // that the file does not know.
        if let Some(restore_file) = &self.restore_file {
            restore_file.record_control(self.control(), next)?;
            // Without this copy, a restore of all members at once needs an operator's decision.
            if let Err(why) = restore_file.keep_state(&bytes) {
                log::warn!(
                    "{} cannot keep the control state: {why}. Free space there",
                    restore_file.path().display()
                );
            }
        }
        self.notes.save(CONTROL, &bytes)?;
        self.control.store(next, Ordering::Relaxed);
        Ok(())
    }

    /// Records the last durable batch of each log at a clean stop, so that the next start does not
    /// mistake a damaged or missing end for a torn tail.
    pub(in crate::server) fn record_stop(&self, reached: Vec<u64>) {
        // A backup may have been restored to this path meanwhile, and its `restored` mark must not
        // be overwritten.
        if self.notes.load(NODE).ok().flatten() != Some(encode_node(&self.current_note())) {
            return;
        }
        let note = NodeNote { reached, ..self.current_note() };
        if let Err(why) = self.notes.save(NODE, &encode_node(&note)) {
            log::warn!("{}: the ends of the logs were not recorded: {why}", self.path.display());
        }
    }

    /// The checksum of the control state on the disk. Only one thread at a time replaces that
    /// state.
    fn control(&self) -> u32 {
        self.control.load(Ordering::Relaxed)
    }

    /// The directory of a shard.
    pub(in crate::server) fn shard(&self, shard: u16) -> PathBuf {
        self.path.join(format!("shard-{shard}"))
    }
}

/// Frees space for metadata files on a full disk, in a directory that has no spare file.
fn make_room(notes: &MetaFiles) {
    let logs = (0..SHARDS_MAX).map(|shard| notes.dir().join(format!("shard-{shard}")));
    let shorter =
        |log: &PathBuf| RealDisk::shorten(log, RESERVED_META_BYTES).is_ok_and(|shorter| shorter);
    if logs.filter(shorter).count() > 0 {
        log::info!("the disk is full: unused space of the log was freed for small files");
        notes.keep_spare(0);
    }
}

fn random_u64() -> Result<u64, StartError> {
    SysRng.try_next_u64().map_err(|error| StartError::Random(error.to_string()))
}

/// Continues without a restore-detection file, and logs that.
fn without_restore_file(
    restore_file: &Path,
    why: io::Error,
    named: bool,
) -> Result<Option<RestoreFile>, StartError> {
    let full = matches!(why.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded);
    if named && !full {
        return Err(StartError::Page { page: restore_file.to_owned(), why });
    }
    log::warn!(
        "the restore-detection file {} cannot be used: {why}. This start draws a new actor ID, and a backup put back here goes \
         unnoticed. Name a place that works with --pages DIR.",
        restore_file.display()
    );
    Ok(None)
}

fn restore_file_failed(restore_file: &RestoreFile, why: io::Error) -> StartError {
    StartError::Page { page: restore_file.path().to_owned(), why }
}

/// One shard on small machines; on larger ones a power of two near a quarter of the cores.
fn default_shards() -> u16 {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let shards = (cores / 4).clamp(1, 16) as u16;
    // Down to a power of two.
    1 << shards.ilog2()
}

pub(super) fn decode_control(bytes: &[u8]) -> Result<ControlState, StartError> {
    ControlState::decode(bytes).map_err(|error| StartError::Control(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::super::node_note::NEWEST_FORMAT;
    use super::*;

    #[test]
    fn the_format_rises_with_the_protocol_and_never_falls() {
        let data = tempfile::tempdir().unwrap();
        let start = |protocol| {
            let (mut directory, state) = DataDirectory::open(data.path(), Some(1)).unwrap();
            let parameters = StartParameters { id: NodeId(1), member: true, pages_named: false };
            directory.begin(None, &[LogEnd::default()], parameters).unwrap();
            directory.save_control(&ControlState { protocol, ..state }).unwrap();
            decode_node(&directory.notes.load(NODE).unwrap().unwrap()).unwrap().format
        };
        assert_eq!([start(0), start(0), start(12), start(0)], [8, 8, 9, 9]);
    }

    #[test]
    fn a_node_that_is_not_a_member_yet_draws_a_new_actor_nonce() {
        let (data, pages) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let ends = [LogEnd::default()];
        let begin = |member| {
            let (mut directory, _) = DataDirectory::open(data.path(), Some(1)).unwrap();
            let restore_file = directory.restore_file(Some(pages.path())).unwrap();
            let parameters = StartParameters { id: NodeId(1), member, pages_named: true };
            directory.begin(restore_file, &ends, parameters).unwrap().0
        };
        let first = begin(true);
        assert_eq!(begin(true), first, "nothing is missing");
        assert_ne!(begin(false), first, "its counters would go on, too");
    }

    #[test]
    fn earlier_formats_are_opened_and_later_ones_refused() {
        let data = tempfile::tempdir().unwrap();
        let open = || DataDirectory::open(data.path(), Some(1));
        let parameters = StartParameters { id: NodeId(1), member: true, pages_named: false };
        for format in 1..=NEWEST_FORMAT + 1 {
            let (mut directory, _) = open().unwrap();
            directory.begin(None, &[LogEnd::default()], parameters).unwrap();
            let note = NodeNote { format, starts: 1, ..directory.note.clone() };
            directory.notes.save(NODE, &encode_node(&note)).unwrap();
            drop(directory);
            let opened = open();
            assert_eq!(opened.is_ok(), format <= NEWEST_FORMAT, "format {format}");
            if let Ok((mut directory, state)) = opened {
                directory.raise_format(&state).unwrap();
                directory.begin(None, &[LogEnd::default()], parameters).unwrap();
                assert_eq!(
                    directory.note.format,
                    format.max(NEWEST_FORMAT - 1),
                    "earlier releases refuse it from now on"
                );
            }
        }
    }
}
