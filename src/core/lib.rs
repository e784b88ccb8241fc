//! The core of Ringdove: the storage engine, the Redis commands, and the state machines of the
//! protocols. It has no networking and no async runtime.
//!
//! Programs should use the crate `ringdove`, which re-exports these modules. They are a separate
//! crate so that they compile in parallel with the libraries for TLS and the command line, and so
//! that their tests build without those libraries.

pub mod units;

pub mod resp;
pub mod storage;

// Pure logic.
mod expiry;
pub mod shard;

pub mod control;

mod aliases;
ringdove_protocol::released_names!(core);
