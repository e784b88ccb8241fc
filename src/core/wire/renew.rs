//! Requests that change the TTL of a key's values.
//!
//! Such a request travels as a [`Put`] without a value, so that it is authorised, forwarded and answered like a write.
//! In the place of a context token it has these bytes, which nodes of earlier releases refuse as an invalid token:
//!
//! | field | form | what |
//! |---|---|---|
//! | tag | u8 | 255, with which no token begins |
//! | flags | u8 | 1: `NX`; 2: `XX`; 4: `GT`; 8: `LT`; 16: it has a deadline |
//! | read level | form u8, number u8 | as in a put |
//! | deadline | varint, only with flag 16 | milliseconds since 1970 |
//! | token | the rest | empty, or a context token |
//!
//! The [`PutReply`](super::PutReply) has a dot if anything was written. Not here: what is written (`shard::renew`).

use bytes::Bytes;

use super::{Basis, Level, Put};
use crate::causality::later;
use crate::fields::{Malformed, Reader, WriteFields};

const TAG: u8 = 255;
const WITHOUT_TTL: u8 = 1;
const WITH_TTL: u8 = 2;
const LATER: u8 = 4;
const EARLIER: u8 = 8;
const HAS_DEADLINE: u8 = 16;

/// The conditions under which a key gets a new deadline. All that are set must hold.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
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

    /// Whether a key whose values have these deadlines gets the `new` one. The latest deadline is the key's, except when
    /// the TTL is to be removed: then each value counts, or one that has a TTL would still expire.
    pub fn hold_for(self, mut old: impl Iterator<Item = Option<u64>>, new: Option<u64>) -> bool {
        match new {
            Some(_) => old.reduce(later).is_some_and(|old| self.hold(old, new)),
            None => old.any(|old| self.hold(old, new)),
        }
    }
}

/// A new deadline for the values of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Renew {
    /// When they expire, in milliseconds since 1970; `None` if they do not. A time in the past deletes them.
    pub deadline: Option<u64>,
    /// They are tested by [`Conditions::hold_for`].
    pub conditions: Conditions,
    /// How many replicas are asked for the values and their deadlines.
    pub read: Level,
    /// The token of a read, if only the values that it showed are meant. Otherwise empty.
    pub only: Bytes,
}

impl Renew {
    /// A renewal of all values, without a condition.
    pub fn new(deadline: Option<u64>, read: Level) -> Self {
        Renew { deadline, conditions: Conditions::default(), read, only: Bytes::new() }
    }

    /// The request, with the key, the write level and the timeout of `put`.
    pub fn into_put(self, put: Put) -> Put {
        let Conditions { without_ttl, with_ttl, later, earlier } = self.conditions;
        let flag = |bit: u8, on: bool| if on { bit } else { 0 };
        let flags = flag(WITHOUT_TTL, without_ttl)
            | flag(WITH_TTL, with_ttl)
            | flag(LATER, later)
            | flag(EARLIER, earlier)
            | flag(HAS_DEADLINE, self.deadline.is_some());
        let mut bytes = vec![TAG, flags];
        bytes.extend(self.read.to_bytes());
        self.deadline.iter().for_each(|at| bytes.put_varint(*at));
        bytes.extend_from_slice(&self.only);
        Put { value: None, basis: Basis::Context(bytes.into()), ..put }
    }

    /// The renewal that a put asks for. `None` for any other put, also one whose token merely begins like a renewal.
    pub fn of(put: &Put) -> Option<Self> {
        match &put.basis {
            Basis::Context(bytes) if put.value.is_none() => Renew::decode(bytes).ok(),
            Basis::Context(_) | Basis::Blind | Basis::Overwrite => None,
        }
    }

    fn decode(bytes: &Bytes) -> Result<Self, Malformed> {
        let mut reader = Reader::new(bytes);
        let (tag, flags) = (reader.byte()?, reader.byte()?);
        if tag != TAG || flags >= 2 * HAS_DEADLINE {
            return Err(Malformed("no renewal"));
        }
        let has = |bit: u8| flags & bit != 0;
        let read = Level::from_bytes([reader.byte()?, reader.byte()?])
            .ok_or(Malformed("an invalid level"))?;
        let deadline = has(HAS_DEADLINE).then(|| reader.varint()).transpose()?;
        let conditions = Conditions {
            without_ttl: has(WITHOUT_TTL),
            with_ttl: has(WITH_TTL),
            later: has(LATER),
            earlier: has(EARLIER),
        };
        Ok(Renew { deadline, conditions, read, only: bytes.slice_ref(reader.rest()) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::Key;
    use proptest::prelude::*;

    fn delete(basis: Basis) -> Put {
        Put {
            key: Key::new("default", b"k").expect("a key"),
            value: None,
            basis,
            level: Level::One,
            strict: false,
            operation: 1,
            again: false,
            writer: String::new(),
            timeout_ms: 1,
            forwarded: false,
        }
    }

    proptest! {
        #[test]
        fn a_renewal_comes_back_from_its_put(deadline: Option<u64>, flags: [bool; 4], count in 1..9_u8, only: Vec<u8>) {
            let [without_ttl, with_ttl, later, earlier] = flags;
            let conditions = Conditions { without_ttl, with_ttl, later, earlier };
            let renew = Renew { deadline, conditions, read: Level::Count(count), only: only.into() };
            prop_assert_eq!(Renew::of(&renew.clone().into_put(delete(Basis::Blind))), Some(renew));
        }

        #[test]
        fn a_delete_with_a_token_is_no_renewal(rest: Vec<u8>) {
            let token = [&[1][..], &rest].concat();
            prop_assert_eq!(Renew::of(&delete(Basis::Context(token.into()))), None);
        }
    }
}
