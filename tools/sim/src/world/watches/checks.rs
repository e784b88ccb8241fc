//! Checks that a watcher never misses the final state of its key, and that the feed reports each
//! change at least once, or else a reset.
//!
//! Invariant: states are compared by the writes that they show, because two attempts of one write
//! are one value to a reader.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringdove_protocol::causality::Dot;
use ringdove_protocol::wire::Level;

use crate::calls::Call;
use crate::checkers::Violation;
use crate::clients::followers::{Follower, Interest};
use crate::cluster::Cluster;
use crate::history::{OpId, WorkloadKey};

/// The values that each node has of each key, and since when.
#[derive(Debug, Default)]
pub(crate) struct Copies(BTreeMap<(usize, usize), (Vec<Dot>, Duration)>);

impl Copies {
    /// Records the changes that a node has just made.
    pub(crate) fn note(&mut self, cluster: &Cluster, node: usize) {
        for key in 0..cluster.history.keys.len() {
            let Some(dots) = dots_at(cluster, node, key) else { return };
            if self.0.get(&(key, node)).map_or(&[][..], |(before, _)| before) != dots {
                self.0.insert((key, node), (dots, cluster.now));
            }
        }
    }

    /// Since when every quorum read finds these values, if a node has ever changed the key.
    fn found_since(&self, cluster: &Cluster, key: usize, dots: &[Dot]) -> Option<Duration> {
        let copies = self.0.range((key, 0)..=(key, usize::MAX)).map(|(_, copy)| copy);
        let mut times = Vec::from_iter(copies.filter(|it| it.0 == dots).map(|(_, since)| *since));
        times.sort_unstable();
        let replicas = cluster.ring.replica_set(cluster.history.keys[key].slot).len();
        times.get(replicas - Level::Quorum.needed(replicas)).or(times.first()).copied()
    }
}

/// The dots of a key's values at a node, if it runs.
fn dots_at(cluster: &Cluster, node: usize, key: usize) -> Option<Vec<Dot>> {
    let (WorkloadKey { key, slot, .. }, process) =
        (&cluster.history.keys[key], cluster.nodes[node].process.as_ref()?);
    let store = process.shards[usize::from(slot.shard(process.shards.len() as u16))].shard.store();
    Some(store.entry(*slot, key).iter().flat_map(|entry| entry.dots()).collect())
}

fn writes(cluster: &Cluster, key: usize, dots: &[Dot]) -> BTreeSet<Option<OpId>> {
    let slot = cluster.history.keys[key].slot;
    dots.iter().map(|dot| cluster.observer.op(slot, *dot)).collect()
}

/// The values of a key in a cluster whose replicas are equal.
fn final_dots(cluster: &Cluster, key: usize) -> Vec<Dot> {
    let replica = cluster.ring.replica_set(cluster.history.keys[key].slot)[0];
    dots_at(cluster, cluster.nodes.index_of(replica), key).unwrap_or_default()
}

/// Checks that no watcher waits at a shard that is idle, and has another state than the watcher.
/// Any state may be the final one, and a later write would hide that it was missed.
pub(crate) fn check_waiting(
    cluster: &Cluster,
    followers: &[Follower],
    (node, shard): (usize, usize),
) -> Option<Violation> {
    let (it, workload) = (&cluster.nodes[node], &cluster.mix.workload);
    // A value that has expired is still in its entry, but is not shown.
    if workload.ttls > 0.0 || workload.renewals > 0.0 {
        return None;
    }
    let shards = &it.process.as_ref()?.shards;
    followers.iter().enumerate().find_map(|(number, follower)| {
        let Interest::Key { key, shown, .. } = &follower.interest else { return None };
        let WorkloadKey { name, slot, .. } = &cluster.history.keys[*key];
        let is_here = follower.waits_at == Some((node, it.ring.epoch))
            && usize::from(slot.shard(shards.len() as u16)) == shard;
        let dots = dots_at(cluster, node, *key).filter(|_| is_here)?;
        let is_missed = writes(cluster, *key, &dots) != writes(cluster, *key, shown)
            && shards[shard].shard.metrics().requests == 0;
        is_missed.then(|| {
            let node = node + 1;
            let what = format!("watcher {number} of {name} has {shown:?}, and waits at n{node}");
            Violation::new("watch", format!("{what}, which is idle and has {dots:?}"))
        })
    })
}

/// An addition to a counter or a collection that a quorum has got after a consumer was last `told`
/// of that key.
fn untold_call(cluster: &Cluster, key: usize, told: Option<Duration>) -> Option<&Call> {
    let adds = |it: &&Call| it.key == key && it.deed.adds_to().is_some() && !it.is_refused();
    cluster.calls.all.iter().filter(adds).find(|it| it.has_quorum() && told < Some(it.invoked))
}

/// A follower that has not been told of the final state of a key, in a cluster that is quiet.
pub(crate) fn behind(
    cluster: &Cluster,
    followers: &[Follower],
    copies: &Copies,
) -> Option<Violation> {
    let name = |key: usize| &cluster.history.keys[key].name;
    followers.iter().enumerate().find_map(|(number, follower)| match &follower.interest {
        Interest::Key { key, shown, .. } => {
            let dots = final_dots(cluster, *key);
            (writes(cluster, *key, &dots) != writes(cluster, *key, shown)).then(|| {
                let what = format!("{} ends as {dots:?}", name(*key));
                Violation::new("watch", format!("{what}, and watcher {number} has {shown:?}"))
            })
        }
        Interest::Typed { key, watch } => {
            let differs = |other: &Follower| match &other.interest {
                Interest::Typed { key: of, watch: its } => {
                    of == key && its.version != watch.version
                }
                Interest::Key { .. } | Interest::Feed { .. } => false,
            };
            (watch.version.is_none() || followers.iter().any(differs)).then(|| {
                let what = format!("watcher {number} of {}", cluster.calls.keys[*key].at.name);
                Violation::new("watch", format!("{what} has {:?}, unlike another", watch.version))
            })
        }
        // A disk that goes back changes keys without a write, which no journal records.
        Interest::Feed { .. } if !cluster.disks_kept() => None,
        Interest::Feed { query, told_at } => told_at.iter().enumerate().find_map(|(key, told)| {
            if let Some(key) = key.checked_sub(cluster.history.keys.len()) {
                let call = untold_call(cluster, key, *told).filter(|_| !query.conflicts_only)?;
                let what = format!("consumer {number} was told at {told:?}, before {call}");
                return Some(Violation::new("feed", what));
            }
            let dots = final_dots(cluster, key);
            let is_wanted = !query.conflicts_only || writes(cluster, key, &dots).len() > 1;
            let since = copies.found_since(cluster, key, &dots).filter(|_| is_wanted)?;
            told.is_none_or(|told| told < since).then(|| {
                let what = format!("a quorum has {dots:?} of {} since {since:?}", name(key));
                Violation::new("feed", format!("{what}; consumer {number} was told at {told:?}"))
            })
        }),
    })
}
