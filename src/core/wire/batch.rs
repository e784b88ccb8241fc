//! A write batch: all deltas that the commands of one request have made, for one key and its
//! subkeys. Since protocol 7.
//!
//! Invariant: every delta of a batch belongs to its key. Not here: its bytes (`body`).

use crate::causality::{Delta, DotSet, Value};
use crate::key::Key;
use crate::ring::MemberNumber;
use crate::types::Subkey;

/// Deltas that a replica applies together, or that a fallback keeps as hints. The answer is that to
/// a [`Store`](super::Store) or to a [`KeepHint`](super::KeepHint).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WriteBatch {
    /// The client's key.
    pub key: Key,
    /// The replica for which the receiver keeps hints; `None` if the receiver is a replica.
    pub owed_to: Option<MemberNumber>,
    /// Whether the write counts only the replicas in its coordinator's zone.
    pub local: bool,
    /// The coordinator's clock before the batch. A replica acknowledges only when it has all of
    /// that, too, because the commands depend on it.
    pub needs: DotSet,
    /// The deltas in the order in which they were made, each with its key or subkey.
    pub deltas: Vec<(Key, Delta<Value>)>,
}

impl WriteBatch {
    /// The bytes of the keys and values.
    pub fn bytes(&self) -> u64 {
        let size = |(key, delta): &(Key, Delta<Value>)| {
            key.as_bytes().len() + delta.values.iter().map(|(_, it)| it.bytes.len()).sum::<usize>()
        };
        self.deltas.iter().map(size).sum::<usize>() as u64
    }

    /// Whether the batch adds a value or a member. The floors that a delete leaves do not count, so
    /// that a full node can still delete.
    pub fn adds(&self) -> bool {
        self.deltas.iter().any(|(key, delta)| {
            let subkey = Subkey::of(key);
            delta.values.iter().any(|(dot, _)| subkey.is_none_or(|it| it.is_live(*dot)))
        })
    }
}
