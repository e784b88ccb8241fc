//! Checks that an index on the disk has exactly what a replay of its log gives.

use std::collections::BTreeSet;

use ringdove::storage::{MemoryDisk, Options, Store};

use crate::cluster::Cluster;

/// Whether a file belongs to the index.
pub(crate) fn is_index_file(name: &str) -> bool {
    name == "index.note" || name.ends_with(".run")
}

/// The first difference between two stores.
fn difference(own: &Store<MemoryDisk>, log: &Store<MemoryDisk>) -> Option<String> {
    let slots = BTreeSet::from_iter(own.slots().chain(log.slots()));
    let in_slot = slots.into_iter().find_map(|slot| {
        let [own, log] = [own, log].map(|store| {
            let entries = store.walk(slot, None).map(|((token, key), entry)| {
                let deadlines =
                    Vec::from_iter(entry.dots().map(|it| store.expires(token, &key, it)));
                (key, entry, deadlines)
            });
            let summaries = store.collections_from(slot, slot.first_token());
            let summaries =
                summaries.map(|(at, it)| (at, it.entries(), it.values(), it.expires_at()));
            let counts = (store.key_count_in(slot), store.bytes(slot));
            (Vec::from_iter(entries), Vec::from_iter(summaries), store.clock(slot).clone(), counts)
        });
        (own != log).then(|| format!("{slot:?} has {own:?}, and the log {log:?}"))
    });
    let [own, log] = [own, log].map(|store| Vec::from_iter(store.hints()));
    in_slot.or_else(|| (own != log).then(|| format!("the hints are {own:?}, not {log:?}")))
}

impl Cluster {
    /// Compares the index of each shard of a node with its log, if all of it has been appended.
    pub(crate) fn check_index(&mut self, node: usize) {
        let it = &self.nodes[node];
        let Some(process) = it.process.as_ref().filter(|_| self.counts.flips == 0) else { return };
        let options = Options::with_segments(self.mix.disks.segment_bytes);
        let found = process.shards.iter().zip(&it.disks).find_map(|(running, disk)| {
            let own = running.shard.store();
            if !own.has_index_on_disk() || own.unwritten() || own.poisoned().is_some() {
                return None;
            }
            match Store::open(disk.copy(0), options) {
                Ok((log, _)) => difference(own, &log),
                Err(why) => Some(format!("the log does not open without it: {why}")),
            }
        });
        if let Some(what) = found {
            self.violate("index", format!("n{}: {what}", node + 1));
        }
    }

    /// Adds what the index of a node's process has done to the counts.
    pub(crate) fn count_index(&mut self, node: usize) {
        for running in self.nodes[node].process.iter().flat_map(|process| &process.shards) {
            let stats = running.shard.store().index_stats();
            self.counts.index_cuts += stats.flushes;
            self.counts.index_merges += stats.merges;
            self.counts.cache_misses += stats.misses;
            self.counts.index_rebuilds += stats.rebuilds;
            if stats.rebuilds > 0 && self.mix.has_intact_index() {
                let what = format!("n{} has rebuilt an index that nothing had damaged", node + 1);
                return self.violate("index", what);
            }
        }
    }
}
