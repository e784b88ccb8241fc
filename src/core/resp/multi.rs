//! Commands that came between `MULTI` and `EXEC`.
//!
//! `MULTI` is refused. Most clients send the whole group at once, so the commands in it must be
//! refused, too: otherwise the client reports an error although the data have changed.
//!
//! Invariant: only the client ends a group, however long it takes to arrive.

use super::reply::Reply;

/// The commands that end a group.
const ENDS: [&str; 4] = ["EXEC", "DISCARD", "RESET", "QUIT"];

/// The group that was begun, if one was.
#[derive(Debug, Default)]
pub struct MultiBlock {
    is_open: bool,
}

impl MultiBlock {
    /// Whether a command with this name would be a part of a refused group.
    pub fn contains(&self, name: &[u8]) -> bool {
        self.is_open && !ENDS.iter().any(|end| name.eq_ignore_ascii_case(end.as_bytes()))
    }

    /// The reply to a command that belongs to a refused group, or ends one.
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
            // Clients then report the first error of the group, which gives the reason.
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
