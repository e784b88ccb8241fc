//! Frames: their header and checksum (`frame`), their numbers (`kind`), the form of each body (`codec`,
//! `failure_body`), and what can be wrong with them (`error`).

pub(super) mod codec;
pub(super) mod error;
pub(super) mod failure_body;
pub(super) mod frame;
pub(super) mod kind;
