//! Acquiring a lease, at once or after a wait.
//!
//! Invariant: all attempts of one acquisition have the same ID, so that an attempt recognises the
//! lease of an earlier one whose outcome is unknown.

use std::future::IntoFuture;
use std::time::{Duration, Instant};

use super::{Lease, LeaseAnswer, LeaseGrant, LeaseGuard, Term};
use crate::client::backoff::Backoff;
use crate::client::request::Boxed;
use crate::client::serial::unfitting;
use crate::client::{ClientError, InvalidRequest, RequestError};
use crate::rt;
use crate::wire::{BadWriter, LeaseCommand, LeaseInfo, NAME_BYTES_MAX};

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
pub struct AcquireRequest<E = ClientError> {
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
        let mut unknown = None;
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
                    rt::sleep(backoff.pause().min(remaining).min(time_left)).await;
                }
                Err(error) if time_left.is_zero() || !error.retryable() => {
                    return Err(unknown.unwrap_or(error));
                }
                Err(error) => {
                    unknown = unknown.or(Some(error).filter(RequestError::may_have_applied));
                    rt::sleep(backoff.pause().min(time_left)).await;
                }
            }
        }
    }
}

impl<E: From<RequestError> + 'static> IntoFuture for AcquireRequest<E> {
    type Output = Result<Acquisition, E>;
    type IntoFuture = Boxed<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.send())
    }
}
