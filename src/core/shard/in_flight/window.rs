//! The request waiting list of the fast path: a sliding window over request IDs.
//!
//! IDs ascend, so the requests are kept in a ring buffer, and an ID gives the index without a
//! search. The window cannot slide past its oldest request, so one that has waited too long must be
//! evicted.
//!
//! Invariant: no request is forgotten, because [`Window::take_due`] returns each one whose timer
//! has fired. Not here: the requests on the slow path (`waiting`).

use std::collections::VecDeque;
use std::time::Duration;

/// The widest range of IDs that a window spans. All requests of the shard draw IDs, so the span can
/// be much larger than the number of requests in the window.
const ID_SPAN_MAX: u64 = 1 << 16;
/// The capacity to which an empty window shrinks.
const IDLE_CAPACITY: usize = 1 << 12;

#[derive(Debug)]
struct Waiter<T> {
    wake: Duration,
    bytes: u32,
    request: T,
}

/// The fast-path requests of one kind.
#[derive(Debug)]
pub(in crate::shard) struct Window<T> {
    /// The request ID at the front of `waiters`.
    first: u64,
    waiters: VecDeque<Option<Waiter<T>>>,
    len: usize,
    bytes: u64,
    /// No timer fires before this time. It may be the timer of a request that has finished, because
    /// finding the true minimum would need a scan.
    earliest: Duration,
}

impl<T> Default for Window<T> {
    fn default() -> Self {
        let waiters = VecDeque::new();
        Window { first: 0, waiters, len: 0, bytes: 0, earliest: Duration::MAX }
    }
}

impl<T> Window<T> {
    /// Adds a request under the newest ID. `wake` is its timer, and `bytes` the memory that it
    /// holds.
    pub(in crate::shard) fn insert(&mut self, id: u64, wake: Duration, bytes: u32, request: T) {
        if self.waiters.is_empty() {
            self.first = id;
        }
        let place = id.wrapping_sub(self.first) as usize;
        // IDs that went to other requests leave empty entries.
        self.waiters.resize_with(place, || None);
        self.waiters.push_back(Some(Waiter { wake, bytes, request }));
        self.len += 1;
        self.bytes += u64::from(bytes);
        self.earliest = self.earliest.min(wake);
    }

    /// Returns the oldest request if it must be evicted before `id` fits into the window.
    pub(in crate::shard) fn must_evict(&self, id: u64) -> Option<u64> {
        let far = id.wrapping_sub(self.first) >= ID_SPAN_MAX;
        (far && !self.waiters.is_empty()).then_some(self.first)
    }

    fn position(&self, id: u64) -> Option<usize> {
        let place = id.wrapping_sub(self.first);
        (place < self.waiters.len() as u64).then_some(place as usize)
    }

    /// The request with this ID.
    pub(in crate::shard) fn get(&self, id: u64) -> Option<&T> {
        self.waiters[self.position(id)?].as_ref().map(|place| &place.request)
    }

    /// The request with this ID, to be changed.
    pub(in crate::shard) fn get_mut(&mut self, id: u64) -> Option<&mut T> {
        let place = self.position(id)?;
        self.waiters[place].as_mut().map(|place| &mut place.request)
    }

    /// Removes a request, and returns it with its timer.
    pub(in crate::shard) fn remove(&mut self, id: u64) -> Option<(T, Duration)> {
        let place = self.position(id)?;
        let Waiter { request, wake, bytes } = self.waiters[place].take()?;
        self.len -= 1;
        self.bytes -= u64::from(bytes);
        // The window slides up to the oldest request that is left.
        while let Some(None) = self.waiters.front() {
            self.waiters.pop_front();
            self.first = self.first.wrapping_add(1);
        }
        if self.len == 0 {
            self.earliest = Duration::MAX;
            self.waiters.shrink_to(IDLE_CAPACITY);
        }
        Some((request, wake))
    }

    /// How many requests are in the window.
    pub(in crate::shard) fn len(&self) -> usize {
        self.len
    }

    /// How many bytes the requests hold.
    pub(in crate::shard) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// When [`Window::take_due`] must be called next.
    pub(in crate::shard) fn next(&self) -> Option<Duration> {
        (self.len > 0).then_some(self.earliest)
    }

    /// Returns the IDs of the requests whose timers have fired, oldest first. The caller must
    /// remove them, because they no longer count for [`Window::next`].
    pub(in crate::shard) fn take_due(&mut self, now: Duration) -> Vec<u64> {
        if self.earliest > now {
            return Vec::new();
        }
        self.earliest = Duration::MAX;
        let mut due = Vec::new();
        for (place, request) in self.waiters.iter().enumerate() {
            let Some(request) = request else { continue };
            if request.wake <= now {
                due.push(self.first.wrapping_add(place as u64));
            } else {
                self.earliest = self.earliest.min(request.wake);
            }
        }
        due
    }

    /// The IDs of all requests, oldest first.
    pub(in crate::shard) fn all(&self) -> Vec<u64> {
        let taken = self.waiters.iter().enumerate().filter(|(_, request)| request.is_some());
        taken.map(|(place, _)| self.first.wrapping_add(place as u64)).collect()
    }

    /// Whether any request meets a condition.
    pub(in crate::shard) fn any(&self, is: impl Fn(&T) -> bool) -> bool {
        self.waiters.iter().flatten().any(|place| is(&place.request))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_request_is_found_until_it_ends_and_wakes_in_time() {
        let mut window = Window::default();
        // IDs may wrap around, and other requests draw some in between.
        let ids = [u64::MAX - 1, 0, 1, 5];
        for (number, id) in (1..).zip(ids) {
            window.insert(id, SECOND * (9 - number), 10, number);
        }
        assert_eq!((window.len(), window.bytes(), window.next()), (4, 40, Some(SECOND * 5)));
        assert!(window.get_mut(4).is_none() && window.get_mut(6).is_none());
        assert_eq!(window.remove(u64::MAX - 1), Some((1, SECOND * 8)));
        assert_eq!(window.remove(u64::MAX - 1), None);
        assert_eq!(window.get_mut(5), Some(&mut 4));
        assert_eq!(window.take_due(SECOND * 6), [1, 5]);
        assert_eq!(window.next(), Some(SECOND * 7));
        assert_eq!(window.all(), [0, 1, 5]);
        assert_eq!(
            (window.must_evict(ID_SPAN_MAX - 1), window.must_evict(ID_SPAN_MAX)),
            (None, Some(0))
        );
        assert!(ids[1..].iter().all(|id| window.remove(*id).is_some()));
        assert_eq!((window.len(), window.bytes(), window.next()), (0, 0, None));
        assert!(window.waiters.is_empty() && window.must_evict(ID_SPAN_MAX).is_none());
    }
}
