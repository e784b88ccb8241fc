//! Reads during which the replica set changes, or that reach a replica that does not count yet.
//!
//! Invariant: only replicas in the replica set that this node knows count, each by its answer to a request under this
//! very epoch of the set. A read waits for a replica in the `settle` step as long as it has time, because that step
//! takes a moment, unlike a repair. Not here: the step itself (`seats`).

use super::fan_out::{fetch_from_next, read_local};
use super::{GetRequest, Gets};
use crate::ring::{MemberNumber, View};
use crate::shard::core::Core;
use crate::shard::core::transitions::readers;
use crate::storage::Disk;

impl Gets {
    /// The replica set has changed during the read: the read starts again, under another ID. Answers from the old set
    /// do not count any more, and neither do those still to come: their sender may have left the replica set in between
    /// and joined it again.
    pub(in crate::shard) fn on_view<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        view: &View,
        id: u64,
        mut get: GetRequest,
    ) {
        let partition = view.ring.partition(get.token.slot());
        if get.replica_set_epoch == partition.since || get.reply_to.is_none() {
            return self.waiting.restore(id, get);
        }
        let id = self.waiting.change_id(id, core.ids.draw());
        get.forget_answers();
        get.expiry.forget_delete();
        (get.replica_set_epoch, get.replica_set) = (partition.since, readers(partition));
        get.needed = get.level.needed(partition.row.len());
        read_local(core, &mut get);
        let others = get.replica_set.iter().copied().filter(|replica| *replica != view.me);
        get.untried = others.filter(|replica| view.is_up(*replica)).collect();
        for _ in get.counted()..get.needed {
            fetch_from_next(core, id, &mut get);
        }
        let wake = core.now.elapsed + get.hedge_delay;
        self.waiting.rearm(id, wake.min(get.deadline));
        self.advance(core, id, get);
    }

    /// A replica knows another replica set than this node. It is asked again after a while, or when this node has a
    /// newer ring.
    pub(in crate::shard) fn on_epoch_mismatch<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        id: u64,
        mut get: GetRequest,
        from: MemberNumber,
    ) {
        if !get.pending.remove(&from) || get.reply_to.is_none() {
            return self.on_peer_lost(core, id, get, from);
        }
        self.schedule_retry(core, id, &mut get, from);
        fetch_from_next(core, id, &mut get);
        self.advance(core, id, get);
    }

    /// Asks the replica that is settling again after a while.
    pub(super) fn wait_to_settle<D: Disk>(&mut self, core: &Core<D>, id: u64, mut get: GetRequest) {
        let view = core.view.as_ref().expect("admitted only with a ring");
        let settling = view.ring.partition(get.slot()).settling();
        if let Some((member, _)) = settling {
            self.schedule_retry(core, id, &mut get, member);
        }
        self.waiting.restore(id, get);
    }

    pub(super) fn schedule_retry<D: Disk>(
        &mut self,
        core: &Core<D>,
        id: u64,
        get: &mut GetRequest,
        replica: MemberNumber,
    ) {
        get.to_retry.insert(replica);
        let soon = core.now.elapsed + core.config.replica_set_retry;
        self.waiting.rearm(id, soon.min(get.deadline));
    }
}

/// Whether the read has all it needs once a replica that has answered has settled.
pub(super) fn awaits_settling_replica<D: Disk>(core: &Core<D>, get: &GetRequest) -> bool {
    let Some(view) = core.view.as_ref().filter(|_| get.reply_to.is_some()) else { return false };
    let settling = view.ring.partition(get.slot()).settling();
    settling.is_some_and(|(member, _)| get.recovering.contains(&member))
        && get.counted() + 1 >= get.needed
        && core.now.elapsed < get.deadline
}

/// Asks those replicas again that knew another replica set, or did not count yet.
pub(super) fn retry_replicas<D: Disk>(core: &Core<D>, get: &mut GetRequest) {
    let elsewhere = std::mem::take(&mut get.to_retry);
    let (here, others): (Vec<_>, Vec<_>) =
        elsewhere.into_iter().partition(|replica| core.is_me(*replica));
    if !here.is_empty() && !get.loading {
        read_local(core, get);
    }
    get.untried.extend(others);
}
