//! Disk rollbacks: how old copies are restored, and which lost writes that excuses.
//!
//! Invariant: a write is excused only when a restore destroyed its last durable copy, which means
//! that no disk, as of its last fsync, has the dot in a clock or a hint. A copy that the running
//! process has dropped since does not count. A write that is on any other disk must survive.
//!
//! Not here: when restores happen, and how a node handles such a disk (`world`).

use std::collections::BTreeSet;

use ringdove_core::storage::{Disk, MemoryDisk, Options, Store, StoreError, salvage};
use ringdove_protocol::causality::Dot;
use ringdove_protocol::ring::Slot;

use crate::checkers::SilentRestore;
use crate::cluster::Cluster;
use crate::cluster::index::is_index_file;

impl Cluster {
    /// Whether a log opens although the value of an entry or a hint is unreadable. That is possible
    /// because recovery does not read the segments that the index has.
    pub(crate) fn has_corrupt_value(&self, node: usize) -> bool {
        let options = self.mix.store_options();
        let disks = self.nodes[node].disks.iter().filter(|_| self.counts.flips > 0);
        disks.filter_map(|disk| Store::open(disk.copy(0), options).ok()).any(|(mut store, _)| {
            let entries = store.occupied().flat_map(|slot| store.walk(slot, None));
            let mut values = Vec::from_iter(entries.flat_map(|(_, entry)| entry.values().to_vec()));
            values.extend(store.hints().flat_map(|(_, hint)| hint.delta.values.clone()));
            values.into_iter().any(|(_, place)| store.read(place).is_err())
        })
    }

    /// Removes a stopped node's index, as an operator would, so that its next start finds the
    /// damage. Otherwise the repair could come at any time, or never if no other node has the
    /// value.
    pub(crate) fn expose_damage(&mut self, node: usize) {
        self.trace
            .line(self.now, || format!("n{} has a corrupt value; its index is removed", node + 1));
        for disk in &mut self.nodes[node].disks {
            let index = disk.contents().into_keys().filter(|name| is_index_file(name)).collect();
            disk.trim_handle(Vec::new(), index).make().expect("the disk has no faults any more");
        }
        self.nodes[node].corrupt = true;
    }

    /// Replaces each damaged log by its intact part. Returns whether that worked for all.
    pub(crate) fn salvage(&mut self, node: usize) -> bool {
        let options = Options::with_segments(self.mix.disks.segment_bytes);
        for disk in &self.nodes[node].disks {
            match Store::open(disk.copy(0), options) {
                Ok(_) => continue,
                Err(StoreError::Damaged { .. }) => {}
                // A segment's header is damaged, so the segment might belong to a later release.
                Err(_) => return false,
            }
            let spare = MemoryDisk::new(0);
            match salvage(&mut disk.copy(0), spare.clone(), options) {
                Ok(saved) => {
                    self.trace.line(self.now, || format!("n{} is salvaged: {saved}", node + 1));
                    disk.restore(&spare);
                }
                Err(_) => return false,
            }
        }
        true
    }

    /// Replaces a node's disks by the backup with index `chosen`, or by empty disks.
    pub(crate) fn restore_backup(&mut self, node: usize, chosen: Option<usize>) {
        let node_now = &mut self.nodes[node];
        let copy = chosen.map(|at| node_now.copies.remove(at));
        node_now.replace_disks(copy.as_ref());
        if let (Some(at), Some(copy)) = (chosen, copy) {
            node_now.copies.insert(at, copy);
        }
        let what =
            if chosen.is_none() { "comes back empty" } else { "comes back from an old copy" };
        self.trace.line(self.now, || format!("n{} {what}", node + 1));
        self.counts.restores += 1;
        self.counts.moving_restores += u64::from(self.mix.moves.is_some());
        self.replica_sets.forgot |= !self.mix.takes_new_id;
    }

    /// Records that a node's disks lost data and that nothing detected it.
    pub(crate) fn note_silent_restore(&mut self, node: usize) {
        self.counts.silent_restores += 1;
        self.replica_sets.forgot = true;
        let (it, at) = (&self.nodes[node], self.now);
        let fenced = self.mix.moves.is_none() || it.ring.epoch == it.knew;
        self.silent_restores.push(SilentRestore { node, at, until: fenced.then_some(at) });
    }

    /// Records that a node has the newest ring, and so knows all its fences again.
    pub(crate) fn note_newest_ring(&mut self, node: usize) {
        let open = |silent: &&mut SilentRestore| silent.node == node && silent.until.is_none();
        let now = self.now;
        self.silent_restores.iter_mut().filter(open).for_each(|silent| silent.until = Some(now));
    }

    /// Excuses the writes that no disk has any more.
    pub(crate) fn excuse(&mut self) {
        self.excuse_among(|_, _| true);
    }

    /// Excuses the writes with these dots, if no disk has them any more.
    pub(crate) fn excuse_among(&mut self, is_meant: impl Fn(Slot, Dot) -> bool) {
        let mut durable: BTreeSet<(Slot, Dot)> = BTreeSet::new();
        let mut minted: Vec<(Slot, Dot)> = self.observer.dots().collect();
        for call in &self.calls.all {
            minted.extend(call.dots.iter().map(|dot| (self.calls.keys[call.key].at.slot, *dot)));
        }
        for (node, shard) in
            self.nodes.iter().flat_map(|node| (0..node.disks.len()).map(move |shard| (node, shard)))
        {
            let segment_bytes = self.mix.disks.segment_bytes;
            let options = Options::with_segments(segment_bytes);
            let disk = node.disks[shard].durable_copy(0);
            let Ok((store, _)) = Store::open(disk, options) else { continue };
            // If the running process has dropped a dot, its disk is about to lose it too.
            let running = node.process.as_ref().map(|process| process.shards[shard].shard.store());
            let has = |(slot, dot): &(Slot, Dot)| {
                store.clock(*slot).contains(*dot)
                    && running.is_none_or(|running| running.clock(*slot).contains(*dot))
            };
            durable.extend(minted.iter().copied().filter(has));
            let kept = |id| running.is_none_or(|running| running.hint(id).is_some());
            for (_, hint) in store.hints().filter(|(id, _)| kept(*id)) {
                // A restored disk may have a hint of an actor that has been listed as retired
                // since, and no replica accepts that.
                let is_listed =
                    |dot: &Dot| self.nodes.iter().any(|it| it.ring.dead.contains(dot.actor));
                let deliverable = hint.delta.dots().filter(|dot| !is_listed(dot));
                durable.extend(deliverable.map(|dot| (hint.slot, dot)));
            }
        }
        for call in &mut self.calls.all {
            let slot = self.calls.keys[call.key].at.slot;
            let gone = |dot: &Dot| is_meant(slot, *dot) && !durable.contains(&(slot, *dot));
            call.is_excused |= call.dots.iter().any(gone);
        }
        for op in &mut self.history.ops {
            let slot = self.history.keys[op.key].slot;
            let gone = |dot: &Dot| is_meant(slot, *dot) && !durable.contains(&(slot, *dot));
            // The marker in a key's history may outlast its write, but has no value to bring back.
            let is_lost = |dot: &Dot| gone(dot) || self.observer.is_version(slot, *dot);
            if !op.excused && op.dots.iter().any(gone) && op.dots.iter().all(is_lost) {
                op.excused = true;
                self.counts.excused += 1;
            }
        }
    }
}
