//! Decides whether a node is ready. `/health/ready` and the simulator both ask [`readiness`].
//!
//! The promise: while every member runs and is ready, any one of them may be stopped, and each key
//! keeps its quorum. Any one may also be wiped, and no write is lost that a quorum of replicas has
//! confirmed. With fewer than three copies or members, ready means only that no replica is missing.
//!
//! So while a partition lacks a replica, some node must not be ready. But a probe also takes its node
//! out of service, so that must be as few nodes as possible:
//!
//! - the successor of a member that is down;
//! - a new member that has not received its share, and could hold the missing replica;
//! - if no successor answers for the partition, the newest member.
//!
//! Invariant: a member that is merely down makes no other unready, unless that one looks like its
//! replacement. Otherwise one failure could take every node out of service.

use ringdove_protocol::ring::{Member, MemberNumber, NodeId, Partition, Ring, View};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::shell::Command;
use ringdove_protocol::wire::gossip::DiskState;

use super::Control;
use super::core::Phase;
use super::ring_analysis::member_names::counted;

/// The fewest replicas that keep a quorum when one fails.
const REPLICAS_TO_BEAR_A_FAILURE: usize = 3;

/// What the control machine knows of its node beyond the [`View`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Standing {
    /// Whether the node has joined, and has [not yet received](Ring::lacks_share) its first share.
    pub is_filling: bool,
    /// The IDs that the node's data had before, and those of members that last had its address.
    pub earlier_ids: Vec<NodeId>,
    /// The members whose disks take no writes.
    pub read_only: Vec<MemberNumber>,
}

/// What a shard says about itself.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ShardFacts {
    /// Whether its disk takes writes.
    pub disk: DiskState,
    /// Whether it is taking its keys back after a restart.
    pub is_returning: bool,
    /// In how many slots it has lost data, and is catching up.
    pub recovering_slots: u64,
}

/// All that a node's readiness depends on.
#[derive(Debug, Clone, Copy)]
pub struct NodeFacts<'a> {
    /// The node's view, if it has one.
    pub view: Option<&'a View>,
    /// What its control machine knows besides.
    pub standing: &'a Standing,
    /// Its shards. An entry is `None` if that shard does not answer.
    pub shards: &'a [Option<ShardFacts>],
    /// Whether its disk hangs.
    pub is_disk_hung: bool,
    /// Whether it is shutting down.
    pub is_stopping: bool,
}

/// The checks of a node, each with the reason if it has failed. The node can take requests if all
/// but `data` have passed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Readiness {
    /// The node is a member that serves its keys.
    pub ring: Result<(), String>,
    /// Its shards and its disk work.
    pub storage: Result<(), String>,
    /// It is not shutting down.
    pub running: Result<(), String>,
    /// As far as this node answers for it, another node may be stopped or wiped.
    pub data: Result<(), String>,
}

impl Readiness {
    /// Whether all checks have passed.
    pub fn is_ready(&self) -> bool {
        [&self.ring, &self.storage, &self.running, &self.data].iter().all(|check| check.is_ok())
    }
}

/// Whether a node is ready, and why not.
pub fn readiness(node: &NodeFacts<'_>) -> Readiness {
    Readiness {
        ring: check_ring(node).map_err(str::to_owned),
        storage: check_storage(node).map_err(str::to_owned),
        running: if node.is_stopping { Err("this node is stopping".to_owned()) } else { Ok(()) },
        data: check_data(node),
    }
}

impl Control {
    /// What [`readiness`] must know of this machine.
    pub fn standing(&self) -> Standing {
        let Phase::Member(members) = &self.core.phase else { return Standing::default() };
        let state = &self.core.me.state;
        let own_ids = state.former.iter().flat_map(|former| former.ids.iter().copied());
        // The ring has the address at which a member joined, and it may have moved since.
        let older = members.others.range(..members.me).map(|(_, known)| known);
        let at_my_address = older.filter(|known| known.addr == members.local.addr);
        Standing {
            is_filling: state.is_filling,
            earlier_ids: own_ids.chain(at_my_address.map(|known| known.id)).collect(),
            read_only: members.read_only().map(|(number, _)| number).collect(),
        }
    }
}

fn check_ring(node: &NodeFacts<'_>) -> Result<(), &'static str> {
    let Some(view) = node.view.filter(|view| !view.is_retired) else {
        return Err("this node is in no cluster yet");
    };
    if !view.is_member() {
        Err("this node has left its cluster")
    } else if view.is_misplaced {
        Err("this node is a cluster of its own, in the place of a member of another")
    } else if node.shards.iter().flatten().any(|shard| shard.is_returning) {
        // A rolling restart would stop the next node while the others still do without this one. The
        // wait ends after a few seconds, whatever they do.
        Err("this node has restarted, and is taking its keys back")
    } else {
        Ok(())
    }
}

fn check_storage(node: &NodeFacts<'_>) -> Result<(), &'static str> {
    if node.is_disk_hung {
        return Err("the disk hangs, so only other members may answer");
    }
    let disks: Option<Vec<DiskState>> = node.shards.iter().map(|it| Some((*it)?.disk)).collect();
    let Some(worst) = disks.and_then(|disks| disks.into_iter().max()) else {
        return Err("a shard does not answer");
    };
    match worst {
        // A node is avoided only while the others can do without it.
        DiskState::Fine if node.view.is_some_and(|view| view.is_avoided) => {
            Err("this node does not store writes in time, and the others do without it")
        }
        DiskState::Fine => Ok(()),
        // Clients must still reach a node to read, and to delete the keys that fill the disks.
        DiskState::Full
            if node.view.is_some_and(|view| others_lack_quorum(view, node.standing)) =>
        {
            Ok(())
        }
        DiskState::Full => Err("the disk is full, so writes are refused"),
        DiskState::Failed => Err("the disk failed, so writes are refused"),
    }
}

/// Whether the other members could not take the writes of this full node either: in one of its
/// partitions, too many of them are read-only as well. A single node has no others.
fn others_lack_quorum(view: &View, standing: &Standing) -> bool {
    let lacks_quorum = |partition: &Partition| {
        let takes_writes = |it: &&MemberNumber| **it != view.me && !standing.read_only.contains(it);
        partition.row.iter().filter(takes_writes).count() <= partition.row.len() / 2
    };
    view.ring.partitions.iter().filter(|it| it.row.contains(&view.me)).any(lacks_quorum)
}

fn check_data(node: &NodeFacts<'_>) -> Result<(), String> {
    if let Some(view) = node.view
        && let Some(me) = view.ring.member(view.me)
    {
        check_replacement(view, me, node.standing)?;
        check_replicas(view, me, node.standing)?;
    }
    match node.shards.iter().flatten().map(|shard| shard.recovering_slots).sum() {
        0_u64 => Ok(()),
        slots => {
            Err(format!("this node may have lost data, and is catching up in {slots} of its slots"))
        }
    }
}

/// Fails while this node's machine stands for two members, of which one is down.
fn check_replacement(view: &View, me: &Member, standing: &Standing) -> Result<(), String> {
    let ring = &view.ring;
    if let Some(successor) = ring.successor_of(me)
        && (!ring.has_vote(me.number) || me.became(successor))
    {
        return Err("this node runs on the data directory of a member that was replaced".to_owned());
    }
    let is_namesake = |old: &&Member| {
        let is_earlier = old.name == me.name && old.since < me.since;
        (is_earlier || standing.earlier_ids.contains(&old.id))
            && !old.leaving
            && !view.is_up(old.number)
    };
    if let Some(old) = ring.members.iter().rfind(is_namesake) {
        let replace =
            Command::new("apply replace").argument(old.id.to_string()).argument(me.id.to_string());
        return Err(format!(
            "this node has joined beside an earlier member {}, which is down; unless that will \
             return, run {}",
            old.name,
            replace.in_backticks()
        ));
    }
    let is_replaced_by_me = |old: &Member| {
        is_gone(view, old.number) && ring.successor_of(old).is_some_and(|it| it.number == me.number)
    };
    if ring.members.iter().any(is_replaced_by_me) && holds(Rule::ReadyWithData) {
        let waits = "waits for the old member to leave the ring";
        return Err(format!("this node replaces missing replicas, and {}", progress(view, waits)));
    }
    Ok(())
}

/// Fails while this node answers for a partition that lacks a replica.
fn check_replicas(view: &View, me: &Member, standing: &Standing) -> Result<(), String> {
    let ring = &view.ring;
    let wanted = ring.wanted();
    let waits = if ring.partitions.iter().any(|it| it.goal.is_some() || it.change.is_some()) {
        "waits for other members to copy them"
    } else {
        "waits for `ringdove apply rebalance`"
    };
    // Whether a replica is planned must not matter: manual joins and `abort` leave the ring without a plan.
    let is_unplanned = |it: &Partition| it.goal.is_none() && it.change.is_none();
    let counts = |it: &&Partition| holds(Rule::ReadyWithoutPlan) || !is_unplanned(it);
    let partitions = || ring.partitions.iter().filter(counts);
    let has_gone_replica = |partition: &Partition, has_no_successor: bool| {
        let is_meant = |number: MemberNumber| {
            let successor = ring.member(number).and_then(|old| ring.successor_of(old));
            !has_no_successor || successor.is_none()
        };
        let mut replicas = replica_sets(partition).flatten();
        holds(Rule::ReadyWithData) && replicas.any(|it| is_gone(view, *it) && is_meant(*it))
    };
    let could_restore = |partition: &Partition| {
        let could_hold = is_unplanned(partition) && !partition.row.contains(&me.number);
        (partition.awaits(me.number) || could_hold && ring.may_hold(me))
            && (fewest_replicas(partition) < wanted || has_gone_replica(partition, false))
    };
    if standing.is_filling && partitions().any(could_restore) {
        return Err(format!("this node replaces missing replicas, and {}", progress(view, waits)));
    }
    // Older members restore replicas too. But if all of those failed the probe, no node might be left.
    let is_newest = ring.members.iter().rfind(|it| !it.leaving).is_some_and(|it| it == me);
    let is_at_risk = |partition: &&Partition| {
        fewest_replicas(partition) < wanted.min(REPLICAS_TO_BEAR_A_FAILURE)
            || has_gone_replica(partition, true)
    };
    match if is_newest { partitions().filter(is_at_risk).count() } else { 0 } {
        0 => Ok(()),
        count => Err(format!(
            "{} replicas; this node is the newest member, and {}",
            counted(count as u64, "partition lacks", "partitions lack"),
            progress(view, waits)
        )),
    }
}

/// Whether a member will not serve its partitions again: it is leaving and down, or has left.
fn is_gone(view: &View, number: MemberNumber) -> bool {
    // A rumour that a wiped member is alive may outlast its process.
    view.ring.member(number).is_none_or(|member| {
        member.leaving && (!view.is_up(number) || view.ring.never_answers(number))
    })
}

/// The replica sets on which a write may have met its quorum.
fn replica_sets(partition: &Partition) -> impl Iterator<Item = &Vec<MemberNumber>> {
    partition.before().iter().chain([&partition.row])
}

/// The size of a partition's smallest replica set. A new replica counts only once it has settled.
fn fewest_replicas(partition: &Partition) -> usize {
    replica_sets(partition).map(Vec::len).min().unwrap_or(0)
}

/// What this node has yet to copy, or else what it `waits` for.
fn progress(view: &View, waits: &str) -> String {
    let ring: &Ring = &view.ring;
    let state = match ring.partitions.iter().filter(|it| it.awaits(view.me)).count() {
        0 => waits.to_owned(),
        left => format!("has yet to copy {}", counted(left as u64, "partition", "partitions")),
    };
    if ring.paused { format!("{state}; rebalancing is paused") } else { state }
}
