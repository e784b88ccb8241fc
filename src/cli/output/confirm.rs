//! Asks the user before a command changes many keys, or erases something for good.

use std::io::{self, BufRead, IsTerminal};

use super::Output;
use crate::cli::args::Format;
use crate::cli::error::CliError;
use crate::cli::exit::Exit;

/// Asks the user to confirm a `deed`, such as "delete 3 keys". `state` is what a refusal leaves. Without
/// a terminal to ask on, it fails and advises `--yes`.
pub(in crate::cli) fn confirm(
    deed: &str,
    state: &str,
    output: &mut Output,
) -> Result<(), CliError> {
    let refused = |what: String, next: &str| Err(CliError::new(Exit::Usage, what, state, next));
    if !can_ask(output) {
        return refused(format!("this would {deed}"), "to do that, add --yes");
    }
    output.say(&format!("This will {deed}. Type yes to continue: "));
    let mut answer = String::new();
    let read = io::stdin().lock().read_line(&mut answer);
    if read.is_ok() && answer.trim().eq_ignore_ascii_case("yes") {
        return Ok(());
    }
    refused("the answer was not yes".to_owned(), "run the command again to do it")
}

fn can_ask(output: &Output) -> bool {
    output.reads_stdin && output.format == Format::Table && io::stdin().is_terminal()
}
