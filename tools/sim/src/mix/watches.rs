//! The mix of a run in which clients watch keys and follow the feed of changes.

use std::time::Duration;

use super::{Mix, Profile};
use crate::random::SimRng;

/// The profiles whose faults such a run may have.
const FAULTS_OF: [Profile; 8] = [
    Profile::Calm,
    Profile::Splits,
    Profile::Lanes,
    Profile::Crashes,
    Profile::Crashes,
    Profile::Ring,
    Profile::Led,
    Profile::Still,
];

/// The clients that wait for changes.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct WatchMix {
    /// How many clients watch one key each.
    pub(crate) watchers: usize,
    /// How many more watch a counter or a collection.
    pub(crate) typed_watchers: usize,
    /// How many clients follow the feed.
    pub(crate) consumers: usize,
    /// The longest wait of a request.
    pub(crate) wait: Duration,
}

impl Mix {
    /// Draws the mix of another profile, and adds watchers and consumers to it.
    pub(super) fn draw_with_watches(seed: u64, nodes: Option<usize>) -> Mix {
        let rng = &mut SimRng::new(seed, "watches mix");
        let mut mix = Mix::draw(seed, nodes, rng.pick(&FAULTS_OF));
        // A small journal overflows, and is dropped while a slow consumer pauses.
        mix.config.journal_bytes_max = rng.pick(&[100, 16 << 20, 16 << 20]);
        mix.config.journal_idle = rng.pick(&[1, 3600, 3600].map(Duration::from_secs));
        mix.watches = Some(WatchMix {
            watchers: rng.pick(&[2, 4, 8]),
            typed_watchers: 0,
            consumers: rng.pick(&[1, 2, 3]),
            wait: rng.pick(&[1, 4, 12].map(Duration::from_secs)),
        });
        mix
    }
}
