//! Directed histories of counters and collections, in which faults and calls alternate in stages.
//!
//! Some rules matter only after several rare events in a certain order, which independent faults
//! and clients hardly ever produce. A round of stages fixes that order. It singles out one key and
//! one node, and leaves the calls, their number and their timing to chance.
//!
//! Not here: how stages are run (`world::stages`). The checkers do not know of them.

use std::time::Duration;

use ringdove_protocol::ring::CoordinatorChoice;
use ringdove_protocol::types::DataType;

use super::{CommandMix, Mix};
use crate::random::SimRng;

// Weights of deeds, as in `CommandMix::deeds`.
const READS: [f64; 6] = [1.0, 0.0, 0.0, 0.0, 0.0, 0.0];
const INCREMENTS: [f64; 6] = [0.0, 1.0, 0.0, 0.0, 0.0, 0.0];
const MOSTLY_INCREMENTS: [f64; 6] = [0.0, 6.0, 1.0, 0.5, 0.5, 0.0];
const ADDITIONS: [f64; 6] = [0.0, 1.0, 2.0, 0.0, 0.0, 0.0];
const RESETS: [f64; 6] = [0.0, 0.0, 1.0, 1.0, 1.0, 0.0];
const REMOVALS: [f64; 6] = [0.0, 0.0, 0.0, 2.0, 1.0, 0.0];
const INCREMENTS_AND_REMOVALS: [f64; 6] = [0.0, 2.0, 0.0, 2.0, 1.0, 0.0];
const READS_AND_RESETS: [f64; 6] = [3.0, 0.0, 1.0, 0.0, 1.0, 0.0];
const WRITES: [f64; 6] = [0.0, 2.0, 4.0, 1.0, 0.2, 0.0];
const TTLS: [f64; 6] = [0.0, 0.0, 0.0, 0.0, 0.0, 1.0];

/// The least and greatest TTL that ends within a round, in milliseconds.
const SHORT_TTL_MS: (u64, u64) = (400, 700);
/// The least and greatest TTL that outlasts a round.
const LONG_TTL_MS: (u64, u64) = (2_000, 4_000);

/// What happens to the cluster at the beginning of a stage. "The node" is that of the round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    Nothing,
    /// All links work again.
    Heal,
    /// The node and the others cannot reach each other.
    Isolate,
    /// The writes that are sent to the node are lost.
    LoseWritesTo,
    /// The writes that the node sends are lost.
    LoseWritesFrom,
    /// The writes that are sent to the node are lost, and all that it does is slow.
    FallBehind,
    /// The node pauses for about a second, which the others do not notice.
    Pause,
    /// Most nodes lose power, and start again with new actor IDs.
    Reboot,
    /// All links work again, and the node's lanes reopen one by one.
    Reconnect,
    /// For a second, the node takes some members for down.
    Suspect,
    /// The node's machine is saved with its memory.
    TakeSnapshot,
    /// The machine goes back to that snapshot.
    RollBack,
}

/// Where the calls of a stage go, and at which level.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Target {
    /// Any node, at a quorum.
    Any,
    /// Any node but that of the round, at a quorum.
    Others,
    /// The node of the round, at a quorum.
    Node,
    /// The node of the round, at level `one`.
    NodeAlone,
    /// One session reads at the node of the round, while the others call the other nodes.
    OthersBesideReader,
}

/// A change, a pause, and then some calls. The next stage begins when these have ended.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Stage {
    pub(crate) key: usize,
    pub(crate) node: usize,
    pub(crate) change: Change,
    pub(crate) pause: Duration,
    pub(crate) calls: usize,
    pub(crate) target: Target,
    pub(crate) deeds: [f64; 6],
    /// The least and greatest TTL, in milliseconds.
    pub(crate) ttl_ms: (u64, u64),
}

/// What the rounds of a directed history are about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Plot {
    /// One replica has fewer writes than the others, or more.
    Lag,
    /// Subtotals of retired actors are inherited, beside resets and other inheritances.
    Inheritance,
    /// A TTL ends while one replica has another TTL, or other members.
    Expiry,
    /// A replica that has missed a TTL is written to or listed, after a split or a pause.
    StaleTtl,
    /// A replica pulls page after page for its serial reads, while transactions go on elsewhere.
    PagedPull,
    /// A removal finds nothing, because its replica alone has an earlier one, or has missed the addition.
    Removal,
    /// A node writes again after it has gone back to a snapshot.
    Snapshot,
}

/// Collects the stages of rounds.
struct Rounds<'a> {
    rng: &'a mut SimRng,
    nodes: usize,
    /// The next stage, without its calls.
    next: Stage,
    stages: Vec<Stage>,
}

impl Rounds<'_> {
    fn change(&mut self, change: Change) -> &mut Self {
        assert_eq!(self.next.change, Change::Nothing, "a stage has one change");
        self.next.change = change;
        self
    }

    fn pause(&mut self, low_ms: u64, high_ms: u64) -> &mut Self {
        self.next.pause = Duration::from_millis(self.rng.range(low_ms, high_ms));
        self
    }

    /// Ends a stage with between `least` and `most` calls.
    fn calls(&mut self, (least, most): (u64, u64), deeds: [f64; 6], target: Target) -> &mut Self {
        let calls = self.rng.range(least, most) as usize;
        self.stages.push(Stage { calls, deeds, target, ..self.next });
        (self.next.change, self.next.pause) = (Change::Nothing, Duration::ZERO);
        self
    }

    /// Ends a stage with one change of the TTL.
    fn expire(&mut self, ttl_ms: (u64, u64), target: Target) -> &mut Self {
        self.next.ttl_ms = ttl_ms;
        self.calls((1, 1), TTLS, target)
    }

    fn pause_past_short_ttl(&mut self) -> &mut Self {
        self.pause(SHORT_TTL_MS.0, SHORT_TTL_MS.1 + 400)
    }

    fn lag(&mut self) {
        if self.rng.chance(0.5) {
            self.change(Change::LoseWritesTo).calls((1, 3), MOSTLY_INCREMENTS, Target::Others);
            self.calls((1, 2), READS_AND_RESETS, Target::Node);
        } else {
            self.change(Change::LoseWritesFrom).calls((1, 3), MOSTLY_INCREMENTS, Target::NodeAlone);
            self.change(Change::Heal).calls((1, 2), ADDITIONS, Target::Node);
            self.change(Change::Isolate).calls((1, 2), READS, Target::Others);
        }
        self.change(Change::Heal).calls((1, 2), READS_AND_RESETS, Target::Any);
    }

    fn removal(&mut self) {
        match self.rng.index(3) {
            0 => {
                self.calls((2, 3), ADDITIONS, Target::Any);
                self.change(Change::LoseWritesFrom).calls((1, 3), REMOVALS, Target::Node);
                self.change(Change::Heal).calls((0, 2), REMOVALS, Target::Node);
                self.change(Change::Isolate).pause(100, 200).calls((1, 2), READS, Target::Others);
            }
            1 => {
                self.change(Change::Isolate).pause(400, 500).calls(
                    (2, 3),
                    ADDITIONS,
                    Target::Others,
                );
                self.change(Change::Reconnect).pause(50, 200).calls(
                    (1, 2),
                    INCREMENTS_AND_REMOVALS,
                    Target::Node,
                );
            }
            _ => {
                self.change(Change::LoseWritesTo).calls((2, 3), ADDITIONS, Target::Others);
                self.change(Change::Suspect).pause(50, 100).calls((1, 2), REMOVALS, Target::Node);
            }
        }
        self.change(Change::Heal).pause(1_000, 1_200).calls((1, 2), READS, Target::Any);
    }

    fn snapshot(&mut self) {
        self.calls((1, 2), ADDITIONS, Target::Node);
        self.pause(200, 300).calls((0, 0), READS, Target::Any);
        self.change(Change::TakeSnapshot).calls((2, 4), WRITES, Target::Node);
        let is_cut_off = self.rng.chance(0.3);
        if is_cut_off {
            self.change(Change::Isolate).calls((0, 0), READS, Target::Any);
        }
        let target = if is_cut_off { Target::NodeAlone } else { Target::Node };
        self.change(Change::RollBack).pause(0, 300).calls((2, 4), ADDITIONS, target);
        self.change(Change::Heal).pause(4_000, 8_000).calls((1, 2), READS, Target::Any);
    }

    fn inheritance(&mut self) {
        self.calls((4, 6), INCREMENTS, Target::Any);
        // The pause is about as long as it takes to retire and fold the former actors.
        self.change(Change::Reboot).pause(1_500, 3_000).calls((0, 0), READS, Target::Any);
        let mut beside = RESETS;
        if self.rng.chance(0.7) {
            // A node begins a subtotal with one increment, asks for a stable clock with the next,
            // and can inherit with the third. So all nodes enter the split just before an
            // inheritance.
            for _ in 0..self.nodes {
                self.next.node = (self.next.node + 1) % self.nodes;
                self.calls((2, 2), INCREMENTS, Target::Node);
            }
            self.pause(600, 800).calls((0, 0), READS, Target::Any);
            beside = self.rng.pick(&[RESETS, INCREMENTS]);
        }
        self.change(Change::Isolate).calls((1, 2), beside, Target::Others);
        self.calls((2, 3), INCREMENTS, Target::NodeAlone);
        self.change(Change::Heal).pause(100, 400).calls((1, 2), READS, Target::Any);
    }

    fn expiry(&mut self) {
        self.calls((1, 3), ADDITIONS, Target::Any);
        match self.rng.index(3) {
            // The node misses an extension.
            0 => {
                self.expire(SHORT_TTL_MS, Target::Any);
                self.change(Change::LoseWritesTo).expire(LONG_TTL_MS, Target::Others);
                self.pause_past_short_ttl().calls((1, 2), ADDITIONS, Target::NodeAlone);
            }
            // The node adds to a key that the others see expire, and fill again.
            1 => {
                self.expire(SHORT_TTL_MS, Target::Any);
                self.change(Change::Isolate).calls((1, 2), ADDITIONS, Target::NodeAlone);
                self.pause_past_short_ttl().calls((1, 2), ADDITIONS, Target::Others);
                if self.rng.chance(0.7) {
                    self.expire(LONG_TTL_MS, Target::Others);
                }
            }
            // The others add to a key after the end of a TTL that only the node has.
            _ => {
                self.change(Change::Isolate).expire(SHORT_TTL_MS, Target::NodeAlone);
                self.pause_past_short_ttl().calls((1, 2), ADDITIONS, Target::Others);
            }
        }
        self.change(Change::Heal).pause(0, 200).calls((2, 3), READS, Target::Any);
    }

    fn stale_ttl(&mut self) {
        // Only increments, because a write of a string would take the TTL away.
        self.calls((1, 3), INCREMENTS, Target::Any);
        let absence = self.rng.pick(&[Change::Isolate, Change::Isolate, Change::Pause]);
        if self.rng.chance(0.5) {
            // The node misses an extension.
            self.expire(SHORT_TTL_MS, Target::Any);
            self.change(absence).expire(LONG_TTL_MS, Target::Others);
            self.pause_past_short_ttl().calls((0, 1), MOSTLY_INCREMENTS, Target::NodeAlone);
        } else {
            // The node misses the only TTL, and writes after its end.
            self.change(absence).expire(SHORT_TTL_MS, Target::Others);
            self.pause_past_short_ttl().calls((1, 2), INCREMENTS, Target::NodeAlone);
        }
        self.change(Change::Heal).pause(100, 400).calls((1, 2), READS, Target::Any);
    }

    fn paged_pull(&mut self) {
        self.change(Change::FallBehind).calls((12, 20), WRITES, Target::OthersBesideReader);
        self.change(Change::Heal).calls((1, 1), READS, Target::Any);
    }
}

impl Mix {
    /// Turns a mix without faults into a directed one, and returns its commands.
    pub(super) fn direct(&mut self, rng: &mut SimRng, plot: Plot, of: CommandMix) -> CommandMix {
        // The stages choose the coordinators of their calls.
        self.coordinator = CoordinatorChoice::Any;
        // Requests are short beside the pauses, so that the stages keep their order of events.
        self.conditions.delay.1 = self.conditions.delay.1.min(5_000);
        self.disks.sync.1 = self.disks.sync.1.min(20_000);
        self.disks.read = (50, 500);
        self.detect_every = Duration::from_millis(40);
        self.workload.timeout_ms = (500, 1_000);
        self.config.anti_entropy_interval = rng.micros(2_000_000, 4_000_000);
        let (string, hash, sorted) = (DataType::String, DataType::Hash, DataType::SortedSet);
        let (rounds, keys, types, members) = match plot {
            Plot::Lag => (9, 3, [string, string, hash, DataType::Set], of.members),
            Plot::Inheritance => (6, 3, [string, string, hash, sorted], 1),
            Plot::Removal => (6, 3, DataType::ALL, 1),
            Plot::Snapshot => (3, 3, DataType::ALL, 2),
            Plot::Expiry => (6, 3, DataType::ALL, 4),
            Plot::StaleTtl => (3, 3, DataType::ALL, 2),
            Plot::PagedPull => (2, 1, [hash, hash, sorted, DataType::Set], 4),
        };
        if plot == Plot::PagedPull {
            // A whole turn must fit between two pages.
            (self.conditions.delay.1, self.disks.sync) = (1_000, (100, 1_000));
            (self.config.page_bytes, self.disks.gather) = (1, 0);
        }
        if plot == Plot::Snapshot {
            // The dots that a rollback has destroyed leave gaps until their actor is folded.
            self.retirement = Some(Duration::from_secs(1));
        }
        if plot == Plot::Inheritance {
            self.retirement = Some(rng.micros(50_000, 150_000));
            self.config.anti_entropy_interval = rng.micros(100_000, 300_000);
        }
        let next = Stage {
            key: 0,
            node: 0,
            change: Change::Nothing,
            // The nodes must see each other first.
            pause: Duration::from_millis(200),
            calls: 0,
            target: Target::Any,
            deeds: READS,
            ttl_ms: SHORT_TTL_MS,
        };
        let types = (0..keys).map(|_| vec![rng.pick(&types)]).collect();
        let think = Duration::from_millis(rng.pick(&[2, 10, 30]));
        let mut all = Rounds { rng, nodes: self.shards.len(), next, stages: Vec::new() };
        for round in 0..rounds {
            (all.next.key, all.next.node) = (round % keys, all.rng.index(all.nodes));
            match plot {
                Plot::Lag => all.lag(),
                Plot::Removal => all.removal(),
                Plot::Snapshot => all.snapshot(),
                Plot::Inheritance => all.inheritance(),
                Plot::Expiry => all.expiry(),
                Plot::StaleTtl => all.stale_ttl(),
                Plot::PagedPull => all.paged_pull(),
            }
        }
        CommandMix {
            types,
            members,
            sessions: if plot == Plot::PagedPull { 2 } else { of.sessions.min(2) },
            calls: 0,
            think,
            plain: if plot == Plot::Lag { 0.6 } else { of.plain },
            stages: all.stages,
            ..of
        }
    }
}
