//! Incoming connections, from the port to the part that serves them.
//!
//! `accept` accepts connections and detects their protocol, `admit` authenticates callers and hands
//! them over, and `http` serves those that speak HTTP.

pub(super) mod accept;
pub(super) mod admit;
mod handshakes;
#[cfg(feature = "http")]
pub(super) mod http;
