//! Keeps background work out of the disk space that is left for clients, the *headroom*.
//!
//! Copies and hints are stored by the node that checks its own disk. The versions of a new history are
//! different: one replica writes them to all, and knows the others' disks only from heartbeats that
//! are a few seconds old. So it gets an allowance for each member, which is a small part of that
//! member's room, and is renewed with each measurement.
//!
//! Not here: the size of the headroom (`storage`), and of an allowance (`server`).

use std::collections::BTreeMap;

use ringdove_protocol::ring::{MemberNumber, Slot, View};

use crate::shard::Shard;
use crate::shard::core::Core;

/// About what a version takes on the disk besides its key and value.
const VERSION_BYTES: u64 = 256;

impl Core {
    /// Has the store check its headroom while a copy, hints or a new history may take it.
    pub(in crate::shard) fn watch_headroom(&mut self, view: &View) {
        let is_copying = view.ring.partitions.iter().any(|at| at.incoming() == Some(view.me));
        // The room must be known before the first hint arrives.
        let expects_hints = view.peers.keys().any(|member| !view.is_up(*member));
        let has_hints = !self.store.packed_hints().is_empty();
        let prepares_history = view.ring.policies.preparation().is_some();
        self.store.watch_headroom(is_copying || expects_hints || has_hints || prepares_history);
    }

    /// Whether all replicas of a slot have room for a version that a value lacks.
    pub(in crate::shard) fn may_backfill(&self, slot: Slot) -> bool {
        let allows = |(left, view): (&BTreeMap<_, i64>, &View)| {
            view.ring.replica_set(slot).iter().all(|it| left.get(it).is_some_and(|left| *left > 0))
        };
        !self.store.lacks_headroom()
            && self.backfill.as_ref().zip(self.view.as_ref()).is_none_or(allows)
    }

    /// Takes a version with this many bytes of key and value off the allowances of a slot's replicas.
    pub(in crate::shard) fn charge_backfill(&mut self, slot: Slot, bytes: u64) {
        let (Some(left), Some(view)) = (&mut self.backfill, &self.view) else { return };
        for member in view.ring.replica_set(slot) {
            left.entry(*member).and_modify(|left| *left -= (VERSION_BYTES + bytes) as i64);
        }
    }
}

impl Shard {
    /// Sets how many bytes of missing versions this shard may write to each member until the next
    /// call. A member that is not listed has no room.
    pub fn allow_backfill(&mut self, allowances: &BTreeMap<MemberNumber, u64>) {
        let before = self.core.backfill.take().unwrap_or_default();
        let renewed = allowances.iter().map(|(member, bytes)| {
            let debt = before.get(member).map_or(0, |left| (*left).min(0));
            (*member, debt + i64::try_from(*bytes).unwrap_or(i64::MAX))
        });
        self.core.backfill = Some(renewed.collect());
    }
}
