//! The `Fetch`es that wait: for memory, for room in the lane of a large answer, or for the end of the
//! comparison after a reboot.
//!
//! Invariant: a `Fetch` that waits holds nothing of its key, and is handled from its beginning at
//! each attempt. Not here: the answer (`fetch`).

use std::time::Duration;

use ringdove_protocol::ring::MemberNumber;
use ringdove_protocol::wire::{Decline, Fetch, PeerMessage};

use super::fetch::answer_fetch;
use crate::shard::core::Core;
use crate::shard::flow_control::room::RETRY_INTERVAL;
use crate::shard::replies::Head;

#[derive(Debug)]
struct WaitingFetch {
    from: MemberNumber,
    head: Head,
    fetch: Fetch,
    /// When its coordinator has probably given up.
    decline_at: Duration,
}

/// The `Fetch`es that wait, oldest first.
#[derive(Debug, Default)]
pub(in crate::shard) struct FetchBacklog {
    waiting: Vec<WaitingFetch>,
    next_retry: Duration,
}

impl FetchBacklog {
    /// When [`FetchBacklog::retry`] has work.
    #[inline]
    pub(in crate::shard) fn next_deadline(&self) -> Option<Duration> {
        (!self.waiting.is_empty()).then_some(self.next_retry)
    }

    /// Handles a coordinator's request for this replica's entry of a key.
    pub(in crate::shard) fn on_fetch(
        &mut self,
        core: &mut Core,
        from: MemberNumber,
        head: Head,
        fetch: Fetch,
    ) {
        let Some(fetch) = answer_fetch(core, from, head, fetch) else { return };
        if self.waiting.len() >= core.config.loads_max {
            return core.send(from, head, PeerMessage::Declined(Decline::Overloaded));
        }
        if self.waiting.is_empty() {
            self.next_retry = core.now.elapsed + RETRY_INTERVAL;
        }
        let decline_at = core.now.elapsed + core.config.timeout_default;
        self.waiting.push(WaitingFetch { from, head, fetch, decline_at });
    }

    /// Answers the `Fetch`es for which there is room now, if that is due.
    pub(in crate::shard) fn retry(&mut self, core: &mut Core) {
        let now = core.now.elapsed;
        if self.next_deadline().is_none_or(|due| now < due) {
            return;
        }
        self.next_retry = now + RETRY_INTERVAL;
        let mut without_room = Vec::new();
        for waiting in std::mem::take(&mut self.waiting) {
            let WaitingFetch { from, head, decline_at, .. } = waiting;
            if now >= decline_at {
                core.send(from, head, PeerMessage::Declined(Decline::Overloaded));
            } else if core.replica_set_epoch(head.slot) != head.epoch {
                core.send(from, head, PeerMessage::Declined(Decline::OtherRing));
            } else if without_room.contains(&from) {
                self.waiting.push(waiting);
            } else if let Some(fetch) = answer_fetch(core, from, head, waiting.fetch) {
                without_room.extend((!core.is_comparing(head.slot)).then_some(from));
                self.waiting.push(WaitingFetch { fetch, ..waiting });
            }
        }
    }
}
