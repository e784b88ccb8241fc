//! The TTL of the value that replaces siblings.
//!
//! Invariant: a picked value keeps its deadline. A value that is made from all siblings expires
//! when the last of them would have. The command prints a note whenever a sibling had a TTL.

use std::time::Duration;

use crate::cli::args::ResolveArgs;
use crate::cli::render::LiveValue;
use crate::cli::words::{format_duration, time};

/// The deadline that the new value inherits from `sources`, in milliseconds since 1970.
pub(super) fn inherited(sources: &[LiveValue]) -> Option<u64> {
    let deadlines: Option<Vec<u64>> = sources.iter().map(|value| value.expires_at_ms).collect();
    deadlines?.into_iter().max()
}

/// Gives values the deadlines that a later read has shown for them.
pub(super) fn update(values: &mut [LiveValue], later: &[LiveValue]) {
    for value in values {
        if let Some(same) = later.iter().find(|it| it.dot == value.dot) {
            value.expires_at_ms = same.expires_at_ms;
        }
    }
}

/// The note about the inherited deadline, unless no sibling has a TTL.
pub(super) fn note(siblings: &[LiveValue], picked: bool, deadline: Option<u64>) -> Option<String> {
    siblings.iter().find(|value| value.expires_at_ms.is_some())?;
    let source = match (picked, deadline) {
        (true, _) => "like the picked value",
        (false, Some(_)) => "when the last of the replaced values would have",
        (false, None) => "because one of the replaced values had no TTL",
    };
    Some(match deadline {
        Some(at) => format!("the new value expires at {}, {source}", time(at)),
        None => format!("the new value does not expire, {source}"),
    })
}

/// The TTL flags of this command, to be repeated in a suggested command that continues it.
pub(super) fn flags(args: &ResolveArgs) -> String {
    let typed = |ttl: Duration| format_duration(ttl).replace(' ', "");
    match args.ttl {
        Some(ttl) => format!(" --ttl {}", typed(ttl)),
        None if args.no_ttl => " --no-ttl".to_owned(),
        None => String::new(),
    }
}
