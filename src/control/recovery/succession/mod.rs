//! Recovery of a cluster in which so many members were restored from backups that no quorum is
//! left.
//!
//! A node whose directory was rolled back may have forgotten Paxos votes. It gives up its ID and
//! becomes the *successor* of the member that it was. While the other members are a quorum, they
//! admit successors in the ordinary way. Otherwise the successors found the next ring. Each names
//! its earlier IDs and the newest ring that it remembers in its hellos. Once every member of the
//! newest remembered ring has a successor present, the successors vote for the ring after it, each
//! only once, as at the founding. Members that lost nothing, but are no quorum without the restored
//! ones, give up their IDs too and take part.
//!
//! If a member is missing, or a node was restored without its restore-detection file, all wait for
//! an operator to run `force-epoch`. So they do if only a part of the keys would go back, because
//! members have joined since the backups. That command is allowed at any time, and the nodes that
//! are present then found the ring.
//!
//! A successor does none of this while its predecessor may still run (`predecessor`).
//!
//! Invariants:
//!
//! - An ID votes for one founding only, and for none after it has said that it is ready to join,
//!   because a ring may then name it.
//! - A vote is on the disk before it is sent, and is remembered when the ID is given up.
//! - A node without a vote changes nothing by itself.
//!
//! `register::refound` builds the ring, and `ControlState::succeed` decides what a new ID
//! remembers. `operator` has `force-epoch`, and the words for a successor that waits.

mod operator;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringdove_protocol::ring::{Change, Epoch, Member, NodeId, Partition, Ring, View};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::control::{Ballot, ControlMessage, RingId, Vote};
use ringdove_protocol::wire::datagram::{FounderInfo, FoundingStage, Hello, MAX_IDS, NodeHistory};

use super::predecessor::{Clearance, PredecessorCheck};
use super::recent_nodes::{RecentNode, RecentNodes, Successors, ring_order};
use crate::core::{Core, Phase};
use crate::event::{Effect, Now};
use crate::founding::{Founding, Pending};
use crate::leader::leadership::Leadership;
use crate::problems::Problem;
use crate::register::{Founders, Output, Register, quorum, refound};

/// How often a node checks whether there is something to do.
const TICK_INTERVAL: Duration = Duration::from_millis(200);
/// How often a founder is asked for its vote.
const VOTE_REQUEST_INTERVAL: Duration = Duration::from_secs(1);
/// The longest that an operator's `force-epoch` waits.
pub(crate) const FORCE_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a member that has just started waits for a quorum before it gives up its ID.
const QUORUM_WAIT_AFTER_START: Duration = Duration::from_secs(5);
/// How long a member of another lineage is reported after its last hello. Members send one to the
/// seeds every few seconds.
const OTHER_LINEAGE_REPORT_TIME: Duration = Duration::from_secs(15);
/// The usual reason to give up a node ID.
const NO_QUORUM: &str = "too few members of its ring are left to change it";

/// What a node knows of others that may found the next ring with it.
#[derive(Debug, Default)]
pub(crate) struct Succession {
    pub(crate) recent: RecentNodes,
    predecessor: PredecessorCheck,
    /// The newest ring that this node remembers, and the hash of the one that it voted to found.
    marks: Option<(Option<RingId>, Option<u64>)>,
    calls_for_founding: bool,
    /// The members that are left, as an operator named them in `force-epoch`.
    forced_members: Option<BTreeSet<NodeId>>,
    /// A member of another lineage, and when it was heard.
    other: Option<(FounderInfo, Now)>,
    /// The lineage that this node voted to found, if that is known to miss no decision of the one
    /// before.
    pub(crate) complete: Option<u16>,
    next_tick: Now,
    next_vote_request: Now,
}

impl Succession {
    fn pending(&self, core: &Core) -> Option<Pending> {
        match &core.phase {
            Phase::Founding(founding) => Some(founding.pending),
            Phase::New | Phase::Booting | Phase::Member(_) | Phase::Left(_) => None,
        }
    }

    /// The ring from which a restored node would found the next one.
    pub(crate) fn base<'a>(&self, core: &'a Core) -> Option<&'a Ring> {
        self.recent.base(core).filter(|_| core.is_successor())
    }

    /// What an intact member says while the restored ones wait, because their rollback would be a mixture.
    pub(crate) fn waiting_rollback(&self, core: &Core, ring: &Ring) -> Option<Problem> {
        if quorum(ring, |id| !self.recent.is_superseded(core, id)) {
            return None;
        }
        self.recent.mixture(core, ring)?;
        let restored = self.recent.nodes.values().find(|it| it.past.backup_epoch.is_some())?;
        Some(Problem::RollbackWaits { at: restored.card.addr })
    }

    /// Whether this node stays out of its cluster because its predecessor may still run.
    fn is_held(&self) -> bool {
        matches!(self.predecessor.clearance, Clearance::Held(_))
    }

    /// Updates the history that this node's hellos carry.
    pub(super) fn refresh_past(&mut self, core: &mut Core, leadership: &Leadership) {
        core.me.past = self.past(core, leadership);
    }

    fn past(&mut self, core: &Core, leadership: &Leadership) -> Option<NodeHistory> {
        let former = core.me.state.former.as_ref();
        let ids = former.map_or(&[][..], |former| &former.ids);
        if let (Phase::Member(_), Some(mark)) = (&core.phase, core.register.mark()) {
            let ids = ids.iter().copied().take(MAX_IDS).collect();
            let (free, sure) = (!leadership.cannot_decide(), former.is_none_or(|it| it.sure));
            let RingId { cluster, lineage, epoch, hash: ring } = mark;
            let (calls, vote) = (self.calls_for_founding, None);
            let retired = core.register.ring().map_or(0, |ring| ring.dead.count());
            return Some(NodeHistory {
                cluster,
                lineage,
                epoch,
                ring,
                ids,
                retired,
                may_vote: free,
                is_complete: sure,
                calls_for_founding: calls,
                vote,
                original: false,
                backup_epoch: None,
            });
        }
        // A node that is held back hides its earlier IDs, so that no member acts on them.
        if !core.is_successor() || self.is_held() {
            return None;
        }
        let (former, cluster) = (former?, core.me.state.bound?);
        // A vote is announced only once it is on the disk.
        if self.marks.is_none() && self.pending(core) == Some(Pending::Nothing) {
            let vote = former.vote.as_ref().map(Ring::hash);
            self.marks = Some((former.newest().map(RingId::of), vote));
        }
        let (mark, vote) = self.marks.unwrap_or_default();
        let (lineage, epoch, ring) =
            mark.map_or((0, Epoch(0), 0), |mark| (mark.lineage, mark.epoch, mark.hash));
        let newest = former.newest();
        let named = |id: &NodeId| newest.is_some_and(|ring| ring.member_by_id(*id).is_some());
        // A hello has room for only a few IDs. Those that the ring names matter most.
        let (mut told, others): (Vec<NodeId>, Vec<NodeId>) = ids.iter().partition(|id| named(id));
        told.extend(others);
        told.truncate(MAX_IDS);
        let free = !former.offered && former.vote.is_none();
        let (sure, retired, calls) = (former.sure, former.retired, self.calls_for_founding);
        let original = former.original.is_some_and(|id| told.first() == Some(&id));
        Some(NodeHistory {
            cluster,
            lineage,
            epoch,
            ring,
            ids: told,
            retired,
            may_vote: free,
            is_complete: sure,
            calls_for_founding: calls,
            vote,
            original,
            backup_epoch: former.backup_epoch,
        })
    }

    /// Records the history in another node's hello.
    pub(crate) fn on_hello(&mut self, core: &Core, hello: &Hello) {
        self.predecessor.on_hello(core.me.now, hello);
        let (Some(past), id) = (&hello.history, hello.card.id) else { return };
        let is_ours = core.register.bound() == Some(past.cluster) && id != core.me.state.id;
        let member = matches!(hello.stage, FoundingStage::Founded { .. });
        let lineage = core.register.mark().map(|mark| mark.lineage);
        if is_ours && member && lineage.is_some_and(|mine| mine != past.lineage) {
            self.other = Some((hello.card.clone(), core.me.now));
        }
        self.recent.note(core, hello);
    }

    /// Acts on which nodes are present, if a check is due.
    pub(crate) fn tick(&mut self, core: &mut Core, leadership: &Leadership) {
        let now = core.me.now;
        if now < self.next_tick {
            return;
        }
        self.next_tick = now + TICK_INTERVAL;
        self.recent.forget(now);
        self.predecessor.tick(core);
        if core.is_successor() && self.pending(core) == Some(Pending::Nothing) {
            self.refresh_past(core, leadership);
            // The predecessor may still run, so this node must neither vote nor ask to join.
            if self.is_held() {
                return;
            }
            let voted = core.me.state.former.as_ref().is_some_and(|former| former.vote.is_some());
            if voted { self.tick_after_vote(core) } else { self.tick_before_vote(core, leadership) }
        } else if has_replaced_directory(core) || cannot_leave_before_successor(core) {
            self.give_up_id(core, "a later member has had this node's name and address");
        } else if let Phase::Member(_) = &core.phase {
            self.refresh_past(core, leadership);
            self.give_up_id_if_needed(core);
        }
    }

    /// The nodes to found the ring after `base`, if it can be founded now.
    fn founders(&self, core: &Core, base: &Ring) -> Option<BTreeMap<NodeId, NodeId>> {
        let Successors { mut founders, missing, .. } = self.recent.successors(core, base);
        // The operator's list replaces the conditions below, but all nodes on it must be present.
        if let Some(left) = &self.forced_members {
            founders.retain(|member, _| left.contains(member));
            return (founders.len() == left.len()).then_some(founders);
        }
        // Without its restore-detection file a node may have forgotten a ring with other members.
        let sure = |id: &NodeId| {
            self.recent.present(core).any(|(other, past, _)| other == *id && past.is_complete)
        };
        let sure = founders.values().all(sure) || !holds(Rule::UnsureWaits);
        // Members that are a quorum admit the others instead.
        let members: BTreeSet<NodeId> =
            self.recent.present(core).filter(|(.., member)| *member).map(|(id, ..)| id).collect();
        let decides =
            quorum(base, |id| members.contains(&id) && !self.recent.is_superseded(core, id));
        // A quorum of successors is not enough: a missing member may be the only one that remembers
        // a newer ring.
        let all = missing.is_empty()
            || !holds(Rule::AllFound) && quorum(base, |id| founders.contains_key(&id));
        (all && sure && !decides && self.recent.mixture(core, base).is_none()).then_some(founders)
    }

    /// Founds the next ring with other successors, or asks to be admitted. For a successor that has
    /// not voted.
    fn tick_before_vote(&mut self, core: &mut Core, leadership: &Leadership) {
        let founders = self.recent.base(core).and_then(|base| self.founders(core, base));
        self.calls_for_founding = founders.is_some();
        self.refresh_past(core, leadership);
        let Some(mine) = core.me.past.clone() else { return };
        // A call from a node with an older ring is ignored, because that node cannot found the next
        // one.
        let called = |heard: &RecentNode| {
            heard.past.calls_for_founding && ring_order(&heard.past) >= ring_order(&mine)
        };
        let others_call = self.recent.nodes.values().any(called);
        // Saying "ready" rules out a founding vote, so wait for a member that could admit this
        // node.
        if !others_call && founders.is_none() {
            if self.recent.nodes.values().any(|heard| heard.member) || self.hears_member(core) {
                self.offer(core);
            }
            return;
        }
        // A founding is called for, but this ID has said that it is ready to join and must not
        // vote.
        if !mine.may_vote {
            return self.give_up_id(core, NO_QUORUM);
        }
        let Some(founders) = founders else { return };
        // Of the nodes with the newest ring only the lowest ID proposes, because each ID has only
        // one vote and rival proposals would split them.
        let drives = |(id, heard): (&NodeId, &RecentNode)| {
            !heard.member
                && heard.past.calls_for_founding
                && ring_order(&heard.past) == ring_order(&mine)
                && *id < core.me.state.id
        };
        let free = |id: &NodeId| {
            self.recent
                .present(core)
                .any(|(other, past, member)| other == *id && !member && past.may_vote)
        };
        let another = self.recent.nodes.iter().any(drives) && self.forced_members.is_none();
        if !another && founders.values().all(free) {
            self.propose_founding(core, &founders);
        }
    }

    /// Whether a member answers. The hellos of one that never changed its ID carry no history.
    fn hears_member(&self, core: &Core) -> bool {
        let Phase::Founding(founding) = &core.phase else { return false };
        core.me.state.bound.is_some_and(|cluster| founding.hears_member(&core.me, cluster))
    }

    /// Saves that this node is ready to join. Its hellos say so once that is on the disk.
    fn offer(&self, core: &mut Core) {
        let (Some(former), Phase::Founding(founding)) =
            (&mut core.me.state.former, &mut core.phase)
        else {
            return;
        };
        if !former.offered && self.predecessor.clearance == Clearance::Full {
            former.offered = true;
            founding.pending = Pending::Bound;
            core.persist(true);
        }
    }

    fn propose_founding(&mut self, core: &mut Core, founders: &BTreeMap<NodeId, NodeId>) {
        let card = |id: &NodeId| match self.recent.nodes.get(id) {
            Some(heard) => heard.card.clone(),
            None => core.me.card(),
        };
        let places = founders.iter().map(|(member, id)| (*member, card(id))).collect();
        // The new ring may list only the retired actor IDs that some founder's data knows of.
        let retired = |id: &NodeId| {
            self.recent
                .present(core)
                .find(|(other, ..)| other == id)
                .map_or(0, |(_, past, _)| past.retired)
        };
        let retired = founders.values().map(retired).max().unwrap_or(0);
        let next = self.recent.base(core).map(|base| {
            let earlier = self.recent.successors(core, base).earlier;
            refound(base, &Founders { places, earlier, retired })
        });
        match next {
            Some(Ok(next)) => self.vote_to_found(core, next),
            Some(Err(why)) => core.effects.push(Effect::Log(log::Level::Error, why.to_string())),
            None => {}
        }
    }

    fn vote_to_found(&mut self, core: &mut Core, ring: Ring) {
        self.complete = self.recent.remember_all_decisions(core, &ring).then_some(ring.lineage);
        let (Some(former), Phase::Founding(founding)) =
            (&mut core.me.state.former, &mut core.phase)
        else {
            return;
        };
        let sentence = format!(
            "no quorum of the old members is left; voting to continue with {} of them as epoch {}",
            ring.members.len(),
            ring.epoch
        );
        core.effects.push(Effect::Log(log::Level::Warn, sentence));
        former.vote = Some(ring);
        founding.pending = Pending::Vote;
        // The cached hashes are computed again once the vote is on the disk.
        self.marks = None;
        (self.forced_members, self.next_vote_request) = (None, core.me.now);
        core.persist(true);
    }

    /// Handles another successor's request for a vote.
    pub(crate) fn on_vote_request(&mut self, core: &mut Core, ring: Ring) {
        let Some(former) = &core.me.state.former else { return };
        // An ID votes only once, and not after it has said that it is ready to join, because a ring
        // may then name it.
        let free = former.vote.is_none() && !former.offered && !self.is_held();
        let at = |ring: &Ring| (ring.lineage, ring.epoch);
        // A ring that is not newer than the one remembered here would forget decisions.
        let newer = former.newest().is_none_or(|mine| at(&ring) > at(mine));
        let names_me = ring.member_by_id(core.me.state.id).is_some();
        let ours = core.me.state.bound == Some(ring.cluster);
        if self.pending(core) == Some(Pending::Nothing) && free && newer && names_me && ours {
            self.vote_to_found(core, ring);
        }
    }

    /// Collects the other founders' votes, and founds the ring once all have voted. For a successor
    /// that has voted.
    fn tick_after_vote(&mut self, core: &mut Core) {
        let (Some(former), Some(mine)) = (&core.me.state.former, &core.me.past) else { return };
        let Some(ring) = &former.vote else { return };
        // A founder's first hello may arrive only after this node has voted.
        if self.recent.remember_all_decisions(core, ring) {
            self.complete = Some(ring.lineage);
        }
        let heard = |id: NodeId| self.recent.nodes.get(&id);
        let others =
            || ring.members.iter().map(|member| member.id).filter(|id| *id != core.me.state.id);
        let voted = |id: NodeId| heard(id).is_some_and(|it| it.past.vote == mine.vote || it.member);
        // A founder that is already a member has seen all votes, so its hello is proof enough.
        if others().all(voted) || others().any(|id| heard(id).is_some_and(|it| it.member)) {
            let ring = ring.clone();
            return self.found_next(core, ring);
        }
        // This vote can no longer win, or an operator overrides it. Only a new ID may vote again.
        let newer = self.recent.nodes.values().any(|it| ring_order(&it.past) > ring_order(mine));
        let word = self.forced_members.is_some();
        if word || newer || others().any(|id| self.recent.is_superseded(core, id)) {
            return self.give_up_id(core, NO_QUORUM);
        }
        self.calls_for_founding = true;
        if core.me.now >= self.next_vote_request {
            // The request names the previous lineage, so that a founder that already has the new
            // ring answers with that ring. If the request named the new lineage, that founder would
            // report a fork.
            let after = RingId {
                hash: ring.previous,
                lineage: ring.lineage.saturating_sub(1),
                ..RingId::of(ring)
            };
            let ballot =
                Ballot { round: 0, node: core.me.state.id, process_nonce: core.me.process_nonce };
            let silent = others().filter(|id| !voted(*id));
            let message = |id| {
                let vote = Vote { ballot, ring: Box::new(ring.clone()) };
                Output::Tell(id, ControlMessage::Accept { after, vote })
            };
            let told = silent.map(message).collect();
            self.next_vote_request = core.me.now + VOTE_REQUEST_INTERVAL;
            core.carry_out(told);
        }
    }

    fn found_next(&mut self, core: &mut Core, ring: Ring) {
        let Phase::Founding(founding) = &mut core.phase else { return };
        founding.pending = Pending::Ring;
        let mut out = Vec::new();
        core.register.founded(ring, &mut out);
        (self.calls_for_founding, self.next_tick) = (false, core.me.now);
        core.persist(true);
        core.carry_out(out);
    }

    /// Makes an intact member give up its ID and take part as its own successor, if there is no
    /// quorum without the restored members.
    fn give_up_id_if_needed(&mut self, core: &mut Core) {
        self.calls_for_founding = false;
        let (Some(ring), Some(mine)) = (core.register.ring(), &core.me.past) else { return };
        // Keep the ID while the members that were not restored could still form a quorum.
        if mine.may_vote
            || core.me.now < core.member_since + QUORUM_WAIT_AFTER_START
            || core.register.kept().forgot
            || quorum(ring, |id| !self.recent.is_superseded(core, id))
        {
            return;
        }
        let asks = |heard: &RecentNode| {
            // A member of a later lineage shows that the others have already gone on without this
            // ID.
            let later = heard.member && heard.past.lineage > mine.lineage;
            later || heard.past.calls_for_founding && ring_order(&heard.past) >= ring_order(mine)
        };
        let asked = self.recent.nodes.values().any(asks);
        if asked || self.recent.base(core).is_some_and(|base| self.founders(core, base).is_some()) {
            self.give_up_id(core, NO_QUORUM);
        }
    }

    /// Continues under a new ID, which has promised nothing. The rings that the old ID knew and
    /// voted for are remembered.
    fn give_up_id(&mut self, core: &mut Core, why: &str) {
        let old = core.me.state.id;
        if let Phase::Member(members) = &core.phase {
            // The cluster may refuse the new ID, and writes that were acknowledged meanwhile would be lost.
            core.effects.push(Effect::Publish(View { is_retired: true, ..members.view() }));
        }
        // Copy the register's votes first, so that the new ID remembers any ring that they may have
        // chosen.
        core.me.state.keep(core.register.kept());
        core.me.state.succeed_in_place(None, true, &mut core.random);
        core.register =
            Register::new(core.me.state.id, core.me.process_nonce, core.me.state.kept());
        let mut founding = Founding::new(&core.me.state, core.me.now);
        founding.pending = Pending::NewId;
        core.phase = Phase::Founding(Box::new(founding));
        (self.marks, self.complete) = (None, None);
        let sentence =
            format!("node ID {old} is retired, because {why}; continuing as {}", core.me.state.id);
        core.effects.push(Effect::Log(log::Level::Warn, sentence));
        core.persist(true);
    }

    /// Reports a member of this cluster that runs in another lineage. That happens when the
    /// original nodes come back beside their restored copies.
    pub(crate) fn other_lineage(&self, core: &Core) -> Option<Problem> {
        let (card, heard) = self.other.as_ref()?;
        let Phase::Member(members) = &core.phase else { return None };
        let lately = core.me.now.saturating_sub(*heard) <= OTHER_LINEAGE_REPORT_TIME;
        let joined = members.ring.member_by_id(card.id).is_some();
        let two = Problem::TwoLineages { with: card.name.clone(), addr: card.addr };
        (lately && !joined).then_some(two)
    }
}

/// Whether this node has left because its machine has meanwhile run on another data directory, which has
/// joined in its place. That member is down while this node has the address, so this node must succeed it.
fn has_replaced_directory(core: &Core) -> bool {
    // As long as it is a member, it may have data that the others wait for under this ID.
    let Phase::Left(ring) = &core.phase else { return false };
    // Rejoining may discard the writes of a member that was declared lost, so that is the operator's choice.
    let may_rejoin = core.left_as.is_some_and(|number| !ring.lost.contains(&number));
    let config = &core.me.config;
    let is_in_my_place = |member: &Member| {
        !member.leaving && member.name == config.name && member.addr == config.advertise
    };
    may_rejoin && core.register.may_go() && ring.members.iter().any(is_in_my_place)
}

/// Whether this node is a replaced member that has handed over its replicas, but cannot leave: a step
/// waits for its successor, which is down because this node has the address. In a zone no other member
/// may stand in for that, so this node must succeed it now.
fn cannot_leave_before_successor(core: &Core) -> bool {
    let Phase::Member(members) = &core.phase else { return false };
    let ring = &members.ring;
    let replaced = ring.member(members.me).filter(|me| !ring.has_vote(me.number));
    let Some(successor) = replaced.and_then(|me| ring.successor_of(me)) else { return false };
    let config = &core.me.config;
    let needs_me = |partition: &Partition| {
        partition.row.contains(&members.me)
            || matches!(partition.change, Some(Change::Cover { .. }))
    };
    let waits_for_successor = |partition: &Partition| {
        partition.settling().is_some_and(|(incoming, _)| incoming == successor.number)
    };
    ring.counts_by_zone()
        && successor.name == config.name
        && successor.addr == config.advertise
        && members.is_missing(successor.number, core.me.now)
        && !ring.lost.contains(&members.me)
        && !ring.partitions.iter().any(needs_me)
        && ring.partitions.iter().any(waits_for_successor)
}
