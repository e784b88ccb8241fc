//! The restore-detection file: the last process's record of a data directory's state, kept outside
//! that directory.
//!
//! A restored copy of a directory looks just like one that a killed process left. A node may
//! therefore keep its previous actor ID only if something that was not copied along confirms that
//! no log has lost its tail. This file is that confirmation. It is on tmpfs, so it disappears at a
//! reboot, and it names the very last batch of each shard's log. A driver rewrites its shard's line
//! after every append, before any message that depends on the append leaves the process.
//!
//! The control state, which holds Paxos votes, is protected in the same way: the file has the
//! checksums of the state on disk and of the state that is about to replace it.
//!
//! | offset | form | what |
//! |---|---|---|
//! | 0 | 4 bytes | `RDpg` |
//! | 4 | u16 | format, 1 |
//! | 6 | u16 | number of shards |
//! | 8 | u128 | the directory's ID |
//! | 24 | 16 bytes | the boot in which it was written |
//! | 40 | u64 | the actor nonce (the random part of the process's actor ID) |
//! | 48 | u32 | crc32c of bytes 0..48 |
//! | 52 | u32 | crc32c of the previous control state |
//! | 56 | u32 | crc32c of the latest control state, which may not be on disk yet |
//! | 60 | u32 | crc32c of bytes 0..48 and the eight bytes before |
//! | 64 + 32 k | u64 | shard k: the last batch of its log |
//! | 72 + 32 k | u32 | its link |
//! | 76 + 32 k | u32 | crc32c of bytes 0..48 and the twelve bytes before |
//! | 4096 | u32 | the length of the control state that the process wrote last |
//! | 4100 | u32 | its crc32c |
//! | 4104 | | its bytes |
//!
//! Integers are little-endian. A line of zeros means that the end of that log is unknown. The copy
//! of the control state tells a rolled-back directory which rings its node knew. Files of earlier
//! releases lack this copy.
//!
//! Invariant: only one process at a time can lock the file of a directory ID, so a directory and
//! its copy never run side by side on one machine. A file with any other contents counts as
//! missing. The node then draws a new actor ID, which is always safe. Not here: when a message
//! leaves the process (`server::drivers`).

use std::fs::{self, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ringdove_protocol::causality::Actor;
use ringdove_protocol::checksum::{crc32c, crc32c_append};
use ringdove_protocol::fields::WriteFields;
use ringdove_protocol::rules::{Rule, holds};

use crate::storage::files::lock::LockedFile;
use crate::storage::{Batch, LogEnd, Witness};

const MAGIC: [u8; 4] = *b"RDpg";
const FORMAT: u16 = 1;
const HEADER_BYTES: usize = 48;
const CONTROL_AT: usize = 52;
const LINES_AT: usize = 64;
const LINE_BYTES: usize = 32;
/// The bytes of a line that are used.
const LINE_USED: usize = 16;
/// The offset of the control state's copy, which leaves room for the lines of the maximum number of
/// shards.
const STATE_AT: u64 = 4096;
/// The maximum size of a copy that is read back: the size limit of the frame that carries a ring.
const STATE_MAX: usize = 16 << 20;
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// What the restore-detection file says about the last process that held it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PreviousProcess {
    /// The random part of the process's actor ID.
    pub actor_nonce: u64,
    /// The ends of the process's logs, by shard.
    pub ends: Vec<LogEnd>,
}

/// The actor nonce (the random part of the actor ID) that a starting process uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NonceChoice {
    /// The previous process's nonce. No data are missing, so the same actor continues.
    Kept(u64),
    /// A new nonce, because data may be missing. It must be durable before anything is written
    /// under it.
    Drawn(u64),
}

impl NonceChoice {
    /// Chooses the nonce. `last` is the nonce saved in the data directory, the second argument is
    /// the record in the restore-detection file, `ends` are the current ends of the logs, and
    /// `draw` returns at least 48 random bits.
    pub fn after(
        last: Option<u64>,
        restore_file: Option<&PreviousProcess>,
        ends: &[LogEnd],
        draw: impl FnOnce() -> u64,
    ) -> NonceChoice {
        let whole = |actor_nonce: &u64| {
            restore_file.is_some_and(|restore_file| {
                // If even one batch is missing, peers may hold dots that this node would mint again
                // for other writes.
                restore_file.actor_nonce == *actor_nonce && restore_file.ends == ends
            })
        };
        match last {
            Some(actor_nonce) if whole(&actor_nonce) || !holds(Rule::NewActor) => {
                NonceChoice::Kept(actor_nonce)
            }
            Some(actor_nonce) if !holds(Rule::FreshActor) => NonceChoice::Drawn(actor_nonce + 1),
            // The nonce is random, not counted up: two restores of one backup would count up to the
            // same value.
            Some(_) | None => NonceChoice::Drawn(draw() & ((1 << Actor::NONCE_BITS) - 1)),
        }
    }

    /// The nonce, whether kept or drawn.
    pub fn actor_nonce(self) -> u64 {
        match self {
            NonceChoice::Kept(actor_nonce) | NonceChoice::Drawn(actor_nonce) => actor_nonce,
        }
    }
}

impl PreviousProcess {
    /// Whether logs with these ends may lack synced data, because one of them is shorter than the
    /// previous process left it.
    pub fn reaches_beyond(&self, ends: &[LogEnd]) -> bool {
        self.ends.iter().zip(ends).any(|(written, end)| written.batch > end.batch)
    }
}

/// The reason why the restore-detection file cannot be opened.
#[derive(Debug)]
pub enum RestoreFileError {
    /// Another process has locked the file.
    InUse(PathBuf),
    /// The file's directory does not exist, or the system returned another error.
    Io(PathBuf, io::Error),
}

/// The restore-detection file of a directory, locked by this process until the last clone is
/// dropped.
#[derive(Debug, Clone)]
pub struct RestoreFile {
    file: Arc<LockedFile>,
    path: PathBuf,
    directory: u128,
    boot: [u8; 16],
    /// The header as it was last written; the checksums of the lines include it.
    header: [u8; HEADER_BYTES],
}

impl RestoreFile {
    /// Opens and locks the file for a data directory's ID, in the directory given first. Creates
    /// the file if it does not exist.
    pub fn open(guard_dir: &Path, directory: u128) -> Result<Self, RestoreFileError> {
        let path = guard_dir.join(format!("ringdove-{directory:032x}.page"));
        let failed = |why| RestoreFileError::Io(path.clone(), why);
        let boot = boot_id().map_err(failed)?;
        let mut options = OpenOptions::new();
        let options = options.truncate(false).read(true).write(true).mode(0o600);
        // In a shared directory the system may forbid `O_CREAT` on another user's file while it
        // allows a plain open, so try that first.
        let file = match options.open(&path) {
            Err(why) if why.kind() == io::ErrorKind::NotFound => options.create(true).open(&path),
            opened => opened,
        };
        let file = file.map_err(failed)?;
        let file = match LockedFile::lock(file) {
            Ok(file) => file,
            Err(TryLockError::WouldBlock) => return Err(RestoreFileError::InUse(path)),
            Err(TryLockError::Error(why)) => return Err(failed(why)),
        };
        let header = [0; HEADER_BYTES];
        Ok(RestoreFile { file: Arc::new(file), path, directory, boot, header })
    }

    /// The record of the previous process, if that process ran since the last reboot, had this
    /// number of shards, and recorded the end of every log.
    pub fn written(&self, shards: u16) -> io::Result<Option<PreviousProcess>> {
        let len = LINES_AT + LINE_BYTES * usize::from(shards);
        let mut bytes = vec![0; len];
        match self.file.read_exact_at(&mut bytes, 0) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
            read => read?,
        }
        let actor_nonce = u64::from_le_bytes(bytes[40..48].try_into().expect("eight bytes"));
        // Comparing with the expected header checks the format, the shard count, the directory ID
        // and the boot ID at once.
        let header = self.header_of(shards, actor_nonce);
        if bytes[..HEADER_BYTES] != header
            || bytes[HEADER_BYTES..HEADER_BYTES + 4] != crc32c(&header).to_le_bytes()
        {
            return Ok(None);
        }
        let lines = bytes[LINES_AT..].as_chunks::<LINE_BYTES>().0.iter().map(|line| {
            let (said, crc) = line[..LINE_USED].split_at(12);
            let intact = crc == line_crc(&header, said).to_le_bytes();
            intact.then(|| LogEnd {
                batch: Batch(u64::from_le_bytes(said[..8].try_into().expect("eight bytes"))),
                link: u32::from_le_bytes(said[8..].try_into().expect("four bytes")),
            })
        });
        let ends: Option<Vec<LogEnd>> = lines.collect();
        Ok(ends.map(|ends| PreviousProcess { actor_nonce, ends }))
    }

    /// The checksums of the two control states that the previous process may have left on disk, if
    /// it recorded them since the last reboot.
    pub fn control(&self, shards: u16) -> io::Result<Option<[u32; 2]>> {
        let mut bytes = [0; LINES_AT];
        match self.file.read_exact_at(&mut bytes, 0) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
            read => read?,
        }
        let actor_nonce = u64::from_le_bytes(bytes[40..48].try_into().expect("eight bytes"));
        let header = self.header_of(shards, actor_nonce);
        let (said, crc) = bytes[CONTROL_AT..].split_at(8);
        if bytes[..HEADER_BYTES] != header || crc != line_crc(&header, said).to_le_bytes() {
            return Ok(None);
        }
        let state =
            |at: usize| u32::from_le_bytes(said[at..at + 4].try_into().expect("four bytes"));
        Ok(Some([state(0), state(4)]))
    }

    /// The evidence left by the previous process, if it ran since the last reboot with this number
    /// of shards.
    pub fn witness(&self, shards: u16) -> io::Result<Option<Witness>> {
        let Some(actor_nonce) = self.actor_nonce(shards)? else { return Ok(None) };
        let ends = self.written(shards)?.map(|written| written.ends);
        Ok(Some(Witness { actor_nonce, control: self.control(shards)?, ends }))
    }

    /// The random part of the previous process's actor ID, from the header.
    fn actor_nonce(&self, shards: u16) -> io::Result<Option<u64>> {
        let mut bytes = [0; HEADER_BYTES];
        match self.file.read_exact_at(&mut bytes, 0) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
            read => read?,
        }
        let actor_nonce = u64::from_le_bytes(bytes[40..48].try_into().expect("eight bytes"));
        Ok((bytes == self.header_of(shards, actor_nonce)).then_some(actor_nonce))
    }

    /// Keeps a copy of the control state that is about to be written.
    pub fn keep_state(&self, state: &[u8]) -> io::Result<()> {
        let mut bytes = Vec::with_capacity(8 + state.len());
        bytes.put_u32_le(state.len() as u32);
        bytes.put_u32_le(crc32c(state));
        bytes.extend_from_slice(state);
        self.file.write_all_at(&bytes, STATE_AT)
    }

    /// The copy of the control state, if it is complete.
    pub fn state(&self) -> io::Result<Option<Vec<u8>>> {
        let mut head = [0; 8];
        match self.file.read_exact_at(&mut head, STATE_AT) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
            read => read?,
        }
        let number =
            |at: usize| u32::from_le_bytes(head[at..at + 4].try_into().expect("four bytes"));
        let len = number(0) as usize;
        if len == 0 || len > STATE_MAX {
            return Ok(None);
        }
        let mut state = vec![0; len];
        match self.file.read_exact_at(&mut state, STATE_AT + 8) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
            read => read?,
        }
        Ok((crc32c(&state) == number(4)).then_some(state))
    }

    /// Records that the control state with the checksum `next` is about to replace the one with the
    /// checksum `before`. If this fails, the state must not be replaced.
    pub fn record_control(&self, before: u32, next: u32) -> io::Result<()> {
        let mut said = Vec::with_capacity(LINES_AT - CONTROL_AT);
        said.put_u32_le(before);
        said.put_u32_le(next);
        said.put_u32_le(line_crc(&self.header, &said));
        self.file.write_all_at(&said, CONTROL_AT as u64)
    }

    /// Starts this process's record.
    pub fn begin(&mut self, actor_nonce: u64, ends: &[LogEnd]) -> io::Result<()> {
        let shards = u16::try_from(ends.len()).expect("a node has at most 64 shards");
        // Clear the header first and write it last, so that a crash in between leaves an invalid
        // file.
        self.file.write_all_at(&[0; LINES_AT], 0)?;
        let len = (LINES_AT + LINE_BYTES * ends.len()) as u64;
        if self.file.metadata()?.len() < len {
            self.file.set_len(len)?;
        }
        self.header = self.header_of(shards, actor_nonce);
        for (shard, end) in (0..).zip(ends) {
            self.record_log_end(shard, Some(*end))?;
        }
        let mut header = self.header.to_vec();
        header.put_u32_le(crc32c(&self.header));
        self.file.write_all_at(&header, 0)
    }

    /// Records the current end of a shard's log. `None` means that the process has sent data that
    /// may not be in the log. If this fails, no more messages may be sent.
    pub fn record_log_end(&self, shard: u16, end: Option<LogEnd>) -> io::Result<()> {
        let mut line = Vec::with_capacity(LINE_USED);
        match end {
            None => line.resize(LINE_USED, 0),
            Some(end) => {
                line.put_u64_le(end.batch.0);
                line.put_u32_le(end.link);
                line.put_u32_le(line_crc(&self.header, &line));
            }
        }
        let at = LINES_AT + LINE_BYTES * usize::from(shard);
        self.file.write_all_at(&line, at as u64)
    }

    /// The path of the file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    fn header_of(&self, shards: u16, actor_nonce: u64) -> [u8; HEADER_BYTES] {
        let mut header = Vec::with_capacity(HEADER_BYTES);
        header.extend_from_slice(&MAGIC);
        header.put_u16_le(FORMAT);
        header.put_u16_le(shards);
        header.extend_from_slice(&self.directory.to_le_bytes());
        header.extend_from_slice(&self.boot);
        header.put_u64_le(actor_nonce);
        header.try_into().expect("the fields are as long as the header")
    }
}

fn line_crc(header: &[u8], said: &[u8]) -> u32 {
    crc32c_append(crc32c(header), said)
}

/// The kernel's ID of the current boot. Without it, a file that is not on tmpfs could survive a
/// power loss that removed the tail of a log.
pub fn boot_id() -> io::Result<[u8; 16]> {
    let text = fs::read_to_string(BOOT_ID)?;
    let digits: String = text.chars().filter(char::is_ascii_hexdigit).collect();
    let id = u128::from_str_radix(&digits, 16).map_err(io::Error::other)?;
    Ok(id.to_le_bytes())
}

#[cfg(test)]
mod tests {
    use ringdove_protocol::rules::without;

    use super::*;

    fn end(batch: u64, link: u32) -> LogEnd {
        LogEnd { batch: Batch(batch), link }
    }

    #[test]
    fn the_file_returns_the_last_log_ends_or_nothing() {
        let guard_dir = tempfile::tempdir().unwrap();
        let mut restore_file = RestoreFile::open(guard_dir.path(), 7).unwrap();
        assert_eq!(restore_file.written(2).unwrap(), None, "a new one");
        restore_file.begin(9, &[end(3, 5), end(0, 0)]).unwrap();
        restore_file.record_log_end(1, Some(end(1, 8))).unwrap();
        let other = RestoreFile::open(guard_dir.path(), 8).unwrap();
        assert_eq!(other.written(2).unwrap(), None, "another directory's");
        let refused = RestoreFile::open(guard_dir.path(), 7);
        assert!(matches!(refused, Err(RestoreFileError::InUse(_))), "{refused:?}");
        drop(restore_file);
        let restore_file = RestoreFile::open(guard_dir.path(), 7).unwrap();
        let written = PreviousProcess { actor_nonce: 9, ends: vec![end(3, 5), end(1, 8)] };
        assert_eq!(restore_file.written(2).unwrap(), Some(written.clone()));
        assert_eq!(restore_file.written(4).unwrap(), None, "of another number of shards");
        let mut later = restore_file.clone();
        later.boot[0] ^= 1;
        assert_eq!(later.written(2).unwrap(), None, "of another boot");

        let whole = fs::read(restore_file.path()).unwrap();
        let used = [0..52, 64..80, 96..112].into_iter().flatten();
        for bit in used.flat_map(|byte| byte * 8..byte * 8 + 8) {
            let mut flipped = whole.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            restore_file.file.write_all_at(&flipped, 0).unwrap();
            assert_eq!(restore_file.written(2).unwrap(), None, "bit {bit}");
        }
        restore_file.file.write_all_at(&whole, 0).unwrap();
        assert_eq!(restore_file.written(2).unwrap(), Some(written));
        restore_file.record_log_end(0, None).unwrap();
        assert_eq!(restore_file.written(2).unwrap(), None, "in doubt");
    }

    #[test]
    fn the_file_returns_the_control_checksums_or_nothing() {
        let guard_dir = tempfile::tempdir().unwrap();
        let mut restore_file = RestoreFile::open(guard_dir.path(), 7).unwrap();
        assert_eq!(restore_file.control(1).unwrap(), None, "a new one");
        restore_file.begin(9, &[end(3, 5)]).unwrap();
        assert_eq!(restore_file.control(1).unwrap(), None, "nothing was said");
        restore_file.record_control(4, 6).unwrap();
        assert_eq!(restore_file.control(1).unwrap(), Some([4, 6]));
        assert_eq!(restore_file.control(2).unwrap(), None, "of another number of shards");
        assert!(restore_file.written(1).unwrap().is_some());
        let whole = fs::read(restore_file.path()).unwrap();
        for bit in CONTROL_AT * 8..LINES_AT * 8 {
            let mut flipped = whole.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            restore_file.file.write_all_at(&flipped, 0).unwrap();
            assert_eq!(restore_file.control(1).unwrap(), None, "bit {bit}");
        }
    }

    #[test]
    fn the_file_keeps_the_control_state_across_the_next_start() {
        let guard_dir = tempfile::tempdir().unwrap();
        let mut restore_file = RestoreFile::open(guard_dir.path(), 7).unwrap();
        assert_eq!(restore_file.state().unwrap(), None, "a new one");
        restore_file.begin(9, &[end(3, 5); 64]).unwrap();
        assert_eq!(restore_file.state().unwrap(), None, "no state yet");
        restore_file.keep_state(b"the longer state").unwrap();
        restore_file.keep_state(b"a state").unwrap();
        restore_file.begin(10, &[end(3, 5); 64]).unwrap();
        assert_eq!(restore_file.state().unwrap().as_deref(), Some(&b"a state"[..]));
        assert!(restore_file.written(64).unwrap().is_some(), "the lines are beside it");
        restore_file.file.write_all_at(b"x", STATE_AT + 9).unwrap();
        assert_eq!(restore_file.state().unwrap(), None, "a part of another one");
    }

    #[test]
    fn an_actor_id_is_kept_only_if_every_log_ends_as_recorded() {
        let ends = [end(3, 5), end(1, 8)];
        let restore_file = PreviousProcess { actor_nonce: 9, ends: ends.to_vec() };
        let draw = || u64::MAX;
        let drawn = NonceChoice::Drawn((1 << 48) - 1);
        assert_eq!(
            NonceChoice::after(Some(9), Some(&restore_file), &ends, draw),
            NonceChoice::Kept(9)
        );
        assert_eq!(
            NonceChoice::after(None, Some(&restore_file), &ends, draw),
            drawn,
            "the directory names none"
        );
        assert_eq!(
            NonceChoice::after(Some(8), Some(&restore_file), &ends, draw),
            drawn,
            "... or another"
        );
        assert_eq!(NonceChoice::after(Some(9), None, &ends, draw), drawn, "no file: a reboot");
        for other in [end(2, 5), end(4, 5), end(3, 6)] {
            let ends = [other, ends[1]];
            assert_eq!(
                NonceChoice::after(Some(9), Some(&restore_file), &ends, draw),
                drawn,
                "an old copy"
            );
        }
        let old = [end(2, 4), ends[1]];
        let broken = without(Rule::NewActor, || {
            NonceChoice::after(Some(9), Some(&restore_file), &old, draw)
        });
        assert_eq!(broken, NonceChoice::Kept(9));
        let broken = without(Rule::FreshActor, || {
            NonceChoice::after(Some(9), Some(&restore_file), &old, draw)
        });
        assert_eq!(broken, NonceChoice::Drawn(10));
    }
}
