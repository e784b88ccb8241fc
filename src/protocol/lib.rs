//! The protocol of Ringdove: its messages, their bytes, and the types in them. It has no I/O.
//!
//! Programs should use the crate `ringdove-client` or `ringdove`, which re-export what they need. This
//! crate is internal, and exists so that a client builds without the database.

#![cfg_attr(not(feature = "node"), allow(dead_code, reason = "it serves the parts of a node"))]

pub mod checksum;
pub mod fields;
pub mod key;
pub mod pack;
pub mod rules;
pub mod shell;
pub mod switch;
pub mod timeouts;
pub mod units;

pub mod causality;
pub mod ring;
pub mod types;
pub mod wire;

#[cfg(any(feature = "node", test))]
pub mod testing;
