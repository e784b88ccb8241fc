//! Checks replica set changes: which nodes refuse requests, which count, and when a copy may be
//! dropped.
//!
//! It checks the data, and not from which members a new replica copied: a new replica must have
//! everything that enough replicas of each earlier set had when they began to refuse requests under
//! that set. Then it has every quorum write of those sets, and no further quorum of theirs can form.
//!
//! Invariant: the checks compare the answers and effects of a step with the disks at that moment.
//! Not here: the joining of copies, which is checked while replica sets do not change
//! (`cluster_model`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ringdove_protocol::causality::open_context;
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::steps::{Report, Stage};
use ringdove_protocol::ring::{Change, MemberNumber, Partition, Ring, Scope, Slot, Token, enough};
use ringdove_protocol::wire::{
    Frame, GetReply, Level, Outcome, Payload, PeerMessage, PutReply, Request, Response, Source,
    StoreReason,
};

use super::cluster_model::{Checked, Input, check, counts};
use super::reference::{Dot, Dots};
use super::shard_model::{change, dot, dots};
use crate::shard::{Effect, Shard};
use crate::storage::Batch;

counts!(replica_set_steps, fenced, unsettled, settled, dropped, quorum_writes, quorum_reads,);

/// A node's clocks of the slots that are checked.
type Clocks = BTreeMap<u16, Dots>;

/// One node.
#[derive(Debug, Default)]
struct Node {
    ring: Option<Arc<Ring>>,
    now: Clocks,
    appended: BTreeMap<Batch, Clocks>,
    durable: Clocks,
    /// The writes that the node accepted, by sender and request.
    taken: Vec<(u16, u64, BTreeSet<Dot>, StoreReason)>,
}

/// The reference of a cluster whose replica set changes.
pub(in crate::shard) struct TransitionModel {
    pub(in crate::shard) difference: Option<String>,
    pub(super) counts: Counts,
    slots: BTreeSet<u16>,
    nodes: BTreeMap<u16, Node>,
    /// The clocks of each node when it began to refuse requests from before this step.
    fences: BTreeMap<(u32, u16), Clocks>,
    /// Writes that a quorum of replicas has acknowledged, in order.
    acknowledged: Vec<(Key, Dot)>,
    /// Requests of clients: the key, the level, and how many writes were acknowledged before.
    asked: BTreeMap<u64, (Key, Level, usize)>,
    reports: BTreeSet<Report>,
}

impl TransitionModel {
    pub(in crate::shard) fn new(nodes: impl Iterator<Item = u16>, keys: &[Key]) -> Self {
        let slots: BTreeSet<u16> = keys.iter().map(|key| Token::of(key).slot().number()).collect();
        let empty: Clocks = slots.iter().map(|slot| (*slot, Dots::default())).collect();
        let node = || Node { now: empty.clone(), durable: empty.clone(), ..Node::default() };
        TransitionModel {
            difference: None,
            counts: Counts::default(),
            nodes: nodes.map(|number| (number, node())).collect(),
            slots,
            fences: BTreeMap::new(),
            acknowledged: Vec::new(),
            asked: BTreeMap::new(),
            reports: BTreeSet::new(),
        }
    }

    /// Whether a member reported this stage of the step that a partition is in.
    pub(super) fn has_reported(
        &self,
        partition: &Partition,
        by: MemberNumber,
        stage: Stage,
    ) -> bool {
        let (first, since) = (partition.first, partition.since);
        self.reports.contains(&Report { first, since, by, stage })
    }

    /// The power of a node failed.
    pub(in crate::shard) fn crashed(&mut self, at: u16) {
        let node = self.nodes.get_mut(&at).expect("one of the cluster's");
        node.now = node.durable.clone();
        // The lost data was never acknowledged, so no new replica needs it.
        for (_, fence) in self.fences.iter_mut().filter(|((_, of), _)| *of == at) {
            for (slot, clock) in fence {
                *clock = clock.meet(&node.durable[slot]);
            }
        }
    }

    /// A node's process begins.
    pub(in crate::shard) fn started(&mut self, at: u16) {
        let node = self.nodes.get_mut(&at).expect("one of the cluster's");
        node.appended.clear();
        node.taken.clear();
    }

    /// A node took a step.
    pub(in crate::shard) fn stepped(
        &mut self,
        at: u16,
        input: &Input,
        effects: &[Effect],
        flushed: Option<Batch>,
        shard: &Shard,
    ) {
        if self.difference.is_some() {
            return;
        }
        let clock = |slot: &u16| (*slot, dots(shard.store().clock(as_slot(*slot))));
        let now: Clocks = self.slots.iter().map(clock).collect();
        let node = self.nodes.get_mut(&at).expect("one of the cluster's");
        let before = std::mem::replace(&mut node.now, now.clone());
        if let Some(batch) = flushed {
            node.appended.insert(batch, now);
        }
        let followed = self
            .on_input(at, input, &before)
            .and_then(|()| self.check_copies(at, &before, shard))
            .and_then(|()| {
                effects.iter().try_for_each(|effect| self.check_effect(at, effect, shard))
            });
        if let Err(why) = followed {
            let words: String = format!("{input:?}").chars().take(600).collect();
            self.difference = Some(format!("n{at}: {why}\ninput: {words}"));
        }
    }

    fn on_input(&mut self, at: u16, input: &Input, before: &Clocks) -> Checked {
        let node = self.nodes.get_mut(&at).expect("one of the cluster's");
        match input {
            Input::View(_, ring) => {
                let since = |ring: &Arc<Ring>| ring.partitions[0].since.0;
                let known = node.ring.replace(Arc::clone(ring)).map_or(0, |ring| since(&ring));
                for step in known + 1..=since(ring) {
                    self.counts.replica_set_steps += 1;
                    self.fences.insert((step, at), node.now.clone());
                }
            }
            Input::Synced(upto) => {
                let later = node.appended.split_off(&Batch(upto.0 + 1));
                if let Some((_, clocks)) = std::mem::replace(&mut node.appended, later).pop_last() {
                    node.durable = clocks;
                }
            }
            Input::Client(request, Frame { message, .. }) => {
                let (key, level) = match message {
                    Request::Put(write) => (write.put.key.clone(), write.put.level),
                    Request::Get(read) => (read.get.key.clone(), read.get.level),
                    other => return Err(format!("no request of these: {}", other.kind())),
                };
                self.asked.insert(*request, (key, level, self.acknowledged.len()));
            }
            Input::Peer(from, frame) => return self.check_fence(at, *from, frame, before),
            _ => {}
        }
        Ok(())
    }

    /// Checks that a node refuses a write that names another replica set than it knows.
    fn check_fence(
        &mut self,
        at: u16,
        from: u16,
        frame: &Frame<Payload>,
        before: &Clocks,
    ) -> Checked {
        let node = self.nodes.get_mut(&at).expect("one of the cluster's");
        let since = node.ring.as_ref().map_or(0, |ring| ring.partitions[0].since.0);
        if matches!(frame.message, Payload::WriteBatch(_)) {
            node.taken.push((from, frame.request, BTreeSet::new(), StoreReason::Write));
        }
        let Payload::Peer(PeerMessage::Store(store)) = &frame.message else { return Ok(()) };
        if store.reason == StoreReason::Write && frame.epoch.0 != since {
            self.counts.fenced += 1;
            return check(node.now == *before, || {
                format!("it takes a write under replica set epoch {}, not {since}", frame.epoch.0)
            });
        }
        let brought = change(&store.delta).dots();
        node.taken.push((from, frame.request, brought, store.reason));
        Ok(())
    }

    /// Checks that a copy may count, or may be dropped.
    fn check_copies(&mut self, at: u16, before: &Clocks, shard: &Shard) -> Checked {
        let node = &self.nodes[&at];
        let Some(ring) = &node.ring else { return Ok(()) };
        let partition = &ring.partitions[0];
        let (me, settling) = (MemberNumber(at), partition.settling());
        for (slot, clock) in &node.now {
            let unsettled = shard.core.is_unsettled(as_slot(*slot), Scope::Cluster);
            if settling.is_some_and(|(incoming, _)| incoming == me) {
                if unsettled {
                    self.counts.unsettled += 1;
                } else {
                    self.counts.settled += 1;
                    self.check_settled(at, partition, *slot, clock)?;
                }
            } else {
                check(!unsettled, || "it is a settled replica, and does not count".to_owned())?;
            }
            let had = before.get(slot).cloned().unwrap_or_default();
            if clock.is_empty() && !had.is_empty() {
                self.counts.dropped += 1;
                let right = !partition.is_sent(me) && settling.is_none();
                check(right, || "it dropped a copy that is to stay".to_owned())?;
                for replica in &partition.row {
                    let theirs = &self.nodes[&replica.0].durable[slot];
                    check(had.within(theirs), || {
                        format!("it dropped {had:?}, and {replica} has {theirs:?}")
                    })?;
                }
            }
        }
        Ok(())
    }

    /// Checks that a new replica has everything that enough replicas of each set had when they
    /// began to refuse requests under it.
    fn check_settled(&self, at: u16, partition: &Partition, slot: u16, clock: &Dots) -> Checked {
        let Some((_, before)) = partition.settling() else { return Ok(()) };
        for set in before {
            let others = set.iter().filter(|replica| replica.0 != at);
            let has = |replica: &&MemberNumber| {
                let fence = self.fences.get(&(partition.since.0, replica.0));
                fence.is_some_and(|clocks| clocks[&slot].within(clock))
            };
            let wanted = enough(set.len()).min(others.clone().count());
            check(others.filter(has).count() >= wanted, || {
                format!(
                    "it counts in slot {slot}, and has too little of what {set:?} had: {clock:?}"
                )
            })?;
        }
        Ok(())
    }

    fn check_effect(&mut self, at: u16, effect: &Effect, shard: &Shard) -> Checked {
        match effect {
            Effect::Send(
                to,
                Frame {
                    message:
                        Payload::Peer(PeerMessage::Stored) | Payload::Peer(PeerMessage::StoredBeside(_)),
                    request,
                    slot,
                    ..
                },
            ) => {
                let node = self.nodes.get_mut(&at).expect("one of the cluster's");
                let known =
                    node.taken.iter().position(|(of, id, ..)| (*of, *id) == (to.0, *request));
                let (_, _, brought, reason) =
                    node.taken.remove(known.ok_or("it took no such write")?);
                let clock = &node.durable[&slot.number()];
                check(brought.iter().all(|dot| clock.has(*dot)), || {
                    "it is not on the disk".to_owned()
                })?;
                let is_replica = node
                    .ring
                    .as_ref()
                    .is_some_and(|ring| ring.replica_set(*slot).contains(&MemberNumber(at)));
                let votes = reason != StoreReason::Write
                    || is_replica && !shard.core.is_unsettled(*slot, Scope::Cluster);
                check(votes, || "it acknowledges a write, and has no vote".to_owned())
            }
            Effect::Send(
                _,
                Frame { message: Payload::Peer(PeerMessage::Fetched(fetched)), slot, .. },
            ) => {
                let right = fetched.recovering || !shard.core.is_unsettled(*slot, Scope::Cluster);
                check(right, || "it answers a read, and has no vote".to_owned())
            }
            Effect::Reply(origin, Frame { message: Response::PutReply(reply), .. }) => {
                self.check_written(origin.request, reply)
            }
            Effect::Reply(origin, Frame { message: Response::GetReply(reply), .. }) => {
                self.check_read(at, origin.request, reply)
            }
            Effect::Report(report) => {
                self.reports.insert(*report);
                self.check_report(at, report)
            }
            _ => Ok(()),
        }
    }

    /// Checks that a reported step also holds for the node's durable state.
    fn check_report(&self, at: u16, report: &Report) -> Checked {
        let node = &self.nodes[&at];
        let partition = &node.ring.as_ref().ok_or("it has no ring")?.partitions[0];
        node.durable.iter().try_for_each(|(slot, clock)| match report.stage {
            Stage::Settled => self.check_settled(at, partition, *slot, clock),
            Stage::Dropped => check(clock.is_empty(), || format!("{clock:?} is still here")),
            Stage::Copied
            | Stage::Covered
            | Stage::Delivered
            | Stage::Restored(_)
            | Stage::Prepared(_) => Ok(()),
        })
    }

    /// Checks that as many nodes have a write on their disks as its writer is told.
    fn check_written(&mut self, request: u64, reply: &PutReply) -> Checked {
        let (key, level, _) = self.asked[&request].clone();
        let Some(written) = reply.dot.map(dot) else { return Ok(()) };
        let slot = Token::of(&key).slot().number();
        let having = self.nodes.values().filter(|node| node.durable[&slot].has(written)).count();
        check(usize::from(reply.owners) <= having, || {
            format!("{} replicas have {written:?}, and it is on {having} disks", reply.owners)
        })?;
        if level == Level::Quorum && reply.outcome == Outcome::Ok && reply.owners >= reply.needed {
            self.counts.quorum_writes += 1;
            self.acknowledged.push((key, written));
        }
        Ok(())
    }

    /// Checks that a read quorum has seen every write that a quorum acknowledged before.
    fn check_read(&mut self, at: u16, request: u64, reply: &GetReply) -> Checked {
        let (key, level, before) = &self.asked[&request];
        if *level != Level::Quorum || reply.source != Source::Owners || reply.omitted > 0 {
            return Ok(());
        }
        self.counts.quorum_reads += 1;
        let ring = self.nodes[&at].ring.as_ref().ok_or("it has no ring")?;
        let context = open_context(&ring.secret, &ring.dead, key, &reply.context);
        let context = dots(&context.map_err(|error| error.to_string())?);
        let missed =
            self.acknowledged[..*before].iter().find(|(of, dot)| of == key && !context.has(*dot));
        check(missed.is_none(), || format!("a quorum read misses {missed:?}, which a quorum had"))
    }
}

fn as_slot(number: u16) -> Slot {
    Slot::new(number).expect("a slot")
}

/// The next step that a partition may take, as its leader would decide, or none before the members
/// are ready.
pub(super) fn next_step(
    model: &TransitionModel,
    partition: &Partition,
    (a, b): (u16, u16),
    dice: u32,
) -> Option<String> {
    let is_replica = |member: u16| partition.row.contains(&MemberNumber(member));
    match &partition.change {
        None => {
            let gone =
                |former: &&MemberNumber| model.has_reported(partition, **former, Stage::Dropped);
            if let Some(former) = partition.former.iter().find(gone) {
                return Some(format!("forget n{}", former.0));
            }
            (!is_replica(a) && is_replica(b)).then(|| match dice {
                0 if partition.row.len() < 4 => format!("prepare n{a}"),
                1 if partition.row.len() > 3 => format!("lose n{b}"),
                _ => format!("prepare n{a} for n{b}"),
            })
        }
        Some(Change::Prepare { .. }) => {
            Some(if dice == 0 { "finish" } else { "switch" }.to_owned())
        }
        Some(Change::Settle { incoming, before }) => {
            if model.has_reported(partition, *incoming, Stage::Settled) {
                return Some("finish".to_owned());
            }
            (dice < 2 && before.len() < 3 && !is_replica(a)).then(|| format!("give n{a}"))
        }
        Some(Change::Cover { .. }) => {
            let covered =
                |replica: &MemberNumber| model.has_reported(partition, *replica, Stage::Covered);
            partition.row.iter().all(covered).then(|| "finish".to_owned())
        }
    }
}
