//! Incoming connections, from the port to the part that serves them.
//!
//! `accept` accepts connections and detects their protocol, and `admit` authenticates callers and
//! hands them over to a driver or to `server::http`. `observers` serves probes and `status` when there is
//! no room for clients, and `slots` limits those and the handshakes. `vanished` finds the clients
//! whose machine has gone.

pub(super) mod accept;
mod admit;
pub(super) mod observers;
mod slots;
pub(super) mod vanished;
