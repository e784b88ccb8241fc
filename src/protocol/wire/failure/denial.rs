//! The reasons why a client's token does not allow a request.
//!
//! Not here: checking a token (`server`).

use serde::{Deserialize, Serialize};

use crate::wire::RequiredRole;

/// Why a client's token does not allow a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Denial {
    /// The node requires a token, and the client has presented none.
    NoToken,
    /// The token has expired since the client connected.
    TokenExpired,
    /// The token's role is too low.
    MissingRole {
        /// The role that the request needs.
        needed: RequiredRole,
        /// The role of the token.
        granted: RequiredRole,
        /// The number of the token.
        token: u32,
    },
    /// The token has the role, but for other buckets.
    BucketNotCovered {
        /// The role that the request needs.
        needed: RequiredRole,
        /// The bucket of the request. `None` if the request is about all buckets.
        bucket: Option<String>,
        /// The number of the token.
        token: u32,
        /// The buckets of the token: a name, or a prefix followed by `*`.
        granted_buckets: String,
    },
}
