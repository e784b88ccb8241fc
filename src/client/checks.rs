//! Requests that are refused before they are sent.

use bytes::Bytes;

use super::ClientError;
use crate::key::VALUE_BYTES_MAX;
use crate::wire::{Level, Put, Request, Requirement, Welcome, check_writer};

const LEVEL_ZERO: &str = "level 0 is invalid; use at least 1";

/// Refuses a request that no node would accept.
pub(super) fn check_request(request: &Request) -> Result<(), ClientError> {
    match request {
        Request::Put(put) => check_put(put),
        Request::Get(get) => check_level(get.level),
        Request::Operation(operation) => {
            operation.check().map_err(|_| ClientError::Invalid(LEVEL_ZERO.to_owned()))
        }
        Request::Question(_) => Ok(()),
    }
}

fn check_put(put: &Put) -> Result<(), ClientError> {
    check_level(put.level)?;
    check_writer(put).map_err(|why| ClientError::Invalid(why.to_string()))?;
    match put.value.as_ref().map(Bytes::len) {
        Some(len) if len > VALUE_BYTES_MAX => {
            let words = format!("the value has {len} bytes; use at most {VALUE_BYTES_MAX}");
            Err(ClientError::Invalid(words))
        }
        _ => Ok(()),
    }
}

/// Refuses a request that this node is too old for. The node would close the connection, or get the
/// request wrong.
pub(super) fn check_protocol(request: &Request, node: &Welcome) -> Result<(), ClientError> {
    match request.requirement() {
        Some(Requirement { protocol, ability, .. }) if node.protocol < protocol => {
            Err(ClientError::Invalid(format!(
                "node {} has an earlier release, which cannot {ability}; upgrade all nodes first",
                node.name
            )))
        }
        Some(_) | None => Ok(()),
    }
}

pub(super) fn check_level(level: Level) -> Result<(), ClientError> {
    match level {
        Level::Count(0) => Err(ClientError::Invalid(LEVEL_ZERO.to_owned())),
        Level::One | Level::Quorum | Level::All | Level::Count(_) => Ok(()),
    }
}
