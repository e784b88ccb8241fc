//! Ways between the parts of a node, and the state that they share: inboxes, desks, rights and secrets.
//!
//! `asking` → `context`, `surroundings` → `inbox`, `secrets`, `http_state` → `requests`, `access`, `gathers`,
//! `credential_files`, `revocations`, `notices`, `strangers` and the desks.

pub(super) mod access;
pub(super) mod auth_failures;
pub(super) mod context;
pub(super) mod control_mailbox;
pub(super) mod credential_files;
pub(super) mod driver_context;
pub(super) mod gathers;
#[cfg(feature = "http")]
pub(super) mod http_state;
pub(super) mod inbox;
#[cfg_attr(
    not(feature = "http"),
    allow(dead_code, reason = "only the HTTP front asks from inside the node")
)]
pub(super) mod local_client;
#[cfg_attr(
    not(feature = "http"),
    allow(dead_code, reason = "only the HTTP front asks from inside the node")
)]
pub(super) mod local_dispatch;
pub(super) mod notices;
pub(super) mod revocations;
pub(super) mod secrets;
pub(super) mod validation;
