//! A read with a floor shows all that the floor covers, or writes that had seen and replaced it.
//!
//! The floor is the causal context of the session's last response for the key. It gives
//! read-your-writes and monotonic reads, at any node and at level `one`. The context also orders a
//! write after what its session had read and written, which `antichain` checks.
//!
//! Checks each read with a floor against the writes shown by the response that gave the context. A
//! delete leaves nothing to show, so a write counts as shown if it was seen by a delete that may
//! have taken place before the read returned. The promise also holds across restores: a replica
//! that lost a write must answer "not yet".
//!
//! Sessions without floors are not checked. Neither is a write that was never acknowledged, or was
//! lost with its last disk, once its actor ID is retired: from then on no replica misses the write,
//! and every replica meets a floor that covers it.

use super::lost::may_be_missed;
use super::{Evidence, Violation};
use crate::counts::Counts;
use crate::history::{Basis, Kind, Op, OpId, Outcome, list};

/// Finds reads that miss a write which their session had seen.
pub(super) fn check(evidence: &Evidence<'_>, counts: &mut Counts) -> Vec<Violation> {
    let history = evidence.history;
    let mut found = Vec::new();
    for read in &history.ops {
        let Some(returned) = read.returned.filter(|_| read.outcome == Outcome::Ok) else {
            continue;
        };
        if read.kind != Kind::Get || read.basis != Basis::Context {
            continue;
        }
        let graph = &evidence.graphs[read.key];
        let writes = graph.writes().iter().map(|op| history.op(*op));
        let deletes = writes.filter(|op| may_be_missed(op, read, returned));
        let known = graph.closure(read.shown.iter().copied().chain(deletes.map(|op| op.id)));
        counts.floors_met += read.seen.len() as u64;
        let is_retired = |op: &Op| op.dots.iter().all(|dot| evidence.retired.contains(dot.actor));
        let promised = |op: &Op| op.outcome == Outcome::Ok && !op.excused;
        let gone = |op: &OpId| !promised(history.op(*op)) && is_retired(history.op(*op));
        for missing in read.seen.iter().filter(|op| !known.contains(**op) && !gone(op)) {
            let (line, shown) = (history.describe(read.id), list(&read.shown));
            let missing = history.describe(*missing);
            let what = format!("{line} shows {shown} and not {missing}");
            found.push(Violation::new("session", what));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use ringdove_protocol::causality::Actor;

    use crate::checkers::lost::tests::{TestHistory, op, put, read};
    use crate::history::{Basis, Kind, Op, OpId, Outcome};

    fn read_above(floor: &[OpId], shown: &[OpId]) -> Op {
        Op { basis: Basis::Context, seen: floor.to_vec(), replicas: 1, ..read(shown) }
    }

    #[test]
    fn a_session_does_not_go_back() {
        let mut case = TestHistory::new();
        let a = case.push(put(&[]));
        let b = case.push(put(&[a]));
        case.push(Op { replicas: 1, ..read(&[a]) });
        case.push(read_above(&[a], &[a]));
        case.push(read_above(&[a], &[b]));
        assert_eq!(case.violations(&[b]), [""; 0]);
        case.push(read_above(&[b], &[a]));
        assert_eq!(case.violations(&[b]), ["session"]);
    }

    #[test]
    fn a_write_whose_last_disk_is_gone_is_missed_until_its_actor_is_retired() {
        let mut case = TestHistory::new();
        let a = case.push(Op { excused: true, ..put(&[]) });
        case.push(read_above(&[a], &[]));
        assert_eq!(case.violations(&[]), ["session"]);
        case.list(Actor::new(1, 1));
        assert_eq!(case.violations(&[]), [""; 0]);
        let b = case.push(put(&[]));
        case.push(read_above(&[b], &[]));
        assert!(case.violations(&[]).contains(&"session"), "it was not lost with a disk");
    }

    #[test]
    fn an_unacknowledged_write_is_missed_until_its_actor_is_retired() {
        let mut case = TestHistory::new();
        let a = case.push(Op { outcome: Outcome::Unknown, ..put(&[]) });
        case.push(read_above(&[a], &[]));
        assert_eq!(case.violations(&[]), ["session"]);
        case.list(Actor::new(1, 1));
        assert_eq!(case.violations(&[]), [""; 0]);
    }

    #[test]
    fn a_delete_counts_as_shown() {
        let mut case = TestHistory::new();
        let a = case.push(put(&[]));
        let d = case.push(op(Kind::Delete, &[a]));
        case.push(read_above(&[a], &[]));
        case.push(read_above(&[a, d], &[]));
        assert_eq!(case.violations(&[]), [""; 0]);
    }
}
