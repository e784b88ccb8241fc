//! Requests that are refused before they are sent.

use bytes::Bytes;

use super::ClientError;
use crate::key::VALUE_BYTES_MAX;
use crate::wire::{Level, Message, PROTOCOL_TTLS, Put, Welcome, check_writer, ttl_of};

pub(super) fn check_put(put: &Put) -> Result<(), ClientError> {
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

/// A node of an earlier release would store a value with a lifetime, and go on showing it.
pub(super) fn check_protocol(message: &Message, node: &Welcome) -> Result<(), ClientError> {
    match message {
        Message::Put(put) if ttl_of(put).is_some() && node.protocol < PROTOCOL_TTLS => {
            let words = format!(
                "node {} has an earlier release, which cannot delete expired values; upgrade all nodes first",
                node.name
            );
            Err(ClientError::Invalid(words))
        }
        _ => Ok(()),
    }
}

pub(super) fn check_level(level: Level) -> Result<(), ClientError> {
    match level {
        Level::Count(0) => {
            Err(ClientError::Invalid("level 0 is invalid; use at least 1".to_owned()))
        }
        Level::One | Level::Quorum | Level::All | Level::Count(_) => Ok(()),
    }
}
