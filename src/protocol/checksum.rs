//! CRC-32C, the checksum of all frames, records and files.
//!
//! The crate `crc32c` makes a function call for every eight bytes unless the whole program is
//! compiled for SSE 4.2. A write checksums about a dozen short frames and records, so those take a
//! loop of our own, which needs half the time. The results are the same.

/// The checksum of `bytes`.
#[inline]
pub fn crc32c(bytes: &[u8]) -> u32 {
    crc32c_append(0, bytes)
}

/// The checksum of the bytes whose checksum is `crc`, followed by `bytes`.
#[inline]
pub fn crc32c_append(crc: u32, bytes: &[u8]) -> u32 {
    #[cfg(all(target_arch = "x86_64", feature = "node"))]
    if bytes.len() <= short::BYTES_MAX
        && let Some(processor) = fearless_simd::Level::new().as_sse4_2()
    {
        return short::append(processor, crc, bytes);
    }
    ::crc32c::crc32c_append(crc, bytes)
}

#[cfg(all(target_arch = "x86_64", feature = "node"))]
mod short {
    use std::arch::x86_64::{_mm_crc32_u8, _mm_crc32_u32, _mm_crc32_u64};

    /// For longer inputs the crate is faster, because it works on three parts at once.
    pub(super) const BYTES_MAX: usize = 512;

    fearless_simd::kernel!(
        #[inline]
        pub(super) fn append(_processor: Sse4_2, crc: u32, bytes: &[u8]) -> u32 {
            let (words, mut rest) = bytes.as_chunks::<8>();
            let mut wide = u64::from(!crc);
            for word in words {
                wide = _mm_crc32_u64(wide, u64::from_le_bytes(*word));
            }
            let mut crc = wide as u32;
            if let Some((half, after)) = rest.split_first_chunk() {
                (crc, rest) = (_mm_crc32_u32(crc, u32::from_le_bytes(*half)), after);
            }
            for byte in rest {
                crc = _mm_crc32_u8(crc, *byte);
            }
            !crc
        }
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_check_value_is_that_of_the_standard() {
        assert_eq!(crc32c(b"123456789"), 0xE306_9283);
    }

    #[test]
    fn every_length_and_alignment_gives_the_checksum_of_the_crate() {
        let bytes = Vec::from_iter((0..700_u32).map(|at| (at * at / 7).to_le_bytes()[0]));
        for start in 0..8 {
            for end in start..bytes.len() {
                let appended = crc32c_append(crc32c(&bytes[..start]), &bytes[start..end]);
                assert_eq!(appended, ::crc32c::crc32c(&bytes[..end]), "{start}..{end}");
            }
        }
    }
}
