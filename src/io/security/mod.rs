//! Security on untrusted networks: one shared secret protects a cluster, and tokens define what
//! each client may do.
//!
//! ```text
//! secret ─┬─ authority ── certificates ── TLS between members, and to clients
//!         ├─ a key for datagrams ── envelope
//!         └─ a key for tokens ── what a client may do
//! ```
//!
//! Members trust each other. All cryptography is done by `aws-lc-rs` and `rustls`.
//! This module only derives keys, defines byte layouts, and rejects replayed datagrams.
//!
//! Invariant: no text that this module produces contains a secret or a token, except from the
//! functions whose purpose is to return one.

mod authority;
mod credentials;
mod envelope;
#[cfg(feature = "cli")]
mod foreign;
mod host_certificate;
mod node;
mod pem;
#[cfg(unix)]
mod permissions;
mod private_file;
mod random;
mod secret;
mod secret_file;
mod socket;
mod stream;
#[cfg(test)]
mod tests;
mod tls;
mod token;

pub use credentials::{Credentials, authority_pem};
#[doc(hidden)]
pub use envelope::{Envelope, Opened};
#[cfg(feature = "cli")]
#[doc(hidden)]
pub use foreign::{BlockingStream, connect_to_foreign_server};
#[doc(hidden)]
pub use host_certificate::HostCertificate;
#[doc(hidden)]
pub use node::NodeSecurity;
#[cfg(feature = "cli")]
#[doc(hidden)]
pub use private_file::is_exposed;
#[doc(hidden)]
pub use private_file::{FileProblem, is_readable_by_all};
pub use private_file::{PrivateFileError, read_private};
pub use secret::{ClusterSecret, SECRET_PREFIX, SecretError, SecretId};
pub use secret_file::Secrets;
#[cfg(any(feature = "cli", feature = "fuzzing"))]
#[doc(hidden)]
pub use secret_file::token_in;
#[doc(hidden)]
pub use socket::{Received, Tls, receive, send};
#[doc(hidden)]
pub use stream::{DetachedStream, ReadingHalf, Stream, WritingHalf};
#[doc(hidden)]
pub use tls::{TlsConnectError, is_wrong_secret};
pub use token::{Buckets, Grant, Role, TOKEN_PREFIX, Token, TokenError, number_text, typed_number};
