//! The names of a log's files.

/// The name of a file inside a shard's directory. No separators.
pub type FileName = String;

/// The file name of a segment.
pub(in crate::storage) fn file_name(segment: u32) -> FileName {
    format!("{segment:08}.seg")
}

/// The segment number in a file's name, if it is a segment.
pub(in crate::storage) fn segment_number(name: &str) -> Option<u32> {
    let digits = name.strip_suffix(".seg")?;
    let number = digits.parse().ok()?;
    (number > 0 && file_name(number) == name).then_some(number)
}

/// The segment number in a file's name, if it is a key file. Formats 2 to 4 have one beside each full
/// segment. It repeats the segment's records without their values, so it is never read.
pub(in crate::storage) fn key_number(name: &str) -> Option<u32> {
    let number = name.strip_suffix(".keys")?.parse().ok()?;
    (format!("{number:08}.keys") == name).then_some(number)
}

/// The name of the index's manifest.
pub(in crate::storage) const MANIFEST_FILE: &str = "index.note";

/// The file name of a run of the index.
pub(in crate::storage) fn run_file(number: u32) -> FileName {
    format!("{number:08}.run")
}

/// The number in a file's name, if it is a run.
pub(in crate::storage) fn run_number(name: &str) -> Option<u32> {
    let number = name.strip_suffix(".run")?.parse().ok()?;
    (run_file(number) == name).then_some(number)
}
