//! The nodes of this cluster that sent a hello recently, and which members they were before a
//! restore.
//!
//! `succession` acts on this table.

use std::collections::BTreeMap;
use std::time::Duration;

use ringdove_protocol::ring::{Epoch, Member, NodeId, Ring, SLOTS, is_name};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::datagram::{FounderInfo, FoundingStage, Hello, NodeHistory};

use crate::core::{Core, Phase};
use crate::event::Now;
use crate::register::{highest, quorum};
use crate::ring_analysis::shares::slots_where;

/// How long a successor counts as present after its last hello.
const SUCCESSOR_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a member counts as present after its last hello. Members send one to the seeds only
/// every five seconds. If a member were forgotten in between, successors would sometimes found a
/// ring without it.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(12);
/// The most nodes that are remembered at a time.
const MAX_NODES: usize = 1024;

/// A node of this cluster that sent a hello recently.
#[derive(Debug)]
pub(super) struct RecentNode {
    pub(crate) card: FounderInfo,
    pub(crate) past: NodeHistory,
    /// Whether the node has a ring that names it.
    pub(crate) member: bool,
    last_seen: Now,
}

impl RecentNode {
    fn is_present(&self, now: Now) -> bool {
        now.saturating_sub(self.last_seen)
            <= if self.member { MEMBER_TIMEOUT } else { SUCCESSOR_TIMEOUT }
    }
}

/// The nodes of this cluster that sent a hello recently, by ID.
#[derive(Debug, Default)]
pub(crate) struct RecentNodes {
    pub(super) nodes: BTreeMap<NodeId, RecentNode>,
}

/// The nodes that replace a ring's members.
#[derive(Debug, Default)]
pub(super) struct Successors {
    /// For each member, the node that is its successor, or the member itself.
    pub(crate) founders: BTreeMap<NodeId, NodeId>,
    /// Earlier members that a founder also was, each with the member whose place that founder
    /// takes.
    pub(crate) earlier: BTreeMap<NodeId, NodeId>,
    /// Members without a node that can stand in for them.
    pub(super) missing: Vec<NodeId>,
}

/// A rollback that would reach only a part of the keys.
#[derive(Debug)]
pub(super) struct Mixture {
    /// The members that joined after the backups, and still have their data.
    pub(super) later: Vec<NodeId>,
    /// How many slots have only restored replicas. All others would catch up with the present.
    pub(super) slots: u32,
}

/// The key that orders the rings that nodes remember: the newest ring has the largest.
pub(super) fn ring_order(past: &NodeHistory) -> (u16, Epoch, u64) {
    (past.lineage, past.epoch, past.ring)
}

impl RecentNodes {
    /// Records the earlier IDs that a hello names.
    pub(crate) fn note(&mut self, core: &Core, hello: &Hello) {
        let (Some(past), id) = (&hello.history, hello.card.id) else { return };
        let is_ours = core.register.bound() == Some(past.cluster) && id != core.me.state.id;
        let member = matches!(hello.stage, FoundingStage::Founded { .. });
        // A delayed hello must not bring back an ID that its node has given up.
        let is_over = self.nodes.values().any(|other| other.past.ids.contains(&id));
        let is_mine = core.me.state.former.as_ref().is_some_and(|it| it.ids.contains(&id));
        if !is_ours || is_over || is_mine || !is_name(&hello.card.name) {
            return;
        }
        // The sender's earlier IDs are the same node, and must not count as present beside it.
        past.ids.iter().for_each(|id| drop(self.nodes.remove(id)));
        if self.nodes.len() < MAX_NODES || self.nodes.contains_key(&id) {
            let (card, past, said) = (hello.card.clone(), past.clone(), core.me.now);
            self.nodes.insert(id, RecentNode { card, past, member, last_seen: said });
        }
    }

    /// Forgets nodes that have sent no hello recently.
    pub(crate) fn forget(&mut self, now: Now) {
        self.nodes.retain(|_, heard| heard.is_present(now));
    }

    /// The address of a successor.
    pub(crate) fn address(&self, id: NodeId) -> Option<std::net::SocketAddr> {
        self.nodes.get(&id).map(|heard| heard.card.addr)
    }

    /// This node's newest ring, unless another node remembers a newer one. The next ring is founded
    /// on it.
    pub(crate) fn base<'a>(&self, core: &'a Core) -> Option<&'a Ring> {
        let mine = ring_order(core.me.past.as_ref()?);
        let newer = self.nodes.values().any(|heard| ring_order(&heard.past) > mine);
        // A ring founded on an older one would forget decisions, such as changes of the members.
        if newer && holds(Rule::NewestRing) {
            return None;
        }
        match &core.phase {
            Phase::Member(_) => core.register.ring().map(|ring| &**ring),
            Phase::Founding(_) => core.me.state.former.as_ref()?.newest(),
            Phase::New | Phase::Booting | Phase::Left(_) => None,
        }
    }

    /// All nodes that are present, including this one, with their histories and whether they are
    /// members.
    pub(crate) fn present<'a>(
        &'a self,
        core: &'a Core,
    ) -> impl Iterator<Item = (NodeId, &'a NodeHistory, bool)> {
        let me = core
            .me
            .past
            .as_ref()
            .map(|past| (core.me.state.id, past, matches!(core.phase, Phase::Member(_))));
        let others = self.nodes.iter();
        me.into_iter().chain(others.map(|(id, heard)| (*id, &heard.past, heard.member)))
    }

    /// Whether a node that is present has given up this member's ID.
    pub(super) fn is_superseded(&self, core: &Core, id: NodeId) -> bool {
        self.present(core).any(|(_, past, _)| past.ids.contains(&id))
            || core.me.state.former.as_ref().is_some_and(|former| former.ids.contains(&id))
    }

    /// Whether the founders of `next` together remember every decision of the previous lineage.
    /// They do if every member has a successor among them, and none of these has lost control
    /// state.
    pub(super) fn remember_all_decisions(&self, core: &Core, next: &Ring) -> bool {
        let last = core.me.state.former.as_ref().and_then(|former| former.ring.as_ref());
        let Some(last) = last else { return false };
        // The founders may continue from a newer ring than this node has. With the same highest
        // number, that one had no other members.
        let has_no_others = highest(next) == highest(last);
        let stays = |id| last.member_by_id(id).is_some_and(|it| next.member(it.number).is_some());
        // An ID that was given up earlier may not have been removed yet. No decision was made by
        // such IDs alone.
        let has_all = last.members.iter().all(|it| stays(it.id) || self.is_superseded(core, it.id))
            && has_no_others
            && quorum(last, stays);
        // A founder that is already a member always calls its history complete, so its word proves
        // nothing.
        let is_sure = |founder: &Member| {
            self.present(core)
                .any(|(id, past, member)| id == founder.id && past.is_complete && !member)
        };
        // They may also continue from a proposal that lost against the ring that this node has.
        let keeps = last.settings.revoked.iter().all(|it| next.settings.revoked.contains(it));
        last.lineage.checked_add(1) == Some(next.lineage)
            && has_all
            && keeps
            && next.members.iter().all(is_sure)
    }

    /// What would come of a ring after `base`, if members that have no backup keep a part of the keys
    /// from going back.
    pub(super) fn mixture(&self, core: &Core, base: &Ring) -> Option<Mixture> {
        let backup_epoch = |member: &Member| {
            let mut successors = self.present(core).filter(|it| it.1.ids.contains(&member.id));
            successors.find_map(|(_, past, _)| past.backup_epoch)
        };
        let backups = base.members.iter().filter_map(|it| Some((it.number, backup_epoch(it)?)));
        let backups = BTreeMap::from_iter(backups);
        let newest = *backups.values().max()?;
        let is_later = |it: &&Member| it.since > newest && !backups.contains_key(&it.number);
        let later = Vec::from_iter(base.members.iter().filter(is_later).map(|it| it.id));
        let slots = slots_where(base, |at| at.row.iter().all(|it| backups.contains_key(it)));
        let is_mixed = !later.is_empty() && (1..u32::from(SLOTS)).contains(&slots);
        is_mixed.then_some(Mixture { later, slots })
    }

    /// Matches the nodes that are present to the members of `base`.
    pub(super) fn successors(&self, core: &Core, base: &Ring) -> Successors {
        let mut places = Successors::default();
        let mut all: BTreeMap<NodeId, NodeId> = BTreeMap::new();
        for (id, past, _) in self.present(core) {
            let was = [id].into_iter().chain(past.ids.iter().copied());
            let was: Vec<&Member> = was.filter_map(|id| base.member_by_id(id)).collect();
            // A node takes the place of the latest member that it was. The earlier ones are
            // leaving.
            let latest = was.iter().max_by_key(|member| (member.since, member.number));
            let Some(latest) = latest.map(|member| member.id) else { continue };
            places.founders.entry(latest).or_insert(id);
            all.extend(was.iter().map(|member| (member.id, latest)));
        }
        let missing = base.members.iter().map(|member| member.id);
        places.missing = missing.filter(|id| !all.contains_key(id)).collect();
        // A member whose place another node takes does not count as an earlier one.
        let taken = &places.founders;
        places.earlier = all.into_iter().filter(|(id, _)| !taken.contains_key(id)).collect();
        places
    }
}
