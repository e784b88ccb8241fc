//! A key that was given a TTL does not stay for ever, whichever writes have raced with that.
//!
//! A history ends only when no TTL is left to run out, so whatever the final reads show has none.
//! For each acknowledged TTL, some call must then have been able to take it away. That is a call
//! which the TTL's writer need not have known of, and which
//!
//! - removes the TTL, or the key, or a member that may have been the last; or
//! - creates the key anew after a deadline, having found it empty.
//!
//! A write that finds the key without a TTL, because its replica has missed one, is neither.

use std::time::Duration;

use ringdove_protocol::types::DataType;

use super::Violation;
use super::commands::Circumstances;
use crate::calls::{Call, Calls, Deed};
use crate::counts::Counts;
use crate::history::Outcome;

/// Finds a key that has lost its TTL. No disk may have lost data, and no replica set changed.
pub(crate) fn check(
    history: &Calls,
    run: Circumstances<'_>,
    counts: &mut Counts,
) -> Result<(), Violation> {
    for (index, key) in history.keys.iter().enumerate() {
        let of_key = || history.all.iter().filter(|it| it.key == index && !it.is_refused());
        let Some(read) = of_key().find(|it| it.session.is_none() && it.saw.is_some()) else {
            continue;
        };
        let calls = Vec::from_iter(of_key().filter(|it| it.session.is_some()));
        let earliest_end = |call: &Call| match call.deed {
            Deed::Expire(at) => at.map(|at| at.saturating_sub(run.mix.skew)),
            _ => None,
        };
        let first_end = calls.iter().filter_map(|it| earliest_end(it)).min();
        let may_end_ttl = |call: &Call| match call.deed {
            Deed::Read => false,
            Deed::Delete | Deed::Remove { .. } | Deed::Expire(None) => true,
            Deed::Write { cell, .. } if key.types[cell] == DataType::String => true,
            // A TTL that has passed on the way deletes the key.
            Deed::Expire(Some(_)) => earliest_end(call) <= Some(call.ended),
            Deed::Write { .. } | Deed::Increment { .. } => {
                call.saw.as_ref().is_none_or(|it| it.is_empty())
                    && first_end.unwrap_or(Duration::MAX) <= call.ended
            }
        };
        let has_set_ttl =
            |it: &&&Call| earliest_end(it).is_some() && it.outcome == Outcome::Ok && it.wrote;
        for expire in calls.iter().filter(has_set_ttl) {
            if calls.iter().any(|it| may_end_ttl(it) && !expire.follows(it)) {
                continue;
            }
            counts.kept_ttls += 1;
            if let Some(left) = read.saw.iter().flatten().next() {
                let left = &history.all[*left];
                let what = format!("{read} shows {left} without a TTL, in spite of {expire}");
                return Err(Violation::new("lost TTL", what));
            }
        }
    }
    Ok(())
}
