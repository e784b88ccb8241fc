//! A client's part of the node's client buffers.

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
}

impl ClientRoom {
    pub(super) fn new(claim: Claim) -> Self {
        ClientRoom {
            claim,
            stall: Stall::default(),
            has_waiting_upload: false,
            is_repeat_scheduled: false,
        }
    }
}
