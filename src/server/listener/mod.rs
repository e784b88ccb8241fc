//! Incoming connections, from the port to the part that serves them.
//!
//! `accept` accepts connections and detects their protocol, and `admit` authenticates callers and
//! hands them over to a driver or to `server::http`.

pub(super) mod accept;
pub(super) mod admit;
mod handshakes;
