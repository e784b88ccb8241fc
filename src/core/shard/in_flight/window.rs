//! Usual requests under way, by request ID.
//!
//! IDs ascend, so the requests lie one behind the other, and an ID leads to its place without a search. A request that
//! has waited for long must leave: everything behind it keeps its place until then.
//!
//! Invariant: no request is forgotten, because [`Window::due`] names each whose time has come. Not here: all other requests
//! (`waiting`).

use std::collections::VecDeque;
use std::time::Duration;

/// The most places. IDs of other requests take some, too, so the first request must leave when many were drawn since.
const ID_SPAN_MAX: u64 = 1 << 16;
/// An empty window keeps the memory of so many.
const IDLE_CAPACITY: usize = 1 << 12;

#[derive(Debug)]
struct Waiter<T> {
    wake: Duration,
    bytes: u32,
    request: T,
}

/// The usual requests of one kind.
#[derive(Debug)]
pub(in crate::shard) struct Window<T> {
    /// The ID of the first place.
    first: u64,
    waiters: VecDeque<Option<Waiter<T>>>,
    len: usize,
    bytes: u64,
    /// No request wakes before this. It may be that of one that has ended.
    earliest: Duration,
}

impl<T> Default for Window<T> {
    fn default() -> Self {
        let places = VecDeque::new();
        Window { first: 0, waiters: places, len: 0, bytes: 0, earliest: Duration::MAX }
    }
}

impl<T> Window<T> {
    /// Adds a request under an ID that was just drawn. It wakes up then, and holds so many bytes.
    pub(in crate::shard) fn insert(&mut self, id: u64, wake: Duration, bytes: u32, request: T) {
        if self.waiters.is_empty() {
            self.first = id;
        }
        let place = id.wrapping_sub(self.first) as usize;
        self.waiters.resize_with(place, || None);
        self.waiters.push_back(Some(Waiter { wake, bytes, request }));
        self.len += 1;
        self.bytes += u64::from(bytes);
        self.earliest = self.earliest.min(wake);
    }

    /// A request that must leave before one with this ID is added, if any.
    pub(in crate::shard) fn must_evict(&self, id: u64) -> Option<u64> {
        let far = id.wrapping_sub(self.first) >= ID_SPAN_MAX;
        (far && !self.waiters.is_empty()).then_some(self.first)
    }

    fn position(&self, id: u64) -> Option<usize> {
        let place = id.wrapping_sub(self.first);
        (place < self.waiters.len() as u64).then_some(place as usize)
    }

    /// A request.
    pub(in crate::shard) fn get(&self, id: u64) -> Option<&T> {
        self.waiters[self.position(id)?].as_ref().map(|place| &place.request)
    }

    /// The same, to be changed.
    pub(in crate::shard) fn get_mut(&mut self, id: u64) -> Option<&mut T> {
        let place = self.position(id)?;
        self.waiters[place].as_mut().map(|place| &mut place.request)
    }

    /// Takes a request out, and when it would have woken up.
    pub(in crate::shard) fn remove(&mut self, id: u64) -> Option<(T, Duration)> {
        let place = self.position(id)?;
        let Waiter { request, wake, bytes } = self.waiters[place].take()?;
        self.len -= 1;
        self.bytes -= u64::from(bytes);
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

    /// How many there are.
    pub(in crate::shard) fn len(&self) -> usize {
        self.len
    }

    /// How many bytes they hold.
    pub(in crate::shard) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// When it must be asked for requests that are due.
    pub(in crate::shard) fn next(&self) -> Option<Duration> {
        (self.len > 0).then_some(self.earliest)
    }

    /// The requests that have to wake up by now, oldest first.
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

    /// All requests, oldest first.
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
        // IDs may go round the end of all numbers, and others are drawn in between.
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
