//! The library client: a pipelined connection to any node of a cluster, and to the replicas of its
//! keys. The crate `ringdove` has it as its module `client`.
//!
//! ```toml
//! [dependencies]
//! ringdove-client = { git = "URL" }
//! ```
//!
//! A cluster with a secret needs [`Credentials::token`], which needs `features = ["tls"]` and a C compiler.
//! The client brings its own reactor, so its futures can be awaited on any executor, tokio's too.
//!
//! The crate is tested on Linux only. It has fallbacks for other Unix systems, such as macOS, and
//! does not build for Windows or WebAssembly. Use the HTTP API there.
//!
//! ```no_run
//! use ringdove_client::{Client, ClientOptions, Key, Level};
//! use ringdove_client::rt;
//!
//! fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     rt::block_on(async {
//!         // A cluster with a secret needs `Some(credentials)`.
//!         let client = Client::open(&["127.0.0.1:7400"], ClientOptions::default(), None).await?;
//!         let key = Key::new("cart", b"ann")?;
//!         client.put(&key, "tea").level(Level::All).await?;
//!         let got = client.get(&key).await?;
//!         // This replaces exactly the values that `got` shows.
//!         client.put(&key, "tea, milk").context(got.context).await?;
//!         Ok(())
//!     })
//! }
//! ```
//!
//! A [`Client`] is cheap to clone, and its clones share the connections. A request is sent when it
//! is awaited. Up to 256 requests are in flight on each connection, and their replies come in any
//! order.
//!
//! A program usually keeps its client in a struct, and has its keys and values as borrowed text:
//!
//! ```no_run
//! use ringdove_client::{Client, ClientOptions, Key, RequestError};
//!
//! struct Notes {
//!     client: Client,
//! }
//!
//! impl Notes {
//!     async fn open(endpoint: &str) -> Result<Self, RequestError> {
//!         Ok(Notes { client: Client::open(&[endpoint], ClientOptions::default(), None).await? })
//!     }
//!
//!     async fn save(&self, title: &str, text: &str) -> Result<(), Box<dyn std::error::Error>> {
//!         self.client.put_text(&Key::text("notes", title)?, text).await?;
//!         Ok(())
//!     }
//! }
//! ```
//!
//! # Updates and retries
//!
//! [`Client::update`] reads a key, passes its values to a function, and writes the result so that it
//! replaces exactly those. It retries through the failure of a node. A plain [read](GetRequest::retry_for)
//! or [write](PutRequest::retry_for) can ask for the same retries. The manual's page
//! on a shopping cart shows both. In a bucket whose name begins with `json:`, the cluster merges concurrent
//! updates, and the function gets several values only if they disagree on a field.
//!
//! # Counters and collections
//!
//! A [`Counter`], [`Map`], [`Set`] or [`SortedSet`] merges concurrent writes by itself, so it never
//! has siblings to resolve:
//!
//! ```no_run
//! # use ringdove_client::{Client, Key};
//! # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
//! let visits = client.counter(&Key::new("stats", b"visits")?).add(1).await?;
//! let cart = client.map(&Key::new("cart", b"bob")?);
//! cart.increment("tea", 2).await?;
//! println!("visit {visits}: {:?}", cart.entries().await?);
//! # Ok(())
//! # }
//! ```
//!
//! # Conditions and leases
//!
//! A write with a condition, a [serial read](GetRequest::serial) and a [`Lease`] are *serial
//! operations*: those on one key are linearizable. They need a majority of the key's replicas.
//!
//! ```no_run
//! # use ringdove_client::{Client, Key};
//! # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
//! let name = Key::new("users", b"ann")?;
//! if !client.put(&name, "17").if_absent().await?.is_applied() {
//!     println!("the name belongs to {:?}", client.get(&name).serial().await?.bytes());
//! }
//! # Ok(())
//! # }
//! ```
//!
//! # Keys and status
//!
//! [`Client::keys`] lists the keys of a bucket, as a stream or page by page. A page that lacks a
//! quorum is an error. [`Client::status`] returns the health of the cluster.
//!
//! # Transactions
//!
//! In a serial bucket, [`Client::transaction`] tests, reads and writes several keys at once.
//!
//! # History
//!
//! In a bucket that keeps history, [`Client::history`] lists a key's versions, reads it at an earlier
//! time, reverts it, and finds the common ancestor of its siblings.
//!
//! # Waiting for changes
//!
//! [`Client::watch`] gives a stream of the states of one key, and [`Client::changes`] a stream of
//! the keys that change in a bucket. Both go on at another endpoint when their node fails.
//!
//! # Routing
//!
//! Every node takes every request, and forwards it if it is not a replica of the key. A busy client
//! saves that hop. After its first hundred requests it fetches the ring, and from then on it sends
//! such requests to a replica in the zone of the node that it is connected to. It follows changes
//! of the ring, and closes these connections after a minute without requests. Writes to counters
//! and collections, changes of a TTL and serial operations may still take a hop, to the preferred
//! replica of their key.
//!
//! The client measures the latency of each connection, and passes over a replica that is clearly
//! slower than another. A read for which its replica takes much longer than usual is *hedged*: it is
//! sent to the next best node as well. A write is never hedged, and a request follows the writes in
//! flight for its key.
//!
//! A request goes to the connected node instead if no such replica is up, accepts a connection at
//! the address that `ringdove members` shows, and keeps up with that node. So does a request that a
//! replica has refused. [`Client::endpoints_only`] turns routing off.
//!
//! # Failover
//!
//! When the connection breaks, or a reply does not come in time, the next request connects to
//! another endpoint. The client fails back to the first endpoint after about half a minute.
//!
//! Besides the endpoints that it was given, the client uses up to four members as endpoints. It
//! chooses them in the zone of its node, unless that is alone there, and follows them as members
//! join and leave. [`Client::endpoints_only`] turns that off.
//!
//! Requests in flight end like this:
//!
//! - A read or a question is retried at another node until its timeout.
//! - A write returns [`RequestError::Unknown`], because it may have happened.
//! - A change of the ring returns [`RequestError::Undecided`].
//!
//! A request that a node refuses because it is not ready is retried until its timeout. A write that
//! a node refuses because its disk is full or has failed is retried at another node.
//!
//! A client that knows several nodes does three more things:
//!
//! - A request that a node refuses for lack of replicas is retried once at each other endpoint,
//!   because that node may be cut off. The client stays with the node that serves it. If none does,
//!   the error is the first refusal.
//! - When the node has sent nothing for a second, the client sends it a heartbeat, and writes wait
//!   for the answer. Without an answer in another second, they go to another node. After half a
//!   minute without requests, heartbeats are 15 seconds apart. All these times grow with a
//!   [`ClientOptions::connect_timeout`] above its default.
//! - When requests take over 40 ms again and again, the client compares its node with another one in
//!   the same zone, by heartbeats, and moves there if its own is steadily three times as slow. No
//!   request fails or is repeated because of that. It returns to a first endpoint that was slow after
//!   about eight minutes, if that has recovered.
//!
//! # Typed errors
//!
//! A request fails with [`RequestError`], which has the reason of a failure as fields.
//!
//! ```no_run
//! use ringdove_client::{Client, ClientOptions, FailureReason, Key, Level, RequestError};
//!
//! # async fn example(key: Key) -> Result<(), RequestError> {
//! let client = Client::open(&["127.0.0.1:7400"], ClientOptions::default(), None).await?;
//! match client.get(&key).level(Level::All).await {
//!     Ok(got) => println!("{} values", got.values.len()),
//!     Err(RequestError::Refused(FailureReason::TooFewReplicasForRead { reachable, .. })) => {
//!         println!("only {reachable} replicas are reachable");
//!     }
//!     Err(other) => return Err(other),
//! }
//! # Ok(())
//! # }
//! ```
//!
//! Invariant: an unknown outcome is reported as unknown, never as a success or a failure.

/// Compiles the example of the README.
#[cfg(doctest)]
#[doc = include_str!("README.md")]
struct Readme;

mod backoff;
mod checks;
mod conditional;
mod connection;
mod dial;
mod direct;
mod endpoints;
mod error;
mod failover;
mod heartbeat;
mod history;
mod invalid;
mod keys;
mod latency;
mod lease;
mod operation_id;
mod permits;
mod policies;
mod pool;
mod renew;
mod request;
mod response;
mod retry_policy;
mod retrying;
mod ring_changes;
mod routes;
mod serial;
mod spares;
mod stable;
mod staggered;
mod status;
mod submit;
#[cfg(test)]
mod tests;
mod transaction;
mod types;
mod update;
mod watch;

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

pub use conditional::{ConditionalRequest, ConditionalResponse};
pub use error::{DialFailure, NotStable, RequestError, Unknown};
pub use history::{History, Snapshot};
pub use invalid::InvalidRequest;
pub use keys::{KeyStream, KeysRequest, ListError, ListedKey, ListedPage};
pub use lease::{
    AcquireRequest, Acquisition, Lease, LeaseGrant, LeaseGuard, LeaseLoss, LeaseRenewal,
};
pub use renew::{RenewRequest, RenewResponse};
pub use request::{GetRequest, PutRequest};
pub use response::{GetResponse, PutResponse};
pub use retrying::Retrying;
pub use serial::{SerialGetRequest, Versioned};
pub use stable::StableRequest;
pub use submit::Pending;
pub use transaction::{TransactionRequest, TransactionResponse};
#[doc(hidden)]
pub use types::Terms;
pub use types::{CommandRequest, CommandResponse, Counter, Map, Page, Selection, Set, SortedSet};
pub use update::{Update, UpdateRequest};
pub use watch::{Feed, FeedEvent, FeedRequest, KeyWatch, WatchRequest};

#[doc(inline)]
pub use ringdove_io::rt;
#[doc(inline)]
pub use ringdove_io::security;
#[doc(inline)]
pub use ringdove_protocol::key;

// The types that the items above name, so that a program needs none of the internal modules.
#[doc(no_inline)]
pub use ringdove_io::security::Credentials;
#[doc(inline)]
pub use ringdove_protocol::causality::{Actor, Dot, DotSet, Meta, Value};
#[doc(no_inline)]
pub use ringdove_protocol::key::Key;
#[doc(inline)]
pub use ringdove_protocol::ring::{
    BadCopies, BadEventClasses, BadPattern, BucketPattern, BucketPolicy, ClusterId, Copies,
    EventClasses, MemberNumber, NodeId, PolicyEdit, Token,
};
#[doc(inline)]
pub use ringdove_protocol::types::{Amount, Content, Contribution, DataType, Decimal, Score};
#[doc(inline)]
pub use ringdove_protocol::wire::{
    Ancestry, Answer, BadFeedCursor, BadTransaction, BadVersion, BadWriter, Basis, ChangeOutcome,
    ChangePlan, ChangeSet, ChangedKey, CommandError, Condition, Denial, Description, Explanation,
    FailureCode, FailureReason, FeedCursor, Finding, GetReply, HintInfo, HistoryError, KeyInfo,
    KeyPage, KeyVersion, LatencyInfo, LeaseInfo, Level, LogStats, MemberInfo, OtherFailure,
    Outcome, PartitionInfo, PastMember, PlacementInfo, PlanInfo, PlanWarning, PlannedLink,
    PlannedMember, ProposedChange, PutReply, Question, ReplicaInfo, RequiredRole, RevertOutcome,
    Reverted, RingInfo, RingMember, RingRequest, ShownValue, SiblingInfo, SiblingList, Source,
    Status, UnmetLevel, ValueInfo, Version, VersionPage, VersionPlace, Welcome, WriteKind,
    ZoneChange, ZoneInfo,
};

use dial::ClientIdentity;
use pool::{ConnectTimeouts, Pool};
use retry_policy::millis;
use ringdove_protocol::timeouts::TimeoutFactor;
use ringdove_protocol::wire::{
    Consistency, Get, Hello, NAME_BYTES_MAX, Purpose, Put, Request, Response,
};

/// Options that all requests of a client share.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientOptions {
    /// The client's name, which is stored with every value that it writes. At most 256 bytes.
    pub name: String,
    /// How long a node may take for a request, unless the request sets its own timeout. A change of
    /// the ring may take longer: the client waits up to 22 seconds for its outcome.
    pub timeout: Duration,
    /// How long one endpoint may take to accept this client, from the lookup of its name on. A third
    /// of it, but at least a second, is the interval and the timeout of heartbeats.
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

/// A client of a cluster. Clones share their connections.
///
/// `E` is the error type of its requests. [`Client::with_error_type`] changes it.
#[derive(Debug, Clone)]
pub struct Client<E = RequestError> {
    pool: Arc<Pool>,
    options: Arc<ClientOptions>,
    /// Whether requests may go straight to the replicas of their keys.
    is_routed: bool,
    /// Whether requests are sent even if their connection has its limit of them in flight.
    exceeds_limit: bool,
    timeout_factor: TimeoutFactor,
    error: PhantomData<fn() -> E>,
}

impl Client {
    /// Connects to the first endpoint that accepts this client. An endpoint is `host:port`, with a
    /// host name or an address. Nodes that are already serving are preferred. One endpoint is enough,
    /// because the client then [fails over](self#failover) to the other members too.
    ///
    /// A cluster with a secret needs `credentials`. Then all traffic is encrypted, and each node
    /// must prove that it has the secret before the client sends it anything.
    pub async fn open<S: AsRef<str>>(
        endpoints: &[S],
        options: ClientOptions,
        credentials: Option<Credentials>,
    ) -> Result<Self, RequestError> {
        let limit = options.connect_timeout;
        let client = Client::open_within(limit, endpoints, options, credentials).await?;
        client.follow_members().await;
        Ok(client)
    }

    /// Lets a client from [`Client::open_within`] fail over to the members of its cluster.
    #[doc(hidden)]
    pub async fn follow_members(&self) {
        self.pool.follow_members().await;
    }

    /// Like [`Client::open`], but each endpoint may take `limit` to accept this client. The client still
    /// fails over as soon as [`ClientOptions::connect_timeout`] has it, but only to its endpoints.
    #[doc(hidden)]
    pub async fn open_within<S: AsRef<str>>(
        limit: Duration,
        endpoints: &[S],
        options: ClientOptions,
        credentials: Option<Credentials>,
    ) -> Result<Self, RequestError> {
        if endpoints.is_empty() {
            return Err(InvalidRequest::NoEndpoints.into());
        }
        if options.name.len() > NAME_BYTES_MAX {
            return Err(InvalidRequest::NameTooLong { bytes: options.name.len() }.into());
        }
        let endpoints = endpoints.iter().map(|endpoint| endpoint.as_ref().to_owned()).collect();
        let purpose = Purpose::Client { name: options.name.clone() };
        let patience_ms = Some(millis(limit));
        let hello = Hello { patience_ms, ..Hello::new(purpose) };
        let pool = Arc::new(Pool::new(
            endpoints,
            ClientIdentity { hello, credentials, cluster: Default::default() },
            ConnectTimeouts { dial: limit, failover: options.connect_timeout },
        ));
        pool.connection().await?;
        Ok(Client {
            pool,
            options: Arc::new(options),
            is_routed: true,
            exceeds_limit: false,
            timeout_factor: TimeoutFactor::ONE,
            error: PhantomData,
        })
    }
}

impl<E: From<RequestError>> Client<E> {
    /// A clone whose requests fail with another error type, such as the program's own. It shares the connection.
    pub fn with_error_type<F: From<RequestError>>(&self) -> Client<F> {
        let (pool, options) = (Arc::clone(&self.pool), Arc::clone(&self.options));
        let Client { is_routed, exceeds_limit, timeout_factor, .. } = *self;
        Client { pool, options, is_routed, exceeds_limit, timeout_factor, error: PhantomData }
    }

    /// A clone that sends all requests to an endpoint, and never connects to other members. Use it
    /// if clients must stay behind a proxy, or if there are too many of them for a connection from
    /// each to every node. Drop the original, which goes on following the members.
    pub fn endpoints_only(&self) -> Self {
        Client { pool: self.pool.restricted(), is_routed: false, ..self.with_error_type() }
    }

    /// A clone that multiplies the deadlines which [`ClientOptions`] cannot state: the wait for a ring
    /// change, and the wait for a node's own report of a timeout.
    #[doc(hidden)]
    pub fn with_timeout_factor(&self, timeout_factor: TimeoutFactor) -> Self {
        Client { timeout_factor, ..self.with_error_type() }
    }

    /// A clone whose requests do not wait while their connection is full. A node sheds load only
    /// from such clients, and a benchmark with a fixed rate has to be one.
    #[doc(hidden)]
    pub fn without_backpressure(&self) -> Self {
        Client { exceeds_limit: true, ..self.with_error_type() }
    }

    /// How the connected node described itself in the handshake. `None` while there is no
    /// connection.
    pub fn node(&self) -> Option<Welcome> {
        self.pool.usable_connection().map(|connection| connection.welcome.clone())
    }

    /// Builds a read.
    pub fn get(&self, key: &Key) -> GetRequest<'_, E> {
        let get = Get {
            key: key.clone(),
            floor: Bytes::new(),
            level: Level::default(),
            timeout_ms: millis(self.options.timeout),
            forwarded: false,
        };
        GetRequest { client: self, get, options: Consistency::default().options() }
    }

    /// Builds a write. By default it replaces all values that its coordinator can see. The value is
    /// owned or static; [`Client::put_text`] takes any `&str`.
    pub fn put(&self, key: &Key, value: impl Into<Bytes>) -> PutRequest<'_, E> {
        self.write(key, Some(value.into()))
    }

    /// Like [`Client::put`], for borrowed text, which it copies.
    pub fn put_text(&self, key: &Key, value: &str) -> PutRequest<'_, E> {
        self.put(key, value.to_owned())
    }

    /// Builds a delete. By default it deletes all values that its coordinator can see.
    pub fn delete(&self, key: &Key) -> PutRequest<'_, E> {
        self.write(key, None)
    }

    fn write(&self, key: &Key, value: Option<Bytes>) -> PutRequest<'_, E> {
        let put = Put {
            key: key.clone(),
            value,
            basis: Basis::Overwrite,
            level: Level::default(),
            strict: false,
            operation: operation_id::draw(),
            again: false,
            writer: self.options.name.clone(),
            timeout_ms: millis(self.options.timeout),
            forwarded: false,
        };
        PutRequest { client: self, put, ttl: None, options: Consistency::default().options() }
    }

    /// Asks about the cluster or a key's history, or requests a change of the ring. A change is
    /// sent only once. If no node reports its outcome, the error is
    /// [`RequestError::Undecided`].
    pub async fn ask(&self, question: Question) -> Result<Answer, E> {
        match self.execute(Request::Question(question)).await? {
            Response::Answer(answer) => Ok(answer),
            other => {
                let why = format!("the node answered a question with {}", other.kind());
                Err(RequestError::Protocol(why).into())
            }
        }
    }
}
