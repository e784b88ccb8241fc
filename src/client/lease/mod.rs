//! Leases: locks that end by themselves, with fencing numbers that only grow.
//!
//! Invariant: the time for which a lease may be relied on is counted from before its request was
//! sent. Not here: what a node does for a lease (`shard::execution`).

mod acquire;
mod guard;

pub use acquire::{AcquireRequest, Acquisition};
pub use guard::{LeaseGuard, LeaseLoss};

use std::time::{Duration, Instant};

use ringdove_io::rt;
use ringdove_protocol::key::Key;
use ringdove_protocol::wire::{Command, CommandResult, LeaseCommand, LeaseInfo};

use super::backoff::Backoff;
use super::invalid::LEASE_TTL_MAX;
use super::request::whole_millis;
use super::retry_policy::millis;
use super::serial::{Serial, unfitting};
use super::{Client, InvalidRequest, RequestError};

/// The default clock tolerance is the TTL divided by this.
const TOLERANCE_DIVISOR: u32 = 10;

impl<E: From<RequestError>> Client<E> {
    /// A handle for the lease at a key. Nothing is sent.
    pub fn lease(&self, key: &Key) -> Lease<E> {
        let (client, timeout) = (self.with_error_type(), self.options.timeout);
        Lease { client, key: key.clone(), timeout, clock_tolerance: None }
    }
}

/// A lock that ends by itself unless it is renewed. Each acquisition has a *fencing number*, which
/// is higher than that of every earlier one.
///
/// A holder that pauses can outlive its lease without noticing. So it should pass the fencing
/// number with each write, and the resource should refuse a lower number than it has seen.
/// `examples/leader.rs` shows that.
///
/// All requests are serial operations: they need a majority of the key's replicas. One whose
/// outcome is unknown is repeated until the timeout, which is safe.
///
/// ```no_run
/// # use ringdove_client::{Acquisition, Client, Key, RequestError};
/// # use std::time::Duration;
/// # async fn work(fence: u64) {}
/// # async fn example(client: Client, key: Key) -> Result<(), RequestError> {
/// let (ttl, limit) = (Duration::from_secs(10), Duration::from_secs(60));
/// match client.lease(&key).acquire(ttl).wait(limit).hold().await? {
///     Acquisition::Acquired(guard) => {
///         let lost = async { eprintln!("{}", guard.lost().await) };
///         futures_lite::future::or(lost, work(guard.fence())).await;
///         guard.release().await?;
///     }
///     Acquisition::Held(lease) => println!("{} still has the lease", lease.holder),
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Lease<E = RequestError> {
    client: Client<E>,
    key: Key,
    timeout: Duration,
    clock_tolerance: Option<Duration>,
}

/// A lease that was acquired or renewed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct LeaseGrant {
    /// The fencing number. A renewal keeps it.
    pub fence: u64,
    /// Until when the holder may rely on the lease: the moment before the request was sent, plus
    /// the TTL, less the [clock tolerance](Lease::clock_tolerance). It may have passed already if
    /// the request was slow.
    pub valid_until: Instant,
}

/// The result of a renewal.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use = "the lease may have ended"]
pub enum LeaseRenewal {
    /// The lease lasts for another TTL.
    Renewed(LeaseGrant),
    /// The lease has expired or was released. This is the one that is held now, if any.
    Ended(Option<LeaseInfo>),
}

/// A node's answer to a [`LeaseCommand`].
#[derive(Debug)]
struct LeaseAnswer {
    is_done: bool,
    lease: Option<LeaseInfo>,
    /// The moment before the attempt that got this answer was sent.
    sent_at: Instant,
}

/// Measures for how long the machine is suspended. An [`Instant`] stands still meanwhile, but a lease
/// goes on running out.
#[derive(Debug)]
struct Suspends {
    instant: Instant,
    since_boot: Duration,
}

impl Suspends {
    fn from_now() -> Self {
        // In this order here and the opposite one below, a pause between two readings is no suspend.
        Suspends { instant: Instant::now(), since_boot: rt::since_boot() }
    }

    /// Moves a time back by the suspends since the last call.
    fn subtract_from(&mut self, time: Instant) -> Instant {
        let passed = rt::since_boot().saturating_sub(self.since_boot);
        let suspended = passed.saturating_sub(self.instant.elapsed());
        self.since_boot += suspended;
        time.checked_sub(suspended).unwrap_or(self.instant)
    }
}

/// A TTL that is valid, with the part of it for which a holder may rely on its lease.
#[derive(Debug, Clone, Copy)]
struct Term {
    ttl_ms: u64,
    reliable: Duration,
}

impl Term {
    fn grant(self, fence: u64, sent_at: Instant) -> LeaseGrant {
        LeaseGrant { fence, valid_until: sent_at + self.reliable }
    }
}

impl<E: From<RequestError>> Lease<E> {
    /// The key.
    pub fn key(&self) -> &Key {
        &self.key
    }

    /// How long each request may take. The default is the timeout in the client's options.
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> Self {
        Lease { timeout, ..self }
    }

    /// By how much the clocks of the nodes may differ. A node whose clock is ahead ends a lease
    /// early, so [`LeaseGrant::valid_until`] is this much before the end of the TTL. The default is
    /// a tenth of the TTL.
    #[must_use]
    pub fn clock_tolerance(self, tolerance: Duration) -> Self {
        Lease { clock_tolerance: Some(tolerance), ..self }
    }

    /// Lets the lease last for `ttl` from now on, if it still has this fencing number.
    pub async fn renew(&self, fence: u64, ttl: Duration) -> Result<LeaseRenewal, E> {
        Ok(self.renew_for(fence, self.term(ttl)?).await?)
    }

    /// Ends the lease if it still has this fencing number, and tells whether it had. The answer is
    /// also `false` if an attempt whose outcome was unknown has released it.
    pub async fn release(&self, fence: u64) -> Result<bool, E> {
        Ok(self.run(&LeaseCommand::Release { fence }).await?.is_done)
    }

    /// Tells who holds the lease; `None` if it is free.
    pub async fn inspect(&self) -> Result<Option<LeaseInfo>, E> {
        Ok(self.run(&LeaseCommand::Inspect).await?.lease)
    }

    async fn renew_for(&self, fence: u64, term: Term) -> Result<LeaseRenewal, RequestError> {
        let answer = self.run(&LeaseCommand::Renew { fence, ttl_ms: term.ttl_ms }).await?;
        Ok(match answer.is_done {
            true => LeaseRenewal::Renewed(term.grant(fence, answer.sent_at)),
            false => LeaseRenewal::Ended(answer.lease),
        })
    }

    fn term(&self, ttl: Duration) -> Result<Term, RequestError> {
        let ttl_ms = whole_millis(ttl);
        let ttl = Duration::from_millis(ttl_ms);
        if ttl.is_zero() || ttl > LEASE_TTL_MAX {
            return Err(InvalidRequest::LeaseTtl { ttl }.into());
        }
        match self.clock_tolerance.unwrap_or(ttl / TOLERANCE_DIVISOR) {
            tolerance if tolerance < ttl => Ok(Term { ttl_ms, reliable: ttl - tolerance }),
            tolerance => Err(InvalidRequest::ClockTolerance { tolerance, ttl }.into()),
        }
    }

    /// Runs a command, and repeats it until the timeout while its outcome is unknown.
    async fn run(&self, command: &LeaseCommand) -> Result<LeaseAnswer, RequestError> {
        let (began, mut backoff) = (Instant::now(), Backoff::new());
        let time_left = || self.timeout.saturating_sub(began.elapsed());
        let mut unknown = None;
        loop {
            let error = match self.attempt(command, time_left()).await {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };
            let (pause, is_retryable) = (backoff.pause(), error.retryable());
            // A later refusal does not prove that the earlier attempt had no effect.
            let error = unknown.take().unwrap_or(error);
            if !error.may_have_applied() || !is_retryable || time_left() <= pause {
                return Err(error);
            }
            unknown = Some(error);
            rt::sleep(pause).await;
        }
    }

    async fn attempt(
        &self,
        command: &LeaseCommand,
        timeout: Duration,
    ) -> Result<LeaseAnswer, RequestError> {
        let command = Command::Lease(command.clone());
        let writes = command.writes();
        let mut suspends = Suspends::from_now();
        let sent_at = Instant::now();
        match Serial::new(&self.key, millis(timeout)).run(&self.client, [command]).await? {
            [CommandResult::Lease { is_done, lease }] => {
                Ok(LeaseAnswer { is_done, lease, sent_at: suspends.subtract_from(sent_at) })
            }
            _ => Err(unfitting(writes)),
        }
    }

    fn with_error_type<F: From<RequestError>>(&self) -> Lease<F> {
        let Lease { ref client, ref key, timeout, clock_tolerance } = *self;
        Lease { client: client.with_error_type(), key: key.clone(), timeout, clock_tolerance }
    }
}
