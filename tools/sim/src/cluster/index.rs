//! Checks that an index on the disk has exactly what a replay of its log gives.

use std::collections::BTreeSet;

use ringdove_core::storage::{Options, Store};

use crate::cluster::Cluster;

/// Whether a file belongs to the index.
pub(crate) fn is_index_file(name: &str) -> bool {
    name == "index.note" || name.ends_with(".run")
}

/// The first difference between two stores.
fn difference(own: &Store, log: &Store) -> Option<String> {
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

/// Compares the names in an index with the keys that have entries in the log.
fn difference_of_names(own: &Store, log: &Store) -> Option<String> {
    let names = own.names_from(&[]).filter_map(|(name, exists)| exists.then_some(name));
    let mut names = Vec::from_iter(names);
    let keys = log.occupied().flat_map(|slot| log.walk(slot, None));
    let keys = keys.map(|((_, key), _)| [key.bucket().as_bytes(), &[0], key.key()].concat());
    let keys = Vec::from_iter(BTreeSet::from_iter(keys));
    // The names of a slot that is being dropped go in steps. A listing looks their entries up.
    if own.dropping_entries() > 0 {
        names.retain(|name| keys.contains(name));
    }
    let text = |names: &[Vec<u8>]| names.join(&b' ').escape_ascii().to_string();
    (names != keys).then(|| format!("the names are [{}], not [{}]", text(&names), text(&keys)))
}

impl Cluster {
    /// Compares the index of each shard of a node with its log, if all of it has been appended.
    pub(crate) fn check_index(&mut self, node: usize) {
        let it = &mut self.nodes[node];
        let Some(process) = it.process.as_mut().filter(|_| self.counts.flips == 0) else { return };
        let options = Options::with_segments(self.mix.disks.segment_bytes);
        let found = process.shards.iter_mut().zip(&it.disks).find_map(|(running, disk)| {
            let has_names = running.shard.store_mut().sort_names();
            let own = running.shard.store();
            if !own.has_index_on_disk() || own.unwritten() || own.poisoned().is_some() {
                return None;
            }
            match Store::open(disk.copy(0), options) {
                Ok((log, _)) => difference(own, &log)
                    .or_else(|| has_names.then(|| difference_of_names(own, &log))?),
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
