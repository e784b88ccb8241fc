//! A deliberate bug that merges siblings. It is built only for tests, which check that the bug is
//! detected.
//!
//! Two attempts at one write are two values of a key, and so are two writes of equal bytes. A
//! replica must keep both. Only readers may show them as one.

use std::collections::BTreeSet;

use ringdove_protocol::causality::{Entry, Value};
use ringdove_protocol::rules::{Rule, holds};

use crate::shard::core::Core;
use crate::storage::{Body, ReadResult};

impl Core {
    /// Returns the entry as a replica would store it that breaks `Rule::Attempts` or
    /// `Rule::EqualIsTwo`.
    pub(in crate::shard) fn canary_dedup(&mut self, mut entry: Entry<Body>) -> Entry<Body> {
        if !holds(Rule::Attempts) {
            entry = self.one_of_each(entry, |value| value.meta.operation);
        }
        if !holds(Rule::EqualIsTwo) {
            entry = self.one_of_each(entry, |value| value.bytes.clone());
        }
        entry
    }

    /// Keeps only the first of the values for which `alike` gives the same result.
    fn one_of_each<T: Ord>(
        &mut self,
        entry: Entry<Body>,
        alike: impl Fn(&Value) -> T,
    ) -> Entry<Body> {
        let mut kept = BTreeSet::new();
        let mut values = entry.values().to_vec();
        values.retain(|(_, body)| match body {
            // Compaction moves entries as they are.
            Body::Moved(_) => true,
            Body::New(value) => kept.insert(alike(value)),
            Body::Kept(pointer) => match self.store.read(*pointer) {
                Ok(ReadResult::Now(value)) => kept.insert(alike(&value)),
                Ok(ReadResult::Later(_)) | Err(_) => true,
            },
        });
        Entry::from_parts(values, entry.residual().clone()).with_renewals(entry.renewals().clone())
    }
}
