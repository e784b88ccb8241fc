//! A read shows a value with the deadline that its renewals give it.
//!
//! Checks that the deadline is the value's own or that of one of its renewals. A quorum read must
//! not show a deadline that an acknowledged renewal had replaced, or one that is earlier than that
//! renewal and all later ones allow.
//!
//! Not here: that no value is deleted before its deadline, which `lost` and `regular` check.

use super::{Evidence, Violation};
use crate::counts::Counts;
use crate::history::{Op, Shown};
use crate::renewals::rank;

/// Finds reads that show a wrong deadline.
pub(super) fn check(evidence: &Evidence<'_>, counts: &mut Counts) -> Vec<Violation> {
    let history = evidence.history;
    let mut found = Vec::new();
    for read in &history.ops {
        for shown in &read.deadlines {
            if let Some(why) = wrong(evidence, counts, read, shown) {
                let (line, Shown { dot, deadline, .. }) = (history.describe(read.id), shown);
                found.push(Violation::new(
                    "deadline",
                    format!("{line} shows {dot} until {deadline:?}: {why}"),
                ));
            }
        }
    }
    found
}

fn wrong(
    evidence: &Evidence<'_>,
    counts: &mut Counts,
    read: &Op,
    shown: &Shown,
) -> Option<&'static str> {
    let renewals =
        evidence.renewals.of_value(evidence.history, read.key, shown.dot, evidence.disks_kept);
    // A read reports a deadline as a TTL from the value's timestamp, so never an earlier one.
    let is_shown = |deadline: Option<u64>| deadline.map(|at| at.max(shown.stamp)) == shown.deadline;
    let mut alike =
        (0..renewals.all.len()).filter(|at| is_shown(renewals.all[*at].deadline)).peekable();
    if alike.peek().is_none() && !is_shown(shown.own) {
        return Some("neither the value nor a renewal of it has that deadline");
    }
    // Only a quorum read is sure to overlap the replicas of an acknowledged renewal.
    if !read.is_quorum() || renewals.acknowledged(read.invoked).next().is_none() {
        return None;
    }
    counts.renewed_reads += 1;
    if rank(shown.deadline) < renewals.floor(read.invoked) {
        Some("an acknowledged renewal had extended it")
    } else if alike.all(|at| renewals.is_replaced(at, read.invoked)) {
        Some("an acknowledged renewal had replaced that deadline")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use crate::checkers::lost::tests::{TestHistory, op, put, read};
    use crate::history::{Kind, Op, OpId, Shown};
    use crate::renewals::Minted;

    fn renew(case: &mut TestHistory, value: OpId, deadline: u64, replicas: u8) {
        let id = case.push(Op { replicas, ..op(Kind::Renew(Some(deadline)), &[]) });
        let (dot, value) = (case.history.op(id).dots[0], case.history.op(value).dots[0]);
        // Each through another node, so that only acknowledgements order them.
        let dot = ringdove_protocol::causality::Dot::new(
            ringdove_protocol::causality::Actor::new(2, dot.counter),
            1,
        );
        let minted =
            Minted { dot, value, deadline: Some(deadline), at: Duration::ZERO, op: Some(id) };
        case.renewals.0.entry(0).or_default().push(minted);
    }

    /// Whether a quorum read may show this deadline after these renewals, each acknowledged by so
    /// many replicas.
    fn may_show(renewals: &[(u64, u8)], deadline: Option<u64>) -> bool {
        let mut case = TestHistory::new();
        let value = case.push(put(&[]));
        renewals
            .iter()
            .for_each(|(deadline, replicas)| renew(&mut case, value, *deadline, *replicas));
        let shown = Shown { dot: case.history.op(value).dots[0], stamp: 0, own: None, deadline };
        case.push(Op { deadlines: vec![shown], ..read(&[value]) });
        case.violations(&[value]).is_empty()
    }

    #[test]
    fn an_acknowledged_renewal_counts_unless_a_later_one_may() {
        assert!(may_show(&[], None) && !may_show(&[], Some(5)));
        assert!(may_show(&[(5, 1)], None) && !may_show(&[(5, 2)], None));
        assert!(may_show(&[(9, 2), (5, 2)], Some(5)) && !may_show(&[(9, 2), (5, 2)], Some(9)));
        assert!(may_show(&[(9, 1), (5, 2)], Some(9)) && !may_show(&[(5, 1), (9, 2)], Some(5)));
    }
}
