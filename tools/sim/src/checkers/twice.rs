//! No two increments are answered as if the other had not happened.
//!
//! Of two increments of one cell that were acknowledged at a quorum, one must have read the other,
//! whichever nodes have coordinated them. Otherwise two equal increments could return the same sum.
//! Serial operations take no part, because a routed write may race with them.

use super::Violation;
use super::commands::{Circumstances, OfKey};
use crate::calls::{Call, Calls, Deed};
use crate::counts::Counts;

/// Finds the first two increments that have missed each other.
pub(crate) fn check(
    history: &Calls,
    run: Circumstances<'_>,
    counts: &mut Counts,
) -> Result<(), Violation> {
    let is_exact = |call: &&Call| {
        matches!(call.deed, Deed::Increment { amount: 1.., .. })
            && call.has_quorum()
            && !call.options.available
            && !call.is_serial
            && !call.is_refused()
            && call.saw.is_some()
    };
    for one in history.all.iter().filter(is_exact) {
        let of_key = OfKey::new(history, one.key, run);
        let is_alike = |it: &&Call| it.key == one.key && it.deed.adds_to() == one.deed.adds_to();
        for other in history.all[one.parts.end..].iter().filter(is_exact).filter(is_alike) {
            counts.concurrent_increments += u64::from(other.invoked <= one.ended);
            let has_missed =
                |read: &Call, added| !read.shows(added) && !of_key.may_be_gone(added, read);
            if has_missed(one, other) && has_missed(other, one) {
                return Err(Violation::new(
                    "twice",
                    format!("{one} and {other} have missed each other"),
                ));
            }
        }
    }
    Ok(())
}
