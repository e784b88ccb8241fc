//! Cluster formation: real control machines must found one cluster, whatever fails meanwhile.
//!
//! Three to five machines start with the same seed list. Datagrams are lost, duplicated and
//! delayed, and links are cut in one direction. Processes are killed while they write, paused and
//! restarted, some in another zone. Disks are slow, and are wiped. The checkers:
//!
//! - `vote`: a node ID votes once, and a ring is used only after every founder's vote for it has
//!   reached that founder's disk.
//! - `fork`: no node is in two foundings, and the first epoch of a cluster has only one ring.
//!
//! Invariant: the seed determines everything.
//!
//! Not here: that the machines finish once everything is healed (`tests/core/control`), and later
//! rings (`world`).

use std::collections::BTreeMap;
use std::time::Duration;

use ringdove_control::{ControlState, Proposal};
use ringdove_protocol::ring::{ClusterId, Epoch, NodeId, Ring, View};
use ringdove_protocol::wire::control::ControlMessage;

use super::Seen;
use crate::Violation;
use crate::machines::{Ids, LEAST, Machines, Node, Observer, new_state};
use crate::random::SimRng;

/// Virtual time of a history.
const LENGTH: Duration = Duration::from_secs(25);

#[derive(Default)]
struct Checks {
    rings: BTreeMap<(ClusterId, Epoch), Ring>,
    /// All votes that ever were on a disk.
    votes: BTreeMap<NodeId, u64>,
    bad: Vec<Violation>,
    seen: Seen,
}

type Founders = Machines<Checks>;

/// One history of a founding.
pub(super) fn run(seed: u64) -> (Seen, Vec<Violation>) {
    let mut rng = SimRng::new(seed, "founding");
    let count = rng.range(3, 5) as usize;
    let mut founders = Machines::new(rng, Checks::default());
    founders.add_all(count, &Vec::from_iter(0..count));
    founders.draw_conditions();
    (0..count).for_each(|at| founders.start(at));
    let mut next = LEAST;
    while !founders.run_until(next.min(LENGTH - founders.now), |it| !it.observer.bad.is_empty())
        && founders.now < LENGTH
    {
        founders.inject_fault();
        next = founders.rng.around(Duration::from_millis(1500));
    }
    let Machines { observer: Checks { rings, bad, seen, .. }, writes_lost, .. } = founders;
    (Seen { histories: 1, founded: u64::from(!rings.is_empty()), writes_lost, ..seen }, bad)
}

impl Observer for Checks {
    /// Drops all messages on connections, because other histories test the later rings.
    fn tells(&mut self, _message: Box<ControlMessage>) -> Option<Box<ControlMessage>> {
        None
    }

    fn wrote(&mut self, state: &ControlState) {
        let Some(vote) = state.vote.as_ref().map(Proposal::hash) else { return };
        if *self.votes.entry(state.id).or_insert(vote) != vote {
            let what = format!("{} voted for two foundings", state.id);
            self.bad.push(Violation::new("vote", what));
        }
    }

    fn published(&mut self, nodes: &[Node], _ids: &Ids, at: usize, view: &View) {
        let ring = &*view.ring;
        if ring.epoch != Epoch(1) {
            return;
        }
        let vote = nodes[at].disk.vote.as_ref().map(Proposal::hash);
        let silent = ring.members.iter().find(|member| self.votes.get(&member.id).copied() != vote);
        if let Some(member) = silent {
            let what =
                format!("cluster {} was founded without the vote of {}", ring.cluster, member.id);
            self.bad.push(Violation::new("vote", what));
        }
        let first = self.rings.entry((ring.cluster, ring.epoch)).or_insert_with(|| ring.clone());
        if first != ring {
            let what = format!("two rings found cluster {}", ring.cluster);
            self.bad.push(Violation::new("fork", what));
        }
        let sits = |other: &&Ring| {
            other.cluster != ring.cluster
                && other.members.iter().any(|member| ring.member_by_id(member.id).is_some())
        };
        if let Some(other) = self.rings.values().find(sits) {
            let what = format!("a founder sits in clusters {} and {}", other.cluster, ring.cluster);
            self.bad.push(Violation::new("fork", what));
        }
    }
}

impl Founders {
    fn draw_conditions(&mut self) {
        self.conditions.loss = self.rng.pick(&[0.0, 0.1, 0.4]);
        self.conditions.delay = Duration::from_millis(self.rng.pick(&[2, 50, 800]));
        self.conditions.disk = Duration::from_millis(self.rng.pick(&[3, 100, 2000]));
    }

    fn inject_fault(&mut self) {
        let (at, other) = (self.rng.index(self.nodes.len()), self.rng.index(self.nodes.len()));
        match self.rng.range(0, 9) {
            0..=2 => {
                self.kill(at);
                // The vote must stand, even if the node now reports another zone.
                if self.rng.chance(0.3) {
                    self.nodes[at].config.zone.push('z');
                }
                self.start(at);
            }
            3..=4 => {
                self.kill(at);
                self.nodes[at].disk = new_state(&mut self.rng);
                self.observer.seen.disks_back += 1;
                self.start(at);
            }
            5 => self.nodes[at].paused = self.now + self.rng.micros(100_000, 6_000_000),
            6..=7 if at != other => {
                self.cut.insert((at, other));
            }
            8 => self.cut.clear(),
            _ => self.draw_conditions(),
        }
    }
}
