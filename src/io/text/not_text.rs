//! Why a file cannot be read as text, and what the user can do about it.

use std::io;
use std::path::Path;

use thiserror::Error;

use ringdove_protocol::shell;

/// The reason why a file cannot be read as text. It never quotes the file, which may hold a secret.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum NotText {
    /// A line has bytes that UTF-8 does not allow.
    #[error("line {0} is not UTF-8; it may be Windows-1252 or Latin-1")]
    Line(u64),
    /// A line of UTF-16 has an unpaired surrogate, or ends in the middle of a code unit.
    #[error("line {0} has half a character of UTF-16")]
    Utf16(u64),
    /// A line has zero bytes or control bytes, as archives, documents and wide encodings do.
    #[error(
        "line {0} is not UTF-8 text, or has a zero byte; it may be binary data, UTF-32, or UTF-16 without a byte order mark"
    )]
    Binary(u64),
    /// Lines that end in CR alone, in a format in which a CR may also be data.
    #[error("line {0} has carriage returns (CR) that seem to end lines, as on old Macs")]
    BareCr(u64),
    /// A gzip file that ends early or fails its checksum.
    #[error("it is compressed with gzip, and is truncated or corrupt")]
    CorruptGzip,
}

impl NotText {
    /// The error for `bytes` that are not UTF-8 in line `line`: either binary data, or text in a
    /// legacy encoding.
    pub fn of_invalid_utf8(bytes: &[u8], line: u64) -> NotText {
        // No single-byte encoding uses these control bytes for text.
        let binary = bytes.iter().any(|byte| matches!(byte, 0..=8 | 0x0e..=0x19));
        if binary { NotText::Binary(line) } else { NotText::Line(line) }
    }

    /// The next step for the user, with a command on a line of its own if there is one. `file` is
    /// `None` for a pipe.
    pub fn advice(&self, file: Option<&Path>) -> String {
        let (advice, command) = match self {
            NotText::Line(_) => {
                ("save it as UTF-8, or convert it", Some("iconv -f WINDOWS-1252 -t UTF-8"))
            }
            NotText::Utf16(_) => {
                ("it is truncated or corrupt; copy it again, or save it as UTF-8", None)
            }
            NotText::Binary(_) => ("save it as UTF-8 text, or unpack it first", None),
            NotText::BareCr(_) => ("convert its line ends", Some(r"tr '\r' '\n' <")),
            NotText::CorruptGzip => ("copy it again, or make it again", None),
        };
        let Some(command) = command else { return advice.to_owned() };
        // A pipe that has a name, such as /dev/stdin, cannot be read again.
        let Some(file) = file.filter(|file| file.is_file() && !file.starts_with("/dev/stdin"))
        else {
            let program = command.split(' ').next().unwrap_or(command);
            return format!("{advice} first, with {program}");
        };
        let converted = shell::path(unused_name(file));
        format!("{advice}, and use the new file:\n{command} {} > {converted}", shell::path(file))
    }

    /// The `NotText` inside an I/O error, if there is one.
    pub fn of(error: &io::Error) -> Option<&NotText> {
        error.get_ref().and_then(|inner| inner.downcast_ref())
    }
}

/// A file name beside `file` for its converted copy. It is unused, because the suggested command
/// must not overwrite anything.
fn unused_name(file: &Path) -> std::path::PathBuf {
    let named = |suffix: String| {
        let mut name = file.as_os_str().to_owned();
        name.push(suffix);
        std::path::PathBuf::from(name)
    };
    let mut name = named(".txt".to_owned());
    for number in 2..1000 {
        if name.symlink_metadata().is_err() {
            break;
        }
        name = named(format!(".{number}.txt"));
    }
    name
}

impl From<NotText> for io::Error {
    fn from(error: NotText) -> Self {
        io::Error::new(io::ErrorKind::InvalidData, error)
    }
}
