//! The mixes of the profile `slow`, in which one node of a healthy cluster is steadily slow.
//!
//! Not here: how such a history is run and checked (`world::slowness`).

use std::time::Duration;

use super::{COPIES, Mix, Trouble};
use crate::random::SimRng;

/// Why the node is slow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Slowness {
    /// Its process stops for `length` in each `period`. A CPU limit has the same effect.
    Pauses { length: Duration, period: Duration },
    /// Each of its fsyncs takes this much longer.
    Disk(Duration),
    /// Each message to it and from it takes this much longer.
    Link(Duration),
    /// The fsyncs of all nodes take this much longer, so none is slow.
    AllDisks(Duration),
}

/// What happens to a random node in the middle of a handover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mishap {
    Kill,
    /// Nothing passes between it and the other nodes.
    Cut,
}

/// The trouble of a history of the profile `slow`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SlowMix {
    pub(crate) slowness: Slowness,
    /// The mishaps while the node yields its keys, and while it takes them back.
    pub(crate) at_yield: Option<Mishap>,
    pub(crate) at_return: Option<Mishap>,
}

impl Mix {
    /// Draws a healthy cluster with routed commands. The last digit of the seed selects the slowness.
    pub(super) fn draw_slow(seed: u64, nodes: Option<usize>) -> Mix {
        let rng = &mut SimRng::new(seed, "slow mix");
        let ms = Duration::from_millis;
        let slowness = match seed % 5 {
            0 => Slowness::Pauses {
                length: rng.micros(50_000, 400_000),
                period: rng.micros(1_000_000, 2_000_000),
            },
            1 => Slowness::Disk(rng.micros(100_000, 150_000)),
            2 => Slowness::Link(rng.micros(50_000, 70_000)),
            3 if seed % 10 == 3 => Slowness::Pauses { length: ms(90), period: ms(100) },
            3 => Slowness::AllDisks(rng.micros(30_000, 100_000)),
            _ => rng.pick(&[
                Slowness::Pauses { length: ms(200), period: ms(1_000) },
                Slowness::Disk(ms(100)),
                Slowness::Link(ms(50)),
            ]),
        };
        let mishap = (seed % 5 == 4).then(|| rng.pick(&[Mishap::Kill, Mishap::Cut]));
        let (at_yield, at_return) = if seed % 10 == 4 { (mishap, None) } else { (None, mishap) };
        let nodes = nodes.unwrap_or_else(|| rng.pick(&[COPIES, 5]));
        let mut mix = Mix::draw_quiet_whole(seed, nodes, rng);
        mix.workload.ops = 0;
        if mishap.is_some() {
            mix.expect_faults();
        }
        let trouble = Trouble::Slow(SlowMix { slowness, at_yield, at_return });
        Mix { trouble: Some(trouble), ..mix }
    }
}
