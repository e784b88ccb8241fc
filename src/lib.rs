//! Ringdove is a leaderless, Dynamo-style key-value store: any node takes any request. A write with the
//! context of its read never replaces a value that its writer has not seen, so concurrent ones are kept as
//! siblings. A write without a context overwrites what its replicas have.
//!
//! By default a request needs a quorum. With
//! [`available`](client::PutRequest::available), or in a bucket with that policy, every node also
//! takes writes while the network is split. This crate is a node, a client, and the `ringdove`
//! command. [`docs`] is the manual.
//!
//! ```toml
//! [dependencies]
//! ringdove = { git = "URL", default-features = false, features = ["rt-async-std"] }
//! ```
//!
//! A program that only talks to a cluster should depend on `ringdove-client` instead. That crate is the
//! module [`client`], and builds without the database. A node needs Linux; [`client`] names its own platforms.
//!
//! # A node in your program, and a client
//!
//! ```
//! use ringdove::client::{Client, ClientOptions, Key};
//! use ringdove::rt;
//! use ringdove::server::{Node, NodeConfig};
//!
//! // Listens on 127.0.0.1:7400, and keeps its data in the directory `data`.
//! let config = NodeConfig::new("data");
//! # let home = tempfile::tempdir()?;
//! # let (data, pages) = (home.path().join("data"), Some(home.path().to_owned()));
//! # let config = NodeConfig { listen: ([127, 0, 0, 1], 0).into(), data, pages, ..config };
//! let node = Node::start(config)?;
//!
//! rt::block_on(async {
//!     let endpoints = [node.addr().to_string()];
//!     let client = Client::open(&endpoints, ClientOptions::default(), None).await?;
//!     let cart = Key::new("carts", b"ann")?;
//!     client.put(&cart, "tea").await?;
//!
//!     let read = client.get(&cart).await?;
//!     assert_eq!(read.bytes().unwrap(), "tea");
//!     // Replaces the value that was read. A concurrent write stays beside it.
//!     client.put(&cart, "tea, milk").context(read.context).await?;
//!     Ok::<_, Box<dyn std::error::Error>>(())
//! })?;
//! node.stop();
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! A node without seeds is a cluster of its own. With [`seeds`](server::NodeConfig::seeds) it
//! founds a cluster with the nodes that have the same list, or joins the one that it finds there.
//! `examples/cart.rs` merges a conflict between two sides of a split.
//!
//! # On tokio
//!
//! The client brings its own reactor, so its futures can be awaited on any executor, tokio's too.
//! Two things are different there: a node blocks while it starts and stops, so give it to
//! [`spawn_blocking`][tokio], and use `.await` in the place of [`rt::block_on`], which would hold
//! up a thread of tokio.
//!
//! ```
//! use ringdove::client::{Client, ClientOptions, Key};
//! use ringdove::server::{Node, NodeConfig};
//! use tokio::task::spawn_blocking;
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let config = NodeConfig::new("data");
//! #   let home = tempfile::tempdir()?;
//! #   let (data, pages) = (home.path().join("data"), Some(home.path().to_owned()));
//! #   let config = NodeConfig { listen: ([127, 0, 0, 1], 0).into(), data, pages, ..config };
//!     let node = spawn_blocking(|| Node::start(config)).await??;
//!     let endpoints = [node.addr().to_string()];
//!     let client = Client::open(&endpoints, ClientOptions::default(), None).await?;
//!
//!     // A clone shares the connection, and can be moved into a task.
//!     let writer = client.clone();
//!     let write = tokio::spawn(async move {
//!         let key = Key::new("carts", b"ann")?;
//!         writer.put(&key, "tea").await?;
//!         Ok::<_, Box<dyn std::error::Error + Send + Sync>>(key)
//!     });
//!     let key = write.await?.map_err(|error| error.to_string())?;
//!     assert_eq!(client.get(&key).await?.bytes().unwrap(), "tea");
//!
//!     spawn_blocking(|| node.stop()).await?;
//!     Ok(())
//! }
//! ```
//!
//! [tokio]: https://docs.rs/tokio/latest/tokio/task/fn.spawn_blocking.html
//!
//! # Features
//!
//! | feature | default | what it adds |
//! |---|---|---|
//! | `cli` | yes | the `ringdove` command, and the crates that it needs |
//! | `http` | yes | the HTTP front of a node |
//! | `lua` | yes | [scripts](crate::docs::scripts) for Redis clients. It compiles Lua 5.1 from C |
//! | `rt-async-std` | yes | everything that waits runs on async-std |
//! | `rt-smol` | no | everything that waits runs on smol; needs `default-features = false` |
//!
//! # Modules
//!
//! | module | contents |
//! |---|---|
//! | [`client`] | requests to a cluster, and every type that they name |
//! | [`key`] | buckets, keys and their limits |
//! | [`server`] | a node to embed, and backups |
//! | [`security`] | secrets and tokens |
//! | [`rt`] | the runtime that the client and the node use |
//!
//! The API is what this documentation shows. A later release may add fields to a struct, so build
//! one with `..` from its constructor or its default. It may add variants to an enum, so end a
//! `match` with `_`. Any other break has an upgrade step in the changelog.
//!
//! `cli` is the command. [`docs::architecture`] describes the internal crates.

#[cfg(any(doc, test))]
pub mod docs;

#[cfg(feature = "fuzzing")]
pub mod fuzzing;

// The parts of this crate name those crates instead.
#[doc(inline)]
pub use ringdove_client as client;
#[doc(inline)]
pub use ringdove_io::{rt, security};
#[doc(inline)]
pub use ringdove_protocol::key;

// What people and HTTP clients read.
#[cfg(any(feature = "cli", feature = "http"))]
#[cfg_attr(not(feature = "cli"), allow(dead_code, unused_imports, reason = "text for the command"))]
mod render;

#[cfg(any(feature = "cli", feature = "http"))]
#[cfg_attr(not(feature = "cli"), allow(dead_code, unused_imports, reason = "used by the command"))]
mod merge;

#[cfg(feature = "http")]
mod http;

#[cfg(feature = "lua")]
mod lua;

pub mod server;

#[cfg(feature = "cli")]
pub mod cli;
