//! Real shards behind links that have a bandwidth, on disks that have a rate of reads.
//!
//! Invariant: a link carries one frame at a time, in the order in which they were sent, and a disk does
//! the same with reads. So nothing lets a client overtake a copy. Not here: what happens in a history.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use ringdove_core::shard::{Effect, Event, Gathered, Now, Shard, ShardConfig};
use ringdove_core::storage::{MemoryDisk, Options, Store};
use ringdove_protocol::ring::steps::Report;
use ringdove_protocol::ring::{Liveness, MemberNumber, Peer, Ring, View};
use ringdove_protocol::wire::{Frame, Payload, Response, encode};

use crate::node::WALL_START_MS;

const FSYNC_TIME: Duration = Duration::from_millis(1);

/// A resource that serves one thing at a time.
#[derive(Default)]
pub(super) struct Queue {
    /// The bytes or reads per second; `None` if it takes no time.
    pub(super) rate: Option<f64>,
    free_at: Duration,
    /// How much it has served.
    pub(super) served: u64,
    /// The longest time from an arrival to the end of its service.
    pub(super) longest_wait: Duration,
}

impl Queue {
    /// When an amount that arrives now has been served.
    fn serve(&mut self, now: Duration, amount: u64) -> Duration {
        self.served += amount;
        self.free_at = self.free_at.max(now)
            + Duration::from_secs_f64(self.rate.map_or(0.0, |rate| amount as f64 / rate));
        self.longest_wait = self.longest_wait.max(self.free_at - now);
        self.free_at
    }
}

pub(super) struct Machine {
    pub(super) shards: Vec<Shard>,
    pub(super) disks: Vec<MemoryDisk>,
    /// When each shard's next tick is scheduled.
    ticks: Vec<Option<Duration>>,
    pub(super) is_up: bool,
    pub(super) downlink: Queue,
    pub(super) uplink: Queue,
    /// The delay of its link in each direction.
    pub(super) delay: Duration,
    pub(super) reads: Queue,
}

impl Machine {
    pub(super) fn new(seed: u64, shards: u16) -> Self {
        let disks = Vec::from_iter((0..shards).map(|_| MemoryDisk::new(seed)));
        let open = |(disk, shard): (&MemoryDisk, u16)| {
            let (store, _) = Store::open(disk.clone(), Options::with_segments(16 << 20))
                .expect("an empty disk opens");
            Shard::new(
                store,
                ShardConfig {
                    shard,
                    shards,
                    actor_nonce: 1,
                    seed: seed ^ u64::from(shard),
                    ..ShardConfig::default()
                },
            )
        };
        Machine {
            shards: disks.iter().zip(0..).map(open).collect(),
            ticks: vec![None; disks.len()],
            disks,
            is_up: true,
            downlink: Queue::default(),
            uplink: Queue::default(),
            delay: Duration::from_micros(50),
            reads: Queue::default(),
        }
    }
}

/// A shard of a machine.
#[derive(Clone, Copy)]
pub(super) struct Place {
    pub(super) node: usize,
    pub(super) shard: usize,
}

#[derive(Default)]
pub(super) struct World {
    pub(super) now: Duration,
    pub(super) machines: Vec<Machine>,
    events: BTreeMap<(Duration, u64), (Place, Box<Event>)>,
    scheduled: u64,
    /// How many shards have sent each report.
    pub(super) reports: BTreeMap<Report, usize>,
    /// The replies to clients, with their request IDs and times.
    pub(super) replies: Vec<(u64, Duration, Response)>,
    /// The answers to `status`, with their times.
    pub(super) statuses: Vec<(Duration, Gathered)>,
}

pub(super) fn number(node: usize) -> MemberNumber {
    MemberNumber(node as u16 + 1)
}

impl World {
    /// Tells the members of a ring that are up about it, and about each other.
    pub(super) fn publish(&mut self, ring: &Arc<Ring>) {
        let members = Vec::from_iter(ring.members.iter().map(|it| usize::from(it.number.0) - 1));
        for &node in &members {
            let peer = |other: &usize| {
                let machine = &self.machines[*other];
                let liveness = if machine.is_up { Liveness::Up } else { Liveness::Down };
                (number(*other), Peer { liveness, shards: machine.shards.len() as u16 })
            };
            let peers = members.iter().filter(|other| **other != node).map(peer).collect();
            let view = View {
                me: number(node),
                ring: Arc::clone(ring),
                rolled_back: false,
                memory_rollbacks: 0,
                is_retired: false,
                is_misplaced: false,
                is_avoided: false,
                slow: Vec::new(),
                silent: Vec::new(),
                peers,
            };
            for shard in 0..self.machines[node].shards.len() {
                self.step(Place { node, shard }, Event::View(view.clone()));
            }
        }
    }

    fn schedule(&mut self, at: Duration, place: Place, event: Event) {
        self.scheduled += 1;
        self.events.insert((at, self.scheduled), (place, Box::new(event)));
    }

    pub(super) fn run(&mut self, time: Duration) {
        let until = self.now + time;
        while let Some(next) = self.events.first_entry().filter(|next| next.key().0 <= until) {
            let ((at, _), (place, event)) = next.remove_entry();
            self.now = at;
            let tick = &mut self.machines[place.node].ticks[place.shard];
            if !matches!(*event, Event::Tick) || tick.take_if(|due| *due <= at).is_some() {
                self.step(place, *event);
            }
        }
        self.now = until;
    }

    /// Steps a shard, and does what its driver would.
    pub(super) fn step(&mut self, place: Place, event: Event) {
        let now = self.now;
        let machine = &mut self.machines[place.node];
        if !machine.is_up {
            return;
        }
        let shard = &mut machine.shards[place.shard];
        let mut effects = Vec::new();
        shard.step(
            Now { elapsed: now, wall_ms: WALL_START_MS as u64 + now.as_millis() as u64 },
            event,
            &mut effects,
        );
        while let Some(job) = shard.store_mut().segment_job() {
            shard.store_mut().on_segment(job.run());
        }
        let mut later = Vec::new();
        if let Some(job) = shard.flush().expect("the disk works") {
            job.run().expect("the disk works");
            later.push((now + FSYNC_TIME, Event::Synced(job.upto)));
        }
        for (ticket, result) in machine.disks[place.shard].take_due_reads() {
            later.push((machine.reads.serve(now, 1), Event::Read(ticket, result)));
        }
        let due = shard.next_deadline().map(|at| at.max(now + Duration::from_micros(100)));
        if let Some(due) =
            due.filter(|due| machine.ticks[place.shard].is_none_or(|planned| *due < planned))
        {
            machine.ticks[place.shard] = Some(due);
            later.push((due, Event::Tick));
        }
        later.into_iter().for_each(|(at, event)| self.schedule(at, place, event));
        for effect in effects {
            match effect {
                Effect::Send(to, frame) => self.send(place.node, usize::from(to.0) - 1, &frame),
                Effect::Reply(origin, frame) => {
                    self.replies.push((origin.request, now, frame.message))
                }
                Effect::Report(report) => *self.reports.entry(report).or_default() += 1,
                Effect::Gathered(_, counts) => self.statuses.push((now, counts)),
                _ => {}
            }
        }
    }

    fn send(&mut self, from: usize, to: usize, frame: &Frame<Payload>) {
        let mut bytes = Vec::new();
        encode(frame, &mut bytes).expect("a frame fits");
        let length = bytes.len() as u64;
        let frame = Frame::split(&mut BytesMut::from(bytes::Bytes::from(bytes)))
            .expect("a frame decodes")
            .expect("it is whole");
        let left = self.machines[from].uplink.serve(self.now, length) + self.machines[from].delay;
        let receiver = &mut self.machines[to];
        let arrived = receiver.downlink.serve(self.now, length).max(left) + receiver.delay;
        let shard = frame.slot.shard(receiver.shards.len() as u16).into();
        self.schedule(arrived, Place { node: to, shard }, Event::Peer(number(from), frame));
    }
}
