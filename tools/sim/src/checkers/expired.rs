//! Every value with a TTL is gone in the end, unless a renewal removed the TTL.
//!
//! Checks the disks of all replicas, once every wall clock has passed every deadline. Reads during
//! the faults are checked as they are answered (`clients::requests`). A read at a node whose clock
//! is behind may still show such a value, and is not checked.

use super::{Evidence, Violation};
use crate::counts::Counts;
use crate::history::Outcome;

/// Finds expired values that are still stored.
pub(super) fn check(evidence: &Evidence<'_>, counts: &mut Counts) -> Vec<Violation> {
    let history = evidence.history;
    let expires = |op: &&crate::history::Op| op.ttl_ms.is_some() && op.outcome == Outcome::Ok;
    counts.expired += history.ops.iter().filter(expires).count() as u64;
    let present = evidence.present.iter().flatten().map(|op| history.op(*op));
    let left = present.filter(|op| op.ttl_ms.is_some() && !op.may_persist);
    left.map(|op| Violation::new("expired", format!("{} is still there", history.describe(op.id))))
        .collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use crate::checkers::lost::tests::{Story, put, read};
    use crate::history::Op;

    #[test]
    fn a_value_with_a_lifetime_goes_alone() {
        let mut story = Story::new();
        let a = story.push(put(&[]));
        let expires_from = Some(Duration::from_secs(5));
        let b = story.push(Op { ttl_ms: Some(1), expires_from, ..put(&[a]) });
        assert_eq!(story.objections(&[]), [""; 0]);
        assert_eq!(story.objections(&[b]), ["expired"]);
        story.push(read(&[]));
        assert_eq!(story.objections(&[]), [""; 0]);
        let _ = story.push(put(&[]));
        assert_eq!(story.objections(&[]), ["lost"], "another value stays");
    }
}
