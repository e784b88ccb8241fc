//! Answers of the control machine to questions about the cluster: its members, its partitions, its
//! health.
//!
//! Invariant: answers depend only on what the machine knows now, and no other node is asked.
//! Problems are described in `problems`.

use std::collections::BTreeMap;

use ringdove_protocol::ring::planner::ideal;
use ringdove_protocol::ring::{Change, Member, MemberNumber, Partition, SLOTS};
use ringdove_protocol::wire::datagram::FounderInfo;
use ringdove_protocol::wire::{
    ClusterHealth, Finding, MemberInfo, PartitionInfo, RingInfo, RingMember, Status,
};

use super::availability::Availability;
use crate::Control;
use crate::core::Phase;
use crate::event::Now;
use crate::gossip::{Membership, RemoteMember};
use crate::leader::planning::moves;
use crate::leader::upgrade;
use crate::problems::{Found, Problem, gravest};
use crate::ring_analysis::shares::{is_staged, shares};

impl Control {
    /// The members of the cluster, by number. Before there is a cluster, lists this node and the
    /// nodes that answer it, all as `UJ`. A node that has left lists only itself, as `UL`.
    pub fn members(&self) -> Vec<MemberInfo> {
        match &self.core.phase {
            Phase::New | Phase::Booting => vec![joining(&self.core.me.card(), true)],
            Phase::Left(_) => vec![MemberInfo {
                state: "UL".to_owned(),
                note: "This node has left its cluster. Ask another node for the members."
                    .to_owned(),
                ..joining(&self.core.me.card(), true)
            }],
            Phase::Founding(founding) => {
                let mut cards = founding.present(&self.core.me);
                let mine = self.core.me.card();
                cards.insert(mine.id, &mine);
                cards.values().map(|card| joining(card, card.id == mine.id)).collect()
            }
            Phase::Member(members) => {
                let shares = shares(&members.ring);
                let (leader, problems) = (self.leadership.leader(&self.core).ok(), self.problems());
                let line = |member| {
                    let line = member_line(members, member, leader, &shares, self.core.me.now);
                    let note = problems.iter().find_map(|found| found.note(member.number));
                    let note = note.or_else(|| upgrade::note(members, member.number));
                    MemberInfo { note: note.unwrap_or_default(), ..line }
                };
                members.ring.members.iter().map(line).collect()
            }
        }
    }

    /// Every partition with its replicas. None while there is no ring.
    pub fn ring_shown(&self) -> RingInfo {
        let Phase::Member(members) = &self.core.phase else {
            return RingInfo { copies: self.core.me.config.copies, ..RingInfo::default() };
        };
        let ring = &members.ring;
        let name = |replica: &MemberNumber| members.name_of(*replica);
        let partition = |(index, partition): (usize, &Partition)| PartitionInfo {
            first: partition.first.number(),
            slots: ring.slots_of(index).count() as u16,
            owners: partition.row.iter().map(name).collect(),
            change: changing(partition, name),
            goal: partition.goal.iter().flatten().map(name).collect(),
            former: partition.former.iter().map(name).collect(),
            since: partition.since.0,
        };
        let member = |(member, fair): (&Member, f64)| RingMember {
            name: name(&member.number),
            weight: member.weight,
            fair: fair.round() as u32,
            staged: is_staged(ring, member),
        };
        RingInfo {
            epoch: ring.epoch.0,
            copies: ring.settings.copies,
            partitions: ring.partitions.iter().enumerate().map(partition).collect(),
            paused: ring.paused,
            manual: ring.settings.manual,
            members: ring.members.iter().zip(ideal(ring)).map(member).collect(),
        }
    }

    /// Every problem, the most severe first; empty when all is well.
    pub fn doctor(&self) -> Vec<Finding> {
        let ring = match &self.core.phase {
            Phase::Member(members) => Some(members.ring_with_current_names()),
            Phase::New | Phase::Booting | Phase::Founding(_) | Phase::Left(_) => None,
        };
        let found = self.problems();
        found.iter().map(|found| found.finding(ring.as_ref(), self.core.me.now)).collect()
    }

    /// The health of the cluster: everything but what the shards count (keys and their bytes,
    /// conflicts, hints).
    pub fn status_part(&self) -> Status {
        let Phase::Member(members) = &self.core.phase else { return self.status_waiting() };
        let ring = &members.ring;
        let availability = Availability::of(members, &self.core.recovering);
        let up = members.others.values().filter(|known| known.usable()).count() + 1;
        let problems = self.problems();
        let apart = problems.iter().any(|found| found.problem.is_split());
        let (alarms, others): (Vec<Found>, Vec<Found>) =
            problems.into_iter().partition(|found| found.problem.is_alarm());
        let progress = super::copying::progress(&self.core, members, &others);
        let progress = progress.summary().map(str::to_owned);
        let headline = [Some(availability.headline(apart)), availability.tolerance(ring), progress];
        let sentences = alarms.iter().map(Found::sentence).chain(headline.into_iter().flatten());
        let sentences = sentences.chain(gravest(&others)).collect();
        Status {
            cluster_id: ring.cluster.to_string(),
            health: availability.health(apart).name().to_owned(),
            epoch: ring.epoch.0,
            members: ring.members.len() as u32,
            members_up: up as u32,
            copies: ring.settings.copies,
            partitions: ring.partitions.len() as u32,
            partitions_whole: availability.whole,
            partitions_degraded: availability.degraded,
            partitions_unavailable: availability.unavailable,
            survives: availability.slack,
            moves: moves(ring),
            node: self.core.me.config.name.clone(),
            node_disk_full_in_s: self.core.disk_full_in.map(|time| time.as_secs()),
            sentences,
            ..Status::default()
        }
    }

    fn status_waiting(&self) -> Status {
        let mut problems = self.problems();
        // The first sentence says why the node is unavailable, even if a notice is more severe.
        problems.sort_by_key(|found| {
            !matches!(
                found.problem,
                Problem::NoCluster(_)
                    | Problem::LockedOut(_)
                    | Problem::Restored { .. }
                    | Problem::HasLeft(_)
            )
        });
        let (first, rest) = problems.split_at(1);
        let first =
            first.iter().map(|found| format!("Unavailable: {}", uncapital(&found.sentence())));
        let sentences = first.chain(rest.iter().map(Found::sentence));
        Status {
            health: ClusterHealth::Unavailable.name().to_owned(),
            copies: self.core.me.config.copies,
            node: self.core.me.config.name.clone(),
            waiting: self.waiting().line(),
            sentences: sentences.collect(),
            ..Status::default()
        }
    }
}

/// Lowercases the first letter, for use within a sentence.
fn uncapital(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().map_or_else(String::new, |first| first.to_lowercase().chain(letters).collect())
}

/// The step that a partition is in; empty if there is none.
fn changing(partition: &Partition, name: impl Fn(&MemberNumber) -> String) -> String {
    let Some(change) = &partition.change else { return String::new() };
    match change {
        Change::Prepare { incoming, outgoing: Some(outgoing) } => {
            format!("{} is copying it, to replace {}", name(incoming), name(outgoing))
        }
        Change::Prepare { incoming, outgoing: None } => {
            format!("{} is copying it, as one more replica", name(incoming))
        }
        Change::Settle { incoming, .. } if partition.settling().is_some() => {
            format!("{} is catching up", name(incoming))
        }
        Change::Settle { .. } | Change::Cover { .. } => {
            "replicas collect writes that a removed replica may have had".to_owned()
        }
    }
}

fn member_line(
    members: &Membership,
    member: &Member,
    leader: Option<MemberNumber>,
    shares: &BTreeMap<MemberNumber, u32>,
    now: Now,
) -> MemberInfo {
    let me = member.number == members.me;
    let known = members.others.get(&member.number);
    // A member that takes no data counts as down, whatever it answers.
    let up = me || known.is_some_and(RemoteMember::usable);
    let name = members.name_of(member.number);
    let total = f64::from(shares.values().sum::<u32>().max(u32::from(SLOTS)));
    let share = shares.get(&member.number).copied().unwrap_or_default();
    MemberInfo {
        name,
        id: member.id.to_string(),
        addr: known.map_or(members.local.addr, |known| known.addr).to_string(),
        zone: member.zone.clone(),
        state: state(members, member, up).to_owned(),
        leader: leader == Some(member.number),
        me,
        number: member.number.0,
        share_percent: format!("{:.1}", f64::from(share) / total * 100.0),
        seen_ms: known
            .and_then(|known| known.last_heard)
            .map(|heard| now.saturating_sub(heard).as_millis() as u64),
        note: String::new(),
        weight: member.weight,
    }
}

/// A member's state in two letters: whether it answers, and whether it joins, grows or leaves.
fn state(members: &Membership, member: &Member, up: bool) -> &'static str {
    let number = member.number;
    let partitions = &members.ring.partitions;
    let comes = |at: &Partition| {
        !at.row.contains(&number) && at.goal.iter().flatten().any(|n| *n == number)
    };
    let gets = partitions.iter().any(comes);
    match up {
        true if member.leaving => "UL",
        false if member.leaving => "DL",
        true if gets && !partitions.iter().any(|at| at.row.contains(&number)) => "UJ",
        true if gets => "UG",
        true => "UN",
        false => "DN",
    }
}

fn joining(card: &FounderInfo, me: bool) -> MemberInfo {
    MemberInfo {
        name: card.name.clone(),
        id: card.id.to_string(),
        addr: card.addr.to_string(),
        zone: card.zone.clone(),
        state: "UJ".to_owned(),
        leader: false,
        me,
        number: 0,
        share_percent: "0.0".to_owned(),
        seen_ms: None,
        note: String::new(),
        weight: 1,
    }
}
