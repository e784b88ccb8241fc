//! What a shard contributes to the progress that `status` shows.
//!
//! A new replica does not know how much it has yet to get. So one source of each partition reports
//! what it has there, the new replica does the same, and the difference is left. Not here: adding the
//! parts up (`gather`), and the words (`control`).

use std::collections::{BTreeMap, BTreeSet};

use ringdove_protocol::ring::{MemberNumber, View};
use ringdove_protocol::wire::{CopyProgress, Count, StuckCause};

use super::AntiEntropy;
use crate::shard::core::Core;

impl AntiEntropy {
    /// What this shard's meter shows.
    pub(in crate::shard) fn own_progress(&self, core: &Core) -> CopyProgress {
        let mut own = core.copying.meter.progress(core.now.elapsed, core.load_shedder.worked);
        own.has_step = core.has_incoming();
        own.receives_hints = core.copying.receives_hints(core.now.elapsed);
        match &mut own.stuck {
            Some(stuck) if !core.can_accept_pages() => stuck.cause = StuckCause::NoRoom,
            Some(stuck) if core.copying.disk.is_full() => stuck.cause = StuckCause::Fsync,
            _ => {}
        }
        own
    }

    /// This shard's parts of the members' progress, in the class of slots that is counted.
    pub(in crate::shard) fn progress(
        &self,
        core: &Core,
        view: &View,
        count: &Count,
    ) -> Vec<(MemberNumber, CopyProgress)> {
        if count.limit > 0 {
            return Vec::new();
        }
        // A new replica may count a slot while it still collects the writes of the former ones.
        let mut settling = view.ring.partitions.iter().filter_map(|at| at.settling());
        let may_be_behind =
            self.may_have_missed_writes(core) || settling.any(|(member, _)| member == view.me);
        let mut parts = BTreeMap::<MemberNumber, CopyProgress>::new();
        let own = parts.entry(view.me).or_default();
        // A shard may be asked about several classes, and its meter counts once.
        if count.class == core.config.shard {
            *own = self.own_progress(core);
            own.lacks_sources = view.ring.partitions.iter().any(|at| {
                at.incoming() == Some(view.me)
                    && !view.ring.blockers(at, |it| view.is_up(it)).is_empty()
            });
        }
        own.may_be_behind = may_be_behind;
        own.held = self.downloads.received(count.class, count.classes);
        for (index, partition) in view.ring.partitions.iter().enumerate() {
            let settling = partition.settling().map(|(member, _)| member);
            let planned =
                partition.goal.iter().flatten().copied().filter(|it| !partition.row.contains(it));
            let source = partition
                .row
                .iter()
                .chain(&partition.former)
                .find(|it| Some(**it) != settling && view.is_up(**it));
            let slots = || {
                view.ring.slots_of(index).filter(|slot| slot.shard(count.classes) == count.class)
            };
            let bytes = || slots().map(|slot| core.store.bytes_with_versions(slot)).sum::<u64>();
            for newcomer in BTreeSet::from_iter(planned.chain(partition.incoming()).chain(settling))
            {
                if newcomer == view.me {
                    parts.entry(newcomer).or_default().held += bytes();
                } else if source == Some(&view.me) {
                    parts.entry(newcomer).or_default().owed += bytes();
                }
            }
        }
        parts.into_iter().filter(|(_, part)| *part != CopyProgress::default()).collect()
    }
}
