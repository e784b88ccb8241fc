//! Measures Ringdove and other stores in turns on this machine, and writes a table and a plot.
//!
//! `README.md` says how each store is run, and what the columns mean.

mod conditional;
mod load;
mod null_node;
mod options;
mod pauses;
mod ports;
mod process;
mod report;
mod rounds;
mod socket;
mod stores;
mod window;

use std::error::Error;
use std::fs::{OpenOptions, write};
use std::path::Path;
use std::process::ExitCode;

use clap::Parser;

use options::{Hidden, Options};

type Fallible<T> = Result<T, Box<dyn Error>>;

fn main() -> ExitCode {
    let mut options = Options::parse();
    let done = match options.hidden.take() {
        Some(Hidden::NullNode(node)) => node.run(),
        None => compare(&options),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        // As a shell reports a program that Ctrl-C has ended.
        Err(_) if process::is_interrupted() => ExitCode::from(130),
        Err(why) => {
            eprintln!("error: {why}");
            ExitCode::FAILURE
        }
    }
}

fn compare(options: &Options) -> Fallible<()> {
    let files = [&options.json, &options.svg];
    // Fail now, and not after minutes of measurements.
    files.into_iter().flatten().try_for_each(|file| check_writable(file))?;
    process::catch_signals()?;
    if options.pauses {
        print!("{}", rounds::run_with_pauses(options)?);
        return Ok(());
    }
    let rows = rounds::run(options)?;
    print!("{}", report::table(&rows));
    if let Some(file) = &options.json {
        write(file, report::json(&rows))?;
    }
    if let Some(file) = &options.svg {
        write(file, report::plot(&rows))?;
    }
    Ok(())
}

/// Checks that a file can be written, without truncating it.
fn check_writable(file: &Path) -> Fallible<()> {
    match OpenOptions::new().append(true).create(true).open(file) {
        Ok(_) => Ok(()),
        Err(error) => Err(format!("cannot write to {}: {error}", file.display()).into()),
    }
}
