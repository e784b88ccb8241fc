//! The queue of future events, ordered by virtual time.
//!
//! Invariant: simultaneous events occur in the order in which they were scheduled, so a run is
//! deterministic.

use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::time::Duration;

use ringdove_core::shard::Origin;
use ringdove_core::storage::{IndexJob, ReadTicket, SegmentJob, SyncJob};
use ringdove_protocol::causality::Actor;
use ringdove_protocol::ring::MemberNumber;
use ringdove_protocol::ring::steps::Report;
use ringdove_protocol::wire::{ExchangeRole, Frame, Payload, Request, Response, SideEffect};

use crate::calls::CallId;
use crate::history::OpId;

/// A shard of one process of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Destination {
    pub(crate) node: usize,
    pub(crate) start: u64,
    pub(crate) shard: usize,
}

/// A future event. `start` identifies the process of the node that the event is meant for.
#[derive(Debug)]
pub(crate) enum SimEvent {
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
    /// A client of counters and collections may make its next call.
    Call { session: usize },
    /// Such a client stops waiting for an answer.
    Abandon { call: CallId },
    /// A watcher or a consumer of the feed sends its next request, if this is still its turn.
    Follow { follower: usize, turn: u64 },
    /// The shards of a node learn that a request must wait no longer.
    EndWait { node: usize, start: u64, origin: Origin },
    /// A client of the lease may make its next request.
    Lease { holder: usize },
    /// The listing client asks for a page, if this is still its turn.
    List { turn: u64 },
    /// A client of the bank may make its next request.
    Teller { teller: usize },
    /// A batch takes no further commands, and goes to its shard.
    SendBatch(Destination),
    /// A batched command was declined, and its node sends it as a request.
    Declined { node: usize, start: u64, origin: Origin, frame: Box<Frame<Request>> },
    /// The answer to a step of a transaction reaches the shard that has taken it.
    StepAnswered { node: usize, start: u64, origin: Origin, response: Box<Response> },
    /// The client that reads the past begins a snapshot.
    Snapshot,
    /// A shard's deadline has come.
    Tick { node: usize, start: u64, shard: usize },
    /// A driver ends its round and appends what its shard has staged.
    Flush { node: usize, start: u64, shard: usize },
    /// An fsync completes, or fails.
    Synced { node: usize, start: u64, shard: usize, job: SyncJob },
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
    Segment { node: usize, start: u64, shard: usize, job: SegmentJob },
    /// A job of a shard's index completes, or fails.
    Index { node: usize, start: u64, shard: usize, job: Box<IndexJob> },
    /// Something happens to the index of some node.
    IndexFault,
    /// A node notices that its lane to a member broke.
    LaneLost { node: usize, start: u64, member: MemberNumber },
    /// A shard learns that another shard of its node has stopped using their actor ID.
    Retire { node: usize, start: u64, shard: usize, old: Actor, new: Actor },
    /// A round of the retirement of actor IDs.
    RetirementRound,
    /// Some partitions of the ring take a step.
    Move,
    /// The leader gives a new epoch to the partitions of a shard that has reported a restore.
    NewEpoch(Report),
    /// A node learns of the newest ring.
    Learn { node: usize },
    /// A fault happens, or is repaired.
    Fault,
    /// A node pauses for about a second.
    ShortPause { node: usize },
    /// A paused node resumes.
    Resume { node: usize, start: u64 },
    /// A slow node returns to normal speed.
    Recover { node: usize },
    /// A flapping link fails or works again.
    Flap { a: usize, b: usize, left: u32 },
    /// A full disk has free space again.
    FreeSpace { node: usize },
}

impl SimEvent {
    /// Whether the event may change a node's data. The cluster is not quiet while one is queued.
    fn may_write(&self) -> bool {
        let writes = |request: &Request| request.spec().effect != SideEffect::None;
        match self {
            SimEvent::Request { frame, .. } => writes(&frame.message),
            SimEvent::Arrive { frame, .. } => match &frame.message {
                Payload::Request(request) => writes(request),
                other => other.kind().part() == ExchangeRole::Brings,
            },
            _ => false,
        }
    }

    /// The node and process that the event is meant for, if any. A paused process gets it later.
    pub(crate) fn process(&self) -> Option<(usize, Option<u64>)> {
        match self {
            SimEvent::Arrive { to, .. } => Some((*to, None)),
            SimEvent::Request { node, start, .. }
            | SimEvent::SendBatch(Destination { node, start, .. })
            | SimEvent::Declined { node, start, .. }
            | SimEvent::StepAnswered { node, start, .. }
            | SimEvent::Tick { node, start, .. }
            | SimEvent::EndWait { node, start, .. }
            | SimEvent::Flush { node, start, .. }
            | SimEvent::Synced { node, start, .. }
            | SimEvent::Read { node, start, .. }
            | SimEvent::Segment { node, start, .. }
            | SimEvent::Index { node, start, .. }
            | SimEvent::Retire { node, start, .. }
            | SimEvent::LaneLost { node, start, .. } => Some((*node, Some(*start))),
            SimEvent::Reply { .. }
            | SimEvent::GiveUp { .. }
            | SimEvent::Act { .. }
            | SimEvent::Call { .. }
            | SimEvent::Abandon { .. }
            | SimEvent::Lease { .. }
            | SimEvent::Follow { .. }
            | SimEvent::List { .. }
            | SimEvent::Snapshot
            | SimEvent::Teller { .. }
            | SimEvent::ShortPause { .. }
            | SimEvent::Detect { .. }
            | SimEvent::RetirementRound
            | SimEvent::Move
            | SimEvent::NewEpoch(_)
            | SimEvent::Learn { .. }
            | SimEvent::Fault
            | SimEvent::IndexFault
            | SimEvent::Resume { .. }
            | SimEvent::Recover { .. }
            | SimEvent::Flap { .. }
            | SimEvent::FreeSpace { .. } => None,
        }
    }
}

#[derive(Debug)]
struct Scheduled {
    at: Duration,
    order: u64,
    event: SimEvent,
}

impl PartialEq for Scheduled {
    fn eq(&self, other: &Self) -> bool {
        self.order == other.order
    }
}

impl Eq for Scheduled {}

impl PartialOrd for Scheduled {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Scheduled {
    /// Reversed, because `BinaryHeap` is a max-heap and the earliest event must come first.
    fn cmp(&self, other: &Self) -> Ordering {
        (other.at, other.order).cmp(&(self.at, self.order))
    }
}

/// The future events of a run.
#[derive(Debug, Default)]
pub(crate) struct EventQueue {
    heap: BinaryHeap<Scheduled>,
    planned: u64,
    /// The number of queued events that may change a node's data.
    pub(crate) writes_in_flight: u64,
}

impl EventQueue {
    /// Schedules an event.
    pub(crate) fn schedule(&mut self, at: Duration, event: SimEvent) {
        self.planned += 1;
        self.writes_in_flight += u64::from(event.may_write());
        self.heap.push(Scheduled { at, order: self.planned, event });
    }

    /// The time of the next event.
    pub(crate) fn next_at(&self) -> Option<Duration> {
        self.heap.peek().map(|planned| planned.at)
    }

    /// When the last of the frames and disk calls that are now in flight completes.
    pub(crate) fn last_in_flight(&self) -> Option<Duration> {
        let in_flight = |planned: &&Scheduled| match &planned.event {
            SimEvent::Tick { .. } | SimEvent::LaneLost { .. } | SimEvent::Retire { .. } => false,
            other => other.process().is_some(),
        };
        self.heap.iter().filter(in_flight).map(|planned| planned.at).max()
    }

    /// Removes and returns the next event, with its time.
    pub(crate) fn next(&mut self) -> Option<(Duration, SimEvent)> {
        let Scheduled { at, event, .. } = self.heap.pop()?;
        self.writes_in_flight -= u64::from(event.may_write());
        Some((at, event))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_ordered_by_time_and_then_by_scheduling() {
        let mut queue = EventQueue::default();
        for (at, session) in [(5, 0), (3, 1), (5, 2), (3, 3)] {
            queue.schedule(Duration::from_secs(at), SimEvent::Act { session });
        }
        let mut order = Vec::new();
        while let Some((_, SimEvent::Act { session })) = queue.next() {
            order.push(session);
        }
        assert_eq!(order, [1, 3, 0, 2]);
    }
}
