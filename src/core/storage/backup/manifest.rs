//! The manifest of a backup: the node, the time, the end of each log, and every file's checksum.
//!
//! The manifest is text with one line per fact and single spaces between the fields:
//!
//! | line | fields |
//! |---|---|
//! | `ringdove-backup` | format, 1 |
//! | `node` | the node ID; its name, up to the end of the line, if it has one |
//! | `cluster` | the cluster ID, or `-` |
//! | `time` | when the backup began, in milliseconds since 1970 |
//! | `log` | a shard's number, its last batch, and the link of that batch in hexadecimal |
//! | `file` | CRC-32C in hexadecimal, length in bytes, path up to the end of the line |
//! | `end` | CRC-32C of all lines before this one, in hexadecimal |
//!
//! There is one `log` line for each shard, and one `file` line for each file except the manifest
//! itself, sorted by path.
//!
//! Invariant: text that differs in any way from the output of [`Manifest::encode`] is refused. Not
//! here: whether the files match the manifest (`check`).

use std::collections::BTreeMap;
use std::fmt::Write;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Component, Path};
use std::str::FromStr;

use ringdove_protocol::checksum::{crc32c, crc32c_append};

use crate::storage::{Batch, LogEnd};

/// The file name of the manifest in a backup.
pub const MANIFEST: &str = "backup.manifest";
const FORMAT: u16 = 1;

/// The origin of a backup.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Origin {
    /// The node ID.
    pub node: String,
    /// The node's name; empty if it has none yet.
    pub name: String,
    /// The cluster ID, if the node had a cluster.
    pub cluster: Option<String>,
    /// When the backup began, in milliseconds since 1970.
    pub time: u64,
}

/// A file's length and CRC-32C.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::storage) struct FileChecksum {
    pub(in crate::storage) len: u64,
    pub(in crate::storage) crc: u32,
}

impl FileChecksum {
    pub(in crate::storage) fn of(bytes: &[u8]) -> Self {
        FileChecksum { len: bytes.len() as u64, crc: crc32c(bytes) }
    }

    /// The checksum of the file with these bytes appended.
    pub(in crate::storage) fn followed_by(self, bytes: &[u8]) -> Self {
        FileChecksum { len: self.len + bytes.len() as u64, crc: crc32c_append(self.crc, bytes) }
    }
}

/// The contents of a backup.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Manifest {
    /// The node that was backed up, and when.
    pub origin: Origin,
    /// The ends of the logs, by shard.
    pub logs: Vec<LogEnd>,
    /// The checksums of the files, by path relative to the backup.
    pub(in crate::storage) files: BTreeMap<String, FileChecksum>,
}

impl Manifest {
    /// Loads the manifest of a directory. `None` means that there is none, so the directory is not
    /// a complete backup.
    pub fn load(dir: &Path) -> io::Result<Option<Self>> {
        let path = dir.join(MANIFEST);
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            read => read?,
        };
        let decoded = String::from_utf8(bytes).ok().and_then(|text| Self::decode(&text));
        decoded.map(Some).ok_or_else(|| {
            let why = format!("{MANIFEST} is damaged, or a later release wrote it");
            io::Error::new(ErrorKind::InvalidData, why)
        })
    }

    pub(in crate::storage) fn encode(&self) -> String {
        let Manifest { origin: Origin { node, name, cluster, time }, logs, files } = self;
        let mut text = format!("ringdove-backup {FORMAT}\nnode {node}");
        if !name.is_empty() {
            let _ = write!(text, " {name}");
        }
        let _ = write!(text, "\ncluster {}\ntime {time}\n", cluster.as_deref().unwrap_or("-"));
        for (shard, end) in logs.iter().enumerate() {
            let _ = writeln!(text, "log {shard} {} {:08x}", end.batch.0, end.link);
        }
        for (path, FileChecksum { len, crc }) in files {
            let _ = writeln!(text, "file {crc:08x} {len} {path}");
        }
        let crc = crc32c(text.as_bytes());
        let _ = writeln!(text, "end {crc:08x}");
        text
    }

    fn decode(text: &str) -> Option<Self> {
        let mut manifest = Manifest::default();
        for line in text.lines() {
            let (kind, rest) = line.split_once(' ')?;
            match kind {
                "node" => {
                    let (node, name) = rest.split_once(' ').unwrap_or((rest, ""));
                    (manifest.origin.node, manifest.origin.name) = (node.into(), name.into());
                }
                "cluster" => manifest.origin.cluster = (rest != "-").then(|| rest.to_owned()),
                "time" => manifest.origin.time = number(rest)?,
                "log" => {
                    let mut fields = rest.split(' ').skip(1);
                    let batch = Batch(number(fields.next()?)?);
                    manifest.logs.push(LogEnd { batch, link: hexadecimal(fields.next()?)? });
                }
                "file" => {
                    let mut fields = rest.splitn(3, ' ');
                    let (crc, len) = (hexadecimal(fields.next()?)?, number(fields.next()?)?);
                    // A restore joins these paths to its target, so they must not lead out of it.
                    let path = fields.next().filter(|path| is_below(path))?;
                    manifest.files.insert(path.to_owned(), FileChecksum { len, crc });
                }
                _ => {}
            }
        }
        // Comparing with a fresh encoding also verifies the format number and the checksum.
        (manifest.encode() == text).then_some(manifest)
    }
}

/// Whether a path stays inside the directory that it is joined to.
fn is_below(path: &str) -> bool {
    Path::new(path).components().all(|part| matches!(part, Component::Normal(_)))
}

fn number<T: FromStr>(text: &str) -> Option<T> {
    text.parse().ok()
}

fn hexadecimal(text: &str) -> Option<u32> {
    u32::from_str_radix(text, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> Manifest {
        let origin = Origin {
            node: "2a".to_owned(),
            name: "ann of  the attic".to_owned(),
            cluster: Some("77".to_owned()),
            time: 1_798_291_200_000,
        };
        let files = [("node.note", b"n"), ("shard-0/00000001.seg", b"s")];
        let files = files.map(|(path, bytes)| (path.to_owned(), FileChecksum::of(bytes)));
        let logs = vec![LogEnd { batch: Batch(7), link: 10 }, LogEnd::default()];
        Manifest { origin, logs, files: files.into() }
    }

    #[test]
    fn a_manifest_round_trips_and_every_changed_byte_is_detected() {
        let text = sample().encode();
        assert_eq!(Manifest::decode(&text), Some(sample()));
        let new = Manifest {
            origin: Origin { name: String::new(), cluster: None, ..sample().origin },
            ..sample()
        };
        assert_eq!(Manifest::decode(&new.encode()), Some(new));
        for at in 0..text.len() {
            let mut changed = text.clone().into_bytes();
            changed[at] ^= 1;
            assert_eq!(Manifest::decode(&String::from_utf8(changed).unwrap()), None, "byte {at}");
            assert_eq!(Manifest::decode(&text[..at]), None, "cut at {at}");
        }
    }
}
