//! Tests the storage engine on real files: with injected faults, in a soak test, and against other
//! engines.
//!
//! `README.md` explains each command.

mod compare;
mod faults;
mod files;
mod soak;
mod table;
mod units;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

/// Shows on real files that Ringdove's storage engine can be trusted
#[derive(Debug, Parser)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Break the storage engine's calls and files, and check every promise after each fault
    Faults(faults::Faults),
    /// Replace a node's data several times over, kill it at random moments, and check every read
    Soak(soak::Soak),
    /// Compare load time, open time, memory and amplification with redb and fjall
    Compare(compare::Compare),
    /// One step of one engine
    #[command(hide = true)]
    Turn(compare::Turn),
    /// The process that is killed
    #[command(hide = true)]
    Victim(faults::Victim),
}

fn main() -> ExitCode {
    let done = match Arguments::parse().command {
        Command::Faults(faults) => faults.run(),
        Command::Soak(soak) => soak.run(),
        Command::Compare(compare) => compare.run(),
        Command::Turn(turn) => turn.run(),
        Command::Victim(victim) => victim.run().map(|()| true),
    };
    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(why) => {
            eprintln!("error: {why}");
            ExitCode::FAILURE
        }
    }
}
