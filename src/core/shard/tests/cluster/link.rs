//! A link between zones, with a delay and a limited speed, that counts the bytes which cross it.
//!
//! Invariant: each lane keeps its order, but a small frame overtakes a large one on another lane.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringdove_protocol::ring::MemberNumber;
use ringdove_protocol::wire;

use super::Cluster;

/// The time that a frame takes in one direction, if its lane is free.
const DELAY: Duration = Duration::from_millis(20);

/// The link between the zones of a cluster.
pub(in crate::shard) struct ZoneLink {
    /// The bytes that one lane carries in each [`DELAY`].
    lane_bytes: usize,
    /// How much of its first frame each lane has carried.
    carried: BTreeMap<(u16, u16), usize>,
    /// The bytes of all frames that have crossed.
    pub(in crate::shard) crossed: usize,
}

impl ZoneLink {
    /// A link whose lanes each carry this many bytes in a second.
    pub(in crate::shard) fn new(bytes_per_second: usize) -> Self {
        let lane_bytes = bytes_per_second * DELAY.as_millis() as usize / 1_000;
        ZoneLink { lane_bytes, carried: BTreeMap::new(), crossed: 0 }
    }

    /// Lets time pass, in which frames between zones take this link.
    pub(in crate::shard) fn run(&mut self, cluster: &mut Cluster, time: Duration) {
        let zone = |node| cluster.ring.zone_of(MemberNumber(node));
        let lanes = cluster.nodes().flat_map(|from| cluster.nodes().map(move |to| (from, to)));
        cluster.held = lanes.filter(|(from, to)| zone(*from) != zone(*to)).collect();
        for _ in 0..time.as_millis().div_ceil(DELAY.as_millis()) {
            cluster.settle();
            cluster.wait(DELAY);
            self.deliver(cluster);
        }
        cluster.settle();
    }

    /// Delivers the frames that the lanes have finished carrying.
    fn deliver(&mut self, cluster: &mut Cluster) {
        let mut room = std::mem::take(&mut self.carried);
        cluster.held.iter().for_each(|lane| *room.entry(*lane).or_default() += self.lane_bytes);
        let (mut at, mut busy) = (0, BTreeSet::new());
        // Frames that are sent meanwhile are appended, and wait for the next call.
        for _ in 0..cluster.net.len() {
            let (from, to, frame) = &cluster.net[at];
            let lane = (*from, *to);
            if let Some(room) = room.get_mut(&lane).filter(|_| !busy.contains(&lane)) {
                let mut bytes = Vec::new();
                wire::encode(frame, &mut bytes).expect("it fits into a frame");
                if bytes.len() <= *room {
                    *room -= bytes.len();
                    self.crossed += if cluster.cut.contains(&lane) { 0 } else { bytes.len() };
                    cluster.deliver_at(at);
                    continue;
                }
                busy.insert(lane);
                self.carried.insert(lane, *room);
            }
            at += 1;
        }
    }
}
