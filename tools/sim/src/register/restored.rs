//! Clusters of which many disks, or all, are restored from backups: whole control machines that
//! must recover.
//!
//! One to three machines found a cluster, and others may join it. Backups are taken and restored,
//! one at a time or all at once, with and without the restore-detection file; machines are killed
//! and paused, links are cut. Then all is healed, and an operator runs the commands that `doctor`
//! names. Checkers:
//!
//! - `vote`: a node ID votes for only one founding of a next ring.
//! - `fork`: each epoch of a lineage has only one ring.
//! - `lineages`: no two lineages both have a quorum.
//! - `stuck`: once everything is healed, all machines are in one ring.
//!
//! Invariant: the seed determines everything.
//!
//! Not here: data (`world::node_faults`), and originals that come back beside their copies, which
//! no rule can keep apart if they are a quorum.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use ringdove_control::{Ask, Control, ControlState, Event};
use ringdove_protocol::ring::{Epoch, NodeId, Ring, View};

use super::Seen;
use super::world::quorum;
use crate::Violation;
use crate::machines::{Ids, Machines, Node, Observer};
use crate::random::SimRng;

/// How long faults happen.
const FAULT_PERIOD: Duration = Duration::from_secs(60);
/// The time in which all must be in one ring once all is healed.
const AGREE: Duration = Duration::from_secs(240);
/// How often an operator runs `doctor`, after the first minute.
const OPERATOR_INTERVAL: Duration = Duration::from_secs(25);
/// The mean time between two faults.
const FAULT_INTERVAL: Duration = Duration::from_secs(3);

#[derive(Default)]
struct Checks {
    /// What the restore-detection file of each node keeps: the state that was written last, or is
    /// about to be.
    files: BTreeMap<usize, ControlState>,
    copies: BTreeMap<usize, ControlState>,
    rings: BTreeMap<(u16, Epoch), u64>,
    votes: BTreeMap<NodeId, u64>,
    bad: Vec<Violation>,
    seen: Seen,
}

type Restored = Machines<Checks>;

/// One history of a cluster that is restored.
pub(super) fn run(seed: u64) -> (Seen, Vec<Violation>) {
    let mut rng = SimRng::new(seed, "restored");
    let founders = rng.range(1, 3) as usize;
    let count = founders + rng.range(0, 2) as usize;
    let mut play = Machines::new(rng, Checks::default());
    play.add_all(count, &Vec::from_iter(0..founders));
    play.play(founders);
    let Machines { observer: Checks { bad, seen, .. }, writes_lost, .. } = play;
    (Seen { histories: 1, writes_lost, ..seen }, bad)
}

impl Observer for Checks {
    fn writes(&mut self, at: usize, state: Box<ControlState>) -> ControlState {
        self.files.insert(at, (*state).clone());
        *state
    }

    fn wrote(&mut self, state: &ControlState) {
        let vote = state.former.as_ref().and_then(|former| former.vote.as_ref()).map(Ring::hash);
        let Some(vote) = vote else { return };
        if *self.votes.entry(state.id).or_insert(vote) != vote {
            let what = format!("{} voted for two foundings", state.id);
            self.bad.push(Violation::new("vote", what));
        }
    }

    fn published(&mut self, nodes: &[Node], _ids: &Ids, _at: usize, view: &View) {
        let ring = &view.ring;
        let hash = ring.hash();
        let known = self.rings.insert((ring.lineage, ring.epoch), hash);
        if known.is_none() {
            self.seen.epochs += 1;
            self.seen.refounded += u64::from(ring.lineage > 0);
        }
        if known.is_some_and(|known| known != hash) {
            let what = format!("there are two of epoch {}, lineage {}", ring.epoch, ring.lineage);
            self.bad.push(Violation::new("fork", what));
        }
        // The newest ring of each lineage, and the nodes that have a ring of that lineage.
        let mut held: BTreeMap<u16, (Arc<Ring>, BTreeSet<NodeId>)> = BTreeMap::new();
        for control in nodes.iter().filter_map(|node| node.machine.as_ref()) {
            let Some(view) = control.view() else { continue };
            let entry = held.entry(view.ring.lineage);
            let (newest, ids) = entry.or_insert((Arc::clone(&view.ring), BTreeSet::new()));
            ids.insert(control.id());
            if view.ring.epoch > newest.epoch {
                *newest = view.ring;
            }
        }
        let decide = held.iter().filter(|(_, (ring, ids))| quorum(ring, ids));
        let decide: Vec<u16> = decide.map(|(lineage, _)| *lineage).collect();
        if decide.len() > 1 {
            let what = format!("lineages {decide:?} can both decide");
            self.bad.push(Violation::new("lineages", what));
        }
    }
}

impl Restored {
    fn play(&mut self, founders: usize) {
        (0..founders).for_each(|at| self.start(at));
        self.run_for(Duration::from_secs(8));
        let end = self.now + FAULT_PERIOD;
        let mut next = FAULT_INTERVAL;
        while self.run_for(next.min(end - self.now)) && self.now < end {
            self.inject_fault();
            next = self.rng.around(FAULT_INTERVAL);
        }
        self.heal();
        let end = self.now + AGREE;
        let mut operator_at = self.now + Duration::from_secs(60);
        while self.observer.bad.is_empty()
            && let Some(why) = self.disagreement()
        {
            if self.now >= end {
                let said = self.nodes.iter().filter_map(|node| node.machine.as_ref());
                let said = said.map(|control| format!("{:?}", control.doctor().first()));
                let said = Vec::from_iter(said).join("; ");
                return self.observer.bad.push(Violation::new("stuck", format!("{why}: {said}")));
            }
            if self.now >= operator_at {
                operator_at = self.now + OPERATOR_INTERVAL;
                self.follow_doctor();
            }
            self.run_for(Duration::from_millis(500));
        }
        self.observer.seen.founded = 1;
    }

    /// Runs for so long, or until a checker objects. Returns whether none does.
    fn run_for(&mut self, time: Duration) -> bool {
        !self.run_until(time, |it| !it.observer.bad.is_empty())
    }

    /// The first machine that is not in the ring of the others, if any.
    fn disagreement(&self) -> Option<String> {
        let mut first: Option<Arc<Ring>> = None;
        for (at, node) in self.nodes.iter().enumerate() {
            let view = node.machine.as_ref().and_then(Control::view);
            let Some(view) = view else { return Some(format!("n{at} is no member")) };
            let ring = first.get_or_insert_with(|| Arc::clone(&view.ring));
            if ring.hash() != view.ring.hash() {
                return Some(format!("n{at} has epoch {}", view.ring.epoch));
            }
        }
        None
    }

    /// Replaces a disk by its backup, and starts the machine, as `server` does.
    fn restore_backup(&mut self, at: usize, file: bool) {
        let Some(copy) = self.observer.copies.get(&at).cloned() else { return };
        self.kill(at);
        let (seed, disk) = (self.rng.bits(), &mut self.nodes[at].disk);
        *disk = copy;
        let file = self.observer.files.remove(&at).filter(|_| file);
        let mut random = <rand::rngs::ChaCha8Rng as rand::SeedableRng>::seed_from_u64(seed);
        disk.succeed(file.as_ref(), file.is_some(), &mut random);
        disk.go_on_alone(false);
        self.observer.files.insert(at, disk.clone());
        self.observer.seen.disks_back += 1;
    }

    fn inject_fault(&mut self) {
        let count = self.nodes.len();
        let at = self.rng.index(count);
        match self.rng.range(0, 11) {
            0..=1 => {
                for at in 0..count {
                    let disk = &self.nodes[at].disk;
                    if disk.ring.is_some() {
                        self.observer.copies.insert(at, disk.clone());
                    }
                }
            }
            2..=3 => {
                // All at once, or most of them.
                let file = self.rng.chance(0.8);
                let all = self.rng.chance(0.5);
                let some = (0..count).filter(|_| all || self.rng.chance(0.7));
                for at in Vec::from_iter(some) {
                    self.restore_backup(at, file);
                }
                self.start_all();
            }
            4 => {
                let file = self.rng.chance(0.8);
                self.restore_backup(at, file);
                self.come_back(at);
            }
            5..=6 => {
                self.kill(at);
                self.come_back(at);
            }
            7 => self.kill(at),
            8 => {
                let until = self.now + self.rng.micros(100_000, 8_000_000);
                self.nodes[at].paused = until;
            }
            9 => {
                let rng = &mut self.rng;
                self.nodes.iter_mut().for_each(|node| node.part = u8::from(rng.chance(0.3)));
            }
            10 => self.nodes.iter_mut().for_each(|node| node.part = 0),
            _ => {
                self.conditions.loss = self.rng.pick(&[0.0, 0.05, 0.2]);
                self.start_all();
            }
        }
    }

    fn come_back(&mut self, at: usize) {
        if self.nodes[at].machine.is_none() {
            self.start(at);
        }
    }

    fn start_all(&mut self) {
        (0..self.nodes.len()).for_each(|at| self.come_back(at));
    }

    fn heal(&mut self) {
        self.conditions.loss = 0.0;
        self.nodes.iter_mut().for_each(|node| (node.paused, node.part) = (Duration::ZERO, 0));
        self.start_all();
    }

    /// An operator runs the first command that any `doctor` names: at its endpoint, or else on the
    /// machine that names it.
    fn follow_doctor(&mut self) {
        let said = |at: usize| {
            let findings = self.nodes[at].machine.as_ref().map(Control::doctor);
            let mut advice = findings.into_iter().flatten().map(|finding| finding.next);
            advice.find_map(|next| command(&next)).map(|command| (at, command))
        };
        let Some((asked, command)) = (0..self.nodes.len()).find_map(said) else { return };
        let at = command.endpoint.map_or(asked, |endpoint| {
            let place = self.nodes.iter().position(|node| node.addr == endpoint);
            place.expect("the advice names a machine")
        });
        self.observer.seen.adopted += 1;
        self.step(at, Event::Asked(self.observer.seen.adopted, Ask::Force { left: command.left }));
    }
}

/// The arguments of an advised `force-epoch`.
struct ForceEpoch {
    endpoint: Option<SocketAddr>,
    left: Vec<String>,
}

/// The first `force-epoch` in a piece of advice.
fn command(next: &str) -> Option<ForceEpoch> {
    let (_, arguments) = next.split_once("`ringdove force-epoch ")?;
    let (arguments, _) = arguments.split_once(" --others-are-gone")?;
    let (endpoint, left) = arguments.split_once("--left ")?;
    let endpoint = endpoint.strip_prefix("--endpoint ");
    Some(ForceEpoch {
        endpoint: endpoint.map(|it| it.trim().parse().expect("an address")),
        left: left.split(',').map(|name| name.trim().to_owned()).collect(),
    })
}
