//! Writes the output of a node on threads of their own, so that the node never waits for whoever
//! reads it.
//!
//! Each stream has a bounded queue. When it is full, the oldest lines are dropped, because the last
//! ones say why a node has stopped. Standard error then says how many are missing.
//!
//! Invariant: only a panic and the end of the process wait for a stream, and only for a limited time.
//! Until [`start`] is called nothing is queued, so other commands lose no lines.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::collections::VecDeque;
use std::io::{self, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::panic::PanicHookInfo;
use std::sync::{Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use ringdove_protocol::timeouts::TimeoutFactor;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;

use super::redact::redacted;
use crate::cli::exit::Exit;
use crate::server::count_dropped_log_lines;

/// The most bytes that wait for one stream, unless a single message is larger.
const QUEUE_BYTES: usize = 1 << 20;
/// The bytes that are kept for a reader that is too slow to take the whole queue before an exit.
const LAST_BYTES: usize = 8 << 10;
/// How long an exit waits for all queued lines, and then again for the last ones.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
const WRITER_STACK_BYTES: usize = 256 << 10;

static QUEUES: OnceLock<Queues> = OnceLock::new();

/// A standard stream of the process. Each write to it must consist of whole lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::cli) enum Stream {
    Out,
    Err,
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match (QUEUES.get(), *self) {
            (Some(queues), stream) => queues.push(stream, bytes),
            (None, Stream::Out) => io::stdout().write_all(bytes)?,
            (None, Stream::Err) => io::stderr().write_all(bytes)?,
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The messages that wait for one stream.
#[derive(Debug, Default)]
struct Queue {
    messages: VecDeque<Box<[u8]>>,
    bytes: usize,
    /// Whether the stream's thread has taken a message, and has not written all of it.
    is_writing: bool,
}

impl Queue {
    fn push(&mut self, message: &[u8]) {
        self.bytes += message.len();
        self.messages.push_back(message.into());
    }

    fn pop(&mut self) -> Option<Box<[u8]>> {
        self.messages.pop_front().inspect(|message| self.bytes -= message.len())
    }

    /// Drops the oldest messages, but never the newest, until at most `limit` bytes are left. Returns
    /// the number of lines dropped.
    fn trim(&mut self, limit: usize) -> u64 {
        let mut dropped = 0;
        while self.bytes > limit && self.messages.len() > 1 {
            dropped += self.pop().map_or(0, |message| line_count(&message));
        }
        dropped
    }
}

fn line_count(message: &[u8]) -> u64 {
    message.split_inclusive(|byte| *byte == b'\n').count() as u64
}

#[derive(Debug, Default)]
struct State {
    /// Indexed by [`Stream`].
    queues: [Queue; 2],
    /// The dropped lines that standard error has not reported yet.
    unreported: u64,
}

impl State {
    fn count_dropped(&mut self, lines: u64) {
        self.unreported += lines;
        count_dropped_log_lines(lines);
    }

    fn is_busy(&self) -> bool {
        self.queues.iter().any(|queue| queue.is_writing || !queue.messages.is_empty())
    }
}

struct Queues {
    state: Mutex<State>,
    changed: Condvar,
    /// Whether both streams lead to the same file. They then share a queue, which keeps their order.
    is_merged: bool,
    drain_timeout: Duration,
    describe_gap: fn(u64) -> String,
}

impl Queues {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn push(&self, stream: Stream, message: &[u8]) {
        let stream = if self.is_merged { Stream::Err } else { stream };
        let mut state = self.lock();
        let queue = &mut state.queues[stream as usize];
        queue.push(message);
        let dropped = queue.trim(QUEUE_BYTES);
        state.count_dropped(dropped);
        self.changed.notify_all();
    }

    /// Writes the messages of a stream to `file`, for as long as the process runs.
    fn run_writer(&self, stream: Stream, file: BorrowedFd<'_>) {
        let mut state = self.lock();
        loop {
            let queue = &mut state.queues[stream as usize];
            let message = queue.pop();
            queue.is_writing = message.is_some();
            let Some(message) = message else {
                self.changed.notify_all();
                state = self.wait_for_message(state, stream);
                continue;
            };
            let gap = if stream == Stream::Err { state.unreported } else { 0 };
            drop(state);
            let is_reported = gap > 0 && write_all(file, (self.describe_gap)(gap).as_bytes());
            let is_written = write_all(file, &message);
            state = self.lock();
            if is_reported {
                state.unreported -= gap;
            }
            if !is_written {
                state.count_dropped(line_count(&message));
            }
        }
    }

    fn wait_for_message<'a>(
        &self,
        state: MutexGuard<'a, State>,
        stream: Stream,
    ) -> MutexGuard<'a, State> {
        let is_empty = |state: &mut State| state.queues[stream as usize].messages.is_empty();
        self.changed.wait_while(state, is_empty).unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until all messages are written, or the time is over.
    fn wait_until_written(&self) -> MutexGuard<'_, State> {
        let is_busy = |state: &mut State| state.is_busy();
        let waited = self.changed.wait_timeout_while(self.lock(), self.drain_timeout, is_busy);
        waited.unwrap_or_else(PoisonError::into_inner).0
    }

    fn drain(&self) {
        let mut state = self.wait_until_written();
        let dropped = state.queues.iter_mut().map(|queue| queue.trim(LAST_BYTES)).sum();
        state.count_dropped(dropped);
        drop(state);
        drop(self.wait_until_written());
    }
}

/// Returns whether all bytes were written. It bypasses the standard library, whose lock on the stream
/// would make other threads wait, too.
fn write_all(file: BorrowedFd<'_>, mut bytes: &[u8]) -> bool {
    while !bytes.is_empty() {
        match rustix::io::write(file, bytes) {
            Ok(written @ 1..) => bytes = &bytes[written..],
            Err(Errno::INTR) => {}
            // The parent process may have made the stream non-blocking.
            Err(Errno::AGAIN) => _ = poll(&mut [PollFd::new(&file, PollFlags::OUT)], None),
            Ok(0) | Err(_) => return false,
        }
    }
    true
}

/// Writes the queued lines when it is dropped at the end of the process, also after a panic.
#[must_use]
pub(in crate::cli) struct DrainOnDrop(());

impl Drop for DrainOnDrop {
    fn drop(&mut self) {
        drain();
    }
}

/// Queues all that is written to a [`Stream`] from now on, and the messages of panics. `describe_gap`
/// makes the line that says how many lines were dropped.
pub(in crate::cli) fn start(
    factor: TimeoutFactor,
    describe_gap: fn(u64) -> String,
) -> io::Result<DrainOnDrop> {
    if QUEUES.get().is_some() {
        return Ok(DrainOnDrop(()));
    }
    let spawn = |name: &str, write: fn()| {
        let thread = std::thread::Builder::new().name(name.to_owned());
        thread.stack_size(WRITER_STACK_BYTES).spawn(write)
    };
    spawn("stdout", || QUEUES.wait().run_writer(Stream::Out, io::stdout().as_fd()))?;
    spawn("stderr", || QUEUES.wait().run_writer(Stream::Err, io::stderr().as_fd()))?;
    let identity =
        |file: BorrowedFd<'_>| rustix::fs::fstat(file).map(|stat| (stat.st_dev, stat.st_ino));
    QUEUES.get_or_init(|| Queues {
        state: Mutex::default(),
        changed: Condvar::new(),
        is_merged: identity(io::stdout().as_fd()) == identity(io::stderr().as_fd()),
        drain_timeout: DRAIN_TIMEOUT * factor,
        describe_gap,
    });
    std::panic::set_hook(Box::new(report_panic));
    Ok(DrainOnDrop(()))
}

fn report_panic(panic: &PanicHookInfo<'_>) {
    let thread = std::thread::current();
    let mut message = format!("thread '{}' {panic}\n", thread.name().unwrap_or("<unnamed>"));
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        message += &format!("stack backtrace:\n{backtrace}");
    }
    say(&message);
    // A second panic while this one unwinds would abort the process.
    drain();
}

/// Writes whole lines to standard error, with secrets redacted.
pub(in crate::cli) fn say(lines: &str) {
    // If standard error fails, there is no place left to report that.
    let _ = Stream::Err.write_all(redacted(lines).as_bytes());
}

fn drain() {
    if let Some(queues) = QUEUES.get() {
        queues.drain();
    }
}

/// Ends the process at once, after the queued lines.
pub(in crate::cli) fn exit(exit: Exit) -> ! {
    drain();
    std::process::exit(exit.number().into())
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn a_full_queue_keeps_the_newest_messages_and_counts_lines() {
        let mut queue = Queue::default();
        ["one\ntwo\n", "three\n", "four\n"].iter().for_each(|it| queue.push(it.as_bytes()));
        assert_eq!(queue.trim(11), 2);
        assert_eq!(queue.trim(1), 1);
        assert_eq!(queue.pop().as_deref(), Some(&b"four\n"[..]));
        assert_eq!(queue.bytes, 0);
    }

    /// The queues belong to the whole process, so the test runs itself in another one.
    #[test]
    fn a_panic_and_the_lines_before_it_appear_although_the_process_ends_at_once() {
        const IS_CHILD: &str = "LOG_QUEUE_TEST_CHILD";
        if std::env::var_os(IS_CHILD).is_some() {
            let _queues = start(TimeoutFactor::new(60), |_| String::new()).unwrap();
            (0..5_000).for_each(|number| say(&format!("line {number}\n")));
            let _ = std::thread::spawn(|| panic!("on purpose")).join();
            std::process::exit(0);
        }
        let mut child = Command::new(std::env::current_exe().unwrap());
        child.arg("a_panic_and_the_lines_before_it_appear").env(IS_CHILD, "1");
        let log = String::from_utf8(child.output().unwrap().stderr).unwrap();
        let (before, after) = log.split_once("thread '<unnamed>' panicked at ").unwrap();
        assert_eq!(before.lines().count(), 5_000);
        assert!(after.contains("on purpose\n"), "{after}");
    }
}
