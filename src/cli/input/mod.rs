//! Text from users: files, pipes and edited drafts, and the records in them.
//!
//! An error names the unreadable line and the next step. Not here: encodings and line ends
//! (`ringdove_io::text`), and raw values, which stay byte for byte.

mod csv;
mod entry;
mod json;
mod json_bytes;
mod json_fields;
mod members;
mod omissions;
mod preflight;
mod records;
mod table;
mod times;

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

pub(crate) use entry::{Entry, RecordError, TypedLine, Wanted};
pub(crate) use omissions::Omissions;
pub(crate) use preflight::{Objection, Preflight, preflight};
pub(crate) use records::{Record, Records, has_bare_cr_line_ends};

use ringdove_io::text::{self, NotText};

use super::error::CliError;
use super::exit::Exit;

/// Whether `--lines` reads this key back unchanged, wherever it stands in a list of keys. The first
/// bytes of a list decide on its encoding and format.
pub(crate) fn is_plain_line(key: &[u8]) -> bool {
    std::str::from_utf8(key)
        .is_ok_and(|text| !text.contains(['\n', '\r', '\t', '\0']) && !text.starts_with('\u{feff}'))
        && !json::is_record(key)
}

/// Reads a whole text file of at most `most` bytes. Its lines end in LF.
pub(crate) fn text_file(path: &Path, most: u64, state: &str) -> Result<String, CliError> {
    text::decode(&file_bytes(path, most, state)?).map_err(|why| not_text(Some(path), &why, state))
}

/// Reads a whole file of at most `most` bytes.
pub(crate) fn file_bytes(path: &Path, most: u64, state: &str) -> Result<Vec<u8>, CliError> {
    let read = || -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        File::open(path)?.take(most + 1).read_to_end(&mut bytes)?;
        Ok(bytes)
    };
    let bytes = read().map_err(|error| read_error(Some(path), &error, state))?;
    if bytes.len() as u64 > most {
        let what = format!("{} has more than {most} bytes", path.display());
        return Err(CliError::new(Exit::Usage, what, state, "name another file"));
    }
    Ok(bytes)
}

/// The error for a file that cannot be read, or is not text. `None` is standard input.
pub(crate) fn read_error(file: Option<&Path>, error: &io::Error, state: &str) -> CliError {
    match NotText::of(error) {
        Some(why) => not_text(file, why, state),
        None => CliError::io(name(file), error, state),
    }
}

/// The error for a file that is not text in a supported encoding. `None` is standard input.
pub(crate) fn not_text(file: Option<&Path>, why: &NotText, state: &str) -> CliError {
    CliError::new(Exit::Usage, format!("{}: {why}", name(file)), state, why.advice(file))
}

/// The name of a file in errors. `None` is standard input.
pub(crate) fn name(file: Option<&Path>) -> String {
    file.map_or_else(|| "standard input".to_owned(), |file| file.display().to_string())
}

/// Replaces a leading `~` by the home directory. Shells do not expand it in files, in variables or
/// after `=`.
pub(crate) fn expand_tilde(path: &Path) -> Result<PathBuf, CliError> {
    let mut parts = path.components();
    let first = parts.next().map(|part| part.as_os_str().to_string_lossy().into_owned());
    let home = match first.as_deref() {
        Some("~") => std::env::home_dir().filter(|home| !home.as_os_str().is_empty()),
        Some(other) if other.starts_with('~') => None,
        _ => return Ok(path.to_owned()),
    };
    home.map(|home| home.join(parts.as_path())).ok_or_else(|| {
        CliError::usage(
            format!("{}: the home directory that ~ stands for is unknown", path.display()),
            "write the whole path; for a name that begins with ~, put ./ before it",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tilde_is_the_home_directory() {
        let home = std::env::home_dir().expect("tests run at home");
        let path = |text: &str| expand_tilde(Path::new(text));
        assert_eq!(path("~/rd/a"), Ok(home.join("rd/a")));
        assert_eq!(path("~"), Ok(home.join("")));
        assert_eq!(path("./~/rd"), Ok("./~/rd".into()));
        assert_eq!(path("rd~"), Ok("rd~".into()));
        assert!(path("~ann/rd").is_err());
    }
}
