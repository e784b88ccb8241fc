//! Checks that a write which was acknowledged below its level is on at least one synced disk.
//!
//! The checker `lost` would notice only if the power failed within the next few milliseconds.

use ringdove_core::storage::{HintHead, Options, Store};
use ringdove_protocol::causality::Dot;
use ringdove_protocol::ring::Slot;

use crate::cluster::Cluster;
use crate::history::OpId;
use crate::node::Node;

impl Cluster {
    /// Looks for a short write on the disks, as of their last fsync. A write that replaced it there
    /// will do as well.
    pub(crate) fn check_short_write(&mut self, id: OpId, slot: Slot, dot: Dot) {
        if self.nodes.iter().any(|node| node.ever_restored) {
            return;
        }
        let key = &self.history.keys[self.history.op(id).key].key;
        let options = Options::with_segments(self.mix.disks.segment_bytes);
        let keeps = |hint: &HintHead| {
            let names = hint.delta.dots().any(|other| other == dot);
            hint.key == *key && (names || hint.delta.context.contains(dot))
        };
        let has = |node: &Node| {
            let disk = &node.disks[usize::from(slot.shard(node.disks.len() as u16))];
            Store::open(disk.durable_copy(0), options).is_ok_and(|(store, _)| {
                store.clock(slot).contains(dot)
                    || store.entry(slot, key).is_some_and(|entry| entry.residual().contains(dot))
                    || store.hints().any(|(_, hint)| keeps(&hint))
            })
        };
        if !self.nodes.iter().any(has) {
            let what = format!("{} is on no synced disk", self.history.describe(id));
            self.violate("short write", what);
        }
    }
}
