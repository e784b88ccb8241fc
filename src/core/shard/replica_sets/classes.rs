//! Classes of slots, by which the shards of two nodes find their common data.
//!
//! A shard holds the slots with one value of `slot mod shards`. Two nodes may have different shard
//! counts, so between them the slots are divided into as many classes as the larger count. Both
//! counts are powers of two, so each class lies in exactly one shard on either side.

use ringdove_protocol::ring::{MemberNumber, Slot, View};

use crate::shard::core::Core;

/// The number of classes between this node and a peer, which is the larger of their shard counts.
#[inline]
pub(in crate::shard) fn classes(own_shards: u16, view: &View, peer: MemberNumber) -> u16 {
    own_shards.max(view.peers.get(&peer).map_or(1, |peer| peer.shards)).max(1)
}

/// A slot that routes a frame to the shard of this class, on either node.
pub(in crate::shard) fn leading_slot(class: u16) -> Slot {
    Slot::new(class).expect("there are fewer shards than slots")
}

impl Core {
    /// The number of classes between this node and a peer.
    pub(in crate::shard) fn classes_with(&self, peer: MemberNumber) -> u16 {
        self.view.as_ref().map_or(1, |view| classes(self.config.shards, view, peer))
    }

    /// The classes, out of `classes`, that lie in this shard.
    pub(in crate::shard) fn own_classes(&self, classes: u16) -> impl Iterator<Item = u16> + use<> {
        let (shard, shards) = (self.config.shard, self.config.shards);
        (0..classes).filter(move |class| class % shards == shard)
    }

    /// The index of the partition that begins at `first`, if `from` and this node both have a copy
    /// of it.
    pub(in crate::shard) fn shared_partition(
        &self,
        from: MemberNumber,
        view: &View,
        first: Slot,
    ) -> Option<usize> {
        let index = view.ring.partition_index(first);
        let partition = &view.ring.partitions[index];
        (partition.first == first && view.share(first, from)).then_some(index)
    }

    /// Whether a class that a peer names is valid, and lies entirely in this shard.
    pub(in crate::shard) fn holds_class(&self, class: u16, classes: u16) -> bool {
        classes.is_power_of_two()
            && classes >= self.config.shards
            && class < classes
            && class % self.config.shards == self.config.shard
    }
}
