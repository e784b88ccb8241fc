//! The keys, dots and values that the samples share, and their lengths in a frame.

use bytes::Bytes;
use ringdove_protocol::causality::{Actor, Delta, Dot, DotSet, Entry, Meta, Renewals, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Epoch, Slot, Token};
use ringdove_protocol::wire::*;

use super::Sample;
use crate::Spoken;

pub(super) fn key() -> Key {
    Key::new("cart", b"ann").expect("a key")
}

pub(super) fn dot(member: u16, counter: u64) -> Dot {
    Dot::new(Actor::new(member, 0x0a0b_0c0d_0e0f), counter)
}

pub(super) fn set(dots: &[Dot]) -> DotSet {
    dots.iter().copied().collect()
}

pub(super) fn value(bytes: &'static [u8]) -> Value {
    let meta = Meta {
        operation: 0x0102_0304_0506_0708_090a_0b0c_0d0e_0f10,
        stamp: 1_700_000_000_000,
        writer: "till-3".to_owned(),
        ttl_ms: None,
        context: set(&[dot(1, 1)]),
    };
    Value { meta, bytes: Bytes::from_static(bytes) }
}

pub(super) fn preview() -> ValuePreview {
    let Value { meta, bytes } = value(b"tea");
    ValuePreview { meta, head: bytes, len: 70_000 }
}

pub(super) fn delta() -> Delta<Value> {
    Delta {
        values: vec![(dot(2, 4), value(b"tea"))],
        deleted: Some(dot(1, 7)),
        replaced: Vec::new(),
        renewals: Renewals::NONE,
        context: set(&[dot(1, 1), dot(1, 2)]),
    }
}

pub(super) fn entry() -> Entry<Option<Value>> {
    let values = vec![(dot(1, 3), None), (dot(2, 4), Some(value(b"tea")))];
    Entry::from_parts(values, set(&[dot(1, 2)]))
}

pub(super) const VALUE: usize = 1 + 16 + 8 + 7 + (2 + 11) + 4;
pub(super) const KEY: usize = 1 + 8;
/// A set of one actor with one range of counters.
pub(super) const SET: usize = 2 + 8 + 3;
pub(super) const DELTA: usize = SET + (1 + 16) + (1 + 16 + VALUE);
pub(super) const ENTRY: usize = SET + 1 + (16 + 1) + (16 + 1 + VALUE);

pub(super) fn slot(number: u16) -> Slot {
    Slot::new(number).expect("a slot")
}

/// A message with the header that the samples have.
pub fn framed<M>(message: M) -> Frame<M> {
    let token = Token(0x0123_4567_89ab_cdef);
    Frame { slot: token.slot(), epoch: Epoch(5), request: 0x99, token, message }
}

pub(super) fn message_sample(message: Payload, fields: &[(&'static str, usize)]) -> Sample {
    Sample { spoken: Spoken::Message(framed(message)), fields: fields.to_vec() }
}
