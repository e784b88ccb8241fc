//! The page cache of the in-memory disk, for tests of who waits for a read.
//!
//! Invariant: a page stays until the second eviction after its last use. One that was read from the disk
//! stays much longer, as in a real cache, so that the work which has asked for it finds it.

use std::collections::BTreeMap;
use std::ops::Range;

use super::names::FileName;

/// Pages are tiny, so that the small files of a test have many.
const PAGE_BYTES: u64 = 256;

/// How many evictions a page survives after it was read from the disk.
const READ_PAGE_EVICTIONS: u32 = 200;

/// The cached pages of each file, each with the number of evictions that it will survive.
#[derive(Debug, Default)]
pub(super) struct MemoryPages(BTreeMap<FileName, BTreeMap<u64, u32>>);

fn pages_of(bytes: Range<u64>) -> Range<u64> {
    bytes.start / PAGE_BYTES..bytes.end.div_ceil(PAGE_BYTES)
}

impl MemoryPages {
    /// Whether all these bytes are cached. If so, that counts as a use.
    pub(super) fn has(&mut self, name: &str, bytes: Range<u64>) -> bool {
        let is_cached = |page| self.0.get(name).is_some_and(|pages| pages.contains_key(&page));
        let has_all = pages_of(bytes.clone()).all(is_cached);
        if has_all {
            self.add(name, bytes);
        }
        has_all
    }

    /// Caches bytes that were used or written.
    pub(super) fn add(&mut self, name: &str, bytes: Range<u64>) {
        let pages = self.0.entry(name.to_owned()).or_default();
        for page in pages_of(bytes) {
            pages.entry(page).and_modify(|left| *left = 1.max(*left)).or_insert(1);
        }
    }

    /// Caches bytes that another thread has read.
    pub(super) fn add_read(&mut self, name: &str, bytes: Range<u64>) {
        let pages = pages_of(bytes).map(|page| (page, READ_PAGE_EVICTIONS));
        self.0.entry(name.to_owned()).or_default().extend(pages);
    }

    /// Drops the pages whose time is up.
    pub(super) fn evict(&mut self) {
        self.0.retain(|_, pages| {
            pages.retain(|_, left| left.checked_sub(1).map(|less| *left = less).is_some());
            !pages.is_empty()
        });
    }
}
