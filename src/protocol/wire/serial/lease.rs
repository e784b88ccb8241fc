//! Leases: locks that end by themselves, and whose fencing numbers only grow.
//!
//! A lease is a string with a TTL, so it is replicated, moved and restored like any other key. Not
//! here: running the commands (`shard::execution`).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::causality::Value;
use crate::fields::Malformed;
use crate::wire::NAME_BYTES_MAX;

/// What is done with a lease. Each of these can be repeated after an unknown outcome.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaseCommand {
    /// Takes the lease if nobody holds it.
    Acquire {
        /// A name for the holder, of at most [`NAME_BYTES_MAX`] bytes. It is only shown: two
        /// holders with one name exclude each other, too.
        holder: String,
        /// How long the lease lasts, in milliseconds; at least 1.
        ttl_ms: u64,
        /// A random number that is the same for all attempts of one acquisition. An attempt that
        /// finds the lease of an earlier one renews it. With 0, none is recognised.
        id: u64,
    },
    /// Lets the lease last for `ttl_ms` from now on, if it still has this fencing number.
    Renew {
        /// The fencing number of the acquisition.
        fence: u64,
        /// How long the lease lasts, in milliseconds; at least 1.
        ttl_ms: u64,
    },
    /// Ends the lease, if it still has this fencing number.
    Release {
        /// The fencing number of the acquisition.
        fence: u64,
    },
    /// Tells who holds the lease.
    Inspect,
}

/// A lease that is held.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LeaseInfo {
    /// The fencing number. It is higher than that of every earlier acquisition of the lease.
    pub fence: u64,
    /// The holder's name.
    pub holder: String,
    /// How long the lease lasts without a renewal, by the clock of the node that has answered. It
    /// is `None` only if a plain command has removed the key's TTL.
    pub remaining_ms: Option<u64>,
}

impl LeaseCommand {
    pub(in crate::wire) fn check(&self) -> Result<(), Malformed> {
        match self {
            LeaseCommand::Acquire { holder, .. } if holder.len() > NAME_BYTES_MAX => {
                Err(Malformed("a long name of a lease's holder"))
            }
            LeaseCommand::Acquire { ttl_ms: 0, .. } | LeaseCommand::Renew { ttl_ms: 0, .. } => {
                Err(Malformed("a lease with a TTL of zero"))
            }
            _ => Ok(()),
        }
    }
}

/// The value of a lease's key: `lease FENCE ID HOLDER`, with the numbers in decimal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredLease {
    /// The fencing number.
    pub fence: u64,
    /// The ID of the acquisition.
    pub id: u64,
    /// The holder's name.
    pub holder: String,
}

impl StoredLease {
    /// The bytes of the value.
    pub fn encode(&self) -> Bytes {
        format!("lease {} {} {}", self.fence, self.id, self.holder).into()
    }

    /// Whether an acquisition can have written these bytes, as opposed to a text like `lease 12 24 months`.
    /// Its ID is a random 64-bit number. In data of format 5 or older, that of a Redis client is 0.
    pub fn is_genuine(bytes: &[u8], expires: bool) -> bool {
        Self::decode(bytes).is_some_and(|it| {
            (it.id > u64::from(u32::MAX) || it.id == 0 && expires) && it.encode() == bytes
        })
    }

    /// Like [`StoredLease::is_genuine`], for a stored value. That of a plain write has an operation ID.
    pub fn is_in(value: &Value) -> bool {
        value.meta.operation == 0 && Self::is_genuine(&value.bytes, value.meta.ttl_ms.is_some())
    }

    /// Whether a stored value is no lease, although its text would pass for one.
    pub fn is_imitated_by(value: &Value) -> bool {
        !Self::is_in(value) && Self::is_genuine(&value.bytes, value.meta.ttl_ms.is_some())
    }

    /// Reads a value, unless it is not that of a lease.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut words = str::from_utf8(bytes.strip_prefix(b"lease ")?).ok()?.splitn(3, ' ');
        let (fence, id) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
        let holder = words.next().filter(|it| it.len() <= NAME_BYTES_MAX)?.to_owned();
        Some(StoredLease { fence, id, holder })
    }
}
