//! Refuses the commands between `MULTI` and `EXEC`.
//!
//! `MULTI` is not supported. Most clients send the whole block at once, so the commands in it must
//! be refused, too. Otherwise the client would report an error although the data have changed.
//!
//! Invariant: only the client ends a block, however long the block takes to arrive.

use super::reply::Reply;

/// The commands that end a `MULTI` block.
const ENDS: [&str; 4] = ["EXEC", "DISCARD", "RESET", "QUIT"];

/// Tracks whether a connection is inside a `MULTI` block.
#[derive(Debug, Default)]
pub struct MultiBlock {
    is_open: bool,
}

impl MultiBlock {
    /// Whether a command with this name would be refused as part of the block.
    pub fn contains(&self, name: &[u8]) -> bool {
        self.is_open && !ENDS.iter().any(|end| name.eq_ignore_ascii_case(end.as_bytes()))
    }

    /// Updates the state for a command. Returns its reply if the command is part of a refused block
    /// or is `EXEC` or `DISCARD`.
    pub fn refuse(&mut self, name: &[u8]) -> Option<Reply> {
        let is = |other: &str| name.eq_ignore_ascii_case(other.as_bytes());
        if is("MULTI") {
            self.is_open = true;
            return None;
        }
        if self.contains(name) {
            return Some(Reply::error(
                "nothing was done, because MULTI before it is not supported; send DISCARD to go on",
            ));
        }
        match std::mem::take(&mut self.is_open) {
            // Clients then report the first error of the block, which gives the reason.
            true if is("EXEC") => Some(Reply::Error(
                "EXECABORT Transaction discarded because of previous errors.".to_owned(),
            )),
            true if is("DISCARD") => Some(Reply::OK),
            false if is("EXEC") => Some(Reply::error("EXEC without MULTI")),
            false if is("DISCARD") => Some(Reply::error("DISCARD without MULTI")),
            _ => None,
        }
    }
}
