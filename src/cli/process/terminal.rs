//! The width of the terminal.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};

use super::environment::text_variable;

/// The width of the text when there is no terminal.
const WIDTH: usize = 100;

/// The width of the terminal in columns. Shells seldom export `COLUMNS`, so that variable is used
/// only when no standard stream is a terminal.
pub(crate) fn width() -> usize {
    let of = |stream: BorrowedFd<'_>| {
        let size = rustix::termios::tcgetwinsize(stream).ok();
        size.map(|size| usize::from(size.ws_col)).filter(|columns| *columns > 0)
    };
    let terminal = of(io::stdout().as_fd())
        .or_else(|| of(io::stderr().as_fd()))
        .or_else(|| of(io::stdin().as_fd()));
    let columns = || text_variable("COLUMNS").and_then(|columns| columns.parse().ok());
    terminal.or_else(columns).unwrap_or(WIDTH).clamp(40, 200)
}
