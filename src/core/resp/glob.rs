//! The glob patterns of `SCAN` and `KEYS`: `*`, `?`, `[a-z]`, `[^a]`, and `\` to escape a
//! character.
//!
//! Invariant: whatever the pattern, matching takes at most time proportional to the product of the
//! two lengths.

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
    match pattern {
        [] => None,
        [b'?', ..] => Some(1),
        [b'\\', literal, ..] => (*literal == byte).then_some(2),
        [b'[', rest @ ..] => {
            let (not, from) = if rest.first() == Some(&b'^') { (true, 1) } else { (false, 0) };
            let (mut at, mut found) = (from, false);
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
                found |= (low.min(high)..=low.max(high)).contains(&byte);
                at = next;
            }
            // An unclosed set ends where the pattern ends.
            (found != not).then_some(1 + rest.len().min(at + 1))
        }
        [literal, ..] => (*literal == byte).then_some(1),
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
}
