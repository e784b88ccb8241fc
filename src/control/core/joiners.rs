//! The nodes that are ready to join this member's cluster, whether they may, and which members they replace.
//!
//! Invariant: a node counts as ready only after it has answered at the address that it advertises.
//! So the ring gets no address that leads nowhere, or to another node. `ring_driver` admits them.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use ringdove_protocol::ring::{Away, Member, MemberNumber, NodeId, Ring, is_name};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::datagram::{FounderInfo, FoundingStage, Hello, JoinRefusal};

use super::{Core, Phase};
use crate::event::{Effect, Now};

/// How long a node counts as ready to join after it said so.
pub(crate) const JOINER_TIMEOUT: Duration = Duration::from_secs(3);
/// The most nodes that may be ready to join at once. Further nodes wait for their turn.
const MAX_JOINERS: usize = 256;

/// A node that has said that it is ready to join.
#[derive(Debug)]
pub(crate) struct Joiner {
    pub(crate) card: FounderInfo,
    /// When the node first said that it is ready.
    pub(crate) since: Now,
    pub(crate) last_seen: Now,
    /// The member whose own directory the node runs on, under a new ID.
    pub(crate) original: Option<NodeId>,
    /// The IDs that the node's data had before.
    earlier_ids: Vec<NodeId>,
    /// Whether the node says that it has the disk of those IDs, and not a backup of it.
    has_own_disk: bool,
    /// Whether the node replaces the member of its name at any address.
    replaces_by_name: bool,
    /// The newest protocol of the node's release.
    speaks: u16,
    /// Whether the node's cluster name allows it to join.
    has_name: bool,
    /// Whether the node was the last to answer at its advertised address.
    is_reached: bool,
}

impl Joiner {
    /// The member that was removed or replaced while it was down, and whose disk this node brings back.
    fn returned_disk(&self, ring: &Ring) -> Option<MemberNumber> {
        let own = self.earlier_ids.iter().filter(|_| self.has_own_disk).chain(&self.original);
        own.filter_map(|id| ring.remembered_disk(*id)).max()
    }
}

impl Core {
    /// Remembers a node whose hello says that it is ready to join, and tries its address.
    pub(crate) fn note_joiner(&mut self, hello: &Hello) {
        let (Some(ring), FoundingStage::Ready { cluster }) = (self.register.ring(), hello.stage)
        else {
            return;
        };
        let card = &hello.card;
        let named = is_name(&card.name) && is_name(&card.zone);
        if ring.cluster != cluster || card.id == self.me.state.id || !named {
            return;
        }
        let is_member = ring.member_by_id(card.id).is_some();
        let is_proof = hello.answer && hello.at == card.addr;
        if is_proof {
            let rivals = self.joiners.values_mut().filter(|joiner| joiner.card.addr == card.addr);
            rivals.for_each(|joiner| joiner.is_reached = false);
        }
        let before = self.joiners.get(&card.id).filter(|joiner| joiner.card.addr == card.addr);
        let is_reached = is_proof || before.is_some_and(|joiner| joiner.is_reached);
        if self.joiners.contains_key(&card.id) || self.joiners.len() < MAX_JOINERS {
            let past = hello.history.as_ref().filter(|past| past.original);
            let joiner = Joiner {
                card: card.clone(),
                since: before.map_or(self.me.now, |joiner| joiner.since),
                last_seen: self.me.now,
                original: past.and_then(|past| past.ids.first().copied()),
                earlier_ids: hello.history.as_ref().map(|it| it.ids.clone()).unwrap_or_default(),
                has_own_disk: hello.has_own_disk,
                replaces_by_name: hello.replaces_by_name,
                speaks: hello.protocols.speaks,
                // While a cluster is being named, a node may have got its name from another member.
                has_name: self.me.cluster_name().is_empty() || self.me.has_cluster_name(hello),
                is_reached,
            };
            self.joiners.insert(card.id, joiner);
        }
        if let Phase::Member(members) = &self.phase
            && !is_reached
            && !hello.answer
        {
            let call = self.member_hello(members, card.addr);
            self.effects.push(Effect::hello(card.addr, call));
        }
        // The node has been admitted but is still waiting, so it has missed the ring.
        if is_member {
            let mut out = Vec::new();
            self.register.show_ring(card.id, &mut out);
            self.carry_out(out);
        }
    }

    /// The member that a ready node replaces. It may be one that was removed while it was down.
    pub(crate) fn replaced_by(&self, ring: &Ring, card: &FounderInfo) -> Option<MemberNumber> {
        self.former_self(ring, card).max(self.namesake(ring, card))
    }

    /// The member whose directory a node runs on, or whose name and address it has, with a wiped
    /// directory or an old copy. That member cannot be running.
    fn former_self(&self, ring: &Ring, card: &FounderInfo) -> Option<MemberNumber> {
        let joiner = self.joiners.get(&card.id);
        let original = joiner.and_then(|joiner| joiner.original);
        let Phase::Member(members) = &self.phase else { return None };
        let place = (&card.name, card.addr);
        let is_replaced = |member: &&Member| {
            // The ring has the address at which a member joined. It may have moved since.
            let known = members.others.get(&member.number);
            Some(member.id) == original
                || (&member.name, member.addr) == place
                || known.is_some_and(|known| (&known.name, known.addr) == place)
        };
        // A node that was wiped repeatedly matches several members, and replaces the latest.
        let member = ring.members.iter().filter(is_replaced).map(|member| member.number).max();
        member.or_else(|| joiner?.returned_disk(ring))
    }

    /// Whether the member that a node replaces may still have its directory: the node has not brought
    /// that, and runs at another address than the member last did.
    pub(crate) fn leaves_disk_behind(
        &self,
        ring: &Ring,
        card: &FounderInfo,
        old: MemberNumber,
    ) -> bool {
        let Phase::Member(members) = &self.phase else { return false };
        let Some((known, joiner)) = members.others.get(&old).zip(self.joiners.get(&card.id)) else {
            return false;
        };
        ring.member(old).is_some()
            && known.addr != card.addr
            && joiner.original != Some(known.id)
            && joiner.returned_disk(ring) != Some(old)
    }

    /// The member of a node's name, if the node was started to replace that at any address.
    fn namesake(&self, ring: &Ring, card: &FounderInfo) -> Option<MemberNumber> {
        let Phase::Member(members) = &self.phase else { return None };
        let joiner = self.joiners.get(&card.id).filter(|it| it.replaces_by_name)?;
        if joiner.original.is_some() || joiner.returned_disk(ring).is_some() {
            return None;
        }
        let named = || ring.members.iter().filter(|member| member.name == card.name);
        // Two members have one name after a replaced node has rejoined.
        let down = named().rfind(|member| !member.leaving && !members.is_up(member.number));
        let namesake = down.or_else(|| named().next_back())?;
        // A node that brings data of another ID would wait for ever for the node that replaced it.
        let has_other_data =
            !joiner.earlier_ids.is_empty() && !joiner.earlier_ids.contains(&namesake.id);
        (!has_other_data || !members.is_up(namesake.number)).then_some(namesake.number)
    }

    /// The member that was removed while it was down, and whose place a ready node takes.
    pub(crate) fn removed_predecessor<'a>(
        &self,
        ring: &'a Ring,
        card: &FounderInfo,
    ) -> Option<&'a Away> {
        let joiner = self.joiners.get(&card.id)?;
        let returned = joiner.returned_disk(ring);
        ring.away.iter().rfind(|away| {
            Some(away.number) == returned
                || away.name == card.name && (away.addr == card.addr || joiner.replaces_by_name)
        })
    }

    /// The member at another address that a node would replace because of its name.
    pub(super) fn awaited_namesake(&self, card: &FounderInfo) -> Option<MemberNumber> {
        let Phase::Member(members) = &self.phase else { return None };
        let ring = &members.ring;
        self.namesake(ring, card).filter(|namesake| {
            self.former_self(ring, card) <= Some(*namesake)
                && (*namesake == members.me || self.leaves_disk_behind(ring, card, *namesake))
        })
    }

    /// Whether a node would replace a member at another address that may only be restarting, or that
    /// too few members see as down.
    pub(crate) fn waits_for_namesake(&self, card: &FounderInfo) -> bool {
        let Phase::Member(members) = &self.phase else { return false };
        self.awaited_namesake(card).is_some_and(|namesake| {
            !self.down_poll.is_missed_by_quorum(members, namesake, self.me.now)
        })
    }

    /// Why a node may not join, if it may not.
    fn objection(&self, joiner: &Joiner) -> Option<JoinRefusal> {
        let Phase::Member(members) = &self.phase else { return None };
        let later_members = self.me.state.former.as_ref().map_or(&[][..], |it| &it.later_members);
        if joiner.original.is_some_and(|id| later_members.contains(&id)) {
            return Some(JoinRefusal::RolledBack);
        }
        let FounderInfo { id, addr, .. } = joiner.card;
        let others = || members.others.values().filter(|known| known.id != id);
        // A member on the node's machine reaches its loopback address, but the others do not.
        let spans_machines = || {
            let all =
                others().map(|known| known.addr).chain([members.local.addr]).map(|it| it.ip());
            let mut far = all.filter(|ip: &IpAddr| !ip.is_loopback() && !ip.is_unspecified());
            far.next().is_some_and(|first| far.any(|ip| ip != first))
        };
        if !joiner.has_name {
            Some(JoinRefusal::ClusterName)
        } else if !holds(Rule::AddressWorks) {
            None
        } else if addr.ip().is_loopback() && spans_machines() {
            Some(JoinRefusal::Loopback)
        } else if addr == members.local.addr || others().any(|it| it.up && it.addr == addr) {
            Some(JoinRefusal::Taken)
        } else {
            (!joiner.is_reached).then_some(JoinRefusal::Unreachable)
        }
    }

    /// Why a node may not join, once that has lasted. Its address takes a moment to try, and a
    /// member that it replaces takes a moment to count as down.
    pub(crate) fn join_refusal(&self, id: NodeId) -> Option<JoinRefusal> {
        let joiner = self.joiners.get(&id)?;
        let waits = || self.waits_for_namesake(&joiner.card).then_some(JoinRefusal::Namesake);
        self.objection(joiner)
            .or_else(waits)
            .filter(|_| self.me.now >= joiner.since + JOINER_TIMEOUT)
    }

    fn present_joiners(&self) -> impl Iterator<Item = &Joiner> {
        let joiners = self.joiners.values();
        joiners.filter(|joiner| self.me.now.saturating_sub(joiner.last_seen) <= JOINER_TIMEOUT)
    }

    /// The nodes that have recently said that they are ready to join, and that may.
    pub(crate) fn ready_joiners(&self) -> impl Iterator<Item = &FounderInfo> {
        // An old node may have become ready just before the switch.
        let may_join =
            |joiner: &&Joiner| joiner.speaks >= self.protocol() && self.objection(joiner).is_none();
        self.present_joiners().filter(may_join).map(|joiner| &joiner.card)
    }

    /// The advertised addresses at which joining nodes have not answered.
    pub(crate) fn silent_joiners(&self) -> impl Iterator<Item = SocketAddr> {
        self.present_joiners().filter(|joiner| !joiner.is_reached).map(|joiner| joiner.card.addr)
    }

    /// The nodes that are refused because of their addresses.
    pub(crate) fn refused_joiners(&self) -> impl Iterator<Item = (&FounderInfo, JoinRefusal)> {
        let is_about_address = |why: &JoinRefusal| {
            !matches!(
                why,
                JoinRefusal::ClusterName | JoinRefusal::Namesake | JoinRefusal::RolledBack
            )
        };
        let refusal = move |id| self.join_refusal(id).filter(is_about_address);
        self.present_joiners()
            .filter_map(move |joiner| Some((&joiner.card, refusal(joiner.card.id)?)))
    }
}
