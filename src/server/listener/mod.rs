//! Callers, from the port to the part that serves them: `accept` takes connections, `admit` lets callers in, and `http`
//! serves those that speak HTTP.
//!
//! `accept` → `admit` → `http`.

pub(super) mod accept;
pub(super) mod admit;
#[cfg(feature = "http")]
pub(super) mod http;
