//! The Redis protocol (RESP): turns commands into requests to the cluster, and answers into
//! replies.
//!
//! `parse` reads commands from bytes. `session` and `locks` decide when each may start. `table`
//! finds its handler in `keys`, `expiry`, `types`, `multi`, `scan`, `databases`, `extensions`,
//! `watch`, `connection` or `info`. `running` sends the handler's requests and collects the
//! answers, and `reply` encodes the result.
//! `failover` has the commands by which clients find another node, which `discovery` chooses.
//! `pubsub` has the commands that publish and subscribe, and `channels` their state.
//! `scripts` sends a script to a replica, where `script_calls` runs it with an `interpreter`.
//!
//! Programs written for Redis work unchanged, as far as a leaderless store can guarantee what they
//! rely on. A key with siblings reads as its newest value. The other values are kept until a write
//! replaces them, and the commands that begin with `RD.` show them. A command whose guarantees
//! cannot be met is refused with the reason.
//!
//! Invariant: nothing here waits, and nothing here decides about data: every command on data
//! becomes the same requests that other clients send. Not here: sockets (`server`).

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
mod parse;
mod plan;
mod reply;
mod running;
mod script_cache;
mod session;
mod step;

pub use channels::{Broker, ChannelIndex, SubscriptionChanges};
pub use chunks::Chunks;
pub use commands::is_script;
pub use discovery::{Switches, Topology};
pub use interpreter::{Interpreter, Program, RedisCall, ScriptValue};
pub use login::{Change, Login};
pub use node_stats::NodeStats;
pub use parse::{Arguments, COMMAND_BYTES_MAX, Parsed, Parser, ProtocolError};
pub use script_cache::Scripts;
pub use session::{Request, Session};
pub use step::Settings;

crate::released_names!(resp);
