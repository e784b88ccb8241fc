//! An acknowledged overwrite leaves nothing that was acknowledged before it began.
//!
//! Checks: for every write without a context and every earlier write of its key, each with a quorum of replicas: the
//! earlier one is gone in the end, whichever node coordinated the later one, and however far behind that node was. Only
//! writes that overlap in time may stay beside each other. The later one must be strict, because a fallback names no
//! values.
//! Does not check: writes that were tried more than once, because an unobserved attempt may surface; histories in which
//! disks went back in time, because a replica that forgot a write cannot name it.

use super::{Evidence, Violation};
use crate::counts::Counts;
use crate::history::{Basis, Op, Outcome};

/// Writes that were not replaced.
pub(super) fn check(evidence: &Evidence<'_>, counts: &mut Counts) -> Vec<Violation> {
    if counts.restores + counts.clones + counts.damaged_logs > 0 {
        return Vec::new();
    }
    let history = evidence.history;
    let mut found = Vec::new();
    for (graph, present) in evidence.graphs.iter().zip(&evidence.present) {
        let writes = graph.writes().iter().map(|op| history.op(*op));
        let promised = |op: &&Op| op.outcome == Outcome::Ok && op.is_quorum() && !op.excused;
        let promised: Vec<&Op> = writes.filter(promised).collect();
        for new in promised.iter().filter(|op| op.basis == Basis::Overwrite && op.strict) {
            let before = |old: &&&Op| {
                old.tries == 1 && old.returned.is_some_and(|returned| returned <= new.invoked)
            };
            for old in promised.iter().filter(before) {
                counts.overwritten += 1;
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
    use crate::checkers::lost::tests::{Story, put};
    use crate::history::{Basis, Op};

    #[test]
    fn an_overwrite_leaves_only_what_overlaps() {
        let overwrite = || Op { basis: Basis::Overwrite, ..put(&[]) };
        let mut story = Story::new();
        let a = story.push(put(&[]));
        let b = story.push(overwrite());
        // The story's graph does not know what the overwrite covered.
        story.history.op_mut(b).seen = vec![a];
        assert_eq!(story.objections(&[b]), [""; 0]);
        assert!(story.objections(&[a, b]).contains(&"overwrite"));
        story.history.op_mut(a).returned = story.history.op(b).returned;
        assert!(!story.objections(&[a, b]).contains(&"overwrite"));
        let few = story.push(Op { replicas: 1, ..overwrite() });
        story.history.op_mut(few).seen = vec![b];
        assert!(!story.objections(&[b, few]).contains(&"overwrite"));
    }
}
