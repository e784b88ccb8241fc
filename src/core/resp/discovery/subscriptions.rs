//! The Sentinel events that a connection has subscribed to, and the messages that it gets.

use bytes::Bytes;

use super::super::glob;
use super::super::parse::Arguments;
use super::super::reply::{Reply, Version};

/// The channel of the only event that nodes publish.
pub const SWITCH: &[u8] = b"+switch-master";
/// The commands that a RESP2 client may send while it is subscribed.
const ALLOWED: [&str; 7] =
    ["SUBSCRIBE", "PSUBSCRIBE", "UNSUBSCRIBE", "PUNSUBSCRIBE", "PING", "QUIT", "RESET"];

/// The subscriptions of one connection, in the order in which they were made.
#[derive(Debug, Default)]
pub struct Subscriptions(pub Vec<(Kind, Bytes)>);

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
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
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
        let (channel, message) = (Reply::Bulk(Bytes::from_static(SWITCH)), Reply::text(message));
        let heads = self.0.iter().filter_map(|(kind, name)| match kind {
            Kind::Channel => (name == SWITCH).then(|| vec![Reply::text("message")]),
            Kind::Pattern => glob::matches(name, SWITCH)
                .then(|| vec![Reply::text("pmessage"), Reply::Bulk(name.clone())]),
        });
        let tail = [channel, message];
        Reply::Pushes(heads.map(|head| [&head[..], &tail].concat()).collect())
    }

    /// The message that confirms a command for one channel or pattern.
    pub fn confirmation(&self, arguments: &Arguments, name: Reply) -> Vec<Reply> {
        let command = Reply::Bulk(arguments[0].to_ascii_lowercase().into());
        vec![command, name, Reply::Number(self.0.len() as i64)]
    }
}
