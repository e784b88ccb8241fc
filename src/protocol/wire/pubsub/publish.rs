//! A message of a Redis client or a keyspace notification, on its way to subscribers.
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
    /// Set for a keyspace notification, which reaches every subscriber that may read its bucket. If
    /// several nodes may report the event, all give it the same number, and otherwise that is 0.
    pub event_id: Option<u64>,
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
