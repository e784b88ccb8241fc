//! Scripts, their limits, and the reasons why one is abandoned.
//!
//! Not here: the commands that a script can call (`resp`), and its language (`lua`).

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// The most bytes of a script's source. It also keeps the counters of Lua's lexer from overflowing.
pub const SCRIPT_BYTES_MAX: usize = 32 << 10;
/// The most memory of a running script.
pub const SCRIPT_MEMORY_MAX: usize = 8 << 20;

/// The most bytes of the messages that a script publishes.
pub const MESSAGES_BYTES_MAX: usize = 1 << 20;

/// An upper bound of what an argument adds to a frame, and to its memory, besides its bytes.
const ARGUMENT_OVERHEAD: usize = 32;

/// A script with its arguments.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Script {
    /// The source, in Lua 5.1.
    pub source: Bytes,
    /// How often the request's key is in `KEYS`. With 0 the script may not use the key.
    pub keys: u16,
    /// The script's `ARGV`.
    pub arguments: Vec<Bytes>,
    /// Whether commands that write are refused.
    pub is_read_only: bool,
    /// Whether the reply is encoded in RESP3, and not in RESP2.
    pub is_resp3: bool,
}

impl Script {
    /// An upper bound of the bytes of the source and the arguments in a frame.
    pub fn size(&self) -> usize {
        self.source.len()
            + self.arguments.iter().map(|it| ARGUMENT_OVERHEAD + it.len()).sum::<usize>()
    }
}

/// What the scripts of one request may still use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScriptBudget {
    /// Instructions of the interpreter, and work of about that size.
    pub steps: u64,
    /// CPU time. It limits instructions that are slow, such as those on long strings.
    pub time: Duration,
    /// The bytes of replies.
    pub reply_bytes: usize,
}

impl ScriptBudget {
    /// The budget of a request.
    pub const FULL: Self =
        ScriptBudget { steps: 1_000_000, time: Duration::from_millis(100), reply_bytes: 4 << 20 };
}

/// Why a script was abandoned. Nothing that its request has written takes effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ScriptFailure {
    /// The node cannot run scripts.
    #[error("a node that was built without the feature `lua` cannot run scripts")]
    NoEngine,
    /// The source is longer than [`SCRIPT_BYTES_MAX`].
    #[error("a script may have at most {} KiB", SCRIPT_BYTES_MAX >> 10)]
    Source,
    /// The steps of the budget are used up.
    #[error("the script took more than {} steps", ScriptBudget::FULL.steps)]
    Steps,
    /// The time of the budget is used up.
    #[error("the script took more than {} ms of CPU time", ScriptBudget::FULL.time.as_millis())]
    Time,
    /// The script needs more than [`SCRIPT_MEMORY_MAX`].
    #[error("the script needed more than {} MiB of memory", SCRIPT_MEMORY_MAX >> 20)]
    Memory,
    /// The reply is too large, or nested too deeply.
    #[error(
        "the script's reply is larger than {} MiB, or nested too deeply",
        ScriptBudget::FULL.reply_bytes >> 20
    )]
    Reply,
    /// The script's messages have more than [`MESSAGES_BYTES_MAX`].
    #[error("the script published more than {} MiB", MESSAGES_BYTES_MAX >> 20)]
    Messages,
    /// The shard could not run a command of the script, and knows the reason itself.
    #[error("a command of the script could not be run")]
    Commands,
    /// Slow scripts have used up their share of the shard's time.
    #[error("slow scripts have used up their share of this shard's time")]
    Busy,
}
