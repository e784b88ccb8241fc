//! Counts what happens to the TTLs in a load, so that none is dropped or replaced silently.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::cli::words::count;

/// The counts of values that all workers of a load share.
#[derive(Debug, Default)]
pub(super) struct Ttls {
    /// Values that had expired, in lines that have other values.
    pub expired_siblings: Counter,
    /// Values whose own expiry `--ttl` replaced.
    pub replaced: Counter,
    /// Values that an import found in the cluster, with another expiry.
    pub differing: Counter,
}

#[derive(Debug, Default)]
pub(super) struct Counter(AtomicU64);

impl Counter {
    pub(super) fn add(&self, values: usize) {
        self.0.fetch_add(values as u64, Ordering::Relaxed);
    }

    pub(super) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

impl Ttls {
    /// A note for each way in which an expiry of the file did not reach the cluster.
    pub(super) fn notes(&self) -> Vec<String> {
        let values = |counter: &Counter| {
            (counter.get() > 0).then(|| count(counter.get(), "value", "values"))
        };
        let replaced = values(&self.replaced).map(|values| {
            format!(
                "--ttl replaced the expiry that the file gives for {values}, including any that had expired; \
                 without --ttl, each value keeps its own"
            )
        });
        let differing = values(&self.differing).map(|values| {
            format!(
                "the cluster already had {values} with another expiry than the file gives, and that expiry stays; \
                 `expire` and `persist` change it"
            )
        });
        replaced.into_iter().chain(differing).collect()
    }
}
