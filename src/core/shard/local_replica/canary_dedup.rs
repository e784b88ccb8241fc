//! Replicas that merge values which are alike: built only for tests, which check that this is noticed.
//!
//! Two attempts at one write, and two writes of equal bytes, are two values of a key. Only readers may take them for one.

use std::collections::BTreeSet;

use crate::causality::{Entry, Value};
use crate::rules::{Rule, holds};
use crate::shard::core::Core;
use crate::storage::{Body, Disk, ReadResult};

impl<D: Disk> Core<D> {
    /// The entry as a replica would keep it that breaks one of these rules.
    pub(in crate::shard) fn canary_dedup(&mut self, mut entry: Entry<Body>) -> Entry<Body> {
        if !holds(Rule::Attempts) {
            entry = self.one_of_each(entry, |value| value.meta.operation);
        }
        if !holds(Rule::EqualIsTwo) {
            entry = self.one_of_each(entry, |value| value.bytes.clone());
        }
        entry
    }

    /// Keeps only the first of several values that are alike in something.
    fn one_of_each<T: Ord>(
        &mut self,
        entry: Entry<Body>,
        alike: impl Fn(&Value) -> T,
    ) -> Entry<Body> {
        let mut kept = BTreeSet::new();
        let mut values = entry.values().to_vec();
        values.retain(|(_, body)| match body {
            // A compaction moves entries as they are.
            Body::Moved(_) => true,
            Body::New(value) => kept.insert(alike(value)),
            Body::Kept(place) => match self.store.read(*place) {
                Ok(ReadResult::Now(value)) => kept.insert(alike(&value)),
                Ok(ReadResult::Later(_)) | Err(_) => true,
            },
        });
        Entry::from_parts(values, entry.residual().clone()).with_renewals(entry.renewals().clone())
    }
}
