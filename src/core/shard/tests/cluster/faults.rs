//! Faults of a few nodes: links, processes, disks.
//!
//! Invariant: a fault happens at once, and only when it is called for.

use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{MemberNumber, Token};

use super::super::differential::Shutdown;
use super::{Cluster, SEGMENT_BYTES};
use crate::shard::Event;
use crate::storage::{Fault, MemoryDisk, Options, Store, salvage};

impl Cluster {
    /// Every node in `left` considers every node in `right` down, and the other way round.
    pub(in crate::shard) fn split(&mut self, left: &[u16], right: &[u16]) {
        for a in left {
            for b in right {
                for pair in [(*a, *b), (*b, *a)] {
                    self.cut.insert(pair);
                    self.down.insert(pair);
                }
            }
        }
        self.publish_views();
    }

    /// `node` considers `other` down, and no other node knows.
    pub(in crate::shard) fn suspect(&mut self, node: u16, other: u16) {
        self.down.insert((node, other));
        self.publish_views();
    }

    /// The node stops. All others notice.
    pub(in crate::shard) fn stop(&mut self, node: u16) {
        self.note_shutdown(node, Shutdown::Stopped);
        for ((at, _), host) in &mut self.hosts {
            if *at == node {
                host.shard = None;
                host.disk.kill();
            }
        }
        for other in self.nodes() {
            self.down.insert((other, node));
        }
        self.publish_views();
    }

    /// The power of a node fails, and everything that was not fsynced is lost. The node restarts at
    /// once, before any other node notices.
    pub(in crate::shard) fn crash(&mut self, node: u16) {
        self.note_shutdown(node, Shutdown::Crashed);
        for ((at, _), host) in &mut self.hosts {
            if *at == node {
                host.shard = None;
                host.disk.restore(&host.synced);
            }
        }
        self.start(node);
    }

    /// Makes a backup of a node's disks, as of the last fsync.
    pub(in crate::shard) fn save(&mut self, node: u16, name: &str) {
        for ((at, _), host) in &mut self.hosts {
            if *at == node {
                host.saved.insert(name.to_owned(), host.synced.copy(0));
            }
        }
        if let Some(watch) = &mut self.watch {
            watch.saved(node);
        }
    }

    /// Replaces a node's disks with a backup, and restarts it. If `noticed`, the store records that
    /// data is missing.
    pub(in crate::shard) fn restore(&mut self, node: u16, name: &str, noticed: bool) {
        self.note_shutdown(node, Shutdown::Restored);
        for ((at, _), host) in &mut self.hosts {
            if *at == node {
                host.shard = None;
                let saved = host.saved.get(name).expect("a copy was put aside");
                host.disk.restore(saved);
                if noticed {
                    let options = Options::with_segments(SEGMENT_BYTES);
                    let (mut store, _) = Store::open(host.disk.clone(), options).expect("sound");
                    store.begin_recovering().expect("room");
                }
                host.synced = host.disk.copy(0);
            }
        }
        self.start(node);
    }

    /// Replaces a node's disks with its backup, and lets it go on under the same actor ID.
    pub(in crate::shard) fn rewind(&mut self, node: u16) {
        self.restore(node, "", false);
        *self.start_counts.get_mut(&node).expect("it has started") -= 1;
        self.resume(node);
    }

    /// Tells a node that it has gone back with its memory.
    pub(in crate::shard) fn report_rollback(&mut self, node: u16) {
        *self.memory_rollbacks.entry(node).or_default() += 1;
        self.publish_views();
    }

    /// Tells a node that it has been paused for a minute.
    pub(in crate::shard) fn wake(&mut self, node: u16) {
        for index in 0..self.shards(node) {
            self.step(node, index, Event::Woken(std::time::Duration::from_secs(60)));
        }
    }

    /// A node's only disk.
    pub(in crate::shard) fn disk(&self, node: u16) -> &MemoryDisk {
        &self.hosts[&(node, 0)].disk
    }

    /// A node's process is killed, or its power fails; its disk works again, and it starts in a new
    /// process.
    pub(in crate::shard) fn kill_and_restart(&mut self, node: u16, power: bool) {
        for ((at, _), host) in &mut self.hosts {
            if *at == node {
                host.shard = None;
                host.disk.heal();
                if power {
                    host.disk.power_loss();
                } else {
                    host.disk.kill();
                }
            }
        }
        self.start(node);
    }

    /// A node's process is killed, and the n-th call of its disk fails as it starts again. It is
    /// started once more. Returns whether there was such a call.
    pub(in crate::shard) fn fail_during_restart(
        &mut self,
        node: u16,
        n: u64,
        fault: Fault,
        power: bool,
    ) -> bool {
        let host = self.hosts.get_mut(&(node, 0)).expect("a node");
        host.shard = None;
        host.disk.kill();
        host.disk.fail_call(n, fault);
        let options = Options::with_segments(SEGMENT_BYTES);
        drop(Store::open(host.disk.clone(), options));
        let reached = host.disk.fault_reached();
        self.kill_and_restart(node, power);
        reached
    }

    /// Flips a bit of a key's first value.
    pub(in crate::shard) fn corrupt(&mut self, node: u16, key: &Key) {
        let slot = Token::of(key).slot();
        let index = self.shard_of(node, slot);
        let store = self.shard(node, slot).store();
        let entry = store.entry(slot, key).map(|entry| entry.values()[0]);
        let hint = || store.hints().find(|(_, head)| head.key == *key);
        let hinted = || hint().map(|(_, head)| head.delta.values[0]);
        let (_, at) = entry.or_else(hinted).expect("it has the key, or keeps a hint of it");
        let host = &self.hosts[&(node, index)];
        host.disk.flip(&format!("{:08}.seg", at.segment), u64::from(at.offset) * 8);
    }

    /// Corrupts the batch that stored a key's value, salvages the rest of the log, and restarts the
    /// node on that.
    pub(in crate::shard) fn salvage(&mut self, node: u16, key: &Key) {
        let slot = Token::of(key).slot();
        let index = self.shard_of(node, slot);
        let entry = self.shard(node, slot).store().entry(slot, key).expect("it has the key");
        let (_, at) = entry.values()[0];
        let host = self.hosts.get_mut(&(node, index)).expect("made with the cluster");
        host.shard = None;
        host.disk.flip(&format!("{:08}.seg", at.segment), u64::from(at.offset) * 8);
        let (spare, options) = (MemoryDisk::new(0), Options::default());
        let options = Options { segment_bytes: SEGMENT_BYTES, ..options };
        salvage(&mut host.disk, spare.clone(), options).expect("memory has room");
        host.disk.restore(&spare);
        host.synced = host.disk.copy(0);
        self.note_shutdown(node, Shutdown::Salvaged);
        self.start(node);
    }

    /// Everything works again, and all nodes know.
    pub(in crate::shard) fn heal(&mut self) {
        self.cut.clear();
        self.down.clear();
        self.held.clear();
        self.unsyncing.clear();
        for node in self.nodes() {
            if !self.runs(node) {
                self.start(node);
            }
        }
        self.publish_views();
    }

    /// All nodes consider each other up.
    pub(in crate::shard) fn all_up(&mut self) {
        self.down.clear();
        self.publish_views();
    }

    /// Breaks the connection between two nodes. Messages in flight are lost, and both nodes notice.
    pub(in crate::shard) fn break_lane(&mut self, a: u16, b: u16) {
        self.net.retain(|(from, to, _)| (*from, *to) != (a, b) && (*from, *to) != (b, a));
        for (node, other) in [(a, b), (b, a)] {
            for index in 0..self.shards(node) {
                self.step(node, index, Event::LaneLost(MemberNumber(other)));
            }
        }
    }

    /// A node's disk fails.
    pub(in crate::shard) fn poison(&mut self, node: u16) {
        for index in 0..self.shards(node) {
            self.step(node, index, Event::SyncFailed("no such device".into()));
        }
    }
}
