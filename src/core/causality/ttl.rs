//! The stored encoding of a value's TTL, which is appended to its writer's name.
//!
//! ```text
//! ann           no TTL
//! ann\0+90000   90,000 milliseconds, counted from the value's timestamp
//! ```
//!
//! Every release stores, copies and forwards that text unchanged. So during a rolling upgrade a
//! value keeps its TTL on nodes that know nothing of TTLs.
//!
//! Invariant: [`split`] undoes [`join`], and any text that [`join`] did not make is only a name.
//! Not here: when a value has expired ([`Meta::expires_at`](super::Meta::expires_at)), and its
//! removal (`shard`).

use std::borrow::Cow;

/// The characters between the name and the milliseconds.
const SEPARATOR: &str = "\0+";

/// Encodes a writer's name and a TTL in milliseconds as one text.
pub fn join(name: &str, ttl_ms: Option<u64>) -> Cow<'_, str> {
    match ttl_ms {
        None => Cow::Borrowed(name),
        Some(ms) => Cow::Owned(format!("{name}{SEPARATOR}{ms}")),
    }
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
    fn any_other_text_is_a_name() {
        let beyond = format!("ann\0+{}0", u64::MAX);
        let names =
            ["", "ann", "ann+5", "ann\0", "ann\x005", "ann\0+", "ann\0+00", "ann\0+05", "ann\0++5"];
        for name in names.into_iter().chain(["ann\0+5 ", "ann\0+-5", "ann\0+٣", beyond.as_str()]) {
            assert_eq!(split(name), (name, None), "{name:?}");
        }
    }
}
