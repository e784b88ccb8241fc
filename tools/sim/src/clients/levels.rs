//! Checks what a response says about its level, and records it for the checkers of the history.
//!
//! - A full answer names as many replicas as its level needs, or a hint at level `one`. For a local request, they fit into the
//!   zone.
//! - Only an available request, or a read at level `one`, gets a short answer.
//! - An available request is never refused because too few replicas are up, as long as its node is
//!   one. An available read says "not found" only if it can know.
//!
//! Not here: whether the nodes that a response counts really had the data (`checkers::regular`).

use ringdove_protocol::ring::BucketPolicy;
use ringdove_protocol::wire::{FailureReason, GetReply, Options, PutReply, Source};

use crate::cluster::Cluster;
use crate::history::{Kind, Op, OpId};

/// Checks the numbers of an acknowledged put or delete.
pub(super) fn check_write(cluster: &mut Cluster, id: OpId, reply: &PutReply) {
    let (replicas_max, needed) = asked_of(cluster, id, reply.needed);
    let op = cluster.history.op(id);
    let takes_hints = !op.strict && (op.level.is_one() || reply.is_short());
    let fallbacks = if takes_hints { reply.fallbacks } else { 0 };
    let counted = usize::from(reply.owners) + usize::from(fallbacks);
    let may_be_short = op.options.available && reply.is_short();
    // In a zone without replicas, a short write may rest on its coordinator's hint.
    let counted_max = replicas_max.max(may_be_short.into());
    // A batched command is not told its dot.
    let lacks_dot = reply.dot.is_none() && cluster.mix.batches.is_none();
    if lacks_dot || counted < needed && !may_be_short || counted > counted_max {
        let line = cluster.history.describe(id);
        cluster.violate("level", format!("{line} is ok with {reply:?}"));
    }
    cluster.counts.short_writes += u64::from(reply.is_short());
}

/// Checks the numbers and the source of a read's answer.
pub(super) fn check_read(cluster: &mut Cluster, id: OpId, reply: &GetReply) {
    let (replicas_max, needed) = asked_of(cluster, id, reply.needed);
    let (op, answered) = (cluster.history.op(id), usize::from(reply.answered));
    let is_available = op.options.available;
    let may_be_short = (is_available || needed == 1) && reply.is_short();
    let is_wrong = answered < needed && !may_be_short
        || op.options.local && answered > replicas_max
        || reply.source != Source::Owners && !reply.is_short();
    // The delete of an expired value may leave a hint, too.
    let may_delete = |other: &Op| {
        let deletes = matches!(other.kind, Kind::Delete | Kind::Renew(Some(_)));
        other.key == op.key && (deletes || other.ttl_ms.is_some())
    };
    let can_know = match reply.source {
        Source::Owners => true,
        Source::Hints => cluster.history.ops.iter().any(may_delete),
        Source::Recovering => false,
    };
    if is_wrong {
        let line = cluster.history.describe(id);
        cluster.violate("level", format!("{line} is answered by {answered} of {needed}"));
    }
    if is_available && reply.values.is_empty() && !can_know {
        let line = cluster.history.describe(id);
        cluster.violate("not found", format!("{line} finds nothing in {:?}", reply.source));
    }
    cluster.counts.short_reads += u64::from(is_available && reply.is_short());
}

/// Checks that a request is not refused for a reason that its options rule out.
pub(super) fn check_refusal(cluster: &mut Cluster, id: OpId, reason: &FailureReason) {
    let op = cluster.history.op(id);
    let is_wrong = match reason {
        FailureReason::TooFewReplicasForRead { .. } | FailureReason::ExpiryNotConfirmed => {
            op.options.available
        }
        FailureReason::TooFewReplicasForWrite { strict, .. } => op.options.available && !strict,
        FailureReason::TooFewReplicasInZone { .. } => {
            let needed = |replicas: usize| op.level.needed(replicas).max(1);
            let has_enough = zone_of(cluster, op).is_some_and(|(_, it)| needed(it) <= it);
            op.options.available || !op.options.local || has_enough
        }
        _ => false,
    };
    if is_wrong {
        let line = cluster.history.describe(id);
        cluster.violate("refusal", format!("{line}: {reason}"));
    }
}

/// Makes the checkers hold an operation to the level and the options of a policy.
pub(super) fn expect_policy(op: &mut Op, policy: BucketPolicy) {
    op.level = if op.is_write() { policy.write_level } else { policy.read_level };
    op.strict = op.is_write() && policy.strict;
    op.options = Options::NONE.with_local(policy.local).with_available(policy.available);
}

/// The zone of a local operation's node, and how many replicas of the key it has. `None` if the
/// operation is not local, or if replica sets change.
pub(super) fn zone_of(cluster: &Cluster, op: &Op) -> Option<(&'static str, usize)> {
    let (ring, zone) = (&cluster.ring, cluster.mix.zones[op.node]);
    let replicas = ring.replica_set(cluster.history.keys[op.key].slot).iter();
    let in_zone = replicas.filter(|it| ring.member(**it).is_some_and(|member| member.zone == zone));
    (op.options.local && cluster.mix.moves.is_none()).then(|| (zone, in_zone.count()))
}

/// How many replicas an operation may count, and how many nodes it needs. While replica sets change
/// only the coordinator knows these, so an upper bound and its own figure are used.
fn asked_of(cluster: &Cluster, id: OpId, needed: u8) -> (usize, usize) {
    if cluster.mix.moves.is_some() {
        let most = match cluster.mix.sites {
            Some(_) => cluster.nodes.len(),
            None => usize::from(cluster.mix.copies) + 1,
        };
        return (most, usize::from(needed).max(1));
    }
    let op = cluster.history.op(id);
    let all = cluster.ring.replica_set(cluster.history.keys[op.key].slot).len();
    let replicas = zone_of(cluster, op).map_or(all, |(_, replicas)| replicas);
    (replicas, op.level.needed(replicas).max(1))
}
