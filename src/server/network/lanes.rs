//! A driver's lanes: its connections to the shards of other members that hold the same slots.
//!
//! Between two nodes with S and P shards there are max(S, P) numbered lanes. Slot s travels in lane
//! `s mod max(S, P)`, which ends at shard `lane mod S` here and at shard `lane mod P` there. So a
//! pair of shards has at most one lane, whatever the two counts, and all frames about a slot stay
//! in order. The member with the lower node ID dials, and both send over that one connection.
//!
//! Invariant: the shard is told that a member is up only while all of the shard's lanes to it are
//! open. Not here: the frames in lanes (`drivers/members.rs`), dialling (`cluster/dial.rs`) and
//! handshakes (`listener`).

use std::collections::{BTreeMap, BTreeSet};

use ringdove_protocol::ring::{Liveness, MemberNumber, Slot, View};

use super::links::Links;

/// The number of lanes between two nodes with these numbers of shards.
pub(in crate::server) fn lane_count(ours: u16, theirs: u16) -> u16 {
    ours.max(theirs)
}

/// The number of the lane between two shards. Each is given with the number of its node's shards.
pub(in crate::server) fn lane_number(
    (ours, of_ours): (u16, u16),
    (theirs, of_theirs): (u16, u16),
) -> u16 {
    if of_ours >= of_theirs { ours } else { theirs }
}

/// The shards that a lane joins: ours and theirs.
pub(in crate::server) fn shards_of_lane(number: u16, ours: u16, theirs: u16) -> (u16, u16) {
    (number % ours, number % theirs)
}

/// The lanes of one driver.
#[derive(Debug)]
pub(in crate::server) struct Lanes {
    shard: u16,
    shards: u16,
    pub(in crate::server) view: Option<View>,
    peers: BTreeMap<MemberNumber, PeerLanes>,
    /// The members to which a lane has closed since the last view. Only the next view can tell whether
    /// a new lane may be used, because the cause may be a rollback of this node.
    pub(in crate::server) closed_since_view: BTreeSet<MemberNumber>,
}

/// The lanes that lead from this shard to one member.
#[derive(Debug)]
struct PeerLanes {
    /// How many lanes there are between the two nodes.
    count: u16,
    /// The index of each lane's connection, by the lane's number divided by this node's number of
    /// shards.
    open: Vec<Option<usize>>,
}

impl Lanes {
    /// No lanes yet, for this shard of a node with `shards` shards.
    pub(in crate::server) fn new(shard: u16, shards: u16) -> Self {
        Lanes {
            shard,
            shards,
            view: None,
            peers: BTreeMap::new(),
            closed_since_view: BTreeSet::new(),
        }
    }

    /// The view that was published last.
    pub(in crate::server) fn view(&self) -> Option<&View> {
        self.view.as_ref()
    }

    /// The number of lanes between this node and a member. `None` until one has been open.
    pub(in crate::server) fn count(&self, member: MemberNumber) -> Option<u16> {
        self.peers.get(&member).map(|peer| peer.count)
    }

    /// The connection that carries the frames about `slot` to `member`.
    pub(in crate::server) fn connection_for(
        &self,
        member: MemberNumber,
        slot: Slot,
    ) -> Option<usize> {
        let peer = self.peers.get(&member)?;
        peer.open[self.index_of(slot.shard(peer.count))]
    }

    /// The connection of one lane to `member`, if it is open.
    pub(in crate::server) fn open(&self, member: MemberNumber, lane: u16) -> Option<usize> {
        self.peers.get(&member)?.open[self.index_of(lane)]
    }

    /// The index of a lane among this shard's lanes to one member. The number of shards is a power
    /// of two.
    fn index_of(&self, lane: u16) -> usize {
        assert_eq!(lane & (self.shards - 1), self.shard, "the lane is one of this shard's");
        usize::from(lane >> self.shards.trailing_zeros())
    }

    /// Whether all lanes from this shard to a member are open.
    pub(in crate::server) fn all_open(&self, member: MemberNumber) -> bool {
        let peer = self.peers.get(&member);
        peer.is_some_and(|peer| peer.open.iter().all(Option::is_some))
    }

    /// Records that the connection `at` carries a lane, one of `count` between the two nodes.
    pub(in crate::server) fn opened(
        &mut self,
        member: MemberNumber,
        lane: u16,
        count: u16,
        at: usize,
    ) {
        let width = usize::from(count / self.shards);
        let peer = self.peers.entry(member);
        let peer = peer.or_insert_with(|| PeerLanes { count, open: vec![None; width] });
        let replaced = peer.open[usize::from(lane / self.shards)].replace(at);
        assert_eq!(replaced, None, "closed before");
    }

    /// Records that a connection has closed. Returns `false` if another one had already replaced
    /// it.
    pub(in crate::server) fn remove_closed(
        &mut self,
        at: usize,
        member: MemberNumber,
        lane: u16,
    ) -> bool {
        let Some(peer) = self.peers.get_mut(&member) else { return false };
        let connection = &mut peer.open[usize::from(lane / self.shards)];
        connection.take_if(|open| *open == at).is_some()
    }

    /// The connections to a member.
    pub(in crate::server) fn connections_to(&self, member: MemberNumber) -> Vec<usize> {
        let peer = self.peers.get(&member);
        peer.map(|peer| peer.open.iter().flatten().copied().collect()).unwrap_or_default()
    }

    /// One open connection to each member that has any.
    pub(in crate::server) fn one_to_each_member(
        &self,
    ) -> impl Iterator<Item = (MemberNumber, usize)> {
        let first = |peer: &PeerLanes| peer.open.iter().flatten().next().copied();
        self.peers.iter().filter_map(move |(member, peer)| Some((*member, first(peer)?)))
    }

    /// The members that were up in the current view and are not up in `new`.
    pub(in crate::server) fn newly_down(&self, new: &View) -> Vec<MemberNumber> {
        let Some(old) = &self.view else { return Vec::new() };
        let peers = old.peers.keys().filter(|member| old.is_up(**member) && !new.is_up(**member));
        peers.copied().collect()
    }

    /// The view to give to the shard. In it, a member counts as down unless all lanes to it are
    /// open.
    pub(in crate::server) fn view_for_shard(&self) -> Option<View> {
        let mut view = self.view.clone()?;
        for (member, peer) in &mut view.peers {
            let is_closed = !self.all_open(*member) || self.closed_since_view.contains(member);
            if is_closed && peer.liveness == Liveness::Up {
                peer.liveness = Liveness::Down;
            }
        }
        Some(view)
    }

    /// Whether the simulated [`Links`] let frames to or from a member through.
    pub(in crate::server) fn is_link_open(
        &self,
        links: &Links,
        member: MemberNumber,
        direction: Direction,
    ) -> bool {
        if links.all_open() {
            return true;
        }
        let Some(view) = &self.view else { return true };
        let addr = |member| view.ring.member(member).map(|member| member.addr);
        match (addr(view.me), addr(member), direction) {
            (Some(me), Some(peer), Direction::To) => links.open(me, peer),
            (Some(me), Some(peer), Direction::From) => links.open(peer, me),
            (None, _, _) | (_, None, _) => true,
        }
    }
}

/// The direction of a frame, relative to the other member.
#[derive(Debug, Clone, Copy)]
pub(in crate::server) enum Direction {
    To,
    From,
}
