//! Membership changes: a node succeeds the member that it was, and the old member is removed.
//!
//! Votes and fences are lost with the data, so a node whose disk was rolled back is no longer the
//! same member. It takes a new node ID and waits to be admitted, keeping its data as a head start.
//! The ring gives it a new member number and marks its predecessor as leaving. The predecessor is
//! replaced in each replica set by ordinary steps, and then removed. In a real cluster, `server`
//! takes the new ID at startup, and `control` does the rest once a node with a member's name and
//! address is ready to join.
//!
//! Invariant: a member is removed only when no partition needs its data.
//!
//! Not here: member numbers (`nodes`), and runs whose nodes keep their numbers
//! ([`Mix::takes_new_id`](crate::mix::Mix::takes_new_id)).

use std::sync::Arc;

use ringdove_protocol::ring::{Change, Epoch, Member, MemberNumber, Partition, Ring};

use crate::cluster::Cluster;
use crate::setup::member;

impl Cluster {
    /// Describes a ring change that is not finished yet, if there is one.
    pub(crate) fn pending_ring_change(&self) -> Option<String> {
        self.mix.moves?;
        if let Some(why) = self.pending_succession() {
            return Some(format!("unmoved: {why}"));
        }
        if let Some(why) = self.pending_goal().filter(|_| self.mix.led) {
            return Some(format!("unmoved: {why}"));
        }
        if let Some(why) = self.wrong_size() {
            return Some(format!("unmoved: {why}"));
        }
        let moving = |index: &usize| {
            let partition = &self.ring.partitions[*index];
            partition.change.is_some() || !partition.former.is_empty()
        };
        if let Some(index) = (0..self.ring.partitions.len()).find(moving) {
            return Some(format!("unmoved: {}", line(&self.ring, index)));
        }
        let behind = self.nodes.iter().find(|node| node.ring.epoch < self.ring.epoch);
        behind.map(|node| format!("unmoved: n{} has ring {}", node.number, node.ring.epoch))
    }

    /// The leader: the node of the oldest member that runs and has the newest ring.
    pub(crate) fn leads(&self) -> Option<usize> {
        let age = |node: &usize| {
            let it = &self.nodes[*node];
            let fit = it.answers() && it.joined && it.ring.epoch == self.ring.epoch;
            fit.then_some((self.ring.member(it.number)?.since, *node))
        };
        let fit = (0..self.nodes.len()).filter(|node| age(node).is_some());
        fit.min_by_key(age)
    }

    /// Describes work that the real leader has not finished yet, if there is any.
    pub(crate) fn pending_goal(&self) -> Option<String> {
        let to_go = self.ring.partitions.iter().find(|at| at.goal.is_some());
        let to_go = to_go.map(|at| format!("{} has a goal: {:?}", at.first, at.goal));
        to_go.or_else(|| self.ring.paused.then(|| "changes are paused".to_owned()))
    }

    /// Adds a node to `next` as a member, and marks the member that it was before as leaving.
    pub(crate) fn admit(&mut self, next: &mut Ring, node: usize) {
        let (epoch, number) = (Epoch(next.epoch.0 + 1), self.number(node));
        let mut weight = 1;
        let was = |member: &&mut Member| self.nodes.index_of(member.number) == node;
        for member in next.members.iter_mut().filter(was) {
            (member.leaving, weight) = (true, member.weight);
        }
        next.members.push(member(&self.mix, node, number, weight, epoch));
        next.members.sort_by_key(|member| member.number);
        next.highest = next.highest.max(number.0);
        next.away.retain(|away| self.nodes.index_of(away.number) != node);
        let keys: Vec<usize> =
            self.busy_slots().into_iter().map(|it| next.partition_index(it)).collect();
        let gone =
            |member: &MemberNumber| self.nodes.index_of(*member) == node && *member != number;
        for (index, partition) in next.partitions.iter_mut().enumerate() {
            if partition.incoming().as_ref().is_some_and(gone) {
                undo(partition, epoch);
            }
            // Partitions without keys have nothing to copy, so they change at once. A leader does
            // so itself.
            if !self.mix.led && !keys.contains(&index) && partition.row.iter().any(gone) {
                partition.row.iter_mut().filter(|replica| gone(replica)).for_each(|o| *o = number);
                partition.since = epoch;
            }
        }
        self.counts.successors += 1;
    }

    /// Members whose data is gone but still awaited: by a new replica with too few other sources,
    /// or by a member that is recovering lost data.
    pub(crate) fn awaited_lost_members(&self) -> Vec<MemberNumber> {
        let mut lost = Vec::new();
        let with_keys = self
            .history
            .keys
            .iter()
            .map(|at| at.slot)
            .chain(self.mix.bank.iter().flat_map(crate::mix::BankMix::slots));
        let with_keys = with_keys.map(|slot| self.ring.partition(slot));
        // A partition without keys takes real steps, too, if it was split off during one.
        let is_in_step = |partition: &&Partition| self.healed && partition.change.is_some();
        for partition in with_keys.chain(self.ring.partitions.iter().filter(is_in_step)) {
            let (newcomer, sets) = self.pulls(partition);
            for set in &sets {
                let others = set.iter().copied().filter(|replica| Some(*replica) != newcomer);
                let others = others.filter(|replica| !self.ring.lost.contains(replica));
                let (gone, there): (Vec<MemberNumber>, Vec<MemberNumber>) =
                    others.partition(|replica| {
                        leaves(&self.ring, *replica) && self.nodes.is_gone(*replica)
                    });
                if there.len() < self.ring.needed(set).min(there.len() + gone.len()) {
                    lost.extend(gone);
                }
            }
        }
        // These are the members that `doctor` would report.
        let shards = self.nodes.iter().filter_map(|node| node.process.as_ref());
        let shards = shards.flat_map(|process| &process.shards);
        let missed = shards.flat_map(|running| running.shard.recovery_waits_for());
        // A node may not have learnt yet that the ring has given them up.
        let news = |member: &MemberNumber| !self.ring.lost.contains(member);
        lost.extend(missed.filter(|member| leaves(&self.ring, *member)).filter(news));
        lost.sort_unstable();
        lost.dedup();
        lost
    }

    /// The new replica that a partition waits for, if it is known yet, and the replica sets that it
    /// must pull from. If it was in such a set before, it pulls from the other replicas of that
    /// set.
    fn pulls(&self, at: &Partition) -> (Option<MemberNumber>, Vec<Vec<MemberNumber>>) {
        let replica_set = || at.row.clone();
        match &at.change {
            None | Some(Change::Prepare { .. }) => (None, vec![replica_set()]),
            // The leader picks a replacement only if it can also pull from the current replicas.
            Some(Change::Settle { incoming, before })
                if self.mix.led && self.nodes.is_gone(*incoming) =>
            {
                (None, before.iter().cloned().chain([replica_set()]).collect())
            }
            Some(Change::Settle { incoming, before }) => (Some(*incoming), before.clone()),
            // For the same reason, the leader adds a replica only if it can pull from both sets.
            Some(Change::Cover { before, .. }) if self.mix.led => {
                (None, vec![before.clone(), replica_set()])
            }
            Some(Change::Cover { .. }) => (None, Vec::new()),
        }
    }

    /// The ring without the leaving members that no partition needs any more, or `None` if there
    /// are no such members.
    pub(crate) fn remove_departed(&mut self) -> Option<Ring> {
        let mut busy: Vec<MemberNumber> = Vec::new();
        for partition in &self.ring.partitions {
            let lingers = |party: &MemberNumber| {
                partition.change.is_none() && partition.former.contains(party)
            };
            busy.extend(partition.parties().into_iter().filter(|party| !lingers(party)));
            if let Some(Change::Cover { before, .. }) = &partition.change {
                busy.extend(before);
            }
        }
        let goes = |member: &Member| member.leaving && !busy.contains(&member.number);
        if !self.ring.members.iter().any(goes) {
            return None;
        }
        let mut next = Ring::clone(&self.ring);
        next.members.retain(|member| !goes(member));
        let Ring { members, partitions, .. } = &mut next;
        let stays = |number: &MemberNumber| members.iter().any(|member| member.number == *number);
        partitions.iter_mut().for_each(|partition| partition.former.retain(&stays));
        self.counts.gone += (self.ring.members.len() - members.len()) as u64;
        Some(next)
    }

    /// Describes a node that has yet to join, or a member that has yet to be removed, if any.
    pub(crate) fn pending_succession(&self) -> Option<String> {
        let joins = self.nodes.iter().position(|node| !node.joined);
        let joins = joins.map(|node| format!("n{} is no member yet", node + 1));
        let leaves = || self.ring.members.iter().find(|member| member.leaving);
        joins.or_else(|| leaves().map(|member| format!("member {} has not gone", member.number)))
    }

    /// Makes a node's failure detector track exactly the other members of its ring.
    pub(crate) fn track_members(&mut self, node: usize) {
        let it = &mut self.nodes[node];
        let (me, ring) = (it.number, Arc::clone(&it.ring));
        it.peer_is_up.retain(|member, _| ring.member(*member).is_some());
        for other in ring.members.iter().filter(|member| member.number != me) {
            it.peer_is_up.entry(other.number).or_insert(false);
        }
    }
}

/// Cancels the `Prepare` step of a partition whose incoming replica is leaving.
fn undo(partition: &mut Partition, epoch: Epoch) {
    if let Some(Change::Prepare { incoming, .. }) = partition.change {
        (partition.change, partition.since) = (None, epoch);
        partition.former.push(incoming);
    }
}

/// Whether a member is leaving, or has left.
pub(crate) fn leaves(ring: &Ring, member: MemberNumber) -> bool {
    ring.member(member).is_none_or(|member| member.leaving)
}

/// Formats a partition as one line of the trace.
pub(crate) fn line(ring: &Ring, index: usize) -> String {
    let partition = &ring.partitions[index];
    let names = |members: &[MemberNumber]| {
        members.iter().map(|member| format!("n{member}")).collect::<Vec<_>>().join(" ")
    };
    let change = partition.change.as_ref().map_or(String::new(), |change| format!(" {change:?}"));
    let former = names(&partition.former);
    let former = if former.is_empty() { former } else { format!(" former {former}") };
    format!("{} [{}]{change}{former}", partition.first, names(&partition.row))
}
