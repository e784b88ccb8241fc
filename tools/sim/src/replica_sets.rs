//! Checks, while replica sets change, that the right disks have the data at each critical moment.
//!
//! - `whole`: whenever no replica is settling, a majority of the replica set has each write that a
//!   quorum acknowledged. So has a majority in each zone that the write is promised to.
//! - `early drop`: a former replica drops its copy only when all replicas have the data. If it is
//!   leaving, a majority that includes all replicas that are up suffices.
//!
//! Both checkers read the disks as of their last fsync, and so see the mistake itself. A stale read
//! or a lost value might follow much later, or never, because something else repaired the data.
//!
//! Invariant: the checks rely on the decided ring, the responses to clients and the disks, not on
//! what shards report. A member whose disk was rolled back is another member from then on, and
//! counts as having everything until it is replaced. Once a member keeps its number across a
//! rollback, nothing more is checked.

use std::collections::BTreeMap;
use std::time::Duration;

use ringdove_core::storage::{MemoryDisk, Options, Store};
use ringdove_protocol::causality::{Dot, DotSet};
use ringdove_protocol::ring::{Change, Epoch, MemberNumber, Partition, Ring, Slot};

use crate::checkers::Violation;
use crate::counts::Counts;
use crate::history::{History, OpId};
use crate::mix::Mix;
use crate::node::Node;
use crate::nodes::Nodes;
use crate::promises::Group;

/// A write that a quorum of replicas has, as its client was told.
#[derive(Debug, Clone, Copy)]
struct Quorum {
    slot: Slot,
    dot: Dot,
    op: OpId,
}

/// The state of the checkers of replica set changes.
#[derive(Debug)]
pub(crate) struct ReplicaSets {
    /// Whether replica sets change in this run.
    change: bool,
    options: Options,
    quorums: Vec<Quorum>,
    /// The epoch of the ring under which each member last dropped its copy of a slot.
    dropped: BTreeMap<(Slot, MemberNumber), Epoch>,
    /// The clocks of copies that were dropped although a replica had been lost since it confirmed
    /// them. Such a copy may have been the last one.
    pub(crate) dropped_after_loss: Vec<(Slot, DotSet)>,
    /// Whether a member that keeps its number has lost fsynced data, or an operator gave up copies.
    pub(crate) forgot: bool,
}

/// A copy at a node that is no longer a replica.
pub(crate) struct OldCopy {
    slot: Slot,
    clock: DotSet,
    /// The epoch of the node's ring, and the replicas in it.
    epoch: Epoch,
    replicas: Vec<MemberNumber>,
    /// Replicas that the node need not wait for, as long as a majority has the copy: the node is
    /// leaving, and they are down.
    excused: Vec<MemberNumber>,
    /// How many slots the shard had reset. A reset also empties a slot, but is not a drop.
    slots_reset: u64,
}

impl ReplicaSets {
    pub(crate) fn new(mix: &Mix) -> Self {
        let options = Options::with_segments(mix.disks.segment_bytes);
        ReplicaSets {
            change: mix.moves.is_some(),
            options,
            quorums: Vec::new(),
            dropped: BTreeMap::new(),
            dropped_after_loss: Vec::new(),
            forgot: false,
        }
    }

    /// Records a write whose client was told that a quorum of replicas has it.
    pub(crate) fn note_quorum(&mut self, op: OpId, slot: Slot, dot: Dot) {
        if self.change {
            self.quorums.push(Quorum { slot, dot, op });
        }
    }

    /// Checks that a majority has the slot's quorum writes, or only the `newest` one. Does nothing
    /// while a replica is settling.
    pub(crate) fn check_whole(
        &self,
        ring: &Ring,
        nodes: &Nodes,
        history: &History,
        counts: &mut Counts,
        (slot, newest): (Slot, bool),
    ) -> Option<Violation> {
        let mut quorums: Vec<&Quorum> =
            self.quorums.iter().filter(|quorum| quorum.slot == slot).collect();
        if newest {
            quorums.drain(..quorums.len().saturating_sub(1));
        }
        let Partition { row: replica_set, change, .. } = ring.partition(slot);
        let settles = matches!(change, Some(Change::Settle { .. } | Change::Cover { .. }));
        // A replica that is settling or covering may still lack writes.
        if settles || quorums.is_empty() {
            return None;
        }
        let clocks = self.durable_clocks(nodes, slot, replica_set)?;
        for quorum in quorums {
            let lacks = |clock: &Option<DotSet>| {
                clock.as_ref().is_some_and(|clock| !clock.contains(quorum.dot))
            };
            for group in history.promised_to(history.op(quorum.op), Duration::MAX, ring.epoch) {
                let members = group.part_of(ring, replica_set);
                let replicas = replica_set.iter().zip(&clocks);
                let with = replicas.filter(|(it, clock)| members.contains(it) && !lacks(clock));
                let with = with.count();
                counts.whole += 1;
                counts.zone_whole += u64::from(group != Group::Cluster && !members.is_empty());
                if !members.is_empty() && with < members.len() / 2 + 1 {
                    let write = history.describe(quorum.op);
                    let what =
                        format!("{with} of the replicas {members:?} of slot {slot} have {write}");
                    return Some(Violation::new("whole", what));
                }
            }
        }
        None
    }

    /// A write that a quorum of replicas has acknowledged, and the one node that has it on its disk.
    pub(crate) fn write_on_one_disk(
        &self,
        nodes: &Nodes,
        history: &History,
    ) -> Option<(OpId, usize)> {
        let open = |disk: &MemoryDisk| {
            Store::open(disk.durable_copy(0), self.options).expect("these disks have no faults").0
        };
        let stores =
            Vec::from_iter(nodes.iter().map(|it| Vec::from_iter(it.disks.iter().map(open))));
        let mut quorums = self.quorums.iter().filter(|quorum| !history.op(quorum.op).excused);
        quorums.find_map(|&Quorum { slot, dot, op }| {
            let has = |node: &usize| {
                let shards = &stores[*node];
                shards[usize::from(slot.shard(shards.len() as u16))].clock(slot).contains(dot)
            };
            match Vec::from_iter((0..nodes.len()).filter(has))[..] {
                [only] => Some((op, only)),
                _ => None,
            }
        })
    }

    /// The clocks that these members have on their disks; `None` if a member that keeps its number
    /// has lost any. A member that was replaced, or will be when it starts, has no clock.
    fn durable_clocks(
        &self,
        nodes: &Nodes,
        slot: Slot,
        members: &[MemberNumber],
    ) -> Option<Vec<Option<DotSet>>> {
        if self.forgot {
            return None;
        }
        let clock = |member: &MemberNumber| {
            let node = &nodes[nodes.index_of(*member)];
            if nodes.is_gone(*member) || node.will_take_new_id() {
                return Some(None);
            }
            let disk = &node.disks[usize::from(slot.shard(node.disks.len() as u16))];
            let (store, _) = Store::open(disk.durable_copy(0), self.options).ok()?;
            Some(Some(store.clock(slot).clone()))
        };
        members.iter().map(clock).collect()
    }

    /// The copies that a shard has although its node knows that it is no replica.
    pub(crate) fn old_copies(&self, history: &History, node: &Node, shard: usize) -> Vec<OldCopy> {
        let Some(process) = node.process.as_ref().filter(|_| self.change) else {
            return Vec::new();
        };
        let running = &process.shards[shard].shard;
        let shards = process.shards.len() as u16;
        let slots_reset = running.metrics().slots_started_over;
        let mut slots: Vec<Slot> = history.keys.iter().map(|key| key.slot).collect();
        slots.dedup();
        let of_shard = |slot: &Slot| usize::from(slot.shard(shards)) == shard;
        let old = slots.into_iter().filter(of_shard).filter_map(|slot| {
            let (partition, clock) = (node.ring.partition(slot), running.store().clock(slot));
            let old = !partition.is_sent(node.number) && !clock.is_empty();
            let replicas = partition.row.clone();
            let leaves = node.ring.member(node.number).is_some_and(|member| member.leaving);
            let down = replicas
                .iter()
                .copied()
                .filter(|replica| node.peer_is_up.get(replica) != Some(&true));
            let excused = if leaves { down.collect() } else { Vec::new() };
            let epoch = node.ring.epoch;
            old.then(|| OldCopy {
                slot,
                clock: clock.clone(),
                epoch,
                replicas,
                excused,
                slots_reset,
            })
        });
        old.collect()
    }

    /// Checks that the replicas durably have the data of each copy that the last step dropped.
    pub(crate) fn check_drops(
        &mut self,
        nodes: &Nodes,
        counts: &mut Counts,
        (node, shard): (usize, usize),
        before: Vec<OldCopy>,
    ) -> Option<Violation> {
        let running = &nodes[node].process.as_ref()?.shards[shard].shard;
        for OldCopy { slot, clock, epoch, replicas, excused, slots_reset } in before {
            let over = running.metrics().slots_started_over > slots_reset;
            if over || !running.store().clock(slot).is_empty() {
                continue;
            }
            self.dropped.insert((slot, nodes[node].number), epoch);
            let Some(mut clocks) = self.durable_clocks(nodes, slot, &replicas) else { continue };
            if clocks.contains(&None) {
                self.dropped_after_loss.push((slot, clock.clone()));
            }
            // Under a newer ring, a replica may have confirmed the data and then handed it on.
            // That drop has been checked, too.
            for (replica, has) in replicas.iter().zip(&mut clocks) {
                if self.dropped.get(&(slot, *replica)).is_some_and(|at| *at > epoch) {
                    *has = None;
                }
            }
            counts.drops_checked += 1;
            let lacks =
                |has: &Option<DotSet>| has.as_ref().is_some_and(|has| !clock.is_within(has));
            let without = clocks.iter().filter(|has| lacks(has)).count();
            let few = without >= replicas.len().div_ceil(2);
            let mut replicas = replicas.iter().zip(&clocks);
            let not_excused = |replica: &MemberNumber| few || !excused.contains(replica);
            let lacking = replicas.find(|(replica, has)| lacks(has) && not_excused(replica));
            if let Some((replica, Some(has))) = lacking {
                let node = node + 1;
                let what = format!(
                    "n{node} drops {clock} of slot {slot}, and n{replica} has {has} on its disk"
                );
                return Some(Violation::new("early drop", what));
            }
        }
        None
    }
}
