//! A slab with generational IDs: indexes are reused, IDs are not.
//!
//! Invariant: an ID ([`Slab::id`]) refers to only one value. A late message for a removed value
//! finds nothing, and never the next value at that index. No ID is that of a
//! [`ReservedConnection`].

use ringdove_core::shard::event::ReservedConnection;

/// Values at reusable indexes.
#[derive(Debug)]
pub(in crate::server) struct Slab<T> {
    entries: Vec<Entry<T>>,
    free: Vec<usize>,
}

#[derive(Debug)]
struct Entry<T> {
    /// The number of values that were at this index before.
    generation: u32,
    value: Option<T>,
}

impl<T> Default for Slab<T> {
    fn default() -> Self {
        Slab { entries: Vec::new(), free: Vec::new() }
    }
}

impl<T> Slab<T> {
    /// The index that the next inserted value will get.
    pub(in crate::server) fn next_index(&self) -> usize {
        self.free.last().copied().unwrap_or(self.entries.len())
    }

    /// Inserts a value, and returns its index.
    pub(in crate::server) fn insert(&mut self, value: T) -> usize {
        let index = self.free.pop().unwrap_or_else(|| {
            self.entries.push(Entry { generation: 0, value: None });
            self.entries.len() - 1
        });
        self.entries[index].value = Some(value);
        index
    }

    /// The value at this index.
    pub(in crate::server) fn get_mut(&mut self, index: usize) -> Option<&mut T> {
        self.entries.get_mut(index)?.value.as_mut()
    }

    /// Removes the value at this index.
    pub(in crate::server) fn remove(&mut self, index: usize) -> Option<T> {
        let entry = self.entries.get_mut(index)?;
        let value = entry.value.take()?;
        entry.generation = entry.generation.wrapping_add(1);
        self.free.push(index);
        Some(value)
    }

    /// The ID of the value at this index.
    pub(in crate::server) fn id(&self, index: usize) -> u64 {
        assert!(index < ReservedConnection::INDEX as usize, "fewer connections than that");
        (u64::from(self.entries[index].generation) << 32) | index as u64
    }

    /// The index of the value with this ID, unless it has been removed.
    pub(in crate::server) fn index_of(&self, id: u64) -> Option<usize> {
        let index = (id & u64::from(u32::MAX)) as usize;
        let entry = self.entries.get(index)?;
        (entry.value.is_some() && u64::from(entry.generation) == id >> 32).then_some(index)
    }

    /// All values, each with its index.
    pub(in crate::server) fn iter(&self) -> impl Iterator<Item = (usize, &T)> {
        let entries = self.entries.iter().enumerate();
        entries.filter_map(|(index, entry)| Some((index, entry.value.as_ref()?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_never_finds_the_next_value_at_its_index() {
        let mut slab = Slab::default();
        let index = slab.insert("first");
        let id = slab.id(index);
        assert_eq!(slab.index_of(id), Some(index));
        assert_eq!(slab.remove(index), Some("first"));
        assert_eq!(slab.index_of(id), None);
        assert_eq!(slab.insert("second"), index);
        assert_eq!(slab.index_of(id), None);
        assert_eq!(slab.index_of(slab.id(index)), Some(index));
        assert_eq!(slab.index_of(u64::MAX), None);
    }

    #[test]
    fn reserved_ids_are_not_those_of_values() {
        let mut slab = Slab::default();
        let index = slab.insert("a connection");
        for reserved in [ReservedConnection::Gather, ReservedConnection::Deletion] {
            // The value has the generation of the reserved ID, so only the index tells them apart.
            slab.entries[index].generation = (reserved.id() >> 32) as u32;
            assert!(ReservedConnection::includes(reserved.id()));
            assert!(!ReservedConnection::includes(slab.id(index)));
            assert_eq!(slab.index_of(reserved.id()), None);
        }
    }
}
