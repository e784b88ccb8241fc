//! A write reported as failed never has an effect.
//!
//! Checks that no dot was minted for such a write, and that no read showed it. Writes with an
//! unknown outcome are not checked, because they may or may not take effect.

use super::{Evidence, Violation};
use crate::history::{Op, Outcome};

/// Finds failed writes that had an effect.
pub(super) fn check(evidence: &Evidence<'_>) -> Vec<Violation> {
    let history = evidence.history;
    let failed = |op: &Op| op.is_write() && op.outcome == Outcome::Failed;
    let minted = history.ops.iter().filter(|op| failed(op) && !op.dots.is_empty());
    let minted = minted.map(|op| format!("{} was minted", history.describe(op.id)));
    let shown = history.ops.iter().flat_map(|read| {
        let shown = read.shown.iter().filter(|op| failed(history.op(**op)));
        shown.map(|op| format!("{} was shown to {}", history.describe(*op), read.id))
    });
    minted.chain(shown).map(|what| Violation::new("effect of a failure", what)).collect()
}

#[cfg(test)]
mod tests {
    use crate::checkers::lost::tests::{TestHistory, put};
    use crate::history::{Op, Outcome};

    #[test]
    fn a_failure_leaves_no_trace() {
        let mut case = TestHistory::new();
        let a = case.push(Op { outcome: Outcome::Failed, ..put(&[]) });
        assert_eq!(case.violations(&[]), ["effect of a failure"]);
        case.history.op_mut(a).dots.clear();
        assert_eq!(case.violations(&[]), [""; 0]);
    }
}
