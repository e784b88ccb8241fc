//! Repeats a read or a write, with a backoff, for as long as that is safe and may help.
//!
//! Invariant: once an attempt at a write has ended as unknown, the write either succeeds or is reported
//! as unknown, whatever the later attempts say. Not here: the failover within one attempt (`submit`).

use std::future::IntoFuture;
use std::time::{Duration, Instant};

use ringdove_io::rt;

use super::backoff::Backoff;
use super::request::Boxed;
use super::{GetRequest, GetResponse, PutRequest, PutResponse, RequestError};

/// A request that is retried for a time. Await it to send it.
#[derive(Debug, Clone)]
#[must_use = "it is sent when it is awaited"]
pub struct Retrying<R> {
    request: R,
    period: Duration,
}

/// The time that is left for the attempts at one or more requests.
#[derive(Debug)]
pub(super) struct Attempts {
    began: Instant,
    period: Duration,
    backoff: Backoff,
}

impl Attempts {
    pub(super) fn within(period: Duration) -> Self {
        Attempts { began: Instant::now(), period, backoff: Backoff::new() }
    }

    /// Pauses before the attempt after this error. Returns `false` if there will be none.
    async fn pause_after(&mut self, error: &RequestError) -> bool {
        let pause = self.backoff.pause();
        let goes_on = error.retryable()
            && !error.is_other_cluster()
            && self.began.elapsed() + pause < self.period;
        if goes_on {
            rt::sleep(pause).await;
        }
        goes_on
    }

    pub(super) async fn read<E: From<RequestError>>(
        &mut self,
        request: GetRequest<'_, E>,
    ) -> Result<GetResponse, RequestError> {
        loop {
            match (GetRequest { get: request.get.clone(), ..request }).execute().await {
                Err(error) if self.pause_after(&error).await => {}
                ended => return ended,
            }
        }
    }

    pub(super) async fn write<E: From<RequestError>>(
        &mut self,
        mut request: PutRequest<'_, E>,
    ) -> Result<PutResponse, RequestError> {
        let mut unknown = None;
        loop {
            let error = match (PutRequest { put: request.put.clone(), ..request }).execute().await {
                Ok(done) => return Ok(done),
                Err(error) => error,
            };
            let goes_on = self.pause_after(&error).await;
            if error.may_have_applied() {
                request.put.again = true;
                unknown = Some(error.clone());
            }
            if !goes_on {
                return Err(unknown.unwrap_or(error));
            }
        }
    }
}

impl<'a, E: From<RequestError>> GetRequest<'a, E> {
    /// Retries the read with a backoff while its error is [retryable](RequestError::retryable). No
    /// attempt begins after `period`, and each may take the read's own timeout. Call this last.
    pub fn retry_for(self, period: Duration) -> Retrying<Self> {
        Retrying { request: self, period }
    }
}

impl<'a, E: From<RequestError>> PutRequest<'a, E> {
    /// Retries the write like [`GetRequest::retry_for`], under one operation ID. If it never succeeds
    /// and any attempt may have been applied, the error is [`RequestError::Unknown`].
    ///
    /// An overwrite is not retried once its outcome is unknown, because it may be the retry that
    /// takes effect, and replaces what others have written since. Give the write a [context](Self::context), or make it [blind](Self::blind).
    pub fn retry_for(self, period: Duration) -> Retrying<Self> {
        Retrying { request: self, period }
    }
}

impl<'a, E: From<RequestError>> IntoFuture for Retrying<GetRequest<'a, E>> {
    type Output = Result<GetResponse, E>;
    type IntoFuture = Boxed<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { Ok(Attempts::within(self.period).read(self.request).await?) })
    }
}

impl<'a, E: From<RequestError>> IntoFuture for Retrying<PutRequest<'a, E>> {
    type Output = Result<PutResponse, E>;
    type IntoFuture = Boxed<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { Ok(Attempts::within(self.period).write(self.request).await?) })
    }
}
