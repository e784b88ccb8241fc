//! Siblings are concurrent: no value in a response had seen another value of that response.
//!
//! Checks every response with two or more values. Their number is not checked, because blind writes
//! may create any number of siblings. Retried operations are left out, because an unobserved
//! attempt is a write of its own.

use super::{Evidence, Violation};
use crate::history::OpId;

/// Finds false siblings.
pub(super) fn check(evidence: &Evidence<'_>) -> Vec<Violation> {
    let history = evidence.history;
    let mut found = Vec::new();
    for read in history.ops.iter().filter(|op| op.shown.len() > 1) {
        let graph = &evidence.graphs[read.key];
        let once = |op: &&OpId| history.op(**op).dots.len() <= 1;
        for old in read.shown.iter().filter(once) {
            for new in read.shown.iter().filter(|new| graph.saw(**new, *old)) {
                let (old, new) = (history.describe(*old), history.describe(*new));
                let what = format!("{} shows {old} beside {new}, which had seen it", read.id);
                found.push(Violation::new("antichain", what));
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use crate::checkers::lost::tests::{TestHistory, put, read};

    #[test]
    fn siblings_have_not_seen_each_other() {
        let mut case = TestHistory::new();
        let a = case.push(put(&[]));
        let b = case.push(put(&[a]));
        let c = case.push(put(&[]));
        case.push(read(&[b, c]));
        assert_eq!(case.violations(&[b, c]), [""; 0]);
        case.push(read(&[a, b, c]));
        assert_eq!(case.violations(&[b, c]), ["antichain", "goes back"]);
    }
}
