//! The `ringdove` command: turns the command line into requests, and answers into text or JSON.
//!
//! `args` defines the command line, `exit` has the exit codes; the other files are the commands, whose answers
//! `show` formats. The demo runs the same commands against nodes in its own process.
//!
//! Invariant: a command prints its answer to standard output and everything else to standard error, and ends with one
//! of the exit codes in [`Exit`]. Every error has the event, the state that it leaves, and the next step. Not here:
//! anything that a program could not do through [`crate::client`].

mod addresses;
mod advice;
mod apply;
mod args;
mod backup;
mod bench;
mod bulk;
mod changes;
mod cluster;
mod connection;
mod credentials;
mod data;
mod demo;
mod error;
mod exit;
mod expiry;
mod import;
mod import_backup;
mod input;
mod inspect;
mod keys;
mod logging;
mod manual;
mod output;
mod plan;
mod redact;
mod resolve;
mod secrets;
mod settings;
mod siblings;
mod start;
mod terminal;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::process::ExitCode;

use self::advice::Advice;
use self::args::{Command, Common, Format};
use self::error::CliError;
use self::output::Output;
use self::redact::redacted;
use crate::render::{self, columns, paint, words};
use crate::rt;

pub use args::Cli;
pub use exit::Exit;

/// Runs the command line of this process, and returns its exit code.
pub fn main() -> ExitCode {
    let cli = match args::parse(std::env::args_os()) {
        Ok(cli) => cli,
        Err(error) => return usage(&error).into(),
    };
    logging::init(&cli.command);
    let mut output = Output::standard(cli.common.output);
    output.advice = Advice::of(&cli.common);
    let ended = run(&cli.common, &cli.command, &mut output);
    let exit = match ended {
        Ok(exit) => exit,
        Err(trouble) => {
            output.error(&trouble);
            trouble.exit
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
        Command::Get(_) | Command::Keys(_) => "the output is incomplete; the cluster is unchanged",
        _ => "the output is incomplete; any change that the command made stays in effect",
    }
}

fn run(common: &Common, command: &Command, output: &mut Output) -> Result<Exit, CliError> {
    match command {
        Command::Start(args) => start::start(common, args, output),
        Command::Demo(args) => demo::demo(common, args, output),
        asking => rt::block_on(dispatch(common, asking, output)),
    }
}

/// The commands that ask a node, shared by the demo's prompt and the command line.
async fn dispatch(
    common: &Common,
    command: &Command,
    output: &mut Output,
) -> Result<Exit, CliError> {
    match command {
        Command::Get(args) => data::get(common, args, output).await,
        Command::Put(args) => data::put(common, args, output).await,
        Command::Delete(args) => data::delete(common, args, output).await,
        Command::Keys(args) => keys::keys(common, args, output).await,
        Command::Export(args) => keys::export(common, args, output).await,
        Command::Siblings(args) => siblings::siblings(common, args, output).await,
        Command::Explain(args) => siblings::explain(common, args, output).await,
        Command::Status(args) => cluster::status(common, args, output).await,
        Command::Members(_) => cluster::members(common, output).await,
        Command::Ring(args) => cluster::ring(common, args, output).await,
        Command::Doctor(args) => cluster::doctor(common, args, output).await,
        Command::Plan(args) => plan::plan(common, args, output).await,
        Command::Apply(args) => apply::apply(common, args, output).await,
        Command::Pause(_) => apply::pause(common, output).await,
        Command::Resume(args) => apply::resume(common, args, output).await,
        Command::Abort(_) => apply::abort(common, output).await,
        Command::ForceEpoch(args) => apply::force(common, args, output).await,
        Command::Bench(args) => bench::bench(common, args, output).await,
        Command::Secret(args) => secrets::secret(common, args, output),
        Command::Token(args) => secrets::tokens(common, args, output).await,
        Command::Backup(args) => backup::back_up(args, output),
        Command::Verify(args) => backup::verify(args, output),
        Command::Restore(args) => backup::restore(args, output),
        Command::Manual(args) => manual::manual(args, output),
        Command::Inspect(args) => inspect::inspect(args, output),
        Command::Import(args) => import::import(common, args, output).await,
        Command::Demo(_) | Command::Start(_) => Err(CliError::usage(
            "the demo cannot start another node",
            "run `ringdove start` in another terminal",
        )),
    }
}

/// Reports an invalid command line, or prints the help.
fn usage(error: &clap::Error) -> Exit {
    let json = |arg: &str| matches!(arg, "-ojson" | "json" | "--output=json" | "-o=json");
    let wants_json = std::env::args_os().any(|arg| json(&arg.to_string_lossy()))
        || std::env::var("RINGDOVE_OUTPUT").is_ok_and(|value| value == "json");
    if error.use_stderr() && wants_json {
        // The first paragraph is enough; the names of missing arguments have lines of their own.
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
