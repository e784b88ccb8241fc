//! Once everything is healed, replicas converge, other nodes keep nothing, and all reads agree.
//!
//! Checks that all replicas of a slot have equal clocks, live values and renewals, that no other
//! node has a clock of the slot, and that no hint is left. The final reads at level `all`, through
//! every node, must show exactly what the replicas hold.
//!
//! Residual contexts are not compared. They may differ for dots that were lost with their writer.

use std::collections::BTreeSet;

use ringdove_protocol::causality::DotSet;

use super::{Dump, Evidence, Violation};
use crate::history::{History, OpId, Outcome, list};

/// Describes the first undelivered hint, stray clock or differing clock, if there is one.
pub(crate) fn difference(dumps: &[Dump]) -> Option<String> {
    for dump in dumps {
        let name = dump.node + 1;
        if dump.hints > 0 {
            return Some(format!("n{name} keeps {} hints", dump.hints));
        }
        if let Some((slot, clock)) =
            dump.clocks.iter().find(|(slot, _)| !dump.is_replica.contains(slot))
        {
            return Some(format!(
                "n{name} has clock {clock} of slot {slot}, but is not its replica"
            ));
        }
    }
    let slots: BTreeSet<_> =
        dumps.iter().flat_map(|dump| dump.is_replica.iter().copied()).collect();
    for slot in slots {
        let mut replicas = dumps.iter().filter(|dump| dump.is_replica.contains(&slot));
        let Some(first) = replicas.next() else { continue };
        for other in replicas {
            let (a, b) = (first.clocks.get(&slot), other.clocks.get(&slot));
            if a != b {
                let show = |clock: Option<&DotSet>| {
                    clock.map_or_else(|| "{}".to_owned(), ToString::to_string)
                };
                let (at, and) = (first.node + 1, other.node + 1);
                let (a, b) = (show(a), show(b));
                return Some(format!("slot {slot}: clock {a} at n{at}, {b} at n{and}"));
            }
        }
    }
    None
}

/// Finds keys that differ between replicas although their clocks are equal. This must run before
/// the final reads, whose read repair would hide the difference.
pub(crate) fn unequal(history: &History, dumps: &[Dump]) -> Vec<Violation> {
    let mut found = Vec::new();
    for (key, workload_key) in history.keys.iter().enumerate() {
        let mut replicas = dumps.iter().filter(|dump| dump.is_replica.contains(&workload_key.slot));
        let Some(first) = replicas.next() else { continue };
        for other in replicas {
            let held =
                |dump: &Dump| (dump.entries.get(&key).cloned(), dump.renewals.get(&key).cloned());
            let (a, b) = (held(first), held(other));
            if a != b {
                let (name, at, and) = (&workload_key.name, first.node + 1, other.node + 1);
                let what = format!("{name}: {a:?} at n{at}, {b:?} at n{and}");
                found.push(Violation::new("convergence", what));
            }
        }
    }
    found
}

/// Finds the differences that remain at the end of a run.
pub(super) fn check(evidence: &Evidence<'_>) -> Vec<Violation> {
    let violation = |what| Violation::new("convergence", what);
    let mut found: Vec<Violation> = difference(evidence.dumps).map(violation).into_iter().collect();
    let history = evidence.history;
    found.extend(unequal(history, evidence.dumps));
    for read in evidence.final_reads.iter().map(|id| history.op(*id)) {
        let shown: BTreeSet<OpId> = read.shown.iter().copied().collect();
        let present = &evidence.present[read.key];
        if read.outcome != Outcome::Ok {
            found.push(violation(format!("final read {} failed", history.describe(read.id))));
        } else if shown != *present {
            let (line, shown) = (history.describe(read.id), list(&read.shown));
            let present = list(present);
            found.push(violation(format!(
                "final read {line} shows {shown}, replicas hold {present}"
            )));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use ringdove_protocol::causality::{Actor, Dot};
    use ringdove_protocol::ring::Slot;

    use super::*;

    fn dump(node: usize, is_replica: bool, clock: DotSet) -> Dump {
        let slot = Slot::new(5).expect("a slot");
        Dump {
            node,
            is_replica: is_replica.then_some(slot).into_iter().collect(),
            clocks: (!clock.is_empty()).then_some((slot, clock)).into_iter().collect(),
            ..Dump::default()
        }
    }

    #[test]
    fn tells_what_is_not_equal_yet() {
        let one = DotSet::of(Dot::new(Actor::new(1, 1), 1));
        let equal = [dump(0, true, one.clone()), dump(1, true, one.clone())];
        assert_eq!(difference(&equal), None);
        assert!(difference(&[dump(0, true, one.clone()), dump(1, true, DotSet::EMPTY)]).is_some());
        assert!(difference(&[dump(0, true, one.clone()), dump(1, false, one)]).is_some());
        assert!(difference(&[Dump { hints: 1, ..dump(0, true, DotSet::EMPTY) }]).is_some());
    }
}
