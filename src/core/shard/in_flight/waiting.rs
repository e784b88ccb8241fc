//! The request waiting list: requests that wait for answers, by request ID, each with a timer.
//! Every part of the shard has its own list.
//!
//! Invariant: a waiting request has exactly one timer. Request IDs start at a random number in
//! every process, so an answer to a request of an earlier process matches nothing. Not here: what
//! the requests wait for.

use std::collections::BTreeSet;
use std::time::Duration;

use foldhash::HashMap;

use super::fault::scheduling_fault;
use crate::shard::flow_control::room::LARGE_BYTES;

/// The number of requests for which an empty list keeps its memory.
const IDLE_CAPACITY: usize = 1 << 11;

/// The source of a shard's request IDs. All lists share it, so an ID is in at most one list.
#[derive(Debug)]
pub(in crate::shard) struct RequestIds(pub(in crate::shard) u64);

impl RequestIds {
    /// Returns an ID that this process has not used before.
    pub(in crate::shard) fn draw(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(1);
        self.0
    }
}

#[derive(Debug)]
struct Waiter<T> {
    wake: Duration,
    bytes: u64,
    /// `None` while the request is being worked on.
    request: Option<T>,
}

/// The waiting requests of one part.
#[derive(Debug)]
pub(in crate::shard) struct Waiting<T> {
    /// Boxed, because a request may have hundreds of bytes. Nothing depends on their order here,
    /// which differs from one process to the next.
    waiters: HashMap<u64, Box<Waiter<T>>>,
    wakes: BTreeSet<(Duration, u64)>,
    bytes: u64,
    /// The part of `bytes` that small requests hold.
    small_bytes: u64,
}

/// The bytes of a request if it is small, and otherwise 0.
fn if_small(bytes: u64) -> u64 {
    if bytes < LARGE_BYTES { bytes } else { 0 }
}

impl<T> Default for Waiting<T> {
    fn default() -> Self {
        Waiting { waiters: HashMap::default(), wakes: BTreeSet::new(), bytes: 0, small_bytes: 0 }
    }
}

impl<T> Waiting<T> {
    /// Registers a request that the caller is still working on, as if it had been taken. `wake` is
    /// its timer, and `bytes` the memory that it holds.
    pub(in crate::shard) fn begin(&mut self, id: u64, wake: Duration, bytes: u64) {
        let before = self.waiters.insert(id, Box::new(Waiter { wake, bytes, request: None }));
        assert!(before.is_none(), "a request id is given once");
        self.wakes.insert((wake, id));
        self.bytes += bytes;
        self.small_bytes += if_small(bytes);
    }

    /// Adds a request under a new ID. `wake` is its timer, and `bytes` the memory that it holds.
    pub(in crate::shard) fn insert(&mut self, id: u64, wake: Duration, bytes: u64, request: T) {
        self.begin(id, wake, bytes);
        self.restore(id, request);
    }

    /// Whether there is a request with this ID.
    pub(in crate::shard) fn has(&self, id: u64) -> bool {
        self.waiters.contains_key(&id)
    }

    /// The request with this ID, unless it has been taken.
    pub(in crate::shard) fn get(&self, id: u64) -> Option<&T> {
        self.waiters.get(&id)?.request.as_ref()
    }

    /// Takes a request out to work on it. Its ID and timer stay registered, and the caller must
    /// follow with [`Waiting::restore`] or [`Waiting::remove`].
    pub(in crate::shard) fn take(&mut self, id: u64) -> Option<T> {
        self.waiters.get_mut(&id)?.request.take()
    }

    /// [`Waiting::take`] for a request that the caller's own records name, and that must be there.
    #[track_caller]
    pub(in crate::shard) fn take_known(&mut self, id: u64) -> Option<T> {
        let request = self.take(id);
        if request.is_none() {
            scheduling_fault("a waiting request is missing");
        }
        request
    }

    /// Takes the request with the earliest timer, with its ID, if that timer is due.
    pub(in crate::shard) fn take_due(&mut self, now: Duration) -> Option<(u64, T)> {
        loop {
            let (_, id) = self.next().filter(|(wake, _)| *wake <= now)?;
            match self.take_known(id) {
                Some(request) => return Some((id, request)),
                // A timer without a request would be due for ever.
                None => self.remove(id),
            }
        }
    }

    /// Puts back a request that was taken.
    pub(in crate::shard) fn restore(&mut self, id: u64, request: T) {
        match self.waiters.get_mut(&id) {
            Some(waiter) if waiter.request.is_none() => waiter.request = Some(request),
            Some(_) => scheduling_fault("a request was put back twice"),
            None => scheduling_fault("a request was put back after its end"),
        }
    }

    /// Gives a request that was taken a new ID, and returns it. Answers under the old ID then match
    /// nothing.
    pub(in crate::shard) fn change_id(&mut self, id: u64, new: u64) -> u64 {
        let Some(waiter) = self.waiters.remove(&id) else {
            scheduling_fault("a request got a new ID after its end");
            return new;
        };
        self.wakes.remove(&(waiter.wake, id));
        self.wakes.insert((waiter.wake, new));
        self.waiters.insert(new, waiter);
        new
    }

    /// Removes a request and its timer.
    pub(in crate::shard) fn remove(&mut self, id: u64) {
        if let Some(waiter) = self.waiters.remove(&id) {
            self.wakes.remove(&(waiter.wake, id));
            self.bytes -= waiter.bytes;
            self.small_bytes -= if_small(waiter.bytes);
            if self.waiters.is_empty() {
                self.waiters.shrink_to(IDLE_CAPACITY);
            }
        }
    }

    /// Changes when a request's timer fires.
    pub(in crate::shard) fn rearm(&mut self, id: u64, wake: Duration) {
        if let Some(waiter) = self.waiters.get_mut(&id).filter(|waiter| waiter.wake != wake) {
            self.wakes.remove(&(waiter.wake, id));
            waiter.wake = wake;
            self.wakes.insert((wake, id));
        }
    }

    /// Adds to the bytes that a request is counted as holding.
    pub(in crate::shard) fn grow(&mut self, id: u64, bytes: u64) {
        self.resize(id, |held| held + bytes);
    }

    /// Changes the bytes that a request is counted as holding.
    pub(in crate::shard) fn resize(&mut self, id: u64, change: impl FnOnce(u64) -> u64) {
        if let Some(waiter) = self.waiters.get_mut(&id) {
            let before = waiter.bytes;
            waiter.bytes = change(before);
            self.bytes = self.bytes - before + waiter.bytes;
            self.small_bytes = self.small_bytes - if_small(before) + if_small(waiter.bytes);
        }
    }

    /// The earliest timer, with the ID of its request.
    pub(in crate::shard) fn next(&self) -> Option<(Duration, u64)> {
        self.wakes.first().copied()
    }

    /// The IDs of the requests that meet a condition, oldest first. Requests that are taken are
    /// skipped.
    pub(in crate::shard) fn ids(&self, is: impl Fn(&T) -> bool) -> Vec<u64> {
        let meets = |waiter: &Waiter<T>| waiter.request.as_ref().is_some_and(&is);
        let matching = self.waiters.iter().filter(|(_, waiter)| meets(waiter));
        let mut ids = Vec::from_iter(matching.map(|(id, _)| *id));
        ids.sort_unstable();
        ids
    }

    /// Whether any request meets a condition. Requests that are taken are skipped.
    pub(in crate::shard) fn any(&self, is: impl Fn(&T) -> bool) -> bool {
        self.waiters.values().filter_map(|waiter| waiter.request.as_ref()).any(is)
    }

    /// How many requests are on the list.
    pub(in crate::shard) fn len(&self) -> usize {
        self.waiters.len()
    }

    /// How many bytes the small requests hold.
    pub(in crate::shard) fn small_bytes(&self) -> u64 {
        self.small_bytes
    }

    /// How many bytes the requests hold.
    pub(in crate::shard) fn bytes(&self) -> u64 {
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::in_flight::fault::surviving_faults;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_request_that_was_never_put_back_holds_up_no_other_timer() {
        let mut waiting = Waiting::default();
        waiting.begin(1, SECOND, 100);
        waiting.insert(2, 2 * SECOND, 10, "due");
        waiting.insert(3, 3 * SECOND, 1, "later");
        surviving_faults(|| assert_eq!(waiting.take_due(2 * SECOND), Some((2, "due"))));
        waiting.remove(2);
        assert_eq!(waiting.take_due(2 * SECOND), None);
        assert_eq!((waiting.len(), waiting.bytes()), (1, 1));
    }

    #[test]
    fn a_request_that_has_ended_stays_ended() {
        let mut waiting = Waiting::default();
        surviving_faults(|| {
            let id = waiting.change_id(1, 2);
            waiting.restore(id, "ended");
        });
        assert_eq!((waiting.len(), waiting.next()), (0, None));
    }

    #[test]
    #[should_panic(expected = "put back after its end")]
    fn tests_do_not_survive_a_fault() {
        Waiting::default().restore(1, ());
    }
}
