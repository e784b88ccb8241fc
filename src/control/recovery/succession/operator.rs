//! What an operator is told while restored nodes wait, and the `force-epoch` that ends the wait.
//!
//! Invariant: the command that is advised names exactly the nodes that answer, as `force-epoch` demands.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use ringdove_protocol::ring::{Epoch, Member, NodeId, Ring};
use ringdove_protocol::shell::{self, Command};
use ringdove_protocol::wire::datagram::FounderInfo;
use ringdove_protocol::wire::{FailureReason, RingRequest};

use super::Succession;
use crate::core::Core;
use crate::leader::leadership::Leadership;
use crate::recovery::recent_nodes::{Mixture, RecentNode, Successors, ring_order};
use crate::register::quorum;
use crate::ring_analysis::member_names;
use crate::ring_analysis::member_names::doctor_at;
use crate::ring_analysis::shares::percent;

impl Succession {
    /// Handles `force-epoch`: an operator names the members that are left, and says that the others
    /// are gone for good.
    pub(crate) fn force(
        &mut self,
        core: &mut Core,
        leadership: &Leadership,
        left: &[String],
    ) -> Result<Epoch, FailureReason> {
        if let Some((waits, _)) = self.predecessor.hold_reason(core) {
            return Err(RingRequest::Force.refused(waits, "run `ringdove doctor`"));
        }
        self.refresh_past(core, leadership);
        // Only the node with the newest ring can build the next one.
        let Some(base) = self.recent.base(core) else {
            let newest = self.recent.nodes.values().max_by_key(|heard| ring_order(&heard.past));
            return Err(newest.map_or_else(
                || RingRequest::Force.refused("this node remembers no ring", "ask another one"),
                |it| {
                    RingRequest::Force.refused(
                        format!("{} remembers a newer ring", it.card.name),
                        format!(
                            "run the same command with --endpoint {}",
                            shell::addr(it.card.addr)
                        ),
                    )
                },
            ));
        };
        let find = |called: &String| crate::leader::planning::find(base, called);
        let left = left.iter().map(find).collect::<Result<BTreeSet<_>, _>>()?;
        let left = base.members.iter().filter(|member| left.contains(&member.number));
        let left: BTreeSet<NodeId> = left.map(|member| member.id).collect();
        // The list must match the nodes that answer. Founding needs every vote, and a running node
        // that is left out would go on apart from the others.
        let there: BTreeSet<NodeId> =
            self.recent.successors(core, base).founders.into_keys().collect();
        let name = |id: &NodeId| base.member_by_id(*id).map_or("?", |member| member.name.as_str());
        let names = |ids: Vec<&NodeId>| Vec::from_iter(ids.into_iter().map(name)).join(", ");
        let silent = names(left.difference(&there).collect());
        if !silent.is_empty() {
            return Err(RingRequest::Force
                .refused(format!("{silent} does not answer"), "start it, or leave it out"));
        }
        let unnamed = names(there.difference(&left).collect());
        if !unnamed.is_empty() {
            return Err(RingRequest::Force.refused(
                format!("{unnamed} answers"),
                "stop it and try again after 15 s, or name it among those left",
            ));
        }
        if let Some(FounderInfo { name, addr, .. }) = self.member_to_force(core, base) {
            return Err(RingRequest::Force.refused(
                format!("{name} is still a member"),
                format!("run the same command with --endpoint {}", shell::addr(*addr)),
            ));
        }
        let epoch = Epoch(base.epoch.0 + 1);
        self.forced_members = Some(left);
        self.next_tick = core.me.now;
        Ok(epoch)
    }

    /// The member to which an operator must send `force-epoch`, if successors cannot force an
    /// epoch. Members keep their IDs for as long as those that are down could give them a quorum
    /// again.
    fn member_to_force(&self, core: &Core, base: &Ring) -> Option<&FounderInfo> {
        let is_member = |it: &&RecentNode| it.member && base.member_by_id(it.card.id).is_some();
        let member = self.recent.nodes.values().find(is_member)?;
        quorum(base, |id| !self.recent.is_superseded(core, id)).then_some(&member.card)
    }

    /// What a successor waits for, as a sentence, and what an operator can do.
    pub(crate) fn wait_reason(&self, core: &Core) -> Option<(String, String)> {
        if !core.is_successor() {
            return None;
        }
        if self.is_held() {
            return self.predecessor.hold_reason(core);
        }
        let cluster = core.me.state.bound?;
        let begins = format!("this node was restored and is ready to join cluster {cluster} anew");
        if self.recent.nodes.values().any(|heard| heard.member && heard.past.may_vote) {
            return Some((format!("{begins}; waiting for the members to admit it"), String::new()));
        }
        let newest = self.recent.nodes.values().max_by_key(|heard| ring_order(&heard.past));
        let Some(base) = self.recent.base(core) else {
            let Some(newest) = newest else {
                let next = "Start the other members.".to_owned();
                return Some((format!("{begins}; no other member answers"), next));
            };
            let FounderInfo { name, addr, .. } = &newest.card;
            let next =
                format!("Ask {name}, which remembers the newest ring: {}.", doctor_at(*addr));
            return Some((format!("{begins}; {name} remembers a newer ring"), next));
        };
        let Successors { founders, missing, .. } = self.recent.successors(core, base);
        let called = |id: &NodeId| {
            let member = base.member_by_id(*id);
            member
                .map_or_else(String::new, |member| member_names::command_name(base, member.number))
        };
        let force = |addr: SocketAddr, left: Vec<String>| {
            let force = Command::new("force-epoch").endpoint(addr).option("--left", left.join(","));
            force.flags("--others-are-gone").in_backticks()
        };
        let own = core.me.config.advertise;
        let addr = self.member_to_force(core, base).map_or(own, |card| card.addr);
        let command = force(addr, founders.keys().map(called).collect());
        // The later members may have been stopped with all others, and not started again.
        let are_later = |it: &Mixture| missing.iter().all(|id| it.later.contains(id));
        if let Some(mixture) = self.recent.mixture(core, base).filter(are_later) {
            let later = Vec::from_iter(mixture.later.iter().map(called)).join(", ");
            let restored = founders.keys().filter(|id| !mixture.later.contains(id));
            let what = format!(
                "{begins}; {later} joined after the backups, so only {} of the keys would go back",
                percent(mixture.slots)
            );
            let accept = if missing.is_empty() {
                format!("run {command}")
            } else {
                format!("start {later} and ask again")
            };
            let next = format!(
                "For a whole rollback, stop {later} for 15 s, run {}, and start {later} with no data. To accept the \
                 mixture, {accept}.",
                force(own, restored.map(called).collect())
            );
            return Some((what, next));
        }
        if missing.is_empty() {
            let unsure = founders.values().any(|id| {
                self.recent.present(core).any(|(other, past, _)| other == *id && !past.is_complete)
            });
            if !unsure {
                return Some((
                    format!("{begins}; the members are forming the next ring together"),
                    String::new(),
                ));
            }
            let next = format!(
                "If no other member of this cluster runs or will, run {command}. Writes newer than the \
                 backups are lost."
            );
            let what = format!("{begins}; the cluster may have had other members since");
            return Some((what, next));
        }
        let names = Vec::from_iter(missing.iter().map(called)).join(", ");
        let mut absent = missing.iter().filter_map(|id| base.member_by_id(*id));
        if let Some(Member { name, addr, .. }) = absent.find(|it| core.me.finds_node_at(it.addr)) {
            let found = core.me.dialled[addr].words();
            let next = format!("{name} ({addr}) is running, but {found}. Mend that first.");
            return Some((format!("{begins}; waiting for {names}"), next));
        }
        if let Some(older) =
            missing.iter().find_map(|id| self.in_place_of(core, base.member_by_id(*id)?))
        {
            let next = format!(
                "The backup that runs at {older} is from before {names} replaced that node. If there is no newer backup \
                 of {names}, run {command}."
            );
            return Some((format!("{begins}; waiting for {names}"), next));
        }
        let next = format!(
            "Start {names}. If their disks are gone for good, run {command}. Writes that only {names} had are \
             lost."
        );
        Some((format!("{begins}; waiting for {names}"), next))
    }

    /// The address of a member, if another node runs there.
    fn in_place_of(&self, core: &Core, member: &Member) -> Option<SocketAddr> {
        let mut others = self.recent.nodes.values().map(|heard| heard.card.addr);
        let is_taken = others.any(|addr| addr == member.addr);
        (is_taken || core.me.config.advertise == member.addr).then_some(member.addr)
    }
}
