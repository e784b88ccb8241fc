//! An acknowledged overwrite leaves nothing that was acknowledged before it began.
//!
//! Checks every pair of a write without a context and an earlier write of the same key, if a quorum
//! of replicas acknowledged both. The earlier write must be gone in the end, whichever node
//! coordinated the later one and however stale that node was. Only writes that overlap in time may
//! remain as siblings. The
//! later write's quorum may be a local one, if the earlier write is promised to that zone (`promises`).
//!
//! Retried writes are not checked, because an unobserved attempt may surface later. Neither are
//! histories with disk rollbacks, because a replica that lost a write cannot report it, unless the
//! history records which promises each loss has ended.

use std::time::Duration;

use ringdove_protocol::ring::Epoch;

use super::{Evidence, Violation};
use crate::counts::Counts;
use crate::history::{Basis, Op, Outcome};

/// Finds writes that an overwrite should have replaced.
pub(super) fn check(evidence: &Evidence<'_>, counts: &mut Counts) -> Vec<Violation> {
    if counts.restores + counts.clones + counts.damaged_logs > 0 && !evidence.records_losses {
        return Vec::new();
    }
    let history = evidence.history;
    let mut found = Vec::new();
    for (graph, present) in evidence.graphs.iter().zip(&evidence.present) {
        let writes = graph.writes().iter().map(|op| history.op(*op));
        let promised = |op: &&Op| {
            // A write that was given up with its replicas may be lost, in whole or in part.
            let is_kept = !history.promised_to(op, Duration::MAX, Epoch(u32::MAX)).is_empty();
            op.outcome == Outcome::Ok && is_kept && !op.excused
        };
        let promised: Vec<&Op> = writes.filter(promised).collect();
        for new in promised.iter().filter(|op| op.basis == Basis::Overwrite) {
            let before = |old: &&&Op| {
                old.tries == 1 && old.returned.is_some_and(|returned| returned <= new.invoked)
            };
            for old in promised.iter().filter(before).filter(|old| history.must_meet(old, new)) {
                counts.overwritten += 1;
                counts.zone_overwrites += u64::from(new.options.local);
                if present.contains(&old.id) {
                    let (old, new) = (history.describe(old.id), history.describe(new.id));
                    found.push(Violation::new("overwrite", format!("{old}; still beside {new}")));
                }
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use crate::checkers::lost::tests::{TestHistory, put};
    use crate::history::{Basis, Op};

    #[test]
    fn an_overwrite_leaves_only_what_overlaps() {
        let overwrite = || Op { basis: Basis::Overwrite, ..put(&[]) };
        let mut case = TestHistory::new();
        let a = case.push(put(&[]));
        let b = case.push(overwrite());
        // A hand-written history must be told what the overwrite covered.
        case.history.op_mut(b).seen = vec![a];
        assert_eq!(case.violations(&[b]), [""; 0]);
        assert!(case.violations(&[a, b]).contains(&"overwrite"));
        case.history.op_mut(a).returned = case.history.op(b).returned;
        assert!(!case.violations(&[a, b]).contains(&"overwrite"));
        let few = case.push(Op { replicas: 1, ..overwrite() });
        case.history.op_mut(few).seen = vec![b];
        assert!(!case.violations(&[b, few]).contains(&"overwrite"));
    }
}
