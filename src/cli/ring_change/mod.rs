//! What the commands that change the ring share: `plan`, `apply` and its relatives, and
//! `token revoke`.

mod lost_copies;
mod overruled;
pub(super) mod parse;
pub(crate) mod progress_lines;
pub(super) mod send;
pub(crate) mod warnings;
