//! The emergent leader, which drives ring changes, as this node sees it.
//!
//! There is no election. The leader is the oldest member that is up, in this node's own view. It
//! waits a while before it takes over, so that a short outage of an older member does not count. It
//! also needs a quorum that answers, because nothing can be decided without one.
//!
//! A member may answer others and still be unable to lead, because it reaches too few members or
//! cannot save its votes. If that lasts, it says so in its gossiped details, and the others skip it
//! until it says otherwise. If all members say so, none is skipped.
//!
//! Invariant: two leaders cost duplicated work, but never produce two rings, because the register
//! prevents that. So members need not agree on the leader. What a leader does is in `ring_driver`.

use std::time::Duration;

use ringdove_protocol::ring::MemberNumber;
use ringdove_protocol::wire::gossip::StallCause;

use crate::core::{Core, Phase};
use crate::event::{Effect, Now};
use crate::gossip::RemoteMember;

/// How long a member must have been the candidate before it leads, if an older member is down or
/// skipped.
const TAKEOVER_DELAY: Duration = Duration::from_secs(5);
/// How long the oldest member of all waits before it leads. It only has to see which others are up.
const STARTUP_DELAY: Duration = Duration::from_secs(1);
/// How long a member must have been unable to get a ring decided before it announces that.
const UNABLE_DELAY: Duration = Duration::from_secs(3);
/// After how many failed attempts a leader lets others try, and for how long.
const MAX_FAILED_ATTEMPTS: u32 = 6;
const STEP_DOWN_TIME: Duration = Duration::from_secs(60);

/// This node's view of the leader, and its own ability to lead.
#[derive(Debug, Default)]
pub(crate) struct Leadership {
    /// The member that should lead, and since when. The time is known if the candidate is this
    /// node, or took over from an older member.
    candidate: Option<(MemberNumber, Option<Now>)>,
    /// Since when this node has been unable to get a ring decided.
    unable_since: Option<Now>,
    /// Until when this node lets others lead, after too many failed attempts.
    stepped_down_until: Option<Now>,
}

/// Why there is no leader, as this node sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NoLeader {
    /// Too few members answer: nothing can be decided.
    NoQuorum,
    /// The oldest reachable member waits for an older one to return.
    Waiting,
    /// A ring was seen that does not match this node's.
    Forked,
}

impl NoLeader {
    /// The reason, worded as the end of a sentence.
    pub(crate) fn sentence(self) -> &'static str {
        match self {
            NoLeader::Forked => {
                "another member has a ring that does not match this node's; see `ringdove doctor`"
            }
            NoLeader::Waiting => {
                "the oldest reachable member is waiting for an older member to return"
            }
            NoLeader::NoQuorum => "too few members answer",
        }
    }
}

impl Leadership {
    /// Whether this node could get no ring decided at the last check.
    pub(crate) fn cannot_decide(&self) -> bool {
        self.unable_since.is_some()
    }
}

impl Leadership {
    /// The leader, or why there is none, as this node sees it.
    pub(crate) fn leader(&self, core: &Core) -> Result<MemberNumber, NoLeader> {
        let Phase::Member(members) = &core.phase else { return Err(NoLeader::NoQuorum) };
        let leader = members.leader();
        if core.register.fork().is_some() {
            return Err(NoLeader::Forked);
        }
        if !core.has_quorum() {
            return Err(NoLeader::NoQuorum);
        }
        let is_oldest =
            members.by_age.iter().find(|it| !members.replaced.contains(it)) == Some(&leader);
        // Others may still reach a member that this node does not.
        let silent = |known: &RemoteMember| !known.up && !known.unreachable;
        let silent = members.others.get(&leader).is_some_and(silent);
        // The oldest member of all has no older one to wait for.
        if !silent && (is_oldest || self.has_led(core, leader, TAKEOVER_DELAY)) {
            Ok(leader)
        } else {
            Err(NoLeader::Waiting)
        }
    }

    /// Whether this node must drive ring changes now.
    pub(crate) fn is_active_leader(&self, core: &Core) -> bool {
        let Phase::Member(members) = &core.phase else { return false };
        // The cheap test comes first: most members never lead, and counting a quorum visits all
        // members.
        self.has_led(core, members.me, STARTUP_DELAY) && self.leader(core) == Ok(members.me)
    }

    /// Whether a member has been the candidate for at least `wait`.
    fn has_led(&self, core: &Core, leader: MemberNumber, wait: Duration) -> bool {
        let noted = self.candidate.filter(|(one, _)| *one == leader);
        noted.is_some_and(|(_, since)| since.is_none_or(|since| core.me.now >= since + wait))
    }

    /// Updates the candidate for leader, and whether this node is able to lead.
    pub(crate) fn update(&mut self, core: &mut Core) {
        let now = core.me.now;
        let rests = self.stepped_down_until.is_some_and(|until| now < until);
        // Such a node stays up, but cannot save a vote.
        let is_disk_hung = matches!(&core.phase, Phase::Member(members) if members.stall_of(members.me) == Some(StallCause::HungDisk));
        let hindered = core.register.fork().is_some()
            || core.register.kept().forgot
            || core.persistence.refusal().is_some()
            || is_disk_hung
            || !core.has_quorum();
        let unable_since = hindered.then(|| self.unable_since.unwrap_or(now));
        self.unable_since = unable_since;
        let replaced = replaced(core);
        let Phase::Member(members) = &mut core.phase else { return };
        members.replaced = replaced;
        // The flag reaches all members by gossip, so a brief problem is not announced.
        let unable = rests || unable_since.is_some_and(|since| now >= since + UNABLE_DELAY);
        if unable && !members.local.cannot_lead && members.leader() == members.me {
            let sentence = "this node cannot lead now; another member will".to_owned();
            core.effects.push(Effect::Log(log::Level::Warn, sentence));
        }
        members.set_cannot_lead(now, unable);
        let leader = members.leader();
        let before = self.candidate.map(|(one, _)| one);
        if before != Some(leader) {
            // A member that has left the ring was older, too.
            let age = |number| members.ring.member(number).map(|it| (it.since, it.number));
            // The takeover delay is for a younger member. An older one that returns is the leader
            // at once, and this node always waits before it acts itself.
            let follows = before.is_some_and(|before| age(before) < age(leader));
            let noted = follows || leader == members.me;
            self.candidate = Some((leader, noted.then_some(now)));
        }
    }

    /// Steps down for a while after too many attempts without a new ring, because another member
    /// may do better.
    pub(super) fn note_failed_attempts(&mut self, core: &Core, times: u32) {
        if times > 0 && times.is_multiple_of(MAX_FAILED_ATTEMPTS) {
            self.stepped_down_until = Some(core.me.now + STEP_DOWN_TIME);
        }
    }
}

/// The members that will not return, because their nodes run under new IDs. Nobody waits for them to lead.
fn replaced(core: &Core) -> Vec<MemberNumber> {
    let Phase::Member(members) = &core.phase else { return Vec::new() };
    let ring = &members.ring;
    let waiting = core.ready_joiners().filter(|card| ring.member_by_id(card.id).is_none());
    let reborn =
        ring.members.iter().filter(|it| it.leaving && ring.is_reborn(it)).map(|it| it.number);
    waiting
        .filter_map(|card| core.replaced_by(ring, card))
        .chain(reborn)
        .filter(|it| !members.is_up(*it))
        .collect()
}
