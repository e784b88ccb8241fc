//! An exclusive advisory lock on a file.

use std::fs::{File, TryLockError};
use std::ops::Deref;

/// A file that this process has locked, until this is dropped or the process ends.
#[derive(Debug)]
pub(in crate::storage) struct LockedFile(File);

impl LockedFile {
    /// Locks the file, unless another process, or another part of this one, has it.
    pub(in crate::storage) fn lock(file: File) -> Result<Self, TryLockError> {
        file.try_lock()?;
        Ok(LockedFile(file))
    }
}

impl Deref for LockedFile {
    type Target = File;

    fn deref(&self) -> &File {
        &self.0
    }
}

impl Drop for LockedFile {
    /// Unlocks explicitly, because closing the file is not enough. While this process spawns a
    /// child, the child briefly has a copy of each descriptor, and the lock lasts as long as any
    /// copy is open.
    fn drop(&mut self) {
        if let Err(why) = self.0.unlock() {
            log::warn!("a lock will end only with this process: {why}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lock_ends_although_another_process_has_the_descriptor() {
        let directory = tempfile::tempdir().unwrap();
        let open = || File::create(directory.path().join("lock")).unwrap();
        let locked = LockedFile::lock(open()).unwrap();
        assert!(matches!(LockedFile::lock(open()), Err(TryLockError::WouldBlock)));
        let inherited = locked.try_clone().unwrap();
        drop(locked);
        LockedFile::lock(open()).unwrap();
        drop(inherited);
    }
}
