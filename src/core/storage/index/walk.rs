//! Looks up and walks entries, whether they are cached or only in the runs.
//!
//! A cached entry hides its row, and so does the note that an entry was removed. Nothing here
//! changes the cache, and a row that is not in the page cache is waited for. Not here: loading a
//! key before it is used (`cache`).

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::VecDeque;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::ops::{ControlFlow, RangeInclusive};

use bytes::Bytes;
use ringdove_protocol::causality::{Dot, DotSet};
use ringdove_protocol::fields::Malformed;
use ringdove_protocol::key::{self, Key};
use ringdove_protocol::ring::{Slot, Token};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::types::Subkey;

use super::entry::IndexEntry;
use super::packed::PackedKey;
use super::rows;
use super::slots::{Index, SlotIndex};
use super::stored::{Cold, Span, Stored};
use super::summary::{Collection, SummaryBuilder};
use crate::storage::Position;
use crate::storage::runs::{NAME_FRONT, TOKEN_BYTES, row_key, token_of};

/// A walk reads this many rows at first, and then twice as many each time up to the maximum.
const FIRST_ROWS: usize = 4;
const ROWS_MAX: usize = 256;
/// A walk over plain keys seeks the next token after this many subkeys in a row.
const SKIPPED_MAX: usize = 128;

/// A key as the index holds it.
pub(in crate::storage) enum HeldKey<'a> {
    Packed(&'a PackedKey),
    Whole(Cow<'a, Key>),
}

impl HeldKey<'_> {
    pub(in crate::storage) fn to_key(&self) -> Key {
        match self {
            HeldKey::Packed(key) => key.unpack(),
            HeldKey::Whole(key) => key.as_ref().clone(),
        }
    }

    pub(in crate::storage) fn bytes(&self) -> Cow<'_, [u8]> {
        match self {
            HeldKey::Packed(key) => key.to_bytes(),
            HeldKey::Whole(key) => Cow::Borrowed(key.as_bytes()),
        }
    }

    pub(super) fn order(&self, other: &Key) -> Ordering {
        match self {
            HeldKey::Packed(key) => key.order(other.as_bytes()),
            HeldKey::Whole(key) => key.as_ref().cmp(other),
        }
    }
}

/// An entry with its token and key.
pub(in crate::storage) type Held<'a> = (Token, HeldKey<'a>, Cow<'a, IndexEntry>);

/// The entries in a span of the runs that have not been removed since.
pub(super) struct StoredEntries<'a> {
    index: &'a Index,
    stored: &'a Stored,
    slot: &'a SlotIndex,
    /// What has not been read yet; `None` at the end.
    span: Option<Span>,
    with_subkeys: bool,
    /// Whether a removed row is given as [`IndexEntry::removed`], so that the caller can bound its work.
    with_removed: bool,
    /// The entries end before this key.
    until: Option<Key>,
    /// Whether the span has a row beyond `until`.
    has_more: bool,
    /// No row from this key on is looked at. Without it, the search for the next entry passes all
    /// deleted rows, and a lookup in a deleted collection takes time in proportion to its size.
    end: Option<Key>,
    read: VecDeque<(Position, IndexEntry)>,
    /// How many rows are read next.
    batch: usize,
}

impl StoredEntries<'_> {
    pub(super) fn read_more(&mut self, may_wait: bool) -> Result<(), Cold> {
        let Some(mut span) = self.span.take() else { return Ok(()) };
        let mut skipped = (Token(0), 0);
        let mut is_at_end = false;
        let has_ended = self.stored.scan(&mut span, may_wait, &mut |row, value| {
            let (token, key) = (token_of(row), &row[TOKEN_BYTES..]);
            is_at_end = self.end.as_ref().is_some_and(|end| key >= end.as_bytes());
            if is_at_end || value.is_none() && !self.with_removed {
                return Ok(break_if(is_at_end));
            }
            if self.until.as_ref().is_some_and(|until| key >= until.as_bytes()) {
                self.has_more = true;
                return Ok(ControlFlow::Break(()));
            }
            if !self.with_subkeys && key::is_subkey(key) {
                skipped = (token, if skipped.0 == token { skipped.1 + 1 } else { 1 });
                return Ok(break_if(skipped.1 >= SKIPPED_MAX));
            }
            let key = Subkey::stored_key(Bytes::copy_from_slice(key));
            let at = (token, key.map_err(|_| Malformed("an invalid key"))?);
            let removal = self.slot.removed.get(&at).filter(|_| holds(Rule::RemovalHidesRow));
            match value.filter(|_| !removal.is_some_and(|stamp| self.index.unsaved.has(*stamp))) {
                Some(value) => self.read.push_back((at, rows::decode(value, &self.index.retired)?)),
                None if self.with_removed => self.read.push_back((at, IndexEntry::removed())),
                None => {}
            }
            Ok(break_if(self.read.len() >= self.batch))
        })?;
        if skipped.1 >= SKIPPED_MAX {
            span.from = row_key(skipped.0, &[u8::MAX]);
        }
        self.batch = ROWS_MAX.min(2 * self.batch);
        self.span = (!has_ended && !is_at_end && !self.has_stopped()).then_some(span);
        Ok(())
    }

    /// The same entries of one token, but only those before a key.
    pub(super) fn before(self, end: Option<Key>) -> Self {
        StoredEntries { end, ..self }
    }

    /// All entries at once.
    pub(super) fn all(&mut self, may_wait: bool) -> Result<VecDeque<(Position, IndexEntry)>, Cold> {
        self.batch = usize::MAX / 2;
        self.read_more(may_wait).map(|()| std::mem::take(&mut self.read))
    }

    /// Whether the span goes on after the last of these entries.
    pub(super) fn has_stopped(&self) -> bool {
        self.has_more
    }

    fn peek(&mut self) -> Option<&Position> {
        while self.read.is_empty() && self.span.is_some() {
            self.read_more(true).expect("it has waited");
        }
        self.read.front().map(|(at, _)| at)
    }
}

impl Iterator for StoredEntries<'_> {
    type Item = (Position, IndexEntry);

    fn next(&mut self) -> Option<Self::Item> {
        self.peek()?;
        self.read.pop_front()
    }
}

fn break_if(condition: bool) -> ControlFlow<()> {
    if condition { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
}

/// Merges cached entries with the stored ones of the same range.
fn merged<'a>(
    cached: impl Iterator<Item = Held<'a>>,
    stored: Option<StoredEntries<'a>>,
) -> impl Iterator<Item = Held<'a>> {
    let mut cached = cached.peekable();
    let mut stored = stored.map(Box::new);
    std::iter::from_fn(move || {
        let Some(rows) = &mut stored else { return cached.next() };
        let order = match (cached.peek(), rows.peek()) {
            (Some((token, key, _)), Some(at)) => token.cmp(&at.0).then_with(|| key.order(&at.1)),
            (Some(_), None) => Ordering::Less,
            (None, _) => Ordering::Greater,
        };
        let row = if order.is_ge() { rows.next() } else { None };
        match order {
            Ordering::Greater => row.map(|((token, key), entry)| {
                (token, HeldKey::Whole(Cow::Owned(key)), Cow::Owned(entry))
            }),
            Ordering::Less | Ordering::Equal => cached.next(),
        }
    })
}

impl Span {
    /// The rows of one token, from a key on.
    pub(in crate::storage) fn of_token(token: Token, from: &[u8]) -> Self {
        Span::of_entries(row_key(token, from), token)
    }

    fn of_entries(from: Vec<u8>, last: Token) -> Self {
        // Token 0 begins with the name rows, which are no entries.
        let has_names = NAME_FRONT.starts_with(&from) || from.starts_with(&NAME_FRONT);
        Span { from: if has_names { row_key(Token(0), &[1]) } else { from }, last }
    }

    /// The rows of some tokens. It may cross slots if it serves only for reading ahead.
    pub(in crate::storage) fn of_tokens(tokens: RangeInclusive<Token>) -> Self {
        Span::of_entries(row_key(*tokens.start(), &[]), *tokens.end())
    }

    /// The name rows from a name on. The entries of token 0 follow them.
    pub(in crate::storage) fn of_names(from: &[u8]) -> Self {
        Span { from: [&NAME_FRONT, from].concat(), last: Token(0) }
    }

    /// The rows of a slot after a position.
    pub(in crate::storage) fn of_slot(slot: Slot, after: Option<&Position>) -> Self {
        let from = match after.filter(|(token, _)| *token >= slot.first_token()) {
            Some((token, key)) => [&row_key(*token, key.as_bytes())[..], &[0]].concat(),
            None => row_key(slot.first_token(), &[]),
        };
        let next = Slot::new(slot.number() + 1);
        Span::of_entries(from, Token(next.map_or(u64::MAX, |it| it.first_token().0 - 1)))
    }

    /// The same with all later slots. It serves only for reading ahead.
    pub(in crate::storage) fn onwards(self) -> Self {
        Span { last: Token(u64::MAX), ..self }
    }
}

impl SlotIndex {
    /// Whether a walk must read the runs.
    fn has_stored_entries(&self) -> bool {
        !self.is_whole && self.counts.entries > 0
    }

    /// The cached summary of the key that a stored key belongs to.
    pub(super) fn summary_of(&self, token: Token, key: &[u8]) -> Option<&Collection> {
        self.collections.as_ref()?.summary(token, key::parts(key)).map(|(_, it)| it)
    }

    /// The cached plain entry of the key that a stored key belongs to.
    pub(super) fn plain_of(&self, token: Token, key: &[u8]) -> Option<&IndexEntry> {
        match key::split_subkey(key) {
            Some((bucket, name, _)) => self.keys.get(token, Key::of_parts(bucket, name).as_bytes()),
            None => self.keys.get(token, key),
        }
    }

    /// Whether the cache would have the entry under this stored key if there were one.
    fn would_cache(&self, token: Token, key: &[u8]) -> bool {
        self.is_whole
            || match self.summary_of(token, key) {
                Some(summary) => {
                    !summary.is_partial || summary.has_loaded_plain && !key::is_subkey(key)
                }
                None => self.plain_of(token, key).is_some(),
            }
    }

    /// The cached entries after a position, in order.
    pub(super) fn cached<'a>(
        &'a self,
        after: Option<&Position>,
        with_subkeys: bool,
    ) -> impl Iterator<Item = Held<'a>> + use<'a> {
        let mut plain =
            self.keys.walk(after.map(|(token, key)| (*token, key.as_bytes()))).peekable();
        let collections = self.collections.as_deref().filter(|_| with_subkeys);
        let subkeys = collections.map(|it| it.entries_from(after.map_or(Unbounded, Excluded)));
        let mut subkeys = subkeys.into_iter().flatten().peekable();
        std::iter::from_fn(move || {
            // A key sorts before the subkeys that have its token.
            let is_next = |(at, _): &(&Position, _)| plain.peek().is_none_or(|it| at.0 < it.0);
            match subkeys.next_if(is_next) {
                Some(subkey) => Some(held_subkey(subkey)),
                None => plain.next().map(|it| (it.0, HeldKey::Packed(it.1), Cow::Borrowed(it.2))),
            }
        })
    }
}

fn held_subkey<'a>((at, entry): (&'a Position, &'a IndexEntry)) -> Held<'a> {
    (at.0, HeldKey::Whole(Cow::Borrowed(&at.1)), Cow::Borrowed(entry))
}

impl Index {
    /// The stored entries of a slot in a span.
    pub(super) fn stored_entries<'a>(
        &'a self,
        slot: &'a SlotIndex,
        span: Span,
        with_subkeys: bool,
    ) -> StoredEntries<'a> {
        let stored = self.stored.as_ref().expect("only an index with runs evicts");
        let read = VecDeque::new();
        let span = Some(span);
        StoredEntries {
            index: self,
            stored,
            slot,
            span,
            with_subkeys,
            with_removed: false,
            until: None,
            has_more: false,
            end: None,
            read,
            batch: FIRST_ROWS,
        }
    }

    /// The stored entries of one key, and perhaps of others with its token. Those of a key and of its
    /// history are read apart, because either may have very many.
    pub(super) fn stored_entries_of<'a>(
        &'a self,
        slot: &'a SlotIndex,
        (token, key): (Token, &Key),
        with_subkeys: bool,
    ) -> StoredEntries<'a> {
        let first = if key.is_history() { Subkey::first_position(key) } else { Key::FIRST };
        let entries =
            self.stored_entries(slot, Span::of_token(token, first.as_bytes()), with_subkeys);
        StoredEntries { until: Some(Subkey::last_position(key)), ..entries }
    }

    /// Whether the runs may have an entry under this stored key that the cache lacks.
    fn must_ask_runs(&self, slot: &SlotIndex, token: Token, key: &[u8]) -> bool {
        !slot.would_cache(token, key) && self.stored.as_ref().is_some_and(|it| it.may_have(token))
    }

    /// The entry under a stored key.
    pub(in crate::storage) fn get(
        &self,
        slot: Slot,
        token: Token,
        key: &Key,
    ) -> Option<Cow<'_, IndexEntry>> {
        let slot = self.slot(slot)?;
        let cached = match key.is_subkey() {
            true => slot.collections.as_ref().and_then(|it| it.get(&(token, key.clone()))),
            false => slot.keys.get(token, key.as_bytes()),
        };
        match cached {
            Some(entry) => Some(Cow::Borrowed(entry)),
            None => self.stored_entry(slot, token, key.as_bytes()).map(Cow::Owned),
        }
    }

    /// The entry under a stored key that is not cached.
    fn stored_entry(&self, slot: &SlotIndex, token: Token, key: &[u8]) -> Option<IndexEntry> {
        if !self.must_ask_runs(slot, token, key) {
            return None;
        }
        // A key that has just been deleted is looked up again, and its rows may be cold.
        let removal = slot.removed.get(&(token, Key::unchecked(Bytes::copy_from_slice(key))));
        if removal.is_some_and(|stamp| self.unsaved.has(*stamp)) && holds(Rule::RemovalHidesRow) {
            return None;
        }
        let entries = self.stored_entries(slot, Span::of_token(token, key), true);
        let end = Key::unchecked([key, &[0]].concat().into());
        let first = StoredEntries { batch: 1, ..entries }.before(Some(end)).next();
        first.filter(|(at, _)| at.1.as_bytes() == key).map(|(_, entry)| entry)
    }

    /// Whether the runs may have entries of a key that the cache lacks.
    #[inline]
    pub(in crate::storage) fn needs_loading(&self, slot: Slot, token: Token, key: &[u8]) -> bool {
        self.slot(slot).is_some_and(|slot| !slot.is_whole && self.must_ask_runs(slot, token, key))
    }

    /// The entries of a slot after a position, in order, with or without those under subkeys.
    pub(in crate::storage) fn held<'a>(
        &'a self,
        slot: Slot,
        after: Option<&Position>,
        with_subkeys: bool,
    ) -> impl Iterator<Item = Held<'a>> + use<'a> {
        let of_slot = self.slot(slot).map(|index| {
            let span = index.has_stored_entries().then(|| Span::of_slot(slot, after));
            let stored = span.map(|span| self.stored_entries(index, span, with_subkeys));
            merged(index.cached(after, with_subkeys), stored)
        });
        of_slot.into_iter().flatten()
    }

    /// Like [`Index::held`] with subkeys, but each removed row is there as [`IndexEntry::removed`]. After
    /// many deletes, the search for the next entry would otherwise have no bound.
    pub(super) fn held_or_removed_in<'a>(
        &'a self,
        index: &'a SlotIndex,
        slot: Slot,
        after: Option<&Position>,
    ) -> impl Iterator<Item = Held<'a>> + use<'a> {
        let span = index.has_stored_entries().then(|| Span::of_slot(slot, after));
        merged(index.cached(after, true), span.map(|span| self.stored_or_removed(index, span)))
    }

    fn stored_or_removed<'a>(&'a self, slot: &'a SlotIndex, span: Span) -> StoredEntries<'a> {
        StoredEntries { with_removed: true, ..self.stored_entries(slot, span, true) }
    }

    /// The subkeys of one key with their entries, in order, from a subkey or a position on. Those
    /// from the position that `end` gives on may be left out.
    pub(in crate::storage) fn subkeys<'a>(
        &'a self,
        token: Token,
        from: &Key,
        end: &dyn Fn() -> Option<Key>,
    ) -> impl Iterator<Item = (Cow<'a, Key>, Cow<'a, IndexEntry>)> + use<'a> {
        let from = (token, from.clone());
        let slot = self.slot(token.slot()).filter(|it| it.counts.subkeys > 0);
        let cached = slot.and_then(|it| it.collections.as_deref());
        let cached = cached.map(|it| it.entries_from(Included(&from))).into_iter().flatten();
        let stored = slot
            .filter(|slot| self.must_ask_runs(slot, token, from.1.as_bytes()))
            .map(|slot| self.stored_entries(slot, Span::of_token(token, from.1.as_bytes()), true))
            .map(|entries| entries.before(end()));
        merged(cached.map(held_subkey), stored).map_while(move |(other, key, entry)| match key {
            HeldKey::Whole(key) if other == token && key.parts() == from.1.parts() => {
                Some((key, entry))
            }
            HeldKey::Whole(_) | HeldKey::Packed(_) => None,
        })
    }

    /// The summary of the key with these [`Key::as_bytes`], if it has subkeys.
    #[inline]
    pub(in crate::storage) fn summary(
        &self,
        token: Token,
        key: &[u8],
    ) -> Option<Cow<'_, Collection>> {
        let slot = self.slot(token.slot()).filter(|it| it.counts.subkeys > 0)?;
        match slot.summary_of(token, key) {
            Some(summary) => Some(Cow::Borrowed(summary)),
            None if self.must_ask_runs(slot, token, key) => self.derive_summary(token, key),
            None => None,
        }
    }

    #[cold]
    fn derive_summary(&self, token: Token, key: &[u8]) -> Option<Cow<'_, Collection>> {
        let (bucket, name) = key::parts(key);
        let mut builder = SummaryBuilder::default();
        for (key, entry) in
            self.subkeys(token, &Subkey::first_position(&Key::of_parts(bucket, name)), &|| None)
        {
            builder.add(&key, &entry);
        }
        builder.finish().map(Cow::Owned)
    }

    /// The keys of a slot that have subkeys, in order, from a token on.
    pub(in crate::storage) fn summaries(
        &self,
        slot: Slot,
        from: Token,
    ) -> Box<dyn Iterator<Item = (Position, Cow<'_, Collection>)> + '_> {
        let Some(index) = self.slot(slot).filter(|it| it.counts.subkeys > 0) else {
            return Box::new(std::iter::empty());
        };
        if index.is_whole {
            let cached = index.collections.iter().flat_map(move |it| it.summaries.iter_from(from));
            return Box::new(cached.map(|(at, summary)| (at.clone(), Cow::Borrowed(summary))));
        }
        let subkeys_after = move |after: &Position| {
            let subkeys =
                self.held(slot, Some(after), true).filter_map(|(token, key, entry)| match key {
                    HeldKey::Whole(key) if key.is_subkey() => Some((token, key, entry)),
                    HeldKey::Whole(_) | HeldKey::Packed(_) => None,
                });
            subkeys.peekable()
        };
        let mut subkeys = subkeys_after(&(from, Key::FIRST));
        Box::new(std::iter::from_fn(move || {
            let (token, first, _) = subkeys.peek()?;
            let parent = (*token, first.parent());
            let cached = index.summary_of(parent.0, parent.1.as_bytes());
            if let Some(large) = cached.filter(|it| it.entries() > SKIPPED_MAX as u64) {
                subkeys = subkeys_after(&(parent.0, Subkey::last_position(&parent.1)));
                return Some((parent, Cow::Borrowed(large)));
            }
            let mut builder = SummaryBuilder::default();
            while let Some((_, key, entry)) = subkeys.next_if(|it| it.1.parts() == parent.1.parts())
            {
                builder.add(&key, &entry);
            }
            Some((parent, Cow::Owned(builder.finish()?)))
        }))
    }

    /// The subkeys in a slot that have a value whose dot `clock` lacks, unless only a scan could
    /// find them. A subkey may appear several times.
    pub(in crate::storage) fn subkeys_unknown_to<'a>(
        &'a self,
        slot: Slot,
        clock: &'a DotSet,
    ) -> Option<impl Iterator<Item = &'a Key>> {
        let index = self.slot(slot).filter(|it| it.counts.subkeys > 0);
        let is_indexed =
            index.is_none_or(|it| it.unindexed.is_within(clock)) || !holds(Rule::OldDotsScanned);
        let collections = index.and_then(|it| it.collections.as_deref());
        is_indexed.then(|| collections.into_iter().flat_map(|it| it.unknown_to(clock)))
    }

    /// Scans a slot, and lists its next deadlines. Returns how many entries the slot has.
    pub(in crate::storage) fn list_deadlines(&mut self, slot: Slot, now_ms: u64) -> u64 {
        let mut values = Vec::new();
        for (token, _, entry) in self.held(slot, None, false) {
            entry.each_deadline(|dot, at| values.push((at, token, dot)));
        }
        let summaries = self.summaries(slot, slot.first_token());
        let collections = Vec::from_iter(summaries.filter_map(|(at, it)| Some((it.due()?, at))));
        self.deadlines.list(slot, &values, &collections, now_ms);
        self.slot(slot).map_or(0, |it| it.counts.entries)
    }

    /// Like [`Index::held_or_removed_in`], for one token, after a position that has it.
    pub(super) fn held_with<'a>(
        &'a self,
        slot: Slot,
        token: Token,
        after: Option<&Position>,
    ) -> impl Iterator<Item = Held<'a>> + use<'a> {
        let of_token = self.slot(slot).map(|slot| {
            let from = after.map_or_else(Vec::new, |(_, key)| [key.as_bytes(), &[0]].concat());
            let span = slot.has_stored_entries().then(|| Span::of_token(token, &from));
            let stored = span.map(|span| self.stored_or_removed(slot, span));
            merged(slot.cached(Some(after.unwrap_or(&(token, Key::FIRST))), true), stored)
        });
        of_token.into_iter().flatten().take_while(move |(other, ..)| *other == token)
    }

    /// The plain key with this token that has a value under this dot.
    pub(in crate::storage) fn key_of(&self, token: Token, dot: Dot) -> Option<Key> {
        let slot = self.slot(token.slot())?;
        let cached = slot.cached(Some(&(token, Key::FIRST)), false);
        let stored =
            (!slot.is_whole).then(|| self.stored_entries(slot, Span::of_token(token, &[]), false));
        let mut of_token = merged(cached, stored).take_while(|(other, ..)| *other == token);
        of_token.find(|(_, _, entry)| entry.has_dot(dot)).map(|(_, key, _)| key.to_key())
    }
}
