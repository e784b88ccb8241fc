//! The glob patterns of `SCAN` and `KEYS`: `*`, `?`, `[a-z]`, `[^a]`, and `\` to escape a
//! character.
//!
//! Invariant: whatever the pattern, matching takes at most time proportional to the product of the
//! two lengths. For many texts, [`Glob`] takes a 64th of that.

use std::ops::RangeInclusive;

use ringdove_protocol::key::KEY_BYTES_MAX;

/// A pattern that is prepared for many keys or members. It tries all positions at once, as the bits
/// of a few words (the shift-and algorithm), so a long pattern does not stall the node.
pub struct Glob {
    /// The number of bytes that the pattern needs. Bit `i` stands for "the first `i` have matched".
    len: usize,
    /// For each byte, the positions at which it fits.
    fits: Vec<u64>,
    /// The positions at which a star stands.
    stars: Vec<u64>,
}

impl Glob {
    pub fn new(pattern: &[u8]) -> Self {
        let words = pattern.len().min(KEY_BYTES_MAX + 1) / 64 + 1;
        let mut glob = Glob { len: 0, fits: vec![0; 256 * words], stars: vec![0; words] };
        let mut rest = pattern;
        // No name is long enough for the remainder of a longer pattern.
        while !rest.is_empty() && glob.len <= KEY_BYTES_MAX {
            let word = glob.len / 64;
            let bit = 1 << (glob.len % 64);
            if let Some(after) = rest.strip_prefix(b"*") {
                glob.stars[word] |= bit;
                rest = after;
                continue;
            }
            let mut is_named = [false; 256];
            let taken = element(rest, |bytes| {
                is_named[usize::from(*bytes.start())..=usize::from(*bytes.end())].fill(true);
            });
            for byte in (0..256).filter(|byte| is_named[*byte] != is_negated(rest)) {
                glob.fits[byte * words + word] |= bit;
            }
            rest = &rest[taken..];
            glob.len += 1;
        }
        glob
    }

    /// Whether the whole name matches. It must not be longer than a key.
    pub fn matches(&self, name: &[u8]) -> bool {
        if name.len() < self.len {
            return false;
        }
        let mut reached = [0_u64; (KEY_BYTES_MAX + 1) / 64 + 1];
        let reached = &mut reached[..=self.len / 64];
        reached[0] = 1;
        for byte in name {
            let fits = &self.fits[usize::from(*byte) * self.stars.len()..];
            let mut carry = 0;
            for ((reached, fits), stars) in reached.iter_mut().zip(fits).zip(&self.stars) {
                let advanced = *reached & fits;
                *reached = advanced << 1 | carry | *reached & stars;
                carry = advanced >> 63;
            }
        }
        reached[self.len / 64] >> (self.len % 64) & 1 == 1
    }
}

/// Whether the whole text matches the pattern.
pub fn matches(pattern: &[u8], text: &[u8]) -> bool {
    let (mut at, mut of) = (0, 0);
    // The point to backtrack to: if the rest does not match, the last star takes one more byte.
    // Earlier stars never need to, which avoids exponential time.
    let mut star: Option<(usize, usize)> = None;
    loop {
        if pattern.get(of) == Some(&b'*') {
            of += 1;
            star = Some((of, at));
            continue;
        }
        let fits = match text.get(at) {
            None if of == pattern.len() => return true,
            None => return false,
            Some(byte) => one(&pattern[of..], *byte),
        };
        match (fits, &mut star) {
            (Some(len), _) => (at, of) = (at + 1, of + len),
            (None, Some((after, from))) => {
                *from += 1;
                (at, of) = (*from, *after);
            }
            (None, None) => return false,
        }
    }
}

/// Matches one byte against the start of the pattern. Returns the length of the pattern that
/// matched.
fn one(pattern: &[u8], byte: u8) -> Option<usize> {
    let mut is_named = false;
    let taken = element(pattern, |bytes| is_named |= bytes.contains(&byte));
    (is_named != is_negated(pattern)).then_some(taken)
}

fn is_negated(pattern: &[u8]) -> bool {
    pattern.starts_with(b"[^")
}

/// Passes on the bytes that the first element of a pattern names, and returns its length.
fn element(pattern: &[u8], mut names: impl FnMut(RangeInclusive<u8>)) -> usize {
    match pattern {
        [] => 0,
        [b'?', ..] => {
            names(0..=u8::MAX);
            1
        }
        [b'\\', literal, ..] => {
            names(*literal..=*literal);
            2
        }
        [b'[', rest @ ..] => {
            let mut at = usize::from(is_negated(pattern));
            while let Some(&first) = rest.get(at).filter(|first| **first != b']') {
                let (low, next) = match (first, rest.get(at + 1)) {
                    (b'\\', Some(literal)) => (*literal, at + 2),
                    _ => (first, at + 1),
                };
                let range = (rest.get(next), rest.get(next + 1));
                let (high, next) = match range {
                    (Some(b'-'), Some(&high)) if high != b']' => (high, next + 2),
                    _ => (low, next),
                };
                names(low.min(high)..=low.max(high));
                at = next;
            }
            // An unclosed set ends where the pattern ends.
            1 + rest.len().min(at + 1)
        }
        [literal, ..] => {
            names(*literal..=*literal);
            1
        }
    }
}

/// The literal prefix that every match has.
pub fn prefix(pattern: &[u8]) -> Vec<u8> {
    let mut prefix = Vec::new();
    let mut rest = pattern;
    loop {
        rest = match rest {
            [] | [b'*' | b'?' | b'[', ..] => return prefix,
            [b'\\', literal, after @ ..] | [literal, after @ ..] => {
                prefix.push(*literal);
                after
            }
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_redis() {
        let cases = [
            ("*", "", true),
            ("*", "anything", true),
            ("", "", true),
            ("", "a", false),
            ("a*c", "abcc", true),
            ("a*c", "abcd", false),
            ("h?llo", "hello", true),
            ("h[ae]llo", "hallo", true),
            ("h[^e]llo", "hello", false),
            ("h[a-b]llo", "hbllo", true),
            ("h[b-a]llo", "hbllo", true),
            ("user:\\*", "user:*", true),
            ("user:\\*", "user:1", false),
            ("*:*:c", "a:b:b:c", true),
            ("[\\]]", "]", true),
            ("[a", "a", true),
        ];
        for (pattern, text, expected) in cases {
            assert_eq!(matches(pattern.as_bytes(), text.as_bytes()), expected, "{pattern} {text}");
        }
        let (many, long) = ("a*".repeat(40) + "b", "a".repeat(4000));
        assert!(!matches(many.as_bytes(), long.as_bytes()), "it also ends soon");
    }

    #[test]
    fn a_prefix_is_what_comes_before_the_first_wildcard() {
        for (pattern, expected) in [("user:*", "user:"), ("\\*a?", "*a"), ("*", ""), ("all", "all")]
        {
            assert_eq!(prefix(pattern.as_bytes()), expected.as_bytes(), "{pattern}");
        }
    }

    proptest::proptest! {
        #[test]
        fn a_prepared_pattern_matches_the_same(
            pattern in r"[ab*?\[\]^\\-]{0,8}",
            name in r"[ab\]^-]{0,6}",
            // A common beginning moves the pattern across the border of a word.
            begin in "(a{58,66})?",
        ) {
            let pattern = format!("{begin}{pattern}").into_bytes();
            let name = format!("{begin}{name}").into_bytes();
            proptest::prop_assert_eq!(Glob::new(&pattern).matches(&name), matches(&pattern, &name));
        }
    }

    #[test]
    fn a_pattern_may_be_longer_than_any_name() {
        let name = [b'a'; KEY_BYTES_MAX];
        assert!(Glob::new(&name).matches(&name));
        assert!(Glob::new(&[b'*'; 3 * KEY_BYTES_MAX]).matches(&name));
        assert!(!Glob::new(&[b'?'; 3 * KEY_BYTES_MAX]).matches(&name));
    }
}
