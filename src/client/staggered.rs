//! Staggered parallel attempts, of which the first success counts.
//!
//! Each attempt starts when the one before it has failed, or has run for a fixed delay. So an
//! attempt that hangs costs only that delay, and does not use up the time of the others. Not here:
//! the attempts themselves (`dial`, `pool`).

use std::collections::VecDeque;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use ringdove_io::rt;

type Attempt<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Attempts that start one after the other and then run concurrently.
pub(super) struct Staggered<'a, T> {
    waiting: VecDeque<Attempt<'a, T>>,
    running: Vec<Attempt<'a, T>>,
    pause: Duration,
}

impl<'a, T> Staggered<'a, T> {
    /// Prepares the attempts; none runs before [`Staggered::next`] is called. `pause` is the delay
    /// after which the next one starts, too.
    pub(super) fn new<A>(attempts: impl Iterator<Item = A>, pause: Duration) -> Self
    where
        A: Future<Output = T> + Send + 'a,
    {
        let waiting = attempts.map(|attempt| Box::pin(attempt) as Attempt<'a, T>).collect();
        Staggered { waiting, running: Vec::new(), pause }
    }

    /// Starts one more attempt and waits until any attempt ends. Returns `None` when all have
    /// ended. Call it again if the result is a failure. Dropping `self` cancels the remaining
    /// attempts.
    pub(super) async fn next(&mut self) -> Option<T> {
        loop {
            self.running.extend(self.waiting.pop_front());
            if self.running.is_empty() {
                return None;
            }
            let ended = first_of(&mut self.running);
            if self.waiting.is_empty() {
                return Some(ended.await);
            }
            if let Ok(ended) = rt::timeout(self.pause, ended).await {
                return Some(ended);
            }
        }
    }
}

/// Waits until one of the running attempts ends, and removes it.
async fn first_of<T>(running: &mut Vec<Attempt<'_, T>>) -> T {
    poll_fn(|context| {
        for at in 0..running.len() {
            if let Poll::Ready(ended) = running[at].as_mut().poll(context) {
                drop(running.swap_remove(at));
                return Poll::Ready(ended);
            }
        }
        Poll::Pending
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::pending;

    #[test]
    fn one_that_hangs_holds_up_no_other() {
        rt::block_on(async {
            let attempts = [None, Some(1), None, Some(2)].into_iter().map(|result| async move {
                match result {
                    Some(result) => result,
                    None => pending().await,
                }
            });
            let mut attempts = Staggered::new(attempts, Duration::from_millis(1));
            assert_eq!(attempts.next().await, Some(1));
            assert_eq!(attempts.next().await, Some(2));
        });
    }

    #[test]
    fn after_a_failure_the_next_starts_at_once() {
        let attempts = (0..3).map(|number| async move { number });
        let mut attempts = Staggered::new(attempts, Duration::MAX);
        rt::block_on(async {
            for number in 0..3 {
                assert_eq!(attempts.next().await, Some(number));
            }
            assert_eq!(attempts.next().await, None);
        });
    }
}
