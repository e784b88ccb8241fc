//! The summaries of one slot's keys, in the order of (token, key).
//!
//! Every plain read and write asks whether its key has one, and a command asks several times. So the
//! tree holds only tokens, and a search touches two cache lines of each node.
//!
//! Invariant: no token has an empty list. Not here: what a summary says (`summary`).

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use ringdove_protocol::ring::Token;

use super::summary::Collection;
use crate::storage::Position;

/// A map from a client's key to its summary.
#[derive(Default)]
pub(super) struct Summaries {
    /// A list has more than one key if a key has a history, or if tokens collide.
    by_token: BTreeMap<Token, Vec<(Position, Collection)>>,
}

impl Summaries {
    pub(super) fn is_empty(&self) -> bool {
        self.by_token.is_empty()
    }

    /// Whether any key with this token has a summary.
    #[inline]
    pub(super) fn has_token(&self, token: Token) -> bool {
        self.by_token.contains_key(&token)
    }

    /// The first summary with this token. Nothing of it is read yet.
    #[inline]
    pub(super) fn first_of(&self, token: Token) -> Option<&(Position, Collection)> {
        self.by_token.get(&token)?.first()
    }

    /// The summary of the key that has this bucket and name.
    pub(super) fn find(
        &self,
        token: Token,
        parts: (&[u8], &[u8]),
    ) -> Option<(&Position, &Collection)> {
        let found = self.by_token.get(&token)?.iter().find(|(at, _)| at.1.parts() == parts);
        found.map(|(at, summary)| (at, summary))
    }

    pub(super) fn get_mut(&mut self, key: &Position) -> Option<&mut Collection> {
        let found = self.by_token.get_mut(&key.0)?.iter_mut().find(|(at, _)| at == key);
        found.map(|(_, summary)| summary)
    }

    /// The summary of a key. An empty one is added if it has none.
    pub(super) fn get_or_add(&mut self, key: &Position) -> &mut Collection {
        let list = self.by_token.entry(key.0).or_default();
        let place = list.binary_search_by(|(at, _)| at.cmp(key)).unwrap_or_else(|place| {
            list.reserve_exact(1);
            list.insert(place, (key.clone(), Collection::default()));
            place
        });
        &mut list[place].1
    }

    pub(super) fn remove(&mut self, key: &Position) {
        if let Entry::Occupied(mut list) = self.by_token.entry(key.0) {
            list.get_mut().retain(|(at, _)| at != key);
            if list.get().is_empty() {
                list.remove();
            }
        }
    }

    /// The summaries from a token on, in order.
    pub(super) fn iter_from(&self, token: Token) -> impl Iterator<Item = (&Position, &Collection)> {
        self.by_token.range(token..).flat_map(|(_, list)| list).map(|(at, summary)| (at, summary))
    }

    /// All summaries, in order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&Position, &Collection)> {
        self.iter_from(Token(0))
    }
}

#[cfg(test)]
mod tests {
    use ringdove_protocol::key::Key;

    use super::*;

    #[test]
    fn keys_with_one_token_stay_apart_and_in_order() {
        let at = |token, name: &str| (Token(token), Key::new("b", name.as_bytes()).unwrap());
        let mut summaries = Summaries::default();
        for key in [at(7, "z"), at(9, "a"), at(7, "m"), at(3, "x"), at(7, "z")] {
            summaries.get_or_add(&key).is_partial = key == at(7, "m");
        }
        let from =
            |it: &Summaries, token| Vec::from_iter(it.iter_from(token).map(|it| it.0.clone()));
        assert_eq!(from(&summaries, Token(4)), [at(7, "m"), at(7, "z"), at(9, "a")]);
        let is_partial = |name| summaries.find(Token(7), (b"b", name)).map(|it| it.1.is_partial);
        assert_eq!([b"m", b"z", b"a"].map(|it| is_partial(it)), [Some(true), Some(false), None]);
        summaries.remove(&at(7, "m"));
        assert!(summaries.get_mut(&at(7, "m")).is_none() && summaries.has_token(Token(7)));
        summaries.remove(&at(7, "z"));
        assert!(!summaries.has_token(Token(7)));
    }
}
