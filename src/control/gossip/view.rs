//! The view of the members that the rest of the node gets.
//!
//! A member is up *for the data plane* if it is claimed to be alive, this node does not doubt it,
//! it answers this node directly, and its data lanes are not known to be broken. So a coordinator
//! stops picking a silent replica a second or so before all agree that it is down, and a broken
//! link affects only the two nodes at its ends. A member also stays up for a moment if this node
//! disputes the claim about it (`disputes`), and counts as down while it is avoided (`stalls`).
//!
//! Invariant: a view is published only when something in it has changed. `detector` and `claims`
//! decide which members are up.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ringdove_protocol::ring::{Epoch, Liveness as Opinion, MemberNumber, NodeId, Peer, Ring, View};
use ringdove_protocol::wire::gossip::{DiskSpace, DiskState, MemberState};

use super::{Membership, RemoteMember};
use crate::event::{Effect, Now, Route};
use crate::state::Moved;

/// The least time between two views that gossip causes, because a view is as long as the ring.
/// Events on this node itself are published at once.
const MIN_PUBLISH_INTERVAL: Duration = Duration::from_millis(20);

impl Membership {
    /// When the rest of the node must be told of changes.
    pub(super) fn publish_due(&self) -> Option<Now> {
        self.changed.then_some(self.next_publish)
    }

    /// Records whether the data lanes to a member are open, as the server reports it.
    pub fn lane(&mut self, member: MemberNumber, open: bool, now: Now, effects: &mut Vec<Effect>) {
        if let Some(known) = self.others.get_mut(&member) {
            if open {
                self.lane_checks.begin(now);
            } else {
                self.lane_checks.on_closed(now, member);
            }
            if known.lane != Some(open) {
                (known.lane, known.lane_since) = (Some(open), now);
            }
            (self.changed, self.next_publish) = (true, Duration::ZERO);
            // The member's ack may bring a confirmed time, which must replace a guess before this
            // node expires anything with the member's help.
            if !open || self.time.basis() == super::Basis::Guessed {
                known.awaits_ack = true;
                known.probe_before_close = self.detector.seq;
            }
            if open && known.awaits_ack {
                self.call(now, member, effects);
            }
        }
    }

    /// The members whose address differs from the one in the ring, in the form in which they are
    /// saved.
    pub fn moved(&self) -> Vec<Moved> {
        let elsewhere = |(number, known): (&MemberNumber, &RemoteMember)| {
            let listed = self.ring.member(*number).map(|member| member.addr);
            let moved = Moved { id: known.id, addr: known.addr, boot: known.addr_boot() };
            (listed != Some(known.addr)).then_some(moved)
        };
        self.others.iter().filter_map(elsewhere).collect()
    }

    /// Whether a member still has the address with which it was admitted.
    pub fn has_first_address(&self, number: MemberNumber) -> bool {
        let addr = self.others.get(&number).map_or(self.local.addr, |known| known.addr);
        self.ring.member(number).is_some_and(|member| member.addr == addr)
    }

    /// The current name of a member; empty if it is not a member.
    pub fn name_of(&self, number: MemberNumber) -> String {
        if number == self.me {
            return self.local.name.clone();
        }
        self.others.get(&number).map(|known| known.name.clone()).unwrap_or_default()
    }

    /// The members whose running processes have other names than the ring has for them.
    pub fn renamed(&self) -> impl Iterator<Item = (MemberNumber, &str)> {
        // What an earlier process said may be older than the ring.
        let is_current = |known: &RemoteMember| {
            known.up && known.details.as_ref().is_some_and(|it| it.stamp.boot == known.boot)
        };
        self.ring.members.iter().filter_map(move |member| {
            let name = match self.others.get(&member.number) {
                Some(known) => is_current(known).then_some(&known.name)?,
                None => &self.local.name,
            };
            (*name != member.name).then_some((member.number, name.as_str()))
        })
    }

    /// A copy of the ring with the members' current names. The ring itself gets a new name a moment
    /// later, and only while it can be changed.
    pub fn ring_with_current_names(&self) -> Ring {
        let mut ring = Ring::clone(&self.ring);
        for member in &mut ring.members {
            // An ID that its node has given up keeps the name in the ring, which follows its
            // successor. Gossip has only the name under which it was last heard.
            if !(member.leaving && self.ring.is_reborn(member)) {
                member.name = self.name_of(member.number);
            }
        }
        ring
    }

    /// The members that answer but are read-only, because their disks are full or have failed. This
    /// node comes first. Each member gossips this about itself, so any member can list them.
    pub fn read_only(&self) -> impl Iterator<Item = (MemberNumber, DiskState)> {
        let up = self.others.iter().filter(|(_, known)| known.up);
        let others =
            up.filter_map(|(number, known)| Some((*number, known.details.as_ref()?.disks)));
        let all = [(self.me, self.local.disks)].into_iter().chain(others);
        all.filter(|(_, disks)| *disks != DiskState::Fine)
    }

    /// The space on a member's disk, as far as it has said.
    pub fn space_of(&self, number: MemberNumber) -> Option<DiskSpace> {
        self.others.get(&number).map_or(self.local.space, |known| known.space)
    }

    /// The space of all members that are up and have said it.
    pub fn spaces(&self) -> BTreeMap<MemberNumber, DiskSpace> {
        let up = self.by_age.iter().filter(|number| self.is_up(**number));
        up.filter_map(|number| Some((*number, self.space_of(*number)?))).collect()
    }

    /// Whether a member answers, but has no room for further partitions.
    pub fn lacks_room(&self, number: MemberNumber) -> bool {
        self.is_up(number) && self.space_of(number).is_some_and(|space| space.room_kib == 0)
    }

    /// Whether a member's disks take writes, as far as it has said.
    pub fn takes_writes(&self, number: MemberNumber) -> bool {
        if number == self.me {
            return self.local.disks == DiskState::Fine;
        }
        let details = self.others.get(&number).and_then(|known| known.details.as_ref());
        details.is_none_or(|details| details.disks == DiskState::Fine)
    }

    /// Notes that another cluster misses this node as its member. That holds until the node is
    /// restarted, also if that cluster falls silent.
    pub fn note_misplaced(&mut self) {
        self.changed |= !std::mem::replace(&mut self.is_misplaced, true);
    }

    /// The cluster as this node sees it.
    pub fn view(&self) -> View {
        // A shard cannot address a member before it knows how many shards that member has.
        let peer = |number: MemberNumber, known: &RemoteMember| {
            let shards = known.essentials.map(|it| it.shards)?;
            let is_used = known.usable() && !self.is_avoided(number);
            let is_cut_off = known.state() == Some(MemberState::Alive)
                && known.unreachable
                && known.reached_by_relay
                && !self.is_avoided(number);
            let liveness = match (is_used, is_cut_off) {
                (true, _) => Opinion::Up,
                (false, true) => Opinion::CutOff,
                (false, false) => Opinion::Down,
            };
            Some(Peer { liveness, shards })
        };
        let peers =
            self.others.iter().filter_map(|(number, known)| Some((*number, peer(*number, known)?)));
        View {
            me: self.me,
            ring: Arc::clone(&self.ring),
            rolled_back: self.rolled_back,
            memory_rollbacks: self.memory_rollbacks,
            is_retired: false,
            is_misplaced: self.is_misplaced,
            is_avoided: self.is_avoided(self.me),
            slow: self.slow_members(),
            silent: self.silent_members(),
            peers: peers.collect(),
        }
    }

    /// Publishes changes of addresses and liveness to the rest of the node. Returns whether
    /// anything may have changed.
    pub fn publish(&mut self, now: Now, effects: &mut Vec<Effect>) -> bool {
        if !self.changed || now < self.next_publish {
            return false;
        }
        // The only replica of a key needs no other member to expire it, and begins with the first
        // view.
        if self.published.is_none()
            && self.time.is_awaited(now)
            && !self.others.is_empty()
            && self.ring.partitions.iter().any(|partition| partition.row.len() == 1)
        {
            self.next_publish = now + MIN_PUBLISH_INTERVAL;
            return false;
        }
        (self.changed, self.next_publish) = (false, now + MIN_PUBLISH_INTERVAL);
        for (number, known) in &mut self.others {
            let is_disputed = self.disputes.contains_key(number) && !known.doubted;
            let up = known.answers() || is_disputed;
            if up != known.up {
                (known.up, known.since) = (up, now);
                // The rings of down members are not compared, so one that comes up is compared now.
                self.to_compare.insert(*number);
                effects.push(liveness_log(known, now));
            }
        }
        let avoided = self.members_to_avoid();
        for member in avoided.symmetric_difference(&self.avoided).filter(|it| **it != self.me) {
            let name = self.name_of(*member);
            effects.push(match avoided.contains(member) {
                true => Effect::Log(
                    log::Level::Warn,
                    format!("{name} is avoided: it does not store writes in time"),
                ),
                false => Effect::Log(log::Level::Info, format!("{name} is no longer avoided")),
            });
        }
        self.avoided = avoided;
        let route = |(number, known): (&MemberNumber, &RemoteMember)| Route {
            member: *number,
            id: known.id,
            addr: known.addr,
        };
        let routes: Vec<Route> = self.others.iter().map(route).collect();
        // Down members stay in the list, so that their lanes reopen as soon as they are back.
        if routes != self.dialled {
            self.dialled.clone_from(&routes);
            effects.push(Effect::Dial(routes));
        }
        let view = self.view();
        let shown = PublishedView {
            epoch: self.ring.epoch,
            rolled_back: view.rolled_back,
            memory_rollbacks: view.memory_rollbacks,
            is_avoided: view.is_avoided,
            is_misplaced: view.is_misplaced,
            slow: view.slow.clone(),
            silent: view.silent.clone(),
            peers: view.peers.clone(),
        };
        if self.published.as_ref() != Some(&shown) {
            self.published = Some(shown);
            effects.push(Effect::Publish(view));
        }
        true
    }

    /// Members that have a different ring of this epoch.
    pub fn forks(&self) -> impl Iterator<Item = &RemoteMember> {
        self.others.values().filter(|known| self.forked(known.epoch, known.ring))
    }

    pub(super) fn forked(&self, epoch: Epoch, ring: u64) -> bool {
        epoch == self.ring.epoch && ring != self.ring_hash
    }

    /// Takes the rings of the live members that must be reported to the register. Newer rings are
    /// left out, because they are pulled first.
    pub fn rings_to_compare(&mut self) -> Vec<(NodeId, Epoch, u64)> {
        let some = std::mem::take(&mut self.to_compare);
        let those = some.iter().filter_map(|number| self.others.get(number));
        let fit = those.filter(|known| known.up && known.epoch <= self.ring.epoch);
        fit.map(|known| (known.id, known.epoch, known.ring)).collect()
    }

    /// The last member that named a newer ring than this node's, from which that ring can be
    /// pulled.
    pub fn newer_ring(&self) -> Option<MemberNumber> {
        // Claims about that member are ignored, because it evidently runs. A node that was removed
        // while it was down considers all members down, and they no longer refute that to it.
        let newer = |of: &MemberNumber| {
            self.others.get(of).is_some_and(|known| known.epoch > self.ring.epoch)
        };
        self.ahead.filter(newer)
    }

    /// The oldest live member, in this node's view, that can get a ring decided. If none can, the
    /// oldest live member.
    pub fn leader(&self) -> MemberNumber {
        // A suspect still counts, so that a false suspicion does not change the leader.
        let live = |number: MemberNumber| {
            let rank = self.others.get(&number).and_then(|known| known.state());
            number == self.me
                || rank.is_some_and(|rank| rank <= MemberState::Suspect)
                    && !self.replaced.contains(&number)
        };
        let able = |number: MemberNumber| match self.others.get(&number) {
            Some(known) => !known.cannot_lead && !known.rolled_back,
            None => !self.local.cannot_lead,
        };
        let living = || self.by_age.iter().copied().filter(|number| live(*number));
        let leader = living().find(|number| able(*number)).or_else(|| living().next());
        leader.expect("this node itself is live")
    }
}

/// The part of the last published view that is compared to detect a change.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct PublishedView {
    epoch: Epoch,
    rolled_back: bool,
    memory_rollbacks: u32,
    is_avoided: bool,
    is_misplaced: bool,
    slow: Vec<MemberNumber>,
    silent: Vec<MemberNumber>,
    peers: BTreeMap<MemberNumber, Peer>,
}

/// The alarm that there are two rings of one epoch.
pub(crate) fn two_rings(with: &str, epoch: Epoch) -> String {
    format!("ALARM: {with} has a different ring of epoch {epoch} than this node.")
}

/// The log line for a member that has just come up or gone down.
fn liveness_log(known: &RemoteMember, now: Now) -> Effect {
    let (name, addr) = (&known.name, known.addr);
    if known.up {
        return Effect::Log(log::Level::Info, format!("{name} ({addr}) is up"));
    }
    let heard = known.last_heard.map(|heard| now.saturating_sub(heard).as_millis());
    let ago = heard.map_or(String::new(), |ago| format!(", last heard {ago} ms ago"));
    let why = match known.state() {
        Some(MemberState::Left) => "it was stopped",
        Some(MemberState::Alive) if known.unreachable && known.reached_by_relay => {
            "it is unreachable from this node, but not from others"
        }
        Some(MemberState::Alive | MemberState::Suspect | MemberState::Down) | None => {
            "it does not answer"
        }
    };
    Effect::Log(log::Level::Warn, format!("{name} ({addr}) is down: {why}{ago}"))
}
