//! A few nodes in one process. Tests control every message, and deliver, hold or lose it.
//!
//! Invariant: nothing happens by itself. [`Cluster::settle`] runs until nothing is left to do.

mod faults;
mod link;
mod reconfiguration;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use rand::rngs::ChaCha8Rng;
use rand::seq::SliceRandom;
use ringdove_protocol::causality::{Actor, Dot, DotSet, Entry, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::steps::{Report, Verdict};
use ringdove_protocol::ring::{
    CoordinatorChoice, Liveness, MemberNumber, Partition, Peer, Ring, SLOTS, Settings, Slot, Token,
    View,
};
use ringdove_protocol::testing::rings::{member, ring_of};
use ringdove_protocol::wire::{self, Frame, Payload, Request, Response, Traffic};

use super::differential::{ClusterModel, Input, Shutdown, TransitionModel};
use super::{batches, trace};
use crate::shard::{Effect, Event, Now, Origin, Shard, ShardConfig};
use crate::storage::{Batch, Body, IndexOptions, MemoryDisk, Options, Store, SyncJob};

pub(in crate::shard) use link::ZoneLink;
pub(in crate::shard) use reconfiguration::keep_history;
use reconfiguration::set_coordinator;

/// A small segment, so that making one costs little.
const SEGMENT_BYTES: u32 = 16 << 10;

/// How a cluster is made.
#[derive(Clone)]
pub(in crate::shard) struct Plan {
    pub(in crate::shard) nodes: u16,
    /// The replicas of every slot.
    pub(in crate::shard) replica_set: Vec<u16>,
    /// How many shards each node has; the last number is that of all further nodes.
    pub(in crate::shard) shards: Vec<u16>,
    pub(in crate::shard) config: ShardConfig,
    /// This many keys are on every replica's disk before it first starts.
    pub(in crate::shard) filled: u32,
    /// How many partitions the ring has, all with the same replicas.
    pub(in crate::shard) partitions: u16,
    /// The zone of each node. Further nodes have none.
    pub(in crate::shard) zones: Vec<String>,
    /// The `--coordinator` of every bucket. With `Any`, a test chooses the replica that coordinates.
    pub(in crate::shard) coordinator: CoordinatorChoice,
    pub(in crate::shard) policies: ringdove_protocol::ring::Policies,
    pub(in crate::shard) index: IndexOptions,
}

impl Default for Plan {
    fn default() -> Self {
        let config = ShardConfig {
            anti_entropy_interval: Duration::from_secs(1 << 30),
            ..ShardConfig::default()
        };
        Plan {
            nodes: 5,
            replica_set: vec![1, 2, 3],
            shards: vec![1],
            config,
            filled: 0,
            partitions: 1,
            zones: Vec::new(),
            coordinator: CoordinatorChoice::Preferred,
            policies: Default::default(),
            index: IndexOptions::IN_MEMORY,
        }
    }
}

/// One shard of a node, its disk, and its pending fsyncs.
struct ShardHost {
    shard: Option<Shard>,
    disk: MemoryDisk,
    jobs: Vec<SyncJob>,
    /// The disk as of the last fsync.
    synced: MemoryDisk,
    /// Backups, by name.
    saved: BTreeMap<String, MemoryDisk>,
}

pub(in crate::shard) struct Cluster {
    plan: Plan,
    pub(in crate::shard) ring: Arc<Ring>,
    pub(in crate::shard) now: Duration,
    /// The older rings of nodes that have not learned of the newest.
    behind: BTreeMap<u16, Arc<Ring>>,
    /// Nodes without memory for any key.
    pub(in crate::shard) full: BTreeSet<u16>,
    /// Nodes that take their keys back with a handover when they start.
    pub(in crate::shard) returning: BTreeSet<u16>,
    /// The pairs of a node and one that it knows to be reachable for others, even while it is down.
    pub(in crate::shard) cut_off: BTreeSet<(u16, u16)>,
    /// The nodes that start on what may be an old copy of their data.
    pub(in crate::shard) rebooted: BTreeSet<u16>,
    /// The members that all views call slow.
    slow: BTreeSet<u16>,
    /// How often each node was started. The count serves as the actor nonce, so that traces are
    /// readable.
    start_counts: BTreeMap<u16, u64>,
    hosts: BTreeMap<(u16, u16), ShardHost>,
    /// Pairs of a node and a peer that it considers down.
    down: BTreeSet<(u16, u16)>,
    /// The links (from, to) on which messages are lost.
    pub(in crate::shard) cut: BTreeSet<(u16, u16)>,
    /// The links (from, to) on which messages are held back.
    pub(in crate::shard) held: BTreeSet<(u16, u16)>,
    /// The kind of message that is held back, named as in traces.
    pub(in crate::shard) held_kind: Option<String>,
    /// The nodes whose fsyncs are held back.
    pub(in crate::shard) unsyncing: BTreeSet<u16>,
    /// How many milliseconds the clocks of nodes are behind the others.
    pub(in crate::shard) behind_ms: BTreeMap<u16, u64>,
    /// How often each node has been told that it has gone back with its memory.
    memory_rollbacks: BTreeMap<u16, u32>,
    /// Whether messages are delivered twice.
    pub(in crate::shard) doubling: bool,
    net: VecDeque<(u16, u16, Frame<Payload>)>,
    pub(in crate::shard) replies: Vec<(Origin, Effect)>,
    /// The steps of replica set changes that shards have reported.
    pub(in crate::shard) reports: Vec<Report>,
    /// Each shard's last vote on each actor that is proposed for retirement.
    verdicts: BTreeMap<(u16, u16, Actor), Verdict>,
    pub(in crate::shard) trace: Vec<String>,
    /// The bytes that anti-entropy has sent.
    pub(in crate::shard) anti_entropy_bytes: u64,
    /// A reference model that follows every step.
    watch: Option<Box<ClusterModel>>,
    /// A reference model that follows only replica set changes.
    transition_model: Option<Box<TransitionModel>>,
}

impl Cluster {
    pub(in crate::shard) fn new(plan: Plan) -> Self {
        let replica_set: Vec<MemberNumber> =
            plan.replica_set.iter().copied().map(MemberNumber).collect();
        let partition = |index: u16| {
            let first = Slot::new(index * (SLOTS / plan.partitions)).expect("a slot");
            Partition::settled(first, replica_set.clone())
        };
        let mut ring = Ring {
            partitions: (0..plan.partitions).map(partition).collect(),
            settings: Settings { copies: plan.replica_set.len() as u8, ..Settings::default() },
            policies: plan.policies.clone(),
            placement: Default::default(),
            restores: Vec::new(),
            copy_rate: None,
            ..ring_of((1..=plan.nodes).map(member))
        };
        if !plan.coordinator.is_preferred() {
            set_coordinator(&mut ring.policies, plan.coordinator);
        }
        for (member, zone) in ring.members.iter_mut().zip(&plan.zones) {
            member.zone.clone_from(zone);
        }
        ring.check().expect("a ring");
        let mut cluster = Cluster {
            ring: Arc::new(ring),
            now: Duration::from_secs(1),
            behind: BTreeMap::new(),
            full: BTreeSet::new(),
            returning: BTreeSet::new(),
            cut_off: BTreeSet::new(),
            rebooted: BTreeSet::new(),
            slow: BTreeSet::new(),
            start_counts: BTreeMap::new(),
            hosts: BTreeMap::new(),
            down: BTreeSet::new(),
            cut: BTreeSet::new(),
            held: BTreeSet::new(),
            held_kind: None,
            unsyncing: BTreeSet::new(),
            behind_ms: BTreeMap::new(),
            memory_rollbacks: BTreeMap::new(),
            doubling: false,
            net: VecDeque::new(),
            replies: Vec::new(),
            reports: Vec::new(),
            verdicts: BTreeMap::new(),
            trace: Vec::new(),
            anti_entropy_bytes: 0,
            watch: None,
            transition_model: None,
            plan,
        };
        for node in cluster.nodes() {
            for index in 0..cluster.shards(node) {
                let disk = MemoryDisk::new(u64::from(node));
                let synced = disk.copy(0);
                let host = ShardHost {
                    shard: None,
                    disk,
                    jobs: Vec::new(),
                    synced,
                    saved: BTreeMap::new(),
                };
                cluster.hosts.insert((node, index), host);
            }
            cluster.fill(node);
            cluster.start(node);
        }
        cluster.settle();
        cluster
    }

    /// Writes the initial keys to a replica's disk, the same to each.
    fn fill(&mut self, node: u16) {
        if !self.plan.replica_set.contains(&node) {
            return;
        }
        let host = self.hosts.get_mut(&(node, 0)).expect("made just now");
        let options = Options::default();
        let (mut store, _) = Store::open(host.disk.clone(), options).expect("an empty disk");
        let mut counters: BTreeMap<Slot, u64> = BTreeMap::new();
        for number in 0..self.plan.filled {
            let key = Key::new("default", format!("filled {number}").as_bytes()).expect("a key");
            let slot = Token::of(&key).slot();
            let counter = counters.entry(slot).or_default();
            *counter += 1;
            let dot = Dot::new(Actor::new(1, 0), *counter);
            let value = Value { bytes: "tea".into(), ..Value::default() };
            let entry = Entry::from_parts(vec![(dot, Body::New(value))], DotSet::EMPTY);
            store.stage_entry(slot, &key, &[dot], &[], entry);
            if number % 1_000 == 999 {
                store.flush().expect("room");
            }
        }
        if let Some(job) = store.flush().expect("room") {
            job.run().expect("no fault was asked for");
        }
        host.synced = host.disk.copy(0);
    }

    pub(in crate::shard) fn nodes(&self) -> std::ops::RangeInclusive<u16> {
        1..=self.plan.nodes
    }

    pub(in crate::shard) fn now(&self, node: u16) -> Now {
        let behind = self.behind_ms.get(&node).copied().unwrap_or(0);
        let wall_ms = (1_000 + self.now.as_millis() as u64).saturating_sub(behind);
        Now { elapsed: self.now, wall_ms }
    }

    pub(in crate::shard) fn shards(&self, node: u16) -> u16 {
        let shards = &self.plan.shards;
        let of_node = shards.get(usize::from(node) - 1).or(shards.last());
        *of_node.expect("a node has shards")
    }

    fn shard_of(&self, node: u16, slot: Slot) -> u16 {
        slot.shard(self.shards(node))
    }

    pub(in crate::shard) fn shard(&self, node: u16, slot: Slot) -> &Shard {
        let host = &self.hosts[&(node, self.shard_of(node, slot))];
        host.shard.as_ref().expect("the node runs")
    }

    /// Lets the shards that are running now run scripts.
    pub(in crate::shard) fn set_script_engine(&mut self, engine: &Arc<dyn wire::ScriptEngine>) {
        for shard in self.hosts.values_mut().filter_map(|host| host.shard.as_mut()) {
            shard.set_script_engine(Arc::clone(engine));
        }
    }

    pub(in crate::shard) fn runs(&self, node: u16) -> bool {
        self.hosts[&(node, 0)].shard.is_some()
    }

    /// Lets reads of a node's disks complete later than they are asked for.
    pub(in crate::shard) fn delay_reads(&mut self, node: u16) {
        for ((at, _), host) in &mut self.hosts {
            if *at == node {
                host.disk.delay_reads(1.0);
            }
        }
    }

    /// Starts a node in a new process.
    pub(in crate::shard) fn start(&mut self, node: u16) {
        let actor_nonce = self.start_counts.entry(node).or_default();
        *actor_nonce += 1;
        let actor_nonce = *actor_nonce;
        self.start_as(node, actor_nonce, None);
    }

    /// Restarts a node after a clean stop: the new process resumes the actor ID of the one before.
    pub(in crate::shard) fn resume(&mut self, node: u16) {
        let actor_nonce = self.start_counts[&node];
        self.start_as(node, actor_nonce, Some(actor_nonce));
    }

    fn start_as(&mut self, node: u16, actor_nonce: u64, last_actor_nonce: Option<u64>) {
        let shards = self.shards(node);
        for index in 0..shards {
            let mut config = ShardConfig {
                shard: index,
                shards,
                actor_nonce,
                may_be_old_copy: self.rebooted.contains(&node),
                seed: u64::from(node),
                ..self.plan.config.clone()
            };
            if self.full.contains(&node) {
                config.key_memory_max = 0;
            }
            let host = self.hosts.get_mut(&(node, index)).expect("made with the cluster");
            let options =
                Options { segment_bytes: SEGMENT_BYTES, last_actor_nonce, index: self.plan.index };
            let (store, _) = Store::open(host.disk.clone(), options).expect("a sound disk");
            host.jobs.clear();
            let shard = host.shard.insert(Shard::new(store, config));
            shard.set_command_runner(Box::new(batches::Runner));
            if self.returning.contains(&node) {
                shard.begin_return();
            }
            if let Some(watch) = &mut self.watch {
                watch.started((node, index), actor_nonce, shard);
            }
        }
        if let Some(transitions) = &mut self.transition_model {
            transitions.started(node);
        }
        self.publish_views();
    }

    pub(in crate::shard) fn view(&self, node: u16) -> View {
        let others = self.nodes().filter(|other| *other != node);
        let peer = |other: u16| {
            let down = self.down.contains(&(node, other));
            let liveness = match (down, self.cut_off.contains(&(node, other))) {
                (false, _) => Liveness::Up,
                (true, true) => Liveness::CutOff,
                (true, false) => Liveness::Down,
            };
            (MemberNumber(other), Peer { liveness, shards: self.shards(other) })
        };
        View {
            me: MemberNumber(node),
            ring: self.behind.get(&node).unwrap_or(&self.ring).clone(),
            rolled_back: false,
            memory_rollbacks: self.memory_rollbacks.get(&node).copied().unwrap_or(0),
            is_retired: false,
            is_misplaced: false,
            is_avoided: false,
            slow: self.slow.iter().copied().map(MemberNumber).collect(),
            silent: Vec::new(),
            peers: others.map(peer).collect(),
        }
    }

    /// Begins or ends the verdict that a node is slow.
    pub(in crate::shard) fn set_slow(&mut self, node: u16, is_slow: bool) {
        self.slow.retain(|other| *other != node);
        self.slow.extend(is_slow.then_some(node));
        self.publish_views();
    }

    fn publish_views(&mut self) {
        let places: Vec<(u16, u16)> = self.hosts.keys().copied().collect();
        for (node, index) in places {
            let view = self.view(node);
            self.step(node, index, Event::View(view));
        }
    }

    pub(in crate::shard) fn step(&mut self, node: u16, index: u16, event: Event) {
        let now = self.now(node);
        let host = self.hosts.get_mut(&(node, index)).expect("made with the cluster");
        let Some(shard) = &mut host.shard else { return };
        let mut effects = Vec::new();
        let followed = self.watch.is_some() || self.transition_model.is_some();
        let input = followed.then(|| Input::of(&event));
        shard.step(now, event, &mut effects);
        let mut flushed = None;
        match shard.flush() {
            Ok(job) => {
                flushed = job.as_ref().map(|job| job.upto);
                host.jobs.extend(job);
            }
            Err(error) => {
                shard.step(now, Event::SyncFailed(error.to_string()), &mut effects);
            }
        }
        if let Some(job) = shard.store_mut().compaction_job() {
            shard.store_mut().on_segment(job.run());
            host.synced = host.disk.durable_copy(0);
        }
        if let (Some(transitions), Some(input)) = (&mut self.transition_model, &input) {
            transitions.stepped(node, input, &effects, flushed, shard);
        }
        if let (Some(watch), Some(input)) = (&mut self.watch, input) {
            watch.stepped((node, index), self.now, input, &effects, flushed, shard);
        }
        for effect in effects {
            match effect {
                Effect::Send(to, frame) => self.net.push_back((node, to.0, frame)),
                Effect::Step(origin, frame) => {
                    self.step(node, self.shard_of(node, frame.slot), Event::Client(origin, frame));
                }
                Effect::Reply(origin, frame) if origin.is_step() => {
                    let answered = Event::StepAnswered(origin.request, Box::new(frame.message));
                    self.step(node, origin.driver, answered);
                }
                Effect::Reply(origin, _)
                | Effect::Gathered(origin, _)
                | Effect::FeedPart(origin, _) => {
                    self.trace.push(trace::effect(node, &effect));
                    self.replies.push((origin, effect));
                }
                Effect::Report(report) => {
                    self.trace.push(trace::effect(node, &effect));
                    self.reports.push(report);
                }
                Effect::Replies(..) | Effect::Notify(_) => {
                    self.trace.push(trace::effect(node, &effect))
                }
                Effect::Seen(_) => {}
                Effect::Retired(old, new) => self.tell_retired((node, index), (old, new)),
                Effect::Refused(verdicts) => {
                    let verdicts = verdicts.into_iter();
                    self.verdicts
                        .extend(verdicts.map(|(actor, verdict)| ((node, index, actor), verdict)));
                }
            }
        }
    }

    /// A shard retired its actor: tells the other shards of its node.
    fn tell_retired(&mut self, teller: (u16, u16), (old, new): (Actor, Actor)) {
        let places: Vec<(u16, u16)> = self.hosts.keys().copied().collect();
        let others = places.into_iter().filter(|host| host.0 == teller.0 && *host != teller);
        others.for_each(|(node, index)| self.step(node, index, Event::Retire(old, new)));
    }

    /// Runs until nothing is left to do except held messages.
    pub(in crate::shard) fn settle(&mut self) {
        for _ in 0..100_000 {
            if !self.deliver_one() && !self.complete_reads() && !self.complete_syncs() {
                return;
            }
        }
        panic!("it never comes to rest");
    }

    fn deliver_one(&mut self) -> bool {
        let Some(at) = self.net.iter().position(|message| !self.is_held(message)) else {
            return false;
        };
        self.deliver_at(at);
        true
    }

    fn is_held(&self, (from, to, frame): &(u16, u16, Frame<Payload>)) -> bool {
        self.held.contains(&(*from, *to))
            || self
                .held_kind
                .as_ref()
                .is_some_and(|kind| trace::describe(&frame.message).starts_with(kind.as_str()))
    }

    /// Delivers the first message that waits.
    pub(in crate::shard) fn deliver_held(&mut self) -> Option<()> {
        let at = self.net.iter().position(|message| self.is_held(message))?;
        self.deliver_at(at);
        Some(())
    }

    /// Loses all messages that wait.
    pub(in crate::shard) fn drop_held(&mut self) {
        let net = std::mem::take(&mut self.net);
        self.net = net.into_iter().filter(|message| !self.is_held(message)).collect();
    }

    fn deliver_at(&mut self, at: usize) {
        let (from, to, frame) = self.net.remove(at).expect("it was found there");
        let lost = self.cut.contains(&(from, to)) || !self.runs(to);
        self.trace.push(trace::message(from, to, &frame, lost));
        if frame.message.spec().traffic == Traffic::AntiEntropy {
            let mut bytes = Vec::new();
            wire::encode(&frame, &mut bytes).expect("it fits into a frame");
            self.anti_entropy_bytes += bytes.len() as u64;
        }
        if !lost {
            let index = self.shard_of(to, frame.slot);
            for _ in 0..if self.doubling { 2 } else { 1 } {
                self.step(to, index, Event::Peer(MemberNumber(from), frame.clone()));
            }
        }
    }

    /// The results of the reads that a node's first shard has begun. They stay in flight until the caller
    /// hands them in.
    pub(in crate::shard) fn take_reads(&mut self, node: u16) -> Vec<Event> {
        let reads = self.hosts[&(node, 0)].disk.take_due_reads();
        reads.into_iter().map(|(ticket, result)| Event::Read(ticket, result)).collect()
    }

    fn complete_reads(&mut self) -> bool {
        let mut any = false;
        let places: Vec<(u16, u16)> = self.hosts.keys().copied().collect();
        for (node, index) in places {
            for (ticket, result) in self.hosts[&(node, index)].disk.take_due_reads() {
                self.step(node, index, Event::Read(ticket, result));
                while let Some(event) = self.next_released((node, index)) {
                    self.step(node, index, event);
                }
                any = true;
            }
        }
        any
    }

    fn next_released(&mut self, host: (u16, u16)) -> Option<Event> {
        self.hosts.get_mut(&host)?.shard.as_mut()?.next_released()
    }

    fn complete_syncs(&mut self) -> bool {
        let mut any = false;
        let places: Vec<(u16, u16)> = self.hosts.keys().copied().collect();
        for (node, index) in places {
            if !self.unsyncing.contains(&node) {
                any |= self.sync(node, index);
            }
        }
        any
    }

    fn sync(&mut self, node: u16, index: u16) -> bool {
        let host = self.hosts.get_mut(&(node, index)).expect("made with the cluster");
        let mut upto: Option<Batch> = None;
        let mut failed = None;
        for job in host.jobs.drain(..) {
            match job.run() {
                Ok(()) => upto = upto.max(Some(job.upto)),
                Err(error) => failed = Some(error.to_string()),
            }
        }
        if let Some(why) = failed {
            self.step(node, index, Event::SyncFailed(why));
            return true;
        }
        let Some(upto) = upto else { return false };
        host.synced = host.disk.copy(0);
        self.step(node, index, Event::Synced(upto));
        true
    }

    /// A client of `node` sends a request. The request id is its origin's.
    pub(in crate::shard) fn client(&mut self, node: u16, frame: Frame<Request>) {
        let index = self.shard_of(node, frame.slot);
        // A Redis client has only one put in flight for a key, so each stands for another client.
        let is_routed_put = matches!(&frame.message, Request::Put(it) if it.options.routed);
        let connection = if is_routed_put { 1 + frame.request } else { 1 };
        let origin = Origin { driver: 0, connection, request: frame.request };
        self.step(node, index, Event::Client(origin, frame));
    }

    /// The last reply to a client's request.
    pub(in crate::shard) fn reply(&self, request: u64) -> Option<&Frame<Response>> {
        self.replies.iter().rev().find_map(|(origin, effect)| match effect {
            Effect::Reply(_, frame) if origin.request == request => Some(frame),
            Effect::Reply(..)
            | Effect::Replies(..)
            | Effect::Send(..)
            | Effect::Gathered(..)
            | Effect::FeedPart(..)
            | Effect::Notify(_)
            | Effect::Report(_)
            | Effect::Seen(_)
            | Effect::Retired(..)
            | Effect::Step(..)
            | Effect::Refused(..) => None,
        })
    }

    /// Lets time pass, and everything that falls due in it happen.
    pub(in crate::shard) fn wait(&mut self, time: Duration) {
        let end = self.now + time;
        for _ in 0..100_000 {
            let shards = self.hosts.values().filter_map(|host| host.shard.as_ref());
            let next = shards.filter_map(Shard::next_deadline).min();
            let Some(next) = next.filter(|next| *next <= end) else {
                self.now = end;
                return;
            };
            self.now = self.now.max(next);
            let places: Vec<(u16, u16)> = self.hosts.keys().copied().collect();
            for (node, index) in places {
                let due = |shard: &Shard| shard.next_deadline().is_some_and(|at| at <= self.now);
                if self.hosts[&(node, index)].shard.as_ref().is_some_and(due) {
                    self.step(node, index, Event::Tick);
                }
            }
            self.settle();
        }
        panic!("time stands still");
    }

    /// From now on a reference model follows every step, for these keys.
    pub(in crate::shard) fn watch(&mut self, keys: &[Key]) {
        let shards = self.nodes().map(|node| (node, self.shards(node))).collect();
        let (replica_set, config) = (self.plan.replica_set.clone(), self.plan.config.clone());
        let mut watch = ClusterModel::new(self.ring.clone(), config, replica_set, shards, keys);
        for ((node, index), host) in &self.hosts {
            let shard = host.shard.as_ref().expect("the node runs");
            watch.started((*node, *index), self.start_counts[node], shard);
        }
        self.watch = Some(Box::new(watch));
        self.publish_views();
    }

    /// From now on a reference follows which nodes are replicas, and whether they count. Each node
    /// has one shard.
    pub(in crate::shard) fn watch_transitions(&mut self, keys: &[Key]) {
        self.transition_model = Some(Box::new(TransitionModel::new(self.nodes(), keys)));
        self.publish_views();
    }

    /// The reference model that follows replica set changes.
    pub(in crate::shard) fn watched_transitions(&self) -> &TransitionModel {
        self.transition_model.as_ref().expect("transitions are followed")
    }

    /// The first difference between the shards and a reference that follows them.
    pub(in crate::shard) fn difference(&self) -> Option<&str> {
        let copies = self.watch.as_ref().and_then(|watch| watch.difference.as_deref());
        copies.or(self
            .transition_model
            .as_ref()
            .and_then(|transitions| transitions.difference.as_deref()))
    }

    /// The reference model that follows every step.
    pub(in crate::shard) fn watched(&self) -> &ClusterModel {
        self.watch.as_ref().expect("it is watched")
    }

    fn note_shutdown(&mut self, node: u16, how: Shutdown) {
        if let Some(watch) = &mut self.watch {
            watch.on_shutdown(node, how);
        }
        if let (Some(transitions), Shutdown::Crashed) = (&mut self.transition_model, how) {
            transitions.crashed(node);
        }
    }

    /// Shuffles the messages in flight.
    pub(in crate::shard) fn shuffle(&mut self, rng: &mut ChaCha8Rng) {
        self.net.make_contiguous().shuffle(rng);
    }
}
