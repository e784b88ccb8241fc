//! Acquiring a lease, at once or after a wait.
//!
//! Invariant: all attempts of one acquisition have the same ID, so that an attempt recognises the
//! lease of an earlier one whose outcome is unknown.

use std::future::IntoFuture;
use std::time::{Duration, Instant};

use ringdove_io::rt;
use ringdove_protocol::wire::{BadWriter, LeaseCommand, LeaseInfo, Level, NAME_BYTES_MAX};

use super::{Lease, LeaseAnswer, LeaseGrant, LeaseGuard, Term};
use crate::backoff::Backoff;
use crate::request::Boxed;
use crate::serial::unfitting;
use crate::watch::KeyWatcher;
use crate::{InvalidRequest, RequestError};

/// The shortest time between two attempts at a lease that stays held.
const ATTEMPT_INTERVAL_MIN: Duration = Duration::from_millis(1);
/// The longest time between two such attempts.
const ATTEMPT_INTERVAL_MAX: Duration = Duration::from_secs(60);

impl<E: From<RequestError>> Lease<E> {
    /// Builds a request that takes the lease for `ttl`, if it is free. The TTL is counted in whole
    /// milliseconds, from one millisecond to one year.
    pub fn acquire(&self, ttl: Duration) -> AcquireRequest<E> {
        let holder = self.client.options.name.clone();
        AcquireRequest { lease: self.with_error_type(), ttl, holder, wait: Duration::ZERO }
    }
}

/// The acquisition of a lease. Await it for a [`LeaseGrant`], which the caller must renew, or call
/// [`AcquireRequest::hold`] for a guard that does so.
///
/// After an unknown outcome, or if the future is dropped, the lease may be taken in the caller's
/// name until its TTL ends.
#[derive(Debug, Clone)]
#[must_use = "it is sent when it is awaited"]
pub struct AcquireRequest<E = RequestError> {
    lease: Lease<E>,
    ttl: Duration,
    holder: String,
    wait: Duration,
}

/// The result of an acquisition.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use = "the lease may have another holder"]
pub enum Acquisition<T = LeaseGrant> {
    /// The caller has the lease.
    Acquired(T),
    /// Another holder has the lease.
    Held(LeaseInfo),
}

impl<T> Acquisition<T> {
    /// The grant or the guard, if the caller has the lease.
    pub fn acquired(self) -> Option<T> {
        match self {
            Acquisition::Acquired(acquired) => Some(acquired),
            Acquisition::Held(_) => None,
        }
    }
}

impl<E: From<RequestError>> AcquireRequest<E> {
    /// The name that others see as the holder, of at most 256 bytes. The default is the client's
    /// name. Two holders with one name exclude each other, too.
    pub fn holder(self, name: impl Into<String>) -> Self {
        AcquireRequest { holder: name.into(), ..self }
    }

    /// Waits up to `limit` while the lease has another holder, or its replicas are unreachable.
    /// [`Duration::MAX`] waits for ever. Waiters are not served in order of arrival.
    pub fn wait(self, limit: Duration) -> Self {
        AcquireRequest { wait: limit, ..self }
    }

    /// Sends the request and waits for the result. Awaiting the request does the same.
    pub async fn send(self) -> Result<Acquisition, E> {
        Ok(self.execute(self.lease.term(self.ttl)?).await?)
    }

    /// Acquires the lease, and returns a guard that renews it in the background.
    pub async fn hold(self) -> Result<Acquisition<LeaseGuard<E>>, E> {
        let term = self.lease.term(self.ttl)?;
        Ok(match self.execute(term).await? {
            Acquisition::Acquired(grant) => {
                Acquisition::Acquired(LeaseGuard::start(self.lease, term, grant))
            }
            Acquisition::Held(lease) => Acquisition::Held(lease),
        })
    }

    async fn execute(&self, term: Term) -> Result<Acquisition, RequestError> {
        let (len, most) = (self.holder.len(), NAME_BYTES_MAX);
        if len > most {
            return Err(InvalidRequest::Writer(BadWriter::LongName { len, most }).into());
        }
        let (holder, id) = (self.holder.clone(), rand::random_range(1..=u64::MAX));
        let command = LeaseCommand::Acquire { holder, ttl_ms: term.ttl_ms, id };
        let (began, mut backoff) = (Instant::now(), Backoff::new());
        let (mut unknown, mut watcher) = (None, None);
        loop {
            let answer = self.lease.run(&command).await;
            let time_left = self.wait.saturating_sub(began.elapsed());
            match answer {
                Ok(LeaseAnswer { is_done: true, lease: Some(lease), sent_at }) => {
                    return Ok(Acquisition::Acquired(term.grant(lease.fence, sent_at)));
                }
                Ok(LeaseAnswer { lease: None, .. }) => return Err(unfitting(true)),
                Ok(LeaseAnswer { lease: Some(lease), .. }) if time_left.is_zero() => {
                    return Ok(Acquisition::Held(lease));
                }
                Ok(LeaseAnswer { lease: Some(lease), .. }) => {
                    unknown = None;
                    let remaining = lease.remaining_ms.map_or(Duration::MAX, Duration::from_millis);
                    let limit =
                        remaining.min(time_left).clamp(ATTEMPT_INTERVAL_MIN, ATTEMPT_INTERVAL_MAX);
                    let watcher = watcher.get_or_insert_with(|| self.watcher());
                    let _ = rt::timeout(limit, until_free(watcher, limit, backoff.pause())).await;
                }
                Err(error)
                    if time_left.is_zero() || !error.retryable() || error.is_other_cluster() =>
                {
                    return Err(unknown.unwrap_or(error));
                }
                Err(error) => {
                    unknown = unknown.or(Some(error).filter(RequestError::may_have_applied));
                    rt::sleep(backoff.pause().min(time_left)).await;
                }
            }
        }
    }

    fn watcher(&self) -> KeyWatcher {
        let watch = self.lease.client.watch(&self.lease.key).level(Level::Quorum);
        watch.without_bytes().timeout(self.lease.timeout).into_watcher()
    }
}

/// Waits until the lease may be free. If the watch fails, or differs from the acquisition from the
/// start, this only pauses, and the next attempt decides.
async fn until_free(watcher: &mut KeyWatcher, limit: Duration, pause: Duration) {
    watcher.restart(limit);
    let mut was_held = false;
    while let Ok(state) = watcher.next_state().await {
        match state.is_missing() {
            true if was_held => return,
            true => break,
            false => was_held = true,
        }
    }
    rt::sleep(pause).await;
}

impl<E: From<RequestError> + 'static> IntoFuture for AcquireRequest<E> {
    type Output = Result<Acquisition, E>;
    type IntoFuture = Boxed<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.send())
    }
}
