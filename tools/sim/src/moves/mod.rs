//! Replica set changes by random steps, which cover more orders than a real leader would choose.
//!
//! From time to time some partitions take their next step. A new replica is prepared, takes over,
//! is replaced before it has settled, settles, or is withdrawn. A replica set gains or loses a
//! member, or a partition is split in two. Each node learns of the ring after its own delay, some
//! much later. Once everything is healed, the changes in progress are completed.
//!
//! Invariant: a partition settles only when the new replica has reported so, and a former replica
//! is forgotten only when it has reported that it dropped its copy. Every other step may be taken
//! at any moment.
//!
//! Not here: how nodes learn of the ring (`world::rings`), and how a shard handles the steps
//! (`ringdove_core::shard`).

mod operator;
mod planning;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ringdove_protocol::ring::steps::{Report, Stage};
use ringdove_protocol::ring::{Change, Epoch, MemberNumber, Partition, Ring, Slot};

use crate::cluster::members::leaves;
use crate::mix::Mix;
use crate::nodes::Nodes;
use crate::random::SimRng;

/// The probability that a new replica takes over before it has reported its copy as complete.
const PREMATURE: f64 = 0.25;
/// The probability that a partition with a leaving replica replaces that replica next.
const SUCCEEDED: f64 = 0.7;
/// How many partitions take a step in one epoch, at most.
const STEPS_MAX: u64 = 3;

/// The steps that nodes have reported as done, and the random stream that chooses the next ones.
#[derive(Debug)]
pub(crate) struct Moves {
    pub(crate) rng: SimRng,
    /// For each step that some shard has reported, the node's shards that have not reported it yet.
    reported: BTreeMap<Report, BTreeSet<usize>>,
    /// Since when each member that the leader considers down has been so.
    pub(crate) down: BTreeMap<MemberNumber, Duration>,
    /// The inputs with which the leader last found no step to take.
    fruitless: Option<planning::Inputs>,
}

impl Moves {
    pub(crate) fn new(seed: u64) -> Self {
        Moves {
            rng: SimRng::new(seed, "moves"),
            reported: BTreeMap::new(),
            down: BTreeMap::new(),
            fruitless: None,
        }
    }

    /// Records that one of a node's `shards` has completed a step.
    pub(crate) fn note(&mut self, report: Report, shard: usize, shards: usize) {
        self.reported.entry(report).or_insert_with(|| (0..shards).collect()).remove(&shard);
    }

    /// The steps that all shards of a node are done with.
    pub(crate) fn reached(&self) -> impl Iterator<Item = &Report> {
        self.reported.iter().filter(|(_, left)| left.is_empty()).map(|(report, _)| report)
    }

    /// Forgets reports that this ring does not wait for.
    pub(crate) fn forget(&mut self, ring: &Ring) {
        self.reported.retain(|report, _| report.is_awaited(ring));
    }

    /// Whether all shards of a member have reported this stage for the partition's current step.
    fn has_reached(&self, member: MemberNumber, partition: &Partition, stage: Stage) -> bool {
        let (first, since) = (partition.first, partition.since);
        let report = Report { first, since, by: member, stage };
        self.reported.get(&report).is_some_and(BTreeSet::is_empty)
    }
}

/// A round in which some partitions may take a step.
pub(crate) struct Round<'a> {
    pub(crate) moves: &'a mut Moves,
    pub(crate) mix: &'a Mix,
    pub(crate) ring: &'a Arc<Ring>,
    pub(crate) nodes: &'a Nodes,
    /// Whether everything is healed.
    pub(crate) healed: bool,
}

impl Round<'_> {
    /// The next ring, if any partition takes a step, and the slots of which no replica is settling
    /// any more. Only partitions of `slots` take steps: those with keys.
    pub(crate) fn play(mut self, slots: &BTreeSet<Slot>) -> Option<(Ring, BTreeSet<Slot>)> {
        let epoch = Epoch(self.ring.epoch.0 + 1);
        // The ring is cloned lazily, because in most rounds no partition takes a step.
        let mut ring = Arc::clone(self.ring);
        let mut busy: Vec<usize> = slots.iter().map(|slot| ring.partition_index(*slot)).collect();
        busy.dedup();
        self.moves.rng.shuffle(&mut busy);
        let most = if self.healed { busy.len() as u64 } else { STEPS_MAX };
        busy.truncate(self.moves.rng.range(1, most.max(1)) as usize);
        let (mut moved, mut whole) = (false, BTreeSet::new());
        for index in &busy {
            if let Some(partition) = self.next_step(&ring.partitions[*index], epoch) {
                if partition.change.is_none() && ring.partitions[*index].change.is_some() {
                    let here = |slot: &&Slot| ring.partition_index(**slot) == *index;
                    whole.extend(slots.iter().filter(here).copied());
                }
                Arc::make_mut(&mut ring).partitions[*index] = partition;
                moved = true;
            }
        }
        let cuts = !self.healed && self.moves.rng.chance(0.1);
        if cuts && !ring.partitions[busy[0]].row.iter().any(|replica| leaves(&ring, *replica)) {
            moved |= cut(Arc::make_mut(&mut ring), busy[0]);
        }
        moved.then(|| (Arc::unwrap_or_clone(ring), whole))
    }

    /// A partition as it is after its next step, if it takes one.
    fn next_step(&mut self, partition: &Partition, epoch: Epoch) -> Option<Partition> {
        let mut next = Partition { since: epoch, ..partition.clone() };
        match &partition.change {
            Some(Change::Settle { incoming, .. }) => {
                if self.moves.has_reached(*incoming, partition, Stage::Settled) {
                    next.change = None;
                    return Some(next);
                }
                let replace_settling =
                    leaves(self.ring, *incoming) || !self.healed && self.moves.rng.chance(0.15);
                replace_settling.then(|| self.replace_settling(partition, next))?
            }
            Some(Change::Cover { before, .. }) => {
                let covers = |replica: &&MemberNumber| {
                    self.moves.has_reached(**replica, partition, Stage::Covered)
                };
                if partition.row.iter().filter(covers).count() > partition.row.len() / 2 {
                    next.change = None;
                    return Some(next);
                }
                // Leaving replicas may never report, so a majority needs another member.
                let stay =
                    partition.row.iter().filter(|replica| !leaves(self.ring, **replica)).count();
                let few = stay <= partition.row.len() / 2;
                let gain = few || !self.healed && self.moves.rng.chance(0.1);
                gain.then(|| self.gain_at_once(partition, before.clone(), next))?
            }
            Some(Change::Prepare { incoming, outgoing }) => {
                let copied = self.moves.has_reached(*incoming, partition, Stage::Copied);
                // A node that has not heard of any ring cannot be a replica.
                let knows = self.nodes[self.nodes.index_of(*incoming)].joined;
                if copied || !self.healed && self.moves.rng.chance(PREMATURE) && knows {
                    return Some(switch(partition, next, *incoming, *outgoing));
                }
                let abort = !self.healed && self.moves.rng.chance(0.1);
                abort.then(|| {
                    next.change = None;
                    next.former.push(*incoming);
                    next
                })
            }
            None => {
                let gone = |member: &MemberNumber| {
                    self.moves.has_reached(*member, partition, Stage::Dropped)
                };
                let left = partition.former.iter().copied().filter(|member| !gone(member));
                let left: Vec<MemberNumber> = left.collect();
                if left.len() < partition.former.len() {
                    // The replica set and its epoch stay: no request is refused because of this
                    // step.
                    return Some(Partition { former: left, ..partition.clone() });
                }
                let leaves =
                    partition.row.iter().copied().find(|replica| leaves(self.ring, *replica));
                match leaves {
                    Some(outgoing) if self.healed || self.moves.rng.chance(SUCCEEDED) => {
                        self.begin_to_succeed(partition, next, outgoing)
                    }
                    Some(_) | None if self.healed => None,
                    Some(_) | None => self.begin_move(partition, next),
                }
            }
        }
    }

    /// A member outside the replica set. With `at_once`, one that has heard of a ring that names
    /// it.
    fn outsider(&mut self, partition: &Partition, at_once: bool) -> Option<MemberNumber> {
        let members = self.ring.members.iter().map(|member| member.number);
        let others =
            members.filter(|member| !partition.is_sent(*member) && !leaves(self.ring, *member));
        let knows =
            |member: &MemberNumber| !at_once || self.nodes[self.nodes.index_of(*member)].joined;
        let others: Vec<MemberNumber> = others.filter(knows).collect();
        (!others.is_empty()).then(|| others[self.moves.rng.index(others.len())])
    }

    /// Replaces a new replica by another member before it has settled.
    fn replace_settling(
        &mut self,
        partition: &Partition,
        mut next: Partition,
    ) -> Option<Partition> {
        let (settling, before) = partition.settling()?;
        let incoming = self.outsider(partition, true)?;
        let mut before = before.to_vec();
        // The replaced replica may have acknowledged writes, so its set must be pulled from, too.
        before.push(partition.row.clone());
        next.row
            .iter_mut()
            .filter(|replica| **replica == settling)
            .for_each(|replica| *replica = incoming);
        next.former.retain(|member| *member != incoming);
        next.former.push(settling);
        next.change = Some(Change::Settle { incoming, before });
        Some(next)
    }

    /// Adds a member to a shrunken replica set that has not yet covered the lost replica's writes.
    fn gain_at_once(
        &mut self,
        partition: &Partition,
        before: Vec<MemberNumber>,
        mut next: Partition,
    ) -> Option<Partition> {
        let incoming = self.outsider(partition, true)?;
        next.row.push(incoming);
        next.former.retain(|member| *member != incoming);
        let before = vec![before, partition.row.clone()];
        next.change = Some(Change::Settle { incoming, before });
        Some(next)
    }

    fn begin_move(&mut self, partition: &Partition, mut next: Partition) -> Option<Partition> {
        let copies = usize::from(self.mix.copies);
        if partition.row.len() > copies && self.moves.rng.chance(0.5) {
            let out = next.row.remove(self.moves.rng.index(partition.row.len()));
            next.former.push(out);
            next.change = Some(Change::Cover { lost: out, before: partition.row.clone() });
            return Some(next);
        }
        let incoming = self.outsider(partition, false)?;
        let gain = partition.row.len() <= copies && self.moves.rng.chance(0.3);
        let outgoing = (!gain).then(|| partition.row[self.moves.rng.index(partition.row.len())]);
        next.former.retain(|member| *member != incoming);
        next.change = Some(Change::Prepare { incoming, outgoing });
        Some(next)
    }

    /// Begins to replace a leaving member by its successor, or by another member if the successor
    /// is already a replica of the partition.
    fn begin_to_succeed(
        &mut self,
        partition: &Partition,
        mut next: Partition,
        outgoing: MemberNumber,
    ) -> Option<Partition> {
        let successor = self.nodes[self.nodes.index_of(outgoing)].number;
        let free = !partition.is_sent(successor) && !leaves(self.ring, successor);
        let incoming = if free { successor } else { self.outsider(partition, false)? };
        next.former.retain(|member| *member != incoming);
        next.change = Some(Change::Prepare { incoming, outgoing: Some(outgoing) });
        Some(next)
    }
}

/// The new replica takes over: from now on it is in the replica set, but has not settled.
fn switch(
    partition: &Partition,
    mut next: Partition,
    incoming: MemberNumber,
    outgoing: Option<MemberNumber>,
) -> Partition {
    match outgoing {
        Some(outgoing) => {
            next.row.iter_mut().filter(|o| **o == outgoing).for_each(|o| *o = incoming);
            next.former.push(outgoing);
        }
        None => next.row.push(incoming),
    }
    next.change = Some(Change::Settle { incoming, before: vec![partition.row.clone()] });
    next
}

/// Splits a partition in two, unless it is changing. Returns whether it did.
fn cut(ring: &mut Ring, index: usize) -> bool {
    let partition = &ring.partitions[index];
    let slots: Vec<Slot> = ring.slots_of(index).collect();
    if partition.change.is_some() || !partition.former.is_empty() || slots.len() < 2 {
        return false;
    }
    let second = Partition { first: slots[slots.len() / 2], ..partition.clone() };
    ring.partitions.insert(index + 1, second);
    true
}
