//! What the client and the nodes of Ringdove share for I/O: the runtime, connections, TLS, and the
//! reading of users' files.
//!
//! Programs should use the crate `ringdove-client` or `ringdove`, which re-export what they need. This
//! crate is internal.

pub mod dial;
pub mod rt;
#[cfg_attr(not(feature = "tls"), path = "security/without_tls.rs")]
pub mod security;
// Without the files of secrets, a client reads none.
#[cfg(feature = "tls")]
pub mod text;
