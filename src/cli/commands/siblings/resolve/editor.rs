//! The editor that `--edit` opens, and the file it opens.
//!
//! Invariant: a file is removed only when it has no work of the user in it, or when that was written to the store. Not
//! here: its contents (`blocks`).

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};

use crate::cli::error::CliError;
use crate::key::Key;

/// The editor in `$VISUAL` or `$EDITOR`.
pub(super) fn editor() -> Result<String, CliError> {
    let said = |name| std::env::var(name).ok().filter(|editor: &String| !editor.trim().is_empty());
    said("VISUAL").or_else(|| said("EDITOR")).ok_or_else(|| {
        CliError::usage(
            "no editor is known, because neither VISUAL nor EDITOR is set",
            "name one, then run the command again:\nexport EDITOR=vi",
        )
    })
}

/// A file that only the user can read, in the directory for temporary files.
#[derive(Debug)]
pub(super) struct Draft {
    path: PathBuf,
    /// Whether this command made it, and may remove it.
    made: bool,
}

impl Draft {
    /// Creates it with this text.
    pub(super) fn new(key: &Key, text: &str) -> Result<Draft, CliError> {
        let name: String = String::from_utf8_lossy(key.key())
            .chars()
            .map(|c| if c.is_ascii_alphanumeric() || "._-".contains(c) { c } else { '-' })
            .take(40)
            .collect();
        let file = format!("ringdove-{name}-{:08x}.txt", rand::random::<u32>());
        let path = std::env::temp_dir().join(file);
        let made = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path);
        let written = made.and_then(|mut file| file.write_all(text.as_bytes()));
        match written {
            Ok(()) => Ok(Draft { path, made: true }),
            Err(error) => {
                let what = format!("{} cannot be written", path.display());
                Err(CliError::io(what, &error, "nothing was sent"))
            }
        }
    }

    /// One that an earlier command left.
    pub(super) fn existing(path: PathBuf) -> Draft {
        Draft { path, made: false }
    }

    /// Lets the user edit it. The editor may be a command with arguments.
    pub(super) fn edit(&self, editor: &str) -> io::Result<ExitStatus> {
        let mut shell = Command::new("sh");
        shell.arg("-c").arg(format!("{editor} \"$1\"")).arg("sh").arg(&self.path).status()
    }

    /// Its present contents.
    pub(super) fn read(&self) -> io::Result<Vec<u8>> {
        fs::read(&self.path)
    }

    /// Its path.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Removes it, when it has nothing that the user would miss.
    pub(super) fn remove(self) {
        if self.made
            && let Err(error) = fs::remove_file(&self.path)
        {
            log::warn!("{} could not be removed: {error}", self.path.display());
        }
    }
}
