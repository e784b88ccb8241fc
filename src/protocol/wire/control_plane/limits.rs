//! Limits on the datagrams of the control plane, and on the texts and lists in them.
//!
//! Invariant: both the sender and the receiver of a datagram check these limits. Not here: the
//! limit of frames (`frame`).

/// The maximum size of a datagram. It fits into one packet on any path, with room for the headers
/// of tunnels.
pub const MAX_DATAGRAM: usize = 1200;
/// The maximum number of bytes that encryption adds to a datagram in a cluster with a secret. Lists
/// in datagrams leave room for it.
pub const ENVELOPE_BYTES: usize = 64;
#[cfg(feature = "node")]
pub use crate::ring::MAX_NAME;
/// The maximum length in bytes of the seed list that a node shows to others.
pub const MAX_SEEDS_SHOWN: usize = 300;
/// The maximum number of shards of a node.
pub const MAX_SHARDS: u16 = 64;
