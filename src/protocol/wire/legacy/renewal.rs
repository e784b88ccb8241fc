//! A renewal in the form of a [`Put`] without a value.
//!
//! In place of a context token such a put has the bytes below. Nodes without renewals refuse them
//! as an invalid token.
//!
//! | field | form | what |
//! |---|---|---|
//! | tag | u8 | 255, with which no token begins |
//! | flags | u8 | 1: `NX`; 2: `XX`; 4: `GT`; 8: `LT`; 16: it has a deadline; 32: it has a TTL |
//! | read level | form u8, number u8 | as in a put |
//! | deadline | varint, only with flag 16 | milliseconds since 1970 |
//! | TTL | varint, only with flag 32 | milliseconds |
//! | token | the rest | empty, or a context token |

use bytes::Bytes;

use crate::fields::{Malformed, Reader, WriteFields};
use crate::wire::{Action, Basis, Conditions, Level, Operation, Put, Renew};

const TAG: u8 = 255;
const WITHOUT_TTL: u8 = 1;
const WITH_TTL: u8 = 2;
const LATER: u8 = 4;
const EARLIER: u8 = 8;
const HAS_DEADLINE: u8 = 16;
const HAS_TTL: u8 = 32;

/// The put that encodes a renewal. The key, the write level and the timeout are those of `put`.
pub fn renewal_put(renew: &Renew, put: Put) -> Put {
    let Conditions { without_ttl, with_ttl, later, earlier } = renew.conditions;
    let flag = |bit: u8, on: bool| if on { bit } else { 0 };
    let flags = flag(WITHOUT_TTL, without_ttl)
        | flag(WITH_TTL, with_ttl)
        | flag(LATER, later)
        | flag(EARLIER, earlier)
        | flag(HAS_DEADLINE, renew.deadline.is_some())
        | flag(HAS_TTL, renew.ttl_ms.is_some());
    let mut bytes = vec![TAG, flags];
    bytes.extend(renew.read.to_bytes());
    renew.deadline.iter().chain(&renew.ttl_ms).for_each(|ms| bytes.put_varint(*ms));
    bytes.extend_from_slice(&renew.only);
    Put { value: None, basis: Basis::Context(bytes.into()), ..put }
}

/// The put that encodes an operation whose action is `renew`.
pub(super) fn to_put(operation: &Operation, renew: &Renew) -> Put {
    renewal_put(renew, operation.to_put())
}

/// The renewal that a put encodes. `None` for any other put, also for one whose token merely begins
/// like a renewal.
#[inline]
pub(super) fn from_put(put: &Put) -> Option<Operation> {
    let renew = match &put.basis {
        Basis::Context(bytes) if put.value.is_none() => decode(bytes).ok()?,
        Basis::Context(_) | Basis::Blind | Basis::Overwrite => return None,
    };
    let Put { level, strict, timeout_ms, forwarded, .. } = *put;
    let (key, action) = (put.key.clone(), Action::Renew(renew));
    Some(Operation { level, strict, timeout_ms, forwarded, ..Operation::new(key, action) })
}

fn decode(bytes: &Bytes) -> Result<Renew, Malformed> {
    let mut reader = Reader::new(bytes);
    let (tag, flags) = (reader.byte()?, reader.byte()?);
    if tag != TAG || flags >= 2 * HAS_TTL {
        return Err(Malformed("not a renewal"));
    }
    let has = |bit: u8| flags & bit != 0;
    let read =
        Level::from_bytes([reader.byte()?, reader.byte()?]).ok_or(Malformed("an invalid level"))?;
    let deadline = has(HAS_DEADLINE).then(|| reader.varint()).transpose()?;
    let ttl_ms = has(HAS_TTL).then(|| reader.varint()).transpose()?;
    let conditions = Conditions {
        without_ttl: has(WITHOUT_TTL),
        with_ttl: has(WITH_TTL),
        later: has(LATER),
        earlier: has(EARLIER),
    };
    let renew = Renew { deadline, ttl_ms, conditions, read, only: bytes.slice_ref(reader.rest()) };
    renew.check().map(|()| renew)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::Key;
    use proptest::prelude::*;

    fn operation(renew: Renew) -> Operation {
        Operation::new(Key::new("default", b"k").expect("a key"), Action::Renew(renew))
    }

    proptest! {
        #[test]
        fn a_renewal_comes_back_from_its_put(
            deadline: Option<u64>,
            flags: [bool; 6],
            count in 1..9_u8,
            timeout_ms: u32,
            only: Vec<u8>,
        ) {
            let [without_ttl, with_ttl, later, earlier, strict, forwarded] = flags;
            let conditions = Conditions { without_ttl, with_ttl, later, earlier };
            let renew = Renew { deadline, ttl_ms: None, conditions, read: Level::Count(count), only: only.into() };
            let level = Level::All;
            let sent = Operation { level, strict, timeout_ms, forwarded, ..operation(renew.clone()) };
            prop_assert_eq!(from_put(&to_put(&sent, &renew)), Some(sent));
        }

        #[test]
        fn a_delete_with_a_token_is_not_a_renewal(rest: Vec<u8>) {
            let basis = Basis::Context([&[1][..], &rest].concat().into());
            let delete = Put { basis, ..operation(Renew::new(None, Level::One)).to_put() };
            prop_assert_eq!(from_put(&delete), None);
        }
    }
}
