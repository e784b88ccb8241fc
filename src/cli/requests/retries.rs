//! Repeats a request with an exponential backoff, for the commands that work through many keys.
//!
//! The client's `retry_for` is limited by time. These retries are limited by their number, so that
//! a request is also repeated after a long timeout.

use std::time::Duration;

use ringdove_client::RequestError;
use ringdove_io::rt;

const FIRST_PAUSE: Duration = Duration::from_millis(50);

/// The attempts at one request.
#[derive(Debug)]
pub(in crate::cli) struct Retries {
    /// The number of the current attempt, from 1.
    pub(in crate::cli) attempt: u32,
    attempts_max: u32,
}

impl Retries {
    pub(in crate::cli) const DEFAULT: Self = Retries::with_attempts(6);

    pub(in crate::cli) const fn with_attempts(attempts_max: u32) -> Self {
        Retries { attempt: 1, attempts_max }
    }

    /// Pauses before the next attempt. Returns `false` at once if none is left.
    pub(in crate::cli) async fn next(&mut self) -> bool {
        let is_left = self.attempt < self.attempts_max;
        if is_left {
            self.pause(Duration::MAX).await;
        }
        is_left
    }

    /// Pauses for at most `longest`, however many attempts have been made.
    pub(in crate::cli) async fn pause(&mut self, longest: Duration) {
        rt::sleep(longest.min(FIRST_PAUSE * 2_u32.saturating_pow(self.attempt - 1))).await;
        self.attempt += 1;
    }

    /// Makes attempts until one succeeds, fails with an error that is not transient, or is the last.
    pub(in crate::cli) async fn run<T, F: Future<Output = Result<T, RequestError>>>(
        mut self,
        is_transient: fn(&RequestError) -> bool,
        attempt: impl Fn() -> F,
    ) -> Result<T, RequestError> {
        loop {
            let error = match attempt().await {
                Ok(done) => return Ok(done),
                Err(error) => error,
            };
            if !(is_transient(&error) && self.next().await) {
                return Err(error);
            }
        }
    }
}

/// Whether to retry a request that is idempotent, and so may be repeated after any unknown outcome.
pub(in crate::cli) fn retryable_if_idempotent(error: &RequestError) -> bool {
    error.retryable() || error.may_have_applied()
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn only_transient_errors_are_retried_and_only_up_to_the_limit() {
        let attempts = |is_transient, error: RequestError| {
            let made = Cell::new(0);
            let fail = || async {
                made.set(made.get() + 1);
                Err::<(), _>(error.clone())
            };
            let ended = rt::block_on(Retries::with_attempts(3).run(is_transient, fail));
            assert_eq!(ended, Err(error));
            made.get()
        };
        let retryable: fn(&RequestError) -> bool = RequestError::retryable;
        assert_eq!(attempts(retryable, RequestError::Broken(String::new())), 3);
        assert_eq!(attempts(retryable, RequestError::Undecided(String::new())), 1);
        assert_eq!(attempts(retryable_if_idempotent, RequestError::Undecided(String::new())), 3);
    }
}
