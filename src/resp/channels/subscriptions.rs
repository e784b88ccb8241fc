//! The channels and patterns that a connection has subscribed to.
//!
//! Invariant: every change is recorded until it is taken, so that the index can follow.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::super::glob;
use super::super::parse::Arguments;
use super::super::reply::{Reply, Version};

/// The channel of the only event that nodes publish.
pub const SWITCH: &[u8] = b"+switch-master";
/// The commands that a RESP2 client may send while it is subscribed.
const ALLOWED: [&str; 7] =
    ["SUBSCRIBE", "PSUBSCRIBE", "UNSUBSCRIBE", "PUNSUBSCRIBE", "PING", "QUIT", "RESET"];
/// What a subscription takes here and in the index, besides the bytes of its name.
const OVERHEAD_BYTES: usize = 320;

/// The subscriptions of one connection.
#[derive(Debug, Default)]
pub struct Subscriptions {
    /// The names of each [`Kind`], with numbers that tell the order in which they were added.
    names: [BTreeMap<Bytes, u64>; 2],
    added: u64,
    /// The memory of the subscriptions. It is 0 only if there are none.
    bytes: usize,
    changes: SubscriptionChanges,
}

/// A subscription that has begun or ended.
#[derive(Debug)]
pub(super) struct SubscriptionChange {
    pub(super) kind: Kind,
    pub(super) name: Bytes,
    pub(super) is_subscribed: bool,
}

/// Subscriptions that a connection has begun (`true`) or ended, in order.
#[derive(Debug, Default)]
pub struct SubscriptionChanges(pub(super) Vec<SubscriptionChange>);

/// How a subscription names its channels.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Channel,
    Pattern,
}

impl Kind {
    /// The kind that a command is about.
    pub fn of(arguments: &Arguments) -> Self {
        if arguments[0][0].eq_ignore_ascii_case(&b'P') { Kind::Pattern } else { Kind::Channel }
    }
}

impl Subscriptions {
    /// Whether there are none.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// The memory of the subscriptions.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The number of subscriptions of one kind.
    pub fn count(&self, kind: Kind) -> usize {
        self.names[kind as usize].len()
    }

    /// Whether there is this subscription.
    pub fn has(&self, kind: Kind, name: &[u8]) -> bool {
        self.names[kind as usize].contains_key(name)
    }

    /// The names of one kind, in the order in which they were added.
    pub fn names(&self, kind: Kind) -> Vec<Bytes> {
        let mut names = Vec::from_iter(&self.names[kind as usize]);
        names.sort_unstable_by_key(|(_, number)| **number);
        names.into_iter().map(|(name, _)| name.clone()).collect()
    }

    /// Begins a subscription, unless it exists.
    pub fn add(&mut self, kind: Kind, name: &[u8]) {
        if self.has(kind, name) {
            return;
        }
        // Copied, because the argument may share the memory of a long command.
        let name = Bytes::copy_from_slice(name);
        self.added += 1;
        self.bytes += OVERHEAD_BYTES + name.len();
        self.names[kind as usize].insert(name.clone(), self.added);
        self.changes.0.push(SubscriptionChange { kind, name, is_subscribed: true });
    }

    /// Ends a subscription, if it exists.
    pub fn remove(&mut self, kind: Kind, name: &[u8]) {
        if let Some((name, _)) = self.names[kind as usize].remove_entry(name) {
            self.bytes -= OVERHEAD_BYTES + name.len();
            self.changes.0.push(SubscriptionChange { kind, name, is_subscribed: false });
        }
    }

    /// Ends all subscriptions.
    pub fn clear(&mut self) {
        for kind in [Kind::Channel, Kind::Pattern] {
            self.names(kind).iter().for_each(|name| self.remove(kind, name));
        }
    }

    /// Whether there are subscriptions, or changes that were not taken yet.
    #[inline]
    pub fn are_in_use(&self) -> bool {
        !self.is_empty() || !self.changes.0.is_empty()
    }

    /// Takes the changes since the last call.
    pub fn take_changes(&mut self) -> SubscriptionChanges {
        std::mem::take(&mut self.changes)
    }

    /// Whether the client takes every reply for a message, as a subscribed RESP2 client does.
    #[inline]
    pub fn restrict(&self, version: Version) -> bool {
        !self.is_empty() && version == Version::Two
    }

    /// Refuses a command whose reply the client could not tell from a message.
    #[inline]
    pub fn check(&self, command: &str, version: Version) -> Result<(), Reply> {
        if self.restrict(version) && !ALLOWED.contains(&command) {
            return Err(Reply::error(format!(
                "Can't execute '{}': only (P)SUBSCRIBE / (P)UNSUBSCRIBE / PING / QUIT / RESET are \
                 allowed in this context",
                command.to_lowercase()
            )));
        }
        Ok(())
    }

    /// The messages that this connection gets for a `+switch-master` event.
    pub fn switch(&self, message: &str) -> Reply {
        let (channel, message) = (Bytes::from_static(SWITCH), Bytes::from(message.to_owned()));
        let patterns = self.names(Kind::Pattern);
        let patterns = patterns.iter().filter(|it| glob::matches(it, SWITCH)).map(Some);
        let all = self.has(Kind::Channel, SWITCH).then_some(None).into_iter().chain(patterns);
        Reply::Pushes(all.map(|pattern| push(pattern, &channel, &message)).collect())
    }

    /// The message that confirms a command for one channel or pattern.
    pub fn confirmation(&self, arguments: &Arguments, name: Reply) -> Vec<Reply> {
        let command = Reply::Bulk(arguments[0].to_ascii_lowercase().into());
        let count = self.count(Kind::Channel) + self.count(Kind::Pattern);
        vec![command, name, Reply::Number(count as i64)]
    }
}

/// A message as a subscriber gets it, with the pattern of its subscription if that has one.
pub fn push(pattern: Option<&Bytes>, channel: &Bytes, message: &Bytes) -> Vec<Reply> {
    let kind = Bytes::from_static(if pattern.is_some() { b"pmessage" } else { b"message" });
    let parts = [Some(&kind), pattern, Some(channel), Some(message)];
    parts.into_iter().flatten().cloned().map(Reply::Bulk).collect()
}
