//! Builders for requests: `client.put(&key, value).level(Level::All).await`.

use std::future::{Future, IntoFuture};
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;

use super::{Client, ClientError, GetResponse, PutResponse};
use crate::wire::{Basis, Get, Level, Message, Put, with_ttl};

/// A boxed future that may move between threads.
pub(super) type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A read about to be sent; await it.
#[derive(Debug, Clone)]
#[must_use = "it is sent when it is awaited"]
pub struct GetRequest<'a> {
    pub(super) client: &'a Client,
    pub(super) get: Get,
}

impl<'a> GetRequest<'a> {
    /// The number of replicas that must answer; a quorum unless set.
    pub fn level(mut self, level: Level) -> Self {
        self.get.level = level;
        self
    }

    /// The answer must include everything that this token covers, as a read or write of the key returned it. So a
    /// session reads its own writes and earlier reads from any node, even at level one. At level all each replica must
    /// have it on its disk, not just all of them together. The node waits for that as long as the request may take,
    /// then refuses with [`FailureCode::NotYet`](crate::wire::FailureCode::NotYet).
    pub fn floor(mut self, context: impl Into<Bytes>) -> Self {
        self.get.floor = context.into();
        self
    }

    /// The time that the node may take; the client's own timeout unless set.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.get.timeout_ms = millis(timeout);
        self
    }

    /// The message for [`Client::start`].
    pub fn into_message(self) -> Message {
        Message::Get(self.get)
    }

    /// Sends it and waits for the answer. The same as awaiting the request.
    pub async fn send(self) -> Result<GetResponse, ClientError> {
        let client = self.client;
        match client.submit(self.into_message()).await? {
            Message::GetReply(reply) => Ok(reply.into()),
            other => {
                Err(ClientError::Protocol(format!("the node answered a get with {}", other.kind())))
            }
        }
    }
}

impl<'a> IntoFuture for GetRequest<'a> {
    type Output = Result<GetResponse, ClientError>;
    type IntoFuture = Boxed<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.send())
    }
}

/// A write or delete about to be sent; await it.
#[derive(Debug, Clone)]
#[must_use = "it is sent when it is awaited"]
pub struct PutRequest<'a> {
    pub(super) client: &'a Client,
    pub(super) put: Put,
}

impl<'a> PutRequest<'a> {
    /// The number of nodes that must have it on their disks; a quorum unless set.
    pub fn level(mut self, level: Level) -> Self {
        self.put.level = level;
        self
    }

    /// Only replicas count, not fallbacks that keep a hint for them. A strict read at quorum sees every strict write at
    /// quorum.
    pub fn strict(mut self) -> Self {
        self.put.strict = true;
        self
    }

    /// Replaces exactly the values that came with this context.
    pub fn context(self, context: impl Into<Bytes>) -> Self {
        self.basis(Basis::Context(context.into()))
    }

    /// Replaces nothing: the value becomes a sibling of all existing values.
    pub fn blind(self) -> Self {
        self.basis(Basis::Blind)
    }

    /// The values that it replaces. Unless set, all that were acknowledged before it began.
    pub fn basis(mut self, basis: Basis) -> Self {
        self.put.basis = basis;
        self
    }

    /// Retries the write with this operation ID, whose outcome is unknown. The node first looks for the first attempt's
    /// result, and writes it again under the same dot. All else in the write must be the same. If no replica that
    /// answers has it, it is written anew: an overwrite then also replaces values written after the first attempt.
    pub fn retry(self, operation: u128) -> Self {
        self.operation(operation).again()
    }

    /// Marks a retry of the same request, see [`PutRequest::retry`].
    pub fn again(mut self) -> Self {
        self.put.again = true;
        self
    }

    /// The operation ID, under which the write may be retried. Random unless set.
    pub fn operation(mut self, operation: u128) -> Self {
        self.put.operation = operation;
        self
    }

    /// The time that the node may take; the client's own timeout unless set.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.put.timeout_ms = millis(timeout);
        self
    }

    /// Lets the value expire after this time, in whole milliseconds from the moment when a node takes the write. Then it
    /// is read no more, and removed. Unless set, it stays until a write replaces it.
    ///
    /// The time counts by the clocks of the nodes, and must be at least a millisecond. All nodes must know lifetimes: a
    /// write through one that does not is refused.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.put = with_ttl(self.put, u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX));
        self
    }

    /// The message for [`Client::start`].
    pub fn into_message(self) -> Message {
        Message::Put(self.put)
    }

    /// Sends it and waits for the answer. The same as awaiting the request.
    pub async fn send(self) -> Result<PutResponse, ClientError> {
        let client = self.client;
        let operation = self.put.operation;
        let repeatable = self.put.basis != Basis::Overwrite;
        match client.submit(self.into_message()).await? {
            Message::PutReply(reply) => Ok(PutResponse::from_reply(reply, operation)),
            other => {
                let why = format!("the node answered a put with {}", other.kind());
                Err(super::retry_policy::unknown(operation, repeatable, why, None))
            }
        }
    }
}

impl<'a> IntoFuture for PutRequest<'a> {
    type Output = Result<PutResponse, ClientError>;
    type IntoFuture = Boxed<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.send())
    }
}

/// A duration as it is sent: whole milliseconds, at least one, at most seven weeks.
pub(super) fn millis(wait: Duration) -> u32 {
    u32::try_from(wait.as_millis()).unwrap_or(u32::MAX).max(1)
}
