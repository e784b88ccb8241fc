//! A message that a Redis client has published, on its way to subscribers. Since protocol 7.
//!
//! Invariant: only the publisher's node sends it, once to each member, and nothing answers it. Not
//! here: its bytes (`body`).

use bytes::Bytes;

/// The maximum length of a channel's name.
pub const CHANNEL_BYTES_MAX: usize = 1024;

/// A published message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Publish {
    /// The bucket of the publisher's connection.
    pub bucket: String,
    /// Whether the publisher may write all buckets, so that the message may reach subscribers whose
    /// connections use other buckets.
    pub crosses_buckets: bool,
    /// The channel.
    pub channel: Bytes,
    /// The message.
    pub message: Bytes,
}

impl Publish {
    /// The bytes of the names and the message.
    pub fn bytes(&self) -> usize {
        self.bucket.len() + self.channel.len() + self.message.len()
    }
}
