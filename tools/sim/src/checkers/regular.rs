//! A read whose quorum overlaps that of a finished write shows that write, or one that had seen it.
//!
//! Checks each key as a regular register with siblings. The check covers every pair of a write that
//! `w` replicas acknowledged and a later read that `r` replicas answered, if `w + r` exceeds the
//! size of the replica set. Two local requests in one zone need only exceed the replicas of that
//! zone. While replica sets change, it covers every pair of quorums that `promises` relates.
//! Fallbacks do not count. A short answer is held to the replicas that it names, so it promises no
//! more and no less than those.
//!
//! A delete leaves nothing to show. A write is therefore excused if it was seen by a delete that
//! may have taken place before the read returned, or by a value that may have expired. A write is
//! also excused if a disk rollback destroyed its last copy.
//!
//! Reads across an undetected rollback are not checked. Such a disk may count for both quorums, and
//! while replica sets change it may accept requests that it had fenced. Not here: the order of two
//! reads (`monotonic`).

use ringdove_protocol::wire::Source;

use super::lost::may_be_missed;
use super::{Evidence, SilentRestore, Violation};
use crate::counts::Counts;
use crate::history::{Kind, Op, Outcome, list};
use crate::promises::Group;

/// Finds stale quorum reads.
pub(super) fn check(evidence: &Evidence<'_>, counts: &mut Counts) -> Vec<Violation> {
    let history = evidence.history;
    let mut found = Vec::new();
    for read in &history.ops {
        let Some(returned) = read.returned else { continue };
        if read.kind != Kind::Get || read.outcome != Outcome::Ok || read.source != Source::Owners {
            continue;
        }
        let graph = &evidence.graphs[read.key];
        let writes = || graph.writes().iter().map(|op| history.op(*op));
        // A read cannot show a delete, so each one that may have happened counts as shown.
        let deletes = writes().filter(|op| may_be_missed(op, read, returned));
        let known = graph.closure(read.shown.iter().copied().chain(deletes.map(|op| op.id)));
        let promised = |op: &&Op| op.outcome == Outcome::Ok && !op.excused;
        for write in writes().filter(promised) {
            let finished = write.returned.is_some_and(|at| at <= read.invoked);
            if !finished || !overlap(evidence, write, read) {
                continue;
            }
            // The rolled-back disk may be the only one that both quorums have in common.
            let forgot = |silent: &SilentRestore| {
                silent.until.is_none_or(|until| write.invoked <= until) && silent.at <= returned
            };
            if evidence.silent_restores.iter().any(forgot) {
                continue;
            }
            counts.regular_pairs += 1;
            counts.local_pairs += u64::from(read.zone.is_some() && read.zone == write.zone);
            count_by_groups(counts, write, read);
            if !known.contains(write.id) {
                let (read_line, write) = (history.describe(read.id), history.describe(write.id));
                let what = format!("{read_line} shows {} and not {write}", list(&read.shown));
                found.push(Violation::new("stale quorum read", what));
            }
        }
    }
    found
}

/// Whether a write and a read must have a replica in common: together they counted more replicas
/// than the replica set has, or their common zone if both are local. If replica sets change, each
/// must have reached a quorum, and the write must be promised to the read's group.
fn overlap(evidence: &Evidence<'_>, write: &Op, read: &Op) -> bool {
    let in_zone = read.zone.filter(|zone| write.zone == Some(*zone)).map(|(_, replicas)| replicas);
    match in_zone.or(evidence.replica_set) {
        Some(replica_set) => usize::from(write.replicas) + usize::from(read.replicas) > replica_set,
        None => evidence.history.must_meet(write, read),
    }
}

/// Counts a checked pair under the promise that it stands for.
fn count_by_groups(counts: &mut Counts, write: &Op, read: &Op) {
    match (write.quorum_of(), read.quorum_of()) {
        (Some(Group::Zone(one)), Some(Group::Zone(other))) if one == other => {
            counts.zone_pairs += 1;
            counts.zone_pairs_apart += u64::from(write.answered.since != read.answered.since);
            counts.zone_pairs_in_step += u64::from(read.answered.in_step);
            counts.zone_pairs_stale += u64::from(read.answered.is_stale);
        }
        (Some(_), Some(Group::Zone(_))) => counts.first_replica_pairs += 1,
        (Some(Group::Zone(_)), Some(Group::Cluster)) => counts.last_replica_pairs += 1,
        (Some(Group::Cluster), Some(Group::Cluster)) => {
            counts.cluster_pairs_apart += u64::from(write.answered.since != read.answered.since);
        }
        (None, _) | (_, None) => {}
    }
}

#[cfg(test)]
mod tests {
    use ringdove_protocol::wire::Options;

    use crate::checkers::lost::tests::{TestHistory, op, put, read};
    use crate::history::{Answered, Kind, Op};

    #[test]
    fn meeting_quorums_see_each_other() {
        let mut case = TestHistory::new();
        let a = case.push(put(&[]));
        case.push(read(&[a]));
        let b = case.push(put(&[a]));
        case.push(Op { replicas: 1, ..read(&[a]) });
        case.push(read(&[b]));
        assert_eq!(case.violations(&[b]), [""; 0]);
        case.push(read(&[a]));
        assert_eq!(case.violations(&[b]), ["stale quorum read", "goes back"]);
    }

    #[test]
    fn local_quorums_of_one_zone_see_each_other() {
        let local = |zone, replicas, op| Op { zone: Some((zone, 1)), replicas, needed: 1, ..op };
        let mut case = TestHistory::new();
        let a = case.push(local("a", 1, put(&[])));
        case.push(local("b", 1, read(&[])));
        // This answer is short.
        case.push(local("a", 0, read(&[])));
        assert_eq!(case.violations(&[a]), [""; 0]);
        case.push(local("a", 1, read(&[])));
        assert_eq!(case.violations(&[a]), ["stale quorum read"]);
    }

    #[test]
    fn while_replicas_move_local_quorums_meet_only_if_copies_are_counted_by_zone() {
        let local = |zone, op| Op {
            options: Options::NONE.with_local(true),
            answered: Answered { zone, ..Answered::default() },
            ..op
        };
        let mut case = TestHistory::new();
        case.replica_set = None;
        let a = case.push(local(Some("a"), put(&[])));
        case.push(read(&[]));
        case.push(local(Some("b"), read(&[])));
        case.push(local(None, read(&[])));
        assert_eq!(case.violations(&[a]), [""; 0]);
        case.push(local(Some("a"), read(&[])));
        assert_eq!(case.violations(&[a]), ["stale quorum read"]);
    }

    #[test]
    fn a_delete_excuses_what_it_had_seen_and_nothing_else() {
        let mut case = TestHistory::new();
        let a = case.push(put(&[]));
        case.push(op(Kind::Delete, &[a]));
        case.push(read(&[]));
        assert_eq!(case.violations(&[]), [""; 0]);
        let b = case.push(put(&[]));
        case.push(read(&[]));
        assert_eq!(case.violations(&[b]), ["stale quorum read"]);
    }
}
