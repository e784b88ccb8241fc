//! Asks the other members whether they miss a member too, before the leader replaces it by name.
//!
//! The leader's own view is not enough, because only its link to that member may be broken. The
//! questions are hellos with `seeks`, which members answer with their sighting.
//!
//! Invariant: only recent answers count. `joiners` says which members are in question.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringdove_protocol::ring::{MemberNumber, NodeId};
use ringdove_protocol::wire::datagram::{FoundingStage, Hello, Sighting, SoughtMember};

use super::{Core, Phase};
use crate::event::{Effect, Now};
use crate::gossip::{MISSING_AFTER, Membership};
use crate::register::quorum;

/// The time between two rounds of questions.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// How long an answer counts.
const ANSWER_VALIDITY: Duration = Duration::from_secs(3);

/// The leader's questions about missing members, and the answers.
#[derive(Debug, Default)]
pub(crate) struct DownPoll {
    /// For each member in question, the members that miss it too, and when they last said so.
    missed_by: BTreeMap<MemberNumber, BTreeMap<NodeId, Now>>,
    next_round: Now,
}

/// The round number of the questions about a member. An answer repeats it, and does not otherwise
/// say which member it is about. The other hellos of members have round 0.
fn round_of(member: MemberNumber) -> u64 {
    u64::from(member.0) + 1
}

impl DownPoll {
    /// Whether this node misses a member, and enough others do to make a quorum.
    pub(super) fn is_missed_by_quorum(
        &self,
        members: &Membership,
        member: MemberNumber,
        now: Now,
    ) -> bool {
        let misses = |id: NodeId| {
            let said_at = self.missed_by.get(&member).and_then(|by| by.get(&id));
            id == members.local.id || said_at.is_some_and(|at| now <= *at + ANSWER_VALIDITY)
        };
        members.is_missing(member, now) && quorum(&members.ring, misses)
    }

    /// Records a hello, if it answers a question.
    pub(super) fn on_hello(&mut self, members: &Membership, hello: &Hello, now: Now) {
        let FoundingStage::Founded { cluster, .. } = hello.stage else { return };
        let sender = hello.card.id;
        if !hello.answer
            || cluster != members.ring.cluster
            || members.ring.member_by_id(sender).is_none()
        {
            return;
        }
        let mut polls = self.missed_by.iter_mut();
        let Some((_, missed_by)) = polls.find(|(it, _)| round_of(**it) == hello.round) else {
            return;
        };
        let misses = match hello.sighting {
            Some(Sighting::Down { for_ms }) => Duration::from_millis(for_ms) >= MISSING_AFTER,
            Some(Sighting::Up { .. } | Sighting::Absent) | None => false,
        };
        if misses {
            missed_by.insert(sender, now);
        } else {
            missed_by.remove(&sender);
        }
    }
}

impl Core {
    /// Sends a round of questions if one is due, and this node is the leader.
    pub(crate) fn poll_for_missing_namesakes(&mut self) {
        let Phase::Member(members) = &self.phase else { return };
        let now = self.me.now;
        let awaited = self.ready_joiners().filter_map(|card| self.awaited_namesake(card));
        let asked: BTreeSet<MemberNumber> = awaited
            .filter(|it| members.is_missing(*it, now) && members.leader() == members.me)
            .collect();
        self.down_poll.missed_by.retain(|member, _| asked.contains(member));
        if asked.is_empty() || now < self.down_poll.next_round {
            return;
        }
        self.down_poll.next_round = now + ROUND_INTERVAL;
        for member in asked.iter().filter_map(|number| members.ring.member(*number)) {
            self.down_poll.missed_by.entry(member.number).or_default();
            // With a name, the answer could be about another member that has it too.
            let sought = SoughtMember { id: member.id, name: String::new() };
            for other in members.others.values().filter(|known| known.up) {
                let question = Hello {
                    round: round_of(member.number),
                    seeks: Some(sought.clone()),
                    ..self.member_hello(members, other.addr)
                };
                self.effects.push(Effect::hello(other.addr, question));
            }
        }
    }
}
