//! The lifetime of a value, inside the text of its writer's name.
//!
//! ```text
//! ann           no lifetime
//! ann\0+90000   90,000 milliseconds, from the value's stamp on
//! ```
//!
//! Every release stores, copies and forwards that text unchanged. So a value keeps its lifetime on nodes that know
//! nothing of lifetimes, while a cluster is upgraded.
//!
//! Invariant: [`split`] undoes [`join`], and a text that [`join`] did not make is a name as a whole. Not here: when a
//! value has expired ([`Meta::expires_at`](super::Meta::expires_at)), and who removes it (`shard`).

use std::borrow::Cow;

/// The characters between the name and the milliseconds.
const SEPARATOR: &str = "\0+";

/// The text for a writer's name and a lifetime in milliseconds.
pub fn join(name: &str, ttl_ms: Option<u64>) -> Cow<'_, str> {
    match ttl_ms {
        None => Cow::Borrowed(name),
        Some(ms) => Cow::Owned(format!("{name}{SEPARATOR}{ms}")),
    }
}

/// The writer's name in a text, and the lifetime in milliseconds if there is one.
#[inline]
pub fn split(text: &str) -> (&str, Option<u64>) {
    // Each replica asks this of each value, and most have none.
    if !matches!(text.as_bytes(), [.., b'0'..=b'9']) {
        return (text, None);
    }
    let digits = text.bytes().rev().take_while(u8::is_ascii_digit).count();
    let (front, digits) = text.split_at(text.len() - digits);
    let ttl = front.strip_suffix(SEPARATOR).and_then(|name| Some((name, milliseconds(digits)?)));
    ttl.map_or((text, None), |(name, ms)| (name, Some(ms)))
}

/// The number in these digits, if [`join`] would write it so: without leading zeros.
fn milliseconds(digits: &str) -> Option<u64> {
    let leads = digits.len() > 1 && digits.starts_with('0');
    digits.parse().ok().filter(|_| !leads)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lifetime_comes_back_whatever_the_name() {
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
