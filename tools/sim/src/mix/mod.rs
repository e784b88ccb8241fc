//! The parameters of a seed's run: its size, its workload, its network and its faults.
//!
//! This is swarm testing (Groce et al. 2012): each seed draws its own mix, and leaves out whole
//! kinds of faults, because rare interleavings need skewed mixes.
//!
//! Invariant: a mix depends only on the seed, the profile and the requested number of nodes.

mod all;
mod batched;
mod commands;
mod faults;
mod history;
mod index;
mod routed;
mod sites;
mod slow;
mod stages;
mod transactions;
mod watches;
mod whole;
mod workload;

use std::time::Duration;

use clap::ValueEnum;
use ringdove_core::shard::ShardConfig;
use ringdove_protocol::ring::CoordinatorChoice;
use ringdove_protocol::wire::Level;

use self::commands::Variant;
use self::faults::draw_faults;
use crate::random::SimRng;

pub(crate) use all::ListMix;
pub(crate) use batched::{BatchMix, Pipelines};
pub(crate) use commands::{CommandMix, KEYS_PER_SLOT_MAX};
pub(crate) use faults::Fault;
pub(crate) use history::HistoryMix;
pub(crate) use index::IndexMix;
pub(crate) use sites::{Sites, ZONES, draw_copies_by_zone, draw_policy};
pub(crate) use slow::{Mishap, SlowMix, Slowness};
use stages::Plot;
pub(crate) use stages::{Change, Stage, Target};
pub(crate) use transactions::{ACCOUNTS, BankMix, LISTS};
pub(crate) use watches::WatchMix;
pub(crate) use whole::Trouble;
pub(crate) use workload::Workload;

/// Replicas per key in every run.
const COPIES: usize = 3;
/// The probability that replica sets change in a mixed run with more nodes than replicas. That
/// makes about half of all mixed runs.
const MOVING: f64 = 0.75;
/// The probability that the buckets of a run let any replica coordinate. With the preferred
/// replica, two coordinators of one key meet only after a fault.
const ANY_COORDINATOR: f64 = 0.3;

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
    /// Two or three distant zones, whose copies a real leader changes, among cuts and lost sites.
    Sites,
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
    /// Commands on counters, hashes, sets and sorted sets, under the faults of another profile.
    Types,
    /// Like `types`, but the commands are serial operations, and some have conditions.
    Serial,
    /// Clients that watch keys and follow the feed, under the faults of another profile.
    Watches,
    /// Every feature on the same keys, with listings and short pauses, under the faults of another
    /// profile.
    All,
    /// Like another profile, but commands always go to their preferred replica. Every fifth history
    /// has no faults, and its writes must have a serial order.
    Routed,
    /// Like `routed`, but reads and small writes at the level quorum are Redis commands, which
    /// travel in batches of several.
    Batched,
    /// Like `types`, `serial` or `all`, but the bucket keeps history, and a client reads its past.
    History,
    /// A bank and a queue in a serial or a tagged bucket, under the faults of another profile.
    Transactions,
    /// Whole nodes, whose real failure detectors meet one slow or hung disk, broken link or restart.
    Whole,
    /// Whole nodes, one of which is steadily slow, and so yields its keys and takes them back.
    Slow,
    /// Removals that are repeated, and nodes that return from an outage or go back to a snapshot.
    Outages,
    /// Many increments and reads of few keys, among splits and false suspicions.
    Races,
    /// An operator who knows only the readiness probe wipes all nodes in turn.
    Replacements,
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
    /// The clients of counters and collections, if the run has any.
    pub(crate) commands: Option<CommandMix>,
    /// The clients that wait for changes, if the run has any.
    pub(crate) watches: Option<WatchMix>,
    /// The client that lists keys, if the run has one.
    pub(crate) lists: Option<ListMix>,
    /// The history that the bucket keeps, if any.
    pub(crate) history: Option<HistoryMix>,
    /// The clients of a serial or a tagged bucket, if the run has any.
    pub(crate) bank: Option<BankMix>,
    /// The mean time between pauses that are too short for failure detection, if the run has any.
    pub(crate) short_pauses: Option<Duration>,
    /// The trouble of the run's episode, if it has whole nodes.
    pub(crate) trouble: Option<Trouble>,
    /// The network during the safety phase.
    pub(crate) conditions: Conditions,
    /// The disks.
    pub(crate) disks: Disks,
    /// The index on those disks, if the run has a small cache.
    pub(crate) index: Option<IndexMix>,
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
    /// Whether the operator wipes all nodes in turn (`world::replacements`).
    pub(crate) replaces_all: bool,
    /// Which replica coordinates commands and routed writes, by the policy of all buckets.
    pub(crate) coordinator: CoordinatorChoice,
    /// The batches, if the requests that qualify are sent as batched commands.
    pub(crate) batches: Option<BatchMix>,
    /// The distances and copies of the zones, if the run has sites.
    pub(crate) sites: Option<Sites>,
    /// The limits and intervals of every shard.
    pub(crate) config: ShardConfig,
}

impl Mix {
    /// Draws the mix of a seed.
    pub(crate) fn draw(seed: u64, nodes: Option<usize>, profile: Profile) -> Mix {
        match profile {
            Profile::Types => return Mix::draw_with_commands(seed, nodes, Variant::of(seed)),
            Profile::Serial => return Mix::draw_with_commands(seed, nodes, Variant::Serial),
            Profile::Watches => return Mix::draw_with_watches(seed, nodes),
            Profile::All => return Mix::draw_with_all(seed, nodes),
            Profile::Routed => return Mix::draw_routed(seed, nodes),
            Profile::Batched => return Mix::draw_batched(seed, nodes),
            Profile::History => return Mix::draw_with_history(seed, nodes),
            Profile::Transactions => return Mix::draw_with_bank(seed, nodes),
            Profile::Whole => return Mix::draw_whole(seed, nodes),
            Profile::Slow => return Mix::draw_slow(seed, nodes),
            Profile::Replacements => return Mix::draw_replacements(seed, nodes),
            Profile::Races => return Mix::draw_races(seed, nodes),
            Profile::Outages => {
                let plot = if seed % 3 == 2 { Plot::Snapshot } else { Plot::Removal };
                return Mix::draw_with_commands(seed, nodes.or(Some(5)), Variant::Directed(plot));
            }
            _ => {}
        }
        let profile = if is_mixed_with_sites(seed, profile) { Profile::Sites } else { profile };
        let rng = &mut SimRng::new(seed, "mix");
        let nodes = nodes.unwrap_or_else(|| match profile {
            Profile::Ring | Profile::Led => rng.pick(&[4, 4, 5, 5, 6]),
            Profile::Sites => rng.pick(&[4, 5, 5, 6, 6, 6, 7, 7, 8, 10]),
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
            index: None,
            detect_every: rng.micros(50_000, 500_000),
            mistake: if profile == Profile::Calm { 0.0 } else { rng.pick(&[0.0, 0.0, 0.01, 0.1]) },
            fault_every: rng.micros(100_000, 1_500_000),
            faults: draw_faults(rng, &mut SimRng::new(seed, "more faults"), profile),
            restart_all: profile != Profile::Calm && rng.chance(0.3),
            config: draw_config(rng, profile),
            retirement: draw_retirement(seed, profile),
            moves: draw_moves(seed, profile, nodes),
            takes_new_id: false,
            led: matches!(profile, Profile::Led | Profile::Sites),
            replaces_all: false,
            coordinator: draw_coordinator(seed, profile),
            batches: None,
            sites: None,
            commands: None,
            watches: None,
            lists: None,
            history: None,
            bank: None,
            short_pauses: None,
            trouble: None,
        };
        if matches!(profile, Profile::Ring | Profile::Led) {
            mix.add_restores(&mut SimRng::new(seed, "restores among moves"));
        }
        // Real values are larger and more, so these limits are scaled down to be reached.
        let copying = &mut SimRng::new(seed, "copying mix");
        mix.config.range_context_keys_min = copying.pick(&[0, 1, 1, 4]);
        mix.config.source_turn_bytes = copying.pick(&[1, 1 << 20]);
        if copying.chance(0.3) {
            mix.config.offer_bytes_min = 0;
            mix.config.offer_slots_min = 2;
            mix.config.whole_page_bytes_max = 100;
        }
        mix.takes_new_id = mix.led || mix.moves.is_some() && mix.restores();
        mix.workload.add_renewals(&mut SimRng::new(seed, "renewals mix"), profile);
        if profile == Profile::Zones {
            mix.add_zones(&mut SimRng::new(seed, "zones mix"));
        }
        if profile == Profile::Sites {
            mix.add_sites(&mut SimRng::new(seed, "sites mix"));
        }
        let lopsided = &mut SimRng::new(seed, "lopsided");
        if profile == Profile::Ring && lopsided.chance(0.5) {
            mix.favour_divergence(lopsided);
        }
        mix
    }

    /// Draws a cluster with a real leader, whose nodes fail only when the operator wipes them.
    fn draw_replacements(seed: u64, nodes: Option<usize>) -> Mix {
        let rng = &mut SimRng::new(seed, "replacements mix");
        let nodes = nodes.unwrap_or_else(|| rng.pick(&[3, 3, 4, 5, 6]));
        let mut mix = Mix::draw(seed, Some(nodes), Profile::Led);
        for (fault, weight) in Fault::ALL.iter().zip(&mut mix.faults) {
            if !matches!(fault, Fault::Slow | Fault::Lanes | Fault::FalseDown) {
                *weight = 0.0;
            }
        }
        // The network never heals before the last node is ready, and a copy must still get through.
        mix.conditions.loss = mix.conditions.loss.min(0.05);
        // A write that only one node has acknowledged may go with its disk.
        mix.workload.levels = vec![Level::Quorum, Level::Quorum, Level::All];
        // The load lasts for about as long as the replacements take.
        mix.workload.ops = 150;
        mix.workload.think = Duration::from_millis(30) * (nodes * mix.workload.sessions) as u32;
        if rng.chance(0.5) {
            let zones = ["a", "b", "c", "a", "b", "a"].into_iter().cycle();
            mix.zones = zones.take(nodes).collect();
        }
        Mix { moves: Some(rng.micros(50_000, 300_000)), replaces_all: true, ..mix }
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
            let is_drawn = fault.of_disks() && fault.typical_weight() > 0.0;
            if is_drawn && (*fault == Fault::Restore || rng.chance(0.6)) {
                *weight = fault.typical_weight() * rng.pick(&[1.0, 3.0]);
            }
        }
    }

    /// This mix without the faults that replace a disk, if replica sets change in it.
    pub(crate) fn with_disks_that_stay(mut self, profile: Profile) -> Mix {
        let profile = self.commands.as_ref().map_or(profile, |commands| commands.faults_of);
        let ring = matches!(profile, Profile::Ring | Profile::Led | Profile::Sites);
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

/// Whether a mixed run has sites, as one in ten does. No recorded mixed seed ends in 3, so each
/// still replays the history that it stands for.
fn is_mixed_with_sites(seed: u64, profile: Profile) -> bool {
    profile == Profile::Mixed && seed % 10 == 3
}

/// Draws the coordinator from a separate stream. With sites, the operator replaces the policy.
fn draw_coordinator(seed: u64, profile: Profile) -> CoordinatorChoice {
    let is_any = SimRng::new(seed, "coordinator mix").chance(ANY_COORDINATOR);
    match is_any && profile != Profile::Sites {
        true => CoordinatorChoice::Any,
        false => CoordinatorChoice::Preferred,
    }
}

/// Draws the interval of retirement from a separate stream, so that the rest of a mix is unchanged.
fn draw_retirement(seed: u64, profile: Profile) -> Option<Duration> {
    let rng = &mut SimRng::new(seed, "closing mix");
    let likely = match profile {
        Profile::Calm | Profile::Splits | Profile::Renewals => 0.0,
        Profile::Mixed | Profile::Still | Profile::Lanes => 0.3,
        Profile::Types
        | Profile::Serial
        | Profile::Watches
        | Profile::All
        | Profile::Routed
        | Profile::Batched
        | Profile::History
        | Profile::Whole
        | Profile::Slow
        | Profile::Outages
        | Profile::Races
        | Profile::Replacements
        | Profile::Transactions => 0.3,
        Profile::Crashes | Profile::Ring | Profile::Led | Profile::Zones => 0.3,
        Profile::Sites => 0.15,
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
        Profile::Ring | Profile::Led | Profile::Sites => true,
        Profile::Mixed => nodes > COPIES && SimRng::new(seed, "moves or not").chance(MOVING),
        Profile::Zones => nodes > COPIES && SimRng::new(seed, "moves or not").chance(0.4),
        Profile::Still | Profile::Calm | Profile::Lanes | Profile::Splits => false,
        Profile::Types
        | Profile::Serial
        | Profile::Watches
        | Profile::All
        | Profile::Routed
        | Profile::Batched
        | Profile::History
        | Profile::Whole
        | Profile::Slow
        | Profile::Outages
        | Profile::Races
        | Profile::Replacements
        | Profile::Transactions => false,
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
            | Profile::Led
            | Profile::Types
            | Profile::Serial
            | Profile::Watches
            | Profile::All
            | Profile::Routed
            | Profile::Batched
            | Profile::History
            | Profile::Whole
            | Profile::Slow
            | Profile::Outages
            | Profile::Races
            | Profile::Replacements
            | Profile::Transactions => rng.chance(0.6),
            Profile::Splits | Profile::Renewals | Profile::Sites => rng.chance(0.5),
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
            if is_mixed_with_sites(seed, Profile::Mixed) {
                let sites = Mix::draw(seed, None, Profile::Sites);
                assert_eq!(Mix::draw(seed, None, Profile::Mixed), sites);
                continue;
            }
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
            (400..=500).contains(&moving),
            "replica sets change in {moving} of 900 mixed runs without sites"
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
