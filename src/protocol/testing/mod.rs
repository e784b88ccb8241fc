//! What the tests and tools of all crates share. A node uses none of it.
//!
//! It is not behind a feature of its own, because then `cargo test` could not share the build of
//! `cargo run`.

pub mod guards;
pub mod histories;
pub mod rings;
