//! What commands do about values, and rows of a large key, that are not in the page cache.
//!
//! Commands that have written nothing yet stop, have other threads read the value and those that
//! they will probably need next, and then begin again. Commands cannot stop between two writes, so
//! a request with several writes looks for its values first.
//!
//! Not here: the waiting (`in_flight::gate`).

use std::collections::BTreeSet;

use bytes::Bytes;
use ringdove_protocol::causality::{Dot, Entry, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::Token;
use ringdove_protocol::types::{DataType, Section, Subkey};
use ringdove_protocol::wire::Command;

use super::{Execution, Stop};
use crate::shard::in_flight::gate::Attempt;
use crate::storage::{StoreError, ValuePointer};

/// The most bytes that are read for one attempt, unless a single value has more.
const WARMED_BYTES_MAX: u64 = 4 << 20;
/// Values up to this size, of keys with up to this many entries, are read on the mere chance that they are needed.
const SMALL_VALUE_BYTES: u32 = 4 << 10;
const SMALL_ENTRIES: u64 = 16;

/// Until when the commands can stop and begin again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Restart {
    /// While the draft has this many deltas.
    Before(usize),
    /// At any time, because they run on a scratch copy that is then discarded.
    Always,
    Never,
}

/// How much of a request was done before a pause.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Done {
    pub(super) commands: usize,
    /// The members of the next command.
    pub(super) members: usize,
}

/// The type of the members that a command names, if it reads their values.
fn type_read(command: &Command) -> Option<DataType> {
    match *command {
        Command::Get { .. } | Command::Set { get: true, .. } | Command::Read { .. } => {
            Some(DataType::String)
        }
        Command::Increment { data_type, .. }
        | Command::Lookup { data_type, contents: true, .. }
        | Command::Put { data_type: data_type @ DataType::SortedSet, .. } => Some(data_type),
        _ => None,
    }
}

/// Whether a command reads the values of members that it does not name.
fn is_whole_read(command: &Command) -> bool {
    matches!(
        command,
        Command::Scan { contents: true, .. }
            | Command::Fields { contents: true, .. }
            | Command::Sample { contents: true, .. }
    )
}

/// The cells whose values a command reads by name.
fn cells_read(command: &Command) -> impl Iterator<Item = (DataType, &[u8])> {
    let data_type = type_read(command);
    let string = (data_type == Some(DataType::String)).then_some(&b""[..]);
    let members = command.names().map(|name| &name[..]).chain(string);
    members.map_while(move |member| Some((data_type?, member)))
}

impl Execution<'_> {
    /// Reads a stored value of `key`, or stops until it is in the page cache.
    pub(super) fn read_stored(
        &mut self,
        key: &Key,
        value: (Dot, ValuePointer),
    ) -> Result<Result<Value, StoreError>, Stop> {
        if let Some(read) = self.core.store.read_at_once(value.1) {
            return Ok(read);
        }
        if self.can_restart() && self.core.gate.may_wait_for(self.gate_token, value.0) {
            let mut wanted = vec![value];
            wanted.extend(self.named_values());
            wanted.extend(self.neighbours_of(key));
            wanted.extend(self.values_of_other_keys());
            self.wait_for(wanted)?;
        }
        Ok(self.core.store.read_blocking(value.1))
    }

    fn can_restart(&self) -> bool {
        match self.restart {
            Restart::Before(deltas) => self.draft.deltas.len() == deltas,
            Restart::Always => true,
            Restart::Never => false,
        }
    }

    /// Stops unless the rows for one step of a pass are in memory, from a subkey or a position on.
    pub(super) fn await_rows(&mut self, from: &Key) -> Result<(), Stop> {
        let mut attempt = Attempt::default();
        // A value that is cold has those of another step's members read, too.
        let config = &self.core.config;
        let subkeys = self.steps.min(config.members_per_transaction) + config.members_per_step;
        self.warm_rows(from, subkeys, &mut attempt);
        self.end_attempt(attempt)
    }

    /// The same for a pass over the cells of one type, from a hash on.
    pub(super) fn await_cells(&mut self, data_type: DataType, hash: u64) -> Result<(), Stop> {
        if !self.core.store.is_partly_cached(self.token, self.key.as_bytes()) {
            return Ok(());
        }
        self.await_rows(&Subkey::position(self.key, Section::Cells(data_type), hash))
    }

    /// Has the rows of about this many subkeys read, unless they are in memory. Returns whether the attempt
    /// waits for them.
    pub(super) fn warm_rows(&mut self, from: &Key, subkeys: usize, attempt: &mut Attempt) -> bool {
        if !self.core.store.is_partly_cached(self.token, from.as_bytes()) || !self.can_restart() {
            return false;
        }
        let cold = self.core.store.cold_subkeys(self.token, from.as_bytes(), subkeys);
        self.core.warm_rows_for(self.gate_token, cold, attempt)
    }

    /// Stops if an attempt has begun any read.
    pub(super) fn end_attempt(&mut self, attempt: Attempt) -> Result<(), Stop> {
        if self.core.gate.note_attempt(self.gate_token, attempt) { Err(Stop::Cold) } else { Ok(()) }
    }

    /// Stops unless the rows of a member that no command names are in memory.
    pub(super) fn await_cell(&mut self, data_type: DataType, member: &[u8]) -> Result<(), Stop> {
        if !self.core.store.is_partly_cached(self.token, self.key.as_bytes()) {
            return Ok(());
        }
        self.await_key(&Subkey::member(data_type, member).key(self.key))
    }

    /// Ends the step of a pass that has written, if the next value is not in the page cache. The next step
    /// can then wait for it.
    pub(super) fn pause_if_cold(&mut self, entry: &Entry<ValuePointer>) -> Result<(), Stop> {
        let has_written =
            matches!(self.restart, Restart::Before(deltas) if self.draft.deltas.len() > deltas);
        let mut pointers = entry.values().iter().map(|(_, pointer)| *pointer);
        if has_written && pointers.any(|it| self.core.store.read_at_once(it).is_none()) {
            Err(Stop::Pause)
        } else {
            Ok(())
        }
    }

    /// Stops unless another key, or a subkey, can be loaded at once.
    pub(super) fn await_key(&mut self, key: &Key) -> Result<(), Stop> {
        let cold = if self.can_restart() {
            self.core.store.cold_key(Token::of(key), key)
        } else {
            Vec::new()
        };
        let mut attempt = Attempt::default();
        if !self.core.warm_rows_for(self.gate_token, cold, &mut attempt) {
            return Ok(());
        }
        // One attempt for each key would run the commands before it again and again.
        for other in self.other_named_keys() {
            if attempt.is_full() {
                break;
            }
            let cold = self.core.store.cold_key(Token::of(&other), &other);
            self.core.warm_rows_for(self.gate_token, cold, &mut attempt);
        }
        self.end_attempt(attempt)
    }

    fn other_named_keys(&self) -> Vec<Key> {
        let names = self.request.commands.iter().flat_map(Command::other_keys);
        names.map(|name| self.other_key(name)).collect()
    }

    /// The small values of the other keys that the request names, as far as their entries are in memory.
    fn values_of_other_keys(&mut self) -> Vec<(Dot, ValuePointer)> {
        let mut values = Vec::new();
        for key in self.other_named_keys() {
            let token = Token::of(&key);
            let store = &mut self.core.store;
            if !store.cold_key(token, &key).is_empty() {
                break;
            }
            values.extend(store.entry_at(token, &key).unwrap_or_default().values());
            if store.loaded_collection(token, &key).is_some_and(|it| it.entries() <= SMALL_ENTRIES)
            {
                let subkeys = store.subkeys(token, &Subkey::first_position(&key));
                values.extend(subkeys.flat_map(|(_, entry)| entry.values().to_vec()));
            }
        }
        values.retain(|(_, pointer)| pointer.len <= SMALL_VALUE_BYTES);
        values
    }

    /// Stops unless the values are in the page cache that a delete of these entries reads: those of
    /// subtotals and of siblings, and any others that `is_read` names.
    pub(super) fn await_values_to_delete(
        &mut self,
        entries: &[(Key, Entry<ValuePointer>)],
        is_read: impl Fn(Dot) -> bool,
    ) -> Result<(), Stop> {
        if !self.can_restart() {
            return Ok(());
        }
        let mut values = Vec::new();
        for (key, entry) in entries {
            let is_subtotal = Subkey::of(key).is_some_and(|it| it.subtotal.is_some());
            let reads_all = is_subtotal || entry.values().len() > 1;
            values.extend(entry.values().iter().filter(|(dot, _)| reads_all || is_read(*dot)));
        }
        self.wait_for(values)
    }

    /// Stops unless the values of these members are in the page cache.
    pub(super) fn await_values_of(
        &mut self,
        data_type: DataType,
        members: &[Bytes],
    ) -> Result<(), Stop> {
        if !self.can_restart() {
            return Ok(());
        }
        self.wait_for(
            members.iter().flat_map(|it| self.stored_cell(data_type, it).values()).collect(),
        )
    }

    /// Stops a request with several writes if a value that it names is not in the page cache.
    pub(super) fn check_named_values(&mut self) -> Result<(), Stop> {
        let commands = &self.request.commands[self.done.commands..];
        let has_several = commands.len() > 1 || commands.iter().any(|it| it.weight() > 1);
        if has_several && commands.iter().any(Command::writes) {
            // A pass over the key cannot stop either, once an earlier command has written.
            let reads_all = commands.iter().any(is_whole_read);
            if reads_all || commands.iter().any(Command::clears_members) {
                let first = Subkey::position(self.key, Section::TtlRecord, 0);
                self.await_rows(&first)?;
                let entries = self.entries_from(None, self.core.config.members_per_step);
                self.await_values_to_delete(&entries, |_| reads_all)?;
            }
            self.wait_for(self.named_values())?;
        }
        Ok(())
    }

    /// Has those of these values read that are not in the page cache, and stops if there are any.
    fn wait_for(&mut self, values: Vec<(Dot, ValuePointer)>) -> Result<(), Stop> {
        let mut attempt = Attempt::default();
        let mut bytes = 0;
        for (dot, pointer) in values {
            if attempt.is_full() || bytes >= WARMED_BYTES_MAX {
                break;
            }
            let is_stored = self.scratch().is_none_or(|it| it.value(pointer).is_none());
            if is_stored
                && self.core.gate.may_wait_for(self.gate_token, dot)
                && attempt.values.insert(dot)
            {
                bytes += u64::from(pointer.len);
                if let Some(ticket) = self.core.store.warm_value(pointer) {
                    self.core.gate.close_for(self.gate_token, ticket);
                    attempt.reads += 1;
                }
            }
        }
        self.end_attempt(attempt)
    }

    /// The values of the TTL record, and of the members that the commands name and read.
    fn named_values(&self) -> Vec<(Dot, ValuePointer)> {
        let mut values = Vec::new();
        if self.collection().is_some_and(|it| it.has_ttl_record()) {
            values.extend(self.entry(&Subkey::ttl_record().key(self.key)).values());
        }
        let commands = &self.request.commands[self.done.commands..];
        let cells = commands.iter().flat_map(cells_read).skip(self.done.members);
        let limit = match self.request.is_transaction {
            true => self.core.config.members_per_transaction,
            false => self.core.config.members_per_step,
        };
        for (data_type, member) in BTreeSet::from_iter(cells.take(limit)) {
            values.extend(self.stored_cell(data_type, member).values());
        }
        values
    }

    /// The values that a pass over the key will come to after this subkey.
    fn neighbours_of(&self, key: &Key) -> Vec<(Dot, ValuePointer)> {
        // A sorted set builds its order for many commands, and a script may call any.
        let is_pass = |it: &Command| {
            type_read(it).is_none() && !matches!(it, Command::Put { .. } | Command::Remove { .. })
        };
        let is_member = Subkey::of(key).is_some_and(|it| it != Subkey::ttl_record());
        if !is_member
            || !self.request.commands.is_empty() && !self.request.commands.iter().any(is_pass)
        {
            return Vec::new();
        }
        // The order of a list is not that of its subkeys.
        let is_list = self.request.commands.iter().any(|it| matches!(it, Command::List(_)));
        let from = if is_list { Subkey::first_position(self.key) } else { key.clone() };
        let is_stored = self.core.store.is_partly_cached(self.token, self.key.as_bytes());
        let entries = self
            .subkeys(if is_stored { key } else { &from })
            .take(self.core.config.members_per_step);
        entries.flat_map(|(_, entry)| entry.values().to_vec()).collect()
    }
}
