//! The switch of the whole cluster to a newer protocol.
//!
//! 1. **Offer.** Every heartbeat carries the newest protocol that its sender speaks, and the newest
//!    that it would switch to.
//! 2. **Commit.** Once the leader has a newer offer from the running process of every member, it
//!    asks them to commit. Each member saves the protocol, so that older releases refuse its
//!    directory, and then reports that.
//! 3. **Switch.** Once every member has committed, the leader proposes a ring with that protocol.
//!
//! An offer alone is not enough, because its process may have been replaced by an older release a
//! moment later. That member never commits, so the cluster stays as it is.
//!
//! Invariant: when a ring has a protocol, no member of that ring can run a release without it.
//! `proposal` sets the protocol of a new cluster, and `outdated` refuses old nodes afterwards.

use std::collections::BTreeMap;

use ringdove_protocol::ring::{MemberNumber, Ring};
use ringdove_protocol::wire::PROTOCOL_MAX;
use ringdove_protocol::wire::gossip::Protocols;

use super::leadership::Leadership;
use crate::core::{Core, Phase};
use crate::event::Effect;
use crate::gossip::Membership;
use crate::problems::{Found, Holdback, Problem, Subject};
use crate::register::successor;

/// How many members the leader probes at a time to learn their offer or commitment.
const PROBED_AT_ONCE: usize = 16;

/// The protocols that a member announces, if it is up and its running process has been heard from.
fn protocols_of(members: &Membership, number: MemberNumber) -> Option<Protocols> {
    if number == members.me {
        return Some(members.local.protocols);
    }
    members.others.get(&number).filter(|known| known.up)?.protocols()
}

/// The newest protocol that all members of the ring offer, if the ring does not have it yet.
fn offered(members: &Membership, ring: &Ring) -> Option<u16> {
    let mut offers = ring.members.iter().map(|member| protocols_of(members, member.number));
    let oldest = offers.try_fold(PROTOCOL_MAX, |oldest, it| Some(oldest.min(it?.offers)))?;
    (oldest > ring.protocol).then_some(oldest)
}

/// Commits this node to a newer protocol if the leader asks for that. On the leader, asks the
/// others.
pub(crate) fn prepare(core: &mut Core, leadership: &Leadership) {
    // The cheap test comes first: nearly all the time there is nothing to switch to.
    let is_behind = core.register.ring().is_some_and(|ring| ring.protocol < PROTOCOL_MAX);
    let leads = is_behind && leadership.is_active_leader(core);
    let Phase::Member(members) = &mut core.phase else { return };
    let asks = if leads { offered(members, &members.ring).unwrap_or(0) } else { 0 };
    members.local.protocols.asks = asks;
    if leads {
        // In a large cluster the leader would otherwise wait minutes for its turn to probe each
        // member.
        let lags = |it: Option<Protocols>| it.is_none_or(|it| it.committed < asks);
        let lagging =
            members.others.iter().filter(|(_, known)| known.up && lags(known.protocols()));
        for number in Vec::from_iter(lagging.map(|(number, _)| *number).take(PROBED_AT_ONCE)) {
            members.call(core.me.now, number, &mut core.effects);
        }
    }
    let asked = asks.max(std::mem::take(&mut members.asked_to_commit));
    // A member that was restarted with `--hold-protocol` since its offer must not commit.
    if core.me.state.protocol < asked && asked <= members.local.protocols.offers {
        core.me.state.protocol = asked;
        let sentence = format!(
            "all members speak protocol {asked}, so the cluster switches to it; from now on older releases \
             refuse this data directory"
        );
        core.effects.push(Effect::Log(log::Level::Warn, sentence));
        // Heartbeats report the commitment only once this state is on the disk.
        core.persist(false);
    }
}

/// The ring after `ring` with a newer protocol, if every member has committed to one.
pub(crate) fn switched(members: &Membership, ring: &Ring) -> Option<Ring> {
    let protocol = offered(members, ring)?;
    let committed =
        |number| protocols_of(members, number).is_some_and(|it| it.committed >= protocol);
    // Nothing else changes in this ring, so it has exactly the members that were checked.
    let all = ring.members.iter().all(|member| committed(member.number));
    all.then(|| Ring { protocol, ..successor(ring) })
}

/// Why a member keeps the cluster from switching to this release's protocol, if it does.
fn holdback(members: &Membership, number: MemberNumber) -> Option<Holdback> {
    match protocols_of(members, number) {
        _ if members.ring.protocol >= PROTOCOL_MAX => None,
        None if !members.is_up(number) => Some(Holdback::Down),
        None => Some(Holdback::Unheard),
        Some(it) if it.speaks < PROTOCOL_MAX => Some(Holdback::OlderRelease),
        Some(it) if it.offers < PROTOCOL_MAX => Some(Holdback::Held),
        Some(_) => None,
    }
}

/// What `members` notes about a member that holds the switch back.
pub(crate) fn note(members: &Membership, number: MemberNumber) -> Option<String> {
    // The member's two-letter state already shows that it is down.
    let why = holdback(members, number).filter(|why| *why < Holdback::Down)?;
    let problem = Problem::SwitchWaits { why, names: vec![members.name_of(number)] };
    Some(problem.of_member(number).sentence())
}

/// The members that hold the switch back, grouped by the reason.
pub(crate) fn problems(members: &Membership) -> Vec<Found> {
    if members.ring.protocol >= PROTOCOL_MAX {
        return Vec::new();
    }
    let mut groups: BTreeMap<Holdback, Vec<MemberNumber>> = BTreeMap::new();
    for member in &members.ring.members {
        if let Some(why) = holdback(members, member.number) {
            groups.entry(why).or_default().push(member.number);
        }
    }
    if groups.is_empty() {
        groups.insert(Holdback::Deciding, Vec::new());
    }
    let found = |(why, numbers): (Holdback, Vec<MemberNumber>)| {
        let mut names = Vec::from_iter(numbers.iter().map(|number| members.name_of(*number)));
        names.sort();
        Problem::SwitchWaits { why, names }.of(Subject::Members(numbers))
    };
    groups.into_iter().map(found).collect()
}
