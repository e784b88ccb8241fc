//! Old encodings, and their translation from and to the types that nodes work with.
//!
//! Invariant: a message is translated where it enters or leaves a node, so no code outside this
//! module knows an old encoding. The exception is the TTL of a stored value, whose bytes cannot
//! change: see [`legacy_ttl`](crate::causality::legacy_ttl).

mod counted;
mod failure;
mod peers;
mod renewal;
mod status;
pub(super) mod ttl;

pub use failure::{
    NATIVE_CLOSED, is_native_closed, is_other_cluster, mark_access_denied, ring_change_refusal,
    split_remedy, strip_access_denied,
};
pub(super) use peers::peer_message_for;
pub use renewal::renewal_put;
pub use status::{not_final_sentence, progress, split_health_label};
pub use ttl::{check_writer, fold_ttl, ttl_of, unfold_ttl, with_ttl, writer_of};

use super::{Action, FLAG_BY_POLICY, FLAG_NO_DEFAULT_TTL, Request};
use crate::ring::Feature;

/// The request with any old encoding in it replaced by its typed form.
#[inline]
pub fn upgrade(request: Request) -> Request {
    match request {
        Request::Put(write) => match renewal::from_put(&write.put) {
            Some(operation) => Request::Operation(operation.with_options(write.options)),
            None => Request::Put(unfold_ttl(write)),
        },
        Request::Get(_) | Request::Question(_) | Request::Cluster(_) | Request::Operation(_) => {
            request
        }
    }
}

/// The request that a node with this protocol gets instead, if it cannot read the given one.
pub(super) fn request_for(protocol: u16, request: &Request) -> Option<Request> {
    match request {
        Request::Operation(operation) => match &operation.action {
            // A node without renewals answers this put with a failure. A frame of an unknown kind
            // would make it close the lane, with all other requests in flight.
            Action::Renew(renew) => (protocol < super::PROTOCOL_OPERATIONS).then(|| {
                Request::from(renewal::to_put(operation, renew)).with_options(operation.options)
            }),
            // These are sent only after the ring has switched.
            Action::Commands(_) | Action::Watch(_) => None,
        },
        Request::Put(write) => (write.ttl.is_some() && protocol < super::PROTOCOL_TTL_FIELD)
            .then(|| Request::from(fold_ttl(write.clone())).with_options(write.options)),
        Request::Get(_) | Request::Question(_) | Request::Cluster(_) => None,
    }
}

/// The flags of a header for a node with this protocol. An older node closes the connection on the
/// flags about bucket policies, and its cluster has no policies, so they are dropped.
#[inline]
pub(super) fn flags_for(protocol: u16, flags: u8) -> u8 {
    match protocol < Feature::RequestOptions.protocol() {
        true => flags & !(FLAG_BY_POLICY | FLAG_NO_DEFAULT_TTL),
        false => flags,
    }
}
