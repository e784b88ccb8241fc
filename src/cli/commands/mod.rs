//! The commands: one file or folder for each command, or for a family of commands.
//!
//! Invariant: no command uses another, except that the demo runs them all through `dispatch`. Code
//! that several commands need is in the modules beside this folder.

mod apply;
mod backup;
pub(super) mod backup_errors;
mod bench;
mod bucket;
mod bucket_copy;
#[cfg(feature = "http")]
mod console;
#[cfg(feature = "http")]
pub(super) mod console_port;
mod copy_rate;
mod databases;
mod delete;
mod demo;
mod doctor;
mod explain;
mod export;
mod get;
mod history;
mod import;
mod inspect;
mod keys;
mod lease;
mod manual;
mod members;
mod plan;
mod put;
mod revert;
mod ring;
mod secret;
mod siblings;
mod start;
mod status;
mod top;
mod transact;
mod ttl;
mod typed;
mod watch;

use ringdove_io::rt;

use super::args::{Command, Common, LeaseArgs, LeaseCommand};
use super::connection::fallback;
use super::error::CliError;
use super::exit::Exit;
use super::output::Output;

/// Runs a command.
pub(super) fn run(
    common: &Common,
    command: &Command,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let ended = match command {
        Command::Start(args) => start::start(common, args, output),
        Command::Demo(args) => demo::demo(common, args, output),
        #[cfg(feature = "http")]
        Command::Console(args) => rt::block_on(console::console(common, args, output)),
        Command::Lease(args) => rt::block_on(lease::lease(common, args, output)),
        Command::Watch(args) => rt::block_on(watch::watch_while_read(common, args, output)),
        asking => rt::block_on(dispatch(common, asking, output)),
    };
    // After a failure the client may have moved on, but the error is that of the default node.
    if let Some(note) = fallback::failover_note().filter(|_| ended.is_ok()) {
        output.note(&note);
    }
    if ended == Ok(Exit::Ok) {
        ttl::note_long_ttl(command, output);
    }
    ended
}

/// Runs any command that ends by itself. The demo's prompt calls this, too.
async fn dispatch(
    common: &Common,
    command: &Command,
    output: &mut Output,
) -> Result<Exit, CliError> {
    match command {
        Command::Get(args) => get::get(common, args, output).await,
        Command::Put(args) => put::put(common, args, output).await,
        Command::Delete(args) => delete::delete(common, args, output).await,
        Command::Expire(args) => ttl::expire(common, args, output).await,
        Command::Persist(args) => ttl::persist(common, args, output).await,
        // It would take over the signals and the child processes of the demo.
        Command::Lease(LeaseArgs { command: LeaseCommand::Run(_) }) => Err(CliError::usage(
            "the demo cannot run other programs",
            "try `lease acquire NAME` here, or `lease run` with a node of `ringdove start`",
        )),
        Command::Lease(args) => lease::lease(common, args, output).await,
        Command::Watch(args) if args.duration.is_none() => Err(CliError::usage(
            "a watch without an end would block the demo's prompt",
            "add --for, such as --for 2s",
        )),
        Command::Watch(args) => watch::watch(common, args, output).await,
        Command::Counter(args) => typed::counter(common, args, output).await,
        Command::Map(args) => typed::map(common, args, output).await,
        Command::Set(args) => typed::set(common, args, output).await,
        Command::Sorted(args) => typed::sorted(common, args, output).await,
        Command::Keys(args) => keys::keys(common, args, output).await,
        Command::Export(args) => export::export(common, args, output).await,
        Command::Siblings(args) => siblings::siblings(common, args, output).await,
        Command::Explain(args) => explain::explain(common, args, output).await,
        Command::Transact(args) => transact::transact(common, args, output).await,
        Command::History(args) => history::history(common, args, output).await,
        Command::Revert(args) => revert::revert(common, args, output).await,
        Command::Bucket(args) => bucket::bucket(common, args, output).await,
        Command::Status(args) => status::status(common, args, output).await,
        Command::Members(_) => members::members(common, output).await,
        Command::Ring(args) => ring::ring(common, args, output).await,
        Command::Doctor(args) => doctor::doctor(common, args, output).await,
        Command::Top(args) => top::top(common, args, output).await,
        Command::Plan(args) => plan::plan(common, args, output).await,
        Command::Apply(args) => apply::apply(common, args, output).await,
        Command::Pause(_) => apply::pause(common, output).await,
        Command::CopyRate(args) => copy_rate::copy_rate(common, args, output).await,
        Command::Resume(args) => apply::resume(common, args, output).await,
        Command::Abort(_) => apply::abort(common, output).await,
        Command::ForceEpoch(args) => apply::force(common, args, output).await,
        Command::Bench(args) => bench::bench(common, args, output).await,
        Command::Secret(args) => secret::secret(common, args, output),
        Command::Token(args) => secret::tokens(common, args, output).await,
        Command::Backup(args) => backup::back_up(args, output),
        Command::Verify(args) => backup::verify(args, output),
        Command::Restore(args) => backup::restore(args, output),
        Command::Manual(args) => manual::manual(args, output),
        Command::Inspect(args) => inspect::inspect(args, output),
        Command::Import(args) => import::import(common, args, output).await,
        #[cfg(feature = "http")]
        Command::Console(_) => Err(CliError::usage(
            "this demo has no console",
            "run `ringdove demo --web` in another terminal",
        )),
        Command::Demo(_) | Command::Start(_) => Err(CliError::usage(
            "the demo cannot start another node",
            "run `ringdove start` in another terminal",
        )),
    }
}
