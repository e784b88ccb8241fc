//! PATCH of a JSON document: a read, a merge patch (RFC 7396), and a write with the context of that read.
//!
//! Invariant: a patch changes only the fields that it names, and decides no conflict in any other.

use bytes::Bytes;
use hyper::{HeaderMap, StatusCode};
use ringdove_core::document;
use ringdove_protocol::wire::{Basis, Condition, Get, GetReply, Read, Version, Write};

use super::FullResponse;
use super::headers::{IDEMPOTENCY_KEY, check_type};
use super::problem::Problem;
use super::reads::{Form, get_response};

/// The read that a patch begins with, on the terms of its write.
pub(crate) fn read(
    Write { put, options, .. }: &Write,
    headers: &HeaderMap,
) -> Result<Read, Problem> {
    let (message, hint) = if !put.key.is_document() {
        ("only a JSON document can be patched", "use PUT, or a bucket whose name begins with json:")
    } else if put.basis != Basis::Overwrite {
        ("a patch applies to the document as it is now", "leave out ringdove-context and ?blind")
    } else if headers.contains_key(IDEMPOTENCY_KEY) {
        (
            "a patch takes no idempotency-key",
            "leave it out; a second attempt sets the same fields again",
        )
    } else {
        check_type(headers, &["application/merge-patch+json", "application/json"])?;
        let (key, level, timeout_ms) = (put.key.clone(), put.level, put.timeout_ms);
        return Ok(Read::from(Get {
            key,
            floor: Bytes::new(),
            level,
            timeout_ms,
            forwarded: false,
        })
        .with_options(*options));
    };
    Err(Problem::invalid(format!("{message}; nothing was written"), hint))
}

/// Gives a write the patched document and its context. A `condition` that the read meets becomes the
/// condition that the key has not changed since. The error is the whole response.
pub(crate) fn apply(
    write: &mut Write,
    condition: &mut Option<Condition>,
    read: GetReply,
    patch: &[u8],
) -> Result<(), Box<FullResponse>> {
    let targets = read.values.iter().map(|(_, it)| Some(&it.bytes[..]));
    let patched =
        targets.chain(read.values.is_empty().then_some(None)).map(|it| document::patch(it, patch));
    let mut patched = patched.collect::<Result<Vec<_>, _>>().map_err(|why| {
        let message = format!("the patch is invalid: {why}; nothing was written");
        Box::new(Problem::new(StatusCode::BAD_REQUEST, "invalid", message, "correct it").response())
    })?;
    // A patch resolves a conflict if it sets all fields in which the sides differ.
    patched.dedup();
    let (Some(version), [_]) = (read.version(), &patched[..]) else {
        return Err(Box::new(get_response(&write.put.key, Form::Raw, read)));
    };
    write.put.value = patched.pop().map(Bytes::from);
    let is_met = match &condition {
        None => {
            write.put.basis = Basis::Context([document::PATCH_MARK, &read.context].concat().into());
            return Ok(());
        }
        Some(Condition::Present) => version != Version::ABSENT,
        Some(Condition::Version(any)) => any.contains(&version),
        Some(Condition::OtherVersion(all)) => !all.contains(&version),
        Some(_) => version == Version::ABSENT,
    };
    // An empty list of versions is never met, not even if the key changes meanwhile.
    *condition =
        Some(if is_met { Condition::Seen(read.context) } else { Condition::Version(Vec::new()) });
    Ok(())
}
