//! The queue of future events, ordered by virtual time.
//!
//! Invariant: simultaneous events occur in the order in which they were scheduled, so a run is
//! deterministic.

use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::time::Duration;

use ringdove::causality::Actor;
use ringdove::ring::MemberNumber;
use ringdove::shard::Origin;
use ringdove::storage::{MemoryMake, MemorySync, ReadTicket, SegmentJob, SyncJob};
use ringdove::wire::{ExchangeRole, Frame, Payload, Request, Response, SideEffect};

use crate::history::OpId;

/// A future event. `start` identifies the process of the node that the event is meant for.
#[derive(Debug)]
pub(crate) enum Happening {
    /// A peer's frame reaches a node, if that node is still the member that the frame is for.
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
    /// A client's request times out.
    GiveUp { op: OpId, request: u64 },
    /// A client may issue its next operation.
    Act { session: usize },
    /// A shard's deadline has come.
    Tick { node: usize, start: u64, shard: usize },
    /// A driver ends its round and appends what its shard has staged.
    Flush { node: usize, start: u64, shard: usize },
    /// An fsync completes, or fails.
    Synced { node: usize, start: u64, shard: usize, job: SyncJob<MemorySync> },
    /// A deferred disk read completes.
    Read {
        node: usize,
        start: u64,
        shard: usize,
        ticket: ReadTicket,
        result: Result<Vec<u8>, String>,
    },
    /// A node's failure detector checks which members are up.
    Detect { node: usize },
    /// A segment job of a shard's log completes, or fails.
    Segment { node: usize, start: u64, shard: usize, job: SegmentJob<MemoryMake> },
    /// A node notices that its lane to a member broke.
    LaneLost { node: usize, start: u64, member: MemberNumber },
    /// A shard learns that another shard of its node has stopped using their actor ID.
    Retire { node: usize, start: u64, shard: usize, old: Actor, new: Actor },
    /// A round of the retirement of actor IDs.
    Close,
    /// Some partitions of the ring take a step.
    Move,
    /// A node learns of the newest ring.
    Learn { node: usize },
    /// A fault happens, or is repaired.
    Fault,
    /// A paused node resumes.
    Resume { node: usize, start: u64 },
    /// A slow node returns to normal speed.
    Recover { node: usize },
    /// A flapping link fails or works again.
    Flap { a: usize, b: usize, left: u32 },
    /// A full disk has free space again.
    Room { node: usize },
}

impl Happening {
    /// Whether the event may change a node's data. The cluster is not quiet while one is queued.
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

    /// The node and process that the event is meant for, if any. A paused process gets it later.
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
    /// Reversed, because `BinaryHeap` is a max-heap and the earliest event must come first.
    fn cmp(&self, other: &Self) -> Ordering {
        (other.at, other.order).cmp(&(self.at, self.order))
    }
}

/// The future events of a run.
#[derive(Debug, Default)]
pub(crate) struct Agenda {
    heap: BinaryHeap<Planned>,
    planned: u64,
    /// The number of queued events that may change a node's data.
    pub(crate) writes_under_way: u64,
}

impl Agenda {
    /// Schedules an event.
    pub(crate) fn plan(&mut self, at: Duration, happening: Happening) {
        self.planned += 1;
        self.writes_under_way += u64::from(happening.may_write());
        self.heap.push(Planned { at, order: self.planned, happening });
    }

    /// The time of the next event.
    pub(crate) fn next_at(&self) -> Option<Duration> {
        self.heap.peek().map(|planned| planned.at)
    }

    /// When the last of the frames and disk calls that are now in flight completes.
    pub(crate) fn last_under_way(&self) -> Option<Duration> {
        let under_way = |planned: &&Planned| match &planned.happening {
            Happening::Tick { .. } | Happening::LaneLost { .. } | Happening::Retire { .. } => false,
            other => other.process().is_some(),
        };
        self.heap.iter().filter(under_way).map(|planned| planned.at).max()
    }

    /// Removes and returns the next event, with its time.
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
