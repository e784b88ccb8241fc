//! The `ringdove` command: turns the command line into requests, and answers into text or JSON.
//!
//! `args` defines the command line, and `commands` has the commands. The other modules are what the
//! commands share: the connection, requests, input formats, output, errors, exit codes, settings and
//! the process. Answers are formatted by `render`.
//!
//! Invariant: a command prints its answer to standard output and everything else to standard error,
//! and ends with one of the exit codes in [`Exit`]. Every error says what happened, what state that
//! leaves, and what to do next. Not here: anything that a program could not do through
//! [`crate::client`].

mod args;
mod bulk;
mod commands;
mod connection;
mod error;
mod exit;
mod input;
mod output;
mod process;
mod requests;
mod ring_change;
mod settings;
#[cfg(target_os = "linux")]
mod supervisor;
#[cfg(test)]
mod tests;
mod typed;
mod units;

use std::borrow::Cow;
use std::process::ExitCode;

use self::args::{Command, Format};
use self::error::CliError;
use self::error::advice::Advice;
use self::output::redact::redacted;
use self::output::{Output, log_queue, logging};
use crate::render::{self, columns, paint, words};

pub use args::Cli;
pub use exit::Exit;

/// Runs the command line of this process, and returns its exit code.
pub fn main() -> ExitCode {
    #[cfg(target_os = "linux")]
    if let Some(exit) = supervisor::run_if_internal() {
        return exit.into();
    }
    #[cfg(target_os = "linux")]
    process::allocator::fit_memory_limits();
    #[cfg(target_os = "linux")]
    let huge_pages = process::allocator::HugePages::disable();
    let cli = match args::parse(std::env::args_os()) {
        Ok(cli) => cli,
        Err(error) => return usage(&error).into(),
    };
    let runs_nodes = matches!(cli.command, Command::Start(_) | Command::Demo(_));
    #[cfg(target_os = "linux")]
    if runs_nodes {
        process::allocator::fit_node();
    }
    let start_queues = || log_queue::start(cli.common.timeout_factor, logging::describe_gap);
    let _queues = match runs_nodes.then(start_queues).transpose() {
        Ok(queues) => queues,
        Err(error) => {
            let what = "the threads that write the log cannot start";
            let failure = CliError::io(what, &error, "no node was started");
            Output::standard(cli.common.output).error(&failure);
            return failure.exit.into();
        }
    };
    logging::init(&cli.command);
    #[cfg(target_os = "linux")]
    if runs_nodes && let Err(error) = process::allocator::purge_in_background() {
        log::warn!(
            "the thread that returns free memory cannot start, so requests may wait for that: {error}"
        );
    }
    // These run programs of the user: a command, or an editor.
    #[cfg(target_os = "linux")]
    if matches!(cli.command, Command::Lease(_) | Command::Siblings(_)) {
        huge_pages.restore();
    }
    // A node stops gracefully, so it has its own handlers.
    if !runs_nodes {
        process::termination::exit_on_signals();
    }
    // The demo prints answers, which must not be dropped, and none of its nodes waits for them.
    let mut output = match cli.command {
        Command::Start(_) => Output::queued(cli.common.output),
        _ => Output::standard(cli.common.output),
    };
    output.advice = Advice::of(&cli.common);
    let ended = commands::run(&cli.common, &cli.command, &mut output);
    let exit = match ended {
        Ok(exit) => exit,
        Err(failure) => {
            output.error(&failure);
            failure.exit
        }
    };
    output.end(exit, state_if_output_fails(&cli.command)).into()
}

/// The state that a command leaves when its output cannot be written.
fn state_if_output_fails(command: &Command) -> &'static str {
    match command {
        Command::Export(_) => {
            "the export is incomplete, so do not rely on its file; the cluster is unchanged"
        }
        Command::Get(_) | Command::Keys(_) | Command::Watch(_) => {
            "the output is incomplete; the cluster is unchanged"
        }
        _ => "the output is incomplete; any change that the command made stays in effect",
    }
}

/// Reports an invalid command line, or prints the help.
fn usage(error: &clap::Error) -> Exit {
    // Parsing has failed, so the output format must be guessed from the raw arguments.
    let words = Vec::from_iter(std::env::args_os().map(|it| it.to_string_lossy().into_owned()));
    let wants_json = words
        .iter()
        .any(|it| matches!(&it[..], "-ojson" | "--output=json" | "-o=json"))
        || words.windows(2).any(|it| matches!(&it[0][..], "-o" | "--output") && it[1] == "json")
        || process::environment::variable("RINGDOVE_OUTPUT").is_some_and(|value| value == "json");
    if error.use_stderr() && wants_json {
        // The first paragraph is the error itself. It spans several lines if it lists missing
        // arguments.
        let text = error.render().to_string();
        let what: Vec<&str> =
            text.lines().map(str::trim).take_while(|line| !line.is_empty()).collect();
        let next = "run the command with --help for what it takes";
        let what = what.join(" ");
        Output::standard(Format::Json)
            .error(&CliError::usage(what.trim_start_matches("error: "), next));
    } else if let Cow::Owned(text) = redacted(&error.render().to_string()) {
        Output::standard(Format::Table).say(&text);
    } else if let Err(error) = error.print() {
        log::debug!("the help could not be printed: {error}");
    }
    if error.use_stderr() { Exit::Usage } else { Exit::Ok }
}
