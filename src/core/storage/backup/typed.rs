//! Assembles the counters and collections of a store that no node runs on, as a read would show
//! them.
//!
//! Invariant: no subkey leaves this module. Not here: plain values (`entries`).

use std::io;

use bytes::Bytes;
use ringdove_protocol::causality::{Dot, Entry, Value, as_shown, later};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Slot, Token};
use ringdove_protocol::types::{
    Cell, Content, DataType, Section, Subkey, Subtotal, TtlRecord, TtlRecords, list,
};

use crate::storage::{Store, StoreError, ValuePointer};

/// All that a key holds of one type.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TypedValue {
    /// The type. [`DataType::String`] stands for a counter.
    pub data_type: DataType,
    /// Whether this is a list, which has the type of a hash.
    pub is_list: bool,
    /// The members. A counter has one, with an empty name. The elements of a list are in their order,
    /// and named by their indexes.
    pub members: Vec<(Bytes, Content)>,
    /// When the last of them expires, in milliseconds since 1970.
    pub expires_at: Option<u64>,
}

impl TypedValue {
    /// A counter, or a collection that is no list.
    pub fn new(
        data_type: DataType,
        members: Vec<(Bytes, Content)>,
        expires_at: Option<u64>,
    ) -> Self {
        TypedValue { data_type, is_list: false, members, expires_at }
    }

    /// The elements of a list, from the one with the index `first` on.
    pub fn list(
        first: u64,
        elements: impl IntoIterator<Item = Bytes>,
        expires_at: Option<u64>,
    ) -> Self {
        let named = (first..)
            .zip(elements)
            .map(|(index, it)| (index.to_string().into(), Content::Bytes(it)));
        TypedValue { is_list: true, ..TypedValue::new(list::ELEMENTS, named.collect(), expires_at) }
    }

    /// What a key with these stored types holds: a list if they are its parts, and otherwise themselves.
    pub fn assembled(key: &Key, mut stored: Vec<TypedValue>) -> Vec<TypedValue> {
        let types = stored.iter().map(|it| it.data_type);
        if !key.is_serial() || !types.eq([list::ELEMENTS, list::HEAD]) {
            return stored;
        }
        let TypedValue { members, expires_at, .. } = stored.swap_remove(0);
        vec![TypedValue::list(0, list::elements(members), expires_at)]
    }

    /// Whether this is a counter. Its sum includes the plain value of its key.
    pub fn is_counter(&self) -> bool {
        self.data_type == DataType::String
    }
}

/// The keys of a slot that have subkeys, each with what it holds at `now_ms`: one value, or after
/// concurrent writes of different types one for each. A key that has expired as a whole is included
/// with its deadline, so that it can be counted.
pub fn typed_values(
    store: &mut Store,
    slot: Slot,
    now_ms: u64,
) -> Vec<(Key, Result<Vec<TypedValue>, StoreError>)> {
    let keys = Vec::from_iter(store.collections_from(slot, Token(0)).map(|(at, _)| at));
    let of_key = |(token, key): (Token, Key)| {
        let values = StoredKey::read(store, token, &key).map(|stored| {
            let values = stored.values_at(store, now_ms);
            let has_expired = values.is_empty() && stored.plain.is_empty();
            TypedValue::assembled(
                &key,
                if has_expired { stored.values_at(store, 0) } else { values },
            )
        });
        (key, values)
    };
    keys.into_iter().map(of_key).collect()
}

/// Everything that is stored for one key, including what has expired.
struct StoredKey {
    /// The plain values, with the deadlines that their renewals give them.
    plain: Vec<(Dot, Value)>,
    ttl_records: TtlRecords,
    cells: Vec<(Bytes, Cell)>,
}

impl StoredKey {
    fn read(store: &mut Store, token: Token, key: &Key) -> Result<Self, StoreError> {
        let entry = store.entry(token.slot(), key).unwrap_or_default();
        let plain = as_shown(read_values(store, &entry)?, entry.renewals());
        let longest =
            |dot| entry.renewals().of(dot).max_by_key(|(_, it)| it.deadline.unwrap_or(u64::MAX));
        let renewals = entry.dots().filter_map(longest);
        let mut ttl_records = Vec::from_iter(renewals.map(|(_, it)| TtlRecord::of_renewal(it)));
        let entries = store.subkeys(token, &Subkey::position(key, Section::TtlRecord, 0));
        let entries = Vec::from_iter(entries.map(|(key, entry)| (key.into_owned(), entry)));
        let mut cells: Vec<(Bytes, Cell)> = Vec::new();
        for (key, entry) in entries.iter().filter(|(_, entry)| !entry.values().is_empty()) {
            let (subkey, values) = (Subkey::of(key).expect("a subkey"), read_values(store, entry)?);
            let Section::Cells(data_type) = subkey.section else {
                ttl_records.extend(values.iter().map(|(_, value)| TtlRecord::of_value(value)));
                continue;
            };
            // The entries of a cell are adjacent.
            if cells
                .last()
                .is_none_or(|(name, it)| it.data_type != data_type || name != subkey.member)
            {
                let cell = Cell { data_type, values: Vec::new(), subtotals: Vec::new() };
                cells.push((Bytes::copy_from_slice(subkey.member), cell));
            }
            let (_, cell) = cells.last_mut().expect("one was added if there was none");
            match subkey.subtotal {
                None => cell.values = values,
                Some(id) => cell.subtotals.push(Subtotal::join(id, values).map_err(|dot| {
                    io::Error::other(format!("the increment {dot} of {key} cannot be decoded"))
                })?),
            }
        }
        Ok(StoredKey { plain, ttl_records: TtlRecords(ttl_records), cells })
    }

    fn values_at(&self, store: &Store, now_ms: u64) -> Vec<TypedValue> {
        let mut values: Vec<TypedValue> = Vec::new();
        for (name, cell) in &self.cells {
            let unexpired = cell.clone().unexpired(&self.ttl_records, &self.plain, now_ms);
            let Some((cell, expires_at)) = unexpired else { continue };
            let Some(content) = cell.content(store.retired()) else { continue };
            let (data_type, member) = (cell.data_type, (name.clone(), content));
            match values.last_mut().filter(|last| last.data_type == data_type) {
                Some(last) => {
                    last.members.push(member);
                    last.expires_at = later(last.expires_at, expires_at);
                }
                None => values.push(TypedValue::new(data_type, vec![member], expires_at)),
            }
        }
        values
    }
}

fn read_values(
    store: &mut Store,
    entry: &Entry<ValuePointer>,
) -> Result<Vec<(Dot, Value)>, StoreError> {
    entry.values().iter().map(|(dot, pointer)| Ok((*dot, store.read_now(*pointer)?))).collect()
}
