//! The measurements.
//!
//! All nodes know each other when they start; cost and detection times are measured after
//! [`WARM_UP`]. A node is observed only through `Node::look`: after every event there, or every
//! 50 ms where that takes too long.

use std::collections::BTreeSet;
use std::time::Duration;

use rand::seq::SliceRandom;

use crate::network::Network;
use crate::node::Seen;

/// Seconds until the cluster has settled.
const WARM_UP: f64 = 30.0;
/// How long to wait for something, in seconds.
const TIMEOUT: f64 = 120.0;

/// The interval between checks for mistakes, in seconds: no refutation is faster.
const POLL_INTERVAL: f64 = 0.05;

/// Seconds until something was true; `None` if not within [`TIMEOUT`].
pub type Elapsed = Option<f64>;

/// A settled cluster in which all nodes know each other. From then on the fraction `loss` of all
/// datagrams is lost.
pub fn warm(count: usize, seed: u64, loss: f64) -> Network {
    let mut network = Network::new(count, seed);
    network.run(WARM_UP);
    network.loss = loss;
    network
}

/// Bytes per second that nodes sent.
#[derive(Debug, Clone, Copy)]
pub struct Rate {
    pub mean: f64,
    /// The 99th percentile over all nodes and seconds.
    pub most: f64,
    /// The longest datagram.
    pub largest: u64,
}

/// Measures for `seconds` seconds, and calls `begin` at the start of each.
fn rate(network: &mut Network, seconds: usize, mut begin: impl FnMut(&mut Network, usize)) -> Rate {
    let mut samples = Vec::with_capacity(seconds * network.count());
    network.largest = 0;
    for second in 0..seconds {
        network.sent.fill(0);
        begin(network, second);
        network.run(1.0);
        samples.extend_from_slice(&network.sent);
    }
    samples.sort_unstable();
    let mean = samples.iter().sum::<u64>() as f64 / samples.len() as f64;
    let most = samples[(samples.len() * 99 / 100).min(samples.len() - 1)] as f64;
    Rate { mean, most, largest: network.largest }
}

/// The cost while nothing happens.
pub fn idle(network: &mut Network, seconds: usize) -> Rate {
    rate(network, seconds, |_, _| {})
}

/// The cost while 1 % of the nodes, at least one, crash each minute and start again three seconds
/// later.
pub fn churn(network: &mut Network) -> Rate {
    let count = network.count();
    let every = 60 / (count / 100).max(1);
    let mut dead = Vec::new();
    rate(network, 120, |network, second| {
        dead.retain(|(place, since)| {
            let back = second >= since + 3;
            if back {
                network.start(*place);
            }
            !back
        });
        if second % every == 0 {
            let place = network.any();
            if network.nodes[place].is_some() {
                network.kill(place);
                dead.push((place, second));
            }
        }
    })
}

/// Counts the nodes at which something is true, and notes when that count reached each threshold.
struct Spread {
    start: Duration,
    holds: Vec<bool>,
    many: usize,
    thresholds: Vec<usize>,
    reached: Vec<Elapsed>,
}

impl Spread {
    fn new(network: &Network, thresholds: &[usize]) -> Self {
        let (holds, thresholds) = (vec![false; network.count()], thresholds.to_vec());
        let reached = vec![None; thresholds.len()];
        Spread { start: network.now, holds, many: 0, thresholds, reached }
    }

    fn note(&mut self, now: Duration, place: usize, holds: bool) {
        match (self.holds[place], holds) {
            (false, true) => self.many += 1,
            (true, false) => self.many -= 1,
            (_, _) => {}
        }
        self.holds[place] = holds;
        for (threshold, reached) in self.thresholds.iter().zip(&mut self.reached) {
            if self.many >= *threshold && reached.is_none() {
                *reached = Some((now - self.start).as_secs_f64());
            }
        }
    }

    fn over(&self) -> bool {
        self.reached.iter().all(Option::is_some)
    }
}

/// The time from a restart until half of the others, and all of them, know of it.
pub fn change(network: &mut Network) -> Vec<Elapsed> {
    let count = network.count();
    let changed = network.any();
    network.kill(changed);
    let mut reach = Spread::new(network, &[(count - 1).div_ceil(2), count - 1]);
    network.start(changed);
    let start = network.starts[changed];
    network.watch(TIMEOUT, |now, place, node| {
        if place != changed {
            reach.note(now, place, node.look(changed).1 >= start);
        }
        reach.over()
    });
    reach.reached
}

/// The time from a crash until one node and all others at least suspect it, and until half of them
/// and all consider it down.
pub fn crash(network: &mut Network) -> Vec<Elapsed> {
    let count = network.count();
    let dead = network.any();
    network.kill(dead);
    let mut suspected = Spread::new(network, &[1, count - 1]);
    let mut down = Spread::new(network, &[(count - 1).div_ceil(2), count - 1]);
    network.watch(TIMEOUT, |now, place, node| {
        let (seen, _) = node.look(dead);
        suspected.note(now, place, seen != Seen::Alive);
        down.note(now, place, seen == Seen::Down);
        down.over() && suspected.over()
    });
    suspected.reached.into_iter().chain(down.reached).collect()
}

/// Takes several measurements in one cluster, for sizes that take long to start: the idle cost, the
/// mistakes in `seconds` seconds, and the times until a restart and a crash are known. The crashed
/// node is back at the end.
pub fn brief(
    network: &mut Network,
    loss: f64,
    seconds: f64,
) -> (Rate, FalsePositives, Vec<Elapsed>, Vec<Elapsed>) {
    network.loss = loss;
    let idle = idle(network, 20);
    let wrong = mistakes(network, (0, 0.0), seconds);
    let (change, crash) = (change(network), crash(network));
    network.loss = 0.0;
    for place in 0..network.count() {
        if network.nodes[place].is_none() {
            network.start(place);
        }
    }
    network.run(WARM_UP);
    (idle, wrong, change, crash)
}

/// The false positives of a failure detector while no node crashed.
#[derive(Debug, Clone, Copy, Default)]
pub struct FalsePositives {
    /// How often a healthy node came to be considered down by any other.
    pub downs: usize,
    /// How often one came to be suspected.
    pub suspects: usize,
    /// How long all healthy nodes ran, added up.
    pub hours: f64,
}

/// For each node, the nodes that currently consider it down, or suspect it.
struct Accusations {
    by: Vec<BTreeSet<usize>>,
    times: usize,
}

impl Accusations {
    fn new(count: usize) -> Self {
        Accusations { by: vec![BTreeSet::new(); count], times: 0 }
    }

    fn note(&mut self, of: usize, by: usize, holds: bool) {
        if holds {
            self.times += usize::from(self.by[of].is_empty());
            self.by[of].insert(by);
        } else if !self.by[of].is_empty() {
            self.by[of].remove(&by);
        }
    }
}

/// Runs for `seconds` seconds while the first `slow` nodes are stalled for `block` of every `2 *
/// block` seconds.
pub fn mistakes(
    network: &mut Network,
    (slow, block): (usize, f64),
    seconds: f64,
) -> FalsePositives {
    let count = network.count();
    let (mut down, mut suspect) = (Accusations::new(count), Accusations::new(count));
    let steps = (seconds / POLL_INTERVAL) as usize;
    let cycle = (block * 2.0 / POLL_INTERVAL) as usize;
    for step in 0..steps {
        if slow > 0 && step % cycle == 0 {
            (0..slow).for_each(|place| network.hold(place, block));
        }
        // The opinions of slow nodes count, too, because they gossip them.
        for (by, node) in network.nodes.iter().enumerate() {
            for of in slow..count {
                let seen = node.as_ref().map_or(Seen::Down, |node| node.look(of).0);
                down.note(of, by, seen == Seen::Down);
                suspect.note(of, by, seen != Seen::Alive);
            }
        }
        if step == 0 {
            // Opinions that predate the measurement are not new mistakes.
            (down.times, suspect.times) = (0, 0);
        }
        network.run(POLL_INTERVAL);
    }
    let hours = (count - slow) as f64 * seconds / 3600.0;
    FalsePositives { downs: down.times, suspects: suspect.times, hours }
}

/// The effects of stalling a node for `seconds` seconds: how many others it considers down in the
/// minute after, and when all others consider it alive again.
pub fn pause(count: usize, seed: u64, seconds: f64) -> (usize, Elapsed) {
    let mut network = warm(count, seed, 0.0);
    let paused = network.any();
    network.hold(paused, seconds);
    network.run(seconds - 0.001);
    let (mut reach, mut down) = (Spread::new(&network, &[count - 1]), Accusations::new(count));
    for (place, node) in network.nodes.iter().enumerate().filter(|(at, _)| *at != paused) {
        let alive = node.as_ref().is_some_and(|node| node.look(paused).0 == Seen::Alive);
        reach.note(network.now, place, alive);
    }
    network.watch(60.0, |now, place, node| {
        if place == paused {
            (0..count).for_each(|of| down.note(of, place, node.look(of).0 == Seen::Down));
        } else {
            reach.note(now, place, node.look(paused).0 == Seen::Alive);
        }
        false
    });
    (down.times, reach.reached[0])
}

/// Whether every node considers every node alive and knows of its latest start.
fn one_view(network: &Network) -> bool {
    network.nodes.iter().flatten().all(|node| {
        network.starts.iter().enumerate().all(|(of, latest)| {
            let (seen, start) = node.look(of);
            seen == Seen::Alive && start >= *latest
        })
    })
}

fn until_one_view(network: &mut Network, timeout: f64) -> Elapsed {
    let start = network.now;
    while !one_view(network) {
        if (network.now - start).as_secs_f64() > timeout {
            return None;
        }
        network.run(0.1);
    }
    Some((network.now - start).as_secs_f64())
}

/// Two halves cannot reach each other for `seconds` seconds: the time until all nodes agree again,
/// and the cost 30 seconds after that.
pub fn split(count: usize, seed: u64, seconds: f64) -> (Elapsed, Rate) {
    let mut network = warm(count, seed, 0.0);
    network.split = Some(count / 2);
    network.run(seconds);
    network.split = None;
    let healed = until_one_view(&mut network, 1800.0);
    network.run(30.0);
    (healed, rate(&mut network, 10, |_, _| {}))
}

/// Restarts all nodes within `seconds` seconds, one by one, in any order: the time until all agree
/// after the last.
pub fn restart(count: usize, seed: u64, seconds: f64) -> Elapsed {
    let mut network = warm(count, seed, 0.0);
    let mut order: Vec<usize> = (0..count).collect();
    order.shuffle(&mut network.random);
    for place in order {
        network.kill(place);
        network.run(seconds / count as f64);
        network.start(place);
    }
    until_one_view(&mut network, 600.0)
}
