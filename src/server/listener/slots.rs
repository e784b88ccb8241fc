//! Limits the number of connections that are no clients: those in their handshake, and observers.
//!
//! Further callers wait. They can interrupt the oldest connection, so that one which is idle cannot
//! keep them out.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use async_channel::{Receiver, Sender, bounded};
use futures_lite::FutureExt;
use ringdove_io::rt;

/// How often a waiting caller looks for a connection to interrupt.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// Tells a connection's task to close it. Clones share their state.
#[derive(Debug, Clone)]
pub(super) struct Interrupt {
    sender: Sender<Infallible>,
    receiver: Receiver<Infallible>,
}

impl Interrupt {
    pub(super) fn new() -> Self {
        let (sender, receiver) = bounded(1);
        Interrupt { sender, receiver }
    }

    /// Waits until another caller needs the connection's slot.
    pub(super) async fn wait(&self) {
        let _ = self.receiver.recv().await;
    }
}

/// A semaphore whose holders can be interrupted. Clones share their state.
#[derive(Debug, Clone)]
pub(super) struct Slots {
    /// The channel has one item for each slot that is taken.
    taken: Sender<()>,
    freed: Receiver<()>,
    holders: Arc<Mutex<Holders>>,
    /// A holder is not interrupted until it has had its slot for this long.
    grace: Duration,
}

#[derive(Debug, Default)]
struct Holders {
    next_number: u64,
    /// Those that have not been interrupted, the oldest first.
    by_number: BTreeMap<u64, Holder>,
}

#[derive(Debug)]
struct Holder {
    since: Instant,
    interrupt: Interrupt,
}

/// One of the [`Slots`], which is freed when it is dropped.
pub(super) struct Slot {
    slots: Slots,
    number: u64,
}

impl Slots {
    /// `limit` must be at least 1.
    pub(super) fn new(limit: usize, grace: Duration) -> Self {
        let (taken, freed) = bounded(limit);
        Slots { taken, freed, holders: Arc::default(), grace }
    }

    fn holders(&self) -> MutexGuard<'_, Holders> {
        self.holders.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for a slot for the connection of `interrupt`. While `may_interrupt` holds, it interrupts
    /// the oldest holder to get one.
    pub(super) async fn acquire(
        &self,
        interrupt: &Interrupt,
        may_interrupt: impl Fn() -> bool,
    ) -> Slot {
        let make_room = async {
            loop {
                if may_interrupt() {
                    self.interrupt_oldest();
                }
                rt::sleep(RETRY_INTERVAL).await;
            }
        };
        // Sending cannot fail, because `self` has a receiver.
        let _ = self.taken.send(()).or(make_room).await;
        let mut holders = self.holders();
        let number = holders.next_number;
        holders.next_number += 1;
        let holder = Holder { since: Instant::now(), interrupt: interrupt.clone() };
        holders.by_number.insert(number, holder);
        Slot { slots: self.clone(), number }
    }

    fn interrupt_oldest(&self) {
        let mut holders = self.holders();
        if let Some(oldest) = holders.by_number.first_entry()
            && oldest.get().since.elapsed() >= self.grace
        {
            oldest.remove().interrupt.sender.close();
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.slots.holders().by_number.remove(&self.number);
        let _ = self.slots.freed.try_recv();
    }
}

#[cfg(test)]
mod tests {
    use futures_lite::future::poll_once;

    use super::*;

    #[test]
    fn a_waiting_caller_interrupts_the_oldest_holder_only_if_it_may() {
        let interrupted = |grace, may_interrupt| {
            rt::block_on(async {
                let slots = Slots::new(2, grace);
                let callers = [Interrupt::new(), Interrupt::new(), Interrupt::new()];
                let oldest = slots.acquire(&callers[0], || true).await;
                let _newest = slots.acquire(&callers[1], || true).await;
                assert!(poll_once(slots.acquire(&callers[2], || may_interrupt)).await.is_none());
                drop(oldest);
                slots.acquire(&callers[2], || false).await;
                callers.map(|it| it.sender.is_closed())
            })
        };
        assert_eq!(interrupted(Duration::ZERO, true), [true, false, false]);
        assert_eq!(interrupted(Duration::ZERO, false), [false; 3]);
        assert_eq!(interrupted(Duration::MAX, true), [false; 3]);
    }
}
