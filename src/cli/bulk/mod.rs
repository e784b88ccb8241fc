//! Bulk commands, which pipeline many keys through one connection: `--lines` of `put`, `get` and
//! `delete`, and also `import`, `export` and `delete --prefix`.
//!
//! ```text
//! reader thread ─▶ lines (bounded) ─▶ workers, one request each ─▶ results ─▶ counting, printing
//! ```
//!
//! Deletes first go to the node many at a time (`delete`), and the workers get only the rest.
//!
//! Invariants:
//!
//! - Every line is counted once, with its known outcome, and an invalid line stops no other.
//! - Lines with the same key are written one after another, so the last one wins.
//! - `put` accepts the output of `get`. A value that cannot be printed as a line is reported.
//! - Input in another format is refused before anything is sent.
//! - Lines stay unsent only if no endpoint can be reached, the node is read-only, a key has no quorum,
//!   the command is interrupted, or its output is closed. The summary says so.

mod backpressure;
mod collect;
mod delete;
mod export;
mod exported;
mod import;
mod job;
mod key_locks;
mod multiline;
mod print;
mod put;
mod read_only;
mod remainder;
mod report;
mod request;
mod resp;
mod shortfalls;
mod source;
mod ttls;
mod typed;

use std::io::Read;
use std::path::Path;

pub(crate) use self::backpressure::{InFlightBudget, Permit};
use ringdove_protocol::wire::Level;

use self::job::Job;
use self::report::Summary;
use self::request::{BulkAction, ImportOptions};
use self::resp::RespExport;
use super::args::{
    Common, DeleteArgs, ExportArgs, ExportFormat, Format, GetArgs, ImportArgs, LinesArgs,
    LinesFormat, PutArgs,
};
use super::error::CliError;
use super::exit::Exit;
use super::output::Output;
use super::render;
use super::words::count;

const NOTHING_SENT: &str = "nothing was sent";
const AS_SAID: &str = "correct the file, or name its form with --format";

/// Where the lines come from.
pub(crate) enum LineSource<'a> {
    /// A file, or standard input for `-`.
    Path(&'a Path),
    /// Lines of JSON that the command itself generates, from a list of keys or from a backup.
    Listed(Box<dyn Read + Send>),
}

/// `put --lines`: writes the key and value of each line.
pub(crate) async fn put(
    common: &Common,
    args: &PutArgs,
    path: &Path,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let chosen = args.level.with(args.options);
    let request = BulkAction::Put { chosen, blind: args.blind, ttl: args.ttl };
    let bucket = args.bucket.bucket.as_deref();
    let job = Job { common, bucket, lines: args.many, request };
    change(&job, LineSource::Path(path), Summary::of_writes(), output).await
}

/// `delete --lines` and `delete --prefix`: deletes the key of each line.
pub(crate) async fn delete(
    common: &Common,
    args: &DeleteArgs,
    text: LineSource<'_>,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let request = BulkAction::Delete { chosen: args.level.with(args.options) };
    let (bucket, lines) = match text {
        LineSource::Path(_) => (args.bucket.bucket.as_deref(), args.many),
        LineSource::Listed(_) => (None, of_json(args.many.in_flight)),
    };
    let job = Job { common, bucket, lines, request };
    let listed = matches!(text, LineSource::Listed(_));
    change(&job, text, Summary::of_deletes(listed), output).await
}

/// `import`: writes the key of each line with all its values.
pub(crate) async fn import(
    common: &Common,
    args: &ImportArgs,
    text: LineSource<'_>,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let chosen = args.level.with(args.options);
    let request = BulkAction::Import(ImportOptions { chosen, existing: args.existing() });
    let lines = LinesArgs { from_line: args.from_line, ..of_json(args.pace.in_flight) };
    let job = Job { common, bucket: None, lines, request };
    let mut summary = Summary::of_imports();
    summary.listed = matches!(text, LineSource::Listed(_));
    change(&job, text, summary, output).await
}

async fn change(
    job: &Job<'_>,
    text: LineSource<'_>,
    mut summary: Summary,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let ended = job.run(text, output, &mut summary).await;
    if ended.is_err() && summary.lines == 0 {
        // Nothing was sent, so there is no summary.
        return ended.map(|()| Exit::Ok);
    }
    output.print(match output.format {
        Format::Json => summary.writes_json(),
        Format::Table => summary.writes(),
    });
    ended?;
    Ok(summary.exit())
}

/// `get --lines`: reads the key of each line, and prints `key<TAB>value` in the same order.
pub(crate) async fn get(
    common: &Common,
    args: &GetArgs,
    path: &Path,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let chosen = args.consistency().expect("the parser refuses a serial read with --lines");
    let request = BulkAction::Get { chosen };
    let bucket = args.bucket.bucket.as_deref();
    let job = Job { common, bucket, lines: args.many, request };
    let mut summary = Summary::of_reads();
    job.run(LineSource::Path(path), output, &mut summary).await?;
    output.flush();
    if output.is_closed() {
        // The reader closed the output, as with `| head`: that is not a failure.
        return Ok(Exit::Ok);
    }
    if summary.without_ttl > 0 {
        let values = count(summary.without_ttl, "value expires", "values expire");
        output.note(&format!(
            "{values}, but these lines have no TTLs; to keep them for `put --lines`, add -o json"
        ));
    }
    let exit = summary.exit();
    if exit != Exit::Ok {
        output.say(&match output.format {
            Format::Json => render::json_line(&summary),
            Format::Table => summary.reads(),
        });
    }
    Ok(exit)
}

/// What `export` has learnt of the cluster.
pub(crate) struct ExportSource {
    /// The keys, as JSON lines.
    pub keys: Box<dyn Read + Send>,
    /// Whether every partition had a quorum when the listing began.
    pub had_quorum: bool,
    /// The bucket of each Redis database.
    pub redis: ringdove_protocol::ring::RedisSettings,
}

/// `export`: reads the listed keys, and prints each with all its values. Also returns the number of
/// the first line that was not printed.
pub(crate) async fn export(
    common: &Common,
    args: &ExportArgs,
    source: ExportSource,
    output: &mut Output,
) -> (Result<Exit, CliError>, u64) {
    let ExportSource { keys, had_quorum, redis } = source;
    let request = match args.past {
        Some(at) if args.is_final => BulkAction::Snapshot { at, level: Level::All, is_final: true },
        Some(at) => BulkAction::Snapshot {
            at,
            level: args.level.read_level.unwrap_or_default(),
            is_final: false,
        },
        None => BulkAction::Export { chosen: args.level.with(args.options), had_quorum },
    };
    let job = Job { common, bucket: None, lines: of_json(args.pace.in_flight), request };
    let mut summary = Summary::of_exports();
    summary.resp =
        (args.format == ExportFormat::Resp).then(|| RespExport::new(args.bucket.is_some(), redis));
    let ended = job.run(LineSource::Listed(keys), output, &mut summary).await;
    // Keys count as exported only once they have left the buffer.
    output.flush();
    if !output.is_closed() {
        super::requests::leases::note_skipped(
            summary.resp.as_ref().map_or(0, |it| it.leases),
            output,
        );
        output.say(&match output.format {
            Format::Json => render::json_line(&summary),
            Format::Table => summary.exports(),
        });
    }
    (ended.map(|()| summary.exit()), summary.first_unsent())
}

/// The arguments that read JSON lines, from the first one.
fn of_json(in_flight: u16) -> LinesArgs {
    LinesArgs { format: Some(LinesFormat::Jsonl), skip_header: false, from_line: None, in_flight }
}
