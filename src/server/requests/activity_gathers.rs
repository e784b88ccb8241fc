//! The questions about the clients of all nodes, for which a driver waits for other members.
//!
//! Not here: sending the questions, and this node's own part (`drivers/activity.rs`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use ringdove_core::shard::event::Origin;
use ringdove_protocol::ring::{MemberNumber, Slot};
use ringdove_protocol::wire::Activity;

/// The most queries that wait for a ring. Their senders give up after a second.
const EARLY_MAX: usize = 256;

/// The questions in flight. They expire in the order in which they came.
#[derive(Debug, Default)]
pub(in crate::server) struct ActivityGathers {
    last: u64,
    open: BTreeMap<u64, ActivityGather>,
    /// The queries of members that wait for this node to get a ring, the oldest first.
    early: VecDeque<EarlyQuery>,
}

/// The query of a member for a ring that this node does not have yet.
#[derive(Debug, Clone, Copy)]
pub(in crate::server) struct EarlyQuery {
    pub(in crate::server) epoch: u32,
    pub(in crate::server) from: MemberNumber,
    /// The slot and the request ID of its frame.
    pub(in crate::server) reply_to: (Slot, u64),
}

/// One question in flight.
#[derive(Debug)]
pub(in crate::server) struct ActivityGather {
    pub(in crate::server) reply_to: Origin,
    pub(in crate::server) deadline: Duration,
    /// The members that have not answered, including those that are down.
    pub(in crate::server) silent: BTreeSet<MemberNumber>,
    /// How many of them were asked.
    pub(in crate::server) pending: usize,
    pub(in crate::server) sum: Activity,
}

impl ActivityGathers {
    /// Adds a question, and returns its ID.
    pub(in crate::server) fn begin(&mut self, gather: ActivityGather) -> u64 {
        self.last += 1;
        self.open.insert(self.last, gather);
        self.last
    }

    /// Adds a member's part. Returns the question if that was the last.
    pub(in crate::server) fn add(
        &mut self,
        id: u64,
        from: MemberNumber,
        part: Activity,
    ) -> Option<ActivityGather> {
        let gather = self.open.get_mut(&id)?;
        if gather.silent.remove(&from) {
            gather.sum.add(part);
            gather.pending = gather.pending.saturating_sub(1);
        }
        if gather.pending == 0 { self.open.remove(&id) } else { None }
    }

    /// Keeps a query until [`ActivityGathers::take_due`] is called with its epoch.
    pub(in crate::server) fn defer(&mut self, query: EarlyQuery) {
        if self.early.len() == EARLY_MAX {
            self.early.pop_front();
        }
        self.early.push_back(query);
    }

    /// Removes the queries that a ring with this epoch answers.
    pub(in crate::server) fn take_due(&mut self, epoch: u32) -> VecDeque<EarlyQuery> {
        let (due, early) = self.early.drain(..).partition(|it| it.epoch <= epoch);
        self.early = early;
        due
    }

    pub(in crate::server) fn next_deadline(&self) -> Option<Duration> {
        self.open.first_key_value().map(|(_, gather)| gather.deadline)
    }

    /// Removes the oldest question, if its deadline has passed.
    pub(in crate::server) fn take_overdue(&mut self, now: Duration) -> Option<ActivityGather> {
        self.open.first_entry().filter(|it| it.get().deadline <= now).map(|it| it.remove())
    }
}
