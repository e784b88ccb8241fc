//! What the commands that change the ring share: `plan`, `apply` and its relatives, and
//! `token revoke`.

mod lost_copies;
mod overruled;
pub(super) mod parse;
pub(super) mod send;
