//! The mix of the profile `all`, in which every feature is used on the same keys.
//!
//! Not here: the workload of commands that it builds on (`commands`).

use std::time::Duration;

use super::commands::Variant;
use super::stages::Plot;
use super::{KEYS_PER_SLOT_MAX, Mix, Profile, WatchMix};
use crate::random::SimRng;

/// The most calls of a history with random faults. Many short histories find more than few long
/// ones.
const CALLS_MAX: usize = 40;

/// The client that lists and exports keys.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ListMix {
    /// The most listings.
    pub(crate) listings: usize,
    /// The mean time between two listings.
    pub(crate) think: Duration,
    /// Whether a listing covers all tokens. Otherwise it covers a few slots around that of the
    /// keys, which costs far less.
    pub(crate) is_whole: bool,
    /// How likely a listing is an export, which reads each key that it finds.
    pub(crate) exports: f64,
}

impl Mix {
    /// Draws a mix with commands, and adds all other clients and short pauses to it.
    pub(super) fn draw_with_all(seed: u64, nodes: Option<usize>) -> Mix {
        let variant = match seed % 10 {
            0 => Variant::Directed(Plot::StaleTtl),
            5 => Variant::Directed(Plot::PagedPull),
            _ => Variant::All,
        };
        let mut mix = Mix::draw_with_commands(seed, nodes, variant);
        let rng = &mut SimRng::new(seed, "all mix");
        let commands = mix.commands.as_mut().expect("it was drawn with commands");
        commands.transactions = rng.pick(&[0.2, 0.6]);
        // Stages need the calls and the faults that they name, and no others.
        match variant {
            Variant::Directed(Plot::PagedPull) => {
                commands.serial.fill(1.0);
                commands.transactions = 1.0;
            }
            Variant::Directed(_) => commands.transactions = 0.0,
            _ => {
                commands.serial.fill_with(|| rng.pick(&[0.0, 0.3, 0.3, 1.0]));
                commands.calls = commands.calls.min(CALLS_MAX);
                commands.skew = Duration::from_millis(rng.pick(&[0, 0, 20, 200]));
                if commands.types.len() + 1 < KEYS_PER_SLOT_MAX {
                    commands.holders = rng.pick(&[0, 0, 0, 2]);
                }
                // A pause can make a call fail, which a history without faults does not allow.
                if commands.faults_of == Profile::Calm {
                    commands.faults_of = Profile::Splits;
                }
                mix.short_pauses =
                    rng.pick(&[None, Some(700), Some(2_000)]).map(Duration::from_millis);
                mix.config.page_bytes = rng.pick(&[1, 1, 200, 1 << 20]);
            }
        }
        let is_whole = variant == Variant::All && rng.chance(0.1);
        if !is_whole {
            mix.config.list_steps = rng.pick(&[3, 16, 64]);
        }
        mix.lists = Some(ListMix {
            listings: if is_whole { 4 } else { 40 },
            think: Duration::from_millis(rng.pick(&[50, 150, 400])),
            is_whole,
            exports: rng.pick(&[0.0, 0.2]),
        });
        mix.watches = Some(WatchMix {
            watchers: rng.pick(&[0, 1]),
            typed_watchers: rng.pick(&[0, 1, 2]),
            consumers: rng.pick(&[0, 1]),
            wait: Duration::from_secs(rng.pick(&[2, 4])),
        });
        mix
    }
}
