//! The guard of a lease, and the task that renews it.
//!
//! Invariant: a loss is final. Once a guard's validity has passed, no late renewal extends it.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use async_channel::{Receiver, Sender};
use futures_lite::FutureExt;
use ringdove_io::rt;
use ringdove_protocol::key::Key;
use ringdove_protocol::wire::{CommandError, LeaseInfo};
use thiserror::Error;

use super::{Lease, LeaseGrant, LeaseRenewal, Suspends, Term};
use crate::RequestError;
use crate::backoff::Backoff;

/// A renewal is due when the validity divided by this has passed.
const RENEWAL_DIVISOR: u32 = 3;
/// One attempt at a renewal may take the validity divided by this, so that there is time for
/// another attempt at another node.
const ATTEMPT_DIVISOR: u32 = 4;
/// An attempt with less time than this would fail on a slow disk, however often it is made.
const ATTEMPT_TIMEOUT_MIN: Duration = Duration::from_millis(500);
/// Timers stand still while the machine is suspended, so the validity is checked at this interval.
const SUSPEND_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// A lease that is renewed in the background, about three times in each TTL. Failed renewals are
/// retried, also at other endpoints, for as long as the lease is valid.
///
/// Dropping the guard releases the lease in the background. A program that is about to exit should
/// await [`LeaseGuard::release`], or else the lease stays until its TTL ends.
///
/// The time for which the machine is suspended counts against the validity. Only the fencing number
/// protects against a pause between a check and the action that relies on it.
#[derive(Debug)]
#[must_use = "the lease is released when the guard is dropped"]
pub struct LeaseGuard<E = RequestError> {
    lease: Lease<E>,
    fence: u64,
    validity: Arc<Validity>,
    /// Closed when the lease is lost. Nothing is sent on it.
    until_lost: Receiver<()>,
    /// Gets a message if the task need not release the lease, and is closed with the guard.
    is_released: Sender<()>,
}

/// Why a guard's lease can no longer be relied on.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum LeaseLoss {
    /// A renewal has found that the lease had expired, or was released, deleted or overwritten.
    #[error("the lease has ended{}", describe_successor(.successor.as_ref()))]
    #[non_exhaustive]
    Ended {
        /// The lease that is held now, if any.
        successor: Option<LeaseInfo>,
    },
    /// No renewal was confirmed while the lease was valid.
    #[error("the lease was not renewed in time{}", describe_error(.last_error.as_ref()))]
    #[non_exhaustive]
    NotRenewed {
        /// The error of the last attempt. `None` if none had ended, for example because the process
        /// was paused.
        last_error: Option<RequestError>,
    },
}

fn describe_successor(successor: Option<&LeaseInfo>) -> String {
    successor.map(|lease| format!(", and {:?} holds it now", lease.holder)).unwrap_or_default()
}

fn describe_error(error: Option<&RequestError>) -> String {
    error.map(|error| format!(": {}", error.problem())).unwrap_or_default()
}

/// What the guard and its task share.
#[derive(Debug)]
struct Validity(Mutex<State>);

#[derive(Debug)]
struct State {
    until: Instant,
    suspends: Suspends,
    /// What the loss is, or would be if the validity passed now.
    loss: LeaseLoss,
}

impl Validity {
    fn state(&self) -> MutexGuard<'_, State> {
        let mut state = self.0.lock().expect("no thread panics while holding this lock");
        let until = state.until;
        state.until = state.suspends.subtract_from(until);
        state
    }

    /// The clock is read under the lock, so that no renewal can follow an answer of zero.
    fn time_left(&self) -> Duration {
        let state = self.state();
        state.until.saturating_duration_since(Instant::now())
    }

    /// Records the result of a renewal, unless it comes too late.
    fn record(&self, result: Result<LeaseRenewal, RequestError>) {
        let mut state = self.state();
        let now = Instant::now();
        if now >= state.until {
            return;
        }
        let ended = |successor| (now, LeaseLoss::Ended { successor });
        (state.until, state.loss) = match result {
            Ok(LeaseRenewal::Renewed(grant)) => {
                (grant.valid_until, LeaseLoss::NotRenewed { last_error: None })
            }
            Ok(LeaseRenewal::Ended(successor)) => ended(successor),
            Err(RequestError::Command(CommandError::NotALease)) => ended(None),
            Err(error) => (state.until, LeaseLoss::NotRenewed { last_error: Some(error) }),
        };
    }
}

impl<E: From<RequestError>> LeaseGuard<E> {
    pub(super) fn start(lease: Lease<E>, term: Term, grant: LeaseGrant) -> Self {
        let LeaseGrant { fence, valid_until: until } = grant;
        let loss = LeaseLoss::NotRenewed { last_error: None };
        let validity =
            Arc::new(Validity(Mutex::new(State { until, suspends: Suspends::from_now(), loss })));
        let (renewing, until_lost) = async_channel::bounded::<()>(1);
        let (is_released, released) = async_channel::bounded(1);
        let (own, shared) = (lease.with_error_type::<RequestError>(), Arc::clone(&validity));
        let task = async move {
            let until_dropped = async {
                renew_until_lost(&own, fence, term, &shared).await;
                drop(renewing);
                std::future::pending().await
            };
            // A lease that was lost here may still exist on the nodes. It is released only with the
            // guard, because the holder may be stopping its work until then.
            if released.recv().or(until_dropped).await.is_err() {
                // If this fails, the lease ends with its TTL.
                let _ = own.release(fence).await;
            }
        };
        rt::spawn(task).detach();
        LeaseGuard { lease, fence, validity, until_lost, is_released }
    }

    /// The key of the lease.
    pub fn key(&self) -> &Key {
        self.lease.key()
    }

    /// The fencing number.
    pub fn fence(&self) -> u64 {
        self.fence
    }

    /// Until when the lease may be relied on: see [`LeaseGrant::valid_until`]. Each renewal moves
    /// this on, and after a loss it is in the past.
    pub fn valid_until(&self) -> Instant {
        self.validity.state().until
    }

    /// Whether the lease may be relied on now. Once this is `false`, it stays so.
    pub fn is_valid(&self) -> bool {
        !self.validity.time_left().is_zero()
    }

    /// Waits until the lease is lost. This does not depend on an answer from a node: at the latest
    /// it returns at [`LeaseGuard::valid_until`].
    pub async fn lost(&self) -> LeaseLoss {
        let _closed = self.until_lost.recv().await;
        self.validity.state().loss.clone()
    }

    /// Releases the lease as [`Lease::release`] does, and stops renewing it even if that fails.
    pub async fn release(self) -> Result<bool, E> {
        // If this future is dropped, the task releases the lease.
        let released = self.lease.release(self.fence).await;
        let _ = self.is_released.try_send(());
        released
    }
}

async fn renew_until_lost(lease: &Lease<RequestError>, fence: u64, term: Term, valid: &Validity) {
    let timeout = (term.reliable / ATTEMPT_DIVISOR).max(ATTEMPT_TIMEOUT_MIN).min(lease.timeout);
    let lease = lease.clone().timeout(timeout);
    let due_before_end = term.reliable - term.reliable / RENEWAL_DIVISOR;
    let mut backoff = Backoff::new();
    loop {
        while let Some(pause) =
            valid.time_left().checked_sub(due_before_end).filter(|it| !it.is_zero())
        {
            rt::sleep(pause.min(SUSPEND_CHECK_INTERVAL)).await;
        }
        let time_left = valid.time_left();
        if time_left.is_zero() {
            return;
        }
        let Ok(result) = rt::timeout(time_left, lease.renew_for(fence, term)).await else {
            continue;
        };
        let has_failed = result.is_err();
        valid.record(result);
        if has_failed {
            // Short pauses near the end leave time for a last attempt.
            rt::sleep(backoff.pause().min(valid.time_left() / 2)).await;
        } else {
            backoff = Backoff::new();
        }
    }
}
