//! Stops a write before it has any effect, if its client has no room for what it would return.
//!
//! The reply to a read can be dropped and made again, but that of a write cannot. So the client's node
//! says how much room it has, and repeats a refused request once it has reserved more.
//!
//! Not here: serial requests, whose exact results are known from their scratch copy (`commands::paxos`).

use ringdove_protocol::causality::Entry;
use ringdove_protocol::types::{Section, Subkey};
use ringdove_protocol::wire::Command;

use super::{Execution, Stop};
use crate::storage::ValuePointer;

fn bytes_of(entry: &Entry<ValuePointer>) -> u64 {
    entry.values().iter().map(|(_, pointer)| u64::from(pointer.len)).sum()
}

impl Execution<'_> {
    /// Stops if the commands would return more than `bytes_max` of the values that are stored now.
    pub(in crate::shard) fn check_reply_size(&mut self, bytes_max: u32) -> Result<(), Stop> {
        let mut bytes = 0;
        for command in &self.request.commands {
            bytes += self.returned_bytes(command)?;
        }
        match bytes.min(self.core.config.frame_values_max) as u32 {
            bytes if bytes > bytes_max => Err(Stop::ReplyNeedsRoom(bytes)),
            _ => Ok(()),
        }
    }

    /// Estimates a command's result from the index, without reading a value.
    fn returned_bytes(&mut self, command: &Command) -> Result<u64, Stop> {
        Ok(match *command {
            Command::Get { .. }
            | Command::Set { get: true, .. }
            | Command::Read { bytes: true } => bytes_of(&self.entry(self.key)),
            Command::Lookup { data_type, ref members, contents: true } => {
                let keys = members.iter().map(|it| Subkey::member(data_type, it).key(self.key));
                keys.map(|key| bytes_of(&self.entry(&key))).sum()
            }
            Command::Scan { limit, contents: true, .. }
            | Command::Fields { limit, contents: true } => {
                let most = self.core.config.members_per_transaction;
                let first = Subkey::position(self.key, Section::TtlRecord, 0);
                self.await_rows(&first)?;
                let subkeys = self.subkeys(&first).take(limit.map_or(most, |it| it as usize));
                subkeys.take(most).map(|(_, entry)| bytes_of(&entry)).sum()
            }
            _ => 0,
        })
    }
}
