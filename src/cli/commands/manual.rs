//! `manual`: writes man pages and shell completions from the table of commands.

use std::io;
use std::path::Path;

use clap::CommandFactory;
use clap_complete::Shell;

use crate::cli::args::{Cli, ManualArgs};
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;

const SHELLS: [Shell; 5] = [Shell::Bash, Shell::Zsh, Shell::Fish, Shell::Elvish, Shell::PowerShell];

/// Writes the man pages and completions, and prints where they are.
pub(crate) fn manual(args: &ManualArgs, output: &mut Output) -> Result<Exit, CliError> {
    write(&args.dir).map_err(|error| {
        CliError::new(
            Exit::Error,
            format!("cannot write to {}: {error}", args.dir.display()),
            "some files may be missing",
            "name a directory in which you may write",
        )
    })?;
    let dir = args.dir.display();
    output.say(&format!("man pages are in {dir}/man, completions in {dir}/completions\n"));
    Ok(Exit::Ok)
}

fn write(dir: &Path) -> io::Result<()> {
    let (man, completions) = (dir.join("man"), dir.join("completions"));
    std::fs::create_dir_all(&man)?;
    std::fs::create_dir_all(&completions)?;
    clap_mangen::generate_to(Cli::command(), man)?;
    for shell in SHELLS {
        clap_complete::generate_to(shell, &mut Cli::command(), "ringdove", &completions)?;
    }
    Ok(())
}
