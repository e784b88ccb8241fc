//! The rules for waiting on a replica: how long it may take, when it is looked after, and what a
//! client is told if it never answers a write.
//!
//! Forwarded requests and forwarded batches (`shard::batched`) both follow them.

use std::time::Duration;

use ringdove_protocol::ring::Slot;
use ringdove_protocol::wire::{Level, Options};

use crate::shard::core::Core;
use crate::shard::event::ReservedConnection;
use crate::shard::flow_control::peers::PROBE_INTERVAL;
use crate::shard::quorum::zones;
use crate::shard::replies::ReplyTo;

/// The timeout in a forwarded request, in milliseconds. The replica must give up a little earlier
/// than this node, so that its own report of a timeout still arrives.
#[inline]
pub(in crate::shard) fn timeout_of_replica(left: Duration) -> u32 {
    u32::try_from((left * 9 / 10).as_millis()).unwrap_or(u32::MAX).max(1)
}

/// Whether the time for which a request waits for room does not count against its timeout. That holds
/// for Redis commands, which name none, and whose clients expect to wait. The HTTP front has a deadline
/// of its own.
pub(in crate::shard) fn waits_without_limit(reply_to: ReplyTo, timeout_ms: u32) -> bool {
    timeout_ms == 0
        && matches!(reply_to, ReplyTo::Client(it) if !ReservedConnection::includes(it.connection))
}

/// When a replica that has not answered by then is probed, or given up at the `deadline`.
#[inline]
pub(in crate::shard) fn next_probe(now: Duration, deadline: Duration) -> Duration {
    deadline.min(now + PROBE_INTERVAL)
}

/// The quorum that a forwarded request asks for.
#[derive(Debug, Clone, Copy)]
pub(in crate::shard) struct Quorum {
    pub(in crate::shard) slot: Slot,
    pub(in crate::shard) level: Level,
    pub(in crate::shard) options: Options,
}

impl Quorum {
    /// How many nodes it needs.
    pub(super) fn needed(self, core: &Core) -> u8 {
        let view = core.view.as_ref().expect("admitted only with a ring");
        u8::try_from(zones::needed(view, self.slot, self.level, self.options)).unwrap_or(u8::MAX)
    }

    /// Gives up writes that a replica may have applied. They are never sent again, and their
    /// outcome is unknown. Returns how many nodes they needed, of which none has confirmed them.
    pub(in crate::shard) fn give_up_writes(self, core: &mut Core, writes: usize) -> u8 {
        core.metrics.unknowns += writes as u64;
        self.needed(core)
    }
}
