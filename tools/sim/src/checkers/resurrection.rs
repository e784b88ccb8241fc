//! No value comes back after an acknowledged put or delete has replaced it.
//!
//! Checks that the final state holds nothing in the causal past of an acknowledged write. Reads
//! during faults are not checked, because a read below a quorum may be stale (`regular` checks quorum
//! reads). Neither are retried operations, whose unobserved attempts may surface after a delete as
//! concurrent values.

use super::{Evidence, Violation};
use crate::history::Outcome;

/// Finds resurrected values.
pub(super) fn check(evidence: &Evidence<'_>) -> Vec<Violation> {
    let history = evidence.history;
    let mut found = Vec::new();
    for (graph, present) in evidence.graphs.iter().zip(&evidence.present) {
        for op in graph.writes().iter().map(|op| history.op(*op)) {
            if op.outcome != Outcome::Ok || op.excused {
                continue;
            }
            for old in present.iter().filter(|old| graph.saw(op.id, **old)) {
                // With several dots, the surviving value may be an attempt that `op` had not seen.
                if history.op(*old).dots.len() <= 1 {
                    let (old, new) = (history.describe(*old), history.describe(op.id));
                    found.push(Violation::new("resurrection", format!("{old}; seen by {new}")));
                }
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use crate::checkers::lost::tests::{TestHistory, op, put};
    use crate::history::Kind;

    #[test]
    fn what_was_replaced_stays_away() {
        let mut case = TestHistory::new();
        let a = case.push(put(&[]));
        let b = case.push(put(&[a]));
        let c = case.push(op(Kind::Delete, &[b]));
        assert_eq!(case.violations(&[]), [""; 0]);
        assert_eq!(case.violations(&[b]), ["resurrection"]);
        let d = case.push(put(&[c]));
        assert_eq!(case.violations(&[d]), [""; 0]);
        assert_eq!(case.violations(&[a, d]), ["resurrection"; 3]);
    }
}
