//! Builders for requests: `client.put(&key, value).level(Level::All).await`.

use std::future::{Future, IntoFuture};
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;

use super::retry_policy::millis;
use super::{Client, GetResponse, Pending, PutResponse, RequestError};
use ringdove_protocol::wire::{
    Basis, Get, Level, Options, Put, Request, Response, SideEffect, Ttl, Write,
};

/// A boxed future that may move between threads.
pub(super) type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A read. Await it to send it.
#[derive(Debug, Clone)]
#[must_use = "it is sent when it is awaited"]
pub struct GetRequest<'a, E = RequestError> {
    pub(super) client: &'a Client<E>,
    pub(super) get: Get,
    pub(super) options: Options,
}

impl<'a, E: From<RequestError>> GetRequest<'a, E> {
    /// How many replicas must answer. Without a level the bucket's policy applies, or else a
    /// quorum.
    pub fn level(mut self, level: Level) -> Self {
        (self.get.level, self.options.by_policy) = (level, false);
        self
    }

    /// Counts only replicas in the zone of the node that the client is connected to.
    pub fn local(mut self) -> Self {
        self.options.local = true;
        self
    }

    /// Goes on with the reachable replicas if they are too few for the level.
    /// [`GetResponse::is_short`] says whether that happened.
    pub fn available(mut self) -> Self {
        self.options.available = true;
        self
    }

    /// Sets the level and the options at once.
    #[doc(hidden)]
    pub fn consistency(mut self, chosen: ringdove_protocol::wire::Consistency) -> Self {
        (self.get.level, self.options) = (chosen.sent_level(), chosen.options());
        self
    }

    /// Requires the answer to include everything that this causal context covers. Pass the context
    /// of an earlier read or write of the key to get read-your-writes and monotonic reads from any
    /// node, even at level one.
    ///
    /// At level all, each replica must have all of that on its disk; it is not enough that they
    /// have it between them. The node waits for this until the timeout, and then refuses with
    /// [`FailureCode::NotYet`](super::FailureCode::NotYet).
    pub fn floor(mut self, context: impl Into<Bytes>) -> Self {
        self.get.floor = context.into();
        self
    }

    /// How long the node may take. The default is the timeout in the client's options.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.get.timeout_ms = millis(timeout);
        self
    }

    /// Sends the request and returns a future of its response, so that a caller can pipeline many
    /// requests without a task for each. This method waits only while 256 requests are in flight.
    /// A request is in flight until its future is awaited or dropped, so await the oldest one before
    /// you start more than that.
    ///
    /// A request that the endpoint has got is not retried. But after a refusal for lack of replicas,
    /// later requests go to another endpoint.
    pub async fn start(self) -> Result<Pending<GetResponse, E>, E> {
        self.client.start(self.into_request(), |response, _| got(response)).await
    }

    /// The read as it would be sent.
    #[doc(hidden)]
    pub fn into_request(self) -> Request {
        Request::from(self.get).with_options(self.options)
    }

    /// Sends the request and waits for the reply. Awaiting the request does the same.
    pub async fn send(self) -> Result<GetResponse, E> {
        Ok(self.execute().await?)
    }

    pub(super) async fn execute(self) -> Result<GetResponse, RequestError> {
        got(self.client.execute(self.into_request()).await?)
    }
}

impl<'a, E: From<RequestError>> IntoFuture for GetRequest<'a, E> {
    type Output = Result<GetResponse, E>;
    type IntoFuture = Boxed<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.send())
    }
}

/// A write or delete. Await it to send it.
#[derive(Debug, Clone)]
#[must_use = "it is sent when it is awaited"]
pub struct PutRequest<'a, E = RequestError> {
    pub(super) client: &'a Client<E>,
    pub(super) put: Put,
    pub(super) ttl: Option<Ttl>,
    pub(super) options: Options,
}

impl<'a, E: From<RequestError>> PutRequest<'a, E> {
    /// How many nodes must have the write on disk. Without a level the bucket's policy applies, or
    /// else a quorum.
    pub fn level(mut self, level: Level) -> Self {
        (self.put.level, self.options.by_policy) = (level, false);
        self
    }

    /// Counts only replicas in the zone of the node that the client is connected to.
    pub fn local(mut self) -> Self {
        self.options.local = true;
        self
    }

    /// Goes on with the reachable replicas if they are too few for the level.
    /// [`PutResponse::is_short`] says whether that happened.
    pub fn available(mut self) -> Self {
        self.options.available = true;
        self
    }

    /// Sets the level and the options at once.
    #[doc(hidden)]
    pub fn consistency(mut self, chosen: ringdove_protocol::wire::Consistency) -> Self {
        (self.put.level, self.put.strict) = (chosen.sent_level(), chosen.strict);
        self.options = chosen.options().with_no_default_ttl(self.options.no_default_ttl);
        self
    }

    /// Requires a replica even at level `one` or in an available write, for which a hint on another
    /// node is enough otherwise. Higher levels always count only replicas.
    pub fn strict(mut self) -> Self {
        self.put.strict = true;
        self
    }

    /// Replaces exactly the values that were read with this causal context.
    pub fn context(self, context: impl Into<Bytes>) -> Self {
        self.basis(Basis::Context(context.into()))
    }

    /// Replaces nothing: the value becomes a sibling of all existing values. A blind delete is
    /// refused.
    pub fn blind(self) -> Self {
        self.basis(Basis::Blind)
    }

    /// Chooses the values that the write replaces. The default is [`Basis::Overwrite`].
    pub fn basis(mut self, basis: Basis) -> Self {
        self.put.basis = basis;
        self
    }

    /// Retries the write with this operation ID, whose outcome is unknown. Everything else in the
    /// write must be the same.
    ///
    /// If the first attempt took effect, the retry only completes it, and otherwise it is a new write.
    /// The outcome stays unknown if the replicas no longer remember that far back. They can tell that
    /// only of an ID that the client has drawn, not of one that was [chosen](Self::operation).
    pub fn retry(self, operation: u128) -> Self {
        self.operation(operation).again()
    }

    /// Marks the write as a retry; see [`PutRequest::retry`].
    pub fn again(mut self) -> Self {
        self.put.again = true;
        self
    }

    /// Sets the operation ID under which the write can be retried. The default is a random one.
    pub fn operation(mut self, operation: u128) -> Self {
        self.put.operation = operation;
        self
    }

    /// How long the node may take. The default is the timeout in the client's options.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.put.timeout_ms = millis(timeout);
        self
    }

    /// Gives the value a TTL, counted in whole milliseconds from the moment when a node accepts the
    /// write. An expired value is no longer returned, and is then removed. Without a TTL, a value
    /// gets that of the bucket's policy, or else stays until a write replaces it.
    ///
    /// The TTL is measured by the clocks of the nodes, and must be at least one millisecond.
    pub fn ttl(self, ttl: Duration) -> Self {
        self.with_ttl(Ttl::of_ms(whole_millis(ttl)))
    }

    /// Like [`PutRequest::ttl`], for a TTL that may be a deadline.
    #[doc(hidden)]
    pub fn with_ttl(mut self, ttl: Ttl) -> Self {
        self.ttl = Some(ttl);
        self
    }

    /// Keeps the value from getting the default TTL of its bucket's policy.
    pub fn no_default_ttl(mut self) -> Self {
        self.options.no_default_ttl = true;
        self
    }

    /// Sends the request and returns a future of its response, as [`GetRequest::start`] does. A write
    /// also waits here while the client waits for the answer to a heartbeat.
    pub async fn start(self) -> Result<Pending<PutResponse, E>, E> {
        self.client.start(Request::Put(self.into_write()), written).await
    }

    /// The write as it would be sent.
    #[doc(hidden)]
    pub fn into_write(self) -> Write {
        let age_ms =
            self.put.again.then(|| super::operation_id::age_ms(self.put.operation)).flatten();
        Write { age_ms, ..Write::from(self.put).with_ttl(self.ttl).with_options(self.options) }
    }

    /// Sends the request and waits for the reply. Awaiting the request does the same.
    pub async fn send(self) -> Result<PutResponse, E> {
        Ok(self.execute().await?)
    }

    pub(super) async fn execute(self) -> Result<PutResponse, RequestError> {
        let (client, request) = (self.client, Request::Put(self.into_write()));
        let effect = request.spec().effect;
        written(client.execute(request).await?, effect)
    }
}

impl<'a, E: From<RequestError>> IntoFuture for PutRequest<'a, E> {
    type Output = Result<PutResponse, E>;
    type IntoFuture = Boxed<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.send())
    }
}

fn got(response: Response) -> Result<GetResponse, RequestError> {
    match response {
        Response::GetReply(reply) => Ok(reply.into()),
        other => {
            Err(RequestError::Protocol(format!("the node answered a get with {}", other.kind())))
        }
    }
}

fn written(response: Response, effect: SideEffect) -> Result<PutResponse, RequestError> {
    let SideEffect::Write { operation, repeatable } = effect else {
        unreachable!("a put writes a key")
    };
    match response {
        Response::PutReply(reply) => Ok(PutResponse::from_reply(reply, operation)),
        other => {
            let why = format!("the node answered a put with {}", other.kind());
            Err(super::retry_policy::unknown(operation, repeatable, why, None))
        }
    }
}

/// A TTL or a time since 1970 as it is sent: whole milliseconds, rounded down.
pub(super) fn whole_millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
