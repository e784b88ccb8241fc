//! The input of the demo: a line editor on a terminal, and plain lines from a file or pipe.

use std::io::{BufReader, Stdin};

use clap::CommandFactory;
use ringdove_io::text::{self, LineEnds, Lines, Reader};
use rustyline::completion::Completer;
use rustyline::error::ReadlineError;
use rustyline::highlight::Highlighter;
use rustyline::hint::Hinter;
use rustyline::history::MemHistory;
use rustyline::validate::Validator;
use rustyline::{Config, Context, Editor, Helper};

use super::verb::VERBS;
use crate::cli::args::Cli;
use crate::cli::error::CliError;
use crate::cli::input::{not_text, read_error};

/// The input from the prompt.
pub(super) enum PromptInput {
    /// A line.
    Line(String),
    /// Ctrl-C at the prompt.
    Interrupted,
    /// The end of the input.
    End,
}

/// A source of lines.
pub(super) enum Prompt {
    /// A terminal, with history and completion.
    Editor(Box<Editor<Completion, MemHistory>>),
    /// A file or a pipe, and the count of its lines.
    Lines(Box<BufReader<Reader<Stdin>>>, Lines),
}

impl Prompt {
    pub(super) fn new(terminal: bool) -> Result<Self, CliError> {
        if !terminal {
            return Ok(Prompt::Lines(
                Box::new(BufReader::new(Reader::new(std::io::stdin()))),
                Lines::new(LineEnds::Any),
            ));
        }
        let mut editor =
            Editor::with_history(Config::default(), MemHistory::new()).map_err(|e| failed(&e))?;
        editor.set_helper(Some(Completion::new()));
        Ok(Prompt::Editor(Box::new(editor)))
    }

    pub(super) fn read(&mut self, prompt: &str) -> Result<PromptInput, CliError> {
        match self {
            Prompt::Lines(source, lines) => {
                let (state, number) = ("the commands before it were run", lines.number());
                let read = lines.read(source, usize::MAX);
                let Some(line) = read.map_err(|error| read_error(None, &error, state))? else {
                    return Ok(PromptInput::End);
                };
                let line =
                    text::checked(&line, number).map_err(|why| not_text(None, &why, state))?;
                Ok(PromptInput::Line(line.to_owned()))
            }
            Prompt::Editor(editor) => match editor.readline(prompt) {
                Ok(line) => {
                    // If the line cannot be added to the history, it still runs.
                    let _ = editor.add_history_entry(&line);
                    Ok(PromptInput::Line(line))
                }
                Err(ReadlineError::Interrupted) => Ok(PromptInput::Interrupted),
                Err(ReadlineError::Eof) => Ok(PromptInput::End),
                Err(error) => Err(failed(&error)),
            },
        }
    }
}

fn failed(error: &ReadlineError) -> CliError {
    let error = std::io::Error::other(error.to_string());
    CliError::io("the terminal cannot be read", &error, "everything before was done")
}

/// Tab completion for the first word of a line.
pub(super) struct Completion {
    words: Vec<String>,
}

impl Completion {
    fn new() -> Self {
        let command = Cli::command();
        let commands = command.get_subcommands().map(|command| command.get_name().to_owned());
        let here = |name: &String| !matches!(name.as_str(), "start" | "demo");
        let mut words: Vec<String> = commands.filter(here).collect();
        words.extend(VERBS.map(str::to_owned));
        words.sort();
        words.dedup();
        Completion { words }
    }
}

impl Completer for Completion {
    type Candidate = String;

    fn complete(
        &self,
        line: &str,
        at: usize,
        _: &Context<'_>,
    ) -> rustyline::Result<(usize, Vec<String>)> {
        let typed = &line[..at];
        if typed.contains(char::is_whitespace) {
            return Ok((at, Vec::new()));
        }
        let fitting = self.words.iter().filter(|word| word.starts_with(typed));
        Ok((0, fitting.map(|word| format!("{word} ")).collect()))
    }
}

impl Hinter for Completion {
    type Hint = String;
}
impl Highlighter for Completion {}
impl Validator for Completion {}
impl Helper for Completion {}
