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
use nix::unistd::{self, getpgid, getpgrp};
use ringdove_io::rt;
use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process, setsid};

use super::channel::{Ending, Order, Report, receive_descriptor};
use super::clock::now;
use super::launcher;
use super::processes::{Descendants, THIS_PROGRAM, reap};
use super::schedule::{KILL_INTERVAL, Schedule, Step};
use super::signals::Signals;
use crate::cli::exit::Exit;
use crate::cli::process::termination::STOP_SIGNALS;

/// The first argument of a watchdog. It passes the others on to the launcher.
pub(super) const ROLE: &str = "--internal-lease-watchdog";

/// The longest sleep. Timers stand still while the machine is suspended, and the lease does not.
const SLEEP_MAX: Duration = Duration::from_millis(100);
/// A Ctrl-C that is seen this soon after the command's end is the one that the command has handled.
const SAME_INTERRUPT: Duration = Duration::from_millis(500);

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

/// The end of a command that was not stopped.
struct Exited {
    ending: Ending,
    at: Duration,
}

struct Supervision {
    /// The command's own process, until it is reaped and its number may be reused.
    command: Option<Pid>,
    exited: Option<Exited>,
    /// Whether a stop signal was passed on to the command, and so has missed its descendants.
    has_forwarded_stop: bool,
    /// The holder's process group.
    group: unistd::Pid,
    linger: Duration,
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
        let first = [Order::receive(channel)?, Order::receive(channel)?, Order::receive(channel)?];
        let [Order::Deadline(deadline), Order::Linger(linger), Order::Start { grace }] = first
        else {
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
        let group = getpgrp();
        // From here on, Ctrl-Z and signals to the holder's process group miss the watchdog.
        setsid().expect("the holder's child leads no process group");
        let command = Some(Pid::from_child(&command));
        Ok(Some(Supervision {
            command,
            exited: None,
            has_forwarded_stop: false,
            group,
            linger,
            descendants,
            schedule,
            signals,
            orders,
        }))
    }

    async fn run(mut self) -> Report {
        // These may have reached the process group before the command was in it.
        for signal in self.signals.arrived().await {
            self.forward(signal);
        }
        let mut stopped = 0;
        loop {
            if !reap(|child, ending| self.on_ended(child, ending)) {
                let exited = self.exited.map(|it| Report::Exited { ending: it.ending, stopped });
                return exited.unwrap_or(Report::Stopped);
            }
            // Descendants may still be writing the command's output, but must not hold the lease
            // for ever.
            if self.exited.as_ref().is_some_and(|exited| now() >= exited.at + self.linger) {
                self.schedule.end();
            }
            match self.schedule.step(now()) {
                Step::Wait(time) => self.wait(time.min(SLEEP_MAX)).await,
                Step::Terminate => {
                    stopped = self.descendants.signal(Signal::TERM);
                    // A suspended process handles SIGTERM only when it runs again.
                    self.descendants.signal(Signal::CONT);
                }
                Step::Kill => {
                    stopped = stopped.max(self.descendants.signal(Signal::KILL));
                    self.wait(KILL_INTERVAL).await;
                }
                Step::GiveUp => return Report::Survived(self.descendants.signal(Signal::KILL)),
            }
        }
    }

    fn on_ended(&mut self, child: Pid, ending: Ending) {
        if self.command.take_if(|command| *command == child).is_some() {
            let at = now();
            self.exited = self.schedule.allows_running(at).then_some(Exited { ending, at });
            if self.exited.is_none() || self.has_forwarded_stop && ending.by_signal {
                self.schedule.end();
            }
        } else if ending == Ending::INTERRUPTED {
            self.on_interrupt();
        }
    }

    /// Lets Ctrl-C end the wait for the descendants, and the script that runs `lease run`.
    fn on_interrupt(&mut self) {
        if let Some(exited) = self.exited.as_mut().filter(|it| now() >= it.at + SAME_INTERRUPT) {
            exited.ending = Ending::INTERRUPTED;
            self.schedule.end();
        }
    }

    fn on_shared(&mut self, signal: Signal) {
        let group_of = |command: Pid| getpgid(Some(unistd::Pid::from_raw(command.as_raw_pid())));
        if self.command.is_some_and(|command| group_of(command) != Ok(self.group)) {
            self.forward(signal);
        } else if signal == Signal::INT {
            self.on_interrupt();
        }
    }

    fn forward(&mut self, signal: Signal) {
        let is_stop = STOP_SIGNALS.contains(&signal.as_raw());
        if let Some(command) = self.command {
            self.has_forwarded_stop |= is_stop;
            // This fails only for a command that has become another user.
            let _ = kill_process(command, signal);
        } else if is_stop {
            self.schedule.end();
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
            Some(Ok(Order::Forward(signal))) => self.forward(signal),
            Some(Ok(Order::Shared(signal))) => self.on_shared(signal),
            Some(Ok(Order::Kill)) => self.schedule.kill(now()),
            Some(Ok(Order::Linger(_) | Order::Start { .. })) | None => {}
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
