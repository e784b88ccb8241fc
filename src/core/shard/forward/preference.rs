//! Which replica coordinates a routed request, and which ones follow if that cannot.
//!
//! All nodes begin with the ring's order, in which a replica that has yielded its keys comes after the
//! others. A node skips a replica that is down or silent. A replica that is catching up, read-only, full,
//! stalled or just restarted declines, so that all nodes go on to the same next one. So does one that has
//! yielded, unless no other replica comes before it.
//!
//! Invariant: load changes no order. A busy replica still sends messages, and is never silent.

use std::time::Duration;

use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{MemberNumber, Partition, Scope, Slot, Token, View};
use ringdove_protocol::wire::{Fetch, Options, PeerMessage};

use crate::shard::core::Core;
use crate::shard::replies::Head;

/// A replica is silent if it has sent nothing for this long after a probe. That outlasts a pause of 400 ms
/// and the backlog that follows it. Gossip needs more than a second to declare a member down.
const SILENT_AFTER: Duration = Duration::from_millis(700);
/// The same for a slow member, which is about to hand its keys over in order.
const SLOW_SILENT_AFTER: Duration = Duration::from_millis(1_400);

/// What decides the order of the replicas for a request.
#[derive(Debug, Clone, Copy)]
pub(in crate::shard) struct Preference {
    pub(in crate::shard) slot: Slot,
    /// Whether the replicas of this node's zone come first. A serial operation in a local bucket
    /// has this scope too, although its quorum has not.
    pub(in crate::shard) scope: Scope,
    pub(in crate::shard) options: Options,
}

/// The place of a replica in the order of coordinators. The fields count in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    is_far: bool,
    is_skipped: bool,
    /// It has just joined the replica set, and is catching up.
    is_settling: bool,
    has_yielded: bool,
    rank: u64,
}

impl Preference {
    /// The place of a replica that is not skipped.
    #[inline]
    fn place(
        self,
        core: &Core,
        view: &View,
        partition: &Partition,
        replica: MemberNumber,
    ) -> Place {
        let rank = partition.coordinator_rank(self.slot, replica);
        Place {
            is_far: self.scope == Scope::Zone && !view.is_near(replica),
            is_skipped: false,
            is_settling: rank == u64::MAX,
            has_yielded: core.handover_marks.has_yielded(replica, self.slot),
            rank,
        }
    }

    /// The replica that coordinates while nothing fails.
    #[inline]
    pub(in crate::shard) fn preferred(self, core: &Core) -> Option<MemberNumber> {
        let view = core.view.as_ref()?;
        let partition = view.ring.partition(self.slot);
        let replicas = partition.row.iter().copied();
        // Nearly every routed write comes this way, and needs nothing but the ranks.
        if self.scope != Scope::Zone && core.handover_marks.is_empty() {
            return replicas.min_by_key(|it| partition.coordinator_rank(self.slot, *it));
        }
        replicas.min_by_key(|it| self.place(core, view, partition, *it))
    }

    /// The preferred replica, unless it is down, may be silent, or is handing its keys over.
    #[inline]
    pub(in crate::shard) fn ready_replica(self, core: &Core) -> Option<MemberNumber> {
        self.preferred(core).filter(|it| {
            core.is_up(*it)
                && core.peers.probed_at(*it).is_none()
                && !core.handover_marks.is_held(*it)
        })
    }

    /// The replica that would be asked first to coordinate a client's request.
    pub(in crate::shard) fn likely_coordinator(self, core: &Core) -> Option<MemberNumber> {
        let view = core.view.as_ref()?;
        let partition = view.ring.partition(self.slot);
        let up = partition.row.iter().copied().filter(|it| view.is_up(*it));
        if self.options.routed {
            let place = |it| self.place(core, view, partition, it);
            up.min_by_key(|it| Place { is_skipped: is_silent(core, *it), ..place(*it) })
        } else {
            up.min_by_key(|it| (*it != view.me, core.peers.rank(*it, core.now.elapsed)))
        }
    }

    /// Whether the replica that coordinates in this node's absence is up.
    pub(super) fn is_substitute_up(self, core: &Core) -> bool {
        let view = core.view.as_ref().expect("admitted only with a ring");
        let partition = view.ring.partition(self.slot);
        let others = partition.row.iter().copied().filter(|it| *it != view.me);
        others
            .min_by_key(|it| self.place(core, view, partition, *it))
            .is_none_or(|it| view.is_up(it))
    }

    /// Whether another replica that is up comes before this node, which has yielded its keys.
    #[cold]
    fn has_replica_to_yield_to(self, core: &Core) -> bool {
        let view = core.view.as_ref().expect("keys are yielded only with a ring");
        let partition = view.ring.partition(self.slot);
        let place = |it| self.place(core, view, partition, it);
        let own = Place { has_yielded: true, ..place(view.me) };
        partition.row.iter().any(|it| *it != view.me && view.is_up(*it) && place(*it) < own)
    }

    /// Fills `replicas` with those that are up, in the order in which they are asked.
    pub(super) fn order(
        self,
        core: &Core,
        is_skipped: impl Fn(MemberNumber) -> bool,
        replicas: &mut Vec<MemberNumber>,
    ) {
        let view = core.view.as_ref().expect("admitted only with a ring");
        let partition = view.ring.partition(self.slot);
        let may_ask = |it: MemberNumber| {
            view.is_up(it) && (!self.options.local || self.options.available || view.is_near(it))
        };
        replicas.extend(partition.row.iter().copied().filter(|it| may_ask(*it)));
        replicas.sort_unstable_by_key(|it| Place {
            is_skipped: is_skipped(*it),
            ..self.place(core, view, partition, *it)
        });
    }
}

/// Whether this replica takes routed requests for a slot, or leaves them to the next one.
#[inline]
pub(in crate::shard) fn can_coordinate(core: &Core, slot: Slot, scope: Scope) -> bool {
    let preference = Preference { slot, scope, options: Options::NONE };
    let has_yielded = core.handover_marks.is_yielding && preference.has_replica_to_yield_to(core);
    // A replica that cannot take pages misses writes, and could not catch up for a command.
    core.can_accept_pages()
        && !core.is_catching_up(slot, scope)
        && !core.is_returning
        && !core.view.as_ref().is_some_and(|view| view.is_avoided)
        && !has_yielded
}

/// Whether a replica has left a probe unanswered for too long.
pub(super) fn is_silent(core: &Core, replica: MemberNumber) -> bool {
    core.peers.probed_at(replica).is_some_and(|at| {
        let is_slow = core.view.as_ref().is_some_and(|view| view.slow.contains(&replica));
        let patience = if is_slow { SLOW_SILENT_AFTER } else { SILENT_AFTER };
        at + patience * core.config.timeout_factor <= core.now.elapsed
    })
}

/// Asks a replica for something that needs no fsync, unless that was done just now. Nothing waits
/// for the answer: any message shows that the replica runs.
pub(super) fn probe(core: &mut Core, replica: MemberNumber, key: &Key) {
    if core.peers.begin_probe(replica, core.now.elapsed) {
        let fetch = Fetch {
            key: key.clone(),
            have: Vec::new(),
            synced: false,
            local: false,
            digest: true,
            operation: None,
        };
        let head = Head::key(Token::of(key), core.ids.draw());
        core.send(replica, head, PeerMessage::Fetch(fetch));
    }
}
