//! All future events, in the order of virtual time.
//!
//! Invariant: events at the same time happen in the order in which they were planned, so a run has only one order.

use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::time::Duration;

use ringdove::causality::Actor;
use ringdove::ring::MemberNumber;
use ringdove::shard::Origin;
use ringdove::storage::{MemoryMake, MemorySync, ReadTicket, SegmentJob, SyncJob};
use ringdove::wire::{ExchangeRole, Frame, Payload, Request, Response, SideEffect};

use crate::history::OpId;

/// A future event. `start` names the process that it is meant for.
#[derive(Debug)]
pub(crate) enum Happening {
    /// A member's frame reaches a node, if that still is the member that the frame is for.
    Arrive {
        from: usize,
        to: usize,
        members: (MemberNumber, MemberNumber),
        breaks: u32,
        frame: Box<Frame<Payload>>,
    },
    /// A client's frame reaches a node.
    Request { node: usize, start: u64, origin: Origin, frame: Box<Frame<Request>> },
    /// A node's answer reaches a client.
    Reply { op: OpId, request: u64, frame: Box<Frame<Response>> },
    /// A client waits no longer.
    GiveUp { op: OpId, request: u64 },
    /// A client may do something.
    Act { session: usize },
    /// A shard's deadline has come.
    Tick { node: usize, start: u64, shard: usize },
    /// A driver ends its round.
    Flush { node: usize, start: u64, shard: usize },
    /// A sync is done, if the disk lets it.
    Synced { node: usize, start: u64, shard: usize, job: SyncJob<MemorySync> },
    /// A late read is done.
    Read {
        node: usize,
        start: u64,
        shard: usize,
        ticket: ReadTicket,
        result: Result<Vec<u8>, String>,
    },
    /// A node checks which members are up.
    Detect { node: usize },
    /// The next segment of a shard's log is made, if the disk lets it.
    Segment { node: usize, start: u64, shard: usize, job: SegmentJob<MemoryMake> },
    /// A node hears that its lane to a member broke.
    LaneLost { node: usize, start: u64, member: MemberNumber },
    /// A shard hears that another one of its node gave up their actor ID.
    Retire { node: usize, start: u64, shard: usize, old: Actor, new: Actor },
    /// A round of the retirement of actor IDs.
    Close,
    /// Some partitions of the ring take a step.
    Move,
    /// A node hears of the newest ring.
    Learn { node: usize },
    /// A fault happens, or is repaired.
    Fault,
    /// A stopped node goes on.
    Resume { node: usize, start: u64 },
    /// A slow node has its usual speed again.
    Recover { node: usize },
    /// A flapping link fails or works again.
    Flap { a: usize, b: usize, left: u32 },
    /// A full disk has room again.
    Room { node: usize },
}

impl Happening {
    /// Whether it may change what a node holds: the cluster is not quiet before it has happened.
    fn may_write(&self) -> bool {
        let writes = |request: &Request| request.spec().effect != SideEffect::None;
        match self {
            Happening::Request { frame, .. } => writes(&frame.message),
            Happening::Arrive { frame, .. } => match &frame.message {
                Payload::Request(request) => writes(request),
                other => other.kind().part() == ExchangeRole::Brings,
            },
            _ => false,
        }
    }

    /// The process that it is meant for, if any: a stopped one gets it later.
    pub(crate) fn process(&self) -> Option<(usize, Option<u64>)> {
        match self {
            Happening::Arrive { to, .. } => Some((*to, None)),
            Happening::Request { node, start, .. }
            | Happening::Tick { node, start, .. }
            | Happening::Flush { node, start, .. }
            | Happening::Synced { node, start, .. }
            | Happening::Read { node, start, .. }
            | Happening::Segment { node, start, .. }
            | Happening::Retire { node, start, .. }
            | Happening::LaneLost { node, start, .. } => Some((*node, Some(*start))),
            Happening::Reply { .. }
            | Happening::GiveUp { .. }
            | Happening::Act { .. }
            | Happening::Detect { .. }
            | Happening::Close
            | Happening::Move
            | Happening::Learn { .. }
            | Happening::Fault
            | Happening::Resume { .. }
            | Happening::Recover { .. }
            | Happening::Flap { .. }
            | Happening::Room { .. } => None,
        }
    }
}

#[derive(Debug)]
struct Planned {
    at: Duration,
    order: u64,
    happening: Happening,
}

impl PartialEq for Planned {
    fn eq(&self, other: &Self) -> bool {
        self.order == other.order
    }
}

impl Eq for Planned {}

impl PartialOrd for Planned {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Planned {
    /// The heap gives the greatest first: the earliest here.
    fn cmp(&self, other: &Self) -> Ordering {
        (other.at, other.order).cmp(&(self.at, self.order))
    }
}

/// The plan of future events.
#[derive(Debug, Default)]
pub(crate) struct Agenda {
    heap: BinaryHeap<Planned>,
    planned: u64,
    /// Planned events that may change a node's data.
    pub(crate) writes_under_way: u64,
}

impl Agenda {
    /// Plans something.
    pub(crate) fn plan(&mut self, at: Duration, happening: Happening) {
        self.planned += 1;
        self.writes_under_way += u64::from(happening.may_write());
        self.heap.push(Planned { at, order: self.planned, happening });
    }

    /// When the next thing happens.
    pub(crate) fn next_at(&self) -> Option<Duration> {
        self.heap.peek().map(|planned| planned.at)
    }

    /// When the last of the frames and disk calls that are under way now is done.
    pub(crate) fn last_under_way(&self) -> Option<Duration> {
        let under_way = |planned: &&Planned| match &planned.happening {
            Happening::Tick { .. } | Happening::LaneLost { .. } | Happening::Retire { .. } => false,
            other => other.process().is_some(),
        };
        self.heap.iter().filter(under_way).map(|planned| planned.at).max()
    }

    /// The next thing, with its time.
    pub(crate) fn next(&mut self) -> Option<(Duration, Happening)> {
        let Planned { at, happening, .. } = self.heap.pop()?;
        self.writes_under_way -= u64::from(happening.may_write());
        Some((at, happening))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_orders_and_then_the_plan() {
        let mut agenda = Agenda::default();
        for (at, session) in [(5, 0), (3, 1), (5, 2), (3, 3)] {
            agenda.plan(Duration::from_secs(at), Happening::Act { session });
        }
        let mut order = Vec::new();
        while let Some((_, Happening::Act { session })) = agenda.next() {
            order.push(session);
        }
        assert_eq!(order, [1, 3, 0, 2]);
    }
}
