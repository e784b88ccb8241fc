//! The signals that a holder passes on to its command.

use std::fs::{self, File};
use std::io;

use async_signal::Signal as Caught;
use futures_lite::{StreamExt, future};
use rustix::process::{Signal, getpgrp};
use rustix::termios::tcgetpgrp;

const FORWARDED: [Caught; 6] =
    [Caught::Hup, Caught::Int, Caught::Quit, Caught::Term, Caught::Usr1, Caught::Usr2];

/// Catches the signals that are meant for a command, so that they do not end this process.
pub(crate) struct Signals(async_signal::Signals);

impl Signals {
    /// Listens from now on.
    pub(crate) fn listen() -> io::Result<Self> {
        // A signal that is ignored, as under `nohup`, must stay so: the command would not inherit
        // that from a process which catches it.
        let status = fs::read("/proc/self/status")?;
        let status = String::from_utf8_lossy(&status);
        let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
        let ignored = mask.and_then(|mask| u128::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0);
        let caught = FORWARDED.iter().filter(|signal| ignored & (1 << (**signal as i32 - 1)) == 0);
        async_signal::Signals::new(caught).map(Signals)
    }

    /// Also listens for the end of children.
    pub(super) fn with_children(mut self) -> io::Result<Self> {
        self.0.add_signals([Caught::Child])?;
        Ok(self)
    }

    /// Waits for the next signal.
    pub(crate) async fn next(&mut self) -> Signal {
        match self.0.next().await {
            Some(Ok(caught)) => Signal::from_named_raw(caught as i32).expect("a named signal"),
            // Deadlines hold without signals, so a broken signal pipe need not end the command.
            Some(Err(_)) | None => future::pending().await,
        }
    }
}

/// Whether a signal is one that the terminal sends to its foreground process group, and this
/// process is in that group. The command then has the signal already, and many programs take a
/// second Ctrl-C as the order to skip their cleanup.
pub(crate) fn came_from_terminal(signal: Signal) -> bool {
    [Signal::INT, Signal::QUIT].contains(&signal)
        && File::open("/dev/tty").is_ok_and(|terminal| tcgetpgrp(terminal) == Ok(getpgrp()))
}
