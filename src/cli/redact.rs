//! Texts without the secrets and tokens that were typed where a file's name or a number belongs.
//!
//! Invariant: everything that is printed to standard error goes through here, so no error has to think of it.

use std::borrow::Cow;

use crate::security::{SECRET_PREFIX, TOKEN_PREFIX};

/// The text with `…` in the place of whatever follows the beginning of a secret or token.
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
