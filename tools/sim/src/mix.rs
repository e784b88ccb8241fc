//! The parameters of a seed's run: its size, its workload, its network and its faults.
//!
//! This is swarm testing (Groce et al. 2012): each seed draws its own mix, and leaves out whole
//! kinds of faults, because rare interleavings need skewed mixes.
//!
//! Invariant: a mix depends only on the seed, the profile and the requested number of nodes.

use std::time::Duration;

use clap::ValueEnum;
use ringdove::shard::ShardConfig;
use ringdove::wire::Level;

use crate::random::SimRng;

/// Replicas per key in every run.
const COPIES: usize = 3;
/// The probability that replica sets change in a mixed run with more nodes than replicas. That
/// makes about half of all mixed runs.
const MOVING: f64 = 0.75;

/// The kinds of faults that a run may draw from.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum Profile {
    /// All faults, in a different mixture for each seed.
    #[default]
    Mixed,
    /// Like `mixed`, but replica sets do not change.
    Still,
    /// No faults.
    Calm,
    /// Connections as TCP gives them: messages in order, lost only when a connection breaks.
    Lanes,
    /// Network splits and lost messages; no node fails.
    Splits,
    /// Like `splits`, while clients write values that expire, and keep changing their TTLs.
    Renewals,
    /// Like `mixed`, but the nodes are in zones, and requests may be local or available.
    Zones,
    /// Crashes and power failures; the network works.
    Crashes,
    /// Disks wiped or restored from old copies, among other crashes.
    Restores,
    /// Like `restores`, but nodes return soon, so actor IDs are retired all the time.
    Closings,
    /// Replica sets change all the time, among splits and crashes. Half of the runs also restore
    /// disks.
    Ring,
    /// Like `ring`, but a real leader decides the changes: members leave, join and change their
    /// weights.
    Led,
}

/// Kinds of faults, in the order of [`Mix::faults`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// Two groups that cannot reach each other.
    Split,
    /// Some directed links fail.
    OneWay,
    /// One node cannot hear any other.
    Isolate,
    /// All links work again.
    Heal,
    /// kill -9: memory is gone, the page cache stays.
    Kill,
    /// A machine loses power, and may lose what was not fsynced.
    Power,
    /// All machines lose power together.
    Blackout,
    /// A node that is down starts.
    Restart,
    /// SIGSTOP for a while.
    Pause,
    /// A node does everything slowly for a while.
    Slow,
    /// The lanes between two nodes break.
    Lanes,
    /// A wall clock jumps.
    Clock,
    /// A node wrongly considers another one down for a while.
    FalseDown,
    /// The next fsync at a node fails.
    SyncFails,
    /// A copy of a node's disks is kept.
    BackUp,
    /// An old copy replaces a node's disks, or empty ones do.
    Restore,
    /// A link fails and works again, many times.
    Flap,
    /// A node's disks are full for a while.
    Full,
    /// The next append, read, or making of a segment at a node fails.
    Io,
    /// A bit on a node's disks flips.
    BitFlip,
    /// A copy of a node's directory is started: first on the same machine, then on another one
    /// instead of the node.
    Clone,
}

impl Fault {
    /// Every kind of fault. Those from index [`Fault::FIRST_STREAM`] on are drawn from a second
    /// random stream, so that they do not change the other draws of a recorded seed.
    pub(crate) const ALL: [Fault; 21] = [
        Fault::Split,
        Fault::OneWay,
        Fault::Isolate,
        Fault::Heal,
        Fault::Kill,
        Fault::Power,
        Fault::Blackout,
        Fault::Restart,
        Fault::Pause,
        Fault::Slow,
        Fault::Lanes,
        Fault::Clock,
        Fault::FalseDown,
        Fault::SyncFails,
        Fault::BackUp,
        Fault::Restore,
        Fault::Flap,
        Fault::Full,
        Fault::Io,
        Fault::BitFlip,
        Fault::Clone,
    ];
    /// How many of [`Fault::ALL`] are drawn from the mix's first random stream.
    const FIRST_STREAM: usize = 16;

    fn typical_weight(self) -> f64 {
        match self {
            Fault::Split | Fault::Isolate | Fault::Kill | Fault::Power => 2.0,
            Fault::Heal => 3.0,
            Fault::Restart => 5.0,
            Fault::OneWay | Fault::Pause | Fault::Lanes | Fault::FalseDown => 1.0,
            Fault::Blackout | Fault::Slow | Fault::Clock => 0.5,
            Fault::SyncFails | Fault::Restore | Fault::BitFlip | Fault::Clone => 0.3,
            Fault::BackUp | Fault::Flap | Fault::Full | Fault::Io => 1.0,
        }
    }

    fn of_network(self) -> bool {
        match self {
            Fault::Split | Fault::OneWay | Fault::Isolate | Fault::Lanes | Fault::FalseDown => true,
            Fault::Flap => true,
            Fault::Kill | Fault::Power | Fault::Blackout | Fault::SyncFails => false,
            Fault::BackUp | Fault::Restore | Fault::BitFlip | Fault::Clone => false,
            Fault::Full | Fault::Io => false,
            Fault::Heal | Fault::Restart | Fault::Pause | Fault::Slow | Fault::Clock => false,
        }
    }

    fn of_nodes(self) -> bool {
        let crashes =
            matches!(self, Fault::Kill | Fault::Power | Fault::Blackout | Fault::SyncFails);
        crashes || matches!(self, Fault::Full | Fault::Io) || self.of_disks()
    }

    /// Whether a disk may afterwards hold less than it did after its last fsync.
    fn of_disks(self) -> bool {
        matches!(self, Fault::BackUp | Fault::Restore | Fault::BitFlip | Fault::Clone)
    }

    /// Whether the fault belongs to those that replace a whole disk by another.
    fn goes_back(self) -> bool {
        self.of_disks() && self != Fault::BitFlip
    }

    /// Whether this repairs a fault. Repairs are never left out of a mix at random.
    fn cures(self) -> bool {
        matches!(self, Fault::Heal | Fault::Restart)
    }
}

/// How the network behaves apart from splits.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Conditions {
    /// Whether frames between two shards stay in order.
    pub(crate) ordered: bool,
    /// The least and greatest normal delay of a frame, in microseconds.
    pub(crate) delay: (u64, u64),
    /// How likely a frame is lost.
    pub(crate) loss: f64,
    /// How likely a frame is duplicated.
    pub(crate) duplicate: f64,
    /// How likely a frame is very late.
    pub(crate) straggle: f64,
    /// The mean extra delay of a very late frame.
    pub(crate) straggle_mean: Duration,
}

/// What the clients do.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Workload {
    /// Slots that the keys lie in.
    pub(crate) slots: usize,
    /// The number of keys in each slot.
    pub(crate) keys_per_slot: usize,
    /// How many clients.
    pub(crate) sessions: usize,
    /// The total number of operations of all clients.
    pub(crate) ops: usize,
    /// The mean think time of a client between two operations.
    pub(crate) think: Duration,
    /// The weights of: get, put with a context, blind put, overwrite, delete with a context, and
    /// delete without one.
    pub(crate) kinds: [f64; 6],
    /// The levels to choose from.
    pub(crate) levels: Vec<Level>,
    /// How likely a write is strict.
    pub(crate) strict: f64,
    /// How likely an older context is sent instead of the last one.
    pub(crate) stale: f64,
    /// How likely another session's context is sent.
    pub(crate) borrowed: f64,
    /// How likely a client stays with its node.
    pub(crate) sticky: f64,
    /// How likely a write with an unknown outcome is retried under its operation ID.
    pub(crate) retry: f64,
    /// The fraction of clients that read with a floor.
    pub(crate) floors: f64,
    /// How likely a put has a TTL. If this is above 0, the nodes' clocks are skewed, too.
    pub(crate) ttls: f64,
    /// How likely an operation changes a key's TTL instead.
    pub(crate) renewals: f64,
    /// How likely an operation is local.
    pub(crate) local: f64,
    /// How likely an operation is available.
    pub(crate) available: f64,
    /// The longest value.
    pub(crate) value_len: usize,
    /// The least and greatest request timeout, in milliseconds.
    pub(crate) timeout_ms: (u64, u64),
}

/// How the disks behave.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Disks {
    /// The least and greatest duration of an fsync, in microseconds.
    pub(crate) sync: (u64, u64),
    /// How likely a disk read is deferred.
    pub(crate) later: f64,
    /// The least and greatest duration of a deferred read, in microseconds.
    pub(crate) read: (u64, u64),
    /// How long a driver gathers events before it appends them, in microseconds, at most.
    pub(crate) gather: u64,
    /// The size of a segment.
    pub(crate) segment_bytes: u32,
}

/// Everything that a seed decides before its run begins.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Mix {
    /// Shards of each node.
    pub(crate) shards: Vec<u16>,
    /// The zone of each node.
    pub(crate) zones: Vec<&'static str>,
    /// Replicas per key.
    pub(crate) copies: u8,
    /// The clients.
    pub(crate) workload: Workload,
    /// The network during the safety phase.
    pub(crate) conditions: Conditions,
    /// The disks.
    pub(crate) disks: Disks,
    /// How often a node checks which members are up.
    pub(crate) detect_every: Duration,
    /// How likely the failure detector is wrong about a member in one check.
    pub(crate) mistake: f64,
    /// The mean time between faults.
    pub(crate) fault_every: Duration,
    /// The weight of each fault, as in [`Fault::ALL`]. All 0: none.
    pub(crate) faults: [f64; Fault::ALL.len()],
    /// Whether all nodes are killed when the faults end.
    pub(crate) restart_all: bool,
    /// The mean time between rounds of retirement. `None` if no actor ID is ever retired.
    pub(crate) retirement: Option<Duration>,
    /// The mean time between steps of the ring. `None` if replica sets never change.
    pub(crate) moves: Option<Duration>,
    /// Whether a node whose disk was rolled back takes a new node ID, as it does by default.
    /// Otherwise it behaves as with `--keep-id`.
    pub(crate) takes_new_id: bool,
    /// Whether the real leader's logic drives the ring, instead of random steps.
    pub(crate) led: bool,
    /// The limits and intervals of every shard.
    pub(crate) config: ShardConfig,
}

impl Mix {
    /// Draws the mix of a seed.
    pub(crate) fn draw(seed: u64, nodes: Option<usize>, profile: Profile) -> Mix {
        let rng = &mut SimRng::new(seed, "mix");
        let nodes = nodes.unwrap_or_else(|| match profile {
            Profile::Ring | Profile::Led => rng.pick(&[4, 4, 5, 5, 6]),
            _ => rng.pick(&[3, 3, 4, 5, 5, 6]),
        });
        let odd_shards = rng.chance(0.1);
        let shard_count = |rng: &mut SimRng| if odd_shards { rng.pick(&[1, 2, 4]) } else { 2 };
        let mut mix = Mix {
            shards: (0..nodes).map(|_| shard_count(rng)).collect(),
            zones: vec![""; nodes],
            copies: COPIES as u8,
            workload: Workload {
                ttls: SimRng::new(seed, "lifetimes mix").pick(&[0.0, 0.0, 0.0, 0.5]),
                ..Workload::draw(rng, &mut SimRng::new(seed, "floor share"), profile)
            },
            conditions: Conditions::draw(rng, profile),
            disks: Disks::draw(rng),
            detect_every: rng.micros(50_000, 500_000),
            mistake: if profile == Profile::Calm { 0.0 } else { rng.pick(&[0.0, 0.0, 0.01, 0.1]) },
            fault_every: rng.micros(100_000, 1_500_000),
            faults: draw_faults(rng, &mut SimRng::new(seed, "more faults"), profile),
            restart_all: profile != Profile::Calm && rng.chance(0.3),
            config: draw_config(rng, profile),
            retirement: draw_retirement(seed, profile),
            moves: draw_moves(seed, profile, nodes),
            takes_new_id: false,
            led: profile == Profile::Led,
        };
        if matches!(profile, Profile::Ring | Profile::Led) {
            mix.add_restores(&mut SimRng::new(seed, "restores among moves"));
        }
        mix.takes_new_id = mix.led || mix.moves.is_some() && mix.restores();
        mix.workload.add_renewals(&mut SimRng::new(seed, "renewals mix"), profile);
        if profile == Profile::Zones {
            mix.add_zones(&mut SimRng::new(seed, "zones mix"));
        }
        let lopsided = &mut SimRng::new(seed, "lopsided");
        if profile == Profile::Ring && lopsided.chance(0.5) {
            mix.favour_divergence(lopsided);
        }
        mix
    }

    /// Spreads the nodes over one to four zones, of which one has no name, and lets clients use the
    /// options. With four zones, each key has a zone without a replica.
    fn add_zones(&mut self, rng: &mut SimRng) {
        let names = &["a", "b", "", "c"][..rng.pick(&[1, 2, 2, 2, 3, 4])];
        self.zones.iter_mut().zip(names.iter().cycle()).for_each(|(zone, name)| *zone = name);
        let shares = [(0.0, 0.7), (0.7, 0.0), (0.5, 0.5), (0.5, 0.5), (1.0, 1.0)];
        (self.workload.local, self.workload.available) = rng.pick(&shares);
    }

    /// Whether whole disks are rolled back.
    fn restores(&self) -> bool {
        let mut weights = Fault::ALL.iter().zip(&self.faults);
        weights
            .any(|(fault, weight)| matches!(fault, Fault::Restore | Fault::Clone) && *weight > 0.0)
    }

    /// Adds disk rollbacks, with a probability of one half.
    fn add_restores(&mut self, rng: &mut SimRng) {
        if rng.chance(0.5) {
            return;
        }
        for (fault, weight) in Fault::ALL.iter().zip(&mut self.faults) {
            if fault.of_disks() && (*fault == Fault::Restore || rng.chance(0.6)) {
                *weight = fault.typical_weight() * rng.pick(&[1.0, 3.0]);
            }
        }
    }

    /// This mix without the faults that replace a disk, if replica sets change in it.
    pub(crate) fn with_disks_that_stay(mut self, profile: Profile) -> Mix {
        let ring = matches!(profile, Profile::Ring | Profile::Led);
        let taken = |fault: &Fault| fault.goes_back() || ring && fault.of_disks();
        if self.moves.is_some() {
            let weights = Fault::ALL.iter().zip(&mut self.faults);
            weights.filter(|(fault, _)| taken(fault)).for_each(|(_, weight)| *weight = 0.0);
        }
        Mix { takes_new_id: self.led, ..self }
    }

    /// Makes replicas diverge for long, while replica sets change fast and clients use strict
    /// quorums.
    fn favour_divergence(&mut self, rng: &mut SimRng) {
        self.moves = Some(rng.micros(30_000, 300_000));
        self.config.anti_entropy_interval = rng.micros(1_000_000, 4_000_000);
        self.conditions.loss = rng.pick(&[0.1, 0.3, 0.5]);
        self.conditions.ordered = false;
        self.workload.levels = vec![Level::Quorum];
        self.workload.strict = 1.0;
        self.workload.kinds = [4.0, 1.0, 2.0, 1.0, 0.5, 0.0];
        self.workload.keys_per_slot = 3;
        self.workload.ops = 120;
    }
}

fn draw_faults(rng: &mut SimRng, more: &mut SimRng, profile: Profile) -> [f64; Fault::ALL.len()] {
    let some_more = more.chance(0.7);
    let mut place = 0;
    let mut weights = Fault::ALL.map(|fault| {
        place += 1;
        let older = place <= Fault::FIRST_STREAM;
        let rng = if older { &mut *rng } else { &mut *more };
        let allowed = match profile {
            Profile::Mixed | Profile::Still | Profile::Lanes | Profile::Zones => older || some_more,
            Profile::Calm => false,
            Profile::Splits | Profile::Renewals => !fault.of_nodes(),
            Profile::Crashes => !fault.of_network() && !fault.of_disks(),
            Profile::Restores => older || some_more,
            Profile::Closings => !fault.of_network() && (older || some_more),
            Profile::Ring | Profile::Led => !fault.of_disks() && (older || some_more),
        };
        let drawn = fault.cures() || rng.chance(if older { 0.6 } else { 0.4 });
        let restores = matches!(profile, Profile::Restores | Profile::Closings);
        let drawn = drawn || (restores && fault.of_disks() && older);
        let often = match profile {
            Profile::Restores if fault.of_disks() => 3.0,
            Profile::Closings if fault == Fault::Restart => 10.0,
            Profile::Closings if fault.of_disks() => 5.0,
            _ => 1.0,
        };
        if allowed && drawn {
            often * fault.typical_weight() * rng.pick(&[0.3, 1.0, 1.0, 3.0])
        } else {
            0.0
        }
    });
    if matches!(profile, Profile::Mixed | Profile::Still) && rng.chance(0.04) {
        weights = [0.0; Fault::ALL.len()];
    }
    weights
}

/// Draws the interval of retirement from a separate stream, so that the rest of a mix is unchanged.
fn draw_retirement(seed: u64, profile: Profile) -> Option<Duration> {
    let rng = &mut SimRng::new(seed, "closing mix");
    let likely = match profile {
        Profile::Calm | Profile::Splits | Profile::Renewals => 0.0,
        Profile::Mixed | Profile::Still | Profile::Lanes => 0.3,
        Profile::Crashes | Profile::Ring | Profile::Led | Profile::Zones => 0.3,
        Profile::Restores => 0.7,
        Profile::Closings => 1.0,
    };
    let slowest = if profile == Profile::Closings { 400_000 } else { 2_000_000 };
    let every = rng.micros(50_000, slowest);
    rng.chance(likely).then_some(every)
}

/// Draws the interval of ring steps from separate streams. A replica set can change only if some
/// node is outside it.
fn draw_moves(seed: u64, profile: Profile, nodes: usize) -> Option<Duration> {
    let every = SimRng::new(seed, "moves mix").micros(50_000, 1_500_000);
    let moves = match profile {
        Profile::Ring | Profile::Led => true,
        Profile::Mixed => nodes > COPIES && SimRng::new(seed, "moves or not").chance(MOVING),
        Profile::Zones => nodes > COPIES && SimRng::new(seed, "moves or not").chance(0.4),
        Profile::Still | Profile::Calm | Profile::Lanes | Profile::Splits => false,
        Profile::Crashes | Profile::Restores | Profile::Closings | Profile::Renewals => false,
    };
    moves.then_some(every)
}

/// Limits small enough to be reached in some runs, and intervals short enough to matter in a
/// minute.
fn draw_config(rng: &mut SimRng, profile: Profile) -> ShardConfig {
    let mut config = ShardConfig {
        anti_entropy_interval: rng.micros(100_000, 2_000_000),
        scrub_interval: Duration::from_secs(5),
        hint_timeout: rng.micros(300_000, 5_000_000),
        hint_retry: rng.micros(100_000, 1_000_000),
        replica_set_retry: Duration::from_millis(100),
        ask_timeout: rng.micros(300_000, 5_000_000),
        page_bytes: rng.pick(&[1, 200, 1 << 20]),
        asks_max: rng.pick(&[1, 8]),
        hints_in_flight_max: rng.pick(&[1, 64]),
        strips_per_round: rng.pick(&[1, 4_096]),
        delete_log_max: rng.pick(&[0, 3, 1 << 18]),
        clocks_max: rng.pick(&[1, 4_096]),
        ..ShardConfig::default()
    };
    if profile != Profile::Calm && rng.chance(0.3) {
        config.siblings_max = rng.pick(&[3, 128]);
        config.siblings_warn = config.siblings_warn.min(config.siblings_max);
        config.requests_max = rng.pick(&[1, 3, 65_536]);
        config.unsynced_max = rng.pick(&[1, 65_536]);
        config.loads_max = rng.pick(&[1, 4_096]);
        config.hint_bytes_max = rng.pick(&[500, 1 << 30]);
    }
    config
}

impl Conditions {
    /// The network once everything is healed.
    pub(crate) const HEALTHY: Conditions = Conditions {
        ordered: true,
        delay: (100, 1_000),
        loss: 0.0,
        duplicate: 0.0,
        straggle: 0.0,
        straggle_mean: Duration::ZERO,
    };

    fn draw(rng: &mut SimRng, profile: Profile) -> Conditions {
        let rough = match profile {
            Profile::Mixed
            | Profile::Still
            | Profile::Zones
            | Profile::Restores
            | Profile::Closings
            | Profile::Ring
            | Profile::Led => rng.chance(0.6),
            Profile::Splits | Profile::Renewals => rng.chance(0.5),
            Profile::Calm | Profile::Lanes | Profile::Crashes => false,
        };
        let slowest = rng.pick(&[1_000, 5_000, 50_000]);
        if !rough {
            return Conditions { delay: (100, slowest), ..Conditions::HEALTHY };
        }
        Conditions {
            ordered: false,
            delay: (100, slowest),
            loss: rng.pick(&[0.0, 0.01, 0.1, 0.3]),
            duplicate: rng.pick(&[0.0, 0.05, 0.3]),
            straggle: rng.pick(&[0.0, 0.02, 0.1]),
            straggle_mean: rng.micros(50_000, 4_000_000),
        }
    }
}

impl Workload {
    /// Adds renewals to most runs with TTLs. The profile `renewals` mostly uses strict quorums,
    /// because the promises are strongest there.
    fn add_renewals(&mut self, rng: &mut SimRng, profile: Profile) {
        if profile == Profile::Renewals {
            (self.ttls, self.renewals, self.strict) = (0.8, rng.pick(&[0.3, 0.6]), 1.0);
            self.levels = vec![Level::One, Level::Quorum, Level::Quorum];
            (self.slots, self.ops) = (1, 2 * self.ops);
        } else if self.ttls > 0.0 {
            self.renewals = rng.pick(&[0.0, 0.15, 0.4, 0.4]);
        }
    }

    fn draw(rng: &mut SimRng, floors: &mut SimRng, profile: Profile) -> Workload {
        let mut kinds = [3.0, 3.0, 1.0, 1.0, 1.0, 0.1];
        for weight in &mut kinds {
            *weight *= rng.pick(&[0.2, 1.0, 1.0, 3.0]);
        }
        let levels = match rng.index(4) {
            0 => vec![Level::Quorum],
            1 => vec![Level::One, Level::Quorum],
            2 => vec![Level::One],
            _ => vec![Level::One, Level::Quorum, Level::Quorum, Level::All, Level::Count(2)],
        };
        Workload {
            slots: rng.pick(&[1, 1, 2, 4]),
            keys_per_slot: rng.pick(&[1, 2, 3]),
            sessions: rng.pick(&[1, 2, 3, 5]),
            ops: rng.range(20, 120) as usize,
            think: rng.micros(2_000, 150_000),
            kinds,
            levels,
            strict: rng.pick(&[0.0, 0.5, 1.0]),
            stale: rng.pick(&[0.0, 0.1, 0.4]),
            borrowed: rng.pick(&[0.0, 0.1]),
            sticky: rng.pick(&[0.0, 0.8, 1.0]),
            retry: rng.pick(&[0.0, 0.0, 0.5]),
            floors: floors.pick(&[0.0, 0.0, 0.4, 1.0]),
            ttls: 0.0,
            renewals: 0.0,
            local: 0.0,
            available: 0.0,
            value_len: rng.pick(&[0, 60, 400]),
            timeout_ms: match (profile, rng.pick(&[(200, 800), (1_000, 3_000), (5_000, 5_000)])) {
                (Profile::Calm, _) => (10_000, 10_000),
                (_, timeout) => timeout,
            },
        }
    }
}

impl Disks {
    fn draw(rng: &mut SimRng) -> Disks {
        Disks {
            sync: rng.pick(&[(100, 1_000), (1_000, 20_000), (1_000, 300_000)]),
            later: rng.pick(&[0.0, 0.3, 1.0]),
            read: rng.pick(&[(50, 500), (1_000, 50_000)]),
            gather: rng.pick(&[0, 500, 5_000]),
            // Small enough that most logs are compacted.
            segment_bytes: rng.pick(&[2 << 10, 4 << 10, 16 << 10]),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn weight(mix: &Mix, fault: Fault) -> f64 {
        mix.faults[Fault::ALL.iter().position(|other| *other == fault).expect("listed")]
    }

    #[test]
    fn replica_set_changes_leave_the_rest_of_a_mix_unchanged() {
        let (mut moving, mut renewing) = (0, 0);
        for seed in 0..1000 {
            let mixed = Mix::draw(seed, None, Profile::Mixed);
            let still = Mix::draw(seed, None, Profile::Still);
            assert_eq!(still.moves, None);
            if mixed.moves.is_none() {
                assert_eq!(mixed, still);
                continue;
            }
            moving += 1;
            renewing += usize::from(mixed.takes_new_id);
            assert_eq!(Mix { moves: None, takes_new_id: false, ..mixed.clone() }, still);
            let stay = mixed.with_disks_that_stay(Profile::Mixed);
            for fault in Fault::ALL {
                let expected = if fault.goes_back() { 0.0 } else { weight(&still, fault) };
                assert_eq!(weight(&stay, fault), expected, "{fault:?}");
            }
        }
        assert!(
            (450..=550).contains(&moving),
            "replica sets change in {moving} of 1000 mixed runs"
        );
        assert!(renewing * 2 >= moving, "disks go back in {renewing} of {moving} of these");
    }

    #[test]
    fn a_profile_keeps_out_what_it_says() {
        for seed in 0..200 {
            let calm = Mix::draw(seed, None, Profile::Calm);
            assert!(calm.faults.iter().all(|weight| *weight == 0.0) && calm.conditions.loss == 0.0);
            let splits = Mix::draw(seed, None, Profile::Splits);
            assert_eq!(weight(&splits, Fault::Power), 0.0);
            assert_eq!(weight(&splits, Fault::Io) + weight(&splits, Fault::BitFlip), 0.0);
            let crashes = Mix::draw(seed, Some(5), Profile::Crashes);
            assert_eq!(weight(&crashes, Fault::Split) + weight(&crashes, Fault::Flap), 0.0);
            assert_eq!(crashes.shards.len(), 5);
        }
    }
}
