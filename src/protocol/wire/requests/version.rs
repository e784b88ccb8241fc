//! Versions, which conditions compare, and the state of a key that a read shows with its version.
//!
//! Invariant: a version depends only on the writes that a key shows, so every replica and every
//! client computes the same one.

use std::fmt;
use std::hash::Hasher;
use std::str::FromStr;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher24;
use thiserror::Error;

use crate::causality::{Dot, DotSet, Meta, Value, split_document_head};
use crate::types::{DataType, base_of};
use crate::wire::StoredLease;
use crate::wire::{GetReply, Source};

/// Identifies the content of a key. Every write gives the key a new version, even one of the same
/// bytes. A change of the TTL does not. Versions have no order.
///
/// As text it is 16 hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Version(u64);

/// A text that is not a [`Version`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("a version is 16 hexadecimal digits")]
#[non_exhaustive]
pub struct BadVersion;

impl Version {
    /// The version of every key that does not exist.
    pub const ABSENT: Version = Version(0);

    /// The version of a key that shows the writes with these dots, in this order.
    pub fn of(dots: impl IntoIterator<Item = Dot>) -> Self {
        let (mut hasher, mut is_absent) = (SipHasher24::new(), true);
        for dot in dots {
            hasher.write(&dot.actor.bits().to_le_bytes());
            hasher.write(&dot.counter.to_le_bytes());
            is_absent = false;
        }
        if is_absent { Version::ABSENT } else { Version(hasher.finish().max(1)) }
    }

    /// The version of what a read shows. `None` if it has omitted siblings, and for a counter.
    #[doc(hidden)]
    pub fn of_read(values: &[(Dot, Value)], omitted: u16, context: &[u8]) -> Option<Self> {
        let is_counter = context.is_empty() && !values.is_empty();
        // A merged document shows only one dot of its writes.
        let of_document = split_document_head(context).map(|(version, ..)| Version(version));
        let of_values = || Version::of(values.iter().map(|it| it.0));
        (omitted == 0 && !is_counter).then(|| of_document.unwrap_or_else(of_values))
    }

    /// The version as a number.
    pub fn bits(self) -> u64 {
        self.0
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl FromStr for Version {
    type Err = BadVersion;

    fn from_str(text: &str) -> Result<Self, BadVersion> {
        if text.len() != 16 || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(BadVersion);
        }
        u64::from_str_radix(text, 16).map(Version).map_err(|_| BadVersion)
    }
}

impl GetReply {
    /// The version of what was read. It is `None` if siblings were omitted, and for a counter,
    /// whose version only a [`KeyState`] tells.
    pub fn version(&self) -> Option<Version> {
        Version::of_read(&self.values, self.omitted, &self.context)
    }
}

/// A key as [`Command::Read`](crate::wire::Command::Read) shows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyState {
    /// The key's type, if it exists.
    pub data_type: Option<DataType>,
    /// Whether the key is a list, which has the type of a hash here.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_list: bool,
    /// The version. A collection with more members than a serial operation may visit has none.
    pub version: Option<Version>,
    /// The values of a string by ascending dot, or the total of a counter. A collection has none.
    pub values: Vec<ShownValue>,
    /// A causal context that covers the values. It is empty for a counter and a collection.
    pub context: Bytes,
}

/// One value of a [`KeyState`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ShownValue {
    /// The dot of its write.
    pub dot: Dot,
    /// Its bytes, if they were asked for.
    pub bytes: Bytes,
    /// The name of its writer.
    pub writer: String,
    /// When it was written, in milliseconds since 1970.
    pub written_at: u64,
    /// When it expires, in milliseconds since 1970.
    pub expires_at: Option<u64>,
    /// Whether it only reads like a lease.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub imitates_lease: bool,
}

impl KeyState {
    /// A key that does not exist.
    pub const ABSENT: KeyState = KeyState {
        data_type: None,
        is_list: false,
        version: Some(Version::ABSENT),
        values: Vec::new(),
        context: Bytes::new(),
    };

    /// The reply of a plain read that has found this state, and has met its level.
    pub fn into_reply(self) -> GetReply {
        let value =
            |ShownValue { dot, bytes, writer, written_at: stamp, expires_at, imitates_lease }| {
                let ttl_ms = expires_at.map(|at| at.saturating_sub(stamp));
                // Any operation ID tells such a text from a lease.
                let operation = if imitates_lease { base_of(dot) } else { 0 };
                let meta = Meta { operation, stamp, writer, ttl_ms, context: DotSet::EMPTY };
                (dot, Value { meta, bytes })
            };
        let (values, context) = (self.values.into_iter().map(value).collect(), self.context);
        GetReply { values, omitted: 0, context, answered: 0, needed: 0, source: Source::Owners }
    }

    /// An upper bound of the bytes of its values and its context in a frame.
    pub(in crate::wire) fn size(&self) -> usize {
        let value = |it: &ShownValue| 128 + it.bytes.len() + it.writer.len();
        self.context.len() + self.values.iter().map(value).sum::<usize>()
    }
}

impl From<(Dot, Value)> for ShownValue {
    fn from((dot, value): (Dot, Value)) -> Self {
        let imitates_lease = StoredLease::is_imitated_by(&value);
        let Value { meta, bytes } = value;
        let expires_at = meta.expires_at();
        ShownValue {
            dot,
            bytes,
            writer: meta.writer,
            written_at: meta.stamp,
            expires_at,
            imitates_lease,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::causality::Actor;

    #[test]
    fn a_version_is_read_from_its_text_and_from_no_other() {
        let version = Version::of([Dot::new(Actor::new(1, 2), 3)]);
        assert_ne!(version, Version::of([]));
        assert_eq!(version.to_string().parse(), Ok(version));
        assert_eq!("0000000000000000".parse(), Ok(Version::ABSENT));
        for text in ["", "0", "+000000000000001", "000000000000000g", "00000000000000000"] {
            assert_eq!(text.parse::<Version>(), Err(BadVersion), "{text}");
        }
    }
}
