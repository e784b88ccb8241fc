//! A retry writes nothing new if its first attempt had succeeded on a quorum.
//!
//! A delete with a context is exempt, because it removes the same values each time.

use super::{Evidence, Violation};
use crate::counts::Counts;
use crate::history::{Basis, Op};

/// Finds retries that were answered with a dot of their own.
pub(super) fn check(evidence: &Evidence<'_>, counts: &mut Counts) -> Vec<Violation> {
    let is_promised = |op: &&Op| {
        !op.dots_when_done.is_empty()
            && (op.is_put() || op.basis == Basis::Overwrite)
            && evidence.disks_kept
    };
    let mut found = Vec::new();
    for op in evidence.history.ops.iter().filter(is_promised) {
        counts.needless_retries += u64::from(op.reply_dot.is_some());
        if let Some(dot) = op.reply_dot.filter(|dot| !op.dots_when_done.contains(dot)) {
            let what = format!("{} is written as {dot}", evidence.history.describe(op.id));
            found.push(Violation::new("again", what));
        }
    }
    found
}
