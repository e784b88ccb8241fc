//! A deleted key leaves nothing: no value, no context, no entry in a delete log, and no hint.
//!
//! Checks the keys without a live value, at every node, after the cluster has cleaned up. (`idle`
//! checks the delete logs, and `convergence` checks hints and nodes that are not replicas.) A
//! residual context may stay only for dots that no replica will ever have, because their actor ID
//! went out of use before it sent them to any node. No replica can know that until the ID is
//! retired.
//!
//! No live log record may name a deleted key, so that compaction can reclaim all its bytes
//! ([`Store::live`](ringdove_core::storage::Store::live)). Compaction itself is not checked here.

use std::time::Duration;

use super::lost::may_leave;
use super::{Evidence, Violation};
use crate::counts::Counts;

/// Finds what deleted keys left behind.
pub(super) fn check(evidence: &Evidence<'_>, counts: &mut Counts) -> Vec<Violation> {
    let history = evidence.history;
    let mut found = Vec::new();
    for (key, present) in evidence.present.iter().enumerate() {
        let mut writes = evidence.graphs[key].writes().iter();
        if !present.is_empty() || !writes.any(|op| may_leave(history.op(*op), Duration::MAX)) {
            continue;
        }
        counts.deleted_keys += 1;
        for dump in evidence.dumps {
            let left = match (dump.residuals.get(&key), dump.live.get(&key)) {
                (Some(residual), _) => {
                    let mut actors = residual.by_actor().map(|(actor, _)| actor);
                    // No node will ever send these dots, so the clock cannot come to cover them.
                    if actors.all(|actor| !evidence.actors.contains(&actor)) {
                        counts.explained += 1;
                        continue;
                    }
                    format!("keeps context {residual}")
                }
                (None, Some(kept_for)) => format!("has live records of it for {kept_for}"),
                (None, None) => continue,
            };
            let (name, node) = (&history.keys[key].name, dump.node + 1);
            found.push(Violation::new("residue", format!("{name} is deleted, and n{node} {left}")));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use ringdove_protocol::causality::{Actor, Dot, DotSet};

    use crate::checkers::lost::tests::{TestHistory, op, put};
    use crate::history::Kind;

    #[test]
    fn only_actors_out_of_use_may_leave_a_context() {
        let mut case = TestHistory::new();
        let a = case.push(put(&[]));
        case.push(op(Kind::Delete, &[a]));
        assert_eq!(case.violations(&[]), [""; 0]);
        case.leave(DotSet::of(Dot::new(Actor::new(1, 7), 2)));
        assert_eq!(case.violations(&[]), [""; 0]);
        case.writes_on(Actor::new(1, 7));
        assert_eq!(case.violations(&[]), ["residue"]);
    }

    #[test]
    fn no_live_record_names_a_deleted_key() {
        let mut case = TestHistory::new();
        let a = case.push(put(&[]));
        case.log("the key's entry");
        assert_eq!(case.violations(&[a]), [""; 0]);
        case.push(op(Kind::Delete, &[a]));
        assert_eq!(case.violations(&[]), ["residue"]);
    }
}
