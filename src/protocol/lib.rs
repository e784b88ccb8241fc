//! The protocol of Ringdove: its messages, their bytes, and the types in them. It has no I/O.
//!
//! Programs should use the crate `ringdove-client` or `ringdove`, which re-export what they need. This
//! crate is internal, and exists so that a client builds without the database.

#![cfg_attr(not(feature = "node"), allow(dead_code, reason = "it serves the parts of a node"))]

// Some test files are also included by other crates, and call the crate with these modules `ringdove`.
#[cfg(test)]
extern crate self as ringdove;

pub mod checksum;
pub mod fields;
pub mod key;
pub mod pack;
pub mod rules;
pub mod shell;
pub mod timeouts;

pub mod causality;
pub mod ring;
pub mod types;
pub mod wire;

mod aliases;
#[cfg(test)]
#[path = "../core/histories.rs"]
mod histories;
#[cfg(test)]
#[path = "../core/rings.rs"]
mod rings;
