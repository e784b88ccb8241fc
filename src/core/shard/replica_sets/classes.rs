//! Classes of slots: each shard of a node holds one, and two nodes with different shard counts tell apart as many as the
//! larger of the two.

use crate::ring::{MemberNumber, Slot, View};
use crate::shard::core::Core;
use crate::storage::Disk;

/// The classes of slots that two nodes tell apart: the larger of their shard counts.
#[inline]
pub(in crate::shard) fn classes(own_shards: u16, view: &View, peer: MemberNumber) -> u16 {
    own_shards.max(view.peers.get(&peer).map_or(1, |peer| peer.shards)).max(1)
}

/// A slot whose frames lead to the shard of this class, at either side.
pub(in crate::shard) fn leading_slot(class: u16) -> Slot {
    Slot::new(class).expect("there are fewer shards than slots")
}

impl<D: Disk> Core<D> {
    /// How many classes of slots this node and a peer tell apart.
    pub(in crate::shard) fn classes_with(&self, peer: MemberNumber) -> u16 {
        self.view.as_ref().map_or(1, |view| classes(self.config.shards, view, peer))
    }

    /// The classes that this shard answers for towards a peer.
    pub(in crate::shard) fn own_classes(&self, classes: u16) -> impl Iterator<Item = u16> + use<D> {
        let (shard, shards) = (self.config.shard, self.config.shards);
        (0..classes).filter(move |class| class % shards == shard)
    }

    /// The index of the partition that begins at `first`, if `from` and this node both have a copy of it.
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

    /// Whether a class of slots lies in this shard wholly.
    pub(in crate::shard) fn holds_class(&self, class: u16, classes: u16) -> bool {
        classes.is_power_of_two()
            && classes >= self.config.shards
            && class < classes
            && class % self.config.shards == self.config.shard
    }
}
