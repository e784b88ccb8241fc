//! The header `ringdove-cluster`, by which a client stays with its cluster when an address passes to
//! a node of another.
//!
//! Invariant: a request that names a cluster has no effect in any other.

use hyper::header::HeaderName;
use hyper::{HeaderMap, StatusCode};
use ringdove_protocol::ring::ClusterId;

use super::headers;
use super::problem::Problem;

/// In a response the node's cluster, and in a request the cluster for which it is meant.
pub(crate) const CLUSTER: HeaderName = HeaderName::from_static("ringdove-cluster");

/// Takes the header out of a request, and refuses the request unless the node is in that cluster.
pub(crate) fn check(request: &mut HeaderMap, own: Option<ClusterId>) -> Result<(), Problem> {
    let Some(wanted) = headers::text(request, &CLUSTER)? else { return Ok(()) };
    request.remove(CLUSTER);
    let message = match own.map(|own| own.to_string()) {
        Some(own) if own == wanted => return Ok(()),
        Some(own) => format!("this node is in the cluster {own}, not in {wanted:?}"),
        // The request cannot wait for the ring, because that may be the ring of another cluster.
        None => "this node is in no cluster yet".to_owned(),
    };
    let problem = Problem::new(
        StatusCode::MISDIRECTED_REQUEST,
        "wrong_cluster",
        format!("{message}; nothing was done"),
        "use another node",
    );
    Err(Problem { retryable: true, ..problem })
}

/// Names the node's cluster in a response.
pub(crate) fn name(response: &mut HeaderMap, own: Option<ClusterId>) {
    let text = own.map_or("none".to_owned(), |own| own.to_string());
    response.insert(CLUSTER, text.try_into().expect("an ID is ASCII"));
}
