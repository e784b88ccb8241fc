//! Problems that follow from the ring and from what is known of its members.
//!
//! Invariant: any member with the same ring and the same view of the others finds the same
//! problems. Ring changes are examined in `partitions` and `leaving`, and this node itself in
//! `find_problems`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use ringdove_protocol::ring::planner::ideal;
use ringdove_protocol::ring::preview::shares_zone;
use ringdove_protocol::ring::{Member, MemberNumber, NodeId, Partition, Ring};
use ringdove_protocol::wire::datagram::JoinRefusal;
use ringdove_protocol::wire::gossip::MemberState;

use super::kinds::{Problem, Rejoin};
use super::recovery_advice::RecoveryAdvice;
use super::{Found, Subject};
use crate::event::Dialled;
use crate::gossip::{Membership, RemoteMember};
use crate::local_node::LocalNode;
use crate::register::quorum;
use crate::ring_analysis::member_names;
use crate::ring_analysis::shares::{has_little, is_staged, shares};
use crate::ring_analysis::zones::wanted_by_group;

/// The facts to examine.
pub(crate) struct Diagnosis<'a> {
    pub members: &'a Membership,
    pub ring: &'a Ring,
    /// Whether a ring change could be decided. Otherwise none is advised.
    pub decides: bool,
    pub me: &'a LocalNode,
    /// Nodes that were heard lately, this one included, with the IDs that their data had before.
    pub earlier: Vec<(NodeId, &'a [NodeId])>,
    /// The members whose nodes run under new IDs, and wait to be admitted.
    pub awaited: Vec<MemberNumber>,
}

impl Diagnosis<'_> {
    pub fn is_up(&self, number: MemberNumber) -> bool {
        self.members.is_up(number)
    }

    /// The members of a set that do not answer, sorted and deduplicated so that equal problems have
    /// equal text.
    pub fn down(&self, set: &[MemberNumber]) -> Vec<MemberNumber> {
        let down: BTreeSet<_> = set.iter().filter(|number| !self.is_up(**number)).collect();
        down.into_iter().copied().collect()
    }

    /// All members that do not answer, by number.
    pub fn all_down(&self) -> Vec<MemberNumber> {
        self.down(&Vec::from_iter(self.ring.members.iter().map(|it| it.number)))
    }

    /// The members that count as down, although datagrams, connections or other members show that they run.
    pub fn running_but_down(&self) -> Vec<MemberNumber> {
        let has_relay = self.members.others.values().any(RemoteMember::usable);
        let runs = |known: &RemoteMember| {
            let is_relayed = known.unreachable && known.reached_by_relay && has_relay;
            known.is_heard_while_down(self.me.now)
                || !known.up && (is_relayed || self.me.finds_node_at(known.addr))
        };
        self.members
            .others
            .iter()
            .filter(|(_, known)| runs(known))
            .map(|(number, _)| *number)
            .collect()
    }

    pub fn name(&self, number: MemberNumber) -> String {
        member_names::name(self.ring, number)
    }

    /// The names of these members, sorted and deduplicated.
    pub fn names(&self, set: &[MemberNumber]) -> Vec<String> {
        let names: BTreeSet<String> = set.iter().map(|number| self.name(*number)).collect();
        names.into_iter().collect()
    }

    /// The advice for these down members. `lost` says that data that only they have is waited for.
    pub fn recovery_advice(&self, down: &[MemberNumber], lost: bool) -> RecoveryAdvice {
        let running = self.running_but_down();
        let is_removable = |number: &&MemberNumber| {
            let leaves = self.ring.member(**number).is_none_or(|member| member.leaving);
            let is_done = if lost { self.ring.lost.contains(number) } else { leaves };
            let needs_nothing = running.contains(number) || !lost && self.awaited.contains(number);
            self.decides && !is_done && !needs_nothing
        };
        let remove =
            down.iter().filter(is_removable).map(|it| member_names::command_name(self.ring, *it));
        let remove = BTreeSet::from_iter(remove).into_iter().collect();
        self.advice_to_start(down).or_remove(remove, lost)
    }

    /// The advice to bring these members back, without an alternative.
    pub fn advice_to_start(&self, down: &[MemberNumber]) -> RecoveryAdvice {
        let running = self.running_but_down();
        // The node of such a member has another ID now, and starting it would not bring this one back.
        let has_new_id = |number: &MemberNumber| {
            self.awaited.contains(number)
                || self.runs_on_earlier_directory(*number)
                || self.ring.member(*number).is_some_and(|member| self.ring.is_reborn(member))
        };
        let absent = down.iter().copied().filter(|number| !has_new_id(number));
        let (reconnect, start): (Vec<_>, Vec<_>) = absent.partition(|it| running.contains(it));
        RecoveryAdvice::bring_back(self.names(&start), self.names(&reconnect))
    }

    /// The advice for partitions that keep extra copies until these down members have caught up.
    pub fn catch_up_advice(&self, down: &[MemberNumber]) -> RecoveryAdvice {
        let replacement = |number: &MemberNumber| self.replacement(self.ring.member(*number)?);
        // Starting a member does not help if its data already runs as another member.
        let start = Vec::from_iter(down.iter().copied().filter(|it| replacement(it).is_none()));
        let replace = down.iter().find_map(replacement).filter(|_| start.is_empty());
        replace.unwrap_or_else(|| self.advice_to_start(&start))
    }

    /// The later member that probably stands in for one that is down: it was restored from that
    /// member's backup, or has its name. Only an operator knows whether the old one will return.
    fn heir(&self, old: &Member) -> Option<&Member> {
        if old.leaving || self.is_up(old.number) {
            return None;
        }
        let was_old = |new: &Member| {
            self.earlier.iter().any(|(id, earlier)| *id == new.id && earlier.contains(&old.id))
        };
        self.ring.members.iter().rfind(|new| {
            let stays = new.since > old.since && !new.leaving && self.is_up(new.number);
            stays && (new.name == old.name || was_old(new))
        })
    }

    /// The advice to replace a member that is down, if it has an heir and the ring can be changed.
    fn replacement(&self, old: &Member) -> Option<RecoveryAdvice> {
        let new = self.heir(old).filter(|_| self.decides)?;
        let addr =
            self.members.others.get(&new.number).map_or(self.members.local.addr, |it| it.addr);
        Some(RecoveryAdvice::replace(old.id, new.id, addr))
    }

    /// Reports members that share a name. A leaving member does not count, because it may be the
    /// old ID of a node that lost its disk. A member that should be replaced does not count either.
    pub fn same_names(&self) -> Vec<Found> {
        let mut names: BTreeMap<&str, Vec<MemberNumber>> = BTreeMap::new();
        let stays = |member: &&Member| !member.leaving && self.heir(member).is_none();
        for member in self.ring.members.iter().filter(stays) {
            names.entry(&member.name).or_default().push(member.number);
        }
        let double = names.into_iter().filter(|(_, members)| members.len() > 1);
        let found = |(name, members): (&str, Vec<MemberNumber>)| {
            let problem = Problem::SameName { name: name.to_owned(), count: members.len() as u32 };
            problem.of(Subject::Members(members))
        };
        double.map(found).collect()
    }

    /// Why a member cannot be used, if it cannot.
    pub fn member(&self, number: MemberNumber, known: &RemoteMember) -> Option<Found> {
        // The lanes to a stalled member are closed now and then, and that is not its problem.
        if known.usable() || self.members.is_stalled(number) {
            return None;
        }
        let (name, addr) = (self.name(number), known.addr);
        if known.up {
            let problem = match known.answers_without_lanes() {
                true => Problem::NoDataConnection { name, addr },
                false => Problem::Unreachable { name, addr },
            };
            return Some(problem.of_member(number).since(known.lane_since));
        }
        let member = self.ring.member(number);
        let leaves = member.is_some_and(|member| member.leaving);
        let is_reborn = member.is_some_and(|member| self.ring.is_reborn(member));
        let replacement = member.and_then(|member| self.replacement(member));
        let back = replacement.unwrap_or_else(|| self.recovery_advice(&[number], false));
        let dialled = self.me.dialled.get(&addr).copied();
        if let Some((addr, why)) = self.address_fault(known) {
            let problem = Problem::UnusableAddress { name, addr, why, is_member: true };
            return Some(problem.of_member(number).since(known.since));
        }
        let problem = match known.state() {
            _ if leaves && is_reborn => Problem::Replaced { name: known.name.clone() },
            _ if dialled == Some(Dialled::OtherSecret) => Problem::OtherSecret { name, addr },
            _ if leaves => Problem::LeavingDown { name },
            _ if self.runs_on_earlier_directory(number) => Problem::EarlierDirectory { name, addr },
            Some(MemberState::Alive) if known.unreachable => {
                // What a relay said is out of date once this node has lost the other members, too.
                let has_relay = self.members.others.values().any(RemoteMember::usable);
                Problem::LinkDown { name, addr, is_relayed: known.reached_by_relay && has_relay }
            }
            Some(MemberState::Left) => Problem::Stopped { name, addr, back },
            _ if known.is_heard_while_down(self.me.now) => {
                Problem::LinkDown { name, addr, is_relayed: false }
            }
            _ => Problem::Down { name, addr, back },
        };
        Some(problem.of_member(number).since(known.since))
    }

    /// Whether the node of a member that is down answers as the member that this one has replaced.
    fn runs_on_earlier_directory(&self, number: MemberNumber) -> bool {
        let Some(member) = self.ring.member(number) else { return false };
        let known = self.members.others.get(&number);
        if known.is_some_and(|known| known.has_lost_address_to_removed(self.me.now)) {
            return true;
        }
        let addr = |it: &Member| self.members.others.get(&it.number).map(|known| known.addr);
        self.ring.members.iter().any(|old| {
            let old_addr = addr(old).unwrap_or(self.members.local.addr);
            old.became(member) && self.is_up(old.number) && addr(member) == Some(old_addr)
        })
    }

    /// Why a member that answers does not store writes in time, if it does not.
    pub fn stall(&self, number: MemberNumber) -> Option<Found> {
        let is_avoided = self.members.is_avoided(number);
        let problem = match self.members.stall_of(number) {
            Some(cause) => Problem::Stalled { name: self.name(number), cause, is_avoided },
            None if self.members.has_stalled_lane(number) => {
                let addr = self.members.others.get(&number)?.addr;
                Problem::LaneStalled { name: self.name(number), addr, is_avoided }
            }
            None => {
                let other = self.name(self.members.broken_link_of(number)?);
                Problem::LinkOfOthers { name: self.name(number), other }
            }
        };
        Some(problem.of_member(number))
    }

    /// The address that a member advertises and what is wrong with it, if that is why the member counts
    /// as down although it runs.
    fn address_fault(&self, known: &RemoteMember) -> Option<(SocketAddr, JoinRefusal)> {
        let addr = known.essentials.filter(|_| known.is_heard_while_down(self.me.now))?.addr;
        if addr.ip().is_loopback() && !self.members.local.addr.ip().is_loopback() {
            return Some((addr, JoinRefusal::Loopback));
        }
        let mut others = self.members.others.values();
        let is_own =
            addr == self.members.local.addr && self.members.has_first_address(self.members.me);
        (is_own || others.any(|it| it.up && it.addr == addr)).then_some((addr, JoinRefusal::Taken))
    }

    /// Reports a member that may have forgotten votes. `all` lists every such member.
    pub fn votes_lost(&self, number: MemberNumber, all: &[MemberNumber]) -> Found {
        let rest = self.ring.members.iter().filter(|member| !all.contains(&member.number));
        let rest =
            Vec::from_iter(rest.map(|member| member_names::command_name(self.ring, member.number)));
        let enough = quorum(self.ring, |id| {
            self.ring.member_by_id(id).is_some_and(|member| !all.contains(&member.number))
        });
        let way = match rest.is_empty() {
            _ if enough => Rejoin::Restart,
            true => Rejoin::KeepId,
            false => Rejoin::Force(rest),
        };
        Problem::VotesLost { name: self.name(number), way }.of_member(number)
    }

    /// What holds back the preparation or the pruning of history.
    pub fn history(&self) -> Option<Found> {
        self.history_without_room().or_else(|| self.history_in_progress())
    }

    fn history_without_room(&self) -> Option<Found> {
        self.ring.policies.preparation()?;
        let is_replica =
            |it: &MemberNumber| self.ring.partitions.iter().any(|at| at.row.contains(it));
        let numbers = self.ring.members.iter().map(|member| member.number);
        let full =
            Vec::from_iter(numbers.filter(|it| self.members.lacks_room(*it) && is_replica(it)));
        let bucket = match self.ring.policies.retentions() {
            [(pattern, _)] => Some(pattern.to_string()),
            _ => None,
        };
        let problem = Problem::HistoryLacksRoom { full: self.names(&full), bucket };
        (!full.is_empty()).then(|| problem.of(Subject::Members(full)))
    }

    fn history_in_progress(&self) -> Option<Found> {
        let members = self.all_down();
        let down = self.names(&members);
        let problem = match self.ring.policies.preparation() {
            Some(_) => Problem::PreparesHistory { down },
            None if self.ring.policies.has_history() && !down.is_empty() => {
                Problem::HistoryNotPruned { down }
            }
            None => return None,
        };
        Some(problem.of(if members.is_empty() { Subject::Node } else { Subject::Members(members) }))
    }

    /// Partitions with fewer replicas than they should have, in all or in each zone.
    pub fn few_replicas(&self) -> Vec<Found> {
        let groups = wanted_by_group(self.ring).into_iter();
        groups.filter_map(|(zone, wanted)| self.few_replicas_in(zone, wanted)).collect()
    }

    fn few_replicas_in(&self, zone: Option<&str>, wanted: usize) -> Option<Found> {
        let lacks = |at: &&Partition| self.ring.count_in(&at.row, zone) < wanted;
        let short = self.ring.partitions.iter().filter(lacks);
        let rests = |at: &&Partition| at.goal.is_none() && at.change.is_none();
        let (count, coming) = (short.clone().count(), !short.clone().any(|at| rests(&at)));
        let problem = Problem::FewReplicas { count, zone: zone.map(str::to_owned), wanted, coming };
        (count > 0).then(|| problem.of(Subject::Partitions(count as u32, Vec::new())))
    }

    /// Reports members that have no data, or too little although no rebalancing is in progress.
    pub fn shares(&self) -> Vec<Found> {
        let rests = |at: &Partition| at.goal.is_none() && at.change.is_none();
        let rests = self.ring.partitions.iter().all(rests);
        let shares = shares(self.ring);
        let share = |(member, fair): (&Member, f64)| {
            let number = member.number;
            // A member that is down is given nothing, whatever is applied.
            if !self.is_up(number) || !self.ring.may_hold(member) {
                return None;
            }
            let name = self.name(number);
            let has = f64::from(shares.get(&number).copied().unwrap_or(0));
            if is_staged(self.ring, member) {
                Some(Problem::Staged { name }.of_member(number))
            } else if rests && has_little(has, fair) {
                Some(Problem::LittleData { name }.of_member(number))
            } else {
                None
            }
        };
        self.ring.members.iter().zip(ideal(self.ring)).filter_map(share).collect()
    }

    /// Reports replicas that share a zone, if an operator has named zones.
    pub fn zones(&self) -> Option<Found> {
        let zones = self.ring.members.iter().map(|member| member.zone.as_str());
        let named = zones.filter(|zone| !zone.is_empty());
        let (count, named) = (named.clone().count(), named.collect::<BTreeSet<_>>());
        let shared = self.ring.partitions.iter().filter(|at| shares_zone(self.ring, &at.row));
        let (shared, of, wanted) = (shared.count(), self.ring.partitions.len(), self.ring.wanted());
        let problem = match Vec::from_iter(&named)[..] {
            _ if shared == 0 => return None,
            [zone] if count == self.ring.members.len() => {
                Problem::OneZone { zone: (*zone).to_owned() }
            }
            [] | [_] => return None,
            // Copies that are counted by zone share zones on purpose.
            _ if self.ring.counts_by_zone() => return None,
            [_, _, ..] => {
                let zones = (named.len() < wanted).then_some(named.len());
                Problem::SharedZones { count: shared, of, zones, wanted }
            }
        };
        Some(problem.of(Subject::Partitions(shared as u32, Vec::new())))
    }
}
