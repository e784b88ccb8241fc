//! The core of Ringdove: data types, formats, the storage engine, and the state machines of the
//! protocols. It has no networking and no async runtime.
//!
//! Programs should use the crate `ringdove`, which re-exports these modules. They are a separate
//! crate so that they compile in parallel with the libraries for TLS and the command line, and so
//! that their tests build without those libraries.

// Some test files are also included by other crates, where this crate is called `ringdove`.
#[cfg(test)]
extern crate self as ringdove;

// Data types and their encodings.
mod checksum;
pub mod fields;
#[cfg(test)]
mod histories;
pub mod key;
pub mod pack;
#[cfg(test)]
mod rings;
pub mod rules;
pub mod shell;
pub mod timeouts;
pub mod units;

pub mod causality;
pub mod resp;
pub mod ring;
pub mod types;
pub mod wire;

pub mod storage;

// Pure logic.
mod expiry;
pub mod shard;

pub mod control;

mod aliases;
