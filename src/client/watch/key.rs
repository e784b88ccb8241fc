//! Watching one key: `client.watch(&key).stream()`.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_lite::Stream;

use super::waiter::Waiter;
use super::{Items, Source};
use crate::retry_policy::millis;
use crate::{Client, RequestError, Versioned};
use ringdove_protocol::key::Key;
use ringdove_protocol::wire::{
    Action, Consistency, Level, Operation, Request, Response, Version, WAIT_MS_MAX, Watch,
};

impl<E: From<RequestError>> Client<E> {
    /// Builds a stream of the states of a key: the present one, and then each new one.
    ///
    /// ```no_run
    /// # use ringdove_client::{Client, Key, RequestError};
    /// # async fn example(client: Client, key: Key) -> Result<(), RequestError> {
    /// let mut settings = client.watch(&key).stream();
    /// while let Some(state) = settings.next().await {
    ///     match state {
    ///         Ok(state) => println!("the settings are {:?}", state.bytes()),
    ///         Err(error) if error.retryable() => eprintln!("they may be stale: {error}"),
    ///         Err(error) => return Err(error),
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn watch(&self, key: &Key) -> WatchRequest<'_, E> {
        WatchRequest {
            client: self,
            key: key.clone(),
            watch: Watch::new(None, WAIT_MS_MAX),
            consistency: Consistency::default(),
            timeout: self.options.timeout,
        }
    }
}

/// The options of a [`KeyWatch`].
#[derive(Debug, Clone)]
#[must_use = "call `stream` to watch the key"]
pub struct WatchRequest<'a, E = RequestError> {
    client: &'a Client<E>,
    key: Key,
    watch: Watch,
    consistency: Consistency,
    timeout: Duration,
}

impl<E: From<RequestError>> WatchRequest<'_, E> {
    /// Begins with the first state that has another version than this one, which the caller knows
    /// from a read or a write.
    pub fn after(mut self, version: Version) -> Self {
        self.watch.version = Some(version);
        self
    }

    /// Shows no state that is older than this causal context: see
    /// [`GetRequest::floor`](crate::GetRequest::floor).
    pub fn floor(mut self, context: impl Into<Bytes>) -> Self {
        self.watch.floor = context.into();
        self
    }

    /// Leaves the bytes of the values empty, for a caller that only needs to know of a change.
    pub fn without_bytes(mut self) -> Self {
        self.watch.bytes = false;
        self
    }

    /// How many replicas must answer each read of the key. Without a level the bucket's policy
    /// applies, or else a quorum.
    pub fn level(mut self, level: Level) -> Self {
        self.consistency.level = Some(level);
        self
    }

    /// Counts only replicas in the zone of the node that the stream is connected to.
    pub fn local(mut self) -> Self {
        self.consistency.local = true;
        self
    }

    /// Goes on with the reachable replicas if they are too few for the level.
    /// [`Versioned::is_short`] says whether that happened.
    pub fn available(mut self) -> Self {
        self.consistency.available = true;
        self
    }

    /// How long each read of the key may take, and how long failures are retried before the stream
    /// reports one. It does not limit the wait for a change. The default is the timeout in the
    /// client's options.
    pub fn timeout(self, timeout: Duration) -> Self {
        WatchRequest { timeout, ..self }
    }

    /// The stream. Nothing is sent until it is polled.
    pub fn stream(self) -> KeyWatch<E> {
        KeyWatch(Items::new(self.into_watcher()))
    }

    pub(crate) fn into_watcher(self) -> KeyWatcher {
        let WatchRequest { client, key, watch, consistency, timeout } = self;
        let waiter = Waiter::new(client, timeout);
        KeyWatcher { waiter, key, watch, consistency, timeout_ms: millis(timeout) }
    }
}

/// A [`Stream`] of the states of one key. States in between may be skipped, but the final one never
/// is, and no state is older than the one before it. A change of the TTL alone is not a new state.
///
/// When its node fails, the stream goes on at another endpoint. It yields an error if no node has
/// served it for as long as the timeout. After a [retryable](RequestError::retryable) error it goes
/// on where it was, and after any other it ends.
///
/// Streams have connections of their own, one for every 240, so they hold up no other request.
#[derive(Debug)]
#[must_use = "a stream does nothing unless it is polled"]
pub struct KeyWatch<E = RequestError>(Items<Versioned, E>);

impl<E: From<RequestError>> KeyWatch<E> {
    /// Waits for the next state. If this future is dropped, no state is lost.
    pub async fn next(&mut self) -> Option<Result<Versioned, E>> {
        self.0.next().await
    }
}

impl<E: From<RequestError>> Stream for KeyWatch<E> {
    type Item = Result<Versioned, E>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.get_mut().0.poll_next(context)
    }
}

/// The state of a watch between its requests.
#[derive(Debug)]
pub(crate) struct KeyWatcher {
    waiter: Waiter,
    key: Key,
    watch: Watch,
    consistency: Consistency,
    timeout_ms: u32,
}

impl KeyWatcher {
    /// Makes the next state the present one, and limits each wait at a node.
    pub(crate) fn restart(&mut self, wait: Duration) {
        (self.watch.version, self.watch.wait_ms) = (None, millis(wait).min(WAIT_MS_MAX));
    }

    /// Waits for the next state.
    pub(crate) async fn next_state(&mut self) -> Result<Versioned, RequestError> {
        loop {
            let operation = Operation::new(self.key.clone(), Action::Watch(self.watch.clone()))
                .with_level(self.consistency.sent_level(), false)
                .with_options(self.consistency.options())
                .with_timeout_ms(self.timeout_ms);
            let answer = match self.waiter.ask(Request::Operation(operation)).await? {
                Response::Watched(answer) => answer,
                other => {
                    let why = format!("the node answered a watch with {}", other.kind());
                    return Err(RequestError::Protocol(why));
                }
            };
            self.watch.advance(&answer);
            match answer.changed {
                Some(state) => {
                    return Ok(Versioned { is_short: answer.is_short, ..Versioned::from(*state) });
                }
                None => self.waiter.pace().await,
            }
        }
    }
}

impl Source for KeyWatcher {
    type Item = Versioned;

    fn next(&mut self) -> impl Future<Output = Result<Versioned, RequestError>> + Send {
        self.next_state()
    }
}
