//! Collects the results of lines as they arrive: counts them, prints them in order, and shows
//! progress.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_channel::{Receiver, Sender};
use indicatif::{ProgressBar, ProgressStyle};
use ringdove_io::rt;

use super::remainder::{Remainder, Stop};
use super::report::Summary;
use super::request::{Line, LineResult, WorkerEvent};
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::process::termination;

/// Handles Ctrl-C: after the first, the lines in flight may finish; the second ends the process.
pub(super) async fn watch_interrupts(
    stop: Arc<AtomicBool>,
    to_do: Receiver<Line>,
    interrupted: Sender<()>,
) {
    let Ok(mut signals) = rt::StopSignals::listen() else { return };
    termination::leave_signals_to_command();
    if signals.next().await.is_err() {
        return;
    }
    stop.store(true, Ordering::Relaxed);
    // The channel has room for this one message.
    let _ = interrupted.try_send(());
    to_do.close();
    if signals.next().await.is_ok() {
        eprintln!("stopped at once: lines in flight may have been written");
        std::process::exit(Exit::Interrupted.number().into());
    }
}

/// Counts results as they arrive, and prints those of reads in the order of the lines. Returns what is
/// left if the command has stopped.
pub(super) async fn collect(
    news: &Receiver<WorkerEvent>,
    output: &mut Output,
    summary: &mut Summary,
    progress: &ProgressBar,
) -> Remainder {
    let mut unreachable = None;
    let mut rest = Remainder::default();
    let mut waiting: BTreeMap<u64, LineResult> = BTreeMap::new();
    let mut expected = 0;
    let reads = summary.prints();
    let mut tell = |one: LineResult, output: &mut Output| {
        let LineResult { number, outcome: how, permit: room, .. } = one;
        let (said, error) = summary.add(number, how, output);
        drop(room);
        if let Some(said) = said {
            progress.suspend(|| output.say(&said));
        }
        unreachable = unreachable.take().or(error);
    };
    while let Ok(one) = news.recv().await {
        let one = match one {
            WorkerEvent::Ended(one) => one,
            WorkerEvent::ReadOnly(said) => {
                rest.begin();
                progress.suspend(|| output.note(&output.advice.complete(&said)));
                continue;
            }
            WorkerEvent::NoQuorum(problem) => {
                rest.stop(Stop::NoQuorum(problem));
                continue;
            }
        };
        if !reads {
            rest.note(one.number, &one.outcome);
            tell(one, output);
            continue;
        }
        waiting.insert(one.position, one);
        while let Some(next) = waiting.remove(&expected) {
            expected += 1;
            tell(next, output);
        }
        // A program that feeds keys through a pipe may wait for these answers before it sends more.
        if news.is_empty() {
            output.flush();
        }
        if output.is_closed() {
            return Remainder::default();
        }
    }
    for (_, one) in waiting {
        tell(one, output);
    }
    if let Some(error) = unreachable {
        rest.stop(Stop::Unreachable(error));
    }
    rest
}

/// A progress bar on a terminal, otherwise a hidden one.
pub(super) fn progress(size: Option<u64>, output: &Output) -> ProgressBar {
    if !output.progress {
        return ProgressBar::hidden();
    }
    let (bar, template) = match size {
        Some(size) => (
            ProgressBar::new(size),
            "{bar:32} {percent:>3} %  {binary_bytes} of {binary_total_bytes}  {elapsed}, {eta} to go",
        ),
        None => (ProgressBar::new_spinner(), "{spinner} {binary_bytes}  {elapsed}"),
    };
    let style = ProgressStyle::with_template(template).expect("the template is well-formed");
    bar.with_style(style.progress_chars("█▌░"))
}
