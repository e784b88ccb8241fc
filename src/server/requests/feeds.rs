//! The requests for changes whose parts one driver is gathering from the shards of its node.
//!
//! Not here: sending them (`drivers/waits.rs`), and merging the parts (`shard`).

use std::collections::HashMap;

use ringdove_core::shard::event::{FeedPart, Origin};
use ringdove_protocol::wire::{ChangeQuery, FailureReason};

/// The requests for changes in flight at one driver. Each shard limits their number.
#[derive(Debug, Default)]
pub(in crate::server) struct FeedGathers {
    last: u64,
    open: HashMap<u64, FeedGather>,
    ids: HashMap<Origin, u64>,
}

/// One request for changes.
#[derive(Debug)]
pub(in crate::server) struct FeedGather {
    pub(in crate::server) reply_to: Origin,
    pub(in crate::server) query: ChangeQuery,
    /// The parts that have arrived, or the first failure of a shard.
    pub(in crate::server) parts: Result<Vec<FeedPart>, FailureReason>,
    missing: u16,
    /// Whether the shards may still be waiting for a change.
    is_waiting: bool,
}

impl FeedGathers {
    /// Begins to gather the parts of this many shards. Returns the ID under which they are asked.
    pub(in crate::server) fn begin(
        &mut self,
        reply_to: Origin,
        query: ChangeQuery,
        shards: u16,
    ) -> u64 {
        self.last += 1;
        let (parts, is_waiting) = (Ok(Vec::new()), query.wait_ms > 0);
        self.open
            .insert(self.last, FeedGather { reply_to, query, parts, missing: shards, is_waiting });
        self.ids.insert(reply_to, self.last);
        self.last
    }

    /// The ID of a client's request.
    pub(in crate::server) fn id_of(&self, reply_to: Origin) -> Option<u64> {
        self.ids.get(&reply_to).copied()
    }

    /// Adds a shard's part, and returns the request if that was the last one.
    pub(in crate::server) fn add(
        &mut self,
        id: u64,
        part: Result<FeedPart, FailureReason>,
    ) -> Option<FeedGather> {
        let gather = self.open.get_mut(&id)?;
        match (&mut gather.parts, part) {
            (Ok(parts), Ok(part)) => parts.push(part),
            (Ok(_), Err(reason)) => gather.parts = Err(reason),
            (Err(_), _) => {}
        }
        gather.missing -= 1;
        if gather.missing > 0 {
            return None;
        }
        self.ids.remove(&gather.reply_to);
        self.open.remove(&id)
    }

    /// Notes that the wait of a request is over. Returns whether the shards must be told.
    pub(in crate::server) fn end_wait(&mut self, id: u64) -> bool {
        self.open.get_mut(&id).is_some_and(|gather| std::mem::take(&mut gather.is_waiting))
    }
}
