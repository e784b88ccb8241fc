//! Redacts secrets, tokens and the passwords of Redis URLs in messages. Users sometimes type one
//! where a file name or a number belongs, and an error would then repeat it.
//!
//! Invariant: everything that is printed to standard error passes through here, so individual
//! errors need not redact.

use std::borrow::Cow;

use ringdove_io::security::{SECRET_PREFIX, TOKEN_PREFIX};
use ringdove_resp::RedisAddress;

/// The login in the URLs that help and advice show.
const EXAMPLE_LOGIN: &str = "USER:PASSWORD";

/// Returns `text` with `…` in place of what must not be shown.
pub(in crate::cli) fn redacted(text: &str) -> Cow<'_, str> {
    match without_logins(text) {
        Some(text) => Cow::Owned(without_secrets(&text).into_owned()),
        None => without_secrets(text),
    }
}

/// Hides the login of each Redis URL, if there is any.
fn without_logins(text: &str) -> Option<String> {
    let hide = |line: &str| {
        let ends_scheme = |at: &usize| {
            let scheme = line[..*at].rsplit(|it: char| !it.is_ascii_alphabetic()).next();
            scheme.is_some_and(|scheme| RedisAddress::is_meant(&format!("{scheme}:")))
        };
        let start = line.match_indices("://").map(|(at, _)| at).find(ends_scheme)? + "://".len();
        // A password may have any character, so only the last `@` of the line surely follows it.
        let (login, rest) = line[start..].rsplit_once('@')?;
        (login != EXAMPLE_LOGIN).then(|| format!("{}…@{rest}", &line[..start]))
    };
    let lines = || text.split_inclusive('\n');
    let shown = |line: &str| hide(line).unwrap_or_else(|| line.to_owned());
    lines().any(|line| hide(line).is_some()).then(|| lines().map(shown).collect())
}

/// Cuts each secret or token down to its prefix.
fn without_secrets(text: &str) -> Cow<'_, str> {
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
    fn only_secrets_and_logins_are_hidden() {
        assert_eq!(SECRET_PREFIX.len(), TOKEN_PREFIX.len());
        for (text, shown) in [
            ("nothing", "nothing"),
            ("a secret begins with rds1_; make one", "a secret begins with rds1_; make one"),
            ("rds1_Ab-9_x", "rds1_…"),
            ("found 'rediss://ann:a @b@db/1'\nann@db", "found 'rediss://…@db/1'\nann@db"),
            ("redis://USER:PASSWORD@HOST", "redis://USER:PASSWORD@HOST"),
            ("key https://ann:1@db", "key https://ann:1@db"),
            ("'rdt1_AQ' and \"./rds1_x.y\"!", "'rdt1_…' and \"./rds1_….y\"!"),
        ] {
            assert_eq!(redacted(text), shown);
        }
    }
}
