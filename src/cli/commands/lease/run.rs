//! `lease run`: holds a lease while a command runs.
//!
//! The client's guard renews the lease. This process passes each new end of its validity on to the
//! watchdog, which stops the command by itself if no later one comes.
//!
//! Invariant: the lease is released only when none of the command's processes is left. Not here:
//! starting and stopping processes (`supervisor`).

use std::ffi::OsStr;
use std::io;
use std::time::Duration;

use futures_lite::future;
use ringdove_client::{Acquisition, LeaseGuard, LeaseLoss, RequestError};
use ringdove_io::rt;
use ringdove_protocol::key::Key;

use super::requests::{acquisition, acquisition_error, held_error, lease_key};
use crate::cli::args::{Common, RunArgs};
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::process::termination;
use crate::cli::render::key_command;
use crate::cli::supervisor::{self, Deadlines, Ending, Job, Moment, Orders, Report, Signals};
use crate::cli::words::count;

/// The variable in which the command finds the fencing number.
const FENCE_VARIABLE: &str = "RINGDOVE_FENCE";
/// The default grace period is the TTL divided by this.
const GRACE_DIVISOR: u32 = 5;
/// How long descendants may outlive the command, unless `--grace` is given.
const LINGER: Duration = Duration::from_secs(5);
/// The guard does not announce its renewals, so it is asked this many times in each TTL.
const POLLS_PER_TTL: u32 = 50;

type Guard = LeaseGuard<RequestError>;

/// Acquires the lease, runs the command, and releases the lease.
pub(super) async fn run(
    common: &Common,
    args: &RunArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let key = lease_key(&args.acquire.lease)?;
    let ttl = args.acquire.ttl.ttl;
    let grace = args.grace.unwrap_or(ttl / GRACE_DIVISOR);
    if grace > ttl / 2 {
        return Err(CliError::usage(
            "--grace is more than half of the TTL, which leaves no time to renew the lease",
            "use a shorter --grace, or a longer --ttl",
        ));
    }
    let (client, request) =
        acquisition(&key, common, &args.acquire, output).await.map_err(not_run)?;
    // The command may run for longer than its endpoints are members.
    client.follow_members().await;
    let deadlines = Deadlines::new(ttl, Moment::now());
    let guard = match request.hold().await {
        Ok(Acquisition::Acquired(guard)) => guard,
        Ok(Acquisition::Held(lease)) => return Err(not_run(held_error(&key, &lease))),
        Err(error) => return Err(not_run(acquisition_error(&key, error))),
    };
    let report = Holding { guard: &guard, deadlines, ttl, grace }.supervise(common, args).await;
    conclude(&key, guard, report, output).await
}

fn not_run(mut failure: CliError) -> CliError {
    failure.state = format!("the command did not run; {}", failure.state);
    failure
}

/// A lease that is held for a command.
struct Holding<'a> {
    guard: &'a Guard,
    deadlines: Deadlines,
    ttl: Duration,
    grace: Duration,
}

impl Holding<'_> {
    /// Runs the command until it and its descendants have ended.
    async fn supervise(mut self, common: &Common, args: &RunArgs) -> io::Result<Report> {
        let signals = Signals::listen()?;
        let Some(deadline) = self.first_deadline().await else { return Ok(Report::TooLate) };
        let fence = self.guard.fence().to_string();
        let (watchdog, orders) = supervisor::start(&Job {
            command: &args.command,
            variables: &[(FENCE_VARIABLE, OsStr::new(&fence))],
            deadline,
            grace: self.grace,
            linger: args.grace.unwrap_or(LINGER),
            format: common.output,
        })?;
        let guard = self.guard;
        let kill_on_loss = async {
            guard.lost().await;
            // Another holder may be at work already, so there is no time for a grace period.
            orders.kill();
            future::pending().await
        };
        let give_orders = future::or(self.extend(&orders), orders.forward(signals));
        Ok(future::or(watchdog.report(), future::or(kill_on_loss, give_orders)).await)
    }

    fn new_deadline(&mut self) -> Option<Duration> {
        self.deadlines.next(self.guard.valid_until(), Moment::now())
    }

    /// The first deadline that leaves time for a renewal before SIGTERM is due. After a slow
    /// acquisition that is the deadline of a renewal. `None` if none comes within a TTL.
    async fn first_deadline(&mut self) -> Option<Duration> {
        for _ in 0..POLLS_PER_TTL {
            let earliest = supervisor::now() + self.grace + self.ttl / 4;
            if !self.guard.is_valid() {
                break;
            }
            if let Some(deadline) = self.new_deadline().filter(|deadline| *deadline > earliest) {
                return Some(deadline);
            }
            rt::sleep(self.ttl / POLLS_PER_TTL).await;
        }
        None
    }

    /// Tells the watchdog of each renewal. It never returns.
    async fn extend(&mut self, orders: &Orders) -> Report {
        loop {
            rt::sleep(self.ttl / POLLS_PER_TTL).await;
            if let Some(deadline) = self.new_deadline() {
                orders.extend(deadline);
            }
        }
    }
}

/// Releases the lease if that is safe, and turns the command's end into this command's outcome.
async fn conclude(
    key: &Key,
    guard: Guard,
    report: io::Result<Report>,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let loss = future::poll_once(guard.lost()).await;
    let not_started = |error: &io::Error| {
        CliError::io("the command cannot be supervised", error, "the command did not run")
    };
    let mut failure = match report {
        Ok(Report::Exited { ending, stopped }) => {
            if stopped > 0 {
                output.note(&format!(
                    "stopped {} that the command had left running; to let such work finish, end \
                     the command with `wait`, or use a longer --grace",
                    count(stopped, "process", "processes")
                ));
            }
            match guard.release().await {
                Ok(true) => {}
                Ok(false) => output.note(&format!(
                    "the lease {key} was not held any more when it was to be released"
                )),
                Err(error) => output.note(&format!(
                    "the lease {key} could not be released, so it ends with its TTL: {}",
                    error.problem()
                )),
            }
            if ending == Ending::INTERRUPTED {
                termination::end_by_interrupt();
            }
            return Ok(Exit::Command(ending.code));
        }
        Ok(Report::Survived(left)) => {
            // Dropping the guard would release the lease.
            std::mem::forget(guard);
            return Err(CliError::new(
                Exit::Error,
                format!(
                    "{} of the command could not be killed",
                    count(left, "process", "processes")
                ),
                format!("the lease {key} is not released, and ends with its TTL"),
                "end these processes now; they may belong to another user, or wait for a disk",
            ));
        }
        Ok(Report::Stopped) => lost(key, loss, "the command was stopped"),
        Ok(Report::TooLate) => lost(key, loss, "the command did not run"),
        Ok(Report::Abandoned) => CliError::new(
            Exit::Error,
            "the watchdog process of the command has died",
            "the command was killed",
            "find out what has killed the watchdog, then run the command again",
        ),
        Ok(Report::Failed(number)) => not_started(&io::Error::from_raw_os_error(number)),
        Err(error) => not_started(&error),
    };
    match guard.release().await {
        Ok(true) => failure.state += ", and the lease is released",
        Ok(false) => {}
        Err(error) => {
            failure.state += &format!("; the lease could not be released: {}", error.problem());
        }
    }
    Err(failure)
}

/// The error for a lease that could not be kept. The guard reports no loss during the grace period.
fn lost(key: &Key, loss: Option<LeaseLoss>, state: &str) -> CliError {
    let (why, next) = match loss {
        Some(ended @ LeaseLoss::Ended { .. }) => (
            ended.to_string(),
            format!("see who holds it:\n{}", key_command("lease inspect", key, "")),
        ),
        other => (
            other.map_or("the lease was not renewed in time".to_owned(), |loss| loss.to_string()),
            "check the cluster with `ringdove status`; a longer --ttl outlasts longer failures"
                .to_owned(),
        ),
    };
    CliError::new(Exit::LeaseLost, format!("{key} is lost: {why}"), state, next)
}
