//! Prints the files of the index in readable form, each by itself.
//!
//! The checksums of a run depend on its manifest, so they are not checked here.

use std::io::{self, ErrorKind, Write};
use std::sync::Arc;

use ringdove_protocol::causality::RetiredActors;
use ringdove_protocol::fields::Malformed;
use ringdove_protocol::key::split_name;
use ringdove_protocol::ring::Token;

use super::options::IndexOptions;
use super::rows;
use super::slots::Index;
use super::stored::Stored;
use crate::storage::files::names::{MANIFEST_FILE, run_file};
use crate::storage::files::real_index_files::ScratchFiles;
use crate::storage::runs::cursor::Cursor;
use crate::storage::runs::run::Run;
use crate::storage::runs::{NAME_FRONT, TOKEN_BYTES, token_of};

/// Prints the document of a manifest.
pub(in crate::storage) fn print_manifest(document: &[u8], out: &mut impl Write) -> io::Result<()> {
    let mut index = Index::new(IndexOptions::IN_MEMORY);
    let mut stored = Stored::new(Arc::new(ScratchFiles::default()), index.options, 0);
    let (place, runs) = match index.decode(document, &mut stored) {
        Ok(decoded) => decoded,
        Err(Malformed(why)) => return writeln!(out, "{MANIFEST_FILE}: unreadable: {why}"),
    };
    writeln!(
        out,
        "{MANIFEST_FILE}: cut {}, up to batch {} in segment {}; {} keys, {} entries, {} hints",
        stored.cut,
        place.end.batch.0,
        place.segment,
        index.counts.keys,
        index.counts.entries,
        index.hints.len()
    )?;
    runs.iter().try_for_each(|run| {
        writeln!(out, "  {}, up to cut {}", run_file(run.id.number), run.id.cut)
    })
}

/// Prints the rows of the run with this number.
pub(in crate::storage) fn print_run(
    number: u32,
    bytes: &[u8],
    out: &mut impl Write,
) -> io::Result<()> {
    match print_rows(number, bytes, out) {
        Err(error) if error.kind() == ErrorKind::InvalidData => writeln!(out, "{error}"),
        printed => printed,
    }
}

fn print_rows(number: u32, bytes: &[u8], out: &mut impl Write) -> io::Result<()> {
    let run = Arc::new(Run::unchecked(number, bytes.to_vec())?);
    writeln!(out, "{}: {} rows, {} bytes", run.file_name(), run.rows(), run.bytes())?;
    let blocks = |run: &Run, block| run.unchecked_block(block).map(Arc::new);
    let mut cursor = Cursor::seek([&run].into_iter(), &[], Token(u64::MAX), &blocks)?;
    while let Some(row) = cursor.row() {
        if let Some(name) = row.key.strip_prefix(&NAME_FRONT) {
            let (bucket, key) = split_name(name);
            let state = if row.value.is_some() { "" } else { ": removed" };
            writeln!(out, "  name {}/{}{state}", bucket.escape_ascii(), key.escape_ascii())?;
            cursor.advance(&blocks)?;
            continue;
        }
        let key = row.key[TOKEN_BYTES..].escape_ascii();
        write!(out, "  {:016x} {key}:", token_of(row.key).0)?;
        match row.value.map(|it| rows::decode(it, &RetiredActors::NONE)) {
            None => write!(out, " removed")?,
            Some(Err(Malformed(why))) => write!(out, " not shown: {why}")?,
            Some(Ok(entry)) => {
                for (dot, at) in entry.entry().values() {
                    write!(out, " {dot} in segment {} @{}", at.segment, at.offset)?;
                }
            }
        }
        writeln!(out)?;
        cursor.advance(&blocks)?;
    }
    Ok(())
}
