//! How a stored value holds its TTL: as a suffix of the writer's name.
//!
//! ```text
//! ann           no TTL
//! ann\0+90000   90,000 milliseconds, counted from the value's timestamp
//! ```
//!
//! Only the codec of values uses this form. All other code has the TTL as a field.
//!
//! Invariant: [`split`] undoes [`join`], and any text that [`join`] did not make is only a name.
//! Not here: when a value has expired ([`Meta::expires_at`](super::Meta::expires_at)), and its
//! removal (`shard`).

use std::borrow::Cow;

use crate::fields::WriteFields;

/// The characters between the name and the milliseconds.
const SEPARATOR: &str = "\0+";

/// Encodes a writer's name and a TTL in milliseconds as one text.
pub fn join(name: &str, ttl_ms: Option<u64>) -> Cow<'_, str> {
    match ttl_ms {
        None => Cow::Borrowed(name),
        Some(ms) => Cow::Owned(format!("{name}{SEPARATOR}{ms}")),
    }
}

/// Appends the text of [`join`] as a byte string, without allocating.
#[inline]
pub fn put(out: &mut Vec<u8>, name: &str, ttl_ms: Option<u64>) {
    match ttl_ms {
        None => out.put_byte_string(name.as_bytes()),
        Some(ms) => put_with_suffix(out, name, ms),
    }
}

fn put_with_suffix(out: &mut Vec<u8>, name: &str, mut ms: u64) {
    let digits = digit_count(ms);
    out.put_varint((name.len() + SEPARATOR.len() + digits) as u64);
    out.extend_from_slice(name.as_bytes());
    out.extend_from_slice(SEPARATOR.as_bytes());
    out.resize(out.len() + digits, b'0');
    for digit in out.iter_mut().rev().take(digits) {
        *digit += (ms % 10) as u8;
        ms /= 10;
    }
}

/// How many bytes a TTL adds to a name.
pub fn suffix_len(ttl_ms: u64) -> usize {
    SEPARATOR.len() + digit_count(ttl_ms)
}

fn digit_count(number: u64) -> usize {
    number.checked_ilog10().map_or(1, |log| log as usize + 1)
}

/// Splits a text into the writer's name and the TTL in milliseconds, if it has one.
#[inline]
pub fn split(text: &str) -> (&str, Option<u64>) {
    // Every replica calls this for every value, and most values have no TTL.
    if !matches!(text.as_bytes(), [.., b'0'..=b'9']) {
        return (text, None);
    }
    let digits = text.bytes().rev().take_while(u8::is_ascii_digit).count();
    let (front, digits) = text.split_at(text.len() - digits);
    let ttl = front.strip_suffix(SEPARATOR).and_then(|name| Some((name, milliseconds(digits)?)));
    ttl.map_or((text, None), |(name, ms)| (name, Some(ms)))
}

/// Parses digits as [`join`] writes them, without leading zeros.
fn milliseconds(digits: &str) -> Option<u64> {
    let leads = digits.len() > 1 && digits.starts_with('0');
    digits.parse().ok().filter(|_| !leads)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ttl_comes_back_whatever_the_name() {
        for name in ["", "ann", "\0", "a\0b", "+5", "\0+", "ann\0+7", "ann\0+x", "ann\0"] {
            for ms in [0, 1, 90_000, u64::MAX] {
                assert_eq!(split(&join(name, Some(ms))), (name, Some(ms)), "{name:?}");
            }
        }
    }

    #[test]
    fn appending_and_joining_give_the_same_text() {
        for ms in [0, 1, 9, 10, 99, 100, 90_000, u64::MAX] {
            let (text, mut appended, mut joined) = (join("ann", Some(ms)), vec![7], vec![7]);
            put(&mut appended, "ann", Some(ms));
            joined.put_byte_string(text.as_bytes());
            assert_eq!((appended, suffix_len(ms)), (joined, text.len() - "ann".len()));
        }
    }

    #[test]
    fn any_other_text_is_a_name() {
        let beyond = format!("ann\0+{}0", u64::MAX);
        let names =
            ["", "ann", "ann+5", "ann\0", "ann\x005", "ann\0+", "ann\0+00", "ann\0+05", "ann\0++5"];
        for name in names.into_iter().chain(["ann\0+5 ", "ann\0+-5", "ann\0+٣", beyond.as_str()]) {
            assert_eq!(split(name), (name, None), "{name:?}");
        }
    }
}
