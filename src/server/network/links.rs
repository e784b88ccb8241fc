//! Simulated network partitions and slow nodes, among the nodes of one process.
//!
//! A demo or a test gives clones of one [`Links`] to several nodes and cuts links between them. The
//! sockets stay real, but datagrams and frames that would cross a cut are dropped without an error,
//! as in a real network partition.
//!
//! Invariant: while nothing is cut or slow, which is always so outside demos and tests, a check
//! costs one atomic load. Not here: clients, which are never cut off from any node.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

/// The links between the nodes of this process, by their advertised addresses. All are open at
/// first.
#[derive(Debug, Clone, Default)]
pub struct Links(Arc<Switch>);

#[derive(Debug, Default)]
struct Switch {
    any: AtomicBool,
    /// (from, to): nothing that `from` sends reaches `to`.
    cut: RwLock<BTreeSet<(SocketAddr, SocketAddr)>>,
    any_slow: AtomicBool,
    delays: RwLock<BTreeMap<SocketAddr, Duration>>,
}

impl Links {
    /// Creates a set of links that are all open.
    pub fn new() -> Self {
        Links::default()
    }

    /// Cuts two nodes from each other, both ways.
    pub fn cut(&self, a: SocketAddr, b: SocketAddr) {
        self.cut_one_way(a, b);
        self.cut_one_way(b, a);
    }

    /// Drops everything that `from` sends to `to`, and nothing that `to` sends to `from`.
    pub fn cut_one_way(&self, from: SocketAddr, to: SocketAddr) {
        let mut cut = self.0.cut.write().unwrap_or_else(PoisonError::into_inner);
        cut.insert((from, to));
        self.0.any.store(true, Ordering::Release);
    }

    /// Cuts every node of one group from every node of every other.
    pub fn split(&self, groups: &[&[SocketAddr]]) {
        for (index, group) in groups.iter().enumerate() {
            for other in &groups[index + 1..] {
                for (a, b) in group.iter().flat_map(|a| other.iter().map(move |b| (a, b))) {
                    self.cut(*a, *b);
                }
            }
        }
    }

    /// Opens all links.
    pub fn heal(&self) {
        let mut cut = self.0.cut.write().unwrap_or_else(PoisonError::into_inner);
        cut.clear();
        self.0.any.store(false, Ordering::Release);
    }

    /// Opens the link between two nodes, both ways.
    pub fn restore(&self, a: SocketAddr, b: SocketAddr) {
        let mut cut = self.0.cut.write().unwrap_or_else(PoisonError::into_inner);
        cut.remove(&(a, b));
        cut.remove(&(b, a));
        self.0.any.store(!cut.is_empty(), Ordering::Release);
    }

    /// Makes a node slow, or fast again with `None`. Its shards wait this long before each round of
    /// work, and its watchdog takes that for pauses. Its heartbeats are not delayed, so the other
    /// members still consider it up.
    pub fn set_delay(&self, node: SocketAddr, delay: Option<Duration>) {
        let mut delays = self.0.delays.write().unwrap_or_else(PoisonError::into_inner);
        match delay {
            Some(delay) => delays.insert(node, delay),
            None => delays.remove(&node),
        };
        self.0.any_slow.store(!delays.is_empty(), Ordering::Release);
    }

    /// The delay that [`Links::set_delay`] gave a node.
    pub fn delay(&self, node: SocketAddr) -> Option<Duration> {
        if !self.0.any_slow.load(Ordering::Acquire) {
            return None;
        }
        self.0.delays.read().unwrap_or_else(PoisonError::into_inner).get(&node).copied()
    }

    /// Whether nothing is cut.
    pub(in crate::server) fn all_open(&self) -> bool {
        !self.0.any.load(Ordering::Acquire)
    }

    /// Whether messages from `from` reach `to`.
    pub fn open(&self, from: SocketAddr, to: SocketAddr) -> bool {
        if self.all_open() {
            return true;
        }
        let cut = self.0.cut.read().unwrap_or_else(PoisonError::into_inner);
        !cut.contains(&(from, to))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_split_cuts_across_groups_only_and_heals() {
        let at = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let links = Links::new();
        links.split(&[&[at(1), at(2)], &[at(3)]]);
        assert!(links.open(at(1), at(2)));
        assert!(!links.open(at(1), at(3)) && !links.open(at(3), at(2)));
        links.heal();
        assert!(links.open(at(3), at(2)));
        links.cut_one_way(at(1), at(2));
        assert!(!links.open(at(1), at(2)) && links.open(at(2), at(1)));
        links.cut(at(1), at(3));
        links.restore(at(2), at(1));
        assert!(links.open(at(1), at(2)) && !links.open(at(3), at(1)));
    }
}
