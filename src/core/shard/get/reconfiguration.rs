//! Reads during which the replica set changes, or that reach a replica that does not count yet.
//!
//! Invariant: only replicas in the replica set that this node knows count, each by its answer to a request under this
//! very epoch of the set. A read waits for a replica in the `settle` step as long as it has time, because that step
//! takes a moment, unlike a repair. Not here: the step itself (`seats`).

use super::ask::{ask_another, look_here};
use super::{GetRequest, Gets};
use crate::ring::{MemberNumber, View};
use crate::shard::core::Core;
use crate::shard::core::transitions::readers;
use crate::storage::Disk;

impl Gets {
    /// The replica set has changed during the read: the read starts again, under another ID. Answers from the old set
    /// do not count any more, and neither do those still to come: their sender may have left the replica set in between
    /// and joined it again.
    pub(in crate::shard) fn reseat<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        view: &View,
        id: u64,
        mut get: GetRequest,
    ) {
        let partition = view.ring.partition(get.token.slot());
        if get.since == partition.since || get.reply_to.is_none() {
            return self.waiting.restore(id, get);
        }
        let id = self.waiting.renew(id, core.ids.draw());
        get.forget_answers();
        get.hiding.forget_delete();
        (get.since, get.replica_set) = (partition.since, readers(partition));
        get.needed = get.level.needed(partition.row.len());
        look_here(core, &mut get);
        let others = get.replica_set.iter().copied().filter(|replica| *replica != view.me);
        get.spare = others.filter(|replica| view.is_up(*replica)).collect();
        for _ in get.counted()..get.needed {
            ask_another(core, id, &mut get);
        }
        let wake = core.now.elapsed + get.late;
        self.waiting.rearm(id, wake.min(get.deadline));
        self.advance(core, id, get);
    }

    /// A replica knows another replica set than this node. It is asked again after a while, or when this node has a
    /// newer ring.
    pub(in crate::shard) fn other_row<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        id: u64,
        mut get: GetRequest,
        from: MemberNumber,
    ) {
        if !get.asked.remove(&from) || get.reply_to.is_none() {
            return self.lost(core, id, get, from);
        }
        self.ask_again_soon(core, id, &mut get, from);
        ask_another(core, id, &mut get);
        self.advance(core, id, get);
    }

    /// Asks the replica that is settling again after a while.
    pub(super) fn wait_to_settle<D: Disk>(&mut self, core: &Core<D>, id: u64, mut get: GetRequest) {
        let view = core.view.as_ref().expect("admitted only with a ring");
        let settling = view.ring.partition(get.slot()).settling();
        if let Some((member, _)) = settling {
            self.ask_again_soon(core, id, &mut get, member);
        }
        self.waiting.restore(id, get);
    }

    pub(super) fn ask_again_soon<D: Disk>(
        &mut self,
        core: &Core<D>,
        id: u64,
        get: &mut GetRequest,
        replica: MemberNumber,
    ) {
        get.elsewhere.insert(replica);
        let soon = core.now.elapsed + core.config.replica_set_retry;
        self.waiting.rearm(id, soon.min(get.deadline));
    }
}

/// Whether the read has all it needs once a replica that has answered has settled.
pub(super) fn may_settle<D: Disk>(core: &Core<D>, get: &GetRequest) -> bool {
    let Some(view) = core.view.as_ref().filter(|_| get.reply_to.is_some()) else { return false };
    let settling = view.ring.partition(get.slot()).settling();
    settling.is_some_and(|(member, _)| get.recovering.contains(&member))
        && get.counted() + 1 >= get.needed
        && core.now.elapsed < get.deadline
}

/// Asks those replicas again that knew another replica set, or did not count yet.
pub(super) fn ask_elsewhere<D: Disk>(core: &Core<D>, get: &mut GetRequest) {
    let elsewhere = std::mem::take(&mut get.elsewhere);
    let (here, others): (Vec<_>, Vec<_>) =
        elsewhere.into_iter().partition(|replica| core.is_me(*replica));
    if !here.is_empty() && !get.loading {
        look_here(core, get);
    }
    get.spare.extend(others);
}
