//! Which replica coordinates a routed request, and which ones follow if that cannot.
//!
//! All nodes begin with the ring's order. A node skips a replica that is down or silent. A replica
//! that is catching up, read-only, full, stalled or just restarted declines, so that all nodes go on to the same
//! next one.
//!
//! Invariant: load changes no order. A busy replica still sends messages, and is never silent.

use std::time::Duration;

use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{MemberNumber, Scope, Slot, Token, View};
use ringdove_protocol::wire::{Fetch, Options, PeerMessage};

use crate::shard::core::Core;
use crate::shard::replies::Head;

/// A replica is silent if it has sent nothing for this long after a probe. Gossip needs more than a
/// second to declare it down.
const SILENT_AFTER: Duration = Duration::from_millis(400);
/// The same for a replica in another zone.
const FAR_SILENT_AFTER: Duration = Duration::from_millis(700);

/// What decides the order of the replicas for a request.
#[derive(Debug, Clone, Copy)]
pub(in crate::shard) struct Preference {
    pub(in crate::shard) slot: Slot,
    /// Whether the replicas of this node's zone come first. A serial operation in a local bucket
    /// has this scope too, although its quorum has not.
    pub(in crate::shard) scope: Scope,
    pub(in crate::shard) options: Options,
}

impl Preference {
    fn is_far(self, view: &View, replica: MemberNumber) -> bool {
        self.scope == Scope::Zone && !view.is_near(replica)
    }

    /// The replica that coordinates while nothing fails.
    #[inline]
    pub(in crate::shard) fn preferred(self, view: &View) -> Option<MemberNumber> {
        let partition = view.ring.partition(self.slot);
        let rank = |it: &_| (self.is_far(view, *it), partition.coordinator_rank(self.slot, *it));
        partition.row.iter().copied().min_by_key(rank)
    }

    /// The preferred replica, unless it is down, may be silent, or is handing its keys over.
    #[inline]
    pub(in crate::shard) fn ready_replica(self, core: &Core) -> Option<MemberNumber> {
        let view = core.view.as_ref()?;
        self.preferred(view).filter(|it| {
            view.is_up(*it)
                && core.slow_peers.probed_at(*it).is_none()
                && !core.slow_peers.is_in_handover(*it)
        })
    }

    /// The replica that would be asked first to coordinate a client's request.
    pub(in crate::shard) fn likely_coordinator(self, core: &Core) -> Option<MemberNumber> {
        let view = core.view.as_ref()?;
        let partition = view.ring.partition(self.slot);
        let up = partition.row.iter().copied().filter(|it| view.is_up(*it));
        if self.options.routed {
            let rank = |it| partition.coordinator_rank(self.slot, it);
            up.min_by_key(|it| (self.is_far(view, *it), is_silent(core, *it), rank(*it)))
        } else {
            let is_slow = |it| core.slow_peers.is_slow(it, core.now.elapsed);
            up.min_by_key(|it| (*it != view.me, !view.is_near(*it), is_slow(*it)))
        }
    }

    /// Whether the replica that coordinates in this node's absence is up.
    pub(super) fn is_substitute_up(self, view: &View) -> bool {
        let partition = view.ring.partition(self.slot);
        let rank = |it: &_| (self.is_far(view, *it), partition.coordinator_rank(self.slot, *it));
        let others = partition.row.iter().copied().filter(|it| *it != view.me);
        others.min_by_key(rank).is_none_or(|it| view.is_up(it))
    }

    /// Fills `replicas` with those that are up, in the order in which they are asked.
    pub(super) fn order(
        self,
        view: &View,
        is_silent: impl Fn(MemberNumber) -> bool,
        replicas: &mut Vec<MemberNumber>,
    ) {
        let partition = view.ring.partition(self.slot);
        let may_ask = |it: MemberNumber| {
            view.is_up(it) && (!self.options.local || self.options.available || view.is_near(it))
        };
        replicas.extend(partition.row.iter().copied().filter(|it| may_ask(*it)));
        replicas.sort_unstable_by_key(|it| {
            (self.is_far(view, *it), is_silent(*it), partition.coordinator_rank(self.slot, *it))
        });
    }
}

/// Whether this replica takes routed requests for a slot, or leaves them to the next one.
#[inline]
pub(in crate::shard) fn can_coordinate(core: &Core, slot: Slot, scope: Scope) -> bool {
    // A replica that cannot take pages misses writes, and could not catch up for a command.
    core.can_accept_pages()
        && !core.is_catching_up(slot, scope)
        && !core.is_returning
        && !core.view.as_ref().is_some_and(|view| view.is_avoided)
}

/// Whether a replica has left a probe unanswered for too long.
pub(super) fn is_silent(core: &Core, replica: MemberNumber) -> bool {
    core.slow_peers.probed_at(replica).is_some_and(|at| {
        let is_near = core.view.as_ref().is_some_and(|view| view.is_near(replica));
        let patience = if is_near { SILENT_AFTER } else { FAR_SILENT_AFTER };
        at + patience * core.config.timeout_factor <= core.now.elapsed
    })
}

/// Asks a replica for something that needs no fsync, unless that was done just now. Nothing waits
/// for the answer: any message shows that the replica runs.
pub(super) fn probe(core: &mut Core, replica: MemberNumber, key: &Key) {
    if core.slow_peers.begin_probe(replica, core.now.elapsed) {
        let fetch =
            Fetch { key: key.clone(), have: Vec::new(), synced: false, local: false, digest: true };
        let head = Head::key(Token::of(key), core.ids.draw());
        core.send(replica, head, PeerMessage::Fetch(fetch));
    }
}
