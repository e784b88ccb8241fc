//! The rules for what commands write: the room that they need before they run, and what a replica
//! must have before it acknowledges their batch.
//!
//! Requests (`run`) and batched commands (`shard::batched`) both follow them. Not here: what
//! becomes of a command that finds no room. A request fails, and a batched command is declined.

use ringdove_protocol::causality::DotSet;
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::Token;
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{
    Command, Commands, FailureReason, RECORD_BYTES, RivalCheck, WriteBatch,
};

use crate::shard::core::Core;
use crate::shard::execution::Draft;

/// How many members the commands name.
#[inline]
pub(in crate::shard) fn members_named(commands: &Commands) -> usize {
    commands.commands.iter().map(Command::weight).sum()
}

/// How many subkeys a delete of this key removes.
#[inline]
pub(in crate::shard) fn members_stored(core: &Core, token: Token, key: &Key) -> usize {
    core.store.collection(token, key).map_or(0, |it| it.entries() as usize)
}

/// A generous estimate of what the commands add to the log in this many records.
#[inline]
pub(in crate::shard) fn log_bytes(key: &Key, commands: &Commands, records: usize) -> u64 {
    commands.size() as u64 + records as u64 * (RECORD_BYTES + key.as_bytes().len() as u64)
}

/// The room that commands need.
pub(in crate::shard) struct Room {
    /// Their [`log_bytes`].
    pub(in crate::shard) bytes: u64,
    /// Whether they must leave the disk's reserve to deletes.
    pub(in crate::shard) spares_reserve: bool,
    /// Whether they need memory for new members.
    pub(in crate::shard) adds_members: bool,
}

impl Room {
    /// Checks that the disk and the memory have this room.
    #[inline]
    pub(in crate::shard) fn check(self, core: &Core) -> Result<(), FailureReason> {
        // A delete may use the disk's reserve, which is too small for the generous estimate.
        let bytes = if self.spares_reserve { self.bytes } else { 0 };
        core.check_disk(bytes, self.spares_reserve)?;
        if self.adds_members { core.check_member_memory() } else { Ok(()) }
    }
}

/// What the deltas of commands were made from.
pub(in crate::shard) struct BatchBasis<'a> {
    pub(in crate::shard) token: Token,
    pub(in crate::shard) key: &'a Key,
    /// The clock of the key's slot before the commands ran.
    pub(in crate::shard) clock: DotSet,
    /// See [`Commands::is_read_and_write`].
    pub(in crate::shard) is_read_and_write: bool,
    /// The rivals that would make their results wrong.
    pub(in crate::shard) rival_check: RivalCheck,
}

impl BatchBasis<'_> {
    /// The batch that replicates a draft. A replica acknowledges it only when it also has all that
    /// the coordinator had, unless the draft is [plain](Draft::is_plain).
    #[inline]
    pub(in crate::shard) fn into_batch(self, core: &Core, draft: Draft) -> WriteBatch {
        if draft.deltas.is_empty() {
            return WriteBatch::barrier(self.key.clone(), self.clock);
        }
        let is_plain = self.is_read_and_write && draft.is_plain(core, self.token, self.key);
        let needs = if holds(Rule::BatchInOrder) && !is_plain { self.clock } else { DotSet::EMPTY };
        let batch = WriteBatch::new(self.key.clone(), needs, draft.deltas);
        WriteBatch { rival_check: self.rival_check, ..batch }
    }
}
