//! The data plane of one shard, as a state machine: requests in, replies and messages out.
//!
//! Invariant: [`Shard::step`] is deterministic: same state, same event, same `now`, same effects. It waits for nothing,
//! reads no clock, and draws randomness only from its own generator.
//! Not here: sockets, threads, syncing (`server`), which members are up and which of them hold a slot (`control`; a
//! shard learns both through a [`View`](crate::ring::View)).
//!
//! The `core` holds the copy, the ring, the time and what is sent. Each part owns its state, and is handed the core.
//! The shard gives events to the parts; a part that must wait leaves a step with the core, which comes back to it later.
//!
//! ```text
//! frames ─▶ usual ─▶ put, get, store             all that is unusual ─▶ routing
//!
//! events ─▶ routing ─▶ admission                 steps that go on ─▶ ready
//!              │  a new ring ─▶ changes, start_over     │  from time to time ─▶ rounds
//!              ▼                                        ▼
//!   get ─▶ repair   store ─▶ put ─▶ hints   sync ─▶ old, get   forward   keys ─▶ gather   scrub   listing
//!    └◀──── expiry, renew ──▶ ┘
//!              └──────────┴───────────┴───▶ core ◀──────────┴──────────────┴──────────┴───────┴─ compactor
//! ```
//!
//! Nothing uses a part above it in this picture (`tests/source/layers.rs` checks that there are no circles).
//!
//! | part | what |
//! |---|---|
//! | `usual` | where the paths part: requests about which nothing is unusual, handled where their frames lie |
//! | `put`, `get` | coordinating writes and reads |
//! | `renew` | coordinating a change of a TTL: a read, then a write |
//! | `store` | deltas that other members send |
//! | `forward` | requests that a replica must coordinate |
//! | `repair`, `hints`, `sync` | the three ways in which copies become equal |
//! | `expiry` | values that have expired, which are deleted |
//! | `old` | copies that will be dropped |
//! | `scrub` | values that have rotted on the disk, found and copied back |
//! | `compactor` | old segments of the log, which are emptied and removed |
//! | `listing` | which actor IDs are out of use, and whether the ring may list one as retired |
//! | `gather` | questions to all members |
//! | `keys` | lists of keys |

mod actor_gc;
mod admission;
mod anti_entropy;
mod anti_entropy_rounds;
mod compactor;
mod config;
mod core;
pub mod event;
mod expiry;
mod fast_path;
mod flow_control;
mod forward;
mod gather;
mod get;
mod handoff;
mod hints;
mod in_flight;
mod keys;
mod local_replica;
mod metrics;
mod put;
mod quorum;
mod read_repair;
mod ready;
mod renew;
mod replica_sets;
mod replica_write;
mod replies;
mod ring_changes;
mod routing;
mod scrub;
mod send_buffer;
mod slot_reset;

use std::collections::BTreeSet;
use std::time::Duration;

use crate::causality::Actor;
use crate::ring::{MemberNumber, Slot};
use crate::storage::{Disk, Store, StoreError, SyncJob};
use crate::wire::{HintStats, LogStats};

use self::core::Core;
use actor_gc::ActorVotes;
use anti_entropy::AntiEntropy;
use compactor::Compactor;
use expiry::Removals;
use forward::Forwards;
use gather::Gathers;
use get::Gets;
use handoff::OutgoingSlots;
use hints::Hints;
use keys::Lists;
use put::Puts;
use scrub::Scrub;

pub use config::ShardConfig;
pub use event::{Effect, Event, Gathered, Now, Origin};
pub use fast_path::Sender;
pub use keys::merge_pages;
pub use metrics::Metrics;
pub use send_buffer::{SendBuffer, To};

crate::released_names!(shard);

/// One shard of one node.
///
/// Its driver steps it with every event, calls [`Shard::flush`] once per round after that, hands the job to the syncer,
/// and sends [`Event::Synced`] when that is done. It sends [`Event::Tick`] when [`Shard::next_deadline`] has come.
pub struct Shard<D: Disk> {
    core: Core<D>,
    /// Writes that this shard coordinates.
    puts: Puts,
    /// Reads that this shard coordinates.
    gets: Gets,
    /// Clients' requests that were forwarded to a replica.
    forwards: Forwards,
    /// Questions to all members.
    gathers: Gathers,
    /// Pages of lists of keys.
    lists: Lists,
    /// Writes that are kept for other members.
    hints: Hints,
    /// Copies that will be dropped.
    outgoing: OutgoingSlots,
    /// Slots that are made equal to their copies elsewhere.
    anti_entropy: AntiEntropy,
    /// Values that are read to see whether they have rotted.
    scrub: Scrub,
    /// Actor IDs that may be listed as retired.
    listing: ActorVotes,
    /// The removal of old segments from the log.
    compactor: Compactor,
    /// The removal of expired values.
    removals: Removals,
}

impl<D: Disk> Shard<D> {
    /// The shard that keeps its data in `store`. It does nothing before its first view.
    ///
    /// # Panics
    /// When the configuration makes no sense.
    pub fn new(store: Store<D>, config: ShardConfig) -> Self {
        Shard {
            puts: Puts::default(),
            gets: Gets::default(),
            forwards: Forwards::default(),
            gathers: Gathers::default(),
            lists: Lists::default(),
            hints: Hints::of(&store),
            outgoing: OutgoingSlots::default(),
            anti_entropy: AntiEntropy::default(),
            scrub: Scrub::default(),
            listing: ActorVotes::default(),
            compactor: Compactor::default(),
            removals: Removals::default(),
            core: Core::new(store, config),
        }
    }

    /// The frames that the last [`Shard::take`] or [`Shard::handle`] wrote. Clear them when they are sent.
    pub fn posts(&mut self) -> &mut SendBuffer {
        &mut self.core.posts
    }

    /// Appends everything staged since the last flush, as one batch. The driver makes it durable, and reports that with
    /// [`Event::Synced`]. On an error it reports [`Event::SyncFailed`] instead, once.
    pub fn flush(&mut self) -> Result<Option<SyncJob<D::Sync>>, StoreError> {
        if self.core.store.poisoned().is_some() {
            // Data staged before the failure will never be written, and nothing new is written.
            return Ok(None);
        }
        self.core.store.flush()
    }

    /// When the next [`Event::Tick`] is due, in terms of [`Now::elapsed`].
    pub fn next_deadline(&self) -> Option<Duration> {
        let view = self.core.view.as_ref()?;
        let hints = self.hints.next_retry(view, self.core.now.elapsed);
        let pull = self.anti_entropy.next_pull(&self.core);
        let (round, look) = (
            self.anti_entropy.next_round(self.outgoing.has_outgoing()),
            self.listing.next_deadline(),
        );
        let wake = self.next_wake().map(|(wake, _)| wake);
        let compaction = self.compactor.next_deadline(&self.core);
        let removal = self.removals.next_deadline(&self.core);
        let next =
            [wake, self.next_fast_path_timer(), round, hints, pull, look, compaction, removal];
        next.into_iter().flatten().min()
    }

    /// The counters so far.
    pub fn metrics(&self) -> Metrics {
        let (requests, request_bytes) = self.in_flight();
        Metrics {
            hints_created: self.hints.created,
            hints_delivered: self.hints.delivered,
            hints_superseded: self.hints.superseded,
            hints_pending: self.hints.pending(),
            hint_bytes: self.hints.bytes(),
            requests: requests as u64,
            request_bytes,
            conflicts: self.core.entry_counts.all_conflicts(),
            deletes_logged: self.core.store.delete_count(),
            recovering: self.core.recovery.len(),
            dead_listed: self.core.store.retired().count().into(),
            ..self.core.metrics
        }
    }

    /// The counts of hints that were kept here.
    pub fn hints(&self) -> HintStats {
        let Hints { created, delivered, superseded, .. } = self.hints;
        HintStats { created, delivered, superseded, pending: self.hints.pending() }
    }

    /// The log on the disk. The free space of the disk is left open.
    pub fn log(&self) -> LogStats {
        let ((bytes, live), (added, moved)) =
            (self.core.store.log_bytes(), self.core.store.written_bytes());
        LogStats { bytes, live, written: added - moved, moved, free: 0 }
    }

    /// How many bytes were copied from others: see [`Metrics::bytes_copied`].
    pub fn copied(&self) -> u64 {
        self.core.metrics.bytes_copied
    }

    /// How many frames of reads and writes it has handled, from clients and from members.
    pub fn request_frames(&self) -> u64 {
        self.core.request_frames()
    }

    /// The memory that the keys take, and the memory that they may take, in bytes.
    pub fn key_memory(&self) -> (u64, u64) {
        (self.core.store.memory(), self.core.config.key_memory_max)
    }

    /// The actor that this shard writes as. `None` before the first view.
    pub fn actor(&self) -> Option<Actor> {
        self.core.actor()
    }

    /// How many dots this shard's actor has minted in a slot, whether or not its copy has them.
    pub fn minted(&self, slot: Slot) -> u64 {
        self.core.minted(slot)
    }

    /// Members that do not answer, and without which this shard cannot catch up.
    pub fn recovery_waits_for(&self) -> BTreeSet<MemberNumber> {
        self.core.recovery_waits_for()
    }

    /// Whether anything waits for the disk.
    pub fn waits_for_disk(&self) -> bool {
        self.core.waits_for_disk()
    }

    /// The store, for checks from outside.
    pub fn store(&self) -> &Store<D> {
        &self.core.store
    }

    /// The store, for the code that drives its disk.
    pub fn store_mut(&mut self) -> &mut Store<D> {
        &mut self.core.store
    }
}

#[cfg(test)]
mod tests;
