//! A write batch: all deltas that the commands of one request have made, for one key and its
//! subkeys, or a plain write with its version.
//!
//! Invariant: every delta of a batch belongs to its key, to that key's history, or to the marks of its
//! slot. In a serial bucket it may belong to any key. Not here: its bytes (`body`).

use crate::causality::{Actor, Delta, Dot, DotSet, Renewals, Value};
use crate::key::Key;
use crate::ring::MemberNumber;
use crate::types::Subkey;

/// Deltas that a replica applies together, or that a fallback keeps as hints. The answer is that to
/// a [`Store`](crate::wire::Store) or to a [`KeepHint`](crate::wire::KeepHint).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WriteBatch {
    /// The client's key.
    pub key: Key,
    /// The replica for which the receiver keeps hints; `None` if the receiver is a replica.
    pub owed_to: Option<MemberNumber>,
    /// Whether the write counts only the replicas in its coordinator's zone.
    pub local: bool,
    /// Whether the last delta is a plain overwrite, as in [`Store::overwrites`](crate::wire::Store::overwrites).
    pub overwrites: bool,
    /// The coordinator's clock before the batch. A replica acknowledges only when it has all of
    /// that, too, because the commands depend on it.
    pub needs: DotSet,
    /// The deltas in the order in which they were made, each with its key or subkey.
    pub deltas: Vec<(Key, Delta<Value>)>,
    /// For a step of a serial operation, the turn that the batch commits, or 0. Such a batch may
    /// have no deltas, is never kept as hints, and is acknowledged only after a real fsync.
    pub turn: Option<u64>,
    /// The concurrent changes that a replica reports. Only a batch without `owed_to` and `turn` has any.
    pub rival_check: RivalCheck,
}

/// Which changes of the same members and values, unseen by the coordinator, make a command's reply
/// wrong. Protocol 11 knows only `None`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum RivalCheck {
    /// The reply does not depend on the state, or its client accepts that it may be wrong.
    #[default]
    None,
    /// Increments and written members. Removals do not count, because any replica removes what has expired.
    Additions,
    /// Only removals, for a write of members that have existed.
    Removals,
    /// Both.
    All,
}

impl RivalCheck {
    /// The check that finds the rivals of both.
    #[inline]
    pub fn and(self, other: Self) -> Self {
        match (self, other) {
            (it, RivalCheck::None) | (RivalCheck::None, it) => it,
            _ if self == other => self,
            _ => RivalCheck::All,
        }
    }

    /// The same check, but no removal is a rival.
    pub fn without_removals(self) -> Self {
        match self {
            RivalCheck::None | RivalCheck::Removals => RivalCheck::None,
            RivalCheck::Additions | RivalCheck::All => RivalCheck::Additions,
        }
    }
}

/// A generous estimate of what one delta adds to the log besides its key and value.
pub const RECORD_BYTES: u64 = 512;

fn bytes_of(deltas: &[(Key, Delta<Value>)]) -> u64 {
    let size = |(key, delta): &(Key, Delta<Value>)| {
        key.as_bytes().len() + delta.values.iter().map(|(_, it)| it.bytes.len()).sum::<usize>()
    };
    deltas.iter().map(size).sum::<usize>() as u64
}

impl WriteBatch {
    /// A step of a serial operation.
    pub fn serial(key: Key, needs: DotSet, deltas: Vec<(Key, Delta<Value>)>, turn: u64) -> Self {
        WriteBatch {
            key,
            owed_to: None,
            local: false,
            overwrites: false,
            needs,
            deltas,
            turn: Some(turn),
            rival_check: RivalCheck::None,
        }
    }

    /// A batch of ordinary writes for a replica.
    pub fn new(key: Key, needs: DotSet, deltas: Vec<(Key, Delta<Value>)>) -> Self {
        WriteBatch { turn: None, ..WriteBatch::serial(key, needs, deltas, 0) }
    }

    /// A batch that writes nothing. Its acknowledgement shows that a replica has `needs` durably.
    pub fn barrier(key: Key, needs: DotSet) -> Self {
        // The encoding requires a delta, and a replica takes one without dots for a duplicate.
        let nothing = Delta::renew(Renewals::NONE);
        WriteBatch::new(key.clone(), needs, vec![(key, nothing)])
    }

    /// The dot that stands for the batch wherever a write needs one: its turn, or its first dot. For a
    /// barrier it has the counter 0, which no message may carry.
    #[inline]
    pub fn dot(&self) -> Dot {
        let first = self.deltas.first().and_then(|(_, delta)| delta.dots().next());
        first
            .filter(|_| self.turn.is_none())
            .unwrap_or(Dot::new(Actor::TURNS, self.turn.unwrap_or(0)))
    }

    /// Whether the batch has no write, which a fallback could keep.
    pub fn is_empty(&self) -> bool {
        self.deltas.iter().all(|(_, delta)| delta.dots().next().is_none())
    }

    /// The bytes of the keys and values.
    pub fn bytes(&self) -> u64 {
        bytes_of(&self.deltas)
    }

    /// A generous estimate of what these deltas add to the log.
    pub fn log_bytes(deltas: &[(Key, Delta<Value>)]) -> u64 {
        bytes_of(deltas) + RECORD_BYTES * deltas.len() as u64
    }

    /// Whether the batch adds a value or a member. The floors and markers that a delete leaves do not
    /// count, so that a full node can still delete.
    pub fn adds(&self) -> bool {
        self.deltas.iter().any(|(key, delta)| {
            let subkey = Subkey::of(key);
            delta.values.iter().any(|(dot, _)| subkey.is_none_or(|it| it.is_live(*dot)))
        })
    }
}
