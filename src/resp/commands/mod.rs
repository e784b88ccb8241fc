//! The `table` of commands, and their handlers, filed by the command groups of Redis.
//!
//! | module | commands |
//! |---|---|
//! | `string` | strings and counters |
//! | `key`, `expire` | keys of any type, and their TTLs |
//! | `hash`, `set`, `sorted_set` | one type each; `collection` has the handlers that they share |
//! | `list`, `blocking` | lists, and the pops that have several keys or wait |
//! | `transaction` | `MULTI`, `EXEC` and `WATCH` |
//! | `scripts` | `EVAL`, which sends a script to a replica, where `script_calls` runs it |
//! | `scan`, `databases` | listing keys, and the numbered databases |
//! | `pubsub` | publish and subscribe |
//! | `connection`, `info`, `config` | the connection, the node, and the settings |
//! | `clients`, `memory` | the node's other clients, their slow commands, and the size and encoding of a key |
//! | `failover` | Sentinel and Cluster, by which clients find another node |
//! | `rd` | Ringdove's own commands |
//!
//! A handler either returns the first `Step` of its command, or a `Plan`. Only a plan can run in a
//! script, or share a request with other commands of a transaction. A command that has both keeps
//! them next to each other, as `set` and `plan_set`.
//!
//! Invariant: a command's two handlers give the same reply, and leave the same values and
//! deadlines. `tests/server/redis/handlers.rs` compares them.

mod atomicity;
mod blocking;
mod clients;
mod collection;
mod command_flags;
mod config;
mod connection;
mod databases;
mod expire;
mod failover;
mod hash;
mod info;
mod key;
mod key_pages;
mod keyspace;
mod list;
mod memory;
mod pubsub;
mod rd;
mod scan;
mod script_calls;
mod scripts;
mod set;
mod sorted_set;
mod string;
mod table;
mod times;
mod transaction;
mod unsupported;

pub use key_pages::PAGE_KEYS;
pub use memory::stored_bytes;
pub use rd::named_bucket;
pub use scripts::{is_script, load_early};
pub use string::supersedes;
pub use table::{
    COMMANDS, Footprint, Support, begin, begin_all, can_share_request, check, index_of, support,
};
pub use unsupported::refusal_in;
