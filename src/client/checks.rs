//! Requests that are refused before they are sent.

use bytes::Bytes;

use super::invalid::InvalidRequest;
use ringdove_protocol::key::VALUE_BYTES_MAX;
use ringdove_protocol::wire::{Action, BadWriter, Level, Operation, Request, Write};

/// Refuses a request that no node would accept.
pub(super) fn check_request(request: &Request) -> Result<(), InvalidRequest> {
    match request {
        Request::Put(write) => check_write(write),
        Request::Get(read) => check_level(read.get.level),
        Request::Operation(operation) => check_operation(operation),
        Request::Question(_) | Request::Cluster(_) => Ok(()),
    }
}

fn check_operation(operation: &Operation) -> Result<(), InvalidRequest> {
    match &operation.action {
        Action::Renew(renew) if renew.ttl_ms == Some(0) => {
            Err(InvalidRequest::Writer(BadWriter::NoLifetime))
        }
        Action::Commands(commands) => commands.check_limits().map_err(InvalidRequest::BeyondLimit),
        Action::Renew(_) | Action::Watch(_) => Ok(()),
    }?;
    operation.check().map_err(|_| InvalidRequest::LevelZero)
}

fn check_write(write: &Write) -> Result<(), InvalidRequest> {
    check_level(write.put.level)?;
    write.check().map_err(InvalidRequest::Writer)?;
    match write.put.value.as_ref().map(Bytes::len) {
        Some(bytes) if bytes > VALUE_BYTES_MAX => Err(InvalidRequest::ValueTooLarge { bytes }),
        _ => Ok(()),
    }
}

pub(super) fn check_level(level: Level) -> Result<(), InvalidRequest> {
    match level {
        Level::Count(0) => Err(InvalidRequest::LevelZero),
        Level::One | Level::Quorum | Level::All | Level::Count(_) => Ok(()),
    }
}
