//! Read, modify, write: `client.update(&key, |read| …).await`.
//!
//! Invariant: the function runs at most once, and its result replaces exactly the values that it was
//! shown. Not here: the retries (`retrying`).

use std::future::IntoFuture;
use std::time::Duration;

use bytes::Bytes;

use super::operation_id::now_ms;
use super::request::Boxed;
use super::retrying::Attempts;
use super::{
    Client, GetRequest, GetResponse, InvalidRequest, PutRequest, PutResponse, RequestError,
};
use ringdove_protocol::key::Key;
use ringdove_protocol::wire::{Level, Ttl};

/// For how long an update is retried by default. A failed node is noticed well within that.
const RETRY_PERIOD: Duration = Duration::from_secs(30);

/// What the function of [`Client::update`] makes of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Update {
    /// This value replaces those that were read.
    Put(Bytes),
    /// The values that were read are deleted.
    Delete,
    /// Nothing is written.
    Keep,
}

impl Update {
    /// [`Update::Put`] of anything that converts to bytes.
    pub fn put(value: impl Into<Bytes>) -> Self {
        Update::Put(value.into())
    }
}

/// An update. Await it to run it.
#[derive(Debug)]
#[must_use = "it runs when it is awaited"]
pub struct UpdateRequest<'a, F, E> {
    read: GetRequest<'a, E>,
    write: PutRequest<'a, E>,
    change: F,
    period: Duration,
}

impl<E: From<RequestError>> Client<E> {
    /// Builds an update: it reads a key, passes the result to `change`, and writes what that returns.
    /// The result is that of the write, or `None` after [`Update::Keep`].
    ///
    /// `change` gets no value, one, or siblings to merge. A concurrent write is neither lost nor
    /// prevented: it stays as a sibling, for the next update to merge. So do any
    /// [omitted](GetResponse::omitted) values. If `change` fails, nothing is written; use
    /// [`Client::with_error_type`] to give it errors of your own.
    ///
    /// The read and the write are [retried](PutRequest::retry_for) for 30 seconds, but `change` runs
    /// only once. After [`RequestError::Unknown`] its result may have been written, so a second update
    /// could apply the change twice. Without a [TTL](UpdateRequest::ttl) of its own, the new value
    /// [expires](GetResponse::expires_at) when the old ones would have.
    ///
    /// ```no_run
    /// # use ringdove_client::{Client, Key, RequestError, Update};
    /// # async fn example(client: Client, record: Key) -> Result<(), RequestError> {
    /// // The longest text wins.
    /// client
    ///     .update(&record, |read| {
    ///         let longest = read.values.iter().map(|(_, value)| &value.bytes).max_by_key(|it| it.len());
    ///         Ok(longest.cloned().map_or(Update::Keep, Update::Put))
    ///     })
    ///     .await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn update<F>(&self, key: &Key, change: F) -> UpdateRequest<'_, F, E>
    where
        F: FnOnce(&GetResponse) -> Result<Update, E>,
    {
        UpdateRequest { read: self.get(key), write: self.delete(key), change, period: RETRY_PERIOD }
    }
}

impl<F, E> UpdateRequest<'_, F, E>
where
    F: FnOnce(&GetResponse) -> Result<Update, E>,
    E: From<RequestError>,
{
    /// The level of the read and of the write. Without one the bucket's policy applies, or else a quorum.
    pub fn level(self, level: Level) -> Self {
        UpdateRequest { read: self.read.level(level), write: self.write.level(level), ..self }
    }

    /// Makes the read and the write [local](PutRequest::local).
    pub fn local(self) -> Self {
        UpdateRequest { read: self.read.local(), write: self.write.local(), ..self }
    }

    /// Makes the read and the write [available](PutRequest::available).
    pub fn available(self) -> Self {
        UpdateRequest { read: self.read.available(), write: self.write.available(), ..self }
    }

    /// Makes the write [strict](PutRequest::strict).
    pub fn strict(self) -> Self {
        UpdateRequest { write: self.write.strict(), ..self }
    }

    /// Gives the new value a [TTL](PutRequest::ttl).
    pub fn ttl(self, ttl: Duration) -> Self {
        UpdateRequest { write: self.write.ttl(ttl), ..self }
    }

    /// How long a node may take for each attempt. The default is the timeout in the client's options.
    pub fn timeout(self, timeout: Duration) -> Self {
        UpdateRequest {
            read: self.read.timeout(timeout),
            write: self.write.timeout(timeout),
            ..self
        }
    }

    /// The time after which nothing is retried any more, counted from the start of the read.
    pub fn retry_for(self, period: Duration) -> Self {
        UpdateRequest { period, ..self }
    }

    /// Runs the update. Awaiting it does the same, but needs a function that is `Send`.
    pub async fn send(self) -> Result<Option<PutResponse>, E> {
        let UpdateRequest { read, mut write, change, period } = self;
        let mut attempts = Attempts::within(period);
        let read = attempts.read(read).await?;
        // The sum of a counter is the only value that comes without a context.
        if read.context.is_empty() && !read.is_missing() {
            let key = write.put.key;
            return Err(RequestError::from(InvalidRequest::UpdateOfCounter { key }).into());
        }
        let update = change(&read)?;
        match update {
            Update::Put(value) => {
                write.put.value = Some(value);
                write.ttl = write.ttl.or_else(|| Some(Ttl::until(read.expires_at()?, now_ms())));
            }
            // A delete has no value that could expire.
            Update::Delete => write.ttl = None,
            Update::Keep => return Ok(None),
        }
        Ok(Some(attempts.write(write.context(read.context)).await?))
    }
}

impl<'a, F, E> IntoFuture for UpdateRequest<'a, F, E>
where
    F: FnOnce(&GetResponse) -> Result<Update, E> + Send + 'a,
    E: From<RequestError>,
{
    type Output = Result<Option<PutResponse>, E>;
    type IntoFuture = Boxed<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.send())
    }
}
