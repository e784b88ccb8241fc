//! Transactions on the keys of a serial bucket: `client.transaction("serial:bank").put(…).await`.
//!
//! Invariant: a transaction that writes is never sent again after an unknown outcome.

use std::future::IntoFuture;
use std::time::Duration;

use bytes::Bytes;

use super::request::{Boxed, whole_millis};
use super::retry_policy::millis;
use super::serial::unfitting;
use super::{Client, InvalidRequest, RequestError, Versioned};
use ringdove_protocol::wire::{
    Condition, Request, Response, Transacted, Transaction, TransactionStep, Version,
};

impl<E: From<RequestError>> Client<E> {
    /// Begins to build a transaction on the keys of a [serial bucket](ringdove_protocol::key::SERIAL_PREFIX).
    pub fn transaction(&self, bucket: impl Into<String>) -> TransactionRequest<'_, E> {
        let transaction = Transaction::new(bucket);
        TransactionRequest { client: self, transaction, timeout: self.options.timeout }
    }
}

/// A transaction. Await it to send it.
///
/// If all its conditions are met, its reads, writes and deletes take effect together, in the order in
/// which they were added. It needs a majority of the bucket's replicas.
///
/// | result | what has happened |
/// |---|---|
/// | [`TransactionResponse::Committed`] | the conditions were met, and a majority has the writes |
/// | [`TransactionResponse::ConditionNotMet`] | nothing was written |
/// | the error `Unknown` | all writes take effect once, or none ever does |
/// | any other error | nothing was written |
///
/// ```no_run
/// # use ringdove_client::{Client, RequestError};
/// # async fn example(client: Client) -> Result<(), RequestError> {
/// let transfer = client.transaction("serial:bank").if_value("ann", "10").if_absent("bob");
/// if transfer.put("ann", "3").put("bob", "7").await?.is_committed() {
///     println!("bob has 7");
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
#[must_use = "it is sent when it is awaited"]
pub struct TransactionRequest<'a, E = RequestError> {
    client: &'a Client<E>,
    transaction: Transaction,
    timeout: Duration,
}

/// The result of a transaction whose outcome is known.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use = "a condition may not have been met"]
#[non_exhaustive]
pub enum TransactionResponse {
    /// All conditions were met.
    #[non_exhaustive]
    Committed {
        /// For each read, write and delete, its key as it has left it. Only the result of a read has
        /// the bytes of the value.
        results: Vec<Versioned>,
    },
    /// A condition was not met. Nothing was written.
    #[non_exhaustive]
    ConditionNotMet {
        /// The index of the first such condition, in the order in which they were added.
        index: usize,
    },
}

impl TransactionResponse {
    /// Whether all conditions were met, and the writes are done.
    pub fn is_committed(&self) -> bool {
        matches!(self, TransactionResponse::Committed { .. })
    }

    /// The results of a committed transaction. Otherwise there are none.
    pub fn results(&self) -> &[Versioned] {
        match self {
            TransactionResponse::Committed { results } => results,
            TransactionResponse::ConditionNotMet { .. } => &[],
        }
    }
}

impl<E: From<RequestError>> TransactionRequest<'_, E> {
    /// Requires that a key does not exist, as any type.
    pub fn if_absent(self, key: impl AsRef<[u8]>) -> Self {
        self.only_if(key, Condition::Absent)
    }

    /// Requires that a key exists, as any type.
    pub fn if_present(self, key: impl AsRef<[u8]>) -> Self {
        self.only_if(key, Condition::Present)
    }

    /// Requires that a key has this value.
    pub fn if_value(self, key: impl AsRef<[u8]>, value: impl Into<Bytes>) -> Self {
        self.only_if(key, Condition::Equals(value.into()))
    }

    /// Requires that a key has this version, so that nothing has written it since it was read.
    pub fn if_version(self, key: impl AsRef<[u8]>, version: Version) -> Self {
        self.only_if(key, Condition::Version(vec![version]))
    }

    /// Requires that a key meets any kind of condition.
    pub fn only_if(mut self, key: impl AsRef<[u8]>, condition: Condition) -> Self {
        self.transaction.conditions.push((Bytes::copy_from_slice(key.as_ref()), condition));
        self
    }

    /// Reads a key.
    pub fn get(self, key: impl AsRef<[u8]>) -> Self {
        self.step(key.as_ref(), TransactionStep::Get)
    }

    /// Replaces a key by a value.
    pub fn put(self, key: impl AsRef<[u8]>, value: impl Into<Bytes>) -> Self {
        self.step(key.as_ref(), TransactionStep::Put(value.into(), None))
    }

    /// Replaces a key by a value that expires.
    pub fn put_with_ttl(
        self,
        key: impl AsRef<[u8]>,
        value: impl Into<Bytes>,
        ttl: Duration,
    ) -> Self {
        self.step(key.as_ref(), TransactionStep::Put(value.into(), Some(whole_millis(ttl))))
    }

    /// Deletes a key, whatever its type.
    pub fn delete(self, key: impl AsRef<[u8]>) -> Self {
        self.step(key.as_ref(), TransactionStep::Delete)
    }

    /// How long the node may take. The default is the timeout in the client's options.
    pub fn timeout(self, timeout: Duration) -> Self {
        TransactionRequest { timeout, ..self }
    }

    fn step(mut self, key: &[u8], step: TransactionStep) -> Self {
        self.transaction.steps.push((Bytes::copy_from_slice(key), step));
        self
    }

    /// Sends the transaction and waits for the reply. Awaiting the request does the same.
    pub async fn send(self) -> Result<TransactionResponse, E> {
        let operation = self.transaction.operation(&self.client.options.name);
        let operation =
            operation.map_err(|why| RequestError::from(InvalidRequest::Transaction(why)))?;
        let request = Request::Operation(operation.with_timeout_ms(millis(self.timeout)));
        let outcome = match self.client.execute(request).await? {
            Response::Results(answer) => self.transaction.outcome(answer.results),
            _ => None,
        };
        match outcome {
            Some(Transacted::Committed(states)) => Ok(TransactionResponse::Committed {
                results: states.into_iter().map(Versioned::from).collect(),
            }),
            Some(Transacted::Unmet(index)) => Ok(TransactionResponse::ConditionNotMet { index }),
            Some(Transacted::Untestable(_, error)) => Err(RequestError::Command(error).into()),
            None => Err(unfitting(self.transaction.writes()).into()),
        }
    }
}

impl<'a, E: From<RequestError>> IntoFuture for TransactionRequest<'a, E> {
    type Output = Result<TransactionResponse, E>;
    type IntoFuture = Boxed<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.send())
    }
}
