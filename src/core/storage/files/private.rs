//! Creates files with mode 0600 and directories with mode 0700, because they hold clients' data.
//!
//! Invariant: existing files and directories keep their permissions, which an operator may have
//! chosen.

use std::fs::{DirBuilder, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

/// Options for writing a file that is private if it has to be created.
pub(in crate::storage) fn file() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true).mode(0o600);
    options
}

/// Creates a private directory.
pub(in crate::storage) fn make_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(path)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;
    use std::path::PathBuf;

    use crate::storage::{MetaFiles, RealDisk};

    fn mode(path: PathBuf) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o777
    }

    #[test]
    fn new_files_are_private_and_an_existing_directory_keeps_its_permissions() {
        let home = tempfile::tempdir().unwrap();
        let (new, old) = (home.path().join("missing/new"), home.path().join("old"));
        fs::create_dir(&old).unwrap();
        let open = fs::Permissions::from_mode(0o755);
        fs::set_permissions(&old, open).unwrap();
        for (dir, rights) in [(new, 0o700), (old, 0o755)] {
            MetaFiles::open(&dir).unwrap().save("node", b"note").unwrap();
            drop(RealDisk::open(&dir.join("shard-0")).unwrap());
            assert_eq!(mode(dir.clone()), rights);
            assert_eq!(mode(dir.join("shard-0")), 0o700);
            for file in ["lock", "node.note", "notes.spare", "shard-0/lock"] {
                assert_eq!(mode(dir.join(file)), 0o600, "{file}");
            }
        }
    }
}
