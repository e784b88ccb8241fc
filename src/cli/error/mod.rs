//! The error type of commands. An error says what happened, what state that leaves, and what to do
//! next.
//!
//! Invariant: every error has all three parts. Not here: which errors exist; the commands define
//! them.

pub(super) mod advice;
pub(super) mod type_names;

use std::fmt::Write as _;
use std::io::{self, ErrorKind};
use std::ops::{Deref, DerefMut};

use ringdove_protocol::key::KeyError;
use serde::Serialize;

use self::advice::has_bare_command;
use super::exit::Exit;
use super::paint::Paint;
use super::words::wrapped;

/// The reason why a command failed. Boxed, so that results stay small.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CliError(Box<Parts>);

/// The parts of an error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Parts {
    /// The exit code.
    pub exit: Exit,
    /// What happened, without a full stop.
    pub what: String,
    /// The state that the failure leaves.
    pub state: String,
    /// The next step. A command to type has a line of its own.
    pub next: String,
    /// The node's own error code, if it sent one.
    pub detail: Option<String>,
    /// Further lines of the text form, printed between `what` and `state`.
    pub lines: Vec<String>,
}

impl CliError {
    pub(crate) fn new(
        exit: Exit,
        what: impl Into<String>,
        state: impl Into<String>,
        next: impl Into<String>,
    ) -> Self {
        CliError(Box::new(Parts {
            exit,
            what: what.into(),
            state: state.into(),
            next: next.into(),
            detail: None,
            lines: Vec::new(),
        }))
    }

    /// An error in the command line.
    pub(crate) fn usage(what: impl Into<String>, next: impl Into<String>) -> Self {
        CliError::new(Exit::Usage, what, "nothing was sent", next)
    }

    /// Adds which bucket was used, if the name of a key that was not found seems to begin with another.
    pub(crate) fn naming_bucket_of(mut self, key: &ringdove_protocol::key::Key) -> Self {
        self.lines.extend(crate::render::bucket_hint(key));
        self
    }

    /// A failure on this machine, for example of a file or a pipe.
    pub(crate) fn io(what: impl std::fmt::Display, error: &io::Error, state: &str) -> Self {
        let next = match error.kind() {
            ErrorKind::NotFound | ErrorKind::NotADirectory => {
                "check that it exists, and how its path is spelled"
            }
            ErrorKind::PermissionDenied => "check that you have permission",
            ErrorKind::IsADirectory => "name a file, not a directory",
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => {
                "free some space on that disk, or write to another one"
            }
            ErrorKind::FileTooLarge => {
                "raise the limit on the size of files (ulimit -f), or write to another file system"
            }
            ErrorKind::ReadOnlyFilesystem => "write to a file system that is not read-only",
            _ => "correct that cause, then run the command again",
        };
        CliError::new(Exit::Error, format!("{what}: {error}"), state, next)
    }

    /// The error as text for standard error, wrapped if a width is given.
    pub(crate) fn text(&self, paint: Paint, width: Option<usize>) -> String {
        let mut text = labelled("error:", &paint.bad("error:"), &self.what, width);
        for line in &self.lines {
            let _ = writeln!(text, "  {line}");
        }
        text.push_str(&labelled("state:", &paint.bold("state:"), &self.state, width));
        text + &labelled("next: ", &paint.bold("next: "), &self.next, width)
    }

    /// The error as a line of JSON, for standard error under `-o json`.
    pub(crate) fn json(&self) -> String {
        #[derive(Serialize)]
        struct Outer<'a> {
            error: Inner<'a>,
        }
        #[derive(Serialize)]
        struct Inner<'a> {
            code: &'a str,
            exit: u8,
            message: &'a str,
            state: &'a str,
            next: &'a str,
            #[serde(skip_serializing_if = "Option::is_none")]
            detail: Option<&'a str>,
        }
        let inner = Inner {
            code: self.exit.code(),
            exit: self.exit.number(),
            message: &self.what,
            state: &self.state,
            next: &self.next,
            detail: self.detail.as_deref(),
        };
        let mut text = serde_json::to_string(&Outer { error: inner }).expect("only strings");
        text.push('\n');
        text
    }
}

/// Formats commands one to a line, each with its explanation as a shell comment, so that a whole
/// line can be copied.
pub(crate) fn explained(commands: &[(String, &str)]) -> String {
    let width = commands.iter().map(|(command, _)| command.chars().count()).max().unwrap_or(0);
    let line = |(command, comment): &(String, &str)| format!("{command:width$}  # {comment}");
    commands.iter().map(line).collect::<Vec<_>>().join("\n")
}

/// Formats `text` behind a label such as `error:`. Lines with commands are not wrapped, so that
/// they can be copied.
fn labelled(label: &str, painted: &str, text: &str, width: Option<usize>) -> String {
    let indent = " ".repeat(label.len() + 1);
    let mut all = String::new();
    // A line that ends in a colon introduces a command, which may be one of another program.
    let mut announced = false;
    for (index, line) in text.lines().enumerate() {
        let front = if index == 0 { format!("{label} ") } else { indent.clone() };
        match width {
            Some(width) if !line.contains("  ") && !announced && !has_bare_command(line) => {
                all.push_str(&wrapped(line, &front, &indent, width));
            }
            _ => all.push_str(&format!("{front}{line}\n")),
        }
        announced = line.ends_with(':');
    }
    // Colour is added last, because its escape sequences would count towards the width.
    all.replacen(label, painted, 1)
}

impl Deref for CliError {
    type Target = Parts;

    fn deref(&self) -> &Parts {
        &self.0
    }
}

impl DerefMut for CliError {
    fn deref_mut(&mut self) -> &mut Parts {
        &mut self.0
    }
}

impl From<KeyError> for CliError {
    fn from(error: KeyError) -> Self {
        let next = match &error {
            KeyError::Empty | KeyError::TooLong(_) => "use a key of 1 to 4096 bytes",
            KeyError::Bucket(_) => "name another bucket with -b, or leave it out for `default`",
        };
        CliError::usage(error.to_string(), next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn says_what_happened_what_is_left_and_what_to_do() {
        let error = CliError::new(
            Exit::LevelNotMet,
            "2 were needed, 1 answered",
            "it may be partly written",
            "read it:\nringdove get k",
        );
        let text = error.text(Paint::Plain, None);
        let expected = "error: 2 were needed, 1 answered\nstate: it may be partly written\n\
                        next:  read it:\n       ringdove get k\n";
        assert_eq!(text, expected);
        let narrow = error.text(Paint::Plain, Some(40));
        assert_eq!(narrow, expected);
        let long = "write it: ringdove put 'a key that is longer than the terminal is wide' VALUE";
        assert!(CliError::usage("no value", long).text(Paint::Plain, Some(40)).contains(long));
        let json: serde_json::Value = serde_json::from_str(&error.json()).expect("JSON");
        assert_eq!(json["error"]["code"], "level_not_met");
        assert_eq!(json["error"]["exit"], 5);
        assert_eq!(json["error"]["state"], "it may be partly written");
    }
}
