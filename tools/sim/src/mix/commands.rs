//! What the clients of counters and collections do, in the profiles `types`, `serial` and `all`.

use std::time::Duration;

use ringdove_protocol::types::DataType;
use ringdove_protocol::wire::Level;

use super::stages::Plot;
use super::{COPIES, Fault, Mix, Profile, Stage};
use crate::random::SimRng;

/// The most keys that a run can have in a slot.
pub(crate) const KEYS_PER_SLOT_MAX: usize = 4;

/// The profiles whose faults a run of `types` draws from.
pub(super) const FAULTS_OF: [Profile; 12] = [
    Profile::Calm,
    Profile::Splits,
    Profile::Splits,
    Profile::Crashes,
    Profile::Still,
    Profile::Restores,
    Profile::Closings,
    Profile::Closings,
    Profile::Ring,
    Profile::Led,
    Profile::Zones,
    Profile::Sites,
];

/// The slowest fsync of serial operations in a run without faults.
const CALM_FSYNC_MICROS: u64 = 20_000;

/// What sets a history apart from the ordinary ones of the profile.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Variant {
    Ordinary,
    /// Amounts are fractions. So are they in half of the histories of the variants below.
    Fractions,
    /// Clients write several types to one key.
    SeveralTypes,
    /// Keys have TTLs, and the nodes' clocks differ.
    Skew,
    Directed(Plot),
    /// All calls are serial operations.
    Serial,
    /// The basis of an ordinary history of the profile `all`.
    All,
}

impl Variant {
    /// The last digit of a seed decides. The seeds that were recorded for ordinary histories end in
    /// 1, 2, 3 or 7, so each still replays the history that it stands for.
    pub(super) fn of(seed: u64) -> Variant {
        match seed % 10 {
            0 => Variant::Directed(Plot::Lag),
            4 => Variant::Directed(Plot::Inheritance),
            5 => Variant::Directed(Plot::Expiry),
            6 => Variant::SeveralTypes,
            8 => Variant::Skew,
            9 => Variant::Fractions,
            _ => Variant::Ordinary,
        }
    }
}

/// The workload of commands. It runs beside that of plain keys, in one of their slots.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct CommandMix {
    /// The profile that the run's faults come from.
    pub(crate) faults_of: Profile,
    /// The types of each key, in the order of [`DataType::ALL`].
    pub(crate) types: Vec<Vec<DataType>>,
    /// How many members of one type a key has at most.
    pub(crate) members: usize,
    pub(crate) sessions: usize,
    /// The total number of calls, apart from those of `stages`.
    pub(crate) calls: usize,
    /// The mean time between two calls of a client.
    pub(crate) think: Duration,
    /// The weights of: read, increment, write, remove a member, delete the key, change its TTL.
    pub(crate) deeds: [f64; 6],
    /// The levels to choose from.
    pub(crate) levels: Vec<Level>,
    /// Whether all writes use strict quorums of the whole cluster, whatever the level of reads.
    pub(crate) is_strict: bool,
    /// For each key, how likely a call is a serial operation.
    pub(crate) serial: [f64; KEYS_PER_SLOT_MAX],
    /// How likely a write is the first of several in one transaction.
    pub(crate) transactions: f64,
    /// How many more clients compete for a lease.
    pub(crate) holders: usize,
    /// How likely a call is a plain get, overwrite or renewal, where one has the same meaning.
    pub(crate) plain: f64,
    /// Whether `members_per_step` is so small that a request takes several steps.
    pub(crate) is_stepped: bool,
    /// Whether all writes must have a serial order, because they are routed and nothing fails.
    pub(crate) is_exact: bool,
    /// How many digits an amount has after the point. Those of a score are binary.
    pub(crate) places: u32,
    /// How far a node's clock is ahead of the true time, at most.
    pub(crate) skew: Duration,
    /// The stages of a directed history. They decide the keys, nodes, deeds and levels of calls.
    pub(crate) stages: Vec<Stage>,
}

impl Mix {
    /// Reduces the plain workload to a few puts and gets of one key.
    pub(super) fn make_room_for_commands(&mut self) {
        let plain = &mut self.workload;
        (plain.slots, plain.keys_per_slot, plain.ops) = (1, 1, plain.ops / 8);
        // The observer attributes a dot without a value to the plain delete or renewal in flight.
        (plain.kinds[4], plain.kinds[5], plain.ttls, plain.renewals) = (0.0, 0.0, 0.0, 0.0);
    }

    /// Draws the mix of another profile, and adds commands to it.
    pub(super) fn draw_with_commands(seed: u64, nodes: Option<usize>, variant: Variant) -> Mix {
        let rng = &mut SimRng::new(seed, "commands mix");
        let (faults_of, mut mix) = match (variant, rng.pick(&FAULTS_OF)) {
            // The stages bring all the faults.
            (Variant::Directed(_), _) => {
                (Profile::Splits, Mix::draw(seed, nodes.or(Some(COPIES)), Profile::Calm))
            }
            (_, faults_of) => (faults_of, Mix::draw(seed, nodes, faults_of)),
        };
        mix.make_room_for_commands();
        let resets = rng.pick(&[0.0, 0.3, 1.0, 1.0]);
        let ttls = rng.pick(&[0.0, 0.0, 1.5]);
        let (resets, ttls) = match variant {
            // A key gets another type only while a replica has nothing of it.
            Variant::SeveralTypes => (2.0, ttls),
            Variant::Skew => (resets, 1.5),
            Variant::Serial => (resets, 0.0),
            Variant::All => (resets, rng.pick(&[0.0, 1.5, 1.5, 1.5])),
            Variant::Ordinary | Variant::Fractions | Variant::Directed(_) => (resets, ttls),
        };
        if ttls > 0.0 {
            // The checkers of expiry allow for clocks that differ, but not for clocks that jump.
            let weights = Fault::ALL.iter().zip(&mut mix.faults);
            weights.filter(|(fault, _)| **fault == Fault::Clock).for_each(|(_, it)| *it = 0.0);
            // A TTL record whose writer had seen a dot that is lost stays until that actor is
            // folded.
            if !matches!(faults_of, Profile::Calm | Profile::Splits) {
                mix.retirement.get_or_insert(Duration::from_secs(1));
            }
        }
        // A serial operation cannot take several steps.
        let has_serial =
            matches!(variant, Variant::Serial | Variant::All | Variant::Directed(Plot::PagedPull));
        let is_stepped = rng.chance(0.3) && !has_serial;
        if is_stepped {
            mix.config.members_per_step = rng.pick(&[2, 3, 5]);
            mix.config.members_per_write = mix.config.members_per_step;
        }
        let types = [DataType::String, DataType::Hash];
        let types = [&types[..], &DataType::ALL[..]].concat();
        let mut commands = CommandMix {
            faults_of,
            types: (0..rng.pick(&[1, 1, 2, 3])).map(|_| vec![rng.pick(&types)]).collect(),
            members: rng.pick(&[1, 2, 4]),
            sessions: rng.pick(&[1, 2, 3, 6]),
            calls: rng.range(20, 100) as usize,
            think: rng.pick(&[2, 30, 150, 500].map(Duration::from_millis)),
            deeds: [2.0, 5.0, rng.pick(&[0.3, 2.0]) * resets, resets, 0.5 * resets, ttls],
            levels: match rng.index(3) {
                0 => vec![Level::Quorum],
                1 => vec![Level::One, Level::Quorum],
                _ => vec![Level::One, Level::Quorum, Level::Quorum, Level::All],
            },
            is_strict: rng.chance(0.4),
            serial: Default::default(),
            transactions: 0.0,
            holders: 0,
            plain: rng.pick(&[0.0, 0.4]),
            is_stepped,
            is_exact: false,
            places: 0,
            skew: Duration::ZERO,
            stages: Vec::new(),
        };
        if variant == Variant::Fractions || variant != Variant::Ordinary && rng.chance(0.5) {
            commands.places = rng.pick(&[1, 5, 17]);
        }
        match variant {
            Variant::Ordinary | Variant::Fractions | Variant::All => {}
            Variant::Serial => {
                commands.serial.fill(1.0);
                // Coordinators must meet each other, and reads must meet open turns.
                (commands.sessions, commands.plain) = (rng.pick(&[2, 3, 6]), 0.0);
                commands.deeds[0] = rng.pick(&[2.0, 10.0]);
                // The lease takes the last of the keys that are known to share the slot.
                if commands.types.len() + 1 < KEYS_PER_SLOT_MAX {
                    commands.holders = rng.pick(&[0, 2, 3]);
                    commands.skew = Duration::from_millis(rng.pick(&[0, 0, 20, 1_000]));
                }
                // Without faults no call may fail, so a timeout must last for many turns.
                if faults_of == Profile::Calm {
                    let (least, most) = mix.disks.sync;
                    mix.disks.sync = (least.min(CALM_FSYNC_MICROS), most.min(CALM_FSYNC_MICROS));
                }
            }
            Variant::SeveralTypes => {
                commands.members = commands.members.min(2);
                commands.types.iter_mut().for_each(|types| *types = draw_several_types(rng));
            }
            Variant::Skew => commands.skew = Duration::from_millis(rng.pick(&[20, 200, 1_000])),
            Variant::Directed(plot) => {
                if plot == Plot::Expiry {
                    commands.skew = Duration::from_millis(rng.pick(&[0, 0, 50, 300]));
                }
                commands = mix.direct(rng, plot, commands);
            }
        }
        mix.commands = Some(commands);
        mix
    }
}

fn draw_several_types(rng: &mut SimRng) -> Vec<DataType> {
    let mut types = DataType::ALL.to_vec();
    rng.shuffle(&mut types);
    types.truncate(rng.pick(&[2, 2, 3, 4]));
    types.sort_unstable();
    types
}
