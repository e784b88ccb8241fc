//! Files of the storage engine, as `dump` reads them. Lengths and checksums in the input do not
//! matter.

use ringdove_core::storage::dump;

use crate::memory;

const BATCH: &[u8] = b"RDov";
const BATCH_HEADER_BYTES: usize = 48;
const ALIGNMENT: usize = 8;
const NOTE: &[u8] = b"RDno";
const NOTE_HEADER_BYTES: usize = 16;

pub(crate) fn check(bytes: &[u8]) {
    if bytes.starts_with(NOTE) {
        let Some(note) = sealed_note(bytes) else { return };
        dumped("checkpoint-1.note", &note);
    } else {
        let segment = sealed_segment(bytes);
        check_accounted(&dumped("00000001.seg", &segment), segment.len());
    }
}

fn dumped(name: &str, bytes: &[u8]) -> String {
    let mut out = Vec::new();
    memory::fixed(bytes.len(), || dump(name, bytes, &mut out)).expect("memory takes all output");
    String::from_utf8(out).expect("a dump is text")
}

/// Checks that each part of a segment begins where the one before it ends.
fn check_accounted(dump: &str, len: usize) {
    let mut at = 0;
    for line in dump.lines().filter_map(|line| line.strip_prefix('@')) {
        let (start, what) = line.split_once(' ').expect("a place and what is there");
        assert_eq!(start.parse(), Ok(at), "{dump}");
        at += if what.starts_with("batch ") {
            let body = what.strip_suffix(" bytes").and_then(|what| what.rsplit(' ').next());
            let body: usize = body.expect("a length").parse().expect("a number");
            (BATCH_HEADER_BYTES + body).next_multiple_of(ALIGNMENT)
        } else {
            let len = what.split(' ').next().expect("a length");
            len.parse::<usize>().expect("a number")
        };
    }
    assert_eq!(at, len, "{dump}");
}

pub(crate) fn sealed_note(bytes: &[u8]) -> Option<Vec<u8>> {
    let mut note = bytes.to_vec();
    let len = u32::try_from(note.len().checked_sub(NOTE_HEADER_BYTES)?).ok()?;
    note[8..12].copy_from_slice(&len.to_le_bytes());
    let checksum = crc32c::crc32c_append(crc32c::crc32c(&note[..12]), &note[NOTE_HEADER_BYTES..]);
    note[12..16].copy_from_slice(&checksum.to_le_bytes());
    Some(note)
}

/// The segment with the right checksums in each batch. A batch that is longer than the rest ends
/// there.
fn sealed_segment(bytes: &[u8]) -> Vec<u8> {
    let mut segment = bytes.to_vec();
    let mut at = 0;
    while at + BATCH_HEADER_BYTES <= segment.len() {
        at += seal_batch(&mut segment[at..]).unwrap_or(ALIGNMENT);
    }
    segment
}

/// Sets the checksums of the batch at the front. Returns its length.
fn seal_batch(bytes: &mut [u8]) -> Option<usize> {
    if !bytes.starts_with(BATCH) {
        return None;
    }
    let room = (bytes.len() - BATCH_HEADER_BYTES) / ALIGNMENT * ALIGNMENT;
    let body = u32::from_le_bytes(bytes[12..16].try_into().ok()?).min(u32::try_from(room).ok()?);
    bytes[12..16].copy_from_slice(&body.to_le_bytes());
    let end = (BATCH_HEADER_BYTES + body as usize).next_multiple_of(ALIGNMENT);
    let head = crc32c::crc32c(&bytes[..40]);
    let checksum = crc32c::crc32c_append(head, &bytes[BATCH_HEADER_BYTES..end]);
    bytes[40..44].copy_from_slice(&checksum.to_le_bytes());
    let link = crc32c::crc32c(&bytes[..44]);
    bytes[44..48].copy_from_slice(&link.to_le_bytes());
    Some(end)
}
