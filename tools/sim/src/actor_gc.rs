//! Retirement of actor IDs: which of them nodes are asked to refuse, and which the ring may list.
//!
//! Shards report which actor IDs their clocks name. From time to time some are chosen to retire: first the ID's
//! own member is asked to refuse it, and may answer that it is in use; then all others are asked, at different times.
//! Once all have confirmed, no matter when, a new ring lists the ID, and each node hears of that in its own time, some
//! much later. A node whose disk goes back in time has the ring of that time, too, and its confirmations no longer
//! count. Once everything is healed, the rest are listed.
//!
//! Invariant: an actor ID is listed only when every shard of every node said that it may be; the list only grows.
//! Not here: when nodes are asked and hear of the list (`rings`), how a shard uses it (`ringdove::shard`), and the real
//! leader (`ringdove::control`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringdove::causality::{Actor, DotSet};
use ringdove::ring::steps::Verdict;
use ringdove::ring::{MemberNumber, Ring, Slot};

use crate::checkers::Dump;
use crate::cluster::Cluster;
use crate::dice::Dice;
use crate::happening::Happening;
use crate::history::History;
use crate::node::Node;
use crate::nodes::Nodes;

/// The mean time between rounds once everything is healed.
const HEALED_EVERY: Duration = Duration::from_millis(100);
/// How long a message between two shards of a node takes.
const BETWEEN_SHARDS: Duration = Duration::from_millis(1);
/// How often IDs in use are asked about again.
const ASKED_AGAIN: f64 = 0.02;
/// Actor IDs that are asked about at a time, until everything is healed.
const AT_A_TIME: usize = 3;

/// The state of the retirement of actor IDs.
#[derive(Debug)]
pub(crate) struct RetirementPlan {
    pub(crate) dice: Dice,
    /// The actor IDs that each shard of each node reported.
    seen: BTreeMap<(usize, usize), Vec<Actor>>,
    /// Actor IDs that their own member reported as in use.
    pub(crate) spared: BTreeSet<Actor>,
    /// Whether everything was healed in the last round.
    healed: bool,
    /// The shards that confirmed each actor ID.
    confirmed: BTreeMap<Actor, BTreeSet<(usize, usize)>>,
}

impl RetirementPlan {
    pub(crate) fn new(seed: u64) -> Self {
        RetirementPlan {
            dice: Dice::new(seed, "closing"),
            seen: BTreeMap::new(),
            spared: BTreeSet::new(),
            healed: false,
            confirmed: BTreeMap::new(),
        }
    }

    /// A node's process starts: it has reported nothing yet.
    pub(crate) fn starts(&mut self, node: usize) {
        self.seen.retain(|(other, _), _| *other != node);
    }

    /// A member has left for good: its actor IDs are no longer in use.
    pub(crate) fn has_left(&mut self, member: MemberNumber) {
        self.spared.retain(|actor| actor.member() != member.0);
    }

    /// A node's disks do not hold what they did: its confirmations no longer count.
    pub(crate) fn went_back(&mut self, node: usize) {
        for shards in self.confirmed.values_mut() {
            shards.retain(|(other, _)| *other != node);
        }
    }

    /// Begins a round. Returns actor IDs that are named by clocks, not listed, and perhaps out of use.
    pub(crate) fn candidates(&mut self, ring: &Ring, healed: bool) -> Vec<Actor> {
        // Once all is healed, IDs hardly go out of use any more, and each is asked about once, because asking causes a
        // write.
        let before = std::mem::replace(&mut self.healed, healed);
        if healed != before || !healed && self.dice.chance(ASKED_AGAIN) {
            self.spared.clear();
        }
        let seen: BTreeSet<Actor> = self.seen.values().flatten().copied().collect();
        let open = |actor: &Actor| !ring.dead.contains(*actor) && !self.spared.contains(actor);
        let mut open: Vec<Actor> = seen.into_iter().filter(open).collect();
        if !healed {
            self.dice.shuffle(&mut open);
            open.truncate(AT_A_TIME);
        }
        open
    }

    /// The nodes that may be asked to refuse an actor ID: first its own member, and then all others.
    pub(crate) fn to_ask(&self, ring: &Ring, nodes: &Nodes, actor: Actor) -> Vec<usize> {
        let number = MemberNumber(actor.member());
        let own = nodes.place(number);
        let over = ring.member(number).is_none();
        if nodes.is_gone(number) && !over {
            // Its member cannot answer any more.
            Vec::new()
        } else if over || self.confirms(nodes, own, actor) {
            (0..nodes.len()).filter(|node| !self.confirms(nodes, *node, actor)).collect()
        } else {
            vec![own]
        }
    }

    fn confirms(&self, nodes: &Nodes, node: usize, actor: Actor) -> bool {
        let shards = self.confirmed.get(&actor).into_iter().flatten();
        shards.filter(|(other, _)| *other == node).count() == nodes[node].disks.len()
    }

    /// Takes the actor IDs that every member has confirmed. One that was replaced cannot confirm any.
    pub(crate) fn take_confirmed(&mut self, ring: &Ring, nodes: &Nodes) -> Vec<Actor> {
        let members = ring.members.iter().map(|member| member.number);
        if members.clone().any(|member| nodes.is_gone(member)) {
            return Vec::new();
        }
        let done = |actor: &Actor| {
            members.clone().all(|member| self.confirms(nodes, nodes.place(member), *actor))
        };
        let done: Vec<Actor> = self.confirmed.keys().copied().filter(done).collect();
        self.confirmed.retain(|actor, _| !done.contains(actor));
        done
    }

    /// A shard reported which actor IDs its clocks name.
    pub(crate) fn note_seen(&mut self, at: (usize, usize), actors: Vec<Actor>) {
        for actor in &actors {
            if !self.seen.values().flatten().any(|other| other == actor) {
                // A member with a new actor ID may have stopped using another one.
                self.spared.retain(|other| other.member() != actor.member());
            }
        }
        self.seen.insert(at, actors);
    }

    /// A shard said whether the ring may list an actor ID.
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
                // It may have given up that ID before its disk let it answer.
                if node.actors().any(|live| live == actor) {
                    self.spared.insert(actor);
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

    /// Plans the next round of retirement, if there are any in this run.
    pub(crate) fn plan_next_closing(&mut self, cluster: &mut Cluster) {
        if let Some(every) = cluster.mix.closing {
            let wait = self.dice.around(if cluster.healed { HEALED_EVERY } else { every });
            cluster.plan_in(wait, Happening::Close);
        }
    }

    /// A shard said whether the ring may list actor IDs.
    pub(crate) fn note_verdicts(
        &mut self,
        cluster: &mut Cluster,
        at: (usize, usize),
        said: &[(Actor, Verdict)],
    ) {
        for verdict in said {
            cluster.counts.spared += u64::from(verdict.1 == Verdict::Mine);
            self.note_verdict(&cluster.ring, &cluster.nodes[at.0], at, *verdict);
        }
    }

    /// A shard gave up its actor ID: the other shards of its node hear of that, each a little later.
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
        self.spared.remove(&old);
        for other in (0..cluster.nodes[node].disks.len()).filter(|other| *other != shard) {
            let wait = self.dice.around(BETWEEN_SHARDS);
            cluster.plan_in(wait, Happening::Retire { node, start, shard: other, old, new });
        }
    }
}

/// What keeps retired actor IDs from being folded everywhere, if anything does.
pub(crate) fn unclosed(
    ring: &Ring,
    nodes: &[Node],
    history: &History,
    dumps: &[Dump],
) -> Option<String> {
    let live: BTreeSet<Actor> = nodes.iter().flat_map(|node| node.actors()).collect();
    let listed = ring.dead.count();
    for dump in dumps {
        let over = |clock: &DotSet| {
            let mut actors = clock.by_actor().map(|(actor, _)| actor);
            actors.any(|actor| !live.contains(&actor) && !ring.dead.contains(actor))
        };
        if let Some((key, left)) = dump.residuals.iter().find(|(_, left)| over(left)) {
            let (name, node) = (&history.keys[*key].name, dump.node + 1);
            return Some(format!("unclosed: n{node} keeps context {left} of {name}"));
        }
        let open = |(_, clock): &(&Slot, &DotSet)| clock.closed() < listed || over(clock);
        if let Some((slot, clock)) = dump.clocks.iter().find(open) {
            let name = dump.node + 1;
            let what = format!("unclosed: n{name} has clock {clock} of slot {slot}");
            return Some(format!("{what}, and {listed} are listed"));
        }
    }
    None
}
