//! Runs a command that must not outlive a deadline, for `lease run`.
//!
//! Four processes take part:
//!
//! | process | job |
//! |---|---|
//! | the holder, which is `lease run` | renews the lease, and tells the watchdog each deadline |
//! | the watchdog, its child | stops the command and all its descendants in time |
//! | the command, the watchdog's child | begins as the launcher, which becomes the user's program |
//! | the witness, the holder's child | shows which signals have reached the whole process group |
//!
//! The watchdog is a process of its own, so that the deadline also holds when the holder is killed
//! or suspended. The command stays in the holder's process group, so terminals and job control
//! treat it like any other command. The watchdog leaves that group.
//!
//! Invariant: the holder learns of the command's end only when none of its descendants is left, or
//! together with the number of those that could not be killed. Not here: leases.

mod channel;
mod clock;
mod launcher;
mod processes;
mod schedule;
mod signals;
mod watchdog;
mod witness;

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command};
use std::time::Duration;

use ringdove_io::rt;
use rustix::process::Signal;

use self::channel::Order;
use self::processes::Descendants;
use self::schedule::{KILL_INTERVAL, KILL_TIMEOUT};
use self::witness::Witness;
use super::args::Format;
use super::exit::Exit;

pub(crate) use channel::{Ending, Report};
pub(crate) use clock::{Deadlines, Moment, now};
pub(crate) use signals::Signals;

/// How long a signal waits before it is passed on. `timeout` and service managers signal the holder
/// first, and the other processes a moment later.
const FORWARD_DELAY: Duration = Duration::from_millis(50);

/// Runs this process as a watchdog, a launcher or a witness, if it was started as one. These are no
/// commands for users, so clap does not know them.
pub(crate) fn run_if_internal() -> Option<Exit> {
    let mut arguments = std::env::args_os().skip(1);
    let role = arguments.next()?;
    if role == watchdog::ROLE {
        Some(watchdog::main(arguments.collect()))
    } else if role == launcher::ROLE {
        Some(launcher::main(arguments.collect()))
    } else if role == witness::ROLE {
        Some(witness::main())
    } else {
        None
    }
}

/// A command, and the terms under which it runs.
pub(crate) struct Job<'a> {
    /// The program and its arguments.
    pub command: &'a [OsString],
    /// Additional environment variables.
    pub variables: &'a [(&'a str, &'a OsStr)],
    /// When the command is killed, on the clock of [`now`].
    pub deadline: Duration,
    /// The time between SIGTERM and SIGKILL.
    pub grace: Duration,
    /// How long descendants may outlive the command before they get SIGTERM.
    pub linger: Duration,
    /// The format of the error if the program cannot be started.
    pub format: Format,
}

/// The holder's end of the channel to a watchdog.
pub(crate) struct Orders(UnixStream);

/// A running watchdog.
pub(crate) struct Watchdog {
    process: Child,
    reports: UnixStream,
    descendants: Descendants,
}

/// Starts a watchdog, which starts the command.
pub(crate) fn start(job: &Job<'_>) -> io::Result<(Watchdog, Orders)> {
    let descendants = Descendants::adopt()?;
    let (near, far) = UnixStream::pair()?;
    // The channel takes the place of the watchdog's standard input, which is sent through it.
    channel::send_descriptor(&near, io::stdin().as_fd())?;
    Order::Deadline(job.deadline).send(&near)?;
    Order::Linger(job.linger).send(&near)?;
    Order::Start { grace: job.grace }.send(&near)?;
    let orders = Orders(near.try_clone()?);
    let process = Command::new(processes::THIS_PROGRAM)
        .arg0("ringdove")
        .args([watchdog::ROLE, launcher::format_argument(job.format)])
        .args(job.command)
        .envs(job.variables.iter().copied())
        .stdin(OwnedFd::from(far))
        .spawn()?;
    Ok((Watchdog { process, reports: near, descendants }, orders))
}

impl Orders {
    /// Lets the command run until a later deadline, on the clock of [`now`].
    pub(crate) fn extend(&self, deadline: Duration) {
        self.send(Order::Deadline(deadline));
    }

    /// Passes on the signals that this process gets, so that each reaches the command once. It
    /// never returns.
    pub(crate) async fn forward(&self, mut signals: Signals) -> Report {
        let start_witness = || {
            let failed = |error: &_| log::warn!("a signal may reach the command twice: {error}");
            Witness::start().inspect_err(failed).ok()
        };
        let mut witness = start_witness();
        loop {
            let mut caught = vec![signals.next().await];
            rt::sleep(FORWARD_DELAY).await;
            caught.extend(signals.arrived().await);
            caught.dedup();
            // A pending signal cannot be cleared from outside, so each witness is asked only once.
            let asked = std::mem::replace(&mut witness, start_witness());
            for signal in caught {
                let is_shared = asked.as_ref().is_some_and(|it| it.has_received(signal));
                self.send(if is_shared { Order::Shared(signal) } else { Order::Forward(signal) });
            }
        }
    }

    /// Kills the command and its descendants at once.
    pub(crate) fn kill(&self) {
        self.send(Order::Kill);
    }

    fn send(&self, order: Order) {
        // A watchdog that has ended needs no orders, and `Watchdog::report` tells how it ended.
        if let Err(error) = order.send(&self.0) {
            log::debug!("the watchdog did not get {order:?}: {error}");
        }
    }
}

impl Watchdog {
    /// Waits until the command and its descendants have ended.
    pub(crate) async fn report(mut self) -> Report {
        rt::blocking(move || {
            let report = Report::receive(&self.reports);
            if let Err(error) = self.process.wait() {
                log::debug!("the watchdog could not be awaited: {error}");
            }
            report.unwrap_or_else(|_| self.kill_orphans())
        })
        .await
    }

    /// Kills the processes that this one has adopted from a watchdog that died.
    fn kill_orphans(&self) -> Report {
        let began = now();
        loop {
            processes::reap(|_, _| ());
            match self.descendants.signal(Signal::KILL) {
                0 => return Report::Abandoned,
                left if now() >= began + KILL_TIMEOUT => return Report::Survived(left),
                _ => std::thread::sleep(KILL_INTERVAL),
            }
        }
    }
}
