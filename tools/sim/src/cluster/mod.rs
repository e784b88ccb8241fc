//! The state of the simulated cluster: nodes, network, ring, virtual time and observations.
//!
//! The other parts of a run borrow the cluster and own the rest of their state: the clients
//! (`clients`), the faults (`faults`), replica set changes (`moves`), and the retirement of actor
//! IDs (`world::actor_gc`). `world` dispatches each event to its part.
//!
//! Invariant: nothing here calls one of these parts, or steps a shard.
//!
//! Not here: the phases of a run (`world::phases`).

mod cold_pages;
mod collections;
pub(crate) mod final_checks;
pub(crate) mod index;
pub(crate) mod members;
mod processes;
mod restores;
mod short_writes;
mod sites;

use std::sync::Arc;
use std::time::Duration;

use ringdove_protocol::ring::{MemberNumber, Ring, Slot};
use ringdove_protocol::wire::{
    BatchedMessage, Content, ExchangeRole, Frame, Payload, SideEffect, encode,
};

use crate::batched::requests_in;
use crate::calls::Calls;
use crate::checkers::{SilentRestore, Violation};
use crate::counts::Counts;
use crate::event_queue::{EventQueue, SimEvent};
use crate::history::History;
use crate::idle::Idle;
use crate::mix::Mix;
use crate::network::Network;
use crate::nodes::Nodes;
use crate::observer::Observer;
use crate::random::SimRng;
use crate::replica_sets::ReplicaSets;
use crate::trace::{Brief, Trace, brief};

/// The most bytes in a packet that passes a link with a wrong MTU.
const SMALL_PACKET_BYTES: usize = 1_200;

fn is_large(frame: &Frame<Payload>) -> bool {
    let mut bytes = Vec::new();
    encode(frame, &mut bytes).is_ok() && bytes.len() > SMALL_PACKET_BYTES
}

/// The simulated cluster, and everything observed about it.
pub(crate) struct Cluster {
    pub(crate) now: Duration,
    pub(crate) mix: Mix,
    pub(crate) queue: EventQueue,
    pub(crate) ring: Arc<Ring>,
    /// In a run with sites, every ring so far, oldest first.
    pub(crate) rings: Vec<Arc<Ring>>,
    /// The node that led when the newest ring was decided.
    pub(crate) last_leader: usize,
    pub(crate) nodes: Nodes,
    pub(crate) network: Network,
    pub(crate) history: History,
    pub(crate) calls: Calls,
    pub(crate) observer: Observer,
    pub(crate) counts: Counts,
    pub(crate) trace: Trace,
    pub(crate) violations: Vec<Violation>,
    /// The undetected rollbacks of disks.
    pub(crate) silent_restores: Vec<SilentRestore>,
    /// Whether the faults are over.
    pub(crate) healed: bool,
    /// Whether all zones are cut off from each other, and the leader rests (`world::zone_cut`).
    pub(crate) zones_are_cut: bool,
    /// The least and the greatest error that any clock ever had, in milliseconds.
    pub(crate) clocks_ms: (i64, i64),
    /// The observed traffic of an idle cluster.
    pub(crate) idle: Option<Idle>,
    pub(crate) disk_rng: SimRng,
    pub(crate) replica_sets: ReplicaSets,
}

impl Cluster {
    /// Checks that a majority of a slot's replicas has its quorum writes, or only the `newest` one.
    pub(crate) fn check_whole(&mut self, slot: Slot, newest: bool) {
        let Cluster { replica_sets, ring, nodes, history, counts, .. } = self;
        let found = replica_sets.check_whole(ring, nodes, history, counts, (slot, newest));
        self.violations.extend(found);
    }

    /// Records the range of the nodes' clock skews.
    pub(crate) fn note_clocks(&mut self) {
        for skew in self.nodes.iter().map(|node| node.wall_skew_ms) {
            self.clocks_ms = (self.clocks_ms.0.min(skew), self.clocks_ms.1.max(skew));
        }
    }

    /// Sets all wall clocks to the fastest one, so that none goes back and every value with a TTL
    /// expires soon.
    pub(crate) fn set_clocks(&mut self) {
        let ahead = self.clocks_ms.1;
        self.nodes.iter_mut().for_each(|node| node.wall_skew_ms = ahead);
    }

    pub(crate) fn schedule_in(&mut self, wait: Duration, event: SimEvent) {
        self.queue.schedule(self.now + wait, event);
    }

    /// Whether no promise was broken so far.
    pub(crate) fn has_no_violation(&self) -> bool {
        self.violations.is_empty() && self.observer.violations.is_empty()
    }

    pub(crate) fn violate(&mut self, checker: &'static str, what: String) {
        self.violations.push(Violation::new(checker, what));
    }

    pub(crate) fn send(&mut self, from: usize, member: MemberNumber, frame: Frame<Payload>) {
        self.observer.frame(&mut self.history, &mut self.counts, &frame);
        if let Payload::Request(request) = &frame.message {
            request.spec().keyed().into_iter().for_each(|it| self.calls.note_forward(from, it.key));
        }
        if let Payload::Batched(BatchedMessage::Commands(batch)) = &frame.message {
            self.counts.shared_forwards += u64::from(batch.count() > 1);
            for request in requests_in(batch) {
                request.keyed().into_iter().for_each(|it| self.calls.note_forward(from, it.key));
            }
        }
        let Some(to) = self.nodes.find(member).filter(|_| self.number(from) != member) else {
            let what = format!("n{} sends to member {member}: {}", from + 1, brief(&frame));
            return self.violate("effects", what);
        };
        if let Some(idle) = &mut self.idle {
            idle.observe_frame(from, to, &frame);
        }
        if self.nodes.is_gone(member) {
            // No node has that number any more.
            return self.counts.lost += 1;
        }
        let is_write = || {
            !matches!(frame.message, Payload::Request(_) | Payload::Batched(_))
                && frame.message.kind().part() == ExchangeRole::Brings
        };
        if self.network.missing_writes.contains(&(from, to)) && is_write() {
            self.trace
                .line(self.now, || format!("n{} ✗ n{} missed {}", from + 1, to + 1, brief(&frame)));
            return self.counts.missed_writes += 1;
        }
        if self.network.black_hole.is_some_and(|it| it == from || it == to) && is_large(&frame) {
            self.network.set_open(from, to, false);
        }
        let shard = frame.slot.shard(self.mix.shards[to]);
        let slowdown = self.nodes[from].slowdown;
        let once = match &frame.message {
            Payload::Request(request) => request.spec().effect != SideEffect::None,
            Payload::Batched(message) => message.writes(),
            _ => false,
        };
        // A request with a side effect is not idempotent, and TCP would not duplicate it either.
        let delivery = self.network.delivery(self.now, (from, to, shard), once, slowdown);
        self.counts.lost += u64::from(delivery.arrivals.is_empty());
        self.counts.doubled += u64::from(delivery.arrivals.len() > 1);
        if delivery.arrivals.is_empty() {
            self.trace
                .line(self.now, || format!("n{} ✗ n{} lost {}", from + 1, to + 1, brief(&frame)));
        }
        for at in delivery.arrivals {
            if let Some(frame) = self.round_trip(&frame) {
                let (breaks, members) = (delivery.breaks, (self.number(from), member));
                self.queue.schedule(at, SimEvent::Arrive { from, to, members, breaks, frame });
            }
        }
    }

    /// Encodes and decodes a frame with the real codec. A failure is a violation.
    pub(crate) fn round_trip<M: Content + Brief>(
        &mut self,
        frame: &Frame<M>,
    ) -> Option<Box<Frame<M>>> {
        let round_trip = crate::setup::round_trip(frame);
        round_trip.map_err(|why| self.violate("wire", format!("{} {why}", brief(frame)))).ok()
    }

    /// The member number of the node with this index.
    pub(crate) fn number(&self, node: usize) -> MemberNumber {
        self.nodes[node].number
    }

    /// Whether one of a node's stores refuses writes.
    pub(crate) fn is_poisoned(&self, node: usize) -> bool {
        let process = self.nodes[node].process.as_ref();
        process.is_some_and(|process| process.shards.iter().any(|running| running.poisoned))
    }
}
