//! Runs one bulk command: checks the input, starts the reader and the workers, and collects the
//! results.
//!
//! Not here: the requests (`request`), and their results (`collect`, `report`).

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use async_channel::Sender;
use futures_lite::FutureExt;
use ringdove_io::rt;
use ringdove_io::text::NotText;
use ringdove_protocol::key::{DEFAULT_BUCKET, Key};
use ringdove_protocol::wire::{Consistency, DeleteKeys};

use super::backpressure::InFlightBudget;
use super::collect::{collect, progress, watch_interrupts};
use super::key_locks::KeyLocks;
use super::multiline::{Ending, MultilineKeys, Piece};
use super::read_only::Refusals;
use super::report::Summary;
use super::request::{BulkAction, ImportCounts, ImportOptions, Line, Worker};
use super::shortfalls::Shortfalls;
use super::source::{InputFormat, Source, TextStream};
use super::ttls::Ttls;
use super::{AS_SAID, LineSource, NOTHING_SENT};
use crate::cli::args::{Common, IN_FLIGHT_DEFAULT, LinesArgs};
use crate::cli::connection::connect;
use crate::cli::connection::request_timeout;
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::input::{self, Entry, Objection, Omissions, Preflight, Record, Records, Wanted};
use crate::cli::output::Output;
use crate::cli::requests::leases;

/// The number of lines read ahead of the workers.
const READ_AHEAD_LINES: usize = 256;
const IMPORT_FORMAT_ADVICE: &str =
    "import reads what `export` prints; `put --lines` reads other forms";

/// A bulk command: the request that each line becomes, and how the lines are read.
pub(super) struct Job<'a> {
    pub common: &'a Common,
    pub bucket: Option<&'a str>,
    pub lines: LinesArgs,
    pub request: BulkAction,
}

impl Job<'_> {
    /// Sends the request of each line, and adds its result to the summary.
    pub(super) async fn run(
        &self,
        text: LineSource<'_>,
        output: &mut Output,
        summary: &mut Summary,
    ) -> Result<(), CliError> {
        let file = match text {
            LineSource::Path(path) if path.as_os_str() != "-" => Some(path),
            LineSource::Path(_) | LineSource::Listed(_) => None,
        };
        let name = if summary.listed { "the list of keys".to_owned() } else { input::name(file) };
        // The bucket is checked first, so that an invalid one gives one error, not one for each
        // line.
        Key::new(self.bucket.unwrap_or(DEFAULT_BUCKET), b"k")?;
        let source = Source::open(text, output)?;
        let read_ahead =
            if self.deletes_together() { DeleteKeys::KEYS_MAX } else { READ_AHEAD_LINES };
        let (lines, mut to_do) = async_channel::bounded(read_ahead);
        let (done, ended) = async_channel::bounded(READ_AHEAD_LINES);
        let stop = Arc::new(AtomicBool::new(false));
        let (interrupted, bell) = async_channel::bounded(1);
        // In the demo, where `reads_stdin` is false, an interrupt is handled for the whole process.
        let watch = output.reads_stdin.then(|| {
            rt::spawn(watch_interrupts(Arc::clone(&stop), to_do.clone(), interrupted.clone()))
        });

        let form = InputFormat { args: self.lines, wanted: self.wanted() };
        // Checking a large file takes long, and a pipe may block, so Ctrl-C must be able to end the
        // wait.
        let looked = {
            let stop = Arc::clone(&stop);
            let look = async { Some(rt::blocking(move || source.preflight(form, &stop)).await) };
            let rung = async { bell.recv().await.ok().and(None) };
            look.or(rung).await
        };
        let Some(looked) = looked else {
            summary.interrupted = true;
            return Ok(());
        };
        let (source, findings) =
            looked.map_err(|error| input::read_error(file, &error, NOTHING_SENT))?;
        let source = self.usable(source, (file, &name), findings, output)?;

        let client = connect(self.common).await?;
        let progress = progress(source.size, output);
        let records = source.records(form, &progress);
        let records = records.map_err(|error| input::read_error(file, &error, NOTHING_SENT))?;
        let records = records.map_err(|invalid| refused(&name, &invalid.what(), AS_SAID))?;
        // Only writes need locks: of several lines with the same key, the last one must win.
        let locks = self.request.writes().then(KeyLocks::default);
        let from = self.lines.from_line.unwrap_or(1);
        let multiline = Arc::new(MultilineKeys::default());
        let reader = {
            let stop = Arc::clone(&stop);
            let multiline = Arc::clone(&multiline);
            std::thread::Builder::new()
                .name("lines".to_owned())
                .spawn(move || read(records, from, &multiline, &lines, locks.as_ref(), &stop))
        };
        let reader =
            reader.map_err(|error| CliError::io("no thread for reading", &error, NOTHING_SENT))?;
        let bucket = self.bucket.map(str::to_owned);
        let refusals = Refusals::new(request_timeout(self.common));
        let (stop, named) = (Arc::clone(&stop), summary.listed);
        let (ttls, values) = (Arc::new(Ttls::default()), Arc::new(ImportCounts::default()));
        let shortfalls = Arc::new(Shortfalls::default());
        let work = Worker {
            client: client.clone(),
            bucket,
            input: to_do.clone(),
            stop,
            request: self.request,
            refusals,
            named,
            ttls: Arc::clone(&ttls),
            values: Arc::clone(&values),
            shortfalls: Arc::clone(&shortfalls),
            multiline: Arc::clone(&multiline),
        };
        if self.deletes_together() {
            let (rest, left) = async_channel::bounded(READ_AHEAD_LINES);
            to_do = left;
            rt::spawn(work.clone().delete_together(rest, done.clone())).detach();
        }
        for _ in 0..self.lines.in_flight {
            rt::spawn(work.clone().run(to_do.clone(), done.clone())).detach();
        }
        // The channel of results closes when its last sender is dropped, which ends `collect`.
        drop((work, done));

        let started = Instant::now();
        let mut rest = collect(&ended, output, summary, &progress).await;
        progress.finish_and_clear();
        summary.imported = summary.imported.map(|_| values.imported.get());
        (summary.failed_values, summary.expired_values) =
            (values.failed.get(), values.expired.get());
        summary.expired_siblings = ttls.expired_siblings.get();
        ttls.notes().iter().for_each(|note| output.note(note));
        leases::note_skipped(values.leases.get(), output);
        shortfalls.notes().for_each(|note| output.note(&output.advice.complete(&note)));
        // Lines end in any order, but problems are reported in the order of the file.
        summary.problems.sort_by_key(|problem| problem.line);
        summary.seconds = started.elapsed().as_secs_f64();
        summary.interrupted = bell.try_recv().is_ok();
        if let BulkAction::Import(ImportOptions { existing, .. }) = self.request {
            let has_stopped = rest.has_stopped() || summary.interrupted;
            let ending = Ending { existing, has_stopped, has_line_numbers: !summary.listed };
            for key in multiline.incomplete(&client, ending).await {
                if key.is_changed {
                    rest.include(key.first_line);
                }
                let said = summary.add_incomplete(key, output.format);
                output.say(&said);
            }
        }
        if let Some(watch) = watch {
            watch.cancel().await;
        }
        if let Some(failure) = rest.error(summary) {
            // The reader is not joined, because it may be blocked on a pipe. It ends with the
            // process.
            return Err(failure);
        }
        if summary.interrupted || output.is_closed() {
            return Ok(());
        }
        match reader.join() {
            Ok(Ok(omissions)) => {
                if self.wanted() != Wanted::Keys {
                    omissions.ignored().iter().for_each(|note| output.note(note));
                }
                Ok(())
            }
            Ok(Err(error)) => {
                let state = match summary.lines {
                    0 => NOTHING_SENT,
                    _ => "the lines before were sent, with the results counted above",
                };
                Err(input::read_error(file, &error, state))
            }
            Err(panic) => std::panic::resume_unwind(panic),
        }
    }

    /// Whether many keys are deleted with one request. Whoever lowers `--in-flight` wants a gentler pace.
    fn deletes_together(&self) -> bool {
        matches!(self.request, BulkAction::Delete { chosen } if chosen == Consistency::default())
            && self.lines.in_flight >= IN_FLIGHT_DEFAULT
    }

    fn wanted(&self) -> Wanted {
        match self.request {
            BulkAction::Put { .. } | BulkAction::Import(_) => Wanted::Values,
            BulkAction::Get { .. } | BulkAction::Export { .. } | BulkAction::Snapshot { .. } => {
                Wanted::Keys
            }
            BulkAction::Delete { .. } => Wanted::KeysAlone,
        }
    }

    /// Returns the source, or an error if the preflight check objects to it. Prints the check's
    /// notes, except for reads.
    fn usable(
        &self,
        source: Source,
        (file, name): (Option<&Path>, &str),
        findings: Preflight,
        output: &mut Output,
    ) -> Result<Source, CliError> {
        match findings.objection {
            Some((_, Objection::NotText(why))) => {
                let mut error = input::not_text(file, &why, NOTHING_SENT);
                let may_be_data =
                    matches!(why, NotText::Line(_) | NotText::Binary(_) | NotText::BareCr(_));
                if self.lines.format.is_none() && may_be_data {
                    error.next.push_str(
                        "\nor, only if these bytes are the keys and values, add --format lines",
                    );
                }
                return Err(error);
            }
            Some((what, Objection::WrongFormat(next))) => {
                let next = match self.request {
                    BulkAction::Import(_) => IMPORT_FORMAT_ADVICE,
                    _ if self.lines.format.is_none() => next,
                    _ => AS_SAID,
                };
                return Err(refused(name, &what, next));
            }
            Some((what, Objection::Fields)) => {
                return Err(refused(name, &what, "correct that field, or remove it from the file"));
            }
            None => {}
        }
        if self.wanted() != Wanted::Keys {
            findings.notes.iter().for_each(|note| output.note(note));
        }
        Ok(source)
    }
}

fn refused(name: &str, what: &str, next: &str) -> CliError {
    CliError::new(Exit::Usage, format!("{name}, {what}"), NOTHING_SENT, next)
}

/// Sends lines to the workers until the input ends or the channel closes. Lines before number
/// `from` are skipped.
fn read(
    mut records: Records<TextStream>,
    from: u64,
    multiline: &MultilineKeys,
    lines: &Sender<Line>,
    locks: Option<&KeyLocks>,
    stop: &AtomicBool,
) -> io::Result<Omissions> {
    let mut omissions = Omissions::default();
    let budget = InFlightBudget::default();
    let mut position = 0;
    while !stop.load(Ordering::Relaxed) {
        let Some(Record { line: number, entry }) = records.next()? else { break };
        // Skipped lines count, too: an earlier run has sent them.
        if let Ok(entry) = &entry {
            omissions.add(number, entry);
        }
        if number < from {
            if let Some(piece) = entry.ok().and_then(|entry| Piece::of(number, &entry)) {
                multiline.pass_over(piece);
            }
            continue;
        }
        let permit = budget.acquire(entry.as_ref().map_or(0, Entry::len));
        let key = entry.as_ref().map(|entry| entry.key.as_slice());
        let key_guard = locks.and_then(|locks| key.ok().map(|key| locks.lock(key)));
        if lines.send_blocking(Line { number, position, entry, key_guard, permit }).is_err() {
            break;
        }
        position += 1;
    }
    Ok(omissions)
}
