//! Sends the requests of one stream, and retries them through the failure of a node.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ringdove_io::rt;
use ringdove_protocol::wire::{Request, Response};

use crate::backoff::Backoff;
use crate::pool::Reservation;
use crate::{Client, ClientOptions, RequestError};

/// The least time from a request whose answer had no news to the next one. A node may end a wait
/// early, and must not be asked in a busy loop then.
const IDLE_INTERVAL_MIN: Duration = Duration::from_millis(10);

/// A client for one wait at a time.
#[derive(Debug)]
pub(super) struct Waiter {
    pub(super) client: Client,
    reservation: Reservation,
    /// Whether the last request has failed.
    is_failing: bool,
    sent_at: Instant,
}

impl Waiter {
    pub(super) fn new<E: From<RequestError>>(client: &Client<E>, timeout: Duration) -> Self {
        let reservation = client.pool.waits.reserve(&client.pool);
        let pool = Arc::clone(reservation.pool());
        let options = Arc::new(ClientOptions { timeout, ..(*client.options).clone() });
        let client = Client { pool, options, ..client.with_error_type() };
        Waiter { client, reservation, is_failing: false, sent_at: Instant::now() }
    }

    /// Sends a request that may wait. It fails if a retry cannot help, or if retries have failed
    /// for as long as the timeout.
    pub(super) async fn ask(&mut self, request: Request) -> Result<Response, RequestError> {
        let (mut backoff, mut failing_since) = (Backoff::new(), None);
        loop {
            let mut request = request.clone();
            // An answer without a wait shows at once that the failure is over.
            if self.is_failing {
                request.limit_wait(0);
            }
            let wait = Duration::from_millis(request.wait_ms().unwrap_or(0).into());
            self.sent_at = Instant::now();
            self.reservation.busy_until = Some(self.sent_at + wait);
            let answer = self.client.execute(request).await;
            (self.reservation.busy_until, self.is_failing) = (None, answer.is_err());
            let since = *failing_since.get_or_insert_with(Instant::now);
            match answer {
                Err(error)
                    if error.retryable() && since.elapsed() < self.client.options.timeout =>
                {
                    rt::sleep(backoff.pause()).await;
                }
                answer => return answer,
            }
        }
    }

    /// Pauses after an answer without news, if it came at once.
    pub(super) async fn pace(&self) {
        if let Some(pause) = IDLE_INTERVAL_MIN.checked_sub(self.sent_at.elapsed()) {
            rt::sleep(pause).await;
        }
    }
}
