//! The Redis protocol: commands in, requests to the cluster, replies out.
//!
//! ```text
//!  bytes ─▶ parse ─▶ session, locks ─▶ table ─▶ keys, expiry, own, about ─▶ running ─▶ reply ─▶ bytes
//!                                                        requests ◀─▶ answers ┘
//! ```
//!
//! Programs written for Redis work unchanged as far as a leaderless store can promise what they rely on. A key with
//! conflicting values reads as its newest one. The others are kept until a write replaces them, and the commands that
//! begin with `RD.` show them. What cannot be promised is refused, with the reason.
//!
//! Invariant: nothing here waits, and nothing here decides about data: every command becomes the same requests that all
//! clients send. Not here: sockets (`server`).

mod connection;
mod expiry;
mod extensions;
mod glob;
mod info;
mod keys;
mod locks;
mod login;
mod multi;
mod node_stats;
mod parse;
mod reply;
mod running;
mod scan;
mod session;
mod step;
mod table;
mod times;
mod unsupported;

pub use login::{Change, Login};
pub use node_stats::NodeStats;
pub use parse::{Arguments, COMMAND_BYTES_MAX, Parsed, Parser, ProtocolError};
pub use session::{Request, Session};
pub use step::Settings;
