//! Authentication and authorisation: the credentials that a running node accepts, and what each
//! client may do.
//!
//! - `secrets` holds the active secrets, checks tokens, and reloads the files when they change.
//! - `credential_files` reads the secret and certificate files, and reports their problems.
//! - `revocations` keeps the list of revoked tokens, which comes from the ring.
//! - `access` compares a client's rights with the role that a request needs.
//! - `auth_failures` logs callers with a wrong secret, at a limited rate.
//!
//! Not here: the cryptography (`security`).

pub(super) mod access;
pub(super) mod auth_failures;
pub(super) mod credential_files;
pub(super) mod revocations;
pub(super) mod secrets;
