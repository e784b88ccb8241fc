//! Operations: all requests about one key other than plain reads and writes.
//!
//! A new request about a key is a variant of [`Action`], and a new option is a field of [`Operation`].
//! Operations travel as MessagePack with named fields, in frames of the kind
//! [`Kind::Operation`](crate::wire::Kind::Operation).
//!
//! Invariant: a node skips fields that it does not know, so a new one is sent only to nodes that speak
//! its protocol. Not here: what an operation does (`shard`).

use serde::{Deserialize, Serialize};

use crate::fields::Malformed;
use crate::key::Key;
use crate::wire::{Basis, Commands, Level, Options, Put, Renew, Watch};

/// A request about one key that is not a plain read or write.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Operation {
    /// The key.
    #[serde(with = "key_bytes")]
    pub key: Key,
    /// How many nodes must have on their disks what the operation writes.
    pub level: Level,
    /// Whether only replicas count for the level, and not fallbacks that keep a hint.
    pub strict: bool,
    /// How long the client waits, in milliseconds. With 0 the node's default applies.
    pub timeout_ms: u32,
    /// Whether a node has forwarded the operation. It travels as a flag of the frame's header.
    #[serde(skip)]
    pub forwarded: bool,
    /// How the levels are met. The options travel as flags of the frame's header.
    #[serde(skip)]
    pub options: Options,
    /// What is done with the key.
    pub action: Action,
    /// Whether the bucket's policy supplies the read level, although the client has named the write
    /// level. [`Options::by_policy`] stands for both levels.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub read_by_policy: bool,
    /// Like `read_by_policy`, for the write level and `strict`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub write_by_policy: bool,
    /// The most bytes that commands which write may return. If they would return more, they are refused
    /// before they have any effect. The client's node sets this, and repeats the operation when it has room.
    #[doc(hidden)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reply_bytes_max: Option<u32>,
}

/// What an [`Operation`] does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Changes the TTL of the key. The answer is a [`PutReply`](crate::wire::PutReply), which has a dot
    /// if anything was written.
    Renew(Renew),
    /// Runs commands on a counter or a collection. The answer is [`Results`](crate::wire::Results).
    Commands(Commands),
    /// Waits until the key has another version. The answer is [`Watched`](crate::wire::Watched).
    Watch(Watch),
}

impl Operation {
    /// An operation with a quorum and the node's default timeout.
    pub fn new(key: Key, action: Action) -> Self {
        Operation {
            key,
            level: Level::default(),
            strict: false,
            timeout_ms: 0,
            forwarded: false,
            options: Options::NONE,
            action,
            read_by_policy: false,
            write_by_policy: false,
            reply_bytes_max: None,
        }
    }

    /// Sets how many nodes must have what the operation writes, and whether only replicas count.
    #[must_use]
    pub fn with_level(self, level: Level, strict: bool) -> Self {
        Operation { level, strict, ..self }
    }

    /// Sets how long the client waits.
    #[must_use]
    pub fn with_timeout_ms(self, timeout_ms: u32) -> Self {
        Operation { timeout_ms, ..self }
    }

    /// Sets how the levels are met.
    #[must_use]
    pub fn with_options(self, options: Options) -> Self {
        Operation { options, ..self }
    }

    /// Gives a serial operation, or one that needs the past, its terms: a strict quorum of all
    /// replicas. No option and no policy can weaken them.
    pub fn set_majority_terms(&mut self) {
        match &mut self.action {
            Action::Commands(commands) if commands.is_serial => {
                (commands.read, self.level) = (Level::Quorum, Level::Quorum);
                (self.strict, self.options) =
                    (true, Options::NONE.with_routed(self.options.routed));
            }
            Action::Commands(commands)
                if commands.history().is_some_and(|it| it.needs_majority()) =>
            {
                commands.read =
                    if commands.read == Level::All { Level::All } else { Level::Quorum };
                self.level = if self.level == Level::All { Level::All } else { Level::Quorum };
                self.strict = true;
                self.options = Options::NONE.with_routed(self.options.routed);
            }
            Action::Commands(_) | Action::Renew(_) | Action::Watch(_) => {}
        }
    }

    /// A put without a value and without an operation ID that has the key, the level and the
    /// timeout of this operation. What the operation writes is replicated under these terms.
    pub fn to_put(&self) -> Put {
        Put {
            key: self.key.clone(),
            value: None,
            basis: Basis::Blind,
            level: self.level,
            strict: self.strict,
            operation: 0,
            again: false,
            writer: String::new(),
            timeout_ms: self.timeout_ms,
            forwarded: self.forwarded,
        }
    }

    /// Refuses values that the types of the fields allow and the protocol does not.
    pub fn check(&self) -> Result<(), Malformed> {
        let read = match &self.action {
            Action::Renew(renew) => renew.check().map(|()| renew.read)?,
            Action::Commands(commands) => commands.check().map(|()| commands.read)?,
            Action::Watch(_) => self.level,
        };
        if [self.level, read].contains(&Level::Count(0)) {
            return Err(Malformed("an invalid level"));
        }
        Ok(())
    }
}

/// A key as the byte string of [`Key::as_bytes`].
mod key_bytes {
    use bytes::Bytes;
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    use crate::key::Key;

    pub(super) fn serialize<S: Serializer>(key: &Key, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(key.as_bytes())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Key, D::Error> {
        Key::from_bytes(Bytes::deserialize(deserializer)?).map_err(D::Error::custom)
    }
}
