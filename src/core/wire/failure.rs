//! Requests that had no effect, and why.
//!
//! Invariant: a failure means *no effect, ever*. A write that may have happened is never a failure; it is a `PutReply`
//! with the outcome `Unknown`.

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::pack::pack_into;

/// The kind of failure, for programs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailureCode {
    /// The request is invalid: a limit is passed, a field is wrong.
    Refused,
    /// The context token is not for this key, or was changed.
    BadContext,
    /// Fewer replicas (or fallbacks, if they count) can be reached than were asked for.
    LevelNotMet,
    /// Too much is under way; try again later.
    Overloaded,
    /// The key has as many siblings as it may; resolve them first.
    TooManySiblings,
    /// The disk failed to sync; this node only reads until it is restarted.
    ReadOnly,
    /// There is no space for the log to grow, or no memory for another key; this node takes such writes again by itself once
    /// there is.
    DiskFull,
    /// Data on the disk cannot be read.
    Damaged,
    /// The node has no ring yet, or is stopping.
    NotReady,
    /// No replica that answered in time had seen all the read's floor covers.
    NotYet,
}

impl FailureCode {
    /// Whether the same request may well succeed later, or at another node.
    pub fn is_retryable(self) -> bool {
        match self {
            FailureCode::LevelNotMet
            | FailureCode::Overloaded
            | FailureCode::ReadOnly
            | FailureCode::DiskFull
            | FailureCode::NotReady
            | FailureCode::NotYet => true,
            FailureCode::Refused
            | FailureCode::BadContext
            | FailureCode::TooManySiblings
            | FailureCode::Damaged => false,
        }
    }

    /// The next step.
    pub fn next(self) -> &'static str {
        match self {
            FailureCode::Refused => "change the request as the message says",
            FailureCode::BadContext | FailureCode::TooManySiblings => {
                "read the key, and write with the context that comes with it"
            }
            FailureCode::NotYet => "try again, with a higher read level or more time",
            FailureCode::LevelNotMet => "use a lower level, or wait until more nodes are up",
            FailureCode::Overloaded | FailureCode::NotReady => {
                "try again in a moment, or at another node"
            }
            FailureCode::DiskFull => "free space on this node's disk, or write at another node",
            FailureCode::ReadOnly => "write at another node, and check this node's disk",
            FailureCode::Damaged => "read at another node, and check this node's disk",
        }
    }
}

/// The request had no effect.
#[derive(Debug, Clone, PartialEq, Eq, Error, Serialize, Deserialize)]
#[error("{message}")]
pub struct Failure {
    /// The kind, for programs.
    pub code: FailureCode,
    /// The problem, its effect, the remedy: `level all needs 3 replicas; nothing was done; use a lower level`.
    pub message: String,
}

/// How the effect begins in a message.
const EFFECTS: [&str; 2] = ["; nothing was ", "; a read changes nothing"];

/// How the message of a refusal begins that is about the client's rights. It has no code of its own, because released
/// programs know all codes.
const FORBIDDEN: &str = "forbidden: ";

/// How the message of a refusal begins that is about memory for keys. Released programs know no code of its own for it, and
/// treat it like a full disk.
const NO_NEW_KEYS: &str = "this node takes no new keys";

impl Failure {
    /// The client's token does not allow the request, for this reason.
    pub fn forbidden(why: &str) -> Self {
        Failure::new(FailureCode::Refused, format!("{FORBIDDEN}{why}"))
    }

    /// Whether it is about the client's rights.
    pub fn is_forbidden(&self) -> bool {
        self.code == FailureCode::Refused && self.message.starts_with(FORBIDDEN)
    }

    /// The node has so many keys that they fill this many bytes, which are all that they may take.
    pub fn no_key_memory(keys: u64, bytes: u64) -> Self {
        let mib = bytes as f64 / f64::from(1 << 20);
        let message = format!(
            "{NO_NEW_KEYS}, because its {keys} keys fill the {mib:.1} MiB of memory for them; nothing was written"
        );
        Failure::new(FailureCode::DiskFull, message)
    }

    /// Whether only the memory for keys is full, and not the disk.
    pub fn lacks_key_memory(&self) -> bool {
        self.code == FailureCode::DiskFull && self.message.starts_with(NO_NEW_KEYS)
    }

    /// The problem alone, for texts that name its effect and the remedy, too.
    pub fn what(&self) -> &str {
        self.parts().0
    }

    /// The next step: the remedy in the message, or else that of all failures of the kind.
    pub fn next(&self) -> &str {
        if self.is_forbidden() {
            return "use a token that allows this: `ringdove token new --help` shows how to make one";
        }
        if self.lacks_key_memory() {
            return "delete keys, raise `key-memory` in the configuration of the node, or add a node";
        }
        self.parts().1.unwrap_or_else(|| self.code.next())
    }

    /// The problem and the remedy.
    fn parts(&self) -> (&str, Option<&str>) {
        let effect = EFFECTS.iter().filter_map(|effect| self.message.find(effect)).min();
        let Some((what, rest)) = effect.and_then(|at| self.message.split_at_checked(at)) else {
            return (&self.message, None);
        };
        let remedy = rest.trim_start_matches("; ").split_once("; ");
        (what, remedy.map(|(_, remedy)| remedy))
    }

    /// Appends it as the body of a frame.
    pub fn put(&self, out: &mut Vec<u8>) {
        pack_into(self, out);
    }

    /// A failure of this kind, with this message.
    pub fn new(code: FailureCode, message: impl Into<String>) -> Self {
        Failure { code, message: message.into() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_has_the_problem_its_effect_and_the_remedy() {
        let parts = |message: &str| {
            let failure = Failure::new(FailureCode::Refused, message);
            (failure.what().to_owned(), failure.next().to_owned())
        };
        let said = |what: &str, next: &str| (what.to_owned(), next.to_owned());
        let level = "level 4 needs 4 replicas; the key has 3; nothing was done; use a lower level";
        assert_eq!(
            parts(level),
            said("level 4 needs 4 replicas; the key has 3", "use a lower level")
        );
        let read = "1 of 2 replicas answered; a read changes nothing; wait; or use a lower level";
        assert_eq!(parts(read), said("1 of 2 replicas answered", "wait; or use a lower level"));
        let general = FailureCode::Refused.next();
        assert_eq!(parts("it is odd; nothing was done"), said("it is odd", general));
        assert_eq!(parts("it is odd"), said("it is odd", general));
        let forbidden = Failure::forbidden("this needs the role write");
        assert!(forbidden.next().contains("`ringdove token new "));
    }
}
