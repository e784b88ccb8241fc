//! The watchdog process: starts the command, and stops it with all its descendants at the deadline,
//! or when the holder has gone.
//!
//! Invariant: once the command runs, the watchdog waits for nothing but its own clock. It prints
//! nothing, because a full pipe would hold it up.

use std::ffi::OsString;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Duration;

use async_channel::Receiver;
use futures_lite::future;
use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process, setsid};

use super::channel::{Order, Report, receive_descriptor};
use super::clock::now;
use super::launcher;
use super::processes::{Descendants, THIS_PROGRAM, reap};
use super::schedule::{KILL_INTERVAL, Schedule, Step};
use super::signals::Signals;
use crate::cli::exit::Exit;
use crate::rt;

/// The first argument of a watchdog. It passes the others on to the launcher.
pub(super) const ROLE: &str = "--internal-lease-watchdog";

/// The longest sleep. Timers stand still while the machine is suspended, and the lease does not.
const SLEEP_MAX: Duration = Duration::from_millis(100);

/// Supervises one command. Standard input is the channel to the holder.
pub(super) fn main(arguments: Vec<OsString>) -> Exit {
    let Ok(channel) = io::stdin().as_fd().try_clone_to_owned().map(UnixStream::from) else {
        return Exit::Error;
    };
    let report = match Supervision::start(&channel, &arguments) {
        Ok(Some(supervision)) => rt::block_on(supervision.run()),
        Ok(None) => Report::TooLate,
        Err(error) => Report::Failed(error.raw_os_error().unwrap_or(Errno::IO.raw_os_error())),
    };
    report.send(&channel).map_or(Exit::Error, |()| Exit::Ok)
}

struct Supervision {
    /// The command's own process, until it is reaped and its number may be reused.
    command: Option<Pid>,
    descendants: Descendants,
    schedule: Schedule,
    signals: Signals,
    /// The holder's orders, until it has gone.
    orders: Option<Receiver<Order>>,
}

impl Supervision {
    /// Starts the command, unless it would have to be stopped at once.
    fn start(channel: &UnixStream, arguments: &[OsString]) -> io::Result<Option<Self>> {
        // A service manager signals all processes of a service, and this one must outlast the rest.
        let signals = Signals::listen()?.with_children()?;
        let descendants = Descendants::adopt()?;
        let stdin = receive_descriptor(channel)?;
        let first = (Order::receive(channel)?, Order::receive(channel)?);
        let (Order::Deadline(deadline), Order::Start { grace }) = first else {
            return Err(io::ErrorKind::InvalidData.into());
        };
        let orders = Some(read_orders(channel.try_clone()?)?);
        let schedule = Schedule::new(deadline, grace);
        if !schedule.allows_running(now()) {
            return Ok(None);
        }
        let command = Command::new(THIS_PROGRAM)
            .arg0("ringdove")
            .args([launcher::ROLE, &std::process::id().to_string()])
            .args(arguments)
            .stdin(stdin)
            .spawn()?;
        // From here on, Ctrl-Z and signals to the holder's process group miss the watchdog.
        setsid().expect("the holder's child leads no process group");
        let command = Some(Pid::from_child(&command));
        Ok(Some(Supervision { command, descendants, schedule, signals, orders }))
    }

    async fn run(mut self) -> Report {
        let mut report = Report::Stopped;
        loop {
            let has_children = reap(|child, code| {
                if self.command.take_if(|command| *command == child).is_some() {
                    if self.schedule.allows_running(now()) {
                        report = Report::Exited(code);
                    }
                    // What the command leaves running would outlive the lease.
                    self.schedule.end();
                }
            });
            if !has_children {
                return report;
            }
            match self.schedule.step(now()) {
                Step::Wait(time) => self.wait(time.min(SLEEP_MAX)).await,
                Step::Terminate => {
                    self.descendants.signal(Signal::TERM);
                    // A suspended process handles SIGTERM only when it runs again.
                    self.descendants.signal(Signal::CONT);
                }
                Step::Kill => {
                    self.descendants.signal(Signal::KILL);
                    self.wait(KILL_INTERVAL).await;
                }
                Step::GiveUp => return Report::Survived(self.descendants.signal(Signal::KILL)),
            }
        }
    }

    /// Waits for an order and carries it out. A signal, such as SIGCHLD, only ends the wait.
    async fn wait(&mut self, at_most: Duration) {
        let order = async {
            match &self.orders {
                Some(orders) => Some(orders.recv().await),
                None => future::pending().await,
            }
        };
        let signal = async {
            self.signals.next().await;
            None
        };
        match rt::timeout(at_most, future::or(order, signal)).await.ok().flatten() {
            Some(Ok(Order::Deadline(deadline))) => self.schedule.set_deadline(deadline),
            Some(Ok(Order::Forward(signal))) => {
                if let Some(command) = self.command {
                    // This fails only for a command that has become another user.
                    let _ = kill_process(command, signal);
                }
            }
            Some(Ok(Order::Kill)) => self.schedule.kill(now()),
            Some(Ok(Order::Start { .. })) | None => {}
            Some(Err(_)) => {
                self.orders = None;
                self.schedule.end();
            }
        }
    }
}

/// Reads orders on a thread. The result is closed when the holder has gone.
fn read_orders(channel: UnixStream) -> io::Result<Receiver<Order>> {
    let (sender, orders) = async_channel::bounded(16);
    std::thread::Builder::new().spawn(move || {
        while Order::receive(&channel).is_ok_and(|order| sender.send_blocking(order).is_ok()) {}
    })?;
    Ok(orders)
}
