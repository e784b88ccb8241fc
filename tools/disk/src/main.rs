//! Tests the storage engine on real files, with injected faults.
//!
//! `README.md` lists the faults.

mod faults;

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
    /// The process that is killed
    #[command(hide = true)]
    Victim(faults::Victim),
}

fn main() -> ExitCode {
    let done = match Arguments::parse().command {
        Command::Faults(faults) => faults.run(),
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
