//! The links between nodes: which are cut, and what happens to a frame on its way.
//!
//! Each pair of shards has one lane, as on TCP. Under ordered conditions a lane keeps its order and
//! loses frames only by breaking. Otherwise any frame may be lost, duplicated or reordered. That is
//! worse than TCP, but no worse than the message table says a shard must tolerate. Forwarded
//! requests with a side effect are the exception: they may be lost or delayed but, as on TCP, never
//! duplicated, because minting a dot is not idempotent unless the operation ID is looked up.
//!
//! Invariant: the fate of a frame is decided when it is sent, from the network's own random stream.
//!
//! Not here: the contents of frames, and when the endpoints notice a broken lane (`faults`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::mix::Conditions;
use crate::random::SimRng;

/// The lane from one node's shard to another's.
pub(crate) type Lane = (usize, usize, u16);

/// The fate of a sent frame: when its copies arrive, unless their lane breaks first.
#[derive(Debug, Default)]
pub(crate) struct Delivery {
    /// A time for each copy. Empty: the frame is lost.
    pub(crate) arrivals: Vec<Duration>,
    /// How often the lane had broken when it was sent.
    pub(crate) breaks: u32,
}

/// All links of the cluster.
#[derive(Debug)]
pub(crate) struct Network {
    rng: SimRng,
    /// `open[from][to]`.
    open: Vec<Vec<bool>>,
    /// When the last frame of a lane arrives.
    last: BTreeMap<Lane, Duration>,
    /// How often the lanes between two nodes broke, by node indexes, the smaller first.
    breaks: BTreeMap<(usize, usize), u32>,
    /// How the network behaves now.
    pub(crate) conditions: Conditions,
    /// The zone in which each node stands.
    pub(crate) zones: Vec<&'static str>,
    /// The delay that a frame between two zones has on top of the normal one.
    pub(crate) between_zones: Duration,
    /// The directed links that lose replicated writes, and carry all other frames.
    pub(crate) missing_writes: BTreeSet<(usize, usize)>,
    /// The node whose links drop large packets. A large frame then holds up all that follow it.
    pub(crate) black_hole: Option<usize>,
    /// A node whose links are slow, and the delay that they add each way.
    pub(crate) slow_link: Option<(usize, Duration)>,
}

fn pair(a: usize, b: usize) -> (usize, usize) {
    (a.min(b), a.max(b))
}

impl Network {
    /// A network of one zone, in which all links work.
    pub(crate) fn new(seed: u64, nodes: usize, conditions: Conditions) -> Self {
        Network {
            rng: SimRng::new(seed, "network"),
            open: vec![vec![true; nodes]; nodes],
            last: BTreeMap::new(),
            breaks: BTreeMap::new(),
            conditions,
            zones: vec![""; nodes],
            between_zones: Duration::ZERO,
            missing_writes: BTreeSet::new(),
            black_hole: None,
            slow_link: None,
        }
    }

    /// The nodes that stand in a zone.
    pub(crate) fn nodes_in(&self, zone: &str) -> Vec<usize> {
        (0..self.zones.len()).filter(|node| self.zones[*node] == zone).collect()
    }

    /// Whether frames pass between two nodes in both directions.
    pub(crate) fn connects(&self, a: usize, b: usize) -> bool {
        self.open[a][b] && self.open[b][a]
    }

    /// Whether frames from one node reach the other.
    pub(crate) fn is_open(&self, from: usize, to: usize) -> bool {
        self.open[from][to]
    }

    /// Cuts or restores one direction of a link.
    pub(crate) fn set_open(&mut self, from: usize, to: usize, open: bool) {
        self.open[from][to] = open;
    }

    /// The pairs with a cut direction, the smaller first.
    pub(crate) fn cut_pairs(&self) -> Vec<(usize, usize)> {
        let nodes = self.open.len();
        let pairs = (0..nodes).flat_map(|a| (a + 1..nodes).map(move |b| (a, b)));
        pairs.filter(|&(a, b)| !self.open[a][b] || !self.open[b][a]).collect()
    }

    /// Breaks the lanes between two nodes. Ordered frames in flight are lost.
    pub(crate) fn break_lanes(&mut self, a: usize, b: usize) {
        *self.breaks.entry(pair(a, b)).or_default() += 1;
    }

    /// Whether a frame sent when the lanes had broken `breaks` times still arrives.
    pub(crate) fn arrives(&self, from: usize, to: usize, breaks: u32) -> bool {
        !self.conditions.ordered || self.breaks.get(&pair(from, to)).copied().unwrap_or(0) == breaks
    }

    /// Decides the fate of a frame that is sent now. With `once` it is never duplicated.
    pub(crate) fn delivery(
        &mut self,
        now: Duration,
        lane: Lane,
        once: bool,
        slowdown: u32,
    ) -> Delivery {
        let (from, to, _) = lane;
        let breaks = self.breaks.get(&pair(from, to)).copied().unwrap_or(0);
        let mut delivery = Delivery { arrivals: Vec::new(), breaks };
        let conditions = self.conditions;
        if !self.open[from][to] || self.rng.chance(conditions.loss) {
            return delivery;
        }
        let copies = if self.rng.chance(conditions.duplicate) && !once { 2 } else { 1 };
        for _ in 0..copies {
            let mut delay = self.rng.micros(conditions.delay.0, conditions.delay.1) * slowdown;
            if self.rng.chance(conditions.straggle) {
                delay += self.rng.around(conditions.straggle_mean);
            }
            if self.zones[from] != self.zones[to] {
                delay += self.between_zones;
            }
            if let Some((_, extra)) = self.slow_link.filter(|(it, _)| [from, to].contains(it)) {
                delay += extra;
            }
            let mut arrival = now + delay;
            if conditions.ordered {
                let last = self.last.entry(lane).or_default();
                arrival = arrival.max(*last + Duration::from_nanos(1));
                *last = arrival;
            }
            delivery.arrivals.push(arrival);
        }
        delivery
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lane_keeps_order_until_it_breaks() {
        let mut network =
            Network::new(1, 2, Conditions { delay: (1, 1_000_000), ..Conditions::HEALTHY });
        let mut last = Duration::ZERO;
        for step in 0..200 {
            let delivery = network.delivery(Duration::from_micros(step), (0, 1, 0), false, 1);
            assert_eq!(delivery.arrivals.len(), 1);
            assert!(delivery.arrivals[0] > last);
            last = delivery.arrivals[0];
            assert!(network.arrives(0, 1, delivery.breaks));
        }
        network.break_lanes(1, 0);
        assert!(!network.arrives(0, 1, 0));
    }

    #[test]
    fn only_frames_between_zones_take_the_long_way() {
        let (zones, between_zones) = (vec!["a", "a", "b"], Duration::from_millis(40));
        let mut network =
            Network { zones, between_zones, ..Network::new(1, 3, Conditions::HEALTHY) };
        let mut arrival = |to| network.delivery(Duration::ZERO, (0, to, 0), false, 1).arrivals[0];
        assert!(arrival(1) <= Duration::from_millis(1) && arrival(2) > between_zones);
    }

    #[test]
    fn a_cut_is_one_way() {
        let mut network = Network::new(1, 2, Conditions::HEALTHY);
        network.set_open(0, 1, false);
        assert!(network.delivery(Duration::ZERO, (0, 1, 0), false, 1).arrivals.is_empty());
        assert!(!network.delivery(Duration::ZERO, (1, 0, 0), false, 1).arrivals.is_empty());
        assert_eq!(network.cut_pairs(), [(0, 1)]);
    }
}
