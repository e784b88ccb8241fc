//! Renewals: requests that change the TTL of a key's values.
//!
//! A renewal travels as an [`Operation`](crate::wire::Operation). Not here: what is written
//! (`shard::expiry::renew`).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::causality::later;
use crate::fields::Malformed;
use crate::wire::Level;

/// The conditions under which a key gets a new deadline. All that are set must hold.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Conditions {
    /// `NX`: the key has no TTL.
    pub without_ttl: bool,
    /// `XX`: the key has a TTL.
    pub with_ttl: bool,
    /// `GT`: the new deadline is later.
    pub later: bool,
    /// `LT`: the new deadline is earlier.
    pub earlier: bool,
}

impl Conditions {
    /// Whether a key with the deadline `old` gets the `new` one. No deadline counts as the latest.
    pub fn hold(self, old: Option<u64>, new: Option<u64>) -> bool {
        let order = (new.is_none(), new).cmp(&(old.is_none(), old));
        (!self.without_ttl || old.is_none())
            && (!self.with_ttl || old.is_some())
            && (!self.later || order.is_gt())
            && (!self.earlier || order.is_lt())
    }

    /// Whether a key whose values have the deadlines `old` gets the `new` one.
    ///
    /// The key's deadline is the latest of them. When the TTL is to be removed, each value is
    /// tested by itself, or a sibling that has a TTL would still expire.
    pub fn hold_for(self, mut old: impl Iterator<Item = Option<u64>>, new: Option<u64>) -> bool {
        match new {
            Some(_) => old.reduce(later).is_some_and(|old| self.hold(old, new)),
            None => old.any(|old| self.hold(old, new)),
        }
    }
}

/// A new deadline for the values of a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Renew {
    /// When the values expire, in milliseconds since 1970; `None` if they do not. A time in the
    /// past deletes them.
    pub deadline: Option<u64>,
    /// A TTL in milliseconds, in place of `deadline`. The coordinator turns it into a deadline, so
    /// the client's clock does not matter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
    /// The conditions, as [`Conditions::hold_for`] tests them.
    pub conditions: Conditions,
    /// How many replicas are asked for the values and their deadlines.
    pub read: Level,
    /// The causal context of a read, if only the values that it showed are renewed. Otherwise
    /// empty.
    pub only: Bytes,
}

impl Renew {
    /// A renewal of all values, without a condition.
    pub fn new(deadline: Option<u64>, read: Level) -> Self {
        Renew {
            deadline,
            ttl_ms: None,
            conditions: Conditions::default(),
            read,
            only: Bytes::new(),
        }
    }

    /// A renewal that lets all values live for this many milliseconds, without a condition.
    pub fn for_ms(ttl_ms: u64, read: Level) -> Self {
        Renew { ttl_ms: Some(ttl_ms), ..Renew::new(None, read) }
    }

    /// The deadline that the values get from a coordinator whose wall clock shows `now_ms`.
    pub fn deadline_at(&self, now_ms: u64) -> Option<u64> {
        self.ttl_ms.map(|ms| now_ms.saturating_add(ms)).or(self.deadline)
    }

    /// Refuses a TTL of zero, and a TTL beside a deadline.
    pub(in crate::wire) fn check(&self) -> Result<(), Malformed> {
        match (self.ttl_ms, self.deadline) {
            (Some(0), _) => Err(Malformed("a TTL of zero")),
            (Some(_), Some(_)) => Err(Malformed("both a TTL and a deadline")),
            (Some(_), None) | (None, _) => Ok(()),
        }
    }
}
