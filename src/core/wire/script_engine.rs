//! The interface by which a shard runs scripts. It is here because `shard` and `resp`, which
//! implements it, do not name each other.

use bytes::Bytes;

use super::commands::{Command, CommandResult};
use super::script::{Script, ScriptBudget, ScriptFailure};
use crate::key::Key;

/// Runs a command on the script's key, and returns its complete result. After a failure the script
/// must end with that failure.
pub type RunCommand<'a> = dyn FnMut(&Command) -> Result<CommandResult, ScriptFailure> + 'a;

/// How a script has ended.
#[derive(Debug)]
pub struct ScriptReply {
    /// The encoded reply, which is an error if the script has raised one.
    pub encoded: Bytes,
    /// Whether the script's writes must be undone, because it failed where Redis would go on.
    pub discards_writes: bool,
}

/// Runs scripts for a shard.
pub trait ScriptEngine: Send + Sync {
    /// Runs a script on `key` at the time `now_ms`, and takes what it uses from `budget`.
    fn run(
        &self,
        script: &Script,
        key: &Key,
        now_ms: u64,
        budget: &mut ScriptBudget,
        run_command: &mut RunCommand<'_>,
    ) -> Result<ScriptReply, ScriptFailure>;
}
