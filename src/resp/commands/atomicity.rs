//! Refuses transactions on several keys that Redis runs at once, and an ordinary bucket cannot.
//!
//! Its keys have different replicas, so other clients would see a part of such a write. With the node
//! setting `--non-atomic` it runs as an ordered batch instead (`plan::batch`).
//!
//! Invariant: a refused command has had no effect.

use std::borrow::Cow;

use bytes::Bytes;
use ringdove_protocol::key::is_serial_bucket;

use crate::parse::Arguments;
use crate::reply::Reply;
use crate::step::{Settings, not_atomic, number};

/// The keys that a command reads or writes.
pub struct KeyUse<'a> {
    /// The bucket that the command names instead of the connection's.
    pub bucket: Option<&'a str>,
    /// The keys that it names; `None` if it concerns all keys of the bucket.
    pub keys: Option<Vec<&'a Bytes>>,
    /// Whether it may change them.
    pub writes: bool,
}

/// Finds the keys of a command, if it uses any. The table of commands provides it.
pub type FindKeys = fn(&Arguments) -> Option<KeyUse<'_>>;

/// Refuses a transaction that writes and has several keys, one of them in an ordinary bucket.
pub(super) fn check_transaction(
    settings: &Settings,
    commands: &[Arguments],
    find_keys: FindKeys,
) -> Result<(), Reply> {
    if settings.is_non_atomic {
        return Ok(());
    }
    let mut selected = Cow::Borrowed(settings.bucket.as_str());
    let mut first = None;
    let (mut writes, mut is_ordinary, mut has_several) = (false, false, false);
    for arguments in commands {
        if arguments[0].eq_ignore_ascii_case(b"SELECT") {
            // A `SELECT` that fails leaves the bucket as it is.
            let bucket = number(&arguments[1]).ok().and_then(|it| settings.redis().bucket_of(it));
            selected = bucket.map_or(selected, Cow::Owned);
            continue;
        }
        let Some(used) = find_keys(arguments) else { continue };
        let bucket = used.bucket.unwrap_or(&selected);
        writes |= used.writes;
        is_ordinary |= !is_serial_bucket(bucket);
        has_several |= used.keys.is_none();
        for key in used.keys.into_iter().flatten() {
            let (first_bucket, first_key) = first.get_or_insert_with(|| (bucket.to_owned(), key));
            has_several |= first_bucket != bucket || *first_key != key;
        }
    }
    if writes && is_ordinary && has_several {
        return Err(not_atomic("a transaction that writes", settings));
    }
    Ok(())
}
