//! The questions about the clients of all nodes, for which a driver waits for other members.
//!
//! Not here: sending the questions, and this node's own part (`drivers/activity.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::ring::MemberNumber;
use crate::shard::event::Origin;
use crate::wire::Activity;

/// The questions in flight. They expire in the order in which they came.
#[derive(Debug, Default)]
pub(in crate::server) struct ActivityGathers {
    last: u64,
    open: BTreeMap<u64, ActivityGather>,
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

    pub(in crate::server) fn next_deadline(&self) -> Option<Duration> {
        self.open.first_key_value().map(|(_, gather)| gather.deadline)
    }

    /// Removes the oldest question, if its deadline has passed.
    pub(in crate::server) fn take_overdue(&mut self, now: Duration) -> Option<ActivityGather> {
        self.open.first_entry().filter(|it| it.get().deadline <= now).map(|it| it.remove())
    }
}
