//! The settings and faults of the index in a run with a small cache.
//!
//! Invariant: they come from a separate stream, and so can be added to any profile.

use std::time::Duration;

use ringdove_core::shard::BlockingReads;
use ringdove_core::storage::{IndexOptions, Options};

use super::{Fault, Mix};
use crate::random::SimRng;

/// The index of every shard.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct IndexMix {
    pub(crate) options: IndexOptions,
    /// Whether the files of the index are damaged.
    pub(crate) has_damage: bool,
    /// The mean time between faults and clean stops, unless the run has no faults.
    pub(crate) fault_every: Option<Duration>,
    /// The least and greatest duration of a job, in microseconds.
    pub(crate) job: (u64, u64),
    /// Whether the disks have a page cache that keeps losing pages.
    pub(crate) has_cold_pages: bool,
}

impl Mix {
    /// Puts the index on the disk, with a cache of a few entries and tiny blocks.
    pub(crate) fn add_small_cache(&mut self, seed: u64) {
        let rng = &mut SimRng::new(seed, "index mix");
        let options = IndexOptions {
            is_on_disk: true,
            memory: rng.pick(&[0, 0, 1_000, 4_000, 20_000]),
            block_bytes: rng.pick(&[1, 100, 4_096]),
            small_entries: rng.pick(&[1, 4, 1_024]),
            replay_bytes: rng.pick(&[1 << 10, 1 << 20]),
            ..IndexOptions::IN_MEMORY
        };
        let has_faults = self.faults.iter().any(|weight| *weight > 0.0);
        let has_damage = has_faults && rng.chance(0.5);
        // A rebuild needs an intact log and some space. Without them a real node ends.
        for (fault, weight) in Fault::ALL.iter().zip(&mut self.faults) {
            if has_damage && matches!(fault, Fault::Full | Fault::Io | Fault::BitFlip) {
                *weight = 0.0;
            }
        }
        self.index = Some(IndexMix {
            options,
            has_damage,
            fault_every: has_faults.then_some(rng.micros(100_000, 1_000_000)),
            job: rng.pick(&[(100, 1_000), (1_000, 20_000), (10_000, 500_000)]),
            has_cold_pages: !has_damage && rng.chance(0.5),
        });
        // A shard that has this many reads in flight blocks on purpose.
        if self.index.is_some_and(|it| it.has_cold_pages) {
            self.config.loads_max = self.config.loads_max.max(4_096);
        }
    }

    /// Whether a shard that has waited for these reads fails the history. The shard's README says when
    /// commands may still wait for a row.
    pub(crate) fn forbids(&self, reads: BlockingReads) -> bool {
        let is_plain = self.commands.is_none()
            && self.bank.is_none()
            && self.watches.is_none()
            && self.workload.renewals == 0.0;
        self.index.is_some_and(|it| it.has_cold_pages)
            && (reads.values > 0 || reads.rows > 0 && is_plain)
    }

    /// Whether nodes are killed in this run.
    pub(crate) fn has_crashes(&self) -> bool {
        Fault::ALL.iter().zip(&self.faults).any(|(it, weight)| *it == Fault::Kill && *weight > 0.0)
    }

    /// Whether no fault of this run is a reason to rebuild an index.
    pub(crate) fn has_intact_index(&self) -> bool {
        let is_harmless = |(fault, weight): (&Fault, &f64)| {
            *weight == 0.0 || !fault.of_disks() && !matches!(fault, Fault::Full | Fault::Io)
        };
        self.index.is_none_or(|it| !it.has_damage)
            && Fault::ALL.iter().zip(&self.faults).all(is_harmless)
    }

    /// The options with which nodes open their stores.
    pub(crate) fn store_options(&self) -> Options {
        let index = self.index.map_or(IndexOptions::IN_MEMORY, |it| it.options);
        Options { index, ..Options::with_segments(self.disks.segment_bytes) }
    }
}
