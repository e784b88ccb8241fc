//! Does the same for each key of a list, for `revert` and `siblings resolve --all`.
//!
//! The keys wait in a temporary file, so memory does not grow with their number. Invariant: outcomes
//! are reported in the order of the keys, and an interrupt lets the keys in flight finish.

use std::collections::VecDeque;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use indicatif::{ProgressBar, ProgressStyle};
use ringdove_client::RequestError;
use ringdove_io::rt;
use ringdove_protocol::key::Key;
use ringdove_protocol::wire::{CommandError, FailureCode, FailureReason, HistoryError, TypedKey};
use serde::Serialize;

use super::key_pages::{KeyPages, PAGE_KEYS, progress};
use crate::cli::args::Format;
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::process::termination;
use crate::cli::render::{JsonBytes, json_line, key_text};

/// A list of keys in a temporary file.
pub(in crate::cli) struct KeyFile {
    file: BufWriter<File>,
    pub(in crate::cli) count: u64,
}

/// How the keys are worked through.
#[derive(Debug, Clone, Copy)]
pub(in crate::cli) struct Pass {
    pub(in crate::cli) in_flight: u16,
    /// Whether the work writes. Only then does an interrupt wait for it.
    pub(in crate::cli) writes: bool,
}

/// Why a pass has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::cli) enum PassEnd {
    Complete,
    Interrupted,
}

fn file_error(error: io::Error) -> CliError {
    let mut failure =
        CliError::io("a temporary file of keys failed", &error, "the command has stopped");
    failure.next = "free some space, or set TMPDIR to another directory".to_owned();
    failure
}

impl KeyFile {
    pub(in crate::cli) fn new() -> Result<Self, CliError> {
        Ok(KeyFile { file: BufWriter::new(tempfile::tempfile().map_err(file_error)?), count: 0 })
    }

    /// The keys of all pages that are `wanted`. It fails if the list may lack some.
    pub(in crate::cli) async fn listed(
        mut pages: KeyPages,
        is_wanted: impl Fn(&TypedKey) -> bool,
        output: &Output,
    ) -> Result<Self, CliError> {
        let mut keys = KeyFile::new()?;
        let bar = progress(output);
        while let Some(page) = pages.next(PAGE_KEYS).await? {
            bar.inc(page.len() as u64);
            for TypedKey { info, .. } in page.iter().filter(|it| is_wanted(it)) {
                keys.push(&Key::new(&info.bucket, &info.key)?)?;
            }
        }
        bar.finish_and_clear();
        pages.check("nothing was changed").map(|()| keys)
    }

    pub(in crate::cli) fn push(&mut self, key: &Key) -> Result<(), CliError> {
        let bytes = key.as_bytes();
        self.count += 1;
        self.file
            .write_all(&[&(bytes.len() as u16).to_le_bytes(), bytes].concat())
            .map_err(file_error)
    }

    /// Runs `work` for each key, and passes its outcome to `report`. That returns a line to print, or
    /// an error that ends the pass.
    pub(in crate::cli) async fn for_each<
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    >(
        self,
        pass: Pass,
        output: &mut Output,
        work: impl Fn(Key) -> F,
        mut report: impl FnMut(&Key, T) -> Result<Option<String>, CliError>,
    ) -> Result<PassEnd, CliError> {
        let mut file = self.file.into_inner().map_err(|it| file_error(it.into_error()))?;
        file.rewind().map_err(file_error)?;
        let mut file = BufReader::new(file);
        let is_interrupted = Arc::new(AtomicBool::new(false));
        // In the demo, where `reads_stdin` is false, an interrupt is handled for the whole process.
        let _watch =
            (pass.writes && output.reads_stdin).then(|| watch(Arc::clone(&is_interrupted)));
        let bar = bar(self.count, output);
        let mut left = self.count;
        let mut in_flight = VecDeque::new();
        let mut failure = None;
        loop {
            let is_stopped = is_interrupted.load(Ordering::Relaxed) || failure.is_some();
            if left > 0 && !is_stopped && in_flight.len() < pass.in_flight.into() {
                let key = read_key(&mut file).map_err(file_error)?;
                in_flight.push_back((rt::spawn(work(key.clone())), key));
                left -= 1;
                continue;
            }
            let Some((task, key)) = in_flight.pop_front() else { break };
            match report(&key, task.await) {
                Ok(line) => line.into_iter().for_each(|line| bar.suspend(|| print(&line, output))),
                Err(error) => _ = failure.get_or_insert(error),
            }
            bar.inc(1);
        }
        bar.finish_and_clear();
        failure.map_or(Ok(if left > 0 { PassEnd::Interrupted } else { PassEnd::Complete }), Err)
    }
}

fn print(line: &str, output: &mut Output) {
    output.print(line);
    if output.progress {
        output.flush();
    }
}

fn read_key(file: &mut impl Read) -> io::Result<Key> {
    let mut length = [0; 2];
    file.read_exact(&mut length)?;
    let mut bytes = vec![0; u16::from_le_bytes(length).into()];
    file.read_exact(&mut bytes)?;
    Key::from_bytes(bytes.into()).map_err(io::Error::other)
}

fn watch(is_interrupted: Arc<AtomicBool>) -> Option<rt::Task<()>> {
    let mut signals = rt::StopSignals::listen().ok()?;
    termination::leave_signals_to_command();
    Some(rt::spawn(async move {
        is_interrupted.store(signals.next().await.is_ok(), Ordering::Relaxed);
        if signals.next().await.is_ok() {
            eprintln!("stopped at once: keys in flight may have been written");
            std::process::exit(Exit::Interrupted.number().into());
        }
    }))
}

fn bar(keys: u64, output: &Output) -> ProgressBar {
    if !output.progress {
        return ProgressBar::hidden();
    }
    let style = ProgressStyle::with_template(
        "{bar:32} {human_pos} of {human_len} keys  {elapsed}, {eta} to go",
    );
    ProgressBar::new(keys)
        .with_style(style.expect("the template is well-formed").progress_chars("█▌░"))
}

/// Whether the other keys may succeed after this error. If not, the command stops.
pub(in crate::cli) fn is_about_one_key(error: &RequestError) -> bool {
    match error {
        RequestError::Command(CommandError::History(error)) => *error == HistoryError::TooLarge,
        RequestError::Command(_) | RequestError::Unknown(_) => true,
        RequestError::Refused(reason) => {
            matches!(reason.code(), FailureCode::Damaged | FailureCode::TooManySiblings)
                || matches!(
                    reason,
                    FailureReason::SerialTooLarge { .. }
                        | FailureReason::TransactionTooLarge { .. }
                        | FailureReason::ValueTooLarge { .. }
                        | FailureReason::WrongType { .. }
                        | FailureReason::IsList
                        | FailureReason::SerialNotDecided
                )
        }
        _ => false,
    }
}

/// Says that an empty prefix selects every key. It usually comes from a variable that is not set.
pub(in crate::cli) fn note_empty_prefix(prefix: Option<&OsStr>, bucket: &str, output: &mut Output) {
    if prefix.is_some_and(OsStr::is_empty) {
        output.note(&format!("--prefix is empty, so this acts on the whole bucket {bucket}"));
    }
}

/// What was done to one key.
#[derive(Debug, Clone)]
pub(in crate::cli) struct KeyOutcome {
    /// One word, which is also that in JSON.
    pub(in crate::cli) outcome: &'static str,
    pub(in crate::cli) reason: Option<String>,
}

impl KeyOutcome {
    /// The line about a key.
    pub(in crate::cli) fn line(&self, key: &Key, format: Format) -> String {
        #[derive(Serialize)]
        struct Line<'a> {
            bucket: &'a str,
            #[serde(skip_serializing_if = "Option::is_none")]
            key: Option<&'a str>,
            #[serde(skip_serializing_if = "Option::is_none")]
            key_base64: Option<&'a str>,
            outcome: &'a str,
            #[serde(skip_serializing_if = "Option::is_none")]
            reason: Option<&'a str>,
        }
        let KeyOutcome { outcome, reason } = self;
        if format == Format::Table {
            let reason = reason.as_ref().map(|it| format!(": {it}")).unwrap_or_default();
            return format!("{outcome:8}  {}/{}{reason}\n", key.bucket(), key_text(key.key()));
        }
        let name = JsonBytes::of(key.key());
        json_line(&Line {
            bucket: key.bucket(),
            key: name.text(),
            key_base64: name.base64(),
            outcome,
            reason: reason.as_deref(),
        })
    }
}
