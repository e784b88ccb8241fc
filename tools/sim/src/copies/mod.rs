//! Histories in which a node copies data over a slow link, or from slow disks, while a client reads.
//!
//! Each seed draws the link, the disks, the shards, the shape of the data, and why the node copies. It
//! has about `PLANNED_TIME`'s worth of data. The checkers:
//!
//! - `slow`: the change ends within a bound that follows from its bytes and its keys.
//! - `waste`: most bytes that cross the link are kept.
//! - `clients`: every read succeeds.
//! - `queue`: the queue of the link stays so short that heartbeats would get through.
//! - `share`: no source sends much more than the others.
//! - `progress`: what `status` says meanwhile is true.
//! - `placed`: in the end every replica has its keys.
//!
//! Not here: faults during a copy, which all other histories have.

mod progress;
mod world;

use std::sync::Arc;
use std::time::Duration;

use ringdove_core::shard::{Event, Origin};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::steps::{
    Limits, Newcomer, Progress, RingChange, advance, apply_changes,
};
use ringdove_protocol::ring::{Member, Ring, Token};
use ringdove_protocol::rules::Rule;
use ringdove_protocol::testing::rings::{member, ring_of};
use ringdove_protocol::wire::{Basis, Frame, Get, Level, Put, Question, Request, Response};

use self::world::{Machine, Place, World, number};
use crate::random::SimRng;
use crate::{Violation, guarded};

const PLANNED_TIME: Duration = Duration::from_secs(30);

/// The limits on the data of a history, which keep it quick.
const KEYS_MAX: u64 = 12_000;
const BYTES_MAX: u64 = 24 << 20;

/// The share of a link or a disk that a copy must use, and the time that it gets besides for comparing,
/// for getting up to speed and for the steps of the ring.
const USED_SHARE: f64 = 0.7;
const FIXED_TIME: Duration = Duration::from_secs(8);
const FIXED_ROUND_TRIPS: u32 = 60;

/// The share of the link's bytes that must be kept, apart from those that the first comparisons take.
const KEPT_SHARE: f64 = 0.8;
const COMPARED_BYTES: f64 = 600e3;

/// The leader decides at most one ring in this time.
const RING_INTERVAL: Duration = Duration::from_millis(200);

/// A member that is silent for this long behind a slow link is taken for down.
const QUEUE_MAX: Duration = Duration::from_millis(1_300);

/// The slowest link of a source: 400 kbit/s.
const SOURCE_RATE_MIN: f64 = 50e3;

/// The node behind the slow link.
const FAR: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cause {
    Join,
    /// It takes the place of a lost member.
    Replace,
    /// Another member leaves.
    Leave,
    /// It was down during all writes, and fallbacks have hints for it.
    Hints,
    /// The same without hints.
    CatchUp,
    /// Another node joins, and has it as one of its sources.
    Source,
}

#[derive(Debug, Clone, Copy)]
struct Plot {
    cause: Cause,
    bytes_per_second: f64,
    round_trip: Duration,
    reads_per_second: Option<f64>,
    shards: u16,
    value_bytes: u64,
    /// The keys are in one of this many slots.
    slot_stride: u16,
    /// How many times slower a slow source's link is than those of the others.
    source_slowdown: f64,
}

impl Plot {
    fn draw(seed: u64) -> Self {
        let rng = &mut SimRng::new(seed, "copy plot");
        Plot {
            cause: [
                Cause::Join,
                Cause::Replace,
                Cause::Leave,
                Cause::Hints,
                Cause::CatchUp,
                Cause::Source,
            ][seed as usize % 6],
            bytes_per_second: rng.pick(&[250e3, 250e3, 1.25e6, 2.5e6]),
            round_trip: Duration::from_millis(rng.pick(&[1, 20, 200])),
            reads_per_second: rng.pick(&[None, None, Some(200.0), Some(3_000.0)]),
            shards: rng.pick(&[1, 1, 4, 16]),
            value_bytes: rng.pick(&[100, 2_000, 10_000, 100_000, 1_000_000, 8_000_000]),
            slot_stride: rng.pick(&[1, 31, 1_023]),
            source_slowdown: rng.pick(&[2.0, 6.0, 25.0]),
        }
    }

    /// The bytes per second that the other nodes can send. Beside a slow source they have a limit too, so
    /// that the copy takes long enough for an estimate.
    fn other_links(&self) -> Option<f64> {
        (self.cause == Cause::Source).then_some(self.bytes_per_second / 2.0)
    }

    /// How long a value may take. A source with less than a third of the others' speed must not be waited for.
    fn time_of_one_value(&self) -> Duration {
        let rate = self.other_links().map_or(self.bytes_per_second, |rate| rate / 3.0);
        Duration::from_secs_f64(self.value_bytes as f64 / rate)
    }

    /// The node that copies.
    fn receiver(&self) -> usize {
        if self.cause == Cause::Source { FAR + 1 } else { FAR }
    }

    fn keys(&self) -> Vec<Key> {
        let bytes = ((self.bytes_per_second * PLANNED_TIME.as_secs_f64()) as u64).min(BYTES_MAX);
        // With one small key in each slot, the clocks would outweigh the data.
        let stride = if self.value_bytes < 1_000 { 31 } else { self.slot_stride };
        // A value comes from one source, so it takes several for the sources to share the work.
        let keys_min = if self.cause == Cause::Source { 16 } else { 2 };
        let all =
            (0..).map(|number: u64| Key::new("default", &number.to_le_bytes()).expect("a key"));
        all.filter(|key| Token::of(key).slot().number().is_multiple_of(stride))
            .take((bytes / self.value_bytes).clamp(keys_min, KEYS_MAX) as usize)
            .collect()
    }
}

struct History {
    plot: Plot,
    keys: Vec<Key>,
    world: World,
    ring: Arc<Ring>,
    progress: Progress,
}

impl History {
    /// A cluster with all keys written.
    fn new(seed: u64, plot: Plot) -> Self {
        let founders: &[u16] = match plot.cause {
            Cause::Join | Cause::Replace => &[1, 2, 3],
            Cause::Leave | Cause::Hints => &[1, 2, 3, 4],
            Cause::CatchUp | Cause::Source => &[1, 2, 4],
        };
        let ring = Arc::new(ring_of(founders.iter().copied().map(member)));
        let rng = &mut SimRng::new(seed, "copy machines");
        let mut world = World::default();
        world
            .machines
            .extend([1, 2, 1, plot.shards, 2].map(|shards| Machine::new(rng.bits(), shards)));
        world.machines[FAR].is_up = matches!(plot.cause, Cause::Leave | Cause::Source);
        world.publish(&ring);
        let mut history =
            History { plot, keys: plot.keys(), world, ring, progress: Progress::default() };
        let value = Some(bytes::Bytes::from(vec![b'.'; plot.value_bytes as usize]));
        for (key, operation) in history.keys.clone().into_iter().zip(1..) {
            let put = Put {
                key,
                value: value.clone(),
                basis: Basis::Blind,
                level: Level::Quorum,
                strict: false,
                operation,
                again: false,
                writer: "ann".into(),
                timeout_ms: 0,
                forwarded: false,
            };
            history.request(put.into());
            history.world.run(Duration::from_micros(100));
        }
        history.world.run(Duration::from_secs(1));
        history.world.replies.clear();
        history
    }

    /// Sends a client's request to the first node. Its ID is the time in microseconds.
    fn request(&mut self, message: Request) {
        let token = message.keyed().map_or(Token(0), |it| Token::of(it.key));
        let request = self.world.now.as_micros() as u64;
        let frame = Frame { slot: token.slot(), epoch: self.ring.epoch, request, token, message };
        self.world.step(
            Place { node: 0, shard: 0 },
            Event::Client(Origin { driver: 0, connection: 1, request }, frame),
        );
    }

    fn begin_copy(&mut self) {
        for machine in &mut self.world.machines {
            machine.uplink.served = 0;
            machine.downlink.served = 0;
            machine.uplink.rate = self.plot.other_links();
            machine.reads.rate = self.plot.reads_per_second;
            machine
                .disks
                .iter()
                .for_each(|disk| disk.delay_reads(f64::from(machine.reads.rate.is_some())));
        }
        let far = &mut self.world.machines[FAR];
        far.is_up = true;
        far.downlink.rate = Some(match self.plot.other_links() {
            Some(rate) => (rate / self.plot.source_slowdown).max(SOURCE_RATE_MIN),
            None => self.plot.bytes_per_second,
        });
        far.uplink.rate = far.downlink.rate;
        far.delay = self.plot.round_trip / 2;
        self.world.machines[2].is_up = self.plot.cause != Cause::Replace;
        let Member { id, name, addr, zone, weight, .. } = member(number(self.plot.receiver()).0);
        let new = Newcomer { id, name, addr, zone, weight };
        let change = match self.plot.cause {
            Cause::Join | Cause::Source => Some(RingChange::Admit(new)),
            Cause::Replace => {
                self.progress.miss(number(2));
                Some(RingChange::Succeed { old: number(2), new })
            }
            Cause::Leave => Some(RingChange::Leave(number(2))),
            Cause::Hints | Cause::CatchUp => None,
        };
        if let Some(change) = change {
            self.ring = Arc::new(
                apply_changes(&self.ring, &[change], |it| self.is_up(it)).expect("it is granted"),
            );
        }
        self.world.publish(&self.ring);
    }

    fn is_up(&self, member: ringdove_protocol::ring::MemberNumber) -> bool {
        self.world.machines[usize::from(member.0) - 1].is_up
    }

    /// Decides the next ring, if all shards of a member have reported a step.
    fn lead(&mut self) {
        for (report, shards) in &self.world.reports {
            if *shards >= self.world.machines[usize::from(report.by.0) - 1].shards.len() {
                self.progress.note(&self.ring, *report);
            }
        }
        if let Some(next) =
            advance(&self.ring, &self.progress, |it| self.is_up(it), Limits::default())
        {
            self.ring = Arc::new(next);
            self.world.publish(&self.ring);
        }
    }

    /// The keys that a node lacks, of the partitions that it has or will get.
    fn lacked_by(&self, node: usize) -> impl Iterator<Item = &Key> {
        let shards = &self.world.machines[node].shards;
        self.keys.iter().filter(move |key| {
            let slot = Token::of(key).slot();
            let partition = self.ring.partition(slot);
            partition.goal.as_ref().unwrap_or(&partition.row).contains(&number(node))
                && shards[usize::from(slot.shard(shards.len() as u16))]
                    .store()
                    .entry(slot, key)
                    .is_none()
        })
    }

    fn has_ended(&self) -> bool {
        let mut shards = self.world.machines.iter().flat_map(|machine| &machine.shards);
        self.ring.partitions.iter().all(|at| at.change.is_none() && at.goal.is_none())
            && shards.all(|shard| shard.hints().pending == 0)
            && (self.ring.epoch.0 > 1 || self.lacked_by(FAR).next().is_none())
    }

    fn run(mut self) -> (String, Vec<Violation>) {
        self.begin_copy();
        let plot = self.plot;
        let keys = self.lacked_by(plot.receiver()).count() as f64;
        // A key, its dot and the metadata of its value.
        let bytes = keys * (plot.value_bytes + 64) as f64;
        let least = (bytes / plot.bytes_per_second)
            .max(plot.reads_per_second.map_or(0.0, |rate| keys / rate));
        let bound = Duration::from_secs_f64(least / USED_SHARE)
            + FIXED_TIME
            + plot.other_links().map_or(Duration::ZERO, |_| plot.time_of_one_value())
            + plot.round_trip * FIXED_ROUND_TRIPS;
        let began = self.world.now;
        while !self.has_ended() && self.world.now - began < bound {
            self.lead();
            // The key has no value, so that no read repair does the copy's work.
            let key = Key::new("other", &self.world.now.as_millis().to_le_bytes()).expect("a key");
            self.request(
                Get {
                    key,
                    floor: bytes::Bytes::new(),
                    level: Level::Quorum,
                    timeout_ms: 0,
                    forwarded: false,
                }
                .into(),
            );
            if (self.world.now - began).subsec_millis() == 0 {
                self.request(Request::Question(Question::Status));
            }
            self.world.run(RING_INTERVAL);
        }
        let crossed = self.world.machines[plot.receiver()].downlink.served as f64;
        let far = &self.world.machines[FAR];
        let queue = far.downlink.longest_wait.max(far.uplink.longest_wait);
        let most_sent =
            self.world.machines[..FAR].iter().map(|it| it.uplink.served).max().unwrap_or(0) as f64;
        let slowest = self
            .world
            .replies
            .iter()
            .map(|(sent, at, _)| *at - Duration::from_micros(*sent))
            .max()
            .unwrap_or_default();
        let failed =
            self.world.replies.iter().any(|(.., reply)| !matches!(reply, Response::GetReply(_)));
        let line = format!(
            "{:.1?} of at least {least:.1} s, {:.0} % kept, reads within {slowest:.0?}, a queue of {queue:.0?}; {plot:?}",
            self.world.now - began,
            100.0 * bytes / crossed
        );
        let broken = [
            ("slow", !self.has_ended()),
            ("waste", bytes < KEPT_SHARE * (crossed - COMPARED_BYTES)),
            ("clients", failed),
            ("queue", queue > QUEUE_MAX),
            (
                "share",
                plot.cause == Cause::Join
                    && keys >= 100.0
                    && most_sent > 1.5 * crossed / 3.0 + COMPARED_BYTES,
            ),
            (
                "placed",
                self.has_ended()
                    && (0..self.world.machines.len())
                        .any(|node| self.lacked_by(node).next().is_some()),
            ),
        ];
        let violations = broken
            .into_iter()
            .filter(|(_, is_broken)| *is_broken)
            .map(|(checker, _)| Violation::new(checker, line.clone()))
            .chain(
                self.false_status().map(|it| Violation::new("progress", format!("{it}; {line}"))),
            )
            .collect();
        (line, violations)
    }
}

/// Runs the history of a seed. Returns a line about it, and the promises that it has broken.
pub fn run(seed: u64, broken: Option<Rule>) -> (String, Vec<Violation>) {
    guarded(broken, || History::new(seed, Plot::draw(seed)).run())
        .unwrap_or_else(|panic| (String::new(), vec![panic]))
}

#[cfg(test)]
mod tests;
