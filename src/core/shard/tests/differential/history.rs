//! Random histories of a few nodes, and their kinds.
//!
//! Not here: the comparison, and how many histories there are (the module above).

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use rand::rngs::ChaCha8Rng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Epoch, MemberNumber, Token};
use ringdove_protocol::wire::{
    Basis, BatchTerms, Frame, Get, Level, Options, Put, Request, Response,
};

use super::super::batches::batch_of;
use super::super::cluster::{Cluster, Plan};
use super::cluster_model::check;
use super::transitions::next_step;
use crate::shard::{BatchOrigin, Event};

/// The subject of a history, besides the faults that may always happen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// Nothing else.
    Plain,
    /// Unused actor IDs are listed as retired, and older backups are restored after that.
    Retirements,
    /// Replica sets change, and some nodes learn of it late.
    Moves,
    /// Disks lose a part of the written data.
    Damage,
}

/// Three keys of one slot and one of another, of the other shard.
const KEYS: [&str; 4] = ["k", "k97223", "k81216", "c"];
/// Just more than the smallest piece in which an offered frame is fetched.
const LARGE_VALUE_BYTES: usize = 2_100;

/// How long the replicas may take to become equal once everything works again.
const CONVERGENCE_SECONDS: u32 = 30;

fn keys() -> Vec<Key> {
    KEYS.iter().map(|name| Key::new("default", name.as_bytes()).expect("a key")).collect()
}

pub(super) struct History {
    kind: Kind,
    rng: ChaCha8Rng,
    pub(super) cluster: Cluster,
    keys: Vec<Key>,
    requests: u64,
    /// Contexts that clients received, with the key that each is for.
    contexts: Vec<(usize, Bytes)>,
    asked: BTreeMap<u64, usize>,
    /// The writes so far, with the key of each.
    puts: Vec<(usize, Put)>,
    saved: Vec<u16>,
    /// Whether clients mostly write without having read.
    blind: bool,
}

impl History {
    pub(super) fn new(kind: Kind, seed: u64) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let several = rng.random_bool(0.3) && matches!(kind, Kind::Plain | Kind::Retirements);
        let shards = if several { vec![2, 1, 4, 2] } else { vec![1] };
        let mut plan = Plan { shards, ..Plan::default() };
        // The model answers each request in the step in which it arrives.
        plan.config.reconnect_wait = Duration::ZERO;
        plan.config.anti_entropy_interval = Duration::from_secs(1);
        plan.config.slow_peer_factor = 1;
        // The slots of the histories are small, so these limits are lowered to be met at all.
        plan.config.range_context_keys_min = [1, 1, 2][rng.random_range(0..3)];
        if rng.random_bool(0.5) {
            plan.config.whole_page_bytes_max = 200;
            plan.config.offer_slots_min = 1;
            // The model of replica set changes expects every delta in a frame of its own.
            if kind != Kind::Moves {
                plan.config.offer_bytes_min = 40;
            }
        }
        plan.config.page_bytes = [200, 400, 1 << 20, 1 << 20][rng.random_range(0..4)];
        plan.config.frame_values_max = [100, 1 << 20, 1 << 20][rng.random_range(0..3)];
        plan.config.delete_log_max = [1, 1 << 18][rng.random_range(0..2)];
        plan.config.attempt_bytes_max = 0;
        let blind = rng.random_bool(0.3);
        if blind || rng.random_bool(0.3) {
            (plan.config.siblings_max, plan.config.siblings_warn) = (3, 3);
        }
        let mut cluster = Cluster::new(plan);
        match kind {
            Kind::Plain | Kind::Retirements | Kind::Damage => cluster.watch(&keys()),
            Kind::Moves => cluster.watch_transitions(&keys()),
        }
        let (contexts, asked) = (Vec::new(), BTreeMap::new());
        let (puts, saved) = (Vec::new(), Vec::new());
        let (requests, keys) = (0, keys());
        History { kind, rng, cluster, keys, requests, contexts, asked, puts, saved, blind }
    }

    fn node(&mut self) -> u16 {
        self.rng.random_range(1..=5)
    }

    fn level(&mut self) -> Level {
        let levels = [Level::One, Level::One, Level::Quorum, Level::All, Level::Count(2)];
        levels[self.rng.random_range(0..levels.len())]
    }

    fn request(&mut self, at: usize, message: Request) {
        self.asked.insert(self.requests, at);
        let (node, token) = (self.node(), Token::of(&self.keys[at]));
        let request = self.requests;
        let frame = Frame { slot: token.slot(), epoch: Epoch(1), request, token, message };
        self.cluster.client(node, frame);
    }

    fn write(&mut self, delete: bool) {
        self.requests += 1;
        let at = self.rng.random_range(0..KEYS.len());
        let is_large = self.requests.is_multiple_of(16);
        let size = if is_large { LARGE_VALUE_BYTES } else { self.rng.random_range(0..90) };
        let value = (!delete).then(|| format!("{:<size$}", format!("v{}", self.requests)));
        // Mostly a context of this key, sometimes of another; mostly recent ones.
        let fits = |(of, _): &&(usize, Bytes)| *of == at;
        let of_key: Vec<&(usize, Bytes)> =
            self.contexts.iter().rev().filter(fits).take(4).collect();
        let context = match self.rng.random_range(0..24) {
            0 => self.contexts.last(),
            _ if of_key.is_empty() => None,
            _ => Some(of_key[self.rng.random_range(0..of_key.len())]),
        };
        let basis = match (context, self.rng.random_range(0..10)) {
            (_, 0..6) if self.blind => Basis::Blind,
            (_, 0 | 1) => Basis::Overwrite,
            (Some((_, sealed)), 2..8) => Basis::Context(sealed.clone()),
            _ => Basis::Blind,
        };
        let put = Put {
            key: self.keys[at].clone(),
            value: value.map(|value| value.into_bytes().into()),
            basis,
            level: self.level(),
            strict: self.rng.random_bool(0.2),
            operation: self.requests.into(),
            again: false,
            writer: "ann".into(),
            timeout_ms: 3_000,
            forwarded: false,
        };
        // As a Redis `SET`: an overwrite that is routed, and is never retried.
        if !delete && self.rng.random_bool(0.25) {
            let write = Request::from(Put { basis: Basis::Overwrite, ..put });
            return self.request(at, write.with_options(Options::NONE.with_routed(true)));
        }
        self.puts.push((at, put.clone()));
        self.request(at, Request::from(put));
    }

    /// Repeats a recent write through any node, without marking it as a retry.
    fn retry(&mut self) {
        let late = self.puts.len().saturating_sub(4);
        if self.puts.is_empty() {
            return;
        }
        self.requests += 1;
        let (at, mut put) = self.puts[self.rng.random_range(late..self.puts.len())].clone();
        if self.rng.random_bool(0.05) {
            // Another value under an operation ID that is in use.
            put.value = Some("other".into());
        }
        self.request(at, Request::from(put));
    }

    fn read(&mut self) {
        self.requests += 1;
        let at = self.rng.random_range(0..KEYS.len());
        let (key, level) = (self.keys[at].clone(), self.level());
        let get = Get { key, floor: Bytes::new(), level, timeout_ms: 3_000, forwarded: false };
        self.request(at, Request::from(get));
    }

    /// Sends a read as a batched command, as the Redis front does.
    fn batched_read(&mut self) {
        self.requests += 1;
        let at = self.rng.random_range(0..KEYS.len());
        let terms = BatchTerms { read: self.level(), ..BatchTerms::QUORUM };
        let batch = batch_of([format!("{} get", KEYS[at])].iter(), terms).expect("a command");
        let node = self.node();
        let shard = Token::of(&self.keys[at]).slot().shard(self.cluster.shards(node));
        let origin = BatchOrigin { driver: 0, batch: self.requests };
        self.cluster.step(node, shard, Event::Commands(origin, batch));
    }

    fn fault(&mut self) {
        let (a, b) = (self.node(), self.node());
        match self.rng.random_range(0..24) {
            0 | 1 => drop(self.cluster.cut.insert((a, b))),
            2 => self.cluster.break_lane(a, b),
            3 | 4 => drop(self.cluster.held.insert((a, b))),
            5 => self.release(),
            6 => drop(self.cluster.unsyncing.insert(a)),
            7 if self.cluster.runs(a) => self.cluster.crash(a),
            8 => {
                // Data that are written but not synced are tested elsewhere: here they are synced
                // first.
                self.cluster.unsyncing.remove(&a);
                self.cluster.settle();
                self.cluster.stop(a);
            }
            9 => self.cluster.suspect(a, b),
            10 => {
                let all = [1, 2, 3, 4, 5];
                let (left, right) = all.split_at(self.rng.random_range(1..5));
                self.cluster.split(left, right);
            }
            11 => self.cluster.doubling = self.rng.random_bool(0.5),
            12 => self.cluster.shuffle(&mut self.rng),
            13 if self.kind != Kind::Moves => {
                self.cluster.save(a, "old");
                self.saved.push(a);
            }
            14 | 20 => {
                let known = self.saved.iter().find(|node| self.cluster.runs(**node)).copied();
                known.into_iter().for_each(|node| self.cluster.restore(node, "old", false));
            }
            15 => self.cluster.drop_held(),
            // The replicas on one side, and only fallbacks on the other.
            16 => self.cluster.split(&[1, 2, 3], &[4, 5]),
            17 => {
                let mut all = [1, 2, 3, 4, 5];
                all.shuffle(&mut self.rng);
                self.cluster.split(&all[..2], &all[2..]);
            }
            // Pages wait while their slots are written, or reach a later process.
            18 => self.cluster.held_kind = Some("Page".to_owned()),
            19 => drop(self.cluster.deliver_held()),
            _ => self.cluster.heal(),
        }
    }

    /// Takes actor IDs out of use, lists them as retired, and restores backups from before that.
    fn retirement(&mut self) {
        let replica = self.rng.random_range(1..=3);
        match self.rng.random_range(0..10) {
            0..2 if self.cluster.runs(replica) => self.cluster.crash(replica),
            2..4 => {
                self.cluster.save(replica, "old");
                self.saved.push(replica);
            }
            4..7 => self.retire_unused_actor(),
            7..9 if self.saved.contains(&replica) => self.cluster.restore(replica, "old", false),
            _ => self.cluster.wait(Duration::from_secs(4)),
        }
    }

    /// Lists an unused actor ID as retired, if no node needs it any more.
    fn retire_unused_actor(&mut self) {
        if self.rng.random_bool(0.5) {
            self.release();
            self.cluster.heal();
        } else {
            // Held messages are delivered when their sender knows the next ring.
            self.cluster.held_kind = Some("Fetched".to_owned());
            self.read();
            self.read();
        }
        self.cluster.settle();
        if let Some(actor) = self.cluster.past_actors().choose(&mut self.rng).copied() {
            // A node that still needs the actor objects, and it is not listed this time.
            let _ = self.cluster.list_retired(actor, &[]);
        }
        self.cluster.wait(Duration::from_secs(1));
        self.release();
        self.cluster.settle();
    }

    /// Corrupts the batch that stored some value, and salvages the log.
    fn damage(&mut self) {
        let node = self.rng.random_range(1..=3);
        let key = self.keys[self.rng.random_range(0..KEYS.len())].clone();
        let slot = Token::of(&key).slot();
        if self.cluster.runs(node) {
            let entry = self.cluster.shard(node, slot).store().entry(slot, &key);
            if entry.is_some_and(|entry| !entry.values().is_empty()) {
                self.cluster.salvage(node, &key);
            }
        }
    }

    /// Deletes a key, and restores a replica's backup from before that when the others may have
    /// trimmed the delete from their logs. Only a full list then tells the replica of the delete.
    fn lose_delete(&mut self) {
        let replica = self.rng.random_range(1..=3);
        let Some((at, put)) = self.puts.last().cloned() else { return };
        self.cluster.save(replica, "old");
        self.saved.push(replica);
        self.requests += 1;
        let operation = self.requests.into();
        self.request(
            at,
            Request::from(Put { value: None, basis: Basis::Overwrite, operation, ..put }),
        );
        self.cluster.settle();
        self.cluster.wait(Duration::from_secs(4));
        self.cluster.restore(replica, "old", false);
    }

    /// Some node learns of the newest ring, and the replica set takes its next step if it may.
    fn movement(&mut self) {
        let (node, members) = (self.node(), (self.node(), self.node()));
        self.cluster.learns(node);
        let dice = self.rng.random_range(0..10);
        let partition = &self.cluster.ring.partitions[0];
        let Some(step) = next_step(self.cluster.watched_transitions(), partition, members, dice)
        else {
            return;
        };
        let words: Vec<String> = step.split(' ').map(str::to_owned).collect();
        let late = self.cluster.nodes().filter(|_| self.rng.random_bool(0.15)).collect::<Vec<_>>();
        self.cluster.step_ring(&words, &late).expect("a step that the replica set may take");
    }

    fn release(&mut self) {
        self.cluster.held.clear();
        self.cluster.held_kind = None;
    }

    pub(super) fn step(&mut self) {
        match self.kind {
            Kind::Retirements if self.rng.random_bool(0.3) => self.retirement(),
            Kind::Moves if self.rng.random_bool(0.4) => self.movement(),
            Kind::Damage if self.rng.random_bool(0.1) => self.damage(),
            Kind::Damage if self.rng.random_bool(0.05) => self.lose_delete(),
            Kind::Plain | Kind::Retirements | Kind::Moves | Kind::Damage => {}
        }
        if self.kind != Kind::Moves && self.rng.random_bool(0.15) {
            self.batched_read();
        }
        match self.rng.random_range(0..16) {
            0..5 => self.write(false),
            5 | 15 => self.write(true),
            6..10 => self.read(),
            14 => self.retry(),
            10 => {
                let time = self.rng.random_range(100..3_500);
                self.cluster.wait(Duration::from_millis(time));
            }
            _ => self.fault(),
        }
        // Sometimes messages are left in flight, so that requests overlap.
        if self.rng.random_bool(0.7) {
            self.cluster.settle();
        }
        let learned = self.asked.iter().filter_map(|(request, at)| {
            let context = match &self.cluster.reply(*request)?.message {
                Response::PutReply(reply) => reply.context.clone(),
                Response::GetReply(reply) => reply.context.clone(),
                _ => Bytes::new(),
            };
            Some((*request, *at, context))
        });
        for (request, at, context) in learned.collect::<Vec<_>>() {
            self.asked.remove(&request);
            if !context.is_empty() {
                self.contexts.push((at, context));
            }
        }
    }

    /// Everything works again, and pending work ends.
    pub(super) fn end(&mut self) {
        self.release();
        self.cluster.heal();
        self.cluster.all_learn();
        self.cluster.settle();
        self.cluster.wait(Duration::from_secs(4));
    }

    /// Waits after the end until the replicas are equal, and no shard has a hint or a request.
    pub(super) fn converge(&mut self) -> Result<(), String> {
        for _ in 0..CONVERGENCE_SECONDS {
            if self.check_converged().is_err() {
                self.cluster.wait(Duration::from_secs(1));
            }
        }
        self.check_converged()
    }

    fn check_converged(&self) -> Result<(), String> {
        for key in &self.keys {
            let slot = Token::of(key).slot();
            let copy = |replica: &MemberNumber| {
                let store = self.cluster.shard(replica.0, slot).store();
                (
                    store.clock(slot),
                    Vec::from_iter(store.entry(slot, key).unwrap_or_default().dots()),
                )
            };
            let copies = Vec::from_iter(self.cluster.ring.replica_set(slot).iter().map(copy));
            let are_equal = copies.iter().all(|copy| *copy == copies[0]);
            check(are_equal, || format!("the replicas of {key} differ: {copies:?}"))?;
            for node in self.cluster.nodes() {
                let metrics = self.cluster.shard(node, slot).metrics();
                let is_idle = metrics.hints_pending + metrics.requests + metrics.request_bytes == 0;
                check(is_idle, || format!("n{node} has hints or requests left: {metrics:?}"))?;
            }
        }
        Ok(())
    }
}
