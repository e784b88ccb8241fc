//! `watch`: prints the states of one key, or the keys that change under a prefix.
//!
//! The client's streams send an `Action::Watch` for a key, and ask for pages of the feed for a
//! prefix.
//!
//! Invariant: each event is flushed before the next one is awaited. No signal waits for the event
//! loop, so Ctrl-C also ends it while its reader is stuck.

mod cursor_file;
mod feed;
mod key;
mod progress;

use std::io::{self, IsTerminal};
use std::os::fd::AsFd;

use futures_lite::future;
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use ringdove_io::rt;

use crate::cli::args::{Common, WatchArgs};
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;

/// [`watch`] on standard output. It also ends when the reader has gone, even if no key changes.
pub(crate) async fn watch_while_read(
    common: &Common,
    args: &WatchArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let unread = async {
        if io::stdout().is_terminal() || !rt::blocking(wait_until_unread).await {
            future::pending::<()>().await;
        }
        Ok(Exit::Ok)
    };
    future::or(watch(common, args, output), unread).await
}

/// Blocks until standard output has no reader. Returns `false` if the system cannot tell.
fn wait_until_unread() -> bool {
    let stdout = io::stdout();
    // Errors and hangups are reported without being asked for.
    let mut polled = [PollFd::new(stdout.as_fd(), PollFlags::empty())];
    while poll(&mut polled, PollTimeout::NONE) == Err(Errno::EINTR) {}
    polled[0].revents().is_some_and(|it| it.intersects(PollFlags::POLLERR | PollFlags::POLLHUP))
}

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
