//! The interface between a shard and the front whose commands it runs. The shard knows the rules of
//! replication, and the front knows what a command means.

use super::BatchedCommand;
use crate::causality::Dot;
use crate::key::Key;
use crate::ring::View;
use crate::wire::{CommandResult, Commands, Write};

/// Interprets batched commands.
pub trait CommandRunner: Send {
    /// Runs a command on `replica`, and appends its reply to `reply`. Returns `false` to decline it.
    ///
    /// If the command has written, the shard holds the reply back until the write has met its level.
    fn run(
        &mut self,
        command: BatchedCommand<'_>,
        replica: &mut dyn ConfirmedReplica,
        reply: &mut Vec<u8>,
    ) -> bool;
}

/// What a read finds under a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PlainKey<'a> {
    /// Nothing.
    Missing,
    /// One value, with its dot. The bytes are those of [`Value::encode`](crate::causality::Value::encode).
    Value(Dot, &'a [u8]),
    /// A counter or a collection, which [`ConfirmedReplica::run`] can read.
    Typed,
}

/// A replica that has all writes which a read at a command's level would have found. It
/// serves only the key of that command, and only as its [`KeyAccess`](super::KeyAccess) allows.
///
/// The methods leave all unusual cases to requests. They have had no effect then, and the runner
/// declines the command.
pub trait ConfirmedReplica {
    /// The cluster as this replica knows it.
    fn view(&self) -> &View;

    /// The node's clock, in milliseconds since 1970.
    fn now_ms(&self) -> u64;

    /// Reads the key with these [`Key::as_bytes`].
    fn get(&mut self, key: &[u8]) -> Option<PlainKey<'_>>;

    /// Runs commands, and appends their results. What they write is replicated at the command's level,
    /// strictly or not. Returns whether they have written, or `None` if they have not run.
    fn run(
        &mut self,
        key: &Key,
        commands: &Commands,
        is_strict: bool,
        results: &mut Vec<CommandResult>,
    ) -> Option<bool>;

    /// Begins an overwrite at the command's level, whichever it names itself. Returns whether it has.
    fn overwrite(&mut self, write: Write) -> bool;
}
