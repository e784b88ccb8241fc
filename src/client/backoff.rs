//! Exponential backoff with jitter, for requests that the client repeats by itself.

use std::time::Duration;

const FIRST_PAUSE: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The pauses between the attempts of one request.
#[derive(Debug)]
pub(super) struct Backoff {
    limit: Duration,
}

impl Backoff {
    pub(super) fn new() -> Self {
        Backoff { limit: FIRST_PAUSE }
    }

    /// The next pause. It is random, so that clients which failed together do not retry together.
    pub(super) fn pause(&mut self) -> Duration {
        let pause = self.limit.mul_f64(rand::random_range(0.5..=1.0));
        self.limit = PAUSE_MAX.min(self.limit * 2);
        pause
    }
}
