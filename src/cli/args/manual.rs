//! The arguments of `manual`, which writes man pages and shell completions for packages.

use std::path::PathBuf;

use clap::Args;

const MANUAL_EXAMPLES: &str = "\
Examples:
  ringdove manual out
  install -D out/completions/ringdove.bash /usr/share/bash-completion/completions/ringdove
  man -l out/man/ringdove.1

Writes a man page for each command, and completions for bash, zsh, fish, elvish and PowerShell.
Files of the same names are replaced.";

/// The arguments of `manual`.
#[derive(Debug, Clone, Args)]
#[command(after_help = MANUAL_EXAMPLES)]
pub(crate) struct ManualArgs {
    /// Directory for the files; created if missing
    #[arg(value_name = "DIR")]
    pub dir: PathBuf,
}
