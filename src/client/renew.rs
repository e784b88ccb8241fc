//! Changing the TTL of a key: `client.expire(&key, ttl).if_later().await`.
//!
//! Not here: what a node writes for it (`shard::expiry::renew`).

use std::future::IntoFuture;
use std::time::{Duration, SystemTime};

use bytes::Bytes;

use super::request::{Boxed, whole_millis};
use super::retry_policy::millis;
use super::{Client, RequestError, retry_policy};
use ringdove_protocol::key::Key;
use ringdove_protocol::wire::{
    Action, Consistency, Level, Operation, PutReply, Renew, Request, Response,
};

impl<E: From<RequestError>> Client<E> {
    /// Builds a request that gives the values of a key a new TTL. The TTL is counted in whole
    /// milliseconds on the clock of the coordinating node, and must be at least one millisecond.
    ///
    /// ```no_run
    /// use ringdove_client::{Client, Key, RenewResponse, RequestError};
    /// use std::time::Duration;
    ///
    /// # async fn example(client: Client, key: Key) -> Result<(), RequestError> {
    /// match client.expire(&key, Duration::from_secs(1800)).if_later().await? {
    ///     RenewResponse::Renewed { .. } => println!("the session lasts another 30 minutes"),
    ///     RenewResponse::ConditionNotMet => println!("it lasts longer than that anyway"),
    ///     _ => println!("the session has ended"),
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn expire(&self, key: &Key, ttl: Duration) -> RenewRequest<'_, E> {
        self.renew(key, Renew::for_ms(whole_millis(ttl), Level::default()))
    }

    /// Builds a request that gives the values of a key a new deadline. If the deadline has passed
    /// on the clock of the coordinating node, the values are deleted.
    pub fn expire_at(&self, key: &Key, deadline: SystemTime) -> RenewRequest<'_, E> {
        let deadline = deadline.duration_since(SystemTime::UNIX_EPOCH).map_or(0, whole_millis);
        self.renew(key, Renew::new(Some(deadline), Level::default()))
    }

    /// Builds a request that removes the TTL from the values of a key, so that they never expire.
    pub fn persist(&self, key: &Key) -> RenewRequest<'_, E> {
        self.renew(key, Renew::new(None, Level::default()))
    }

    fn renew(&self, key: &Key, renew: Renew) -> RenewRequest<'_, E> {
        let (write, timeout_ms) = (Consistency::default(), millis(self.options.timeout));
        RenewRequest { client: self, key: key.clone(), renew, read: None, write, timeout_ms }
    }
}

/// A change of a key's TTL. Await it to send it.
///
/// The node reads the deadlines of the key's values, tests the conditions, and writes a *renewal*
/// for each value. It does not write the values, so it never undoes a concurrent write or delete.
///
/// All conditions that are set must hold. Two requests with different coordinators, as during a
/// failure, may both find theirs met, and then the later deadline wins.
///
/// Each level that is not named is that of the bucket's policy, or else a quorum.
#[derive(Debug, Clone)]
#[must_use = "it is sent when it is awaited"]
pub struct RenewRequest<'a, E = RequestError> {
    client: &'a Client<E>,
    key: Key,
    renew: Renew,
    read: Option<Level>,
    write: Consistency,
    timeout_ms: u32,
}

impl<E: From<RequestError>> RenewRequest<'_, E> {
    /// Changes the TTL only if the key has none, like `NX` in Redis.
    pub fn if_no_ttl(mut self) -> Self {
        self.renew.conditions.without_ttl = true;
        self
    }

    /// Changes the TTL only if the key has one, like `XX` in Redis.
    pub fn if_has_ttl(mut self) -> Self {
        self.renew.conditions.with_ttl = true;
        self
    }

    /// Changes the TTL only if the key then expires later, like `GT` in Redis. A key without a TTL
    /// counts as expiring last.
    pub fn if_later(mut self) -> Self {
        self.renew.conditions.later = true;
        self
    }

    /// Changes the TTL only if the key then expires earlier, like `LT` in Redis.
    pub fn if_earlier(mut self) -> Self {
        self.renew.conditions.earlier = true;
        self
    }

    /// Sets all conditions at once.
    #[doc(hidden)]
    pub fn conditions(mut self, conditions: ringdove_protocol::wire::Conditions) -> Self {
        self.renew.conditions = conditions;
        self
    }

    /// Changes only the values that this causal context covers. A value that was written since
    /// keeps its own TTL, however late the request arrives.
    pub fn context(mut self, context: impl Into<Bytes>) -> Self {
        self.renew.only = context.into();
        self
    }

    /// How many nodes must have the new TTL on disk.
    pub fn level(mut self, level: Level) -> Self {
        self.write.level = Some(level);
        self
    }

    /// How many replicas are asked for the key's values and their deadlines.
    pub fn read_level(mut self, level: Level) -> Self {
        self.read = Some(level);
        self
    }

    /// Makes the write [strict](crate::PutRequest::strict).
    pub fn strict(mut self) -> Self {
        self.write.strict = true;
        self
    }

    /// Counts only replicas in the zone of the node that the client is connected to.
    pub fn local(mut self) -> Self {
        self.write.local = true;
        self
    }

    /// Goes on with the reachable replicas if they are too few for the level.
    /// [`RenewResponse::is_short`] says whether that happened.
    pub fn available(mut self) -> Self {
        self.write.available = true;
        self
    }

    /// Sets both levels and the options at once.
    #[doc(hidden)]
    pub fn consistency(self, read: Option<Level>, write: Consistency) -> Self {
        RenewRequest { read, write, ..self }
    }

    /// How long the node may take. The default is the timeout in the client's options.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout_ms = millis(timeout);
        self
    }

    /// Sends the request and waits for the reply. Awaiting the request does the same.
    ///
    /// After an unknown outcome the request may be repeated. A condition may then fail because the
    /// first attempt has succeeded.
    pub async fn send(self) -> Result<RenewResponse, E> {
        Ok(RenewResponse::from_reply(&self.reply().await?))
    }

    /// Sends the request. The node's reply also tells whether one that changed nothing was short.
    #[doc(hidden)]
    pub async fn reply(self) -> Result<PutReply, E> {
        let operation = Operation::new(self.key, Action::Renew(self.renew))
            .with_consistency(self.read, self.write)
            .with_timeout_ms(self.timeout_ms);
        match self.client.execute(Request::Operation(operation)).await? {
            Response::PutReply(reply) => Ok(reply),
            other => {
                let why = format!("the node answered a renewal with {}", other.kind());
                Err(retry_policy::unknown(0, true, why, None).into())
            }
        }
    }
}

impl<'a, E: From<RequestError>> IntoFuture for RenewRequest<'a, E> {
    type Output = Result<RenewResponse, E>;
    type IntoFuture = Boxed<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.send())
    }
}

/// The result of a change of a key's TTL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum RenewResponse {
    /// The values have the new TTL. If the new deadline was in the past, they are deleted.
    #[non_exhaustive]
    Renewed {
        /// The number of replicas that have stored the change durably.
        replicas: u8,
        /// The number of fallbacks that have durably stored it as a hint for an unreachable
        /// replica.
        fallbacks: u8,
        /// The number of acknowledgements that the level needs.
        needed: u8,
    },
    /// The key has no value, or none that the request's context covers. Nothing was written.
    NotFound,
    /// The key has a value, but a condition does not hold. Nothing was written.
    ConditionNotMet,
}

impl RenewResponse {
    /// Whether the TTL was changed.
    pub fn is_renewed(&self) -> bool {
        matches!(self, RenewResponse::Renewed { .. })
    }

    /// Whether an available request changed the TTL with fewer replicas than its levels need.
    pub fn is_short(&self) -> bool {
        matches!(*self, RenewResponse::Renewed { replicas, fallbacks, needed }
            if replicas.saturating_add(fallbacks) < needed)
    }

    /// Interprets a reply whose outcome is known. Without a dot nothing was written, and `siblings`
    /// counts the values that the node found.
    #[doc(hidden)]
    pub fn from_reply(reply: &PutReply) -> Self {
        let PutReply { dot, owners: replicas, fallbacks, needed, siblings, .. } = *reply;
        match (dot, siblings) {
            (Some(_), _) => RenewResponse::Renewed { replicas, fallbacks, needed },
            (None, 0) => RenewResponse::NotFound,
            (None, 1..) => RenewResponse::ConditionNotMet,
        }
    }
}
