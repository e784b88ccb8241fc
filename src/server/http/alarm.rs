//! One timer for all time limits of a connection.
//!
//! Every request has two limits, which it almost never reaches. To start a timer for each would wake the
//! reactor's thread twice, at the cost of several system calls. So the timer is left running when a wait
//! ends, and is started again only once it has fired, or if a limit is earlier.
//!
//! Invariant: only the connection's own task waits here, because the timer wakes one task.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use futures_lite::future::Boxed;
use ringdove_io::rt;

/// When a timer fires, and the timer.
type Timer = (Instant, Boxed<()>);

/// The running timer, if there is one. Clones share it.
#[derive(Clone, Default)]
pub(super) struct Alarm(Arc<Mutex<Option<Timer>>>);

impl Alarm {
    /// Waits until a moment.
    pub(super) async fn until(&self, deadline: Instant) {
        poll_fn(|context| self.poll_until(deadline, context)).await;
    }

    fn poll_until(&self, deadline: Instant, context: &mut Context<'_>) -> Poll<()> {
        let mut running = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Poll::Ready(());
            }
            running.take_if(|(fires_at, _)| *fires_at > deadline);
            let (_, timer) = running.get_or_insert_with(|| (deadline, Box::pin(rt::sleep(left))));
            ready!(timer.as_mut().poll(context));
            *running = None;
        }
    }
}

/// A wait of hyper's.
struct Sleep(Alarm, Instant);

impl Future for Sleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        self.0.poll_until(self.1, context)
    }
}

impl hyper::rt::Sleep for Sleep {}

impl hyper::rt::Timer for Alarm {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn hyper::rt::Sleep>> {
        self.sleep_until(Instant::now() + duration)
    }

    fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn hyper::rt::Sleep>> {
        Box::pin(Sleep(self.clone(), deadline))
    }
}

#[cfg(test)]
mod tests {
    use futures_lite::future::poll_once;

    use super::*;

    #[test]
    fn a_wait_ends_at_its_own_time_whatever_timer_is_running() {
        let alarm = Alarm::default();
        let after = |ms| Instant::now() + Duration::from_millis(ms);
        rt::block_on(async {
            for abandoned in [3_600_000, 5] {
                poll_once(alarm.until(after(abandoned))).await;
                let deadline = after(30);
                alarm.until(deadline).await;
                assert!(Instant::now() >= deadline);
            }
        });
    }
}
