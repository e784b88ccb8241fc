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

    use crate::checkers::lost::tests::{TestHistory, put, read};
    use crate::history::Op;

    #[test]
    fn an_expired_value_needs_no_delete() {
        let mut case = TestHistory::new();
        let a = case.push(put(&[]));
        let expires_from = Some(Duration::from_secs(5));
        let b = case.push(Op { ttl_ms: Some(1), expires_from, ..put(&[a]) });
        assert_eq!(case.violations(&[]), [""; 0]);
        assert_eq!(case.violations(&[b]), ["expired"]);
        case.push(read(&[]));
        assert_eq!(case.violations(&[]), [""; 0]);
        let _ = case.push(put(&[]));
        assert_eq!(case.violations(&[]), ["lost"], "another value stays");
    }
}
