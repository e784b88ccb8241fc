//! The zeros in the unused part of a segment.

use std::ops::Range;

/// A buffer of zeros, whose size is the size of one write.
pub(in crate::storage) static ZEROS: [u8; 1 << 20] = [0; 1 << 20];
/// The number of bytes that are compared at a time.
const BLOCK_BYTES: usize = 64 << 10;

/// The range from the first to the last non-zero byte, or `None` if all bytes are zero.
///
/// The last segments are mostly zeros, and every start reads them. So whole blocks are compared,
/// which is fast even in a debug build.
pub(in crate::storage) fn written(bytes: &[u8]) -> Option<Range<usize>> {
    let is_written = |block: &&[u8]| **block != ZEROS[..block.len()];
    let some = |byte: &u8| *byte != 0;

    let behind = bytes.chunks(BLOCK_BYTES).position(|block| is_written(&block))? * BLOCK_BYTES;
    let first = behind + bytes[behind..].iter().position(some)?;
    let cut = bytes.rchunks(BLOCK_BYTES).position(|block| is_written(&block))? * BLOCK_BYTES;
    let last = bytes[..bytes.len() - cut].iter().rposition(some)?;
    Some(first..last + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_is_found_wherever_it_is() {
        let len = 2 * BLOCK_BYTES + 5;
        let pointers = [0, 1, BLOCK_BYTES - 1, BLOCK_BYTES, len - 6, len - 5, len - 1];
        assert_eq!(written(&vec![0; len]), None);
        assert_eq!(written(&[]), None);
        for (first, last) in pointers.iter().flat_map(|a| pointers.iter().map(move |b| (*a, *b))) {
            let mut bytes = vec![0; len];
            (bytes[first], bytes[last]) = (1, 1);
            assert_eq!(written(&bytes), Some(first.min(last)..first.max(last) + 1));
        }
    }
}
