//! The two steps of a page in byte order.
//!
//! 1. Each member lists its next names in the range. Those up to where the first member has stopped
//!    are the *candidates*. A key that a quorum has is among them.
//! 2. The members list the entries of the candidates, each with the clock of its slot. They are
//!    joined like those of any other page, which drops the deleted and expired keys.
//!
//! Invariant: the first step only proposes keys. An entry and its clock are read together in the
//! second, so a write between the steps cannot look like a delete.

use std::collections::{BTreeMap, BTreeSet};

use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{MemberNumber, Token};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{
    KeyBounds, KeyPage, KeyTypes, NameRange, Selection, TypedKey, TypedKeyPage,
};

use super::ReplicaList;
use super::join::line;

/// The most keys in one shard's part of a page. Each may cost a lookup in the runs.
const CANDIDATES_MAX: u32 = 2_000;
/// The most bytes of their names, because each member is sent them.
const CANDIDATE_BYTES_MAX: usize = 512 << 10;
/// A shard lists this many keys beyond one and a half times its share of the page.
const SPARE_KEYS: u32 = 8;

/// How many keys each of a node's shards lists for a page. The page ends where the first of them
/// stops, and keys are spread evenly over them.
pub(super) fn share_of(limit: u32, shards: u16) -> u32 {
    (limit * 3 / 2 / u32::from(shards) + SPARE_KEYS).min(limit).min(CANDIDATES_MAX)
}

/// A sorted page between its rounds of requests.
#[derive(Debug, Clone)]
pub(super) struct SortedPage {
    /// What the members are asked for next.
    selection: Selection,
    /// The live keys so far, and the cursor behind the candidates.
    page: TypedKeyPage,
    /// The members without which some round had no quorum.
    missing: BTreeSet<MemberNumber>,
}

impl SortedPage {
    pub(super) fn new(range: NameRange) -> Self {
        let selection = Selection::Names(range);
        SortedPage { selection, page: TypedKeyPage::default(), missing: BTreeSet::new() }
    }

    /// The first and the last token that the next round is about.
    pub(super) fn tokens(&self) -> (Token, Token) {
        match &self.selection {
            Selection::Names(_) => (Token(0), Token(u64::MAX)),
            Selection::Keys(keys) => (Token::of(&keys[0]), Token::of(&keys[keys.len() - 1])),
        }
    }

    /// What a member is asked for, given the tokens of which it may know anything.
    pub(super) fn selection_for(&self, may_know: impl Fn(Token) -> bool) -> Selection {
        match &self.selection {
            Selection::Names(range) => Selection::Names(range.clone()),
            Selection::Keys(keys) => Selection::Keys(
                keys.iter().filter(|key| may_know(Token::of(key))).cloned().collect(),
            ),
        }
    }

    /// Takes the result of a round: the members' answers, the page that they join to, and who is
    /// missing. Returns whether another round is needed.
    pub(super) fn on_round(
        &mut self,
        (parts, joined): (&[ReplicaList], TypedKeyPage),
        missing: BTreeSet<MemberNumber>,
        limit: u32,
    ) -> bool {
        self.missing.extend(missing);
        let left = match &mut self.selection {
            // Only a read at a time can tell more about a key that has a history.
            Selection::Names(range) if range.bounds.has_history => {
                let candidates = self.choose_candidates(parts, limit);
                self.page.keys.extend(candidates.iter().map(|key| line(key, 0, KeyTypes::PLAIN)));
                Vec::new()
            }
            Selection::Names(_) => self.choose_candidates(parts, limit),
            Selection::Keys(keys) => {
                self.page.keys.extend(joined.keys);
                // A member stops early if its answer gets long, and is then asked for the rest.
                let next = KeyPage::first_token(&joined.next).filter(|_| !joined.next.is_empty());
                keys.retain(|key| next.is_some_and(|next| Token::of(key) >= next));
                std::mem::take(keys)
            }
        };
        let has_more = !left.is_empty();
        self.selection = Selection::Keys(left);
        has_more
    }

    /// Returns the candidates in token order, and sets the cursor behind them.
    fn choose_candidates(&mut self, parts: &[ReplicaList], limit: u32) -> Vec<Key> {
        let answers = || parts.iter().filter_map(|part| part.listed.names.as_ref());
        let ends = || answers().filter_map(|names| names.next.clone());
        // Beyond the shortest answer, a key may be one that only that member has.
        let mut next = if holds(Rule::NamesEndTogether) { ends().min() } else { ends().max() };
        // Replicas mostly give the same answer, whose names then need no merging.
        let mut distinct = Vec::from_iter(answers().map(|names| &names.keys));
        distinct.dedup();
        let keys = distinct.into_iter().flatten();
        let by_name = BTreeMap::from_iter(keys.map(|key| (key.to_name(), key)));
        let mut candidates = Vec::new();
        let mut bytes = 0;
        for (name, key) in by_name {
            if next.as_ref().is_some_and(|next| name >= *next) {
                break;
            }
            if candidates.len() >= limit as usize || bytes >= CANDIDATE_BYTES_MAX {
                next = Some(name);
                break;
            }
            bytes += name.len();
            candidates.push(key.clone());
        }
        self.page.next = next.map_or_else(String::new, |name| KeyBounds::cursor_at(&name));
        candidates.sort_by_cached_key(Token::of);
        candidates
    }

    /// The page after its last round, and the members that it lacks for a quorum.
    pub(super) fn finish(mut self) -> (TypedKeyPage, BTreeSet<MemberNumber>) {
        self.page.keys.sort_unstable_by(TypedKey::cmp);
        (self.page, self.missing)
    }
}
