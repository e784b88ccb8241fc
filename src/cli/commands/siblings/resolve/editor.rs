//! The editor that `--edit` opens, and the file it opens.
//!
//! Invariant: a file is removed only if it has none of the user's work, or if that was written to
//! the store. Not here: the contents of the file (`blocks`).

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};

use ringdove_protocol::key::Key;

use crate::cli::error::CliError;
use crate::cli::process::environment::text_variable;

/// The editor in `$VISUAL` or `$EDITOR`.
pub(super) fn editor() -> Result<String, CliError> {
    let said = |name| text_variable(name).filter(|editor| !editor.trim().is_empty());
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
    /// Whether this command created the file, and so may remove it.
    made: bool,
}

impl Draft {
    /// Creates a draft with this text.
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

    /// A draft that an earlier command left behind.
    pub(super) fn existing(path: PathBuf) -> Draft {
        Draft { path, made: false }
    }

    /// Opens the draft in the editor, which may be a shell command with arguments.
    pub(super) fn edit(&self, editor: &str) -> io::Result<ExitStatus> {
        let mut shell = Command::new("sh");
        shell.arg("-c").arg(format!("{editor} \"$1\"")).arg("sh").arg(&self.path).status()
    }

    /// The current contents of the file.
    pub(super) fn read(&self) -> io::Result<Vec<u8>> {
        fs::read(&self.path)
    }

    /// The path of the file.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Removes the file if this command created it. Call this only when the user would miss
    /// nothing.
    pub(super) fn remove(self) {
        if self.made
            && let Err(error) = fs::remove_file(&self.path)
        {
            log::warn!("{} could not be removed: {error}", self.path.display());
        }
    }
}
