//! Reads and writes the entries of one key: its plain entry, and the cells under its subkeys.

use std::borrow::Cow;

use bytes::Bytes;
use ringdove_protocol::causality::{Delta, Dot, DotSet, Entry, Meta, Value, ValueRef};
use ringdove_protocol::key::Key;
use ringdove_protocol::types::{
    Authorship, Cell, Content, DataType, Section, Subkey, Subtotal, base_of, list, versions_of,
};
use ringdove_protocol::wire::{CommandError, StoredLease};

use super::{Execution, Stop};
use crate::shard::fast_path_switch::is_enabled;
use crate::shard::replies::sizes::{DOT_BYTES, encoded_set_bytes};
use crate::storage::ValuePointer;

/// Reading this many bytes counts as one more step.
const BYTES_PER_STEP: u32 = 4096;

/// The entries of one cell.
pub(super) struct StoredCell {
    /// The key of the member's entry. For a string it is the client's key.
    pub(super) key: Key,
    pub(super) entry: Entry<ValuePointer>,
    pub(super) subtotals: Vec<(Key, Entry<ValuePointer>)>,
}

impl StoredCell {
    /// The values of the member and of its subtotals.
    pub(super) fn values(&self) -> Vec<(Dot, ValuePointer)> {
        let entries = [&self.entry].into_iter().chain(self.subtotals.iter().map(|(_, it)| it));
        entries.flat_map(Entry::values).copied().collect()
    }
}

/// A cell that a pass over the subkeys has come to.
pub(super) struct FoundCell {
    pub(super) data_type: DataType,
    pub(super) hash: u64,
    pub(super) member: Bytes,
    /// Its first subkey.
    pub(super) first: Key,
    pub(super) is_live: bool,
}

impl Execution<'_> {
    /// Whether a value of the plain entry, or of a subkey, is shown.
    pub(super) fn shows(&self, key: &Key, dot: Dot) -> bool {
        let hides_all = self.hidden.rest.as_ref().is_some_and(|rest| rest.deadline.is_none());
        !self.hidden.dots.contains(&dot)
            && Subkey::of(key).is_none_or(|it| !hides_all && it.is_live(dot))
    }

    /// The number of members under the subkeys of one type.
    pub(super) fn member_count(&self, data_type: DataType) -> u64 {
        match &self.hidden.rest {
            Some(rest) => rest.members[data_type as usize],
            None => self.collection().map_or(0, |it| it.members(data_type)),
        }
    }

    fn has(&self, data_type: DataType) -> bool {
        self.member_count(data_type) > 0
            || data_type == DataType::String
                && self.entry(self.key).dots().any(|dot| self.shows(self.key, dot))
    }

    /// The key's type, if it exists.
    pub(super) fn data_type(&self) -> Option<DataType> {
        DataType::ALL.into_iter().find(|data_type| self.has(*data_type))
    }

    pub(super) fn is_list(&self) -> bool {
        self.key.is_serial() && self.has(list::HEAD) && self.has(list::ELEMENTS)
    }

    /// Concurrent writes can give a key several types. A command then sees its own.
    pub(super) fn check_type(&self, wanted: DataType) -> Result<(), Stop> {
        if self.is_list() {
            return Err(CommandError::IsList.into());
        }
        let other = if self.has(wanted) { None } else { self.data_type() };
        other.map_or(Ok(()), |other| Err(CommandError::WrongType(other).into()))
    }

    /// Reads those values of an entry that are `wanted`.
    pub(super) fn read(
        &mut self,
        key: &Key,
        entry: &Entry<ValuePointer>,
        wanted: impl Fn(&Self, Dot) -> bool,
    ) -> Result<Vec<(Dot, Value)>, Stop> {
        let mut values = Vec::with_capacity(entry.values().len());
        for (dot, pointer) in entry.values() {
            if wanted(self, *dot) {
                self.steps = self.steps.saturating_sub((pointer.len / BYTES_PER_STEP) as usize);
                let changed = self.scratch().and_then(|it| it.value(*pointer)).cloned();
                let value = match changed {
                    Some(value) => Ok(value),
                    None => self.read_stored(key, (*dot, *pointer))?,
                };
                values.push((*dot, value.map_err(|_| self.unreadable(key, *dot))?));
            }
        }
        Ok(values)
    }

    fn unreadable(&mut self, key: &Key, dot: Dot) -> Stop {
        self.core.report_corrupt(self.token.slot(), key);
        Stop::Unreadable(dot)
    }

    /// Reads and joins the values of a subtotal.
    pub(super) fn subtotal_at(
        &mut self,
        key: &Key,
        entry: &Entry<ValuePointer>,
    ) -> Result<Subtotal, Stop> {
        let id = Subkey::of(key).and_then(|it| it.subtotal).expect("the subkey of a subtotal");
        let values = self.read(key, entry, |_, _| true)?;
        let mut subtotal = Subtotal::join(id, values).map_err(Stop::Unreadable)?;
        subtotal.latest.take_if(|(dot, _)| !self.shows(key, *dot));
        Ok(subtotal)
    }

    /// The entries of a cell, without their values.
    pub(super) fn stored_cell(&self, data_type: DataType, member: &[u8]) -> StoredCell {
        let subkey = Subkey::member(data_type, member);
        let first = subkey.key(self.key);
        let in_cell = |(key, _): &(Cow<'_, Key>, _)| {
            Subkey::of(key).is_some_and(|it| it.is_in_cell_of(&subkey))
        };
        let mut entries = self.subkeys_of_cell(&first).take_while(in_cell).peekable();
        let own = entries.next_if(|(key, _)| **key == first).map(|(_, entry)| entry);
        let subtotals = entries.filter(|(_, entry)| !entry.values().is_empty());
        let subtotals = subtotals.map(|(key, entry)| (key.into_owned(), entry)).collect();
        match data_type {
            DataType::String => {
                StoredCell { key: self.key.clone(), entry: self.entry(self.key), subtotals }
            }
            _ => StoredCell { key: first, entry: own.unwrap_or_default(), subtotals },
        }
    }

    /// Whether the member of a cell exists.
    pub(super) fn is_live(&self, cell: &StoredCell) -> bool {
        let entries = cell
            .subtotals
            .iter()
            .map(|(key, entry)| (key, entry))
            .chain([(&cell.key, &cell.entry)]);
        entries.into_iter().any(|(key, entry)| entry.dots().any(|dot| self.shows(key, dot)))
    }

    /// A cell with its values and subtotals.
    pub(super) fn cell(&mut self, data_type: DataType, member: &[u8]) -> Result<Cell, Stop> {
        let stored = self.stored_cell(data_type, member);
        self.read_cell(data_type, &stored)
    }

    pub(super) fn read_cell(
        &mut self,
        data_type: DataType,
        stored: &StoredCell,
    ) -> Result<Cell, Stop> {
        let values = self.read(&stored.key, &stored.entry, |it, dot| it.shows(&stored.key, dot))?;
        let mut subtotals = Vec::with_capacity(stored.subtotals.len());
        for (key, entry) in &stored.subtotals {
            subtotals.push(self.subtotal_at(key, entry)?);
        }
        Ok(Cell { data_type, values, subtotals })
    }

    /// What a member or the string shows, if it exists.
    pub(super) fn content(
        &mut self,
        data_type: DataType,
        member: &[u8],
    ) -> Result<Option<Content>, Stop> {
        if data_type == DataType::Hash
            && let Some(content) = self.field_fast(member)
        {
            return Ok(content);
        }
        Ok(self.cell(data_type, member)?.content(self.core.store.retired()))
    }

    /// The fast path of [`Execution::content`], for a field that has no value or one small one. It
    /// copies no entry and decodes no metadata.
    #[inline]
    fn field_fast(&mut self, field: &[u8]) -> Option<Option<Content>> {
        let shows_all = self.hidden.rest.is_none() && self.hidden.dots.is_empty();
        if !shows_all || self.scratch().is_some() || !is_enabled() {
            return None;
        }
        let core = &mut *self.core;
        let subkey = Subkey::member(DataType::Hash, field).key(self.key);
        let Some(pointer) = core.store.find_member(&(self.token, subkey))? else {
            return Some(None);
        };
        core.scratch.clear();
        // Expiry is decided for the whole key, so no time is given that could hide the value.
        let is_copied =
            pointer.len < BYTES_PER_STEP && core.store.copy_value(pointer, 0, &mut core.scratch);
        let bytes = ValueRef::bytes_in(&core.scratch).filter(|_| is_copied)?;
        Some(Some(Content::Bytes(Bytes::copy_from_slice(bytes))))
    }

    /// The cells from a subkey or a position on, in order, void ones included.
    pub(super) fn cells_from<'s>(&'s self, from: &Key) -> Box<dyn Iterator<Item = FoundCell> + 's> {
        let mut entries = self.subkeys(from).peekable();
        let is_live = |key: &Key, entry: &Entry<_>| entry.dots().any(|dot| self.shows(key, dot));
        Box::new(std::iter::from_fn(move || {
            let (first, entry, data_type) = entries.find_map(|(key, entry)| {
                let Section::Cells(data_type) = Subkey::of(&key)?.section else { return None };
                Some((key, entry, data_type))
            })?;
            let subkey = Subkey::of(&first)?;
            let mut has_live = is_live(&first, &entry);
            let in_cell = |(key, _): &(Cow<'_, Key>, _)| {
                Subkey::of(key).is_some_and(|it| it.is_in_cell_of(&subkey))
            };
            while let Some((key, entry)) = entries.next_if(in_cell) {
                has_live |= is_live(&key, &entry);
            }
            // An empty slice has no place in the key's bytes.
            let member = if subkey.member.is_empty() {
                Bytes::new()
            } else {
                first.to_bytes().slice_ref(subkey.member)
            };
            Some(FoundCell {
                data_type,
                hash: subkey.hash,
                member,
                first: first.as_ref().clone(),
                is_live: has_live,
            })
        }))
    }

    /// The cells of one type from a hash on.
    pub(super) fn cells_of(
        &self,
        data_type: DataType,
        hash: u64,
    ) -> impl Iterator<Item = FoundCell> {
        let from = Subkey::position(self.key, Section::Cells(data_type), hash);
        self.cells_from(&from).take_while(move |cell| cell.data_type == data_type)
    }

    /// The context that replaces all values of an entry. A new subkey gets none: a context that is
    /// ahead of a replica's clock would stay there as a residual context.
    pub(super) fn context_of(&self, key: &Key, entry: &Entry<ValuePointer>) -> DotSet {
        if key.is_subkey() && entry.is_empty() {
            DotSet::EMPTY
        } else if self.scratch().is_some() {
            // A decision has also seen the dots above a gap. One may be that of the plain delete
            // that has made room for it, whose second write would otherwise remove it.
            entry.covered(self.clock())
        } else {
            entry.context(self.clock())
        }
    }

    /// Writes a value that expires at `deadline`, and returns its dot and metadata.
    pub(super) fn write(
        &mut self,
        key: Key,
        bytes: Bytes,
        deadline: Option<u64>,
        context: DotSet,
    ) -> (Dot, Meta) {
        let operation = match self.request.operation {
            _ if key.is_subkey() => 0,
            Some(operation) => operation.get(),
            // Only its operation ID tells such a text from a lease, which has none.
            None if StoredLease::decode(&bytes).is_some() => base_of(self.next_dot()),
            None => 0,
        };
        let meta = Meta { operation, ..self.meta(deadline, context) };
        self.write_with(key, Value { meta, bytes })
    }

    /// The metadata of a value that is written now, without an operation ID.
    pub(super) fn meta(&self, deadline: Option<u64>, context: DotSet) -> Meta {
        // The stamp is from after the read, or a slow command could date its write back into a
        // TTL record that has ended. It is no later than the deadline, which a TTL of 0 would move.
        let stamp = self
            .version_stamp
            .unwrap_or_else(|| self.core.stamp())
            .min(deadline.unwrap_or(u64::MAX));
        let ttl_ms = deadline.map(|at| at.saturating_sub(stamp));
        Meta { operation: 0, stamp, writer: self.writer.to_owned(), ttl_ms, context }
    }

    /// Writes a value in place of those that its context covers, and returns its dot and metadata.
    pub(super) fn write_with(&mut self, key: Key, value: Value) -> (Dot, Meta) {
        let meta = value.meta.clone();
        let dot = self.mint();
        self.apply(key, Delta::put(dot, value, meta.context.clone()));
        (dot, meta)
    }

    /// Deletes the values that `context` covers, and returns the dot of the delete.
    pub(super) fn delete_covered(&mut self, key: Key, context: DotSet) -> Dot {
        let dot = self.mint();
        self.apply(key, Delta::delete(dot, context));
        dot
    }

    /// Deletes all values of an entry, if it has any.
    pub(super) fn delete_entry(&mut self, key: &Key, entry: &Entry<ValuePointer>) {
        if !entry.values().is_empty() {
            self.delete_covered(key.clone(), self.context_of(key, entry));
        }
    }

    /// Applies a delta here and adds it to the batch, after its versions if it gets any.
    pub(super) fn apply(&mut self, key: Key, delta: Delta<Value>) {
        if let Some(stamp) = self.version_stamp {
            self.core.stamp_of_version();
            let author = Authorship { stamp, writer: self.writer };
            let reserved = |dot: Dot| Dot::new(dot.actor, dot.counter - 1);
            for (name, version) in versions_of(&key, &delta, author, reserved) {
                self.apply_one(name, version);
            }
            // A frame has the bytes that a value shares with its version only once.
            self.draft.bytes -=
                delta.values.iter().map(|(_, it)| it.bytes.len() as u64).sum::<u64>();
        }
        self.apply_one(key, delta);
    }

    pub(super) fn apply_one(&mut self, key: Key, delta: Delta<Value>) {
        let value = |(_, it): &(Dot, Value)| (it.bytes.len() + it.meta.writer.len()) as u64;
        let context = delta
            .values
            .first()
            .filter(|_| key.is_history())
            .map_or(&delta.context, |it| &it.1.meta.context);
        let contexts = 2 * encoded_set_bytes(context) + delta.renewals.bytes() + 3 * DOT_BYTES;
        self.draft.bytes +=
            key.as_bytes().len() as u64 + contexts + delta.values.iter().map(value).sum::<u64>();
        let at = (self.token, key);
        if self.scratch().is_some() {
            self.apply_to_scratch(&at.1, delta.clone());
        } else if !self.core.apply_fast(&at, &delta) {
            self.core.apply(self.token.slot(), &at.1, delta.clone());
        }
        self.draft.deltas.push((at.1, delta));
    }
}
