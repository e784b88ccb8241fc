//! The interface by which a shard runs scripts. It is here because `shard` and `resp`, which
//! implements it, do not name each other.

use bytes::Bytes;

use super::script::{Script, ScriptBudget, ScriptFailure};
use crate::key::Key;
use crate::wire::commands::{Command, CommandResult};

/// Runs a command on a key that the script may use, and returns its complete result. After a failure the script
/// must end with that failure.
pub type RunCommand<'a> = dyn FnMut(&Key, &Command) -> Result<CommandResult, ScriptFailure> + 'a;

/// How a script has ended.
#[derive(Debug)]
pub struct ScriptReply {
    /// The encoded reply, which is an error if the script has raised one.
    pub encoded: Bytes,
    /// Whether the script's writes must be undone, because it failed where Redis would go on.
    pub discards_writes: bool,
    /// The channels and messages that the script has published.
    pub messages: Vec<(Bytes, Bytes)>,
}

/// A script, and where and when it runs.
#[derive(Debug, Clone, Copy)]
pub struct ScriptInvocation<'a> {
    /// The script.
    pub script: &'a Script,
    /// The key that the script was sent to.
    pub key: &'a Key,
    /// Its `KEYS`.
    pub keys: &'a [Bytes],
    /// The time, in milliseconds since 1970.
    pub now_ms: u64,
}

/// Runs scripts for a shard.
pub trait ScriptEngine: Send + Sync {
    /// Runs a script, and takes what it uses from `budget`.
    fn run(
        &self,
        invocation: ScriptInvocation<'_>,
        budget: &mut ScriptBudget,
        run_command: &mut RunCommand<'_>,
    ) -> Result<ScriptReply, ScriptFailure>;
}
