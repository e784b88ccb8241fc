//! Locates the parts of a log in its files, following `src/core/storage/README.md` and not the engine's
//! own decoder.

use std::collections::BTreeMap;
use std::ops::Range;

use clap::ValueEnum;
use ringdove_core::storage::{FileName, ValuePointer};

/// The files of a directory.
pub type Files = BTreeMap<FileName, Vec<u8>>;

/// A part of a directory whose bytes may flip.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Region {
    /// The header of a batch.
    Header,
    /// The fields of a record before its key.
    Record,
    /// The key of a record.
    Key,
    /// A live value.
    Value,
    /// The bytes after the last batch of a segment.
    Free,
    /// The checkpoint. In every second repetition both copies are damaged.
    Checkpoint,
    /// A meta file beside the log.
    Note,
}

impl Region {
    pub const ALL: [Region; 7] = [
        Region::Header,
        Region::Record,
        Region::Key,
        Region::Value,
        Region::Free,
        Region::Checkpoint,
        Region::Note,
    ];

    /// All byte ranges of this region in the files.
    pub fn places(self, files: &Files, values: &[ValuePointer]) -> Vec<(FileName, Range<usize>)> {
        if self == Region::Value {
            let value = |place: &ValuePointer| {
                let from = place.offset as usize;
                (format!("{:08}.seg", place.segment), from..from + place.len as usize)
            };
            return values.iter().map(value).collect();
        }
        let of = |(name, bytes): (&FileName, &Vec<u8>)| {
            let in_file = |range: Range<usize>| (name.clone(), range);
            let whole = match self {
                Region::Checkpoint => name.starts_with("checkpoint"),
                Region::Note => name == NOTE,
                _ => return self.ranges(name, bytes).into_iter().map(in_file).collect(),
            };
            Vec::from_iter(whole.then(|| in_file(0..bytes.len())))
        };
        files.iter().flat_map(of).collect()
    }

    fn ranges(self, name: &str, segment: &[u8]) -> Vec<Range<usize>> {
        let (mut at, mut ranges) = (0, Vec::new());
        if !is_segment(name) {
            return ranges;
        }
        while segment[at..].starts_with(b"RDov") {
            let body = at + HEADER..at + HEADER + u32_at(segment, at + 12);
            if self == Region::Header {
                ranges.push(at..at + HEADER);
            }
            at = body.end.next_multiple_of(8);
            let mut record = body.start;
            while record < body.end {
                let (key, end) = key_and_end(segment, record);
                match (self, key) {
                    (Region::Record, Some(key)) => ranges.push(record..key.start),
                    (Region::Key, Some(key)) => ranges.push(key),
                    _ => {}
                }
                record = end;
            }
        }
        if self == Region::Free && at < segment.len() {
            ranges.push(at..segment.len());
        }
        ranges
    }
}

/// The highest batch that an undamaged header or checkpoint shows to be synced. The log must not
/// open without it.
pub fn vouched(whole: &Files, damaged: &Files) -> u64 {
    let headers = Region::Header.places(whole, &[]).into_iter().map(|(name, at)| (name, at, 24));
    let checkpoints = Region::Checkpoint.places(whole, &[]).into_iter();
    let all = headers.chain(checkpoints.map(|(name, at)| (name, at, 34)));
    let said = all.filter_map(|(name, range, batch)| {
        let said = damaged.get(&name)?.get(range.clone())?;
        let number = said[batch..batch + 8].try_into().expect("eight bytes");
        (said == &whole[&name][range]).then(|| u64::from_le_bytes(number))
    });
    said.max().unwrap_or_default()
}

/// The meta file that every directory in these scenarios has.
pub const NOTE: &str = "identity.note";
/// The size of a batch's header.
const HEADER: usize = 48;

pub fn is_segment(name: &str) -> bool {
    name.ends_with(".seg")
}

/// Parses the record at this offset. Returns the range of its key, if it writes or removes an
/// entry, and the record's end.
fn key_and_end(segment: &[u8], record: usize) -> (Option<Range<usize>>, usize) {
    // The length of a key is one byte here, because all keys are short.
    let run = |at: usize| at + 1..at + 1 + usize::from(segment[at]);
    let behind_varint =
        |at: usize| at + 1 + segment[at..].iter().take_while(|it| **it >= 128).count();
    let kind = segment[record];
    if kind < 128 {
        let key = (kind == 1 || kind == 2).then(|| run(record + 15));
        return (key, record + 5 + u32_at(segment, record + 1));
    }
    let key = run(record + 3);
    let counted = behind_varint(key.end);
    let len = 8 + if kind & 4 == 0 { counted } else { behind_varint(counted) };
    (Some(key), len + 2 + usize::from(u16::from_le_bytes([segment[len], segment[len + 1]])))
}

fn u32_at(bytes: &[u8], at: usize) -> usize {
    u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes")) as usize
}
