//! A client's part of the node's client buffers.

use std::time::Duration;

use crate::server::memory::client_buffers::{Claim, Stall};

/// The capacity that an empty buffer of a client keeps. It is smaller than a lane's, because there
/// are many clients. A client needs no reservation for this much input, output or requests.
pub(super) const CLIENT_KEEP_BYTES: usize = 8 << 10;

/// A connection's part of the node's client buffers.
#[derive(Debug)]
pub(in crate::server) struct ClientRoom {
    pub(super) claim: Claim,
    pub(super) stall: Stall,
    /// Whether the rest of a request waits in the socket for room.
    pub(super) has_waiting_upload: bool,
    /// Whether the client is on the driver's list of those with requests to repeat.
    pub(super) is_repeat_scheduled: bool,
    /// Set while a native client may have requests in its socket that have waited for room.
    pub(super) backlog: Option<UploadBacklog>,
}

/// The moment at which a native client's upload first had to wait.
#[derive(Debug, Clone, Copy)]
pub(super) struct UploadBacklog {
    pub(super) since: Duration,
    /// The bytes that its connection had transferred by then.
    pub(super) transferred: u64,
}

impl ClientRoom {
    pub(super) fn new(claim: Claim) -> Self {
        ClientRoom {
            claim,
            stall: Stall::default(),
            has_waiting_upload: false,
            is_repeat_scheduled: false,
            backlog: None,
        }
    }
}
