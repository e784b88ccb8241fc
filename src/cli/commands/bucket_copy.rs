//! `bucket map --copy-keys`: copies the keys of a database's old bucket into its new one, by an
//! export into a temporary file and an import of that file.
//!
//! No snapshot can keep Redis clients from writing during the copy. So the old bucket is exported
//! again once the database has switched. Keys that were created meanwhile are copied too. Those that
//! were changed or deleted are only named, because clients may have written their copies since.
//!
//! Invariant: the old bucket is only read, and no value of the new bucket is replaced.

use std::collections::BTreeMap;
use std::fs::File;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, BufRead, BufReader, BufWriter, Seek, Write};

use ringdove_protocol::key::is_serial_bucket;
use ringdove_protocol::shell;
use ringdove_protocol::wire::Level;
use serde::Deserialize;

use super::export::export;
use crate::cli::args::expiry::now_ms;
use crate::cli::args::{
    BoundArgs, Common, ExportArgs, ExportFormat, IN_FLIGHT_DEFAULT, ImportArgs, OptionArgs,
    PaceArgs, ReadArgs, WriteArgs,
};
use crate::cli::bulk::{self, LineSource};
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::words::{count, parse_time};

/// The most changed keys that are named.
const NAMED_MAX: usize = 20;
const NOT_MAPPED: &str = "the database was not mapped, and has all its keys";
const NO_OPTIONS: OptionArgs = OptionArgs { local: false, available: false };
const PACE: PaceArgs = PaceArgs { in_flight: IN_FLIGHT_DEFAULT };

/// A copy of one bucket into another, which must be empty.
pub(super) struct BucketCopy<'a> {
    pub(super) common: &'a Common,
    pub(super) from: &'a str,
    pub(super) to: &'a str,
}

/// The keys of an export, by their printable names.
#[derive(Default)]
pub(super) struct Listing(BTreeMap<String, Contents>);

/// What is remembered of an exported key.
#[derive(Default)]
struct Contents {
    digest: DefaultHasher,
    expires_at: Option<u64>,
    has_siblings: bool,
    is_list: bool,
}

/// The fields of an exported line that change only if its key is written.
#[derive(Deserialize, Hash)]
struct Line {
    key: Option<String>,
    key_base64: Option<String>,
    data_type: Option<String>,
    value: Option<String>,
    expires_at: Option<String>,
    members: Option<serde_json::Value>,
    #[serde(default)]
    values: Vec<PlainValue>,
}

#[derive(Deserialize, Hash)]
struct PlainValue {
    value: Option<String>,
    value_base64: Option<String>,
    expires_at: Option<String>,
}

impl Line {
    fn name(&self) -> String {
        match (&self.key, &self.key_base64) {
            (Some(key), _) => format!("{key:?}"),
            (None, encoded) => format!("{} in base64", encoded.as_deref().unwrap_or_default()),
        }
    }
}

impl Contents {
    fn add(&mut self, line: &Line) {
        line.hash(&mut self.digest);
        let plain = line.values.iter().filter_map(|value| value.expires_at.as_deref());
        let deadlines = plain.chain(line.expires_at.as_deref()).filter_map(parse_time);
        self.expires_at = self.expires_at.max(deadlines.max());
        self.has_siblings |= line.values.len() > 1;
        self.is_list |= line.data_type.as_deref() == Some("list");
    }
}

impl Listing {
    /// The keys of this listing that were changed or deleted before a later one.
    fn changed_before<'a>(&'a self, later: &Listing, now_ms: u64) -> Vec<&'a str> {
        let changed = self.0.iter().filter(|(name, before)| match later.0.get(*name) {
            Some(after) => after.digest.finish() != before.digest.finish(),
            None => before.expires_at.is_none_or(|deadline| deadline > now_ms),
        });
        changed.map(|(name, _)| name.as_str()).collect()
    }
}

/// The keys of the old bucket, and lines that import them into the new one.
struct Exported {
    listing: Listing,
    lines: File,
}

impl BucketCopy<'_> {
    /// Copies all keys. The database must not have been switched yet.
    pub(super) async fn copy(&self, output: &mut Output) -> Result<Listing, CliError> {
        let exported = self.export(&Listing::default(), output).await;
        let Exported { listing, lines } = exported.map_err(|mut error| {
            NOT_MAPPED.clone_into(&mut error.state);
            error
        })?;
        self.check_fit(&listing)?;
        self.import(lines, output).await.map_err(|mut error| {
            error.state = format!("{NOT_MAPPED}; {} may have copies of some", self.to);
            "remove the cause, and run the command again with a bucket that has no keys"
                .clone_into(&mut error.next);
            error
        })?;
        Ok(listing)
    }

    /// After the switch, copies the keys that were created since `copied`. Fails if others have changed.
    pub(super) async fn finish(
        &self,
        copied: &Listing,
        output: &mut Output,
    ) -> Result<(), CliError> {
        let BucketCopy { from, to, .. } = self;
        let incomplete = |mut error: CliError| {
            error.state = format!(
                "the database is mapped to {to}, which may lack writes from the time of the copy; \
                 {from} has them"
            );
            error.next = format!(
                "repeat those writes; to see what the keys had at the switch:\n{}",
                shell::Command::new("export").option("-b", *from)
            );
            error
        };
        output.note("looking for keys that were written during the copy");
        let Exported { listing, lines } = self.export(copied, output).await.map_err(incomplete)?;
        let changed = copied.changed_before(&listing, now_ms());
        for name in changed.iter().take(NAMED_MAX) {
            output.note(&format!("changed or deleted during the copy: {name}"));
        }
        if listing.0.keys().any(|name| !copied.0.contains_key(name)) {
            self.import(lines, output).await.map_err(incomplete)?;
        }
        if changed.is_empty() {
            return Ok(());
        }
        let keys = count(changed.len() as u64, "key was", "keys were");
        let what = format!("{keys} changed or deleted during the copy");
        Err(incomplete(CliError::new(Exit::Error, what, "", "")))
    }

    /// Fails if the new bucket cannot hold all keys, so that it stays empty for the next attempt.
    fn check_fit(&self, listing: &Listing) -> Result<(), CliError> {
        let BucketCopy { from, to, .. } = self;
        let is_serial = is_serial_bucket(to);
        let is_unfit = |key: &&Contents| if is_serial { key.has_siblings } else { key.is_list };
        let unfit = listing.0.values().filter(is_unfit).count() as u64;
        if unfit == 0 {
            return Ok(());
        }
        let error = |what, next: String| CliError::new(Exit::Refused, what, NOT_MAPPED, next);
        Err(if is_serial {
            let keys = count(unfit, "key has", "keys have");
            error(
                format!("{keys} conflicting values, and {to} can hold only one value for each key"),
                format!(
                    "resolve them first:\n{}",
                    shell::Command::new("siblings list").option("-b", *from)
                ),
            )
        } else {
            error(
                format!("{from} has {}, which {to} cannot hold", count(unfit, "list", "lists")),
                "name a bucket whose name begins with serial:".to_owned(),
            )
        })
    }

    /// Exports the old bucket. The lines leave out the keys that are `copied` already.
    async fn export(&self, copied: &Listing, output: &mut Output) -> Result<Exported, CliError> {
        let args = ExportArgs {
            prefix: "".into(),
            bucket: Some(self.from.to_owned()),
            // The policy of the bucket may have a level that misses acknowledged writes.
            level: ReadArgs { read_level: Some(Level::Quorum) },
            options: NO_OPTIONS,
            from: None,
            bounds: BoundArgs { start: None, end: None },
            past: None,
            is_final: false,
            format: ExportFormat::Jsonl,
            pace: PACE,
        };
        let file = tempfile::tempfile().map_err(file_error)?;
        let mut diverted = output.diverted(BufWriter::new(file.try_clone().map_err(file_error)?));
        let exit = export(self.common, &args, &mut diverted).await?;
        match diverted.end(exit, "the copy has stopped") {
            Exit::Ok => self.prepare_import(file, copied).map_err(file_error),
            exit => {
                let what = format!("not all keys of {} could be read", self.from);
                Err(CliError::new(exit, what, "", "remove the cause, and run the command again"))
            }
        }
    }

    /// Reads an export, and writes its lines again with the name of the new bucket.
    fn prepare_import(&self, mut export: File, copied: &Listing) -> io::Result<Exported> {
        let beginning = |bucket| format!("{{\"bucket\":{}", serde_json::Value::from(bucket));
        let old_beginning = beginning(self.from);
        let new_beginning = beginning(self.to);
        let mut listing = Listing::default();
        let mut lines = BufWriter::new(tempfile::tempfile()?);
        export.rewind()?;
        for text in BufReader::new(export).lines() {
            let text = text?;
            let line: Line = serde_json::from_str(&text)?;
            let name = line.name();
            if !copied.0.contains_key(&name) {
                // The rest stays text, because parsing and printing a score could round it.
                let rest = text.strip_prefix(&old_beginning).ok_or(io::ErrorKind::InvalidData)?;
                writeln!(lines, "{new_beginning}{rest}")?;
            }
            listing.0.entry(name).or_default().add(&line);
        }
        let mut lines = lines.into_inner()?;
        lines.rewind()?;
        Ok(Exported { listing, lines })
    }

    async fn import(&self, lines: File, output: &mut Output) -> Result<(), CliError> {
        let args = ImportArgs {
            salvage: false,
            source: "-".into(),
            skip_existing: false,
            replace: false,
            as_siblings: true,
            into: None,
            dry_run: false,
            verify: false,
            level: WriteArgs { write_level: Some(Level::Quorum), strict: false },
            options: NO_OPTIONS,
            from_line: None,
            pace: PACE,
        };
        // Standard output is for the one answer of the command.
        let mut diverted = output.diverted(io::stderr());
        let lines = LineSource::Listed(Box::new(lines));
        match bulk::import(self.common, &args, lines, &mut diverted).await? {
            Exit::Ok => Ok(()),
            exit => {
                let what = format!("not all keys were copied to {}", self.to);
                Err(CliError::new(exit, what, "", ""))
            }
        }
    }
}

fn file_error(error: io::Error) -> CliError {
    let mut failure = CliError::io("a temporary file of the copy failed", &error, "");
    "free some space, or set TMPDIR to another directory".clone_into(&mut failure.next);
    failure
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listing(lines: &[&str]) -> Listing {
        let mut listing = Listing::default();
        for text in lines {
            let line: Line = serde_json::from_str(text).expect("a line of an export");
            listing.0.entry(line.name()).or_default().add(&line);
        }
        listing
    }

    #[test]
    fn only_writes_count_as_changes() {
        let before = listing(&[
            r#"{"key":"same","context":"a","values":[{"value":"1"}]}"#,
            r#"{"key":"expired","values":[{"value":"1","expires_at":"1970-01-01T00:00:01Z"}]}"#,
            r#"{"key":"deleted","values":[{"value":"1","expires_at":"1970-01-01T00:00:03Z"}]}"#,
            r#"{"key":"counter","data_type":"counter","value":"1"}"#,
            r#"{"key":"set","data_type":"set","members":[{"member":"a"}]}"#,
        ]);
        let after = listing(&[
            r#"{"key":"same","context":"b","values":[{"value":"1"}]}"#,
            r#"{"key":"created","values":[{"value":"1"}]}"#,
            r#"{"key":"counter","data_type":"counter","value":"2"}"#,
            r#"{"key":"set","data_type":"set","members":[{"member":"b"}]}"#,
        ]);
        assert_eq!(before.changed_before(&after, 2_000), ["\"counter\"", "\"deleted\"", "\"set\""]);
    }
}
