//! `watch`: prints the states of one key, or the keys that change under a prefix.
//!
//! The client's streams send an `Action::Watch` for a key, and ask for pages of the feed for a
//! prefix.
//!
//! Invariant: each event is flushed before the next one is awaited. The command catches no signal,
//! so that Ctrl-C also ends it while its reader is stuck.

mod cursor_file;
mod feed;
mod key;
mod progress;

use crate::cli::args::{Common, WatchArgs};
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;

/// Watches a key or a prefix.
pub(crate) async fn watch(
    common: &Common,
    args: &WatchArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    match (&args.key, &args.prefix) {
        (Some(key), _) => key::watch_key(common, args, key, output).await,
        (None, Some(prefix)) => feed::watch_prefix(common, args, prefix, output).await,
        (None, None) => unreachable!("the parser requires a key or a prefix"),
    }
}
