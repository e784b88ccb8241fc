//! The clients that compete for a lease, beside the serial calls of a run and in their slot.
//!
//! Invariant: every acquisition has an ID of its own and is never repeated, so each one that
//! succeeds has a new fencing number.
//!
//! Not here: the promises (`checkers::leases`).

use std::time::Duration;

use ringdove_core::shard::Origin;
use ringdove_protocol::ring::Epoch;
use ringdove_protocol::wire::{
    Action, Command, CommandResult, Commands, Frame, LeaseCommand, Level, Operation, Request,
    Response,
};

use crate::checkers::leases::{LeaseAnswer, LeaseCall};
use crate::cluster::Cluster;
use crate::event_queue::SimEvent;
use crate::history::WorkloadKey;
use crate::mix::Mix;
use crate::random::SimRng;

/// The driver in the origin of a request for the lease.
pub(crate) const DRIVER: u16 = 3;
/// The most requests for the lease in one run.
const CALLS_MAX: usize = 60;
/// The least and greatest TTL, in milliseconds.
const TTL_MS: (u64, u64) = (50, 2_000);
/// How likely a client that was refused forgets its fencing number. Otherwise it tries it again.
const FORGETS: f64 = 0.6;
/// The least mean time between two requests of a client.
const THINK_MIN: Duration = Duration::from_millis(30);

/// What a client knows.
#[derive(Debug, Clone, Copy, Default)]
struct Holder {
    fence: Option<u64>,
    /// Its request in flight, and until when it waits for the answer.
    waits: Option<(usize, Duration)>,
}

/// The clients of the lease, and all their requests.
#[derive(Debug)]
pub(crate) struct Holders {
    rng: SimRng,
    pub(crate) key: Option<WorkloadKey>,
    holders: Vec<Holder>,
    pub(crate) calls: Vec<LeaseCall>,
}

impl Holders {
    /// The clients of the lease `key`, if the run has one.
    pub(crate) fn new(seed: u64, key: Option<WorkloadKey>, mix: &Mix) -> Self {
        let holders = vec![Holder::default(); mix.commands.as_ref().map_or(0, |it| it.holders)];
        Holders { rng: SimRng::new(seed, "leases"), key, holders, calls: Vec::new() }
    }

    /// Schedules the first request of each client.
    pub(crate) fn begin(&mut self, cluster: &mut Cluster) {
        (0..self.holders.len()).for_each(|holder| self.think(cluster, holder));
    }

    fn think(&mut self, cluster: &mut Cluster, holder: usize) {
        let wait = self.rng.around(cluster.command_mix().think.max(THINK_MIN));
        cluster.schedule_in(wait + Duration::from_micros(1), SimEvent::Lease { holder });
    }

    /// Lets a client make its next request, unless it still waits for an answer.
    pub(crate) fn act(&mut self, cluster: &mut Cluster, holder: usize) {
        if cluster.healed || self.calls.len() >= CALLS_MAX {
            return;
        }
        self.think(cluster, holder);
        let (node, Holder { fence, waits }) =
            (self.rng.index(cluster.nodes.len()), self.holders[holder]);
        if waits.is_some_and(|(_, until)| cluster.now < until)
            || cluster.nodes[node].process.is_none()
        {
            return;
        }
        let (id, ttl_ms) = (self.calls.len(), self.rng.range(TTL_MS.0, TTL_MS.1));
        let command = match (fence, self.rng.weighted(&[1.0, 2.0, 3.0])) {
            (_, 0) => LeaseCommand::Inspect,
            (Some(fence), 1) => LeaseCommand::Renew { fence, ttl_ms },
            (Some(fence), _) => LeaseCommand::Release { fence },
            (None, _) => {
                LeaseCommand::Acquire { holder: format!("h{holder}"), ttl_ms, id: id as u64 + 1 }
            }
        };
        let (low, high) = cluster.mix.workload.timeout_ms;
        let timeout_ms = self.rng.range(low, high);
        self.holders[holder].waits = Some((id, cluster.now + Duration::from_millis(timeout_ms)));
        let call = LeaseCall { id, holder, command, invoked: cluster.now, answer: None };
        cluster.trace.line(cluster.now, || format!("invoke {call} at n{}", node + 1));
        self.send(cluster, node, &call, timeout_ms as u32);
        self.calls.push(call);
    }

    fn send(&mut self, cluster: &mut Cluster, node: usize, call: &LeaseCall, timeout_ms: u32) {
        let at = self.key.as_ref().expect("a run with holders has a lease");
        let commands = vec![Command::Lease(call.command.clone())];
        let action = Action::Commands(Commands::new(commands, Level::Quorum, String::new()));
        let operation = Operation::new(at.key.clone(), action).with_level(Level::Quorum, true);
        let message = Request::Operation(operation.with_timeout_ms(timeout_ms));
        let request = u64::from(DRIVER) << 40 | call.id as u64;
        let frame = Frame { slot: at.slot, epoch: Epoch(1), request, token: at.token, message };
        let origin = Origin { driver: DRIVER, connection: call.id as u64, request };
        let (start, wait) = (cluster.nodes[node].starts, self.rng.micros(50, 2_000));
        if let Some(frame) = cluster.round_trip(&frame) {
            cluster.schedule_in(wait, SimEvent::Request { node, start, origin, frame });
        }
    }

    /// Records the answer to a request, however late it comes.
    pub(crate) fn hear(&mut self, cluster: &mut Cluster, id: usize, response: &Response) {
        let call = &mut self.calls[id];
        let holder = &mut self.holders[call.holder];
        holder.waits.take_if(|(awaited, _)| *awaited == id);
        // A refusal and an unknown outcome tell nothing about the lease.
        let Response::Results(results) = response else { return };
        let [CommandResult::Lease { is_done, lease }] = &results.results[..] else {
            return cluster.violate("results", format!("{call} gets {response:?}"));
        };
        let fence = lease.as_ref().map(|it| it.fence);
        call.answer = Some(LeaseAnswer { at: cluster.now, is_done: *is_done, fence });
        cluster.trace.line(cluster.now, || format!("ended {call}"));
        match (&call.command, is_done) {
            (LeaseCommand::Acquire { .. }, true) => holder.fence = fence,
            (LeaseCommand::Release { .. }, true) | (_, false) if self.rng.chance(FORGETS) => {
                holder.fence = None;
            }
            _ => {}
        }
    }
}
