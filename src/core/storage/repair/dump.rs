//! Prints a log's file in readable form: every batch and record, with the names of the fields.
//!
//! Invariant: every byte is accounted for, as a batch, as zeros, or as an invalid batch with the
//! reason. Only data with a valid checksum are trusted. Not here: whether a log is consistent
//! across its segments (`recover`).

use std::fmt::{self, Display};
use std::io::{self, Write};

use ringdove_protocol::causality::{Actor, Dot, DotSet, Renewal, Renewals};
use ringdove_protocol::key::Key;

use crate::storage::ValuePointer;
use crate::storage::files::directory::NOTE;
use crate::storage::files::meta_files::MetaFiles;
use crate::storage::files::names;
use crate::storage::files::zeros;
use crate::storage::index::describe::{print_manifest, print_run};
use crate::storage::log::batch::{self, ALIGNMENT, BatchError, Header};
use crate::storage::log::checkpoint::Checkpoint;
use crate::storage::log::damage::describe;
use crate::storage::log::record::{BadRecord, Record, Records, Stored, decode_value};

/// The maximum number of bytes that are shown of a value.
const SHOWN_BYTES: usize = 32;

/// Prints the file of this name: a segment, a run, a key file, a checkpoint or another meta file.
pub fn dump(name: &str, bytes: &[u8], out: &mut impl Write) -> io::Result<()> {
    if names::key_number(name).is_some() || name.ends_with(NOTE) {
        return dump_note(name, bytes, out);
    }
    if let Some(number) = names::run_number(name) {
        return print_run(number, bytes, out);
    }
    match names::segment_number(name) {
        Some(number) => writeln!(out, "{name}: segment {number}, {} bytes", bytes.len())?,
        None => writeln!(
            out,
            "{name}: {} bytes; segments are called {}",
            bytes.len(),
            names::file_name(1)
        )?,
    }
    let mut at = 0;
    while at < bytes.len() {
        at = match batch::read(&bytes[at..]) {
            Ok((header, body)) => {
                print_batch(out, at, header, body, bytes)?;
                at + header.stride()
            }
            Err(no_batch) => print_gap(out, at, bytes, &no_batch)?,
        };
    }
    Ok(())
}

/// Whether neither the name nor the bytes are those of a file in a data directory.
pub fn is_foreign(name: &str, bytes: &[u8]) -> bool {
    let number =
        names::segment_number(name).or(names::key_number(name)).or(names::run_number(name));
    let is_named = number.is_some() || name.ends_with(NOTE);
    let begins = |at: usize| {
        !matches!(batch::read(&bytes[at..]), Err(BatchError::Nothing | BatchError::Header))
    };
    !is_named && zeros::written(bytes).is_some() && !(0..bytes.len()).step_by(ALIGNMENT).any(begins)
}

fn dump_note(name: &str, bytes: &[u8], out: &mut impl Write) -> io::Result<()> {
    let document = match MetaFiles::unseal(bytes) {
        Ok(document) => document,
        Err(why) => return writeln!(out, "{name}: {} bytes; it {why}", bytes.len()),
    };
    if name == names::MANIFEST_FILE {
        return print_manifest(document, out);
    }
    if names::key_number(name).is_some() {
        let bytes = bytes.len();
        return writeln!(out, "{name}: a key file of {bytes} bytes, which the next start removes");
    }
    let records = if let Some(start) = Checkpoint::read(name, document) {
        let Checkpoint { removed, made_after, counters, .. } = &start;
        let (first, before) = removed.start();
        writeln!(
            out,
            "{name}: the log begins with segment {first}, behind batch {}; made after batch {}; {} counters of life \
             {:012x}",
            before.batch.0,
            made_after.0,
            counters.reached.len(),
            counters.actor_nonce
        )?;
        for range in removed.inner() {
            let (from, to, batch) = (range.from, range.next - 1, range.last.batch.0);
            writeln!(out, "  removed: segments {from} to {to}, up to batch {batch}")?;
        }
        start.records().collect()
    } else {
        return writeln!(out, "{name}: a note of {} bytes", document.len());
    };
    print_records(out, records, &[])
}

fn print_records(
    out: &mut impl Write,
    records: Vec<Result<Record, BadRecord>>,
    bytes: &[u8],
) -> io::Result<()> {
    records.into_iter().try_for_each(|record| match record {
        Ok(record) => print_record(out, record, bytes),
        Err(why) => writeln!(out, "  not a record: {why}"),
    })
}

fn print_batch(
    out: &mut impl Write,
    at: usize,
    header: Header,
    body: &[u8],
    bytes: &[u8],
) -> io::Result<()> {
    let Header { segment, batch, synced, previous, link, records, body_len } = header;
    writeln!(
        out,
        "@{at} batch {} of segment {segment}: synced {}, previous {previous:08x}, link {link:08x}, \
         records {records}, body {body_len} bytes",
        batch.0, synced.0
    )?;
    let first = (at + batch::HEADER_BYTES) as u32;
    print_records(out, Records::new(body, segment, first).collect(), bytes)
}

fn print_record(out: &mut impl Write, record: Record, bytes: &[u8]) -> io::Result<()> {
    match record {
        Record::Entry { slot, token, key, dots, deletes, expiries, entry } => {
            let kind = if entry.is_empty() { "gone" } else { "entry" };
            write!(out, "  {kind} slot {slot} token {token} key {} ", Quoted(&key))?;
            write!(out, "dots {}", List(&dots))?;
            if !deletes.is_empty() {
                write!(out, " deletes {}", List(&deletes))?;
            }
            for (dot, at) in expiries {
                write!(out, " expires {dot} at {at}")?;
            }
            if !entry.is_empty() {
                write!(out, " residual {}", entry.residual())?;
            }
            writeln!(out)?;
            print_renewals(out, entry.renewals())?;
            print_values(out, entry.values(), bytes)
        }
        Record::Clock { slot, clock } => writeln!(out, "  clock slot {slot} {clock}"),
        Record::Hint { id, owed_to, slot, key, delta } => {
            let deleted = delta.deleted.map_or(DotSet::EMPTY, DotSet::of);
            write!(
                out,
                "  hint {} owed to {owed_to} slot {slot} key {} deleted {deleted} context {}",
                id.0,
                Quoted(&key),
                delta.context
            )?;
            if !delta.replaced.is_empty() {
                let dots: Vec<String> = delta.replaced.iter().map(Dot::to_string).collect();
                write!(out, " replaced {}", dots.join(" "))?;
            }
            writeln!(out)?;
            print_renewals(out, &delta.renewals)?;
            print_values(out, &delta.values, bytes)
        }
        Record::HintDone { id } => writeln!(out, "  hint done {}", id.0),
        Record::Mark { slot, mark } => writeln!(out, "  mark slot {slot} {mark}"),
        Record::RangeContext(range) => writeln!(
            out,
            "  range context slot {} up to {} {}",
            range.slot(),
            range.last.1,
            range.context
        ),
        Record::Recovering { recovering } => writeln!(out, "  recovering {recovering}"),
        Record::Retired { before, actors } => {
            let actors: Vec<String> = actors.iter().map(Actor::to_string).collect();
            writeln!(out, "  dead after {before}: {}", actors.join(" "))
        }
        Record::Refused { actor } => writeln!(out, "  refused {actor}"),
        Record::SlotReset { slot } => writeln!(out, "  start over slot {slot}"),
    }
}

fn print_renewals(out: &mut impl Write, renewals: &Renewals) -> io::Result<()> {
    for (dot, Renewal { value, began, deadline, context }) in renewals.all() {
        let until = deadline.map_or("for ever".to_owned(), |at| format!("until {at}"));
        writeln!(out, "    {dot} renews {value} from {began} {until} context {context}")?;
    }
    Ok(())
}

fn print_values(out: &mut impl Write, values: &[(Dot, Stored)], bytes: &[u8]) -> io::Result<()> {
    for (dot, stored) in values {
        let ValuePointer { segment, offset, len } = stored.pointer();
        write!(out, "    value {dot} ")?;
        match stored {
            Stored::There(_) => writeln!(out, "kept at {segment}:{offset} length {len}")?,
            Stored::Here(_) => {
                write!(out, "new at {segment}:{offset} length {len} ")?;
                let stored = bytes.get(offset as usize..(offset + len) as usize);
                match decode_value(stored.unwrap_or_default()) {
                    Err(why) => writeln!(out, "{why}")?,
                    Ok(value) => {
                        let meta = &value.meta;
                        let shown = &value.bytes[..value.bytes.len().min(SHOWN_BYTES)];
                        writeln!(
                            out,
                            "operation {:032x} stamp {} writer {:?}{} context {} bytes {} \"{}\"{}",
                            meta.operation,
                            meta.stamp,
                            meta.writer,
                            meta.ttl_ms.map_or(String::new(), |ms| format!(" lives {ms} ms")),
                            meta.context,
                            value.bytes.len(),
                            shown.escape_ascii(),
                            if shown.len() < value.bytes.len() { "…" } else { "" }
                        )?;
                    }
                }
            }
        }
    }
    Ok(())
}

/// Prints the gap between here and the next batch. Returns the next batch's offset.
fn print_gap(
    out: &mut impl Write,
    at: usize,
    bytes: &[u8],
    no_batch: &BatchError,
) -> io::Result<usize> {
    let is_batch = |at: &usize| batch::read(&bytes[*at..]).is_ok();
    let written = zeros::written(&bytes[at..]);
    let zeros =
        written.as_ref().map_or(bytes.len() - at, |written| written.start / ALIGNMENT * ALIGNMENT);
    if at + zeros == bytes.len() || zeros > 0 && *no_batch == BatchError::Nothing {
        writeln!(out, "@{at} {zeros} zeros")?;
        return Ok(at + zeros);
    }
    let next = (at + ALIGNMENT..bytes.len()).step_by(ALIGNMENT).find(is_batch);
    let end = at + written.map_or(0, |written| written.end);
    let next = next.unwrap_or(end.next_multiple_of(ALIGNMENT).min(bytes.len())).max(at + 1);
    // A rest shorter than a header is reported as `Nothing` even if it is not all zeros.
    let no_batch = if *no_batch == BatchError::Nothing { &BatchError::Header } else { no_batch };
    writeln!(out, "@{at} {} bytes that are not a batch: {}", next - at, describe(no_batch))?;
    Ok(next)
}

struct Quoted<'a>(&'a Key);

impl Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.0.to_string())
    }
}

struct List<'a>(&'a [Dot]);

impl Display for List<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[")?;
        for (index, dot) in self.0.iter().enumerate() {
            write!(f, "{}{dot}", if index > 0 { " " } else { "" })?;
        }
        f.write_str("]")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_few_zeros_at_the_end_are_zeros() {
        let mut out = Vec::new();
        dump("00000001.seg", &[0; 19], &mut out).expect("memory takes all output");
        let text = String::from_utf8(out).expect("text");
        assert_eq!(text, "00000001.seg: segment 1, 19 bytes\n@0 19 zeros\n");
    }

    #[test]
    fn text_is_not_taken_for_zeros_or_for_a_log() {
        let mut out = Vec::new();
        dump("00000001.seg", b"some text\n", &mut out).expect("memory takes all output");
        let text = String::from_utf8(out).expect("text");
        assert!(
            text.ends_with("@0 10 bytes that are not a batch: there is no intact header\n"),
            "{text}"
        );
        assert!(is_foreign("notes.txt", b"some text\n"));
        for name in ["00000001.seg", "00000001.keys", "node.note"] {
            assert!(!is_foreign(name, b"some text\n"), "{name}");
        }
        assert!(!is_foreign("notes.spare", &[0; 64]) && !is_foreign("lock", b""));
    }
}
