//! A Bloom filter of tokens, in which all bits of a token are in one word. So a test costs one cache
//! miss.

use ringdove_protocol::fields::{Malformed, Reader, WriteFields};
use ringdove_protocol::ring::Token;

/// With these, about one absent token in 70 passes.
const BITS_PER_TOKEN: u64 = 12;
const PROBES: u32 = 5;

/// A set of tokens that may have too many, and never has too few.
#[derive(Debug)]
pub(super) struct Filter(Box<[u64]>);

impl Filter {
    /// An empty filter for at most this many tokens.
    pub(super) fn with_room_for(tokens: u64) -> Self {
        Filter(vec![0; (tokens * BITS_PER_TOKEN).div_ceil(64).max(1) as usize].into())
    }

    /// The word of a token, and its bits there.
    fn place(&self, token: Token) -> (usize, u64) {
        // A token is a hash already, but its highest bits are the slot, and a shard has only some.
        let word = ((token.0 & u64::from(u32::MAX)) * self.0.len() as u64) >> 32;
        let mixed = token.0.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 34;
        (word as usize, (0..PROBES).fold(0, |bits, probe| bits | 1 << (mixed >> (6 * probe) & 63)))
    }

    pub(super) fn memory(&self) -> usize {
        size_of_val(&*self.0)
    }

    pub(super) fn insert(&mut self, token: Token) {
        let (word, bits) = self.place(token);
        self.0[word] |= bits;
    }

    pub(super) fn may_have(&self, token: Token) -> bool {
        let (word, bits) = self.place(token);
        self.0[word] & bits == bits
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.put_varint(self.0.len() as u64);
        self.0.iter().for_each(|word| out.put_u64_le(*word));
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let count = reader.count(8)?;
        if count == 0 {
            return Err(Malformed("an empty filter"));
        }
        let words = reader.take(count * 8)?.as_chunks().0;
        Ok(Filter(words.iter().copied().map(u64::from_le_bytes).collect()))
    }
}
