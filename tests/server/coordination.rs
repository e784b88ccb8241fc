//! Conditions, leases and watches through the Rust client.
