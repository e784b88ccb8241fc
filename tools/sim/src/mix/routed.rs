//! The mixes of the profiles `routed` and `races`, in which commands go to the preferred replica of their key.
//!
//! The profiles that it draws from have `--coordinator any` in some of their histories.

use std::time::Duration;

use ringdove_protocol::ring::CoordinatorChoice;
use ringdove_protocol::wire::Level;

use super::commands::Variant;
use super::{COPIES, Mix, Profile};
use crate::random::SimRng;

/// The profiles whose clients and faults a history draws from.
const BASES: [Profile; 10] = [
    Profile::All,
    Profile::All,
    Profile::All,
    Profile::Types,
    Profile::Types,
    Profile::Serial,
    Profile::Mixed,
    Profile::Renewals,
    Profile::Zones,
    Profile::Sites,
];

impl Mix {
    /// Draws the mix of another profile, or for every fifth seed one without faults.
    pub(super) fn draw_routed(seed: u64, nodes: Option<usize>) -> Mix {
        let rng = &mut SimRng::new(seed, "routed mix");
        let mut mix = match seed % 5 {
            0 => Mix::draw_exact(seed, nodes, rng),
            _ => Mix::draw(seed, nodes, rng.pick(&BASES)),
        };
        // The stages of a directed history choose the coordinators of their calls.
        if mix.commands.as_ref().is_some_and(|commands| !commands.stages.is_empty()) {
            mix = Mix::draw_with_commands(seed, nodes, Variant::Ordinary);
        }
        Mix { coordinator: CoordinatorChoice::Preferred, ..mix }
    }

    /// Keys that often have two coordinators, and reads that meet writes which few replicas have. No
    /// process crashes, and nothing resets a counter, so the checkers excuse little.
    pub(super) fn draw_races(seed: u64, nodes: Option<usize>) -> Mix {
        let rng = &mut SimRng::new(seed, "races mix");
        let drawn = Mix::draw_with_commands(seed, nodes, Variant::Ordinary).commands;
        let mut commands = drawn.expect("it was drawn with commands");
        let nodes = nodes.unwrap_or_else(|| rng.pick(&[COPIES, COPIES, 5]));
        let mut mix = Mix::draw(seed, Some(nodes), Profile::Splits);
        let levels = vec![Level::One, Level::Quorum, Level::Quorum, Level::Quorum];
        mix.make_room_for_commands();
        mix.workload.ops = 120;
        mix.workload.sessions = 4;
        mix.workload.kinds = [6.0, 1.0, 0.2, 1.0, 0.0, 0.0];
        mix.workload.think = Duration::from_millis(20);
        mix.workload.levels.clone_from(&levels);
        (mix.mistake, mix.restart_all) = (rng.pick(&[0.1, 0.2]), false);
        commands.faults_of = Profile::Splits;
        commands.is_stepped = false;
        commands.members = 1;
        commands.sessions = 6;
        commands.calls = 120;
        commands.think = Duration::from_millis(rng.pick(&[5, 30]));
        commands.deeds = [2.0, 3.0, 0.0, 0.0, 0.0, 0.0];
        commands.levels = levels;
        Mix { commands: Some(commands), coordinator: CoordinatorChoice::Preferred, ..mix }
    }

    /// A healthy cluster in which many clients write the same keys at once, through all nodes.
    pub(super) fn draw_exact(seed: u64, nodes: Option<usize>, rng: &mut SimRng) -> Mix {
        let variant = rng.pick(&[Variant::Ordinary, Variant::Fractions, Variant::SeveralTypes]);
        let drawn = Mix::draw_with_commands(seed, nodes, variant).commands;
        let mut commands = drawn.expect("it was drawn with commands");
        let nodes = nodes.unwrap_or_else(|| rng.pick(&[COPIES, COPIES, 4, 5]));
        let mut mix = Mix::draw(seed, Some(nodes), Profile::Calm);
        mix.make_room_for_commands();
        // All calls must have ended before the first TTL does.
        mix.disks.sync = rng.pick(&[(100, 1_000), (1_000, 5_000)]);
        mix.disks.read = (50, 500);
        mix.conditions.delay.1 = mix.conditions.delay.1.min(5_000);
        if commands.is_stepped {
            mix.config.members_per_step = rng.pick(&[2, 3, 5]);
            mix.config.members_per_write = mix.config.members_per_step;
        } else {
            commands.serial.fill_with(|| rng.pick(&[0.0, 0.3, 0.6]));
            commands.transactions = rng.pick(&[0.0, 0.3]);
        }
        commands.faults_of = Profile::Calm;
        commands.is_exact = true;
        commands.sessions = rng.pick(&[3, 6]);
        commands.calls = commands.calls.min(60);
        commands.think = Duration::from_millis(rng.pick(&[1, 5]));
        commands.deeds = [1.0, 4.0, 2.0, 1.0, 1.5, rng.pick(&[0.0, 1.5])];
        commands.levels = vec![Level::Quorum];
        commands.plain = 0.4;
        Mix { commands: Some(commands), ..mix }
    }
}
