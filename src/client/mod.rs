//! The library client: one pipelined connection to any node of a cluster.
//!
//! ```no_run
//! use ringdove::client::{Client, ClientError, ClientOptions, Key, Level};
//! use ringdove::rt;
//!
//! fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     rt::block_on(async {
//!         let client = Client::connect(&["127.0.0.1:7400"], ClientOptions::default()).await?;
//!         let key = Key::new("cart", b"ann")?;
//!         client.put(&key, "tea").level(Level::All).await?;
//!         let got = client.get(&key).await?;
//!         // Whatever `got` shows, this replaces it, and nothing else.
//!         client.put(&key, "tea, milk").context(got.context).await?;
//!         Ok(())
//!     })
//! }
//! ```
//!
//! A [`Client`] is cheap to clone; its clones share the connection. Requests are sent as they are
//! awaited, answers come in any order, up to 256 are under way at a time.
//!
//! When the connection breaks, or an answer does not come in time, the next request opens another one, to another
//! endpoint. The client returns to the first endpoint after half a minute or so. Requests under way end like this:
//!
//! | request | the client |
//! |---|---|
//! | a read or a question | retries elsewhere while there is time |
//! | a write | returns [`ClientError::Unknown`]: it may have happened |
//! | a change of the ring | returns [`ClientError::Undecided`] |
//! | any request that a node refused because it is not ready | waits, or asks another node, while there is time |
//! | a write that a node refused because its disk is full or has failed | asks another node |
//!
//! Invariant: an unknown outcome is reported as unknown, never as a success or a failure. Not here: the replicas of a
//! key. Every node takes every request and forwards it.

mod checks;
mod connection;
mod dial;
mod error;
mod failover;
mod permits;
mod pool;
mod request;
mod response;
mod retry_policy;
mod stable;
mod staggered;
mod submit;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

pub use error::{ClientError, EndpointError, NotStable, Unknown};
pub use request::{GetRequest, PutRequest};
pub use response::{GetResponse, PutResponse};
pub use stable::StableRequest;
pub use submit::Pending;

// The types that the items above name, so that a program needs none of the internal modules.
#[doc(inline)]
pub use crate::causality::{Actor, Dot, DotSet, Meta, Value};
#[doc(no_inline)]
pub use crate::key::Key;
#[doc(inline)]
pub use crate::ring::{ClusterId, MemberNumber, NodeId, Token};
#[doc(no_inline)]
pub use crate::security::Credentials;
#[doc(inline)]
pub use crate::wire::{
    Answer, Basis, ChangeOutcome, Explanation, Failure, FailureCode, Finding, Get, GetReply,
    HintInfo, KeyInfo, KeyPage, Level, LogStats, MemberInfo, Message, Outcome, PartitionInfo,
    PlanInfo, PlannedLink, PlannedMember, ProposedChange, Put, PutReply, Question, ReplicaInfo,
    RingInfo, RingMember, SiblingInfo, SiblingList, Source, Status, ValueInfo, Welcome,
};

use crate::wire::{Hello, NAME_BYTES_MAX, Purpose};
use dial::ClientIdentity;
use pool::Pool;
use request::millis;

ringdove_core::released_names!(client);

/// Options that all requests of a client share.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientOptions {
    /// The client's name; stored with every value that it writes. At most 256 bytes.
    pub name: String,
    /// The time that a node may take for a request, unless the request sets its own. A change of the ring may take
    /// longer: until the node reports the outcome, or for 22 seconds.
    pub timeout: Duration,
    /// The time that one endpoint has to accept this client.
    pub connect_timeout: Duration,
}

impl Default for ClientOptions {
    fn default() -> Self {
        ClientOptions {
            name: "client".to_owned(),
            timeout: Duration::from_secs(5),
            connect_timeout: Duration::from_secs(3),
        }
    }
}

/// A client of a cluster. Clones share one connection.
#[derive(Debug, Clone)]
pub struct Client {
    pool: Arc<Pool>,
    options: Arc<ClientOptions>,
}

impl Client {
    /// Opens a connection to the first endpoint (`host:port`, a name or an address) that accepts it. Endpoints whose
    /// node already serves are preferred.
    pub async fn connect<E: AsRef<str>>(
        endpoints: &[E],
        options: ClientOptions,
    ) -> Result<Client, ClientError> {
        Client::open(endpoints, options, None).await
    }

    /// The same for a cluster that has a secret: everything is encrypted, and each node must prove that it has the secret
    /// before it is told anything.
    pub async fn connect_with<E: AsRef<str>>(
        endpoints: &[E],
        options: ClientOptions,
        credentials: Credentials,
    ) -> Result<Client, ClientError> {
        Client::open(endpoints, options, Some(credentials)).await
    }

    async fn open<E: AsRef<str>>(
        endpoints: &[E],
        options: ClientOptions,
        credentials: Option<Credentials>,
    ) -> Result<Client, ClientError> {
        if endpoints.is_empty() {
            return Err(ClientError::Invalid(
                "no endpoint was given; name at least one HOST:PORT".to_owned(),
            ));
        }
        check_name(&options.name)?;
        let endpoints = endpoints.iter().map(|endpoint| endpoint.as_ref().to_owned()).collect();
        let purpose = Purpose::Client { name: options.name.clone() };
        let patience_ms = Some(millis(options.connect_timeout));
        let hello = Hello { patience_ms, ..Hello::new(purpose) };
        let pool = Arc::new(Pool::new(
            endpoints,
            ClientIdentity { hello, credentials },
            options.connect_timeout,
        ));
        pool.connection().await?;
        Ok(Client { pool, options: Arc::new(options) })
    }

    /// The connected node's description of itself in the handshake; `None` while there is no connection.
    pub fn node(&self) -> Option<Welcome> {
        self.pool.usable_connection().map(|connection| connection.welcome.clone())
    }

    /// A read.
    pub fn get(&self, key: &Key) -> GetRequest<'_> {
        let get = Get {
            key: key.clone(),
            floor: Bytes::new(),
            level: Level::default(),
            timeout_ms: millis(self.options.timeout),
            forwarded: false,
        };
        GetRequest { client: self, get }
    }

    /// A write. Unless told otherwise it replaces all values that its coordinator can see.
    pub fn put(&self, key: &Key, value: impl Into<Bytes>) -> PutRequest<'_> {
        self.write(key, Some(value.into()))
    }

    /// A delete. Unless told otherwise it deletes all values that its coordinator can see.
    pub fn delete(&self, key: &Key) -> PutRequest<'_> {
        self.write(key, None)
    }

    fn write(&self, key: &Key, value: Option<Bytes>) -> PutRequest<'_> {
        let put = Put {
            key: key.clone(),
            value,
            basis: Basis::Overwrite,
            level: Level::default(),
            strict: false,
            operation: rand::random(),
            again: false,
            writer: self.options.name.clone(),
            timeout_ms: millis(self.options.timeout),
            forwarded: false,
        };
        PutRequest { client: self, put }
    }

    /// Asks about the cluster or a key's history, or for a change of the ring. A change is sent once: when no node
    /// reports its outcome, that is an error, [`ClientError::Undecided`].
    pub async fn ask(&self, question: Question) -> Result<Answer, ClientError> {
        match self.submit(Message::Question(question)).await? {
            Message::Answer(answer) => Ok(answer),
            other => Err(ClientError::Protocol(format!(
                "the node answered a question with {}",
                other.kind()
            ))),
        }
    }
}

fn check_name(name: &str) -> Result<(), ClientError> {
    if name.len() <= NAME_BYTES_MAX {
        return Ok(());
    }
    let len = name.len();
    let words = format!("the client's name has {len} bytes; use at most {NAME_BYTES_MAX}");
    Err(ClientError::Invalid(words))
}
