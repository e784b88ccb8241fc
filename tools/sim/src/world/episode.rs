//! Runs the episode of a history with whole nodes, and checks what clients and operators see of it.
//!
//! The checkers:
//!
//! - `status`: every healthy node reports the trouble within 15 s, names its cause, and claims to
//!   tolerate no further failure. Afterwards it reports a healthy cluster again.
//! - `shielded`: five seconds after the trouble has begun, calls at healthy nodes succeed quickly.
//! - `avoided`: by then no healthy node uses a stalled one. If its disk is the cause, it is not used
//!   again before that has worked for a while.
//! - `false down`: healthy nodes keep using each other, and so do nodes that are all slow. Packet loss
//!   makes no node declare another down.
//!
//! A restart is judged by the checkers `exact` and `refusal`. Not here: which trouble a history
//! has (`mix::whole`), and how machines and shards are connected (`control_plane`).

use std::time::Duration;

use ringdove_core::shard::Event;
use ringdove_protocol::wire::gossip::MemberState;

use crate::calls::{Call, Deed};
use crate::faults::stop;
use crate::history::Outcome;
use crate::mix::{Change, Stage, Target, Trouble};
use crate::node::DiskDelay;
use crate::world::World;

/// The time in which the nodes find each other.
const WARM_UP: Duration = Duration::from_secs(1);
/// How long the trouble lasts.
const LENGTH: Duration = Duration::from_secs(17);
/// From when on `status` must report it.
const REPORTED_WITHIN: Duration = Duration::from_secs(15);
/// From when on it must not reach the clients of healthy nodes.
const SHIELDED_WITHIN: Duration = Duration::from_secs(5);
/// The same with more than three nodes, for the troubles that the checks of lanes find first.
const SHIELDED_WITHIN_IF_LARGE: Duration = Duration::from_secs(11);
/// Three times the longest that a call takes while a node is stopped.
const QUICK: Duration = Duration::from_millis(150);
/// For how long after the trouble a node with a bad disk is still avoided, if its disk was slow to the end.
const AVOIDED_FOR: Duration = Duration::from_secs(5);
/// A node cannot know that its disk is slow while that is idle, or before an fsync has lasted this long.
const NOTICED_AFTER: Duration = Duration::from_secs(3);
/// For how long it is avoided after it could last know that: 10 s, less two ticks of its watchdog.
const AVOIDED_SINCE_NOTICED: Duration = Duration::from_millis(9_500);
/// How long the cluster may take to be healthy again.
const RECOVERED_WITHIN: Duration = Duration::from_secs(30);
/// How long a node that stops waits for its peers.
const DRAINED_WITHIN: Duration = Duration::from_secs(2);
/// The calls during the trouble and after it, and those around a stop or a start.
const CALLS: usize = 90;
const CALLS_AT_HANDOVER: usize = 30;

/// An episode whose trouble has begun.
#[derive(Debug)]
struct Episode {
    trouble: Trouble,
    /// The node that has it, and the other end of a broken link.
    node: usize,
    peer: usize,
    began: Duration,
    /// The nodes that have stopped using it.
    avoided_by: Vec<usize>,
    /// Its oldest fsync in flight, and the age of the episode at which that became the oldest.
    fsync: Option<(usize, Duration)>,
    /// The last age of the episode at which that fsync had lasted for [`NOTICED_AFTER`].
    noticed: Duration,
}

impl Episode {
    fn is_sick(&self, node: usize) -> bool {
        node == self.node && !matches!(self.trouble, Trouble::AllSlow(_) | Trouble::PacketLoss)
    }

    /// Notes which fsync of the sick node is the oldest in flight at this age of the episode.
    fn note_fsync(&mut self, oldest: Option<usize>, age: Duration) {
        match self.fsync.filter(|(number, _)| oldest == Some(*number)) {
            Some((_, since)) if age >= since + NOTICED_AFTER => self.noticed = age,
            Some(_) => {}
            None => self.fsync = oldest.map(|number| (number, age)),
        }
    }

    /// The codes of `doctor` that explain the trouble. A node that is simply down needs none.
    fn causes(&self) -> &'static [&'static str] {
        match self.trouble {
            Trouble::HungDisk => &["hung-disk"],
            Trouble::SlowDisk(_) | Trouble::AllSlow(_) => &["slow-disk"],
            Trouble::StalledShards => &["stalled-shard"],
            Trouble::BlackHole => &["stalled-connection"],
            Trouble::Deaf | Trouble::Mute | Trouble::OneWayLink => &[],
            Trouble::PacketLoss | Trouble::Restart | Trouble::Slow(_) => &[],
        }
    }
}

impl World {
    /// Runs the episode of the mix, if it has one. The modelled failure detectors then take over.
    pub(super) fn run_episode(&mut self) {
        let Some(trouble) = self.cluster.mix.trouble else { return };
        self.run_servers_until(WARM_UP, |_| false);
        self.await_health();
        let node = self.choose_sick_node();
        self.control_plane().sick_node = node;
        self.cluster.trace.line(self.cluster.now, || format!("n{} gets {trouble:?}", node + 1));
        match trouble {
            Trouble::Restart => self.restart_gracefully(node),
            Trouble::Slow(mix) => self.live_with_slow_node(mix, node),
            _ => self.live_through(trouble, node),
        }
        self.control = None;
    }

    /// Mostly the preferred replica of the keys, which matters most to their clients.
    fn choose_sick_node(&mut self) -> usize {
        let slot = self.cluster.calls.keys[0].at.slot;
        let partition = self.cluster.ring.partition(slot);
        let preferred =
            partition.row.iter().min_by_key(|it| partition.coordinator_rank(slot, **it));
        match preferred.filter(|_| self.faults.rng.chance(0.7)) {
            Some(member) => self.cluster.nodes.index_of(*member),
            None => self.faults.rng.index(self.cluster.nodes.len()),
        }
    }

    /// Runs for `length`, or until `done`. Returns whether it is done.
    pub(super) fn run_servers_until(
        &mut self,
        length: Duration,
        mut done: impl FnMut(&mut World) -> bool,
    ) -> bool {
        let end = self.cluster.now + length;
        while !done(self) {
            if self.cluster.now >= end || !self.cluster.has_no_violation() {
                return false;
            }
            self.run_servers();
        }
        true
    }

    fn begin_calls(&mut self, node: usize, calls: usize, target: Target) {
        let deeds = self.cluster.command_mix().deeds;
        let key = self.faults.rng.index(self.cluster.calls.keys.len());
        let change = Change::Nothing;
        let pause = Duration::ZERO;
        let stage = Stage { key, node, change, pause, calls, target, deeds, ttl_ms: (0, 0) };
        self.callers.begin_stage(&mut self.cluster, stage);
    }

    pub(super) fn await_calls(&mut self) {
        // Every call is abandoned in the end, so this limit is never reached.
        self.run_servers_until(Duration::from_secs(3_600), |it| it.callers.rest(&it.cluster));
    }

    /// Waits until every node uses all others, and checks that it then reports a healthy cluster.
    pub(super) fn await_health(&mut self) {
        let nodes = 0..self.cluster.nodes.len();
        let is_healthy = |world: &mut World| {
            let uses_all = |at| nodes.clone().all(|other| world.uses(at, other));
            nodes.clone().all(uses_all)
                && nodes
                    .clone()
                    .all(|at| world.control_plane().machine(at).status_part().health == "healthy")
        };
        if !self.run_servers_until(RECOVERED_WITHIN, is_healthy) {
            self.report("status", Some("the cluster does not become healthy".to_owned()));
        }
    }

    /// Whether the shards of one node send requests to another, or coordinate them if both are the same.
    fn uses(&self, at: usize, other: usize) -> bool {
        let node = &self.cluster.nodes[at];
        node.peer_is_up.get(&self.cluster.number(other)).copied().unwrap_or(!node.is_avoided)
    }

    fn has_declared_down(&self, at: usize, other: usize) -> bool {
        let machine = self.control.as_ref().map(|control| control.machine(at));
        let claim = machine.and_then(|machine| machine.claim(self.cluster.number(other)));
        claim.is_some_and(|claim| claim.state == MemberState::Down)
    }

    fn restart_gracefully(&mut self, node: usize) {
        self.begin_calls(node, CALLS_AT_HANDOVER, Target::Others);
        let stop_at = self.cluster.now + self.faults.rng.micros(0, 30_000);
        self.run_until(stop_at, |_| false);
        let shards = self.cluster.nodes[node].process.iter_mut().flat_map(|it| &mut it.shards);
        shards.for_each(|running| running.shard.begin_drain());
        self.step_all(node, |_| Event::EndAllWaits);
        self.run_until(self.cluster.now + DRAINED_WITHIN, |world| {
            let mut shards = world.cluster.nodes[node].process.iter().flat_map(|it| &it.shards);
            shards.all(|running| running.shard.is_drained())
        });
        self.stop_with_control(node);
        self.await_calls();
        let absence = self.faults.rng.micros(0, 3_000_000);
        self.run_servers_until(absence, |_| false);
        self.start(node);
        // A server admits clients once it reaches its quorums. Other lanes open while these calls are made.
        self.run_servers_until(RECOVERED_WITHIN, |world| {
            let view = world.cluster.nodes.view(node, &world.cluster.mix.shards);
            let is_up = |member: &&_| view.is_up(**member);
            view.ring
                .partitions
                .iter()
                .all(|it| it.row.iter().filter(is_up).count() > it.row.len() / 2)
        });
        self.begin_calls(node, CALLS_AT_HANDOVER, Target::Any);
        self.await_calls();
        self.await_health();
        self.cluster.counts.handovers += 1;
    }

    fn live_through(&mut self, trouble: Trouble, node: usize) {
        self.begin_calls(node, CALLS, Target::Others);
        let peer = self.faults.another(&self.cluster, node);
        let began = self.cluster.now;
        let mut episode = Episode {
            trouble,
            node,
            peer,
            began,
            avoided_by: Vec::new(),
            fsync: None,
            noticed: Duration::ZERO,
        };
        self.inject(&episode);
        self.run_checked(&mut episode, REPORTED_WITHIN);
        self.check_status(&episode);
        self.run_checked(&mut episode, LENGTH);
        self.check_status(&episode);
        self.end_trouble(node);
        let limit = LENGTH + AVOIDED_FOR;
        let checked_until = match trouble {
            Trouble::SlowDisk(_) => limit.min(episode.noticed + AVOIDED_SINCE_NOTICED),
            _ => limit,
        };
        self.run_checked(&mut episode, checked_until);
        self.await_calls();
        self.await_health();
        self.check_calls_of(&episode);
    }

    fn inject(&mut self, episode: &Episode) {
        let Episode { trouble, node, peer, began, .. } = *episode;
        let delay = |each| Some(DiskDelay { each, until: began + LENGTH });
        let others = (0..self.cluster.nodes.len()).filter(|other| *other != node);
        let mut cuts = Vec::new();
        match trouble {
            Trouble::HungDisk => self.cluster.nodes[node].disk_delay = delay(LENGTH),
            Trouble::SlowDisk(each) => self.cluster.nodes[node].disk_delay = delay(each),
            Trouble::AllSlow(each) => {
                self.cluster.nodes.iter_mut().for_each(|it| it.disk_delay = delay(each));
            }
            Trouble::StalledShards => _ = stop(&mut self.cluster, node),
            Trouble::Deaf => cuts.extend(others.map(|other| (other, node))),
            Trouble::Mute => cuts.extend(others.map(|other| (node, other))),
            Trouble::OneWayLink => cuts.push((node, peer)),
            Trouble::BlackHole => self.cluster.network.black_hole = Some(node),
            Trouble::PacketLoss => self.control_plane().machines.conditions.loss = 0.2,
            Trouble::Restart | Trouble::Slow(_) => unreachable!("it has an episode of its own"),
        }
        cuts.into_iter().for_each(|(from, to)| self.cut_way(from, to));
        // The clients of the simulator are few. Under a real load an fsync begins at once.
        for node in 0..self.cluster.nodes.len() {
            if self.cluster.nodes[node].disk_delay.is_some() {
                self.cluster.begin_fsync(node);
            }
        }
    }

    fn end_trouble(&mut self, node: usize) {
        self.cluster.trace.line(self.cluster.now, || "the trouble ends".to_owned());
        let machines = &mut self.control_plane().machines;
        machines.cut.clear();
        machines.conditions.loss = 0.0;
        self.cluster.network.black_hole = None;
        if !self.cluster.nodes[node].answers() {
            self.cluster.resume(node, self.cluster.nodes[node].starts);
            self.publish_view(node);
        }
    }

    /// Runs until the episode has this age, and checks who uses whom all the while.
    fn run_checked(&mut self, episode: &mut Episode, age: Duration) {
        let length = (episode.began + age).saturating_sub(self.cluster.now);
        self.run_servers_until(length, |world| {
            world.check_views(episode);
            false
        });
    }

    fn check_views(&mut self, episode: &mut Episode) {
        let age = self.cluster.now - episode.began;
        let fsync_ends = &self.cluster.nodes[episode.node].fsync_ends;
        episode.note_fsync(fsync_ends.iter().position(|end| *end > self.cluster.now), age);
        let healthy =
            Vec::from_iter((0..self.cluster.nodes.len()).filter(|it| !episode.is_sick(*it)));
        for &at in &healthy {
            let is_dropped = |other: &&usize| match episode.trouble {
                // If all probes of two rounds are lost, a node cannot tell that from a crash.
                Trouble::PacketLoss => self.has_declared_down(at, **other),
                _ => !self.uses(at, **other),
            };
            let dropped = healthy.iter().find(is_dropped);
            let what = dropped.map(|other| format!("n{} does not use n{}", at + 1, other + 1));
            self.report("false down", what);
            if !matches!(episode.trouble, Trouble::HungDisk | Trouble::SlowDisk(_)) {
                continue;
            }
            let has_avoided = episode.avoided_by.contains(&at);
            match self.uses(at, episode.node) {
                true if has_avoided => {
                    self.report(
                        "avoided",
                        Some(format!("n{} uses it again after {age:?}", at + 1)),
                    );
                }
                false if !has_avoided => episode.avoided_by.push(at),
                true | false => {}
            }
        }
    }

    fn check_status(&mut self, episode: &Episode) {
        let name = format!("n{}", episode.node + 1);
        let must_report = |at: &usize| match episode.trouble {
            Trouble::PacketLoss => false,
            Trouble::OneWayLink => true,
            _ => !episode.is_sick(*at),
        };
        for at in (0..self.cluster.nodes.len()).filter(must_report) {
            let machine = self.control_plane().machine(at);
            let status = machine.status_part();
            let findings = machine.doctor();
            let is_named = |code: &&str| {
                findings.iter().any(|it| it.code == *code && it.members.contains(&name))
            };
            let is_true = status.health != "healthy"
                && status.survives == 0
                && episode.causes().iter().all(is_named);
            let what = || format!("n{} says {status:?} and {findings:?}", at + 1);
            self.report("status", (!is_true).then(what));
            self.cluster.counts.troubles_reported += 1;
            let has_stalled = episode.is_sick(episode.node) && !episode.causes().is_empty();
            let is_used = has_stalled && self.uses(at, episode.node);
            self.report("avoided", is_used.then(|| format!("n{} still uses {name}", at + 1)));
        }
    }

    fn check_calls_of(&mut self, episode: &Episode) {
        let is_large = self.cluster.nodes.len() > 3;
        let from = match episode.trouble {
            // The promise is for three nodes. More take longer, because each checks the others in turn.
            Trouble::BlackHole | Trouble::StalledShards if is_large => SHIELDED_WITHIN_IF_LARGE,
            Trouble::AllSlow(_) => Duration::ZERO,
            Trouble::PacketLoss => return,
            _ => SHIELDED_WITHIN,
        };
        let calls = self.cluster.calls.all.iter().filter(|it| it.invoked >= episode.began + from);
        self.cluster.counts.shielded_calls += calls.clone().count() as u64;
        let (history, typed) = (&self.cluster.history, &self.cluster.calls);
        let meets_write = |read: &Call| {
            let slot = typed.keys[read.key].at.slot;
            let plain = history.ops.iter().filter(|it| it.is_write());
            let plain = plain.map(|it| (history.keys[it.key].slot, it.invoked));
            let commands = typed.all.iter().filter(|it| it.deed != Deed::Read);
            let commands = commands.map(|it| (typed.keys[it.key].at.slot, it.invoked));
            plain.chain(commands).any(|(of, invoked)| of == slot && invoked <= read.ended)
        };
        let is_hurt = |call: &&Call| match episode.trouble {
            // A write that has to wait for two fsyncs times out, and so does a quorum read that meets it.
            Trouble::AllSlow(_) => {
                let may_wait = call.is_serial || !call.level.is_one() && meets_write(call);
                call.outcome != Outcome::Ok && call.deed == Deed::Read && !may_wait
            }
            _ => call.outcome != Outcome::Ok || call.ended > call.invoked + QUICK,
        };
        let what = { calls }.find(is_hurt).map(|call| {
            format!("{call}, made after {:?}, fails or is slow", call.invoked - episode.began)
        });
        self.report("shielded", what);
    }
}
