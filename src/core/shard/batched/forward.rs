//! Decides which node runs a batched command, and passes the commands for other nodes on unchanged.
//!
//! A write goes only to the preferred replica of its key, and only while that is healthy. Otherwise it
//! is declined, and `shard::forward` finds it another coordinator as a request. A read, and a write at
//! the level one, may run on any replica.
//!
//! Invariant: as for requests, a write that may have reached its coordinator is never sent again. It
//! ends as unknown if no reply comes, whereas a read is declined.

use std::time::Duration;

use ringdove_protocol::ring::{MemberNumber, Slot, View};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{
    BatchTerms, BatchedCommand, BatchedMessage, BatchedReply, CommandBatchBuilder, Confirm,
    KeyAccess, ReplyBatch, ReplyBatchBuilder,
};

use super::replies::Source;
use super::{Batches, FORWARDED};
use crate::shard::core::Core;
use crate::shard::event::Origin;
use crate::shard::flow_control::latency::Timed;
use crate::shard::forward::wait_rules::{Quorum, next_probe};
use crate::shard::forward::{Preference, can_coordinate};
use crate::shard::get::confirm::fingerprint_to_send;
use crate::shard::quorum::zones::is_in_scope;
use crate::shard::replies::Head;

/// Where a command runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    Here,
    At(MemberNumber),
}

impl Place {
    /// The other node that runs the command, if any.
    pub(super) fn member(self) -> Option<MemberNumber> {
        match self {
            Place::Here => None,
            Place::At(member) => Some(member),
        }
    }
}

/// Returns where a command runs, or `None` if it must become a request. `outgoing` has the earlier
/// commands of its batch.
#[inline]
pub(super) fn place_of(
    core: &Core,
    source: Source,
    command: &BatchedCommand<'_>,
    outgoing: &Outgoing,
) -> Option<Place> {
    let slot = command.token.slot();
    let view = core.view.as_ref().filter(|_| core.is_in_shard(slot))?;
    let terms = command.terms;
    let options = terms.options();
    let writes = command.access.writes();
    if writes && must_check_first(core, command) {
        return None;
    }
    let member = match source {
        // The member means its own zone.
        Source::Member(from, _) if !is_in_scope(view, options, from) => return None,
        // It has chosen this node already. Two nodes with different rings must not pass a command back
        // and forth.
        Source::Member(..) => view.me,
        Source::Driver(_) if writes && terms.is_routed() => {
            Preference { slot, scope: options.scope(), options }.ready_replica(core)?
        }
        Source::Driver(_) if !writes && core.replicas.others(slot).is_some() => {
            return Some(Place::Here);
        }
        // A replica that does not count yet still coordinates its requests, by its own clock.
        Source::Driver(_) if view.is_replica(slot) => view.me,
        Source::Driver(_) => nearest_replica(core, view, command, outgoing)?,
    };
    if member != view.me {
        return is_in_scope(view, options, member).then_some(Place::At(member));
    }
    let others = core.replicas.others(slot)?;
    let can_write = || {
        can_coordinate(core, slot, options.scope())
            && others.needed_for(terms.write, options).is_some()
    };
    (!writes || can_write()).then_some(Place::Here)
}

/// Whether a write could rely on a node that has been away. A request first changes the node's actor ID, or
/// asks more replicas.
#[inline]
fn must_check_first(core: &Core, command: &BatchedCommand<'_>) -> bool {
    core.is_actor_unchecked
        || command.terms.read.is_one() && core.now.elapsed < core.distrusts_copy_until
}

/// The replica for a command that any replica may run, on a node that is none.
#[inline]
fn nearest_replica(
    core: &Core,
    view: &View,
    command: &BatchedCommand<'_>,
    outgoing: &Outgoing,
) -> Option<MemberNumber> {
    let writes = command.access.writes();
    let is_candidate = |it: &MemberNumber| {
        view.is_up(*it)
            && is_in_scope(view, command.terms.options(), *it)
            && !(writes && core.peers.probed_at(*it).is_some())
    };
    let replicas = view.ring.replica_set(command.token.slot()).iter().copied().filter(is_candidate);
    replicas.min_by_key(|it| {
        // Each further member costs a message, and a confirmation of its own. But at the level one the order
        // is that of requests, so that a client normally reads where it has written.
        let costs_more = !writes && !command.terms.read.is_one() && !outgoing.has_reads_for(*it);
        (core.peers.rank(*it, core.now.elapsed), costs_more)
    })
}

/// The commands of one batch that go to other nodes.
#[derive(Default)]
pub(super) struct Outgoing(Vec<Part>);

/// The commands with the same terms for one shard of a member. Reads and writes travel apart, because
/// they fail in different ways.
struct Part {
    member: MemberNumber,
    /// The number of classes between the two nodes, and a slot of this part's class.
    classes: u16,
    slot: Slot,
    writes: bool,
    terms: BatchTerms,
    commands: CommandBatchBuilder,
    /// The index of each command in the batch that it has come in.
    indexes: Vec<Option<u16>>,
}

impl Outgoing {
    #[inline]
    fn has_reads_for(&self, member: MemberNumber) -> bool {
        self.0.iter().any(|it| it.member == member && !it.writes)
    }

    #[inline]
    pub(super) fn add(
        &mut self,
        core: &Core,
        member: MemberNumber,
        index: u16,
        command: &BatchedCommand<'_>,
    ) {
        let slot = command.token.slot();
        let writes = command.access.writes();
        let terms = command.terms;
        let fits = |it: &Part| {
            (it.member, it.writes, it.terms) == (member, writes, terms)
                && it.slot.shard(it.classes) == slot.shard(it.classes)
                && !it.commands.is_full()
        };
        let at = self.0.iter().position(fits).unwrap_or_else(|| {
            let classes = core.classes_with(member);
            let commands = CommandBatchBuilder::default();
            self.0.push(Part {
                member,
                classes,
                slot,
                writes,
                terms,
                commands,
                indexes: Vec::new(),
            });
            self.0.len() - 1
        });
        let part = &mut self.0[at];
        // The coordinator would ask a replica for this first, and so saves a round trip.
        let fingerprint = (command.access == KeyAccess::Update)
            .then(|| fingerprint_to_send(core, slot))
            .flatten();
        part.commands.push_forwarded(command, fingerprint);
        part.indexes.push(Some(index));
    }
}

/// Commands that another node runs.
#[derive(Debug)]
pub(in crate::shard) struct ForwardedBatch {
    source: Source,
    member: MemberNumber,
    slot: Slot,
    writes: bool,
    terms: BatchTerms,
    /// For each command without a reply, its index in the batch that it has come in.
    indexes: Vec<Option<u16>>,
    unanswered: usize,
    deadline: Duration,
}

/// The kind under which a forwarded batch is timed, if it is.
fn timed_as(terms: BatchTerms, writes: bool) -> Option<Timed> {
    let level = if writes { terms.write } else { terms.read };
    Timed::of_forwarded(level, terms.options().with_routed(writes && terms.is_routed()), writes)
}

impl Batches {
    /// Sends the commands for other nodes.
    pub(super) fn forward(&mut self, core: &mut Core, source: Source, parts: Outgoing) {
        let now = core.now.elapsed;
        for Part { member, slot, writes, terms, commands, indexes, .. } in parts.0 {
            let id = core.ids.draw();
            let commands = commands.finish();
            let bytes = commands.as_bytes().len() as u64;
            core.send(member, Head::slot(slot, id), BatchedMessage::Commands(commands));
            let kind = timed_as(terms, writes);
            core.peers.on_request_sent(member, id, kind, now);
            let timeout = core.config.timeout_default;
            let patience = timeout / core.config.hedge_divisor;
            let wait = match kind {
                _ if writes => timeout,
                // The reads are hedged by declining them: as requests they go to another replica.
                Some(kind) if holds(Rule::HedgeForwards) => {
                    let view = core.view.as_ref().expect("admitted only with a ring");
                    let replicas = view.ring.replica_set(slot);
                    let delay =
                        core.peers.hedge_delay(replicas, kind, self.in_flight + indexes.len());
                    patience.min(delay * core.config.timeout_factor)
                }
                _ => patience,
            };
            let deadline = now + wait;
            if writes {
                // A handover of the member's keys must wait for these writes.
                core.client_routes.begin(Origin::of_batch(id), FORWARDED, member);
            }
            let unanswered = indexes.len();
            self.in_flight += unanswered;
            core.metrics.forwards += unanswered as u64;
            let batch = ForwardedBatch {
                source,
                member,
                slot,
                writes,
                terms,
                indexes,
                unanswered,
                deadline,
            };
            self.forwarded.insert(id, next_probe(now, deadline), bytes, batch);
        }
    }

    /// Passes a member's replies on to the driver whose commands they answer.
    pub(super) fn on_replies(
        &mut self,
        core: &mut Core,
        from: MemberNumber,
        id: u64,
        replies: &ReplyBatch,
    ) {
        let Some(mut batch) = self.forwarded.take(id) else { return };
        if batch.member != from {
            return self.forwarded.restore(id, batch);
        }
        let mut passed_on = ReplyBatchBuilder::default();
        for (index, reply) in replies.iter() {
            // The network may have duplicated the frame.
            if let Some(index) = batch.indexes.get_mut(usize::from(index)).and_then(Option::take) {
                core.metrics.short_writes += u64::from(matches!(reply, BatchedReply::Short(_)));
                passed_on.push(index, reply);
                batch.unanswered -= 1;
                self.in_flight -= 1;
            }
        }
        batch.source.send(core, passed_on);
        match batch.unanswered {
            0 => self.end_forwarded(core, id, batch),
            _ => self.forwarded.restore(id, batch),
        }
    }

    /// Ends the commands that a lost member will not answer.
    pub(in crate::shard) fn on_peer_lost(
        &mut self,
        core: &mut Core,
        id: u64,
        batch: ForwardedBatch,
        lost: MemberNumber,
    ) {
        match batch.member == lost {
            true => self.end_forwarded(core, id, batch),
            false => self.forwarded.restore(id, batch),
        }
    }

    /// Probes a member that has not answered yet, or gives up at the deadline.
    pub(in crate::shard) fn on_timer(&mut self, core: &mut Core, id: u64, batch: ForwardedBatch) {
        let now = core.now.elapsed;
        let was_probed = core.peers.probed_at(batch.member).is_some();
        // A read can be repeated elsewhere, so it does not wait for a member that ignores a probe.
        if now >= batch.deadline || !batch.writes && was_probed {
            core.peers.mark_overdue([batch.member].into_iter());
            core.metrics.hedges += u64::from(!batch.writes);
            return self.end_forwarded(core, id, batch);
        }
        // After a probe, no further write risks an unknown outcome there until the member sends anything.
        // They go on as requests, which cost more, so a member that is only busy must not be probed.
        core.peers.on_request_sent(batch.member, id, None, now);
        let is_probe_due = core.peers.is_probe_due(batch.member, now);
        if is_probe_due && core.peers.begin_probe(batch.member, now) {
            let head = Head::slot(batch.slot, core.ids.draw());
            core.send(batch.member, head, BatchedMessage::Confirm(Confirm::default()));
        }
        self.forwarded.rearm(id, next_probe(now, batch.deadline));
        self.forwarded.restore(id, batch);
    }

    /// Forgets a batch, and gives up those of its commands that have no reply.
    fn end_forwarded(&mut self, core: &mut Core, id: u64, batch: ForwardedBatch) {
        self.forwarded.remove(id);
        core.client_routes.end(Origin::of_batch(id), FORWARDED);
        if batch.unanswered == 0 {
            return;
        }
        self.in_flight -= batch.unanswered;
        let reply = if batch.writes {
            let quorum = Quorum {
                slot: batch.slot,
                level: batch.terms.write,
                options: batch.terms.options(),
            };
            let needed = quorum.give_up_writes(core, batch.unanswered);
            BatchedReply::Unknown { confirmed: 0, needed }
        } else {
            core.metrics.batched_declined += batch.unanswered as u64;
            BatchedReply::Declined
        };
        let mut replies = ReplyBatchBuilder::default();
        batch.indexes.into_iter().flatten().for_each(|index| replies.push(index, reply));
        batch.source.send(core, replies);
    }
}
