//! Reading the files that hold secrets, tokens, keys and certificates.
//!
//! Invariant: an error names the file, the real cause and the remedy, and never quotes the file's
//! content. Not here: which permissions are accepted (`permissions`), and encodings (`text`).

use std::fmt;
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

use zeroize::Zeroizing;

#[cfg(unix)]
use super::permissions::{self, Permissions};
use crate::text::{self, NotText};

/// The largest file that is read. A certificate chain with its key is the largest kind.
const BYTES_MAX: u64 = 256 * 1024;

/// Why a file with a secret, a token or a key cannot be used.
#[derive(Debug)]
pub enum PrivateFileError {
    /// The file cannot be read.
    Io {
        /// The file.
        path: PathBuf,
        /// The reason.
        why: io::Error,
    },
    /// Other users may read or change the file.
    Open(PathBuf),
    /// The file is too large to hold a secret, token, key or certificate.
    TooLong(PathBuf),
    /// A line is invalid.
    Line {
        /// The file.
        path: PathBuf,
        /// The line's number.
        line: usize,
        /// The reason.
        why: String,
    },
    /// The file contains no secret.
    Empty(PathBuf),
}

/// Why a file cannot be used, in words.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileProblem {
    /// What is wrong, with the name of the file.
    pub fact: String,
    /// The remedy. It is empty if `fact` already implies it. A command goes on a second line.
    pub(crate) remedy: String,
}

impl FileProblem {
    pub(super) fn new(fact: impl Into<String>, remedy: impl Into<String>) -> Self {
        FileProblem { fact: fact.into(), remedy: remedy.into() }
    }

    /// The remedy as a full sentence.
    pub fn remedy_sentence(&self) -> String {
        let mut sentence = match self.remedy.split_once('\n') {
            Some((words, command)) => format!("{words} `{command}`."),
            None if self.remedy.is_empty() => "Correct the file.".to_owned(),
            None => format!("{}.", self.remedy),
        };
        if let Some(first) = sentence.get_mut(..1) {
            first.make_ascii_uppercase();
        }
        sentence
    }
}

impl fmt::Display for FileProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let joint = if self.remedy.is_empty() { "" } else { "; " };
        write!(f, "{}{joint}{}", self.fact, self.remedy.replace('\n', " "))
    }
}

impl PrivateFileError {
    /// Describes the error. This examines the file again, because the remedy depends on the file's
    /// owner and its file system.
    fn explain(&self) -> FileProblem {
        match self {
            PrivateFileError::Io { path, why } => {
                let (why, remedy) = explain_unreadable(path, why);
                FileProblem::new(format!("{} cannot be read: {why}", path.display()), remedy)
            }
            PrivateFileError::Open(path) => {
                #[cfg(unix)]
                let (verb, remedy) = permissions::explain_exposed(path);
                #[cfg(not(unix))]
                let (verb, remedy) = ("read", "");
                FileProblem::new(format!("other users can {verb} {}", path.display()), remedy)
            }
            PrivateFileError::TooLong(path) => FileProblem::new(
                format!("{} has more than {BYTES_MAX} bytes", path.display()),
                "no secret, token, key or certificate is so large; name another file",
            ),
            PrivateFileError::Line { path, line, why } => {
                let (why, remedy) = why.split_once("; ").unwrap_or((why, ""));
                FileProblem::new(format!("{}, line {line}: {why}", path.display()), remedy)
            }
            PrivateFileError::Empty(path) => FileProblem::new(
                format!("{} has no secret", path.display()),
                "`ringdove secret new` makes one",
            ),
        }
    }
}

impl fmt::Display for PrivateFileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.explain().fmt(f)
    }
}

impl std::error::Error for PrivateFileError {}

impl From<PrivateFileError> for FileProblem {
    fn from(error: PrivateFileError) -> Self {
        error.explain()
    }
}

/// The cause of an I/O error, and the remedy.
fn explain_unreadable(path: &Path, error: &io::Error) -> (String, String) {
    if let Some(not_text) = NotText::of(error) {
        let advice = not_text.advice(Some(path));
        // Without the umask, everyone could read the converted copy.
        let private = |(words, command)| format!("{words}\n(umask 077; {command})");
        return (not_text.to_string(), advice.split_once('\n').map_or(advice.clone(), private));
    }
    let name = path.to_string_lossy();
    let (why, remedy) = match error.kind() {
        #[cfg(unix)]
        ErrorKind::PermissionDenied => {
            let (why, remedy) = permissions::explain_denied(path);
            return (format!("permission denied: {why}"), remedy);
        }
        ErrorKind::IsADirectory => return ("it is a directory".to_owned(), name_a_file_in(path)),
        ErrorKind::NotFound if path.is_symlink() => {
            ("it is a link to a file that does not exist", "restore that file, or name another")
        }
        ErrorKind::NotFound if name.starts_with("%d") || name.contains("CREDENTIALS_DIRECTORY") => {
            (
                "it does not exist, because only systemd expands this name",
                "give the name in the unit, with Environment= or in ExecStart=",
            )
        }
        ErrorKind::NotFound => ("it does not exist", "create it, or name another file"),
        _ => return (error.to_string(), String::new()),
    };
    (why.to_owned(), remedy.to_owned())
}

fn name_a_file_in(directory: &Path) -> String {
    let entries = directory.read_dir().into_iter().flatten().flatten();
    let visible = entries.filter(|entry| !entry.file_name().as_encoded_bytes().starts_with(b"."));
    match visible.map(|entry| entry.path()).filter(|path| path.is_file()).min() {
        Some(file) => format!("name a file in it, such as {}", file.display()),
        None => {
            "name a file (Docker mounts an empty directory if its source is missing)".to_owned()
        }
    }
}

/// Reads a short text file, and refuses it if other users can read it. Line ends become LF.
pub fn read_private(path: &Path) -> Result<Zeroizing<String>, PrivateFileError> {
    decode(path, &read_private_bytes(path)?)
}

/// Decodes the bytes of a text file, in any supported encoding.
pub(super) fn decode(path: &Path, bytes: &[u8]) -> Result<Zeroizing<String>, PrivateFileError> {
    text::decode(bytes).map(Zeroizing::new).map_err(|why| io_error(path)(why.into()))
}

/// Reads a short file, and refuses it if other users can read it.
pub(super) fn read_private_bytes(path: &Path) -> Result<Zeroizing<Vec<u8>>, PrivateFileError> {
    let file = File::open(path).map_err(io_error(path))?;
    if is_exposed(path, &file).map_err(io_error(path))? {
        return Err(PrivateFileError::Open(path.to_owned()));
    }
    read_short(path, file)
}

/// Reads a short file that everyone may read.
pub(super) fn read_public_bytes(path: &Path) -> Result<Zeroizing<Vec<u8>>, PrivateFileError> {
    read_short(path, File::open(path).map_err(io_error(path))?)
}

fn read_short(path: &Path, file: File) -> Result<Zeroizing<Vec<u8>>, PrivateFileError> {
    // The buffer is allocated once, because growing it would leave copies of the secret in freed
    // memory. A pipe has no length, so it gets the largest buffer.
    let metadata = file.metadata().map_err(io_error(path))?;
    let expected = if metadata.is_file() { metadata.len().min(BYTES_MAX) } else { BYTES_MAX };
    let mut bytes = Zeroizing::new(Vec::with_capacity(expected as usize + 1));
    file.take(BYTES_MAX + 1).read_to_end(&mut bytes).map_err(io_error(path))?;
    if bytes.len() as u64 > BYTES_MAX {
        return Err(PrivateFileError::TooLong(path.to_owned()));
    }
    Ok(bytes)
}

fn io_error(path: &Path) -> impl Fn(io::Error) -> PrivateFileError {
    |why| PrivateFileError::Io { path: path.to_owned(), why }
}

/// Whether an open file is a regular one that too many users can read or change.
#[cfg(unix)]
pub fn is_exposed(path: &Path, file: &File) -> io::Result<bool> {
    Ok(file.metadata()?.is_file() && !Permissions::of_open(path, file)?.are_private())
}

#[cfg(not(unix))]
pub fn is_exposed(_: &Path, _: &File) -> io::Result<bool> {
    Ok(false)
}

/// Whether every user can read a regular file. That is accepted in a container's secret volume.
pub fn is_readable_by_all(path: &Path) -> bool {
    #[cfg(unix)]
    return path.is_file() && permissions::is_readable_by_all(path);
    #[cfg(not(unix))]
    false
}

#[cfg(all(test, unix))]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    fn refusal(path: &Path) -> String {
        read_private(path).expect_err("it is refused").to_string()
    }

    #[test]
    fn a_file_that_others_can_read_is_refused_with_the_remedy() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("secret");
        std::fs::write(&path, "text").expect("written");
        let set = |mode| std::fs::set_permissions(&path, PermissionsExt::from_mode(mode));
        for (mode, exposure) in [(0o604, "read"), (0o620, "change"), (0o606, "read and change")] {
            set(mode).expect("it is ours");
            let file = path.display();
            let expected = format!("other users can {exposure} {file}; type: chmod 600 {file}");
            assert_eq!(refusal(&path), expected);
        }
        for mode in [0o600, 0o400] {
            set(mode).expect("it is ours");
            assert_eq!(*read_private(&path).expect("private"), "text");
        }
    }

    #[test]
    fn a_name_that_leads_to_no_file_is_refused_by_its_cause() {
        let dir = tempfile::tempdir().expect("a directory");
        assert!(refusal(dir.path()).contains("Docker mounts an empty directory"));
        std::fs::write(dir.path().join("cluster.secret"), "").expect("written");
        assert!(refusal(dir.path()).ends_with("/cluster.secret"));
        symlink("gone", dir.path().join("link")).expect("a link");
        assert!(refusal(&dir.path().join("link")).contains("a link to a file that does not exist"));
        assert!(refusal(Path::new("%d/cluster.secret")).contains("only systemd expands"));
    }
}
