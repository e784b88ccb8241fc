//! Limits on control machines' datagrams, and on the texts and lists in them.
//!
//! Invariant: the code that fills one in checks, and so does the code that reads it. Not here: frames, which have their
//! own limit.

/// The most bytes of a datagram: fits into every path's packets with room for tunnels' headers.
pub const MAX_DATAGRAM: usize = 1200;
/// The most bytes that the envelope of a cluster with a secret adds to a datagram. Lists in datagrams leave room for it.
pub const ENVELOPE_BYTES: usize = 64;
pub use crate::ring::MAX_NAME;
/// The most bytes of a seed list, as a node shows it.
pub const MAX_SEEDS_SHOWN: usize = 300;
/// The most shards that a node has.
pub const MAX_SHARDS: u16 = 64;
