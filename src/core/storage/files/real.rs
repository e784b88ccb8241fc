//! The disk of a node: a directory of a real file system.
//!
//! Invariant: data count as durable only after an fsync of the file and, for a new name, of its
//! directory. Not here: locking the directory and creating files atomically (`directory`).

use std::any::Any;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufReader, ErrorKind, Seek, SeekFrom, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError};

use super::directory::{Directory, DirectoryError, sync_directory};
use super::disk::{FileChange, another_length};
use super::index_files::IndexFiles;
use super::last_page::LastPage;
use super::open_files::OpenFiles;
use super::page_cache::{READS_PER_STEP, ReadJob, fill_if_cached, is_in_memory};
use super::real_index_files::RealFiles;
use super::zeros::ZEROS;
use crate::storage::{
    Disk, DiskRead, Examine, FileName, MakeHandle, MetaFiles, ReadTicket, SyncHandle,
};

/// The size of the buffer through which segments are read ahead.
const READ_AHEAD_BYTES: usize = 1 << 20;
/// The suffix of the directory in which salvage builds the replacement for a damaged log.
const SPARE: &str = "salvage";
/// The suffix that a damaged log's directory gets when it is replaced.
const DAMAGED: &str = "damaged";
/// The approximate amount of file system metadata that an fsync writes in space that was only
/// preallocated. Filling a segment with zeros avoids this but doubles the data written, so it pays
/// only while an average fsync covers less than this.
const SYNC_BYTES: u64 = 32 << 10;

/// The path `dir.ending`.
fn beside(dir: &Path, ending: &str) -> PathBuf {
    let mut name = dir.as_os_str().to_owned();
    name.push(".");
    name.push(ending);
    name.into()
}

/// A directory of a real file system.
#[derive(Debug)]
pub struct RealDisk {
    directory: Directory,
    files: OpenFiles,
    /// Whether reads that miss the page cache become jobs.
    defers_reads: bool,
    read_jobs: Vec<ReadJob>,
    /// Each job has a clone until it has ended.
    in_flight: Arc<()>,
    /// The number of the last ticket.
    tickets: u64,
    last_page: LastPage,
}

/// Runs `fdatasync` on one file.
#[derive(Debug)]
pub struct RealSync {
    file: Arc<File>,
    syncs: Arc<AtomicU64>,
}

/// Creates, reads or removes files of a [`RealDisk`].
#[derive(Debug)]
pub struct RealMake {
    directory: Directory,
    change: FileChange,
}

impl RealDisk {
    /// Opens and locks a directory, and creates it if it does not exist.
    pub fn open(dir: &Path) -> Result<Self, DirectoryError> {
        let disk = RealDisk {
            directory: Directory::open(dir)?,
            files: OpenFiles::default(),
            defers_reads: false,
            read_jobs: Vec::new(),
            in_flight: Arc::default(),
            tickets: 0,
            last_page: LastPage::default(),
        };
        // A full disk must have room for a checkpoint, or no segment could be removed.
        disk.notes().keep_spare(0);
        Ok(disk)
    }

    /// Always preallocates new segments with `fallocate`. By default that is done only while fsyncs
    /// are rare relative to the data written, and segments are filled with zeros otherwise.
    #[must_use]
    pub fn reserving(mut self) -> Self {
        self.directory.reserves = true;
        self
    }

    /// Lets [`Disk::read`] answer with a ticket when it would have to wait for the disk. The caller
    /// must then run the jobs of [`Disk::take_read_jobs`].
    #[must_use]
    pub fn deferring_reads(mut self) -> Self {
        self.defers_reads = !is_in_memory(&self.directory.itself);
        self
    }

    /// Sets the number of files that stay open.
    #[must_use]
    pub fn keeping_open(mut self, files: usize) -> Self {
        self.files.most = files;
        self
    }

    /// Truncates a log's last segment by `bytes` if that part is unused, and returns whether it
    /// did. This frees space on a full disk that has no spare files. No process may be using the
    /// log.
    pub fn shorten(dir: &Path, bytes: u64) -> io::Result<bool> {
        let names =
            fs::read_dir(dir)?.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
        let last = names.filter_map(|name| super::names::segment_number(&name)).max();
        let Some(last) = last.map(super::names::file_name) else { return Ok(false) };
        let file = OpenOptions::new().read(true).write(true).open(dir.join(last))?;
        let Some(left) = file.metadata()?.len().checked_sub(bytes) else { return Ok(false) };
        let mut end = vec![0; bytes as usize];
        file.read_exact_at(&mut end, left)?;
        let free = end.iter().all(|byte| *byte == 0);
        if free {
            file.set_len(left)?;
        }
        Ok(free)
    }

    /// Opens an empty directory beside `dir`, for the log that [`RealDisk::replace`] will put in
    /// its place. The remains of an earlier attempt are removed.
    pub fn open_spare(dir: &Path) -> Result<Self, DirectoryError> {
        Self::remove_spare(dir)?;
        Self::open(&beside(dir, SPARE))
    }

    /// Removes the replacement directory of `dir`, if there is one.
    pub fn remove_spare(dir: &Path) -> Result<(), DirectoryError> {
        let spare = beside(dir, SPARE);
        if !spare.is_dir() {
            return Ok(());
        }
        fs::remove_dir_all(&spare).map_err(|why| DirectoryError::Io { dir: spare, why })
    }

    /// The damaged directories that [`RealDisk::replace`] has kept beside `dir`, each with its
    /// number, oldest first.
    pub fn kept(dir: &Path) -> io::Result<Vec<(u32, PathBuf)>> {
        let front = beside(Path::new(dir.file_name().unwrap_or_default()), &format!("{DAMAGED}-"));
        let parent = dir.parent().filter(|parent| !parent.as_os_str().is_empty());
        let mut kept = Vec::new();
        for entry in fs::read_dir(parent.unwrap_or(Path::new(".")))? {
            let name = entry?.file_name();
            let number = name
                .to_str()
                .zip(front.to_str())
                .and_then(|(name, front)| name.strip_prefix(front));
            kept.extend(
                number.and_then(|it| it.parse().ok()).map(|it| (it, dir.with_file_name(&name))),
            );
        }
        kept.sort_unstable();
        Ok(kept)
    }

    /// The path at which the next damaged version of `dir` is to be kept.
    pub fn next_kept(dir: &Path) -> io::Result<PathBuf> {
        // Take the highest number plus one and not the first free one, so that the numbers stay in
        // order after older directories were removed.
        let number = Self::kept(dir)?.last().map_or(1, |(last, _)| last.saturating_add(1));
        Ok(beside(dir, &format!("{DAMAGED}-{number}")))
    }

    /// Replaces `dir` by the directory from [`RealDisk::open_spare`], keeps the old one beside it,
    /// and returns the old one's path. Neither may be open. After a crash between the two renames,
    /// [`RealDisk::finish_replacing`] completes the replacement.
    pub fn replace(dir: &Path) -> io::Result<PathBuf> {
        let kept = Self::next_kept(dir)?;
        fs::rename(dir, &kept)?;
        fs::rename(beside(dir, SPARE), dir)?;
        sync_directory(dir.parent().unwrap_or(Path::new(".")))?;
        Ok(kept)
    }

    /// Completes an interrupted [`RealDisk::replace`]. A missing `dir` shows that its replacement
    /// is complete, because it is renamed only then.
    pub fn finish_replacing(dir: &Path) -> io::Result<()> {
        let spare = beside(dir, SPARE);
        if dir.exists() || !spare.is_dir() || Self::kept(dir)?.is_empty() {
            return Ok(());
        }
        fs::rename(spare, dir)?;
        sync_directory(dir.parent().unwrap_or(Path::new(".")))
    }

    /// The meta files in the log's directory.
    pub fn notes(&self) -> MetaFiles {
        MetaFiles::of(self.directory.clone())
    }

    fn read_or_defer(
        &mut self,
        name: &str,
        offset: u64,
        len: u32,
        is_background: bool,
    ) -> io::Result<DiskRead> {
        let file = self.files.share(&self.directory.path, name)?;
        // A look at the page cache would add to the device's queue, which is long already.
        let is_deferred_unseen =
            is_background && Arc::strong_count(&self.in_flight) > READS_PER_STEP;
        if !is_deferred_unseen {
            let mut bytes = vec![0; len as usize];
            if !self.defers_reads {
                return file.read_exact_at(&mut bytes, offset).map(|()| DiskRead::Now(bytes));
            }
            if fill_if_cached(&file, offset, &mut bytes) {
                return Ok(DiskRead::Now(bytes));
            }
        }
        self.tickets += 1;
        let ticket = ReadTicket(self.tickets);
        let _in_flight = Arc::clone(&self.in_flight);
        self.read_jobs.push(ReadJob { ticket, file, offset, len, is_background, _in_flight });
        Ok(DiskRead::Later(ticket))
    }

    fn file(&mut self, name: &str) -> io::Result<&Arc<File>> {
        self.files.get(&self.directory.path, name)
    }
}

impl Disk for RealDisk {
    fn list(&mut self) -> io::Result<Vec<FileName>> {
        self.directory.names()
    }

    fn len(&mut self, name: &str) -> io::Result<u64> {
        Ok(self.file(name)?.metadata()?.len())
    }

    fn make_handle(&mut self, name: &str, len: u64, spare: u64) -> Box<dyn MakeHandle> {
        let change = FileChange::Zeros { name: name.to_owned(), len, spare };
        Box::new(RealMake { directory: self.directory.clone(), change })
    }

    fn room_handle(&mut self, bytes: u64) -> Box<dyn MakeHandle> {
        Box::new(RealMake { directory: self.directory.clone(), change: FileChange::Room(bytes) })
    }

    fn headroom_handle(&mut self, bytes: u64) -> Box<dyn MakeHandle> {
        let change = FileChange::Headroom(bytes);
        Box::new(RealMake { directory: self.directory.clone(), change })
    }

    fn read_ahead_handle(
        &mut self,
        names: Vec<FileName>,
        reader: Arc<dyn Examine>,
    ) -> Box<dyn MakeHandle> {
        Box::new(RealMake {
            directory: self.directory.clone(),
            change: FileChange::ReadAhead(names, reader),
        })
    }

    fn trim_handle(
        &mut self,
        saved: Vec<(FileName, Vec<u8>)>,
        gone: Vec<FileName>,
    ) -> Box<dyn MakeHandle> {
        self.files.close(gone.iter().chain(saved.iter().map(|(name, _)| name)));
        Box::new(RealMake {
            directory: self.directory.clone(),
            change: FileChange::Trim { saved, gone },
        })
    }

    fn write(&mut self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.last_page = LastPage::default();
        self.file(name)?.write_all_at(bytes, offset)
    }

    fn append(&mut self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let file = self.files.get(&self.directory.path, name)?;
        self.last_page.append(file, name, offset, bytes)
    }

    fn read(&mut self, name: &str, offset: u64, len: u32) -> io::Result<DiskRead> {
        self.read_or_defer(name, offset, len, false)
    }

    fn read_in_background(&mut self, name: &str, offset: u64, len: u32) -> io::Result<DiskRead> {
        self.read_or_defer(name, offset, len, true)
    }

    fn take_read_jobs(&mut self) -> Vec<ReadJob> {
        std::mem::take(&mut self.read_jobs)
    }

    fn fill(&mut self, name: &str, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
        self.file(name)?.read_exact_at(bytes, offset)
    }

    fn fill_at_once(&mut self, name: &str, offset: u64, bytes: &mut [u8]) -> io::Result<bool> {
        match self.defers_reads {
            true => Ok(fill_if_cached(self.file(name)?, offset, bytes)),
            false => self.fill(name, offset, bytes).map(|()| true),
        }
    }

    fn sync_handle(&mut self, name: &str) -> io::Result<Box<dyn SyncHandle>> {
        let file = Arc::clone(self.file(name)?);
        Ok(Box::new(RealSync { file, syncs: Arc::clone(&self.directory.syncs) }))
    }

    fn index_files(&self) -> Option<Arc<dyn IndexFiles>> {
        let directory = self.directory.clone();
        Some(Arc::new(RealFiles { directory, defers_reads: self.defers_reads }))
    }
}

impl SyncHandle for RealSync {
    fn sync(&self) -> io::Result<()> {
        self.syncs.fetch_add(1, Ordering::Relaxed);
        self.file.sync_data()
    }

    fn covers(&self, earlier: &dyn SyncHandle) -> bool {
        (earlier as &dyn Any)
            .downcast_ref::<Self>()
            .is_some_and(|earlier| Arc::ptr_eq(&self.file, &earlier.file))
    }
}

impl MakeHandle for RealMake {
    fn make(&self) -> io::Result<()> {
        match &self.change {
            FileChange::Zeros { name, len, spare } => {
                let making = self.directory.making.lock();
                let _one_at_a_time = making.unwrap_or_else(PoisonError::into_inner);
                self.directory.make_zeros(name, *len, *spare)
            }
            FileChange::Room(bytes) => self.directory.check_free_space(*bytes),
            FileChange::Headroom(bytes) => self.directory.check_free_space_and_quota(*bytes),
            FileChange::ReadAhead(names, reader) => self.directory.read_ahead(names, &**reader),
            FileChange::Trim { saved, gone } => self.directory.trim(saved, gone),
        }
    }
}

impl Directory {
    fn make_zeros(&self, name: &str, len: u64, spare: u64) -> io::Result<()> {
        match fs::metadata(self.path.join(name)) {
            // An earlier attempt may have failed between the rename and the fsync of the directory.
            Ok(found) if found.len() == len => return self.itself.sync_all(),
            Ok(found) => return Err(another_length(name, found.len(), len)),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
        if spare > 0 {
            self.check_free_space_and_quota(len + spare)?;
        }
        // About `len` bytes were written since the last segment was created, so this gives the
        // bytes per fsync. Before the first segment the count is 0, and zeros are written.
        let syncs = self.syncs.swap(0, Ordering::Relaxed);
        self.write_atomically(name, |file| {
            if (self.reserves || are_few(syncs, len)) && reserve(file, len)? {
                return Ok(());
            }
            let mut left = len;
            while left > 0 {
                let step = left.min(ZEROS.len() as u64);
                file.write_all(&ZEROS[..step as usize])?;
                left -= step;
            }
            Ok(())
        })
    }

    fn read_ahead(&self, names: &[FileName], reader: &dyn Examine) -> io::Result<()> {
        let read = |name: &FileName| {
            let file = File::open(self.path.join(name))?;
            let mut file = BufReader::with_capacity(READ_AHEAD_BYTES, file);
            reader.examine(name, &mut file);
            io::copy(&mut file, &mut io::sink()).map(drop)
        };
        // Keep going: one unreadable segment must not hold up the compaction of the others.
        Vec::from_iter(names.iter().map(read)).into_iter().collect()
    }

    fn trim(&self, saved: &[(FileName, Vec<u8>)], gone: &[FileName]) -> io::Result<()> {
        let notes = MetaFiles::of(self.clone());
        // The checkpoint must be durable first, because recovery takes any missing segment that it
        // does not list for damage.
        saved.iter().try_for_each(|(name, bytes)| notes.put(name, bytes))?;
        gone.iter().try_for_each(|name| match fs::remove_file(self.path.join(name)) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            Err(_) | Ok(()) => Ok(()),
        })
    }
}

/// Whether there were so few fsyncs for `bytes` of data that `fallocate` is cheaper than writing
/// zeros.
fn are_few(syncs: u64, bytes: u64) -> bool {
    (1..=bytes / SYNC_BYTES).contains(&syncs)
}

/// Preallocates `len` bytes, which read as zeros. Returns `false` if the file system does not
/// support that.
fn reserve(file: &mut File, len: u64) -> io::Result<bool> {
    use rustix::fs::{FallocateFlags, fallocate};
    use rustix::io::Errno;
    file.set_len(0)?;
    match fallocate(&*file, FallocateFlags::empty(), 0, len) {
        Ok(()) => file.seek(SeekFrom::Start(len)).map(|_| true),
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::super::directory::LOCK_FILE;
    use super::super::open_files::OPEN_MAX;
    use super::*;
    use crate::storage::lacks_room;

    #[test]
    fn one_process_at_a_time_and_the_error_says_what_to_do() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a/b");
        let first = RealDisk::open(&path).unwrap();
        let notes = first.notes();
        let refused = RealDisk::open(&path).unwrap_err().to_string();
        assert!(refused.contains("in use by another process"), "{refused}");
        assert!(refused.contains(path.to_str().unwrap()), "{refused}");
        drop(first);
        assert!(MetaFiles::open(&path).is_err(), "notes hold the directory too");
        drop(notes);
        RealDisk::open(&path).unwrap();
    }

    #[test]
    fn a_new_file_is_all_zeros_and_never_takes_the_place_of_another() {
        for reserves in [false, true] {
            let dir = tempfile::tempdir().unwrap();
            let disk = RealDisk::open(dir.path()).unwrap();
            is_all_zeros(if reserves { disk.reserving() } else { disk });
            // The space is allocated up front, so no append fails for lack of space.
            let file = fs::metadata(dir.path().join("x")).unwrap();
            assert!(file.blocks() * 512 >= file.len(), "{reserves}");
        }
    }

    #[test]
    fn zeros_are_written_while_each_fsync_covers_little_data() {
        let one_mib = |syncs| are_few(syncs, 1 << 20);
        assert_eq!([0, 1, 32, 33].map(one_mib), [false, true, true, false]);
    }

    fn is_all_zeros(mut disk: RealDisk) {
        let len = ZEROS.len() as u64 + 7;
        disk.create("x", len).unwrap();
        assert_eq!(disk.len("x").unwrap(), len);
        assert!(disk.read_now("x", 0, len as u32).unwrap().iter().all(|byte| *byte == 0));
        assert_eq!(disk.create("x", 3).unwrap_err().kind(), ErrorKind::AlreadyExists);
        disk.write("x", 5, b"abc").unwrap();
        disk.create("x", len).expect("one that an earlier try made is taken as it is");
        disk.sync_handle("x").unwrap().sync().unwrap();
        assert_eq!(disk.read_now("x", 4, 5).unwrap(), b"\0abc\0");
        assert!(disk.read_now("x", len - 1, 2).is_err());
    }

    #[test]
    fn a_long_log_keeps_few_files_open() {
        let dir = tempfile::tempdir().unwrap();
        let mut disk = RealDisk::open(dir.path()).unwrap();
        let names = Vec::from_iter((0..3 * OPEN_MAX).map(|number| number.to_string()));
        for name in &names {
            disk.create(name, 8).unwrap();
            disk.write(name, 0, name.as_bytes()).unwrap();
        }
        for name in &names {
            assert!(disk.read_now(name, 0, 8).unwrap().starts_with(name.as_bytes()));
        }
        let of_process = fs::read_dir("/proc/self/fd").unwrap();
        let open = of_process.filter_map(|fd| fs::read_link(fd.ok()?.path()).ok());
        let open = open.filter(|path| path.starts_with(dir.path())).count();
        assert!(open <= OPEN_MAX + 2, "{open} files are open, with the directory and its lock");
    }

    #[test]
    fn one_sync_covers_all_that_was_written_to_a_file_whatever_is_read_meanwhile() {
        let dir = tempfile::tempdir().unwrap();
        let mut disk = RealDisk::open(dir.path()).unwrap();
        let names = Vec::from_iter((0..2 * OPEN_MAX).map(|number| number.to_string()));
        names.iter().for_each(|name| disk.create(name, 8).unwrap());
        disk.write("0", 0, b"a").unwrap();
        let first = disk.sync_handle("0").unwrap();
        names.iter().for_each(|name| drop(disk.read_now(name, 0, 8).unwrap()));
        disk.write("0", 1, b"b").unwrap();
        assert!(disk.sync_handle("0").unwrap().covers(&*first));
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn a_read_that_misses_the_page_cache_becomes_a_job() {
        // The directory for temporary files may be in memory, and that of the build is not.
        let beside_tests = std::env::current_exe().unwrap().parent().unwrap().to_owned();
        let dir = tempfile::tempdir_in(beside_tests).unwrap();
        let mut disk = RealDisk::open(dir.path()).unwrap().deferring_reads();
        disk.create("x", 8 << 20).unwrap();
        disk.write("x", 5, b"abc").unwrap();
        disk.sync_handle("x").unwrap().sync().unwrap();
        // A fast disk can answer before the kernel looks again, so one attempt proves nothing.
        let ticket = (0..1_000).find_map(|_| {
            let evict = rustix::fs::Advice::DontNeed;
            rustix::fs::fadvise(disk.file("x").unwrap(), 0, None, evict).unwrap();
            match disk.read("x", 5, 4 << 20).unwrap() {
                DiskRead::Later(ticket) => Some(ticket),
                DiskRead::Now(_) => None,
            }
        });
        let [job] = <[_; 1]>::try_from(disk.take_read_jobs()).unwrap();
        let (answered, bytes) = job.run();
        assert_eq!((Some(answered), &bytes.unwrap()[..4]), (ticket, &b"abc\0"[..]));
    }

    #[test]
    fn a_removed_run_and_a_replaced_checkpoint_do_not_stay_open() {
        let dir = tempfile::tempdir().unwrap();
        let mut disk = RealDisk::open(dir.path()).unwrap().deferring_reads();
        for name in ["00000001.run", "checkpoint-1.note"] {
            disk.create(name, 8).unwrap();
            disk.read(name, 0, 8).unwrap();
        }
        drop(disk.take_read_jobs());
        disk.index_files().unwrap().remove("00000001.run").unwrap();
        let saved = vec![("checkpoint-1.note".to_owned(), vec![1])];
        disk.trim_handle(saved, Vec::new()).make().unwrap();
        let of_process = fs::read_dir("/proc/self/fd").unwrap();
        let open = of_process.filter_map(|fd| fs::read_link(fd.ok()?.path()).ok());
        let is_removed = |path: &PathBuf| path.starts_with(dir.path()) && !path.exists();
        assert_eq!(Vec::from_iter(open.filter(is_removed)), Vec::<PathBuf>::new());
    }

    #[test]
    fn what_a_crash_left_unfinished_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("00000002.seg.new"), b"half").unwrap();
        fs::write(dir.path().join("thesis.new"), b"not ours").unwrap();
        let mut disk = RealDisk::open(dir.path()).unwrap();
        let mut names = disk.list().unwrap();
        names.sort_unstable();
        assert_eq!(names, [LOCK_FILE, "notes.spare", "thesis.new"]);
        disk.create("00000002.seg", 8).unwrap();
    }

    #[test]
    fn exhausted_resources_are_distinguished_from_io_errors() {
        for code in [28, 122, 24, 23] {
            assert!(lacks_room(&io::Error::from_raw_os_error(code)), "{code}");
        }
        assert!(lacks_room(&ErrorKind::StorageFull.into()));
        assert!(!lacks_room(&io::Error::from_raw_os_error(5)), "an I/O error");
    }
}
