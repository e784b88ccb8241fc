//! Conditional writes and deletes: `client.put(&key, value).if_absent().await`.
//!
//! Invariant: a condition that is not met is a result, and an unknown outcome is an error. A
//! conditional write is never sent again after an unknown outcome.

use std::future::IntoFuture;
use std::num::NonZeroU128;
use std::time::Duration;

use bytes::Bytes;

use super::request::Boxed;
use super::serial::{Serial, refuse_option, unfit_option, unfitting};
use super::{InvalidRequest, PutRequest, RequestError};
use ringdove_protocol::causality::Dot;
use ringdove_protocol::wire::{Basis, Command, CommandResult, Condition, Expiry, Version};

impl<'a, E: From<RequestError>> PutRequest<'a, E> {
    /// Writes only if the key does not exist, as any type.
    pub fn if_absent(self) -> ConditionalRequest<'a, E> {
        self.only_if(Condition::Absent)
    }

    /// Writes or deletes only if the key exists, as any type.
    pub fn if_present(self) -> ConditionalRequest<'a, E> {
        self.only_if(Condition::Present)
    }

    /// Writes or deletes only if the key has this value. If the key has siblings that differ, the
    /// request fails with [`CommandError::Siblings`](super::CommandError::Siblings).
    pub fn if_value(self, value: impl Into<Bytes>) -> ConditionalRequest<'a, E> {
        self.only_if(Condition::Equals(value.into()))
    }

    /// Writes or deletes only if the key has this version, so that nothing has written it since it
    /// was read. This also resolves the siblings that were read.
    pub fn if_version(self, version: Version) -> ConditionalRequest<'a, E> {
        self.only_if(Condition::Version(vec![version]))
    }

    /// Writes or deletes only if the key meets any kind of condition.
    pub fn only_if(self, condition: Condition) -> ConditionalRequest<'a, E> {
        ConditionalRequest { write: self, condition }
    }
}

/// A write or delete with a condition. Await it to send it.
///
/// It is linearizable with the other conditional writes and the serial reads of its key. It needs a
/// majority of all replicas, whatever the bucket's policy says. It keeps the TTL, the timeout and
/// the operation ID of the [`PutRequest`], and cannot be combined with a context, `blind`, `local`,
/// `available` or a level other than a quorum.
///
/// | result | what has happened |
/// |---|---|
/// | [`ConditionalResponse::Applied`] | the condition was met, and a majority has the write |
/// | [`ConditionalResponse::ConditionNotMet`] | nothing was written |
/// | the error `Unknown` | the write takes effect once or never; a serial read shows the key |
/// | any other error | nothing was written |
///
/// ```no_run
/// # use ringdove_client::{Client, Key, RequestError};
/// # async fn example(client: Client, key: Key) -> Result<(), RequestError> {
/// // Compare and swap: append to the value, without losing a concurrent change.
/// loop {
///     let read = client.get(&key).serial().await?;
///     let Some(version) = read.version else { break };
///     let longer = [read.bytes().map_or(&[][..], |old| &old[..]), b"!"].concat();
///     if client.put(&key, longer).if_version(version).await?.is_applied() {
///         break;
///     }
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
#[must_use = "it is sent when it is awaited"]
pub struct ConditionalRequest<'a, E = RequestError> {
    write: PutRequest<'a, E>,
    condition: Condition,
}

/// The result of a conditional write whose outcome is known.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use = "the condition may not have been met"]
#[non_exhaustive]
pub enum ConditionalResponse {
    /// The condition was met, and the write or the delete is done.
    #[non_exhaustive]
    Applied {
        /// The key's new version. After a delete it is [`Version::ABSENT`].
        version: Version,
        /// The dot of the new value. A delete has none.
        dot: Option<Dot>,
        /// The causal context, which covers the new value.
        context: Bytes,
    },
    /// The condition was not met. Nothing was written.
    #[non_exhaustive]
    ConditionNotMet {
        /// The version that the key had: see [`Versioned::version`](super::Versioned::version).
        version: Option<Version>,
    },
}

impl ConditionalResponse {
    /// Whether the condition was met, and the write is done.
    pub fn is_applied(&self) -> bool {
        matches!(self, ConditionalResponse::Applied { .. })
    }

    /// The key's version after the request, whether it was applied or not.
    pub fn version(&self) -> Option<Version> {
        match *self {
            ConditionalResponse::Applied { version, .. } => Some(version),
            ConditionalResponse::ConditionNotMet { version } => version,
        }
    }
}

impl<E: From<RequestError>> ConditionalRequest<'_, E> {
    /// Gives the value a TTL: see [`PutRequest::ttl`].
    pub fn ttl(self, ttl: Duration) -> Self {
        ConditionalRequest { write: self.write.ttl(ttl), ..self }
    }

    /// Keeps the value from getting the default TTL of its bucket's policy.
    pub fn no_default_ttl(self) -> Self {
        ConditionalRequest { write: self.write.no_default_ttl(), ..self }
    }

    /// How long the node may take. The default is the timeout in the client's options.
    pub fn timeout(self, timeout: Duration) -> Self {
        ConditionalRequest { write: self.write.timeout(timeout), ..self }
    }

    /// Sets the operation ID, which is stored with the value. The default is a random one.
    ///
    /// A repeated write that finds the value of its first attempt is applied without writing. If
    /// that value has been replaced or deleted since, the condition is reported as not met.
    pub fn operation(self, operation: u128) -> Self {
        ConditionalRequest { write: self.write.retry(operation), ..self }
    }

    /// Sends the request and waits for the reply. Awaiting the request does the same.
    pub async fn send(self) -> Result<ConditionalResponse, E> {
        let operation = self.write.put.operation;
        self.execute().await.map_err(|mut error| {
            if let RequestError::Unknown(unknown) = &mut error {
                unknown.why =
                    format!("{}, and only a serial read can tell the outcome", unknown.why);
                unknown.operation = operation;
                unknown.reply.iter_mut().for_each(|reply| reply.operation = operation);
            }
            error.into()
        })
    }

    async fn execute(self) -> Result<ConditionalResponse, RequestError> {
        let (client, condition) = (self.write.client, self.condition);
        let write = self.write.into_write();
        write.check().map_err(InvalidRequest::Writer)?;
        let has_basis = (write.put.basis != Basis::Overwrite).then_some("a context or `blind`");
        refuse_option(unfit_option(write.put.level, write.options).or(has_basis))?;

        let mut serial = Serial::new(&write.put.key, write.put.timeout_ms);
        serial.no_default_ttl = write.options.no_default_ttl;
        let command = match write.put.value {
            Some(value) => {
                serial.operation = NonZeroU128::new(write.put.operation);
                serial.age_ms = write.age_ms;
                let expiry = write.ttl.map_or(Expiry::Never, |ttl| Expiry::In(ttl.ms));
                Command::SetIf { condition, value, expiry, get: false }
            }
            None => Command::DeleteIf { condition },
        };
        match serial.run(client, [command, Command::Read { bytes: false }]).await? {
            [CommandResult::Unmet(_), CommandResult::State(state)] => {
                Ok(ConditionalResponse::ConditionNotMet { version: state.version })
            }
            [CommandResult::Content(_) | CommandResult::Count(_), CommandResult::State(state)] => {
                Ok(ConditionalResponse::Applied {
                    version: state.version.ok_or_else(|| unfitting(true))?,
                    dot: state.values.first().map(|value| value.dot),
                    context: state.context,
                })
            }
            _ => Err(unfitting(true)),
        }
    }
}

impl<'a, E: From<RequestError>> IntoFuture for ConditionalRequest<'a, E> {
    type Output = Result<ConditionalResponse, E>;
    type IntoFuture = Boxed<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.send())
    }
}
