//! The Redis protocol (RESP): turns commands into requests to the cluster, and answers into
//! replies.
//!
//! `parse` reads commands from bytes. `session` and `locks` decide when each may start. `commands`
//! has the table of commands and their handlers. A handler returns a `step`, or a `plan` that is
//! run in steps. `running` sends the requests of each step and collects the answers, and `reply`
//! encodes the result. Most small commands skip the requests: they travel to their shard as they are,
//! and run there (`batched`).
//!
//! The state that outlives a command is in `multi` for transactions, `channels` for publish and
//! subscribe, `script_cache` for scripts, and `discovery` for the nodes that clients are told of.
//! `observer` records each command in the node's `statistics`, and the unsupported ones in its
//! `refusals`. `source_address` and `source_reply` are the client's side of the protocol, for imports from Redis.
//!
//! Programs written for Redis work unchanged, as far as a leaderless store can guarantee what they
//! rely on. A key with siblings reads as its newest value. The other values are kept until a write
//! replaces them, and the commands that begin with `RD.` show them. A command whose guarantees
//! cannot be met is refused with the reason.
//!
//! Invariant: nothing here waits, and nothing here decides about data: every command on data
//! has the effect of the same requests that other clients send. Not here: sockets (`server`).

mod batched;
mod channels;
mod chunks;
mod commands;
mod discovery;
mod encoding;
mod glob;
mod interpreter;
mod locks;
mod login;
mod multi;
mod node_stats;
mod observer;
mod parse;
mod plan;
mod publishing;
mod refusals;
mod reply;
mod running;
mod script_cache;
mod session;
mod source_address;
mod source_reply;
mod statistics;
mod step;

pub use batched::{Batchable, Runner, put_batched_delete};
pub use channels::{Broker, ChannelIndex, SubscriptionChanges};
pub use chunks::Chunks;
pub use commands::{Support, is_script, stored_bytes, support};
pub use discovery::{Switches, Topology};
pub use interpreter::{Interpreter, Program, RedisCall, ScriptValue};
pub use login::{Change, Login};
pub use node_stats::NodeStats;
pub use observer::Observer;
pub use parse::{Arguments, COMMAND_BYTES_MAX, Parsed, Parser, ProtocolError};
pub use refusals::{Refusal, RefusalLog};
pub use script_cache::Scripts;
pub use session::{Request, Session};
pub use source_address::RedisAddress;
pub use source_reply::{SourceReply, write_command};
pub use statistics::{ClientRecord, CommandCounts, SlowEntry};
pub use step::Settings;
