//! Checks whether the disk, and the memory for keys, have room for a write.
//!
//! Invariant: the checks come before anything is staged, so a write that finds no room has no
//! effect. Small records that free much space (deletes, and the ends of hints) may also use the
//! store's reserve. Not here: how much room there is (`storage`), and the memory that requests hold
//! (`admission`).

use ringdove_protocol::causality::{Delta, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::Token;
use ringdove_protocol::wire::{Decline, FailureReason, literal};

use crate::shard::core::Core;

/// An estimate of a record's bytes besides its key and values, if its contexts are small.
const RECORD_BYTES: u64 = 512;

impl Core {
    /// Checks that the disk can take a client's write with this many bytes of key and values.
    pub(in crate::shard) fn check_disk(
        &self,
        bytes: u64,
        brings_values: bool,
    ) -> Result<(), FailureReason> {
        if let Some(why) = self.store.poisoned() {
            return Err(literal::DiskFailed { cause: why.to_owned() }.build());
        }
        if let Some(why) = self.why_full(bytes, brings_values) {
            return Err(literal::DiskFull { cause: why.to_owned() }.build());
        }
        Ok(())
    }

    /// Checks that the memory for keys allows a client to write a value for this key.
    pub(in crate::shard) fn check_key_memory(&self, key: &Key) -> Result<(), FailureReason> {
        if self.lacks_key_memory(key) { self.check_member_memory() } else { Ok(()) }
    }

    /// Checks that the memory for keys has room for more members.
    pub(in crate::shard) fn check_member_memory(&self) -> Result<(), FailureReason> {
        if !self.is_key_memory_full() {
            return Ok(());
        }
        if !self.refuses_new_keys() {
            return Err(FailureReason::Overloaded);
        }
        Err(literal::KeyMemoryFull {
            keys: self.store.key_count(),
            limit_bytes: self.config.key_memory_max,
        }
        .build())
    }

    fn lacks_key_memory(&self, key: &Key) -> bool {
        // An overwrite needs no memory for a cached key, but keeps any other key in the cache until
        // the index is saved. So overwrites go on for longer than new keys, but not for ever.
        self.is_key_memory_full()
            && (self.store.is_index_far_behind()
                || self.store.entry(Token::of(key).slot(), key).is_none())
    }

    /// Whether keys that have expired should leave nothing behind, because memory or the disk is
    /// nearly full.
    pub(in crate::shard) fn is_short_of_room(&self) -> bool {
        let is_nearly_full = self.store.memory() >= self.config.key_memory_max / 4 * 3;
        is_nearly_full && !self.store.has_index_on_disk()
            || self.store.has_too_many_ttl_records()
            || !self.disk_has_room()
    }

    /// Whether the keys' memory is full, and will stay so. An index on the disk catches up by itself,
    /// unless it cannot be written.
    pub(in crate::shard) fn refuses_new_keys(&self) -> bool {
        self.is_key_memory_full()
            && (!self.store.has_index_on_disk() || self.store.is_index_failing())
    }

    /// Whether the keys have used up the memory that they may take. With an index on the disk, only
    /// the changes count that it does not have yet.
    pub(in crate::shard) fn is_key_memory_full(&self) -> bool {
        match self.store.has_index_on_disk() {
            true => self.store.is_index_behind(),
            false => self.store.memory() >= self.config.key_memory_max,
        }
    }

    /// Returns why the disk cannot take a member's delta, or `None` if it can.
    pub(in crate::shard) fn disk_declines(
        &self,
        key: &Key,
        delta: &Delta<Value>,
    ) -> Option<Decline> {
        if self.store.poisoned().is_some() {
            return Some(Decline::ReadOnly);
        }
        let values = delta.values.iter().map(|(_, value)| value.bytes.len() as u64);
        let bytes = key.as_bytes().len() as u64 + values.sum::<u64>();
        // Renewals free nothing, so like values they must leave the reserve to deletes.
        let brings_values = !delta.values.is_empty() || !delta.renewals.is_empty();
        let full = self.why_full(bytes, brings_values).is_some();
        (full || brings_values && self.lacks_key_memory(key)).then_some(Decline::Full)
    }

    /// Whether anti-entropy may copy another page to this node.
    pub(in crate::shard) fn can_accept_pages(&self) -> bool {
        self.disk_has_room() && !self.is_key_memory_full()
    }

    /// Whether the disk has room for at least one page of anti-entropy.
    pub(in crate::shard) fn disk_has_room(&self) -> bool {
        self.store.poisoned().is_none() && self.why_full(self.config.page_bytes, true).is_none()
    }

    /// Whether the disk has room for the low-water mark of a slot.
    pub(in crate::shard) fn disk_takes_marks(&self) -> bool {
        self.store.poisoned().is_none() && self.store.no_room_for(RECORD_BYTES).is_none()
    }

    /// Returns why a record with this many bytes of key and values does not fit, or `None` if it
    /// does.
    fn why_full(&self, bytes: u64, brings_values: bool) -> Option<&str> {
        // A nearly full disk needs its remaining space for deletes and for compaction.
        if let Some(why) = self.store.low_space()
            && (brings_values || self.store.no_room_for_deletes().is_some())
        {
            return Some(why);
        }
        let reserve = if brings_values { self.store.reserve() } else { 0 };
        self.store.no_room_for(RECORD_BYTES + bytes + reserve)
    }
}
