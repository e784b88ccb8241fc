//! Sorted runs: immutable files of rows, of which the newest counts for each key. This is a
//! log-structured merge-tree (O'Neil and others, 1996) with size-tiered merges.
//!
//! A row is a key and a value, or a key alone as a tombstone. Each key begins with a token in
//! big-endian order. `run` has the file format, `filter` the Bloom filter of the tokens, `cursor`
//! reads several runs as one, and `merge` chooses and merges them.
//!
//! Invariant: a read returns checked bytes or an error, and never too few rows. Not here: what the
//! rows mean, and what becomes of an error (`index`).

pub(super) mod cursor;
mod filter;
pub(super) mod merge;
pub(super) mod run;
#[cfg(test)]
mod tests;

use std::io::{self, ErrorKind};

use ringdove_protocol::fields::Malformed;
use ringdove_protocol::ring::Token;

/// The length of the token at the start of a row's key.
pub(super) const TOKEN_BYTES: usize = 8;

/// How the key of a name row begins: with token 0, and a byte with which no stored key begins. So
/// these rows come before all others, and belong to no slot.
pub(super) const NAME_FRONT: [u8; TOKEN_BYTES + 1] = [0; TOKEN_BYTES + 1];

/// The key of a row.
pub(super) fn row_key(token: Token, rest: &[u8]) -> Vec<u8> {
    [&token.0.to_be_bytes()[..], rest].concat()
}

/// The token at the start of a key. A shorter prefix of a key gives the lowest token that it can
/// stand for.
pub(super) fn token_of(key: &[u8]) -> Token {
    if let Some(token) = key.first_chunk() {
        return Token(u64::from_be_bytes(*token));
    }
    let mut token = [0; TOKEN_BYTES];
    token[..key.len()].copy_from_slice(key);
    Token(u64::from_be_bytes(token))
}

/// The error for a file of the index that cannot be trusted.
pub(super) fn damaged(file: &str, why: impl std::fmt::Display) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, format!("{file} is damaged: {why}"))
}

/// Reads a varint that must fit into 32 bits.
pub(super) fn small_varint(
    reader: &mut ringdove_protocol::fields::Reader<'_>,
) -> Result<u32, Malformed> {
    u32::try_from(reader.varint()?).map_err(|_| Malformed("a number that is too large"))
}
