//! Collects the commands between `MULTI` and `EXEC`, which then run as a batch.
//!
//! Invariant: only the client ends a transaction, however long it takes to arrive, and none of its
//! commands runs if one could not be queued. Not here: how the commands run (`plan::batch`).

use super::parse::{Arguments, COMMAND_BYTES_MAX};
use super::reply::Reply;

/// The commands that run at once, also in a transaction.
const NOT_QUEUED: [&str; 6] = ["MULTI", "EXEC", "DISCARD", "WATCH", "RESET", "QUIT"];
/// The commands that would change how the reply to `EXEC` is sent, or with which rights, or that
/// would hold up the commands after them.
const NOT_ALLOWED: [&str; 7] =
    ["RD.WATCH", "AUTH", "HELLO", "SUBSCRIBE", "PSUBSCRIBE", "UNSUBSCRIBE", "PUNSUBSCRIBE"];
/// What an argument counts toward the size of a transaction, besides its bytes.
const ARGUMENT_OVERHEAD: usize = 64;
/// The memory of a command's plan. `EXEC` makes all plans at once.
const PLAN_BYTES: usize = 640;

/// The commands since `MULTI`.
#[derive(Debug, Default)]
pub struct Transaction {
    commands: Vec<Arguments>,
    bytes: usize,
    /// Why `EXEC` will run no command.
    failure: Option<&'static str>,
}

/// Whether a command has one of these names.
pub(super) fn is_among(names: &[&str], name: &[u8]) -> bool {
    names.iter().any(|other| name.eq_ignore_ascii_case(other.as_bytes()))
}

impl Transaction {
    /// Whether a command with this name becomes part of a transaction.
    pub fn queues(name: &[u8]) -> bool {
        !is_among(&NOT_QUEUED, name)
    }

    /// The memory of the queued commands once they run.
    pub fn bytes(&self) -> usize {
        self.bytes + self.commands.len() * PLAN_BYTES
    }

    /// Adds a command, unless it has failed the `check` of its name and arity. Returns its reply.
    pub fn queue(&mut self, arguments: Arguments, check: Result<(), Reply>) -> Reply {
        let bytes: usize = arguments.iter().map(|it| ARGUMENT_OVERHEAD + it.len()).sum();
        let error = match check {
            Err(error) => error,
            Ok(()) if is_among(&NOT_ALLOWED, &arguments[0]) => {
                Reply::error("Command not allowed inside a transaction")
            }
            Ok(()) if self.bytes + bytes > COMMAND_BYTES_MAX => Reply::error(format!(
                "a transaction has at most {} MiB; send its commands in several, or without MULTI",
                COMMAND_BYTES_MAX >> 20
            )),
            Ok(()) => {
                if self.failure.is_none() {
                    self.bytes += bytes;
                    self.commands.push(arguments);
                }
                return Reply::Simple("QUEUED");
            }
        };
        self.fail();
        error
    }

    /// Records that a command was refused, so that `EXEC` runs none.
    pub fn fail(&mut self) {
        self.abort("because of previous errors");
    }

    /// Records that `EXEC` runs no command, and why.
    pub fn abort(&mut self, why: &'static str) {
        *self = Transaction { failure: Some(why), ..Transaction::default() };
    }

    /// The commands for `EXEC` to run, or its reply if it runs none.
    pub fn into_commands(self) -> Result<Vec<Arguments>, Reply> {
        if let Some(why) = self.failure {
            return Err(Reply::Error(format!("EXECABORT Transaction discarded {why}.")));
        }
        Ok(self.commands)
    }
}
