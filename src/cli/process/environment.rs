//! Reads environment variables as their user meant them.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// The value of a variable without a line end, such as the carriage return that a shell keeps when
/// it reads a file from Windows. An empty variable counts as unset, because Compose files set
/// variables to nothing.
pub(crate) fn variable(name: impl AsRef<OsStr>) -> Option<OsString> {
    let value = std::env::var_os(name)?;
    let last = value.as_bytes().iter().rposition(|byte| !b"\r\n".contains(byte))?;
    let trimmed = OsStr::from_bytes(&value.as_bytes()[..=last]);
    // A data directory may have been created with the line end in its name, and a node must
    // still find its data there.
    if trimmed != value && Path::new(&value).is_dir() {
        return Some(value);
    }
    Some(trimmed.to_owned())
}

/// Like [`variable`], for a value that is text. Invalid UTF-8 is replaced.
pub(crate) fn text_variable(name: &str) -> Option<String> {
    variable(name).map(|value| value.to_string_lossy().into_owned())
}
