//! The data plane of Ringdove: the storage engine, and the shard, which is the state machine for
//! reads, writes and replication. It has no networking and no async runtime.
//!
//! Programs should use the crate `ringdove`. This one is separate so that it compiles in parallel
//! with the libraries for TLS and the command line, and so that its tests build without them.

pub mod document;
mod expiry;
pub mod shard;
pub mod storage;
