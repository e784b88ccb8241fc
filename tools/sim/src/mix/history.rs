//! The mixes of the profile `history`, in which every bucket keeps history.

use std::time::Duration;

use ringdove_protocol::ring::{CLOCK_SKEW_MAX_MS, CoordinatorChoice};

use super::commands::Variant;
use super::{Fault, Mix, Profile};
use crate::random::SimRng;

/// The periods of a run. Versions are pruned during the faults unless it is the longest.
const PERIODS_MS: [u64; 4] = [2_000, 5_000, 3_600_000, 3_600_000];

/// The history that a run keeps, and the client that reads it.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct HistoryMix {
    pub(crate) period_ms: u64,
    /// The mean time between two snapshots.
    pub(crate) think: Duration,
}

impl Mix {
    /// Draws a mix with commands, and adds a history and clocks that differ.
    pub(super) fn draw_with_history(seed: u64, nodes: Option<usize>) -> Mix {
        let rng = &mut SimRng::new(seed, "history mix");
        let mut mix = match seed % 10 {
            1 | 2 | 7 => Mix::draw(seed, nodes, Profile::All),
            3 => Mix::draw_with_commands(seed, nodes, Variant::Serial),
            4 | 6 => Mix::draw_with_commands(seed, nodes, Variant::SeveralTypes),
            0 | 8 => Mix::draw_with_commands(seed, nodes, Variant::Skew),
            _ => Mix::draw_with_commands(seed, nodes, Variant::Fractions),
        };
        let commands = mix.commands.as_mut().expect("it was drawn with commands");
        commands.skew = Duration::from_millis(rng.pick(&[0, 20, 200, CLOCK_SKEW_MAX_MS]));
        // History promises nothing about clocks that jump.
        let weights = Fault::ALL.iter().zip(&mut mix.faults);
        weights.filter(|(fault, _)| **fault == Fault::Clock).for_each(|(_, it)| *it = 0.0);
        let think = Duration::from_millis(rng.pick(&[100, 400]));
        let history = HistoryMix { period_ms: rng.pick(&PERIODS_MS), think };
        Mix { coordinator: CoordinatorChoice::Preferred, history: Some(history), ..mix }
    }
}
