//! The output of commands: standard output and standard error, what each stream supports, and the
//! format of answers.
//!
//! Invariant: answers go to `out`, and all messages about them to `err`. A closed pipe ends the
//! output quietly; any other failure is reported once, at the end.

pub(super) mod confirm;
pub(super) mod log_queue;
pub(super) mod logging;
pub(super) mod redact;

use std::io::{self, IsTerminal, Write};

use serde::Serialize;

use self::log_queue::Stream;
use self::redact::redacted;
use super::args::Format;
use super::error::CliError;
use super::error::advice::{Advice, has_bare_command};
use super::exit::Exit;
use super::paint::Paint;
use super::process::terminal::width;
use super::render::json_line;
use super::words::wrapped;

/// The output of a command.
pub(crate) struct Output {
    out: Box<dyn Write + Send>,
    /// The stream for messages; with `None` they are written to `out`, among the answers.
    err: Option<Box<dyn Write + Send>>,
    /// The first error from writing to `out`. Nothing is printed there afterwards.
    failed: Option<io::Error>,
    /// The format of answers.
    pub format: Format,
    /// Colour on `out`.
    pub paint: Paint,
    /// Colour on `err`.
    pub paint_err: Paint,
    /// The width of the text in columns.
    pub width: usize,
    /// The width for errors and notes. With `None`, as for files and pipes, their lines are not
    /// wrapped.
    width_err: Option<usize>,
    /// Whether a raw value is followed by a newline.
    pub newline: bool,
    /// Whether progress may be drawn on standard error.
    pub progress: bool,
    /// Whether `-` may read standard input.
    pub reads_stdin: bool,
    /// The flags that suggested commands need.
    pub advice: Advice,
}

impl Output {
    /// Output to the standard output and standard error of this process.
    pub(crate) fn standard(format: Format) -> Self {
        let (out, err) = (io::stdout(), io::stderr());
        Output {
            format,
            paint: Paint::suits(&out),
            paint_err: Paint::suits(&err),
            width: width(),
            width_err: err.is_terminal().then(width),
            newline: out.is_terminal(),
            progress: err.is_terminal(),
            reads_stdin: true,
            advice: Advice::default(),
            failed: None,
            out: Box::new(io::BufWriter::new(out)),
            err: Some(Box::new(err)),
        }
    }

    /// The same for a running node, which must not wait for a reader. Only whole lines may be printed.
    pub(crate) fn queued(format: Format) -> Self {
        let out = Box::new(Stream::Out);
        Output { out, err: Some(Box::new(Stream::Err)), ..Output::standard(format) }
    }

    /// Output to a single stream, for the demo, so that messages and answers stay in order.
    pub(crate) fn single(out: Box<dyn Write + Send>, paint: Paint) -> Self {
        Output {
            format: Format::Table,
            paint,
            paint_err: paint,
            width: width(),
            width_err: io::stdout().is_terminal().then(width),
            newline: true,
            progress: false,
            reads_stdin: false,
            advice: Advice::default(),
            failed: None,
            out,
            err: None,
        }
    }

    /// The output for one step of a command, whose answers go to `out` and not to the user.
    pub(crate) fn diverted(&self, out: impl Write + Send + 'static) -> Self {
        Output {
            out: Box::new(out),
            err: Some(Box::new(io::stderr())),
            failed: None,
            advice: self.advice.clone(),
            ..*self
        }
    }

    /// Prints an answer.
    pub(crate) fn print(&mut self, text: impl AsRef<[u8]>) {
        if self.failed.is_none()
            && let Err(error) = self.out.write_all(text.as_ref())
        {
            self.failed = Some(error);
        }
    }

    /// Prints an answer, and adds the user's connection flags to the commands that it suggests. The
    /// answer must contain no keys or values, because they could look like commands.
    pub(crate) fn advise(&mut self, text: &str) {
        match self.format {
            Format::Table => self.print(self.advice.complete(text)),
            Format::Json => self.print(text),
        }
    }

    /// Prints a message to standard error, with secrets redacted.
    pub(crate) fn say(&mut self, text: &str) {
        // Answers are buffered. On a terminal they must appear before the message about them.
        self.flush();
        let text = &*redacted(text);
        match &mut self.err {
            // If standard error fails, there is no place left to report that.
            Some(err) => drop(err.write_all(text.as_bytes())),
            None => self.print(text),
        }
    }

    /// Prints a note to standard error: additional information that is no error.
    pub(crate) fn note(&mut self, text: &str) {
        #[derive(Serialize)]
        struct Note<'a> {
            note: &'a str,
        }
        let text = match (self.format, self.width_err) {
            (Format::Json, _) => json_line(&Note { note: text }),
            // Wrapping would break a command or a quoted word.
            (Format::Table, Some(width)) if !has_bare_command(text) && !text.ends_with('\'') => {
                wrapped(text, "note: ", "      ", width)
            }
            (Format::Table, _) => format!("note: {text}\n"),
        };
        self.say(&text);
    }

    /// Prints an error.
    pub(crate) fn error(&mut self, error: &CliError) {
        let mut error = error.clone();
        error.next = self.advice.complete(&error.next);
        let text = match self.format {
            Format::Table => error.text(self.paint_err, self.width_err),
            Format::Json => error.json(),
        };
        self.say(&text);
    }

    /// Flushes the printed answers.
    pub(crate) fn flush(&mut self) {
        if self.failed.is_none()
            && let Err(error) = self.out.flush()
        {
            self.failed = Some(error);
        }
    }

    /// Whether printing has failed, as after the reader closed the pipe.
    pub(crate) fn is_closed(&self) -> bool {
        self.failed.is_some()
    }

    /// Flushes the output and returns the exit code, which becomes an error if something could not
    /// be printed. `state` tells the user what state such a failure leaves.
    pub(crate) fn end(&mut self, exit: Exit, state: &str) -> Exit {
        self.flush();
        match self.failed.take() {
            None => exit,
            // The reader has all that it wants, as with `| head`.
            Some(error) if error.kind() == io::ErrorKind::BrokenPipe => exit,
            Some(error) => {
                self.error(&CliError::io("the output could not be written", &error, state));
                Exit::Error
            }
        }
    }
}
