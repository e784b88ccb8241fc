//! Repeats a request with an exponential backoff, for the commands that work through many keys.
//!
//! The client's `retry_for` is limited by time. These retries are limited by their number, so that
//! a request is also repeated after a long timeout.

use std::time::Duration;

use ringdove_client::RequestError;
use ringdove_io::rt;
use ringdove_protocol::wire::FailureCode;

/// The usual number of attempts at a request.
pub(in crate::cli) const ATTEMPTS: u32 = 6;

/// The pause after an attempt. They are numbered from 1.
pub(in crate::cli) fn backoff(attempt: u32) -> Duration {
    Duration::from_millis(50) * 2_u32.saturating_pow(attempt - 1)
}

/// Makes attempts until one succeeds, fails with an error that is not transient, or is the last.
pub(in crate::cli) async fn retried<T, F: Future<Output = Result<T, RequestError>>>(
    attempts: u32,
    is_transient: impl Fn(&RequestError) -> bool,
    attempt: impl Fn() -> F,
) -> Result<T, RequestError> {
    for number in 1..attempts {
        match attempt().await {
            Err(error) if is_transient(&error) => rt::sleep(backoff(number)).await,
            ended => return ended,
        }
    }
    attempt().await
}

/// Whether to retry a request that is idempotent, and so may be repeated after any unknown outcome.
pub(in crate::cli) fn retryable_if_idempotent(error: &RequestError) -> bool {
    error.retryable() || error.may_have_applied()
}

/// Whether a request was refused because too few replicas are reachable.
pub(in crate::cli) fn lacks_quorum(error: &RequestError) -> bool {
    matches!(error, RequestError::Refused(reason) if reason.code() == FailureCode::LevelNotMet)
}

#[test]
fn only_transient_errors_are_retried_and_only_up_to_the_limit() {
    for (is_transient, expected) in [(true, 3), (false, 1)] {
        let made = std::cell::Cell::new(0);
        let fail = || async {
            made.set(made.get() + 1);
            Err::<(), _>(RequestError::Broken(String::new()))
        };
        assert!(rt::block_on(retried(3, |_| is_transient, fail)).is_err());
        assert_eq!(made.get(), expected);
    }
}
