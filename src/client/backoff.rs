//! Exponential backoff with jitter, for requests that the client repeats by itself.

use std::time::Duration;

/// The first pause, and the longest.
const PAUSE_RANGE: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(1));

/// The pauses between the attempts of one request.
#[derive(Debug)]
pub(super) struct Backoff {
    limit: Duration,
}

impl Backoff {
    pub(super) fn new() -> Self {
        Backoff { limit: PAUSE_RANGE.0 }
    }

    /// The next pause. It is random, so that clients which failed together do not retry together.
    pub(super) fn pause(&mut self) -> Duration {
        let pause = self.limit.mul_f64(rand::random_range(0.5..=1.0));
        self.limit = PAUSE_RANGE.1.min(self.limit * 2);
        pause
    }
}
