//! The outcomes of a command: the exit codes that scripts rely on.
//!
//! Invariant: an exit code never changes its meaning.

use std::process::ExitCode;

/// The outcome of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    /// The command succeeded.
    Ok,
    /// An error that has no code of its own.
    Error,
    /// The command line is invalid.
    Usage,
    /// The key has no value.
    NotFound,
    /// The key has several values where one was expected.
    Conflict,
    /// Too few replicas answered for the requested level. A write may have reached some of them.
    LevelNotMet,
    /// No endpoint can be reached.
    Unreachable,
    /// The node refused the request.
    Refused,
    /// The cluster is not healthy (`status --check`).
    Degraded,
    /// A condition of the request does not hold, so nothing was changed.
    ConditionNotMet,
    /// `lease run` has stopped its command, because the lease could not be kept.
    LeaseLost,
    /// The command of `lease run` has ended with this exit code, as a shell would show it.
    Command(u8),
    /// Ctrl-C or SIGTERM ended the command early.
    Interrupted,
}

impl Exit {
    /// The process's exit code.
    pub fn number(self) -> u8 {
        match self {
            Exit::Ok => 0,
            Exit::Error => 1,
            Exit::Usage => 2,
            Exit::NotFound => 3,
            Exit::Conflict => 4,
            Exit::LevelNotMet => 5,
            Exit::Unreachable => 6,
            Exit::Refused => 7,
            Exit::Degraded => 8,
            Exit::ConditionNotMet => 9,
            Exit::LeaseLost => 10,
            Exit::Command(code) => code,
            // The number that shells use for a process ended by SIGINT.
            Exit::Interrupted => 130,
        }
    }

    /// The outcome in words, for the demo's prompt.
    pub fn words(self) -> &'static str {
        match self {
            Exit::Ok => "ok",
            Exit::Error => "error",
            Exit::Usage => "usage",
            Exit::NotFound => "not found",
            Exit::Conflict => "conflict",
            Exit::LevelNotMet => "level not met",
            Exit::Unreachable => "unreachable",
            Exit::Refused => "refused",
            Exit::Degraded => "degraded",
            Exit::ConditionNotMet => "condition not met",
            Exit::LeaseLost => "lease lost",
            Exit::Command(_) => "command",
            Exit::Interrupted => "interrupted",
        }
    }

    /// The outcome as an identifier, for JSON output.
    pub fn code(self) -> &'static str {
        match self {
            Exit::Ok => "ok",
            Exit::Error => "error",
            Exit::Usage => "usage",
            Exit::NotFound => "not_found",
            Exit::Conflict => "conflict",
            Exit::LevelNotMet => "level_not_met",
            Exit::Unreachable => "unreachable",
            Exit::Refused => "refused",
            Exit::Degraded => "degraded",
            Exit::ConditionNotMet => "condition_not_met",
            Exit::LeaseLost => "lease_lost",
            Exit::Command(_) => "command",
            Exit::Interrupted => "interrupted",
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        ExitCode::from(exit.number())
    }
}
