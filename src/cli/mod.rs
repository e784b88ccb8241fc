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
mod changes;
mod cluster;
mod credentials;
mod data;
mod demo;
mod exit;
mod expiry;
mod import;
mod import_backup;
mod input;
mod inspect;
mod keys;
mod lines;
mod link;
mod logging;
mod manual;
mod plan;
mod redacted;
mod resolve;
mod screen;
mod secrets;
mod settings;
mod siblings;
mod start;
mod terminal;
#[cfg(test)]
mod tests;
mod trouble;

use std::borrow::Cow;
use std::process::ExitCode;

use self::advice::Advice;
use self::args::{Command, Common, Format};
use self::redacted::redacted;
use self::screen::Screen;
use self::trouble::Trouble;
use crate::rt;
use crate::show::{self, columns, paint, words};

pub use args::Cli;
pub use exit::Exit;

/// Runs the command line of this process, and returns its exit code.
pub fn main() -> ExitCode {
    let cli = match args::parse(std::env::args_os()) {
        Ok(cli) => cli,
        Err(error) => return usage(&error).into(),
    };
    logging::begin(&cli.command);
    let mut screen = Screen::standard(cli.common.output);
    screen.advice = Advice::of(&cli.common);
    let ended = run(&cli.common, &cli.command, &mut screen);
    let exit = match ended {
        Ok(exit) => exit,
        Err(trouble) => {
            screen.trouble(&trouble);
            trouble.exit
        }
    };
    screen.end(exit, without_output(&cli.command)).into()
}

/// The state that a command leaves when its output cannot be written.
fn without_output(command: &Command) -> &'static str {
    match command {
        Command::Export(_) => {
            "the export is incomplete, so do not rely on its file; the cluster is unchanged"
        }
        Command::Get(_) | Command::Keys(_) => "the output is incomplete; the cluster is unchanged",
        _ => "the output is incomplete; any change that the command made stays in effect",
    }
}

fn run(common: &Common, command: &Command, screen: &mut Screen) -> Result<Exit, Trouble> {
    match command {
        Command::Start(args) => start::start(common, args, screen),
        Command::Demo(args) => demo::demo(common, args, screen),
        asking => rt::block_on(ask(common, asking, screen)),
    }
}

/// The commands that ask a node, shared by the demo's prompt and the command line.
async fn ask(common: &Common, command: &Command, screen: &mut Screen) -> Result<Exit, Trouble> {
    match command {
        Command::Get(args) => data::get(common, args, screen).await,
        Command::Put(args) => data::put(common, args, screen).await,
        Command::Delete(args) => data::delete(common, args, screen).await,
        Command::Keys(args) => keys::keys(common, args, screen).await,
        Command::Export(args) => keys::export(common, args, screen).await,
        Command::Siblings(args) => siblings::siblings(common, args, screen).await,
        Command::Explain(args) => siblings::explain(common, args, screen).await,
        Command::Status(args) => cluster::status(common, args, screen).await,
        Command::Members(_) => cluster::members(common, screen).await,
        Command::Ring(args) => cluster::ring(common, args, screen).await,
        Command::Doctor(args) => cluster::doctor(common, args, screen).await,
        Command::Plan(args) => plan::plan(common, args, screen).await,
        Command::Apply(args) => apply::apply(common, args, screen).await,
        Command::Pause(_) => apply::pause(common, screen).await,
        Command::Resume(args) => apply::resume(common, args, screen).await,
        Command::Abort(_) => apply::abort(common, screen).await,
        Command::ForceEpoch(args) => apply::force(common, args, screen).await,
        Command::Bench(args) => bench::bench(common, args, screen).await,
        Command::Secret(args) => secrets::secret(common, args, screen),
        Command::Token(args) => secrets::tokens(common, args, screen).await,
        Command::Backup(args) => backup::back_up(args, screen),
        Command::Verify(args) => backup::verify(args, screen),
        Command::Restore(args) => backup::restore(args, screen),
        Command::Manual(args) => manual::manual(args, screen),
        Command::Inspect(args) => inspect::inspect(args, screen),
        Command::Import(args) => import::import(common, args, screen).await,
        Command::Demo(_) | Command::Start(_) => Err(Trouble::usage(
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
        Screen::standard(Format::Json)
            .trouble(&Trouble::usage(what.trim_start_matches("error: "), next));
    } else if let Cow::Owned(text) = redacted(&error.render().to_string()) {
        Screen::standard(Format::Table).say(&text);
    } else if let Err(error) = error.print() {
        log::debug!("the help could not be printed: {error}");
    }
    if error.use_stderr() { Exit::Usage } else { Exit::Ok }
}
