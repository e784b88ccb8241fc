//! The process that runs a command: its allocator, its environment, its terminal, and how it ends
//! on a signal.

#[cfg(target_os = "linux")]
pub(super) mod allocator;
pub(super) mod environment;
pub(super) mod terminal;
pub(super) mod termination;
