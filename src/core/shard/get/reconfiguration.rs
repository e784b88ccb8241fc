//! Reads during a replica set change: the set changes while the read is in flight, or the read
//! reaches a new replica that does not count yet.
//!
//! A read waits until its deadline for a replica that is settling, because that step is short. It
//! does not wait for a replica that is recovering from data loss, which may take long.
//!
//! Invariant: only members of the replica set that this node knows count, and only by answers to
//! requests under the current epoch of that set. Not here: how a replica settles
//! (`replica_sets::transitions`).

use ringdove_protocol::ring::{MemberNumber, View};

use super::fan_out::{fetch_from_next, read_local, readers_in_scope, settling_replica};
use super::short::Patience;
use super::{GetRequest, Gets};
use crate::shard::core::Core;
use crate::shard::quorum::zones;

impl Gets {
    /// Adapts a read to a new view. If its replica set has changed, the read starts again.
    pub(in crate::shard) fn on_view(
        &mut self,
        core: &mut Core,
        view: &View,
        id: u64,
        mut get: GetRequest,
    ) {
        let partition = view.ring.partition(get.token.slot());
        // A read that has been answered only collects answers for read repair.
        if get.replica_set_epoch == partition.since || get.reply_to.is_none() {
            return self.waiting.restore(id, get);
        }
        // Answers under the old epoch must not count, because their sender may have left the set
        // and joined it again. Under a new request ID, those still in flight match nothing.
        let id = self.waiting.change_id(id, core.ids.draw());
        get.forget_answers();
        get.expiry.forget_delete();
        let (slot, options) = (get.slot(), get.options);
        (get.replica_set_epoch, get.replica_set) =
            (partition.since, readers_in_scope(view, slot, options));
        // The set may have another size now, and with it another majority.
        get.needed = zones::needed(view, slot, get.level, options);
        // The replicas are asked anew, so they get time to answer.
        get.patience =
            Patience::of(view, slot, options, core.now.elapsed, get.remaining_patience(core));
        read_local(core, &mut get);
        let others = get.replica_set.iter().copied().filter(|replica| *replica != view.me);
        get.untried = others.filter(|replica| view.is_up(*replica)).collect();
        core.peers.sort_for_read(get.untried.make_contiguous(), core.now.elapsed);
        for _ in get.counted()..get.needed {
            fetch_from_next(core, id, &mut get);
        }
        let wake = core.now.elapsed + get.hedge_delay;
        self.waiting.rearm(id, get.wake_by(core, wake));
        self.advance(core, id, get);
    }

    /// Handles a replica that declined the read because its ring differs from this node's. The
    /// replica is asked again after a short delay, or when this node gets a newer ring.
    pub(in crate::shard) fn on_epoch_mismatch(
        &mut self,
        core: &mut Core,
        id: u64,
        mut get: GetRequest,
        from: MemberNumber,
    ) {
        if !get.pending.remove(&from) || get.reply_to.is_none() {
            return self.on_peer_lost(core, id, get, from);
        }
        self.schedule_retry(core, id, &mut get, from);
        // Another replica may share this node's epoch, and answer sooner than the retry.
        fetch_from_next(core, id, &mut get);
        self.advance(core, id, get);
    }

    /// Lets a read wait, and schedules another request to the replica that is settling.
    pub(super) fn wait_to_settle(&mut self, core: &Core, id: u64, mut get: GetRequest) {
        if let Some(member) = settling_replica(core, &get) {
            self.schedule_retry(core, id, &mut get, member);
        }
        self.waiting.restore(id, get);
    }

    /// Arranges for a replica to be asked again after `replica_set_retry`.
    pub(super) fn schedule_retry(
        &mut self,
        core: &Core,
        id: u64,
        get: &mut GetRequest,
        replica: MemberNumber,
    ) {
        get.to_retry.insert(replica);
        let soon = core.now.elapsed + core.config.replica_set_retry;
        self.waiting.rearm(id, get.wake_by(core, soon));
    }
}

/// Prepares to ask the replicas again that had another epoch or did not count yet. The local
/// replica is read again at once.
pub(super) fn retry_replicas(core: &Core, get: &mut GetRequest) {
    let to_retry = std::mem::take(&mut get.to_retry);
    let (here, others): (Vec<_>, Vec<_>) =
        to_retry.into_iter().partition(|replica| core.is_me(*replica));
    // The local entry must not be replaced while its values are being loaded.
    if !here.is_empty() && !get.loading {
        read_local(core, get);
    }
    get.untried.extend(others);
}
