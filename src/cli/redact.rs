//! Redacts secrets and tokens in messages. Users sometimes type one where a file name or a number
//! belongs, and an error would then repeat it.
//!
//! Invariant: everything that is printed to standard error passes through here, so individual
//! errors need not redact.

use std::borrow::Cow;

use crate::security::{SECRET_PREFIX, TOKEN_PREFIX};

/// Returns `text` with each secret or token cut down to its prefix and `…`.
pub(super) fn redacted(text: &str) -> Cow<'_, str> {
    let next = |rest: &str| {
        let found = [SECRET_PREFIX, TOKEN_PREFIX].map(|prefix| rest.find(prefix));
        found.into_iter().flatten().min()
    };
    let (mut shown, mut rest, mut hides) = (String::new(), text, false);
    while let Some(at) = next(rest) {
        let (before, hidden) = rest.split_at(at + SECRET_PREFIX.len());
        let is_hidden = |letter: char| letter.is_ascii_alphanumeric() || "-_".contains(letter);
        let after = hidden.trim_start_matches(is_hidden);
        shown.push_str(before);
        if after.len() < hidden.len() {
            shown.push('…');
            hides = true;
        }
        rest = after;
    }
    if hides { Cow::Owned(shown + rest) } else { Cow::Borrowed(text) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_follows_the_beginning_of_a_secret_is_hidden() {
        assert_eq!(SECRET_PREFIX.len(), TOKEN_PREFIX.len());
        for (text, shown) in [
            ("nothing", "nothing"),
            ("a secret begins with rds1_; make one", "a secret begins with rds1_; make one"),
            ("rds1_Ab-9_x", "rds1_…"),
            ("'rdt1_AQ' and \"./rds1_x.y\"!", "'rdt1_…' and \"./rds1_….y\"!"),
        ] {
            assert_eq!(redacted(text), shown);
        }
    }
}
