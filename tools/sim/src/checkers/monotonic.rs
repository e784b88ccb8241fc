//! A quorum read never goes back behind an earlier one, whatever becomes of the writes that it saw.
//!
//! The later read shows each value of the earlier one, or a write that had seen it. And it shows no
//! acknowledged value that the earlier one has found deleted.

use ringdove_protocol::wire::Source;

use super::lost::may_be_missed;
use super::{Evidence, Violation};
use crate::counts::Counts;
use crate::history::{Kind, Op, Outcome, list};

/// Finds reads that have gone back.
pub(super) fn check(evidence: &Evidence<'_>, counts: &mut Counts) -> Vec<Violation> {
    let history = evidence.history;
    let is_exact = |op: &&Op| {
        (&op.kind, op.outcome, op.source) == (&Kind::Get, Outcome::Ok, Source::Owners)
            && op.is_quorum()
            && !op.options.is_local_or_available()
    };
    let reads = Vec::from_iter(history.ops.iter().filter(is_exact));
    let mut found = Vec::new();
    for later in reads.iter().filter(|_| evidence.disks_kept) {
        let (graph, returned) = (&evidence.graphs[later.key], later.returned.expect("it is done"));
        let writes = graph.writes().iter().map(|op| history.op(*op));
        let deletes = writes.filter(|op| may_be_missed(op, later, returned));
        let known = graph.closure(later.shown.iter().copied().chain(deletes.map(|op| op.id)));
        let is_before = |op: &Op, other: &Op| op.returned.is_some_and(|at| at <= other.invoked);
        for earlier in reads.iter().filter(|it| it.key == later.key && is_before(it, later)) {
            counts.read_pairs += 1;
            let was_deleted = |write: &Op| {
                !earlier.shown.contains(&write.id)
                    && !write.may_go_on()
                    && is_before(write, earlier)
                    && history.must_meet(write, earlier)
            };
            if earlier.shown.iter().any(|write| !known.contains(*write))
                || later.shown.iter().any(|write| was_deleted(history.op(*write)))
            {
                let [first, second] = [earlier, later]
                    .map(|it| format!("{} shows {}", history.describe(it.id), list(&it.shown)));
                found.push(Violation::new("goes back", format!("{first}, and then {second}")));
            }
        }
    }
    found
}
