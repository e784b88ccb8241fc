//! Causal contexts, and the dot sets and values inside contexts and frames. The input is an encoded
//! dot set or value.

use ringdove::key::Key;
use ringdove_protocol::causality::{
    DotSet, RetiredActors, Secret, Value, open_context, seal_context,
};
use ringdove_protocol::fields::{Malformed, Reader};

use crate::memory;

const SECRET: Secret = Secret([7; 16]);

pub(crate) fn check(bytes: &[u8]) {
    let key = Key::new("cart", b"ann").expect("a short key");
    assert!(open_context(&SECRET, &RetiredActors::NONE, &key, bytes).is_err(), "a forged token");
    comes_back(bytes, Value::decode, Value::encode);
    let Some(set) = comes_back(bytes, DotSet::decode, DotSet::encode) else { return };
    let token = seal_context(&SECRET, &key, &set);
    // A set that covers retired actors is ahead of this ring, which has none.
    let Ok(opened) = open_context(&SECRET, &RetiredActors::NONE, &key, &token) else { return };
    assert_eq!(opened, set);
    let mut twice = set.clone();
    twice.union(&set);
    assert_eq!(twice, set);
    assert_eq!(set.meet(&set), set);
    assert!(set.is_within(&set));
}

/// Reads from the front of `bytes`, and checks that the result encodes to the bytes that were read.
fn comes_back<T>(
    bytes: &[u8],
    decode: impl FnOnce(&mut Reader<'_>) -> Result<T, Malformed>,
    encode: impl FnOnce(&T, &mut Vec<u8>),
) -> Option<T> {
    let mut reader = Reader::new(bytes);
    let read = memory::fixed(bytes.len(), || decode(&mut reader)).ok()?;
    let mut encoded = Vec::new();
    encode(&read, &mut encoded);
    assert_eq!(encoded, bytes[..bytes.len() - reader.rest().len()]);
    Some(read)
}
