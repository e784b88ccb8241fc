//! No acknowledged write is lost, unless a write that had seen it replaced it.
//!
//! Checks that every put with the outcome `ok` is present in the end, or is in the causal past of a
//! present write, of a delete that took place, or of an expired value. Writes with an unknown
//! outcome are not checked. A write that vanished cannot excuse the loss of another, because it is
//! neither present nor a delete.

use std::time::Duration;

use super::{Evidence, Violation};
use crate::counts::Counts;
use crate::history::{Kind, Op, OpId, Outcome, list};

/// Whether `op` is a delete that may have taken effect: it was acknowledged, or at least minted.
pub(super) fn took_place(op: &Op) -> bool {
    let minted = !op.dots.is_empty() || op.may_be_minted;
    op.kind == Kind::Delete && (op.outcome == Outcome::Ok || minted)
}

/// Whether `op` may have removed values without leaving one by the time `by`: it is a delete, or
/// its value may have expired.
pub(super) fn may_leave(op: &Op, by: Duration) -> bool {
    took_place(op) && op.invoked <= by || op.expires_from.is_some_and(|from| from <= by)
}

/// Like [`may_leave`], but from the point of view of `read`. A read below quorum may miss a
/// renewal, and so may hide a value earlier.
pub(super) fn may_be_missed(op: &Op, read: &Op, by: Duration) -> bool {
    may_leave(op, by) || !read.is_quorum() && op.hidden_from.is_some_and(|from| from <= by)
}

/// Finds lost writes.
pub(super) fn check(evidence: &Evidence<'_>, counts: &mut Counts) -> Vec<Violation> {
    let history = evidence.history;
    let mut found = Vec::new();
    for (graph, present) in evidence.graphs.iter().zip(&evidence.present) {
        // Deletes and expired values leave nothing behind, but still replace their causal past.
        let left = |op: &OpId| may_leave(history.op(*op), Duration::MAX);
        let left = graph.writes().iter().copied().filter(left);
        let live = graph.closure(present.iter().copied().chain(left));
        let writes = graph.writes().iter().map(|op| history.op(*op));
        let promised = |op: &&Op| op.is_put() && op.outcome == Outcome::Ok && !op.excused;
        for op in writes.filter(promised) {
            counts.replaced += u64::from(!present.contains(&op.id));
            if !live.contains(op.id) {
                let present = list(present);
                let what = format!("{}; present {present}", history.describe(op.id));
                found.push(Violation::new("lost", what));
            }
        }
    }
    found
}

#[cfg(test)]
pub(super) mod tests {
    use std::collections::BTreeSet;

    use bytes::Bytes;
    use ringdove_protocol::causality::{Actor, Dot, DotSet, RetiredActors};
    use ringdove_protocol::key::Key;
    use ringdove_protocol::ring::Token;
    use ringdove_protocol::wire::Level;

    use super::*;
    use crate::checkers::{Dump, Graph, check_all};
    use crate::history::{Basis, History, WorkloadKey};
    use crate::renewals::Observed;

    /// A history written by hand, on one key.
    pub(in crate::checkers) struct TestHistory {
        pub(in crate::checkers) history: History,
        pub(in crate::checkers) renewals: Observed,
        pub(in crate::checkers) replica_set: Option<usize>,
        dump: Dump,
        actors: BTreeSet<Actor>,
        retired: RetiredActors,
    }

    pub(in crate::checkers) fn op(kind: Kind, seen: &[OpId]) -> Op {
        Op {
            kind,
            basis: Basis::Context,
            seen: seen.to_vec(),
            outcome: Outcome::Ok,
            replicas: 2,
            needed: 2,
            strict: true,
            tries: 1,
            ..Op::read(OpId(0), 0, 0, 0, Level::Quorum, Duration::ZERO)
        }
    }

    pub(in crate::checkers) fn put(seen: &[OpId]) -> Op {
        op(Kind::Put(Bytes::new()), seen)
    }

    pub(in crate::checkers) fn read(shown: &[OpId]) -> Op {
        Op { shown: shown.to_vec(), ..op(Kind::Get, &[]) }
    }

    impl TestHistory {
        pub(in crate::checkers) fn new() -> Self {
            let key = Key::new("default", b"k").expect("a key");
            let token = Token::of(&key);
            let place = WorkloadKey { name: "k".into(), token, slot: token.slot(), key };
            let history = History { keys: vec![place], ..History::default() };
            let (dump, actors) = (Dump::default(), BTreeSet::new());
            TestHistory {
                history,
                renewals: Observed::default(),
                replica_set: Some(3),
                dump,
                actors,
                retired: RetiredActors::NONE,
            }
        }

        /// Lists this actor ID as retired in the ring.
        pub(in crate::checkers) fn list(&mut self, actor: Actor) {
            self.retired = self.retired.and([actor]).expect("listed once");
        }

        /// Leaves a residual context at the key in the final state.
        pub(in crate::checkers) fn leave(&mut self, residual: DotSet) {
            self.dump.residuals.insert(0, residual);
        }

        /// Leaves live log records of the key in the final state.
        pub(in crate::checkers) fn log(&mut self, kept_for: &'static str) {
            self.dump.live.insert(0, kept_for);
        }

        /// Marks this actor ID as in use in the final state.
        pub(in crate::checkers) fn writes_on(&mut self, actor: Actor) {
            self.actors.insert(actor);
        }

        /// Appends an operation that takes one second, and returns its ID.
        pub(in crate::checkers) fn push(&mut self, op: Op) -> OpId {
            let id = self.history.next_id();
            let invoked = Duration::from_secs(2 * u64::from(id.0));
            let returned = (op.outcome == Outcome::Ok).then_some(invoked + Duration::from_secs(1));
            let dots = vec![Dot::new(Actor::new(1, 1), u64::from(id.0) + 1)];
            self.history.ops.push(Op { id, invoked, returned, dots, ..op });
            id
        }

        /// The names of the checkers that report a violation if `present` is the final state.
        pub(in crate::checkers) fn violations(&self, present: &[OpId]) -> Vec<&'static str> {
            let evidence = Evidence {
                history: &self.history,
                dumps: std::slice::from_ref(&self.dump),
                actors: self.actors.clone(),
                retired: &self.retired,
                present: vec![present.iter().copied().collect()],
                graphs: vec![Graph::of(&self.history, 0)],
                silent_restores: &[],
                final_reads: &[],
                renewals: &self.renewals,
                disks_kept: true,
                replica_set: self.replica_set,
                records_losses: false,
            };
            check_all(&evidence, &mut Counts::default()).iter().map(|found| found.checker).collect()
        }
    }

    #[test]
    fn an_acknowledged_write_is_present_or_replaced() {
        let mut case = TestHistory::new();
        let a = case.push(put(&[]));
        let b = case.push(put(&[a]));
        let c = case.push(put(&[]));
        assert_eq!(case.violations(&[b, c]), [""; 0]);
        assert_eq!(case.violations(&[b]), ["lost"]);
        assert_eq!(case.violations(&[c]), ["lost", "lost"]);
    }

    #[test]
    fn an_unknown_write_may_vanish_but_excuses_nothing() {
        let mut case = TestHistory::new();
        let a = case.push(put(&[]));
        let b = case.push(Op { outcome: Outcome::Unknown, ..put(&[a]) });
        assert_eq!(case.violations(&[a]), [""; 0]);
        assert_eq!(case.violations(&[b]), [""; 0]);
        assert_eq!(case.violations(&[]), ["lost"]);
    }

    #[test]
    fn a_delete_replaces_what_it_had_seen() {
        let mut case = TestHistory::new();
        let a = case.push(put(&[]));
        let _ = case.push(op(Kind::Delete, &[a]));
        assert_eq!(case.violations(&[]), [""; 0]);
    }
}
