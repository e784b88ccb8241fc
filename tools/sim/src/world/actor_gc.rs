//! Retirement of actor IDs: the simulator plays the leader's part, and checks the outcome.
//!
//! Shards report which actor IDs their clocks contain. From time to time some are chosen for
//! retirement. The member that an ID belongs to is asked to refuse it first, and may answer that it
//! is in use. Then all other nodes are asked, at different times. Once all have confirmed, a new
//! ring lists the ID as retired. Each node learns of that ring after its own delay, some much
//! later. A node whose disk is rolled back also has the ring of that time, and its confirmations no
//! longer count. Once everything is healed, the remaining IDs are retired.
//!
//! Invariant: an actor ID is listed only when every shard of every node has confirmed it, and the
//! list only grows.
//!
//! Not here: how nodes learn of a ring (`rings`), how a shard uses the list (`ringdove_core::shard`),
//! and the real leader (`ringdove_control`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringdove_core::shard::Event;
use ringdove_protocol::causality::{Actor, DotSet};
use ringdove_protocol::ring::steps::Verdict;
use ringdove_protocol::ring::{Epoch, MemberNumber, Ring, Slot};

use crate::checkers::Dump;
use crate::cluster::Cluster;
use crate::event_queue::SimEvent;
use crate::history::History;
use crate::node::Node;
use crate::nodes::Nodes;
use crate::random::SimRng;
use crate::world::World;

/// The mean time between rounds once everything is healed.
const HEALED_EVERY: Duration = Duration::from_millis(100);
/// How long a message between two shards of a node takes.
const BETWEEN_SHARDS: Duration = Duration::from_millis(1);
/// The probability, per round, that actor IDs reported as in use become candidates again.
const ASKED_AGAIN: f64 = 0.02;
/// The most actor IDs that one round asks about, until everything is healed.
const AT_A_TIME: usize = 3;
/// The probability that a node is asked in a round of retirement.
const ASKED: f64 = 0.8;

/// The state of the retirement of actor IDs.
#[derive(Debug)]
pub(crate) struct RetirementPlan {
    pub(crate) rng: SimRng,
    /// The actor IDs that each shard of each node reported.
    seen: BTreeMap<(usize, usize), Vec<Actor>>,
    /// Actor IDs that their own member reported as in use.
    in_use: BTreeSet<Actor>,
    /// Whether everything was healed in the last round.
    healed: bool,
    /// The shards that confirmed each actor ID.
    confirmed: BTreeMap<Actor, BTreeSet<(usize, usize)>>,
}

impl RetirementPlan {
    pub(crate) fn new(seed: u64) -> Self {
        RetirementPlan {
            rng: SimRng::new(seed, "closing"),
            seen: BTreeMap::new(),
            in_use: BTreeSet::new(),
            healed: false,
            confirmed: BTreeMap::new(),
        }
    }

    /// Forgets the reports of a node whose process has just started.
    pub(crate) fn starts(&mut self, node: usize) {
        self.seen.retain(|(other, _), _| *other != node);
    }

    /// Notes that a member's actor IDs are no longer in use, as when it has left for good.
    pub(crate) fn ask_again_about(&mut self, member: MemberNumber) {
        self.in_use.retain(|actor| actor.member() != member.0);
    }

    /// Discards the confirmations of a node whose disks were rolled back, because it may have
    /// forgotten which actor IDs it refuses.
    pub(crate) fn note_rollback(&mut self, node: usize) {
        for shards in self.confirmed.values_mut() {
            shards.retain(|(other, _)| *other != node);
        }
    }

    /// Begins a round. Returns actor IDs that occur in clocks, are not listed, and may be out of
    /// use.
    pub(crate) fn candidates(&mut self, ring: &Ring, healed: bool) -> Vec<Actor> {
        // Once everything is healed, IDs hardly go out of use any more. Each is then asked about
        // only once, because asking causes a write and the cluster must become idle.
        let before = std::mem::replace(&mut self.healed, healed);
        if healed != before || !healed && self.rng.chance(ASKED_AGAIN) {
            self.in_use.clear();
        }
        let seen: BTreeSet<Actor> = self.seen.values().flatten().copied().collect();
        let open = |actor: &Actor| !ring.dead.contains(*actor) && !self.in_use.contains(actor);
        let mut open: Vec<Actor> = seen.into_iter().filter(open).collect();
        if !healed {
            self.rng.shuffle(&mut open);
            open.truncate(AT_A_TIME);
        }
        open
    }

    /// The nodes to ask next to refuse an actor ID: first its own member, and then all others.
    pub(crate) fn to_ask(&self, ring: &Ring, nodes: &Nodes, actor: Actor) -> Vec<usize> {
        let number = MemberNumber(actor.member());
        let own = nodes.index_of(number);
        let out_of_use = ring.member(number).is_none();
        if nodes.is_gone(number) && !out_of_use {
            // The member cannot answer any more, so the ID waits until the ring removes that
            // member.
            Vec::new()
        } else if out_of_use || self.confirms(nodes, own, actor) {
            // The ID cannot come into use again, so the other nodes may refuse its dots.
            (0..nodes.len()).filter(|node| !self.confirms(nodes, *node, actor)).collect()
        } else {
            // Only the ID's own member knows whether it is still in use.
            vec![own]
        }
    }

    fn confirms(&self, nodes: &Nodes, node: usize, actor: Actor) -> bool {
        let shards = self.confirmed.get(&actor).into_iter().flatten();
        shards.filter(|(other, _)| *other == node).count() == nodes[node].disks.len()
    }

    /// Removes and returns the actor IDs that every member has confirmed. Returns none while the
    /// ring has a member that was replaced, because that member cannot confirm.
    pub(crate) fn take_confirmed(&mut self, ring: &Ring, nodes: &Nodes) -> Vec<Actor> {
        let members = ring.members.iter().map(|member| member.number);
        if members.clone().any(|member| nodes.is_gone(member)) {
            return Vec::new();
        }
        let done = |actor: &Actor| {
            members.clone().all(|member| self.confirms(nodes, nodes.index_of(member), *actor))
        };
        let done: Vec<Actor> = self.confirmed.keys().copied().filter(done).collect();
        self.confirmed.retain(|actor, _| !done.contains(actor));
        done
    }

    /// Records which actor IDs the clocks of a shard contain.
    pub(crate) fn note_seen(&mut self, at: (usize, usize), actors: Vec<Actor>) {
        for actor in &actors {
            if !self.seen.values().flatten().any(|other| other == actor) {
                // A member with a new actor ID may have stopped using another one.
                self.in_use.retain(|other| other.member() != actor.member());
            }
        }
        self.seen.insert(at, actors);
    }

    /// Records a shard's verdict on whether the ring may list an actor ID.
    pub(crate) fn note_verdict(
        &mut self,
        ring: &Ring,
        node: &Node,
        at: (usize, usize),
        (actor, verdict): (Actor, Verdict),
    ) {
        match verdict {
            Verdict::Mine => {
                self.confirmed.remove(&actor);
                // The node may have stopped using the ID while this answer waited for its disk.
                if node.actors().any(|live| live == actor) {
                    self.in_use.insert(actor);
                }
            }
            Verdict::NotYet => {}
            // This answer may come after the ring has listed the ID.
            Verdict::MayList if ring.dead.contains(actor) => {}
            Verdict::MayList => {
                self.confirmed.entry(actor).or_default().insert(at);
            }
        }
    }

    /// Schedules the next round of retirement, if this run retires actor IDs.
    pub(crate) fn schedule_next_round(&mut self, cluster: &mut Cluster) {
        if let Some(every) = cluster.mix.retirement {
            let wait = self.rng.around(if cluster.healed { HEALED_EVERY } else { every });
            cluster.schedule_in(wait, SimEvent::RetirementRound);
        }
    }

    /// Records a shard's verdicts on whether the ring may list actor IDs.
    pub(crate) fn note_verdicts(
        &mut self,
        cluster: &mut Cluster,
        at: (usize, usize),
        said: &[(Actor, Verdict)],
    ) {
        for verdict in said {
            cluster.counts.in_use += u64::from(verdict.1 == Verdict::Mine);
            self.note_verdict(&cluster.ring, &cluster.nodes[at.0], at, *verdict);
        }
    }

    /// Tells the other shards of a node, each after a short delay, that one shard has stopped using
    /// their common actor ID.
    pub(crate) fn tell_retired(
        &mut self,
        cluster: &mut Cluster,
        node: usize,
        shard: usize,
        (old, new): (Actor, Actor),
    ) {
        let Some(start) = cluster.nodes[node].process.as_ref().map(|process| process.start) else {
            return;
        };
        self.in_use.retain(|actor| ![old, old.serial()].contains(actor));
        for other in (0..cluster.nodes[node].disks.len()).filter(|other| *other != shard) {
            let wait = self.rng.around(BETWEEN_SHARDS);
            cluster.schedule_in(wait, SimEvent::Retire { node, start, shard: other, old, new });
        }
    }
}

impl World {
    /// Runs a round of retirement: asks about actor IDs, and lists those that all have confirmed.
    pub(crate) fn run_retirement_round(&mut self) {
        self.actor_gc.schedule_next_round(&mut self.cluster);
        for actor in self.actor_gc.candidates(&self.cluster.ring, self.cluster.healed) {
            // Nodes are skipped at random, so that they begin to refuse the ID in different rounds.
            for node in self.actor_gc.to_ask(&self.cluster.ring, &self.cluster.nodes, actor) {
                if self.cluster.nodes[node].answers()
                    && (self.cluster.healed || self.actor_gc.rng.chance(ASKED))
                {
                    self.cluster
                        .trace
                        .line(self.cluster.now, || format!("n{} is to refuse {actor}", node + 1));
                    self.step_all(node, |_| Event::Refuse(vec![actor]));
                }
            }
        }
        let done = self.actor_gc.take_confirmed(&self.cluster.ring, &self.cluster.nodes);
        if !done.is_empty() {
            self.cluster.counts.listed += done.len() as u64;
            let dead =
                self.cluster.ring.dead.and(done).expect("those listed are not asked about again");
            let (epoch, previous) =
                (Epoch(self.cluster.ring.epoch.0 + 1), self.cluster.ring.hash());
            self.cluster
                .trace
                .line(self.cluster.now, || format!("ring {epoch} lists {:?}", dead.actors()));
            self.announce(Ring { epoch, previous, dead, ..(*self.cluster.ring).clone() });
        }
    }

    /// Tells a shard that another shard has stopped using their actor ID, which may then be
    /// proposed for retirement again.
    pub(crate) fn on_retired(&mut self, node: usize, shard: usize, (old, new): (Actor, Actor)) {
        self.step(node, shard, Event::Retire(old, new));
        self.actor_gc.in_use.retain(|actor| ![old, old.serial()].contains(actor));
    }

    /// Whether a clock contains an actor ID in use that its member was not asked about yet. Asking
    /// happens once for each ID and causes a write, so the cluster is not idle before it. An ID may
    /// first be used to delete the last value that expires.
    pub(crate) fn will_ask_about_an_actor(&self) -> bool {
        if self.cluster.mix.retirement.is_none() {
            return false;
        }
        let dumps = self.cluster.dumps();
        let clocks = || dumps.iter().flat_map(|dump| dump.clocks.values());
        let mut live = self.cluster.nodes.iter().flat_map(|node| node.actors());
        live.any(|actor| {
            !self.actor_gc.in_use.contains(&actor)
                && clocks().any(|clock| clock.by_actor().any(|(named, _)| named == actor))
        })
    }
}

impl Cluster {
    /// Counts the slots that a shard has folded or reset in its last step. A reset is a violation
    /// unless the node's disk was rolled back.
    pub(crate) fn count_actor_gc(&mut self, node: usize, shard: usize) {
        let restored = self.nodes[node].ever_restored;
        let Some(process) = &mut self.nodes[node].process else { return };
        let running = &mut process.shards[shard];
        let metrics = running.shard.metrics();
        let (folded, out_of_use) = (metrics.slots_folded, metrics.slots_started_over);
        self.counts.folds += folded - running.folded;
        self.counts.retired += metrics.retired - running.retired;
        (running.folded, running.retired) = (folded, metrics.retired);
        if out_of_use > running.slots_reset {
            self.counts.slot_resets += out_of_use - running.slots_reset;
            running.slots_reset = out_of_use;
            running.excuse_due = true;
            if !restored {
                let what =
                    format!("n{} resets a slot, but its disk was never rolled back", node + 1);
                self.violate("start over", what);
            }
        }
    }
}

/// Describes a clock or residual context that still has to fold a retired actor ID, if any does.
pub(crate) fn unfolded_actor(
    ring: &Ring,
    nodes: &[Node],
    history: &History,
    dumps: &[Dump],
) -> Option<String> {
    let live = BTreeSet::from_iter(nodes.iter().flat_map(Node::actors).chain([Actor::TURNS]));
    let listed = ring.dead.count();
    for dump in dumps {
        let out_of_use = |clock: &DotSet| {
            let mut actors = clock.by_actor().map(|(actor, _)| actor);
            actors.any(|actor| !live.contains(&actor) && !ring.dead.contains(actor))
        };
        // An ID that is neither in use nor listed still awaits its retirement.
        if let Some((key, left)) = dump.residuals.iter().find(|(_, left)| out_of_use(left)) {
            let (name, node) = (&history.keys[*key].name, dump.node + 1);
            return Some(format!("unclosed: n{node} keeps context {left} of {name}"));
        }
        let open = |(_, clock): &(&Slot, &DotSet)| clock.closed() < listed || out_of_use(clock);
        if let Some((slot, clock)) = dump.clocks.iter().find(open) {
            let name = dump.node + 1;
            let what = format!("unclosed: n{name} has clock {clock} of slot {slot}");
            return Some(format!("{what}, and {listed} are listed"));
        }
    }
    None
}
