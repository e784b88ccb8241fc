//! What the clients of counters and collections do, in the profile `types`.

use std::time::Duration;

use ringdove::types::DataType;
use ringdove::wire::Level;

use super::{Fault, Mix, Profile};
use crate::random::SimRng;

/// The profiles whose faults a run of `types` draws from.
const FAULTS_OF: [Profile; 12] = [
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

/// The workload of commands. It runs beside that of plain keys, in one of their slots.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct CommandMix {
    /// The profile that the run's faults come from.
    pub(crate) faults_of: Profile,
    /// The type of each key.
    pub(crate) types: Vec<DataType>,
    /// How many members a collection has at most.
    pub(crate) members: usize,
    pub(crate) sessions: usize,
    /// The total number of calls.
    pub(crate) calls: usize,
    /// The mean time between two calls of a client.
    pub(crate) think: Duration,
    /// The weights of: read, increment, write, remove a member, delete the key, change its TTL.
    pub(crate) deeds: [f64; 6],
    /// The levels to choose from.
    pub(crate) levels: Vec<Level>,
    /// Whether all writes use strict quorums of the whole cluster, whatever the level of reads.
    pub(crate) is_strict: bool,
    /// How likely a call is a plain get, overwrite or renewal, where one has the same meaning.
    pub(crate) plain: f64,
    /// Whether `members_per_step` is so small that a request takes several steps.
    pub(crate) is_stepped: bool,
}

impl Mix {
    /// Draws the mix of another profile, and adds commands to it.
    pub(super) fn draw_with_commands(seed: u64, nodes: Option<usize>) -> Mix {
        let rng = &mut SimRng::new(seed, "commands mix");
        let faults_of = rng.pick(&FAULTS_OF);
        let mut mix = Mix::draw(seed, nodes, faults_of);
        let plain = &mut mix.workload;
        (plain.slots, plain.keys_per_slot, plain.ops) = (1, 1, plain.ops / 8);
        // The observer attributes a dot without a value to the plain delete or renewal in flight.
        (plain.kinds[4], plain.kinds[5], plain.ttls, plain.renewals) = (0.0, 0.0, 0.0, 0.0);
        let resets = rng.pick(&[0.0, 0.3, 1.0, 1.0]);
        let ttls = rng.pick(&[0.0, 0.0, 1.5]);
        if ttls > 0.0 {
            // The checkers of expiry know only one time.
            let weights = Fault::ALL.iter().zip(&mut mix.faults);
            weights.filter(|(fault, _)| **fault == Fault::Clock).for_each(|(_, it)| *it = 0.0);
            // A TTL record whose writer had seen a dot that is lost stays until that actor is
            // folded.
            if !matches!(faults_of, Profile::Calm | Profile::Splits) {
                mix.retirement.get_or_insert(Duration::from_secs(1));
            }
        }
        let is_stepped = rng.chance(0.3);
        if is_stepped {
            mix.config.members_per_step = rng.pick(&[2, 3, 5]);
        }
        let types = [DataType::String, DataType::Hash];
        let types = [&types[..], &DataType::ALL[..]].concat();
        mix.commands = Some(CommandMix {
            faults_of,
            types: (0..rng.pick(&[1, 1, 2, 3])).map(|_| rng.pick(&types)).collect(),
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
            plain: rng.pick(&[0.0, 0.4]),
            is_stepped,
        });
        mix
    }
}
