//! Lists the versions of a key, the newest first.
//!
//! Versions are stored by subject. So a page is selected from the newest ones of each subject, and
//! only the values of the selected ones are read.

use std::collections::BTreeMap;

use ringdove_protocol::causality::{Dot, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::types::{
    Cell, Content, DataType, Part, Subkey, Subtotal, VersionName, renewal_in_version,
};
use ringdove_protocol::wire::{
    HISTORY_ITEM_OVERHEAD, KeyVersion, VersionPage, VersionPlace, WriteKind, literal,
};

use super::join::Row;
use crate::document::text_in;
use crate::shard::execution::{Execution, Stop};

/// The most versions of a page.
const VERSIONS_MAX: u32 = 1_000;
/// How far back the version is looked for that a writer had seen.
const CONCURRENT_VERSIONS_MAX: usize = 32;

/// A page while it is being filled.
#[derive(Debug, Clone)]
pub(in crate::shard::execution) struct Listing {
    history: Key,
    before: Option<VersionPlace>,
    limit: usize,
    /// The most bytes of each content.
    content_bytes: usize,
    /// The position at which the selection goes on; `None` once it has ended.
    next: Option<Key>,
    /// The newest versions so far, and one more than the page has room for.
    selected: BTreeMap<VersionPlace, VersionName>,
    /// How many of those have been taken for the page.
    taken: usize,
    page: VersionPage,
    bytes: usize,
    /// The last value that was listed, if that is the second write of an overwrite.
    second_write: Option<Value>,
}

impl Listing {
    pub(super) fn new(history: Key, before: Option<VersionPlace>, limit: u32, bytes: u32) -> Self {
        Listing {
            next: Some(Subkey::first_position(&history)),
            history,
            before,
            limit: limit.clamp(1, VERSIONS_MAX) as usize,
            content_bytes: bytes as usize,
            selected: BTreeMap::new(),
            taken: 0,
            page: VersionPage::default(),
            bytes: 0,
            second_write: None,
        }
    }

    /// Selects a version if it is among the newest. Returns the position of the next one to look at.
    fn consider(&mut self, Row { name, entry, .. }: Row) -> Key {
        let place = VersionPlace { written_at: name.stamp, dot: name.dot };
        if let Some(before) = self.before.filter(|before| name.stamp > before.written_at) {
            return name.subject.position(&self.history, before.written_at);
        }
        let is_full = self.selected.len() > self.limit;
        if is_full && self.selected.first_key_value().is_some_and(|(oldest, _)| place < *oldest) {
            return name.subject.end(&self.history);
        }
        let next = name.successor(&self.history);
        if !entry.values().is_empty() && self.before.is_none_or(|before| place < before) {
            self.selected.insert(place, name);
        }
        if self.selected.len() > self.limit + 1 {
            self.selected.pop_first();
        }
        next
    }
}

impl Execution<'_> {
    pub(super) fn list_versions(&mut self, listing: &mut Listing) -> Result<VersionPage, Stop> {
        while let Some(row) = listing.next.as_ref().and_then(|next| self.first_row(next)) {
            self.step(0)?;
            listing.next = Some(listing.consider(row));
        }
        listing.next = None;
        while let Some((place, name)) = listing.selected.last_key_value() {
            let place = *place;
            let key = name.key(&listing.history);
            let row = Row { name: name.clone(), entry: self.entry(&key), key };
            self.step(0)?;
            if let Some(value) = self.read_version(&row)? {
                // An overwrite that needed two writes is one change to its client.
                let is_first_write = listing.second_write.as_ref().is_some_and(|it| {
                    it.meta.context.contains(place.dot)
                        && (&it.bytes, &it.meta.writer) == (&value.bytes, &value.meta.writer)
                });
                let version = self.describe_version(listing, &row.name, &value);
                listing.bytes +=
                    HISTORY_ITEM_OVERHEAD + row.name.subject.member.len() + version.writer.len();
                listing.bytes += version.content.as_ref().map_or(0, Content::size);
                let has_room = listing.page.versions.len() < listing.limit
                    && listing.bytes as u64 <= self.core.config.frame_values_max / 2;
                if !is_first_write && !has_room && !listing.page.versions.is_empty() {
                    break;
                }
                listing.page.versions.extend((!is_first_write).then_some(version));
                listing.second_write = Some(value).filter(|it| it.meta.context.contains(place.dot));
            }
            listing.page.next = Some(place);
            listing.selected.pop_last();
            listing.taken += 1;
        }
        // A selection that was full may have left out older versions.
        let next = listing
            .page
            .next
            .filter(|_| !listing.selected.is_empty() || listing.taken > listing.limit);
        listing.page.first_readable = self.retention()?.first_readable(self.core.now.wall_ms);
        listing.page.next = next;
        Ok(std::mem::take(&mut listing.page))
    }

    /// The newest earlier version of a subject that the writer of this one had seen.
    fn basis_of(&self, history: &Key, name: &VersionName, value: &Value) -> Option<Dot> {
        let before =
            |name: &VersionName| self.first_row(&name.successor(history)).map(|row| row.name);
        let earlier = std::iter::successors(before(name), before).take(CONCURRENT_VERSIONS_MAX);
        let dots = earlier.take_while(|it| it.subject == name.subject).map(|it| it.dot);
        // The second write of an overwrite covers itself and the first, which is not listed.
        let context = &value.meta.context;
        dots.filter(|dot| context.contains(*dot)).nth(context.contains(name.dot).into())
    }

    fn describe_version(&self, listing: &Listing, name: &VersionName, value: &Value) -> KeyVersion {
        let most = listing.content_bytes;
        let subject = &name.subject;
        let values = || vec![(name.dot, value.clone())];
        let mut expires_at = value.meta.expires_at();
        let (kind, content) = match (subject.part, subject.subtotal) {
            (Part::TtlRecord, _) => (WriteKind::Ttl, None),
            (Part::Renewals, None) => (WriteKind::Purge, None),
            _ if name.is_marker => (WriteKind::Delete, None),
            (Part::Plain, _) => {
                let text = text_in(&value.bytes).filter(|_| self.key.is_document());
                let bytes = value.bytes.slice_ref(text.map_or(&value.bytes, |(text, _)| text));
                (WriteKind::Put, Some(Content::Bytes(bytes)))
            }
            (Part::Renewals, _) => {
                expires_at = renewal_in_version(name.dot, value).and_then(|it| it.deadline);
                (WriteKind::Ttl, None)
            }
            (Part::Cells(data_type), None) => {
                let cell = Cell { data_type, values: values(), subtotals: Vec::new() };
                (WriteKind::Put, cell.content(self.core.store.retired()))
            }
            // Another actor's value in a subtotal is the floor that a delete has left.
            (Part::Cells(_), Some(id)) => {
                match Subtotal::join(id, values()).ok().filter(|it| it.latest.is_some()) {
                    Some(subtotal) => (
                        WriteKind::Increment,
                        Some(Content::Bytes(subtotal.own().to_string().into())),
                    ),
                    None => (WriteKind::Delete, None),
                }
            }
        };
        let member = match subject.part {
            Part::Cells(data_type) if data_type != DataType::String => {
                Some((data_type, subject.member.clone()))
            }
            Part::Cells(_) | Part::Plain | Part::Renewals | Part::TtlRecord => None,
        };
        let shortened = |content| match content {
            Content::Bytes(bytes) => Content::Bytes(bytes.slice(..bytes.len().min(most))),
            score @ Content::Score(_) => score,
        };
        literal::KeyVersion {
            place: VersionPlace { written_at: name.stamp, dot: name.dot },
            kind,
            member,
            bytes: content.as_ref().map_or(0, Content::size) as u64,
            content: content.map(shortened),
            writer: value.meta.writer.clone(),
            based_on: self.basis_of(&listing.history, name, value),
            expires_at,
            is_live: kind != WriteKind::Delete && self.core.is_live((self.token, self.key), name),
        }
        .build()
    }
}
