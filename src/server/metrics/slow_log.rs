//! The slowest recent requests of a driver.
//!
//! Under load most requests may count as slow. So a full log takes only what is slower than its
//! fastest entry, and the others are turned away without a lock or an allocation.
//!
//! Invariant: memory is bounded, and no entry is shown for longer than [`KEPT`].

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use ringdove_protocol::key::Key;
use ringdove_protocol::wire::{ClientFront, MetricLabel, SLOW_MICROS, SlowRequest, TOP_MAX};
use ringdove_resp::SlowEntry;

const KEPT: Duration = Duration::from_secs(15 * 60);

/// The IDs of entries. They need only be distinct and ascending within a node.
static NEXT_ID: AtomicU64 = AtomicU64::new(0);

#[derive(Debug, Default)]
pub(in crate::server) struct SlowLog {
    /// The oldest entry comes first.
    entries: Mutex<Vec<SlowEntry>>,
    /// The duration of the fastest entry of a full log, and the time at which one of its entries ends.
    floor_micros: AtomicU64,
    floor_until_ms: AtomicU64,
}

/// A request of the native protocol or of HTTP that has been answered.
#[derive(Debug, Clone, Copy)]
pub(in crate::server) struct Answered<'a> {
    pub(in crate::server) front: ClientFront,
    pub(in crate::server) kind: MetricLabel,
    /// The bytes of its [`Key`], or none.
    pub(in crate::server) key: &'a [u8],
    pub(in crate::server) took: Duration,
    pub(in crate::server) now_ms: u64,
}

impl SlowLog {
    fn current(&self, now_ms: u64) -> MutexGuard<'_, Vec<SlowEntry>> {
        let mut entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        entries.retain(|it| end_of(it) > now_ms);
        entries
    }

    /// Whether a request of this duration would be kept.
    pub(in crate::server) fn wants(&self, micros: u64, now_ms: u64) -> bool {
        micros >= SLOW_MICROS
            && (micros > self.floor_micros.load(Ordering::Relaxed)
                || now_ms >= self.floor_until_ms.load(Ordering::Relaxed))
    }

    /// Adds an entry, and gives it its ID.
    pub(in crate::server) fn add(&self, entry: SlowEntry) {
        let mut entries = self.current(entry.request.time_ms);
        entries.push(SlowEntry { id: NEXT_ID.fetch_add(1, Ordering::Relaxed), ..entry });
        let fastest = |all: &[SlowEntry]| (0..all.len()).min_by_key(|at| all[*at].request.micros);
        if let Some(at) = fastest(&entries).filter(|_| entries.len() > TOP_MAX) {
            entries.remove(at);
        }
        let floor = fastest(&entries).filter(|_| entries.len() == TOP_MAX);
        self.floor_micros
            .store(floor.map_or(0, |at| entries[at].request.micros), Ordering::Relaxed);
        self.floor_until_ms.store(end_of(&entries[0]), Ordering::Relaxed);
    }

    /// Adds a request if it was slow. A watch waits on purpose.
    #[inline]
    pub(in crate::server) fn note(&self, answered: Answered<'_>) {
        if answered.took >= Duration::from_micros(SLOW_MICROS)
            && answered.kind != MetricLabel::Watch
        {
            self.note_slow(answered);
        }
    }

    #[cold]
    fn note_slow(&self, Answered { front, kind, key, took, now_ms }: Answered<'_>) {
        let micros = took.as_micros() as u64;
        if !self.wants(micros, now_ms) {
            return;
        }
        let key = Key::from_bytes(Bytes::copy_from_slice(key)).ok();
        let request = SlowRequest {
            node: String::new(),
            front,
            time_ms: now_ms,
            micros,
            command: MetricLabel::ALL[kind as usize].1.to_owned(),
            bucket: key.as_ref().map(|it| it.bucket().to_owned()),
            key: key.map(|it| Bytes::copy_from_slice(it.key())),
        };
        self.add(SlowEntry::of(request));
    }

    /// The entries, the oldest first.
    pub(in crate::server) fn entries(&self, now_ms: u64) -> Vec<SlowEntry> {
        self.current(now_ms).clone()
    }

    /// Removes the entries with these IDs.
    pub(in crate::server) fn forget(&self, ids: &[u64]) {
        self.current(0).retain(|it| !ids.contains(&it.id));
        self.floor_micros.store(0, Ordering::Relaxed);
    }
}

fn end_of(entry: &SlowEntry) -> u64 {
    entry.request.time_ms + KEPT.as_millis() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn note(log: &SlowLog, millis: u64, now_ms: u64) {
        let took = Duration::from_millis(millis);
        log.note(Answered {
            front: ClientFront::Http,
            kind: MetricLabel::Get,
            key: &[],
            took,
            now_ms,
        });
    }

    fn millis(log: &SlowLog, now_ms: u64) -> Vec<u64> {
        log.entries(now_ms).iter().map(|it| it.request.micros / 1_000).collect()
    }

    #[test]
    fn a_flood_does_not_push_out_the_slowest_but_time_does() {
        let log = SlowLog::default();
        note(&log, 9, 0);
        assert_eq!(millis(&log, 0), [0; 0]);
        note(&log, 900, 0);
        (0..1_000).for_each(|at| note(&log, 20, at));
        note(&log, 30, 1_000);
        assert_eq!(millis(&log, 1_000), [&[900][..], &[20; TOP_MAX - 2], &[30]].concat());
        let later = KEPT.as_millis() as u64 + 999;
        note(&log, 10, later);
        assert_eq!(millis(&log, later), [30, 10]);
    }
}
