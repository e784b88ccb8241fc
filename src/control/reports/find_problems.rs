//! Collects the problems that `status`, `doctor` and `members` report. Each kind is detected by one
//! line of [`Control::problems`] or of a function that it calls.
//!
//! Invariant: problems depend only on the ring, on what is known of its members, and on this node
//! itself.

use std::collections::BTreeSet;
use std::time::Duration;

use ringdove_protocol::ring::{Member, MemberNumber};
use ringdove_protocol::wire::datagram::FounderInfo;

use super::availability::Availability;
use super::clocks;
use super::secrecy;
use super::unreadable;
use crate::Control;
use crate::core::Phase;
use crate::discovery::foreign_nodes::loopback;
use crate::event::Dialled;
use crate::founding::Waiting;
use crate::gossip::{Ignored, Membership, RemoteMember};
use crate::leader::leadership::NoLeader;
use crate::leader::ring_driver::left_message;
use crate::leader::upgrade;
use crate::local_node::notice::Severity;
use crate::problems::{Diagnosis, Found, Problem, Subject};
use crate::register::Fork;
use crate::ring_analysis::member_names::command_name;

/// A disk that will be full within this time is a problem.
const DISK_FULL_WARNING: Duration = Duration::from_secs(24 * 3600);
/// The time that members have to answer after this node's start or move, before their addresses are
/// doubted.
const FIRST_ANSWER_TIME: Duration = Duration::from_secs(2);

impl Control {
    /// Every problem, the most severe first.
    pub(crate) fn problems(&self) -> Vec<Found> {
        let mut found = match &self.core.phase {
            Phase::Left(ring) => {
                vec![Problem::HasLeft(left_message(&self.core, ring)).of(Subject::Node)]
            }
            Phase::Member(members) => self.problems_of_member(members),
            Phase::New | Phase::Booting | Phase::Founding(_) => {
                let mut dialled = self.core.me.dialled.values();
                let problem = match self.successor_wait() {
                    Some((waits, next)) => Problem::Restored { waits, next },
                    None if dialled.any(|it| *it == Dialled::OtherSecret) => {
                        Problem::LockedOut(self.waiting())
                    }
                    None => Problem::NoCluster(self.waiting()),
                };
                vec![problem.of(Subject::Node)]
            }
        };
        let members = match &self.core.phase {
            Phase::Member(members) => Some(&**members),
            _ => None,
        };
        found.extend(self.outdated.problems(&self.core));
        let foreign = self.foreign_nodes.problems(&self.core);
        // A stray node should join the other cluster, and not grow one of its own.
        if foreign.iter().any(|problem| matches!(problem, Problem::OtherCluster { .. })) {
            found.retain(|it| !matches!(it.problem, Problem::OnlyCopy { .. }));
        }
        found.extend(foreign.into_iter().map(|problem| problem.of(Subject::Node)));
        found.extend(secrecy::problems(&self.core, members));
        found.extend(loopback(&self.core).map(|problem| problem.of(Subject::Node)));
        let here = members.map_or(Subject::Node, |members| Subject::Members(vec![members.me]));
        let notices = self.core.notices.iter().cloned();
        found.extend(notices.map(|notice| Problem::Notice(notice).of(here.clone())));
        found.sort_by_key(|found| found.problem.severity());
        found
    }

    /// What this node waits for, while it is in no cluster.
    pub(crate) fn waiting(&self) -> Waiting {
        match (self.core.persistence.refusal(), &self.core.phase) {
            (_, Phase::Left(ring)) => Waiting::on(left_message(&self.core, ring)),
            (Some((_, why)), _) => Waiting {
                facts: format!("waiting for the disk: the ring state cannot be written: {why}"),
                remedies: vec!["free space on the disk, or replace it".to_owned()],
            },
            (None, Phase::New | Phase::Booting) => {
                Waiting::on("waiting for the disk to save the boot counter")
            }
            (None, Phase::Founding(_))
                if let Some(problem) = self.outdated.awaited_full_stop(&self.core) =>
            {
                Waiting::on(problem.of(Subject::Node).sentence().trim_end_matches('.'))
            }
            (None, Phase::Founding(founding)) => match self.successor_wait() {
                Some((waits, _)) => Waiting::on(waits),
                None => founding.waiting(&self.core.me),
            },
            (None, Phase::Member(_)) => Waiting::default(),
        }
    }

    /// What a restored node waits for, unless the members refuse it as they would any new node.
    fn successor_wait(&self) -> Option<(String, String)> {
        let Phase::Founding(founding) = &self.core.phase else { return None };
        self.succession.wait_reason(&self.core).filter(|_| !founding.is_refused(&self.core.me))
    }

    fn problems_of_member(&self, members: &Membership) -> Vec<Found> {
        let ring = members.ring_with_current_names();
        let decides = !matches!(
            self.leadership.leader(&self.core),
            Err(NoLeader::NoQuorum | NoLeader::Forked)
        );
        let present = self.succession.recent.present(&self.core);
        let earlier = present.map(|(id, past, _)| (id, past.ids.as_slice())).collect();
        let waiting = self.core.ready_joiners().filter(|it| ring.member_by_id(it.id).is_none());
        let awaited = waiting.filter_map(|it| self.core.replaced_by(&members.ring, it)).collect();
        let diagnosis =
            Diagnosis { members, ring: &ring, decides, me: &self.core.me, earlier, awaited };
        let mut found = self.forks(&diagnosis);
        if self.core.register.fork().is_some_and(Fork::is_forced) {
            // This node's ring has been replaced, so none of its other problems can be fixed.
            return found;
        }
        if let Some(problem) = self.succession.waiting_rollback(&self.core, &ring) {
            // The usual advice on members that are down would exclude the restored ones.
            found.push(problem.of(Subject::Node));
            return found;
        }
        found.extend(
            self.succession.other_lineage(&self.core).map(|problem| problem.of(Subject::Node)),
        );
        let replaced = self.quorum_replaced(&diagnosis);
        // Before the advice to force an epoch, which would split a cluster that has only moved.
        found.extend(self.moved(&diagnosis));
        found.extend(self.leaderless(&diagnosis, &replaced));
        found.extend(self.core.persistence.refusal().map(|(since, why)| {
            Problem::StateNotSaved(why.to_owned()).of_member(members.me).since(since)
        }));
        found.extend(self.strangers(members));
        let votes_lost = self.votes_lost(members);
        found.extend(votes_lost.iter().map(|number| diagnosis.votes_lost(*number, &votes_lost)));
        let missed: BTreeSet<MemberNumber> =
            self.core.recovering.values().flat_map(|it| it.missed.iter().copied()).collect();
        for (number, known) in &members.others {
            // Another problem already explains why such a member is down.
            let is_told = replaced.contains(number)
                || missed.contains(number)
                || self.outdated.runs_at(known.addr)
                || !known.up && self.foreign_nodes.runs_at(known.addr, self.core.me.now);
            let problem = match self.waiting_successor(&diagnosis, *number) {
                Some(FounderInfo { name, addr, .. }) => {
                    let (name, addr) = (name.clone(), *addr);
                    Some(Problem::AwaitsAdmission { name, addr }.of_member(*number))
                }
                None => diagnosis.member(*number, known),
            };
            found.extend(problem.filter(|_| !is_told));
            // If no member can lead, that is reported above.
            let cannot_lead = known.up && known.cannot_lead && decides && !known.rolled_back;
            found.extend(cannot_lead.then(|| {
                let (name, addr) = (diagnosis.name(*number), known.addr);
                Problem::CannotLead { name, addr }.of_member(*number)
            }));
        }
        found.extend(members.by_age.iter().filter_map(|number| diagnosis.stall(*number)));
        found.extend(members.by_age.iter().filter_map(|number| diagnosis.slowness(*number)));
        found.extend(notices_of_members(members));
        found.extend(clocks::problems(members));
        let behind = self.core.recovering.iter().filter(|(_, it)| it.slots == 0 && it.behind > 0);
        found.extend(behind.map(|(number, it)| {
            let (name, slots) = (diagnosis.name(*number), it.behind);
            Problem::MissedWrites { name, slots }.of_member(*number)
        }));
        let recovering = self.core.recovering.iter().filter(|(_, it)| it.slots > 0);
        found.extend(recovering.map(|(number, it)| {
            let missed: Vec<MemberNumber> = it.missed.iter().copied().collect();
            let (name, back) = (diagnosis.name(*number), diagnosis.recovery_advice(&missed, true));
            let (slots, names) = (it.slots, diagnosis.names(&missed));
            let about = [*number].into_iter().chain(missed).collect();
            Problem::CatchingUp { name, slots, missed: names, back }.of(Subject::Members(about))
        }));
        found.extend(self.core.recovering.iter().filter_map(|(number, it)| {
            let (name, limit) = (diagnosis.name(*number), it.full_key_memory?);
            Some(Problem::KeysFull { name, limit }.of_member(*number))
        }));
        let others = members.others.iter().filter(|(number, _)| members.is_up(**number));
        let backlogs = others.map(|(number, known)| (*number, known.expiry_backlog_s));
        let backlogs = backlogs.chain([(members.me, members.local.expiry_backlog_s)]);
        found.extend(backlogs.filter(|(_, seconds)| *seconds > 0).map(|(number, seconds)| {
            Problem::ExpiryBacklog { name: diagnosis.name(number), seconds }.of_member(number)
        }));
        found.extend(unreadable::problems(&self.core, &ring));
        found.extend(super::copying::problems(&self.core, members));
        found.extend(members.read_only().map(|(number, disks)| {
            Problem::ReadOnly { name: diagnosis.name(number), disks }.of_member(number)
        }));
        // A full disk is reported above.
        let takes_writes = members.takes_writes(members.me);
        let soon =
            self.core.disk_full_in.filter(|after| *after < DISK_FULL_WARNING && takes_writes);
        found.extend(soon.map(|after| {
            Problem::FillsUp { name: diagnosis.name(members.me), after }.of_member(members.me)
        }));
        let leaving = ring.members.iter().filter(|member| member.leaving);
        found.extend(leaving.filter_map(|member| diagnosis.leaving_without_data(member.number)));
        let former = self.core.me.state.former.as_ref();
        let is_later = |id| former.is_some_and(|it| it.later_members.contains(&id));
        found.extend(ring.away.iter().map(|away| diagnosis.left_away(away, is_later(away.id))));
        found.extend(self.actor_gc.problem(&self.core, &diagnosis));
        found.extend(diagnosis.placement());
        found.extend(diagnosis.breakage());
        found.extend(diagnosis.few_replicas());
        found.extend(diagnosis.history());
        let few = Availability::of(members, &self.core.recovering).unwritable;
        found.extend(
            (few > 0).then(|| {
                Problem::FewWritable { count: few }.of(Subject::Partitions(few, Vec::new()))
            }),
        );
        let partitions = diagnosis.partitions(&self.core.step_times);
        let waits = partitions.iter().any(|found| found.problem.code() == Problem::Paused.code());
        found.extend((ring.paused && !waits).then(|| Problem::Paused.of(Subject::Node)));
        found.extend(partitions);
        found.extend(upgrade::problems(members));
        found.extend(diagnosis.shares());
        found.extend(diagnosis.same_names());
        found.extend(diagnosis.zones());
        if let [_] = ring.members.as_slice() {
            found.push(Problem::OnlyCopy { addr: members.local.addr }.of(Subject::Node));
        }
        found
    }

    /// Rings that conflict with this node's.
    fn forks(&self, diagnosis: &Diagnosis<'_>) -> Vec<Found> {
        let members = diagnosis.members;
        let two = members.forks().map(|known| {
            let problem = Problem::TwoRings { with: known.name.clone(), epoch: known.epoch };
            match diagnosis.ring.member_by_id(known.id) {
                Some(member) => problem.of_member(member.number),
                None => problem.of(Subject::Node),
            }
        });
        // Heartbeats show two rings of one epoch, but not these.
        let fork = self.core.register.fork().filter(|fork| fork.mine.epoch != fork.other.epoch);
        let forked = fork.map(|fork| {
            let member = diagnosis.ring.member_by_id(fork.who);
            let with = member.map_or_else(|| fork.who.to_string(), |it| it.name.clone());
            let problem = Problem::Forked { with, fork: *fork };
            member.map_or(problem.clone().of(Subject::Node), |it| problem.of_member(it.number))
        });
        two.chain(forked).collect()
    }

    /// Reports that this node has another address than the ring has for it, and lacks a quorum
    /// because it has not heard from some members since it has had that address. Those may have moved, too.
    fn moved(&self, diagnosis: &Diagnosis<'_>) -> Option<Found> {
        let members = diagnosis.members;
        let (from, to) = (diagnosis.ring.member(members.me)?.addr, members.local.addr);
        let moved_at = self.core.me.moved_at;
        let unheard = members.others.iter().filter(|(_, known)| {
            !known.up
                && known.last_heard.is_none_or(|heard| heard < moved_at)
                && self.core.me.now >= known.since.max(moved_at) + FIRST_ANSWER_TIME
        });
        let unheard = Vec::from_iter(unheard.map(|(number, _)| *number));
        let is_lost = from != to && !unheard.is_empty() && !self.core.has_quorum();
        let names = diagnosis.names(&unheard);
        is_lost.then(|| Problem::Moved { from, to, names }.of(Subject::Members(unheard)))
    }

    /// Reports why there is no leader. A fork is left out, because it has a report of its own.
    fn leaderless(&self, diagnosis: &Diagnosis<'_>, replaced: &[MemberNumber]) -> Option<Found> {
        let members = diagnosis.ring.members.iter();
        match self.leadership.leader(&self.core) {
            Ok(_) | Err(NoLeader::Forked) => None,
            Err(NoLeader::Waiting) => Some(Problem::NoLeaderYet.of(Subject::Node)),
            // Those members are reported, and neither the network nor a forced ring would help.
            Err(NoLeader::NoQuorum) if self.outdated.awaited_full_stop(&self.core).is_some() => {
                None
            }
            Err(NoLeader::NoQuorum) if !replaced.is_empty() => {
                let left = members.filter(|member| diagnosis.is_up(member.number));
                let left = left.map(|member| command_name(diagnosis.ring, member.number)).collect();
                let gone = diagnosis.names(replaced);
                let problem = Problem::QuorumReplaced { gone, left };
                Some(problem.of(Subject::Members(replaced.to_vec())))
            }
            Err(NoLeader::NoQuorum) => {
                // A member whose successor waits is not gone: its data is still there.
                let left = members.filter(|member| {
                    diagnosis.is_up(member.number)
                        || self.waiting_successor(diagnosis, member.number).is_some()
                });
                let left = left.map(|member| command_name(diagnosis.ring, member.number)).collect();
                let running = diagnosis.names(&diagnosis.running_but_down());
                let has_moved = self.moved(diagnosis).is_some();
                Some(Problem::NoQuorum { left, running, has_moved }.of(Subject::Node))
            }
        }
    }

    /// The members that are down, if there is no quorum without them and each of them has come back
    /// with a new node ID. Such a node has no vote, and waits to be admitted.
    fn quorum_replaced(&self, diagnosis: &Diagnosis<'_>) -> Vec<MemberNumber> {
        if self.leadership.leader(&self.core) != Err(NoLeader::NoQuorum) {
            return Vec::new();
        }
        let down = diagnosis.ring.voters().filter(|member| !diagnosis.is_up(member.number));
        let anew = |member: &Member| self.waiting_successor(diagnosis, member.number).is_some();
        let all = down.clone().all(anew);
        down.filter(|_| all).map(|member| member.number).collect()
    }

    /// The node that waits to be admitted in place of a member that is down.
    fn waiting_successor(
        &self,
        diagnosis: &Diagnosis<'_>,
        number: MemberNumber,
    ) -> Option<&FounderInfo> {
        let ring = &diagnosis.members.ring;
        let mut waiting =
            self.core.ready_joiners().filter(|card| ring.member_by_id(card.id).is_none());
        let successor = waiting.find(|card| self.core.replaced_by(ring, card) == Some(number));
        successor.filter(|_| !diagnosis.is_up(number))
    }

    /// Members that may have forgotten votes.
    fn votes_lost(&self, members: &Membership) -> Vec<MemberNumber> {
        let forgot = self.core.register.kept().forgot.then_some(members.me);
        let known = members.others.iter().filter(|(_, known)| known.rolled_back);
        known.map(|(number, _)| *number).chain(forgot).collect()
    }

    /// Reports nodes that contact this one but are not members, or that use a member's ID or address.
    fn strangers(&self, members: &Membership) -> Vec<Found> {
        let last = |why| self.core.ignored.recent_sender(why, self.core.me.now);
        let doubled = members.others.iter().filter(|(_, known)| known.duplicated);
        let copies = last(Ignored::Doubled).into_iter().flat_map(|from| {
            doubled.clone().map(move |(number, known)| {
                Problem::CopyOfMember { name: known.name.clone(), from }.of_member(*number)
            })
        });
        let is_told = !self.foreign_nodes.problems(&self.core).is_empty();
        let foreign = last(Ignored::Foreign).filter(|_| !is_told);
        let foreign = foreign.map(|from| Problem::ForeignHeartbeats { from });
        let stranger = last(Ignored::Stranger)
            .filter(|_| !self.core.ignored.was_stranger_admitted(&members.ring))
            .map(|from| Problem::NotAMember { node: self.core.ignored.stranger_at(from) });
        let addr = members.local.addr;
        // If this node was there first, and the other does not answer there, the other is at fault.
        let is_suspect = !members.has_first_address(members.me);
        let runs = |known: &RemoteMember| {
            known.up || is_suspect && known.is_heard_while_down(self.core.me.now)
        };
        let shared = members.others.values().find(|known| runs(known) && known.addr == addr);
        let shared = shared.map(|known| Problem::SharedAddress { name: known.name.clone(), addr });
        let refused = self.core.refused_joiners().map(|(card, why)| Problem::UnusableAddress {
            name: card.name.clone(),
            addr: card.addr,
            why,
            is_member: false,
        });
        let others = foreign.into_iter().chain(stranger).chain(shared).chain(refused);
        let others = others.map(|it| it.of(Subject::Node));
        copies.chain(others).collect()
    }
}

/// The notices that other members have reported in their heartbeats.
fn notices_of_members(members: &Membership) -> impl Iterator<Item = Found> {
    members.others.iter().filter(|(_, known)| known.up).filter_map(|(number, known)| {
        let severity = known.notices.iter().map(|(grade, _)| Severity::of_grade(*grade)).min()?;
        let codes = known.notices.iter().map(|(_, code)| code.clone()).collect();
        let (name, addr) = (known.name.clone(), known.addr);
        Some(Problem::NoticesOfMember { name, addr, codes, severity }.of_member(*number))
    })
}
