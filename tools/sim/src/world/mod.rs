//! The event loop of a run, which owns all its parts and dispatches events in virtual time.
//!
//! ```text
//! phases ─▶ stages · zone_cut · episode ─▶ world ─▶ node_faults · rings · actor_gc · processes
//!                                                    · watches · listings · control_plane
//! ```
//!
//! These modules use `faults`, `moves` and `clients`, which in turn use `cluster`.
//!
//! Invariant: everything here depends only on the seed and the options. There is no real clock, no
//! thread, and no map with a random order.

mod actor_gc;
mod bank;
mod batched;
mod collections;
mod control_plane;
mod episode;
mod export;
mod history;
mod index;
mod listings;
mod node_faults;
pub(crate) mod phases;
mod processes;
mod promise;
mod replacements;
mod rings;
mod slowness;
mod stages;
mod watches;
mod zone_cut;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ringdove_core::shard::{Effect, Event, FeedPart, Origin};
use ringdove_protocol::ring::MemberNumber;
use ringdove_protocol::ring::steps::Stage;
use ringdove_protocol::wire::{Frame, LaneCheck, Payload, Response};

use crate::Options;
use crate::calls::Calls;
use crate::checkers::Violation;
use crate::clients::Clients;
use crate::clients::bank::{Bank, DRIVER as BANK_DRIVER};
use crate::clients::commands::{Callers, DRIVER};
use crate::clients::followers::{self, Followers};
use crate::clients::leases::{self, Holders};
use crate::clients::listings::{DRIVER as LIST_DRIVER, Lister};
use crate::clients::snapshots::{self, Historian};
use crate::cluster::Cluster;
use crate::counts::Counts;
use crate::dot_origins::{
    before_late_deletes, before_mint, may_mint_late, may_write_second, overwrites_in,
};
use crate::event_queue::{EventQueue, SimEvent};
use crate::faults::Faults;
use crate::faults::disks::make_room;
use crate::floors::Floors;
use crate::history::{History, Outcome};
use crate::mix::Mix;
use crate::moves::Moves;
use crate::observer::Observer;
use crate::random::SimRng;
use crate::replica_sets::ReplicaSets;
use crate::trace::{Trace, brief};
use crate::world::actor_gc::RetirementPlan;
use crate::world::control_plane::ControlPlane;
use crate::world::watches::checks::Copies;

/// A run does not take more steps than this: a cluster that never comes to rest is a violation.
const STEPS_MAX: u64 = 300_000;
/// How long a step of a transaction takes from one shard of a node to another.
const HANDOFF: Duration = Duration::from_micros(20);

/// A run: the cluster and everything around it.
pub(crate) struct World {
    pub(crate) cluster: Cluster,
    pub(crate) clients: Clients,
    pub(crate) callers: Callers,
    pub(crate) holders: Holders,
    pub(crate) followers: Followers,
    pub(crate) lister: Lister,
    pub(crate) historian: Historian,
    pub(crate) bank: Bank,
    /// The parts of the pages that nodes collect for consumers of the feed.
    feed_parts: BTreeMap<Origin, Vec<FeedPart>>,
    /// In a run with followers, when each node has last changed each key.
    copies: Copies,
    pub(crate) faults: Faults,
    pub(crate) actor_gc: RetirementPlan,
    pub(crate) moves: Moves,
    /// Reads with a floor that are not answered yet.
    pub(crate) floors: Floors,
    /// The real control machines, while they stand in for the modelled failure detectors.
    control: Option<ControlPlane>,
    batches: batched::Batches,
    actor_nonce_rng: SimRng,
    detector_rng: SimRng,
    index_faults: index::IndexFaults,
    effects: Vec<Effect>,
    steps: u64,
}

impl World {
    /// The world of a seed, with all nodes started.
    pub(crate) fn new(seed: u64, options: Options) -> Self {
        let mix = Mix::draw(seed, options.nodes, options.profile);
        let mut mix =
            if options.disks_stay { mix.with_disks_that_stay(options.profile) } else { mix };
        if options.small_cache {
            mix.add_small_cache(seed);
        }
        let ring = Arc::new(crate::setup::ring(&mix));
        let history =
            History { keys: crate::setup::keys(seed, &mix.workload), ..History::default() };
        let typed_keys = crate::setup::typed_keys(seed, &mix);
        let lease = crate::setup::lease_key(seed, &mix);
        let cluster = Cluster {
            now: Duration::ZERO,
            queue: EventQueue::default(),
            nodes: crate::setup::nodes(seed, &mix, &ring),
            network: crate::setup::network(seed, &mix),
            history,
            observer: Observer::new(&typed_keys, lease.as_ref()),
            calls: Calls::new(typed_keys),
            counts: Counts::default(),
            trace: Trace::new(options.trace),
            violations: Vec::new(),
            silent_restores: Vec::new(),
            healed: false,
            zones_are_cut: false,
            rings: Vec::from_iter(mix.sites.as_ref().map(|_| Arc::clone(&ring))),
            last_leader: 0,
            clocks_ms: (0, 0),
            idle: None,
            disk_rng: SimRng::new(seed, "disks"),
            replica_sets: ReplicaSets::new(&mix),
            ring,
            mix,
        };
        let mut world = World {
            clients: Clients::new(seed, &cluster.mix.workload),
            callers: Callers::new(seed, cluster.mix.commands.as_ref().map_or(0, |it| it.calls)),
            followers: Followers::new(seed, &cluster),
            lister: Lister::new(seed, &cluster),
            historian: Historian::new(seed),
            bank: Bank::new(seed, cluster.mix.bank),
            feed_parts: BTreeMap::new(),
            copies: Copies::default(),
            holders: Holders::new(seed, lease, &cluster.mix),
            faults: Faults { rng: SimRng::new(seed, "faults") },
            actor_gc: RetirementPlan::new(seed),
            moves: Moves::new(seed),
            floors: Floors::default(),
            control: cluster.mix.trouble.map(|_| ControlPlane::new(seed, &cluster)),
            batches: batched::Batches::default(),
            actor_nonce_rng: SimRng::new(seed, "lives"),
            detector_rng: SimRng::new(seed, "detectors"),
            index_faults: index::IndexFaults::new(seed),
            effects: Vec::new(),
            steps: 0,
            cluster,
        };
        world.cluster.note_clocks();
        let Cluster { trace, now, mix, .. } = &mut world.cluster;
        trace.line(*now, || format!("seed {seed} {mix:?}"));
        world
    }

    /// Handles events until `done`, or until that time.
    pub(crate) fn run_until(&mut self, until: Duration, done: impl Fn(&World) -> bool) {
        while self.cluster.has_no_violation() && !done(self) {
            let next = self.cluster.queue.next_at();
            if self.control.is_some() && self.run_control(next.map_or(until, |at| at.min(until))) {
                continue;
            }
            match next {
                Some(at) if at <= until => {}
                Some(_) | None => {
                    self.cluster.now = self.cluster.now.max(until);
                    return;
                }
            }
            let Some((at, event)) = self.cluster.queue.next() else { return };
            self.cluster.now = self.cluster.now.max(at);
            self.steps += 1;
            if self.steps > STEPS_MAX {
                self.cluster.violate("rest", format!("no rest after {STEPS_MAX} steps"));
                return;
            }
            self.dispatch(event);
        }
    }

    fn dispatch(&mut self, event: SimEvent) {
        if let Some((node, start)) = event.process() {
            match &mut self.cluster.nodes[node].process {
                Some(process) if start.is_none_or(|start| start == process.start) => {
                    if let Some(waiting) = &mut process.paused {
                        waiting.push_back(event);
                        return;
                    }
                }
                // The event was meant for a process that has ended.
                _ => return,
            }
        }
        if let Some(pipelines) = self.cluster.mix.pipelines()
            && matches!(event, SimEvent::Act { .. } | SimEvent::Call { .. })
        {
            let wait = pipelines.wait(self.cluster.now);
            if !wait.is_zero() {
                return self.cluster.schedule_in(wait, event);
            }
        }
        match event {
            SimEvent::Arrive { from, to, members, breaks, frame } => {
                if self.cluster.network.arrives(from, to, breaks)
                    && self.cluster.number(to) == members.1
                {
                    self.arrive(from, to, members.0, *frame);
                }
            }
            SimEvent::Request { node, origin, frame, .. } if origin.is_step() => {
                let shard = frame.slot.shard(self.cluster.mix.shards[node]);
                self.cluster.trace.line(self.cluster.now, || {
                    format!("n{} takes a step {}", node + 1, brief(&frame))
                });
                self.step(node, usize::from(shard), Event::Client(origin, *frame));
            }
            SimEvent::StepAnswered { node, origin, response, .. } => {
                self.step(
                    node,
                    origin.driver.into(),
                    Event::StepAnswered(origin.request, response),
                );
            }
            SimEvent::Teller { teller } => self.bank.act(&mut self.cluster, teller),
            SimEvent::Request { node, origin, frame, .. } if origin.driver == followers::DRIVER => {
                self.begin_wait(node, origin, &frame);
            }
            SimEvent::Request { node, origin, frame, .. } if origin.driver == LIST_DRIVER => {
                self.step_all(node, |_| Event::Client(origin, (*frame).clone()));
            }
            SimEvent::List { turn } => self.lister.act(&mut self.cluster, turn),
            SimEvent::Snapshot => self.historian.act(&mut self.cluster),
            SimEvent::ShortPause { .. } if self.cluster.healed => {}
            SimEvent::ShortPause { node } => {
                self.faults.pause_briefly(&mut self.cluster, node);
                self.faults.schedule_short_pause(&mut self.cluster);
            }
            SimEvent::Follow { follower, turn } => {
                self.followers.act(&mut self.cluster, follower, turn)
            }
            SimEvent::EndWait { node, origin, .. } => {
                self.step_all(node, |_| Event::EndWait(origin))
            }
            SimEvent::SendBatch(destination) => self.send_batch(destination),
            SimEvent::Declined { node, origin, frame, .. } => {
                let shard = frame.slot.shard(self.cluster.mix.shards[node]);
                self.cluster.trace.line(self.cluster.now, || {
                    format!("n{} sends as a request {}", node + 1, brief(&frame))
                });
                self.step(node, usize::from(shard), Event::Client(origin, *frame));
            }
            SimEvent::Request { node, origin, frame, .. } => {
                self.cluster
                    .trace
                    .line(self.cluster.now, || format!("client → n{} {}", node + 1, brief(&frame)));
                let at = (node, &self.cluster.nodes[node]);
                let ahead = self.floors.note(&self.cluster.ring, at, origin, &frame);
                self.cluster.counts.floors_ahead += u64::from(ahead);
                self.clients.note_arrival(&mut self.cluster, node, origin.request, frame.slot);
                self.submit(node, origin, *frame);
            }
            SimEvent::Reply { op, request, frame } => {
                self.clients.hear(&mut self.cluster, op, request, *frame)
            }
            SimEvent::GiveUp { op, request } => {
                self.clients.give_up(&mut self.cluster, op, request)
            }
            SimEvent::Act { session } => self.clients.act(&mut self.cluster, session),
            SimEvent::Lease { holder } => self.holders.act(&mut self.cluster, holder),
            SimEvent::Call { session } => self.callers.act(&mut self.cluster, session),
            SimEvent::Abandon { call } => {
                self.callers.end(&mut self.cluster, call, Outcome::Unknown, false)
            }
            SimEvent::Tick { node, shard, .. } => self.tick(node, shard),
            SimEvent::Flush { node, shard, .. } => self.flush(node, shard),
            SimEvent::Synced { node, shard, job, .. } => self.synced(node, shard, &job),
            SimEvent::Read { node, shard, ticket, result, .. } => {
                self.step(node, shard, Event::Read(ticket, result));
                self.step_released(node, shard);
                self.cluster.on_read_handled(node, shard);
            }
            SimEvent::Segment { node, shard, job, .. } => self.segment_made(node, shard, job),
            SimEvent::Index { node, shard, job, .. } => self.index_job_done(node, shard, *job),
            SimEvent::IndexFault => self.index_fault(),
            SimEvent::Detect { node } => self.detect(node),
            SimEvent::LaneLost { node, member, .. } => {
                self.cluster
                    .trace
                    .line(self.cluster.now, || format!("n{} lost its lane to n{member}", node + 1));
                self.step_all(node, |_| Event::LaneLost(member));
            }
            SimEvent::Retire { node, shard, old, new, .. } => {
                self.on_retired(node, shard, (old, new));
            }
            SimEvent::RetirementRound => self.run_retirement_round(),
            SimEvent::Move => self.move_on(),
            SimEvent::NewEpoch(report) => self.give_new_epoch(report),
            SimEvent::Learn { node } => self.learn(node),
            SimEvent::Fault => self.fault(),
            SimEvent::Resume { node, start } => self.resume(node, start),
            SimEvent::Recover { node } => self.cluster.nodes[node].slowdown = 1,
            SimEvent::Flap { a, b, left } => self.faults.flap(&mut self.cluster, a, b, left),
            SimEvent::FreeSpace { node } => make_room(&mut self.cluster, node),
        }
    }

    fn arrive(&mut self, from: usize, to: usize, sender: MemberNumber, frame: Frame<Payload>) {
        let shard = frame.slot.shard(self.cluster.mix.shards[to]);
        self.cluster
            .trace
            .line(self.cluster.now, || format!("n{} → n{} {}", from + 1, to + 1, brief(&frame)));
        match LaneCheck::answered_by(&frame) {
            Some(serial) => {
                self.tell_control(to, ringdove_control::Event::LaneChecked(sender, serial))
            }
            None => self.step(to, usize::from(shard), Event::Peer(sender, frame)),
        }
    }

    /// Steps every shard of a node.
    pub(crate) fn step_all(&mut self, node: usize, event: impl Fn(usize) -> Event) {
        for shard in 0..self.cluster.nodes[node].disks.len() {
            self.step(node, shard, event(shard));
        }
    }

    /// Steps a shard, and carries out its effects.
    pub(crate) fn step(&mut self, node: usize, shard: usize, event: Event) {
        let now = self.cluster.nodes[node].now(self.cluster.now);
        let it = &self.cluster.nodes[node];
        // A step may mint a dot and replace values at once, so the prior state is recorded first.
        let snapshot = before_mint(&self.cluster.history, it, shard, &event);
        self.floors.note_met(&self.cluster.ring, (node, it));
        let old_copies = self.cluster.replica_sets.old_copies(&self.cluster.history, it, shard);
        let coordinator = self.cluster.coordinator_of(&event);
        let overwrites = if snapshot.is_none() { overwrites_in(&event) } else { Vec::new() };
        let may_mint_late = may_mint_late(&event) || !overwrites.is_empty();
        let may_write_second = may_write_second(&event);
        let late = if may_mint_late || may_write_second {
            before_late_deletes(&self.cluster.history, it, shard)
        } else {
            Vec::new()
        };
        let Some(process) = &mut self.cluster.nodes[node].process else { return };
        let mut effects = std::mem::take(&mut self.effects);
        let stepped = &mut process.shards[shard].shard;
        let blocking_before = stepped.unforeseen_reads();
        let is_view = matches!(event, Event::View(_));
        stepped.step(now, event, &mut effects);
        let blocking_reads = stepped.unforeseen_reads().since(blocking_before);
        if self.cluster.mix.workload.renewals > 0.0 {
            let stepped = (&process.shards[shard].shard, &effects[..]);
            let found = self.cluster.observer.renewals.after_step(
                &self.cluster.history,
                stepped,
                self.cluster.now,
            );
            self.cluster.violations.extend(found.map(|what| Violation::new("renewals grow", what)));
        }
        // A new ring may have the shard search or rebuild a copy that came back with a backup.
        if !is_view {
            self.cluster.check_blocking_reads(node, shard, blocking_reads);
        }
        let doing = snapshot.as_ref().map(|(op, _)| *op);
        let (history, observer) = (&mut self.cluster.history, &mut self.cluster.observer);
        let it = &mut self.cluster.nodes[node];
        observer.note_batched_mints(history, &overwrites, &effects);
        if let Some(snapshot) = snapshot {
            observer.after_mint(history, it, shard, snapshot);
        } else if may_mint_late {
            observer.note_late_mints(history, it, shard);
            observer.note_replaced_mints(history, &effects);
        }
        // This must precede the observation of the frames, which carry the same dots.
        observer.note_hints(history, it, shard, |history, key, context| {
            self.clients.deleting(history, &self.cluster.ring, node, key, context, doing)
        });
        observer.note_seconds(history, &effects);
        if may_write_second && history.awaits_overwrite() {
            observer.note_second_puts(history, it, shard);
        }
        observer.note_late_deletes(history, it, shard, late);
        self.cluster.note_minted_for_calls(node, shard);
        self.cluster.count_actor_gc(node, shard);
        let (counts, at) = (&mut self.cluster.counts, (node, shard));
        self.cluster.violations.extend(self.cluster.replica_sets.check_drops(
            &self.cluster.nodes,
            counts,
            at,
            old_copies,
        ));
        for (slot, clock) in std::mem::take(&mut self.cluster.replica_sets.dropped_after_loss) {
            self.cluster.excuse_among(|of, dot| of == slot && clock.contains(dot));
        }
        for effect in effects.drain(..) {
            match effect {
                Effect::Send(member, frame) => self.cluster.send(node, member, frame),
                Effect::Step(origin, frame) => {
                    self.cluster.counts.commit_steps += 1;
                    let (start, frame) = (self.cluster.nodes[node].starts, Box::new(frame));
                    self.cluster
                        .schedule_in(HANDOFF, SimEvent::Request { node, start, origin, frame });
                }
                Effect::Reply(origin, frame) if origin.is_step() => {
                    self.cluster.trace.line(self.cluster.now, || {
                        format!("n{} has its step answered {}", node + 1, brief(&frame))
                    });
                    let (start, response) =
                        (self.cluster.nodes[node].starts, Box::new(frame.message));
                    self.cluster.schedule_in(
                        HANDOFF,
                        SimEvent::StepAnswered { node, start, origin, response },
                    );
                }
                Effect::Reply(origin, frame) if origin.driver == followers::DRIVER => {
                    self.answer_follower(node, origin, &frame);
                }
                Effect::Reply(origin, frame) if origin.driver == LIST_DRIVER => {
                    self.answer_lister(origin, &frame);
                }
                Effect::FeedPart(origin, part) => self.on_feed_part(node, origin, part),
                Effect::Reply(origin, frame) => {
                    let coordinator = coordinator.unwrap_or((node, frame.epoch));
                    self.clients.note_answer(&self.cluster, origin.request, coordinator);
                    self.reply(node, origin, frame);
                }
                Effect::Replies(batch, replies) => {
                    self.on_replies(node, (batch, &replies), coordinator)
                }
                Effect::Gathered(..) | Effect::Notify(_) => {}
                Effect::Report(report) if matches!(report.stage, Stage::Restored(_)) => {
                    self.cluster.counts.restores_reported += 1;
                    self.schedule_new_epoch(report)
                }
                Effect::Report(report) => {
                    self.moves.note_report(&mut self.cluster, node, shard, report)
                }
                Effect::Seen(actors) => self.actor_gc.note_seen((node, shard), actors),
                Effect::Refused(said) => {
                    self.actor_gc.note_verdicts(&mut self.cluster, (node, shard), &said)
                }
                Effect::Retired(old, new) => {
                    self.actor_gc.tell_retired(&mut self.cluster, node, shard, (old, new))
                }
            }
        }
        self.effects = effects;
        if self.cluster.mix.watches.is_some() {
            self.observe_changes(node, shard);
        }
        self.cluster.after_step(node, shard);
    }

    fn reply(&mut self, node: usize, origin: Origin, frame: Frame<Response>) {
        self.cluster
            .trace
            .line(self.cluster.now, || format!("n{} → client {}", node + 1, brief(&frame)));
        if origin.driver == leases::DRIVER {
            let Some(frame) = self.cluster.round_trip(&frame) else { return };
            return self.holders.hear(
                &mut self.cluster,
                origin.connection as usize,
                &frame.message,
            );
        }
        if origin.driver == BANK_DRIVER {
            let Some(frame) = self.cluster.round_trip(&frame) else { return };
            return self.bank.hear(&mut self.cluster, origin.connection as usize, &frame.message);
        }
        if origin.driver == snapshots::DRIVER {
            let Some(frame) = self.cluster.round_trip(&frame) else { return };
            return self.historian.hear(&mut self.cluster, origin.connection, frame.message);
        }
        if origin.driver == DRIVER {
            let Some(frame) = self.cluster.round_trip(&frame) else { return };
            return self.callers.hear(
                &mut self.cluster,
                origin.connection as usize,
                &frame.message,
            );
        }
        self.cluster.violations.extend(self.floors.check(
            &self.cluster.history,
            node,
            origin,
            &frame,
        ));
        self.clients.deliver_reply(&mut self.cluster, origin, frame);
    }

    /// Runs a node's failure detector, and tells its shards what changed.
    pub(crate) fn detect(&mut self, node: usize) {
        let wait = self.cluster.mix.detect_every / 2
            + self.detector_rng.around(self.cluster.mix.detect_every / 2);
        self.cluster.schedule_in(wait, SimEvent::Detect { node });
        if !self.cluster.nodes[node].answers() || self.control.is_some() {
            return;
        }
        let mistake = if self.cluster.healed { 0.0 } else { self.cluster.mix.mistake };
        let members: Vec<_> = self.cluster.nodes[node].peer_is_up.keys().copied().collect();
        let mut changed = false;
        for member in members {
            let other = self.cluster.nodes.index_of(member);
            let Cluster { nodes, network, now, .. } = &self.cluster;
            let is_alive = nodes[other].seems_alive(*now) && !nodes.is_gone(member);
            let is_linked = |a, b| network.is_open(a, b) && network.is_open(b, a);
            let heard = is_alive && is_linked(node, other);
            let relays =
                |it: usize| nodes[it].answers() && is_linked(node, it) && is_linked(it, other);
            let is_cut_off = is_alive && !heard && (0..nodes.len()).any(relays);
            let cut_off = &mut self.cluster.nodes[node].cut_off;
            changed |= if is_cut_off { cut_off.insert(member) } else { cut_off.remove(&member) };
            let forced_down = self.cluster.nodes[node]
                .false_down
                .get(&member)
                .is_some_and(|until| self.cluster.now < *until);
            let up = heard != self.detector_rng.chance(mistake) && !forced_down;
            let before = self.cluster.nodes[node].peer_is_up.insert(member, up);
            changed |= before != Some(up);
            if before == Some(true) && !up {
                self.step_all(node, |_| Event::LaneLost(member));
            }
        }
        if changed {
            self.publish_view(node);
        }
    }
}
