//! Where a key lies: its token, and the slot that the token falls into.
//!
//! Invariant: the token of a bucket and key is the same on every machine and in every release. The
//! frozen vectors in `tokens.txt` check that. The hash key is public: the hash spreads keys, but
//! does not protect against chosen keys.

use std::fmt;
use std::hash::Hasher;

use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher24;
use thiserror::Error;

use crate::key::Key;

/// The number of slots: the top 14 bits of a token.
pub const SLOTS: u16 = 1 << 14;

const HASH_KEY: [u8; 16] = *b"ringdove token 1";

/// A key's position on the ring: SipHash-2-4 of its bucket and key under a fixed hash key. In a
/// serial bucket the top 14 bits are those of the hash of the bucket's name, so all keys share a
/// slot. In a tagged bucket they are those of the hash of the bucket and the key's tag.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Token(pub u64);

impl Token {
    /// The token of a key: the hash of [`Key::as_bytes`].
    pub fn of(key: &Key) -> Self {
        Token::of_stored(key.as_bytes())
    }

    /// The token of a stored key with these bytes. A subkey or a version has the token of the key
    /// that it belongs to.
    #[inline]
    pub fn of_stored(key: &[u8]) -> Self {
        match crate::key::split_subkey(key) {
            // The marks of a slot belong to no key, and are named by the slot's number.
            Some(([], &[high, low], _)) => Slot(u16::from_be_bytes([high, low])).first_token(),
            Some((bucket, key, _)) => Token::of_names(bucket, key),
            None if crate::key::is_history(key) => {
                let (bucket, key) = crate::key::parts(key);
                Token::of_names(bucket, key)
            }
            None => Token::of_bytes(key),
        }
    }

    /// The token of a key with these [`Key::as_bytes`].
    #[inline]
    pub fn of_bytes(key: &[u8]) -> Self {
        let hash = Token(SipHasher24::new_with_key(&HASH_KEY).hash(key));
        match crate::key::is_serial(key) {
            true => {
                let (bucket, name) = key[1..].split_at_checked(key[0].into()).unwrap_or_default();
                hash.in_slot_of(bucket, name)
            }
            false => hash,
        }
    }

    #[cold]
    fn in_slot_of(self, bucket: &[u8], key: &[u8]) -> Self {
        let slot = match crate::key::is_tagged_bucket(bucket) {
            true => Token::hash_of(bucket, crate::key::tag_of(key)).slot(),
            false => Token(SipHasher24::new_with_key(&HASH_KEY).hash(bucket)).slot(),
        };
        Token(slot.first_token().0 | self.0 & ((1 << 50) - 1))
    }

    /// The token of a key in a bucket, computed without concatenating the two.
    pub fn of_parts(bucket: &str, key: &[u8]) -> Self {
        Token::of_names(bucket.as_bytes(), key)
    }

    fn of_names(bucket: &[u8], key: &[u8]) -> Self {
        let bucket = crate::key::without_history_mark(bucket);
        let hash = Token::hash_of(bucket, key);
        if crate::key::is_serial_bucket(bucket) { hash.in_slot_of(bucket, key) } else { hash }
    }

    #[inline]
    fn hash_of(bucket: &[u8], key: &[u8]) -> Self {
        let mut hasher = SipHasher24::new_with_key(&HASH_KEY);
        [&[bucket.len() as u8], bucket, key].into_iter().for_each(|part| hasher.write(part));
        Token(hasher.finish())
    }

    /// The slot that the token falls into.
    pub fn slot(self) -> Slot {
        Slot((self.0 >> 50) as u16)
    }
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// One of [`SLOTS`] equal ranges of tokens: the unit of causality, repair and transfer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "u16", into = "u16")]
pub struct Slot(u16);

/// A number that no slot has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("there is no slot {0}: slots go from 0 to 16383")]
pub struct NoSuchSlot(pub u16);

impl TryFrom<u16> for Slot {
    type Error = NoSuchSlot;

    fn try_from(number: u16) -> Result<Self, Self::Error> {
        Slot::new(number).ok_or(NoSuchSlot(number))
    }
}

impl From<Slot> for u16 {
    fn from(slot: Slot) -> Self {
        slot.0
    }
}

impl Slot {
    /// The slot with the lowest number.
    pub const FIRST: Slot = Slot(0);

    /// The slot of this number, if there is one.
    pub fn new(number: u16) -> Option<Self> {
        (number < SLOTS).then_some(Slot(number))
    }

    /// The slot's number, below [`SLOTS`].
    pub fn number(self) -> u16 {
        self.0
    }

    /// All slots, ascending.
    pub fn all() -> impl Iterator<Item = Slot> {
        (0..SLOTS).map(Slot)
    }

    /// The lowest token that falls into the slot.
    pub fn first_token(self) -> Token {
        Token(u64::from(self.0) << 50)
    }

    /// Which of a node's `shards` (a power of two) holds the slot.
    #[inline]
    pub fn shard(self, shards: u16) -> u16 {
        // This runs several times per frame, and a division is slow.
        if shards.is_power_of_two() { self.0 & (shards - 1) } else { self.0 % shards.max(1) }
    }
}

impl fmt::Display for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frozen_vectors_hold() {
        let vectors = include_str!("tokens.txt");
        let mut checked = 0;
        for line in vectors.lines().filter(|line| !line.starts_with('#')) {
            let [bucket, key, token, slot] = line.split(' ').collect::<Vec<_>>()[..] else {
                panic!("four fields: {line}")
            };
            let hex = |text: &str| data_encoding::HEXLOWER.decode(text.as_bytes()).expect("hex");
            let key = match key.split_once('*') {
                Some((byte, times)) => hex(byte).repeat(times.parse().expect("a number")),
                None => hex(key),
            };
            let found = Token::of(&Key::new(bucket, &key).expect("a key"));
            assert_eq!((found.to_string(), found.slot().to_string()), (token.into(), slot.into()));
            checked += 1;
        }
        assert_eq!(checked, 12);
    }

    #[test]
    fn bucket_and_key_do_not_run_together() {
        let token =
            |bucket, key: &str| Token::of(&Key::new(bucket, key.as_bytes()).expect("a key"));
        assert_ne!(token("cart", "ann"), token("car", "tann"));
    }
}
