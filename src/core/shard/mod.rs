//! The data plane of one shard, as a state machine: requests go in, and replies and messages come
//! out.
//!
//! Invariant: [`Shard::step`] is deterministic. The same state, event and `now` give the same
//! effects. It never waits, reads no clock, and draws random numbers only from its own generator.
//! The only state that it shares with the node's other shards is the [`HybridClock`], and the
//! [`RequestMemory`] if it is given one.
//!
//! Not here: sockets, threads and fsync (`server`), and which members are up and hold which slots
//! (`control`). A shard learns the latter from a [`View`].
//!
//! # Layers
//!
//! The modules form four layers. None imports from a layer above it, apart from the [`Shard`] type
//! itself, and `tests/source/layers.rs` checks that there are no cycles.
//!
//! **The top layer** passes each event to the part that handles it: `dispatch` does so for single
//! requests, and `batched` for the commands that a front passes on in batches.
//!
//! **The parts** are the protocols. Each owns its state, and is handed the shared `Core`. A part
//! that must wait leaves a continuation with the core.
//!
//! - `put` and `get` are the writes and reads, and `quorum` decides which replicas meet a level.
//! - `forward` passes a request on to a replica of its key, and a command to the preferred one.
//! - `expiry` changes TTLs, and deletes expired values.
//! - `commands` coordinates the commands on data types and the serial operations, and `execution`
//!   says what each of them does.
//! - `rivals` keeps two coordinators of a key from giving the same reply.
//! - `transactions` commits the requests that span slots.
//! - `repair`, `hints` (hinted handoff) and `anti_entropy` make replicas converge.
//! - `rebalancing` takes and gives up slots.
//! - `actor_gc` retires actor IDs that are out of use.
//! - `gather` asks all members a question, and `keys` lists keys.
//! - `watch` waits for a key to change, and `feed` reports which keys have.
//!
//! **The shared state** is `core`. Its methods are grouped by subject.
//!
//! - `local_replica` applies deltas to the store, tracks durability and recovery, and drives log
//!   compaction.
//! - `replica_sets` tracks replica set changes, and decides which replicas count.
//! - `replies` sends messages, and seals causal contexts.
//!
//! **The building blocks** know nothing of the core: `flow_control` (load shedding, pacing and
//! hedging), `in_flight` (waiting lists, continuations and unsent frames), `fast_path_switch`,
//! `config`, `event` and `metrics`.

mod actor_gc;
mod anti_entropy;
mod batched;
mod commands;
mod config;
mod core;
mod dispatch;
pub mod event;
mod execution;
mod expiry;
mod fast_path_switch;
mod feed;
mod flow_control;
mod forward;
mod gather;
mod get;
mod hints;
mod in_flight;
mod keys;
mod local_replica;
mod memory;
mod metrics;
mod put;
mod quorum;
mod rebalancing;
mod repair;
mod replica_sets;
mod replies;
mod rivals;
mod transactions;
mod watch;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ringdove_protocol::causality::Actor;
use ringdove_protocol::ring::{MemberNumber, Slot, Token, View};
use ringdove_protocol::wire::{HintStats, LogStats, RecoveryState, ScriptEngine, literal};

use crate::storage::{Store, StoreError, SyncJob};

use self::core::Core;
use actor_gc::ActorVotes;
use anti_entropy::AntiEntropy;
use batched::Batches;
use commands::Coordinator;
use dispatch::backlog::Backlog;
use expiry::{DeadlineScan, Removals};
use feed::Feeds;
use forward::reconnect::Reconnect;
use forward::{Forwards, Handovers, Router};
use gather::Gathers;
use get::Gets;
use get::confirm::Confirmations;
use get::fetch_backlog::FetchBacklog;
use hints::Hints;
use keys::Lists;
use local_replica::compactor::Compactor;
use put::Puts;
use rebalancing::handoff::OutgoingSlots;
use repair::scrub::Scrub;
use watch::Watches;

pub use self::core::hybrid_clock::HybridClock;
pub use config::ShardConfig;
pub use dispatch::fast_path::Sender;
pub use event::{BatchOrigin, Effect, Event, FeedPart, Gathered, Now, Origin};
pub use feed::{merge_changes, smallest_quorum};
pub use flow_control::load_shedding::Round;
pub use flow_control::room::{BUSY_LANE_BYTES, FullLanes, RequestMemory};
pub use flow_control::shared_limit::{Claim, SharedLimit};
pub use hints::{DeclinedHints, HintLimits, HintMemory};
pub use in_flight::gate::BlockingReads;
pub use in_flight::send_buffer::{SendBuffer, To};
pub use keys::{merge_pages, merge_sorted_pages};
pub use memory::{Budget, CopyBudgets, Reservation, ShardMemory};
pub use metrics::Metrics;

/// One shard of one node.
///
/// Its driver passes it every event. After each round of events the driver calls [`Shard::flush`],
/// has the resulting job fsynced, and then sends [`Event::Synced`]. It sends [`Event::Tick`] when
/// [`Shard::next_deadline`] has come.
pub struct Shard {
    core: Core,
    /// Writes that this shard coordinates.
    puts: Puts,
    /// Reads that this shard coordinates.
    gets: Gets,
    /// The batched commands that run here or were forwarded.
    batches: Batches,
    /// The confirmations of slots, for batched commands and for background removals.
    confirmations: Confirmations,
    /// Requests of clients that were forwarded to a replica.
    forwards: Forwards,
    /// Routed requests of clients that cannot be sent yet.
    router: Router,
    /// Requests of clients that wait for the connections to come back.
    reconnect: Reconnect,
    /// Requests that wait for memory, or for room in lanes.
    backlog: Backlog,
    /// The same for the reads that other members coordinate.
    fetch_backlog: FetchBacklog,
    /// The notices that this node or a peer is stopping.
    handovers: Handovers,
    /// Questions that were put to all members.
    gathers: Gathers,
    /// Pages of key lists that are being collected.
    lists: Lists,
    /// Hinted handoff: writes that are kept for other members.
    hints: Hints,
    /// Slots that will be dropped once their replicas have the data.
    outgoing: OutgoingSlots,
    /// The background comparison of slots with other replicas.
    anti_entropy: AntiEntropy,
    /// The background search for corrupt values.
    scrub: Scrub,
    /// The search for actor IDs to retire, and this shard's votes on them.
    actor_votes: ActorVotes,
    /// The compaction of the log.
    compactor: Compactor,
    /// The removal of expired values.
    removals: Removals,
    deadline_scan: DeadlineScan,
    /// The commands on data types, and the serial operations.
    commands: commands::State,
    /// The watches that this shard coordinates.
    watches: Watches,
    /// The pops that wait for an element.
    blocked: watch::blocked::BlockedPops,
    /// The transactions across slots that this shard drives.
    transactions: transactions::Transactions,
    /// The watches that were forwarded to a replica. They are no load, unlike other forwards.
    forwarded_watches: Forwards,
    /// The requests for changes, and the reads of this shard's journal.
    feeds: Feeds,
}

impl Shard {
    /// Creates a shard that keeps its data in `store`. It serves nothing before its first view.
    ///
    /// # Panics
    /// If the configuration is invalid.
    pub fn new(store: Store, config: ShardConfig) -> Self {
        Shard {
            puts: Puts::default(),
            gets: Gets::default(),
            batches: Batches::default(),
            confirmations: Confirmations::default(),
            forwards: Forwards::default(),
            router: Router::default(),
            reconnect: Reconnect::default(),
            backlog: Backlog::default(),
            fetch_backlog: FetchBacklog::default(),
            handovers: Handovers::default(),
            gathers: Gathers::default(),
            lists: Lists::default(),
            hints: Hints::of(&store),
            outgoing: OutgoingSlots::default(),
            anti_entropy: AntiEntropy::default(),
            scrub: Scrub::default(),
            actor_votes: ActorVotes::default(),
            compactor: Compactor::default(),
            removals: Removals::default(),
            deadline_scan: DeadlineScan::default(),
            commands: commands::State::default(),
            watches: Watches::default(),
            blocked: watch::blocked::BlockedPops::default(),
            transactions: transactions::Transactions::default(),
            forwarded_watches: Forwards::default(),
            feeds: Feeds::default(),
            core: Core::new(store, config),
        }
    }

    /// The coordinator of commands, with the parts that it uses.
    fn coordinator(&mut self) -> Coordinator<'_> {
        Coordinator {
            state: &mut self.commands,
            core: &mut self.core,
            gets: &mut self.gets,
            puts: &mut self.puts,
            hints: &mut self.hints,
            forwards: &mut self.forwards,
            anti_entropy: &mut self.anti_entropy,
            confirmations: &mut self.confirmations,
        }
    }

    /// Lets the shard use the clock of its node, which the other shards have too. Must be called
    /// before the first event.
    pub fn share_clock(&mut self, clock: HybridClock) {
        self.core.clock = clock;
    }

    /// Lets the shard run scripts. Without an engine it refuses them.
    pub fn set_script_engine(&mut self, engine: Arc<dyn ScriptEngine>) {
        self.core.scripts = Some(engine);
    }

    /// Asks the peers to send no more commands, because the node is stopping. The next
    /// event returns the effects.
    pub fn begin_drain(&mut self) {
        self.handovers.begin_stop(&mut self.core);
    }

    /// Leaves this node's keys to the next replicas until all peers have handed them back, because the
    /// node has restarted. Call it before the first event.
    pub fn begin_return(&mut self) {
        self.handovers.begin_return(&mut self.core);
        self.anti_entropy.begin_return();
        self.core.is_actor_unchecked = true;
    }

    /// Whether the handover of [`Shard::begin_return`] is still going on. It takes at most a few seconds.
    pub fn is_returning(&self) -> bool {
        self.core.is_returning
    }

    /// Whether this shard leaves its preferred keys to other replicas, because its node is slow.
    pub fn has_yielded(&self) -> bool {
        self.core.handover_marks.is_yielding
    }

    /// In how many slots this shard has lost data, and is catching up.
    pub fn recovering_slots(&self) -> u64 {
        self.core.recovery.len()
    }

    /// What this shard lacks, as `doctor` would hear it. No other node is asked.
    pub fn recovery_state(&self) -> RecoveryState {
        let core = &self.core;
        let (class, classes) = (core.config.shard, core.config.shards);
        RecoveryState {
            is_missing: false,
            slots: self.recovering_slots(),
            missed: core.recovery_waits_for(),
            behind: self.anti_entropy.slots_behind(class, classes),
            full_key_memory: core.refuses_new_keys().then_some(core.config.key_memory_max),
            unreadable: core.unreadable_keys(class, classes),
            copy: self.anti_entropy.own_progress(core),
        }
    }

    /// Whether a frame that this shard has offered has yet to be fetched or declined.
    pub fn has_open_offers(&self) -> bool {
        self.core.offers.next_deadline().is_some()
    }

    /// Whether all peers have followed [`Shard::begin_drain`], and have their answers.
    pub fn is_drained(&self) -> bool {
        self.handovers.is_acknowledged()
    }

    /// The frames that [`Shard::try_fast_path`] and [`Shard::handle`] have encoded. The caller
    /// clears the buffer after sending them.
    pub fn send_buffer(&mut self) -> &mut SendBuffer {
        &mut self.core.send_buffer
    }

    /// Appends everything staged since the last flush to the log, as one batch (group commit). The
    /// driver makes the batch durable, and reports that with [`Event::Synced`]. On an error it
    /// sends [`Event::SyncFailed`] instead, once.
    pub fn flush(&mut self) -> Result<Option<SyncJob>, StoreError> {
        if self.core.store.poisoned().is_some() {
            // A failed fsync is never retried: a second one could succeed without having written
            // the data. So nothing more is appended.
            return Ok(None);
        }
        let flushed = self.core.store.flush();
        // A turn may flush twice, and should not take two steps for one batch.
        if matches!(flushed, Ok(Some(_))) {
            self.core.tend_index();
        }
        flushed
    }

    /// Saves the index before a clean stop: see [`Store::save_index`].
    pub fn save_index(&mut self) -> Result<(), StoreError> {
        self.core.with_counters(|store, counters| store.save_index(counters))
    }

    /// Whether new keys are refused for lack of memory.
    pub fn refuses_new_keys(&self) -> bool {
        self.core.refuses_new_keys()
    }

    /// When the next [`Event::Tick`] is due, in terms of [`Now::elapsed`].
    pub fn next_deadline(&self) -> Option<Duration> {
        let view = self.core.view.as_ref()?;
        let hints = self.hints.next_retry(view, self.core.now.elapsed);
        let pull = self.anti_entropy.next_pull();
        let (round, look) = (
            self.anti_entropy.next_round(self.outgoing.has_outgoing()),
            self.actor_votes.next_deadline(),
        );
        let wake = self.next_wake().map(|(wake, _)| wake);
        let compaction = self.compactor.next_deadline(&self.core);
        let removal = self.removals.next_deadline(&self.core);
        let sweep = self.commands.next_deadline(&self.core);
        let next = [
            wake,
            self.batches.has_replies().then_some(self.core.now.elapsed),
            sweep,
            self.router.next_deadline(),
            self.reconnect.next_deadline(),
            self.backlog.next_deadline(),
            self.fetch_backlog.next_deadline(),
            self.transactions.next_deadline(&self.core),
            self.handovers.next_deadline(&self.core),
            self.next_fast_path_timer(),
            self.next_wait_timer(),
            round,
            hints,
            pull,
            self.anti_entropy.next_trim(&self.core),
            self.core.offers.next_deadline(),
            self.scrub.next_deadline(),
            look,
            compaction,
            removal,
            self.deadline_scan.next_deadline(&self.core),
            self.core.must_judge_documents().then_some(self.core.now.elapsed),
            self.core.store.must_tend_index().then_some(self.core.now.elapsed),
        ];
        next.into_iter().flatten().min()
    }

    /// The shard's current counters and gauges.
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
            expiry_backlog_ms: self.expiry_backlog_ms(),
            watchers: self.core.waits.len() as u64,
            conflicts: self.core.entry_counts.all_conflicts(),
            deletes_logged: self.core.store.delete_count(),
            blocking_reads: self.core.store.blocking_reads(),
            recovering: self.core.recovery.len(),
            dead_listed: self.core.store.retired().count().into(),
            ..self.core.metrics
        }
    }

    /// The counters of this shard's hints.
    pub fn hints(&self) -> HintStats {
        let Hints { created, delivered, superseded, .. } = self.hints;
        HintStats { created, delivered, superseded, pending: self.hints.pending() }
    }

    /// The size of the log, and how much was written to it. `free` is 0, for the caller to fill in.
    pub fn log(&self) -> LogStats {
        let ((bytes, live), (added, moved)) =
            (self.core.store.log_bytes(), self.core.store.written_bytes());
        LogStats { bytes, live, written: added - moved, moved, free: 0 }
    }

    /// See [`Metrics::expired_keys`].
    pub fn expired_keys(&self) -> u64 {
        self.core.metrics.expired_keys
    }

    /// See [`Metrics::expiry_backlog_ms`].
    pub fn expiry_backlog_ms(&self) -> u64 {
        self.removals.backlog_ms().max(self.commands.expiry_backlog_ms(&self.core))
    }

    /// How many bytes were copied from peers: see [`Metrics::bytes_copied`].
    pub fn copied(&self) -> u64 {
        self.core.metrics.bytes_copied
    }

    /// For how long the driver has been in rounds that were so long that requests waited.
    pub fn delayed(&self) -> Duration {
        self.core.load_shedder.delayed
    }

    /// The memory that the keys take, and the memory that they may take, in bytes.
    pub fn key_memory(&self) -> (u64, u64) {
        (self.core.store.memory(), self.core.config.key_memory_max)
    }

    /// The size and the counts of the key cache.
    pub fn key_cache(&self) -> ringdove_protocol::wire::KeyCacheInfo {
        let stats = self.core.store.index_stats();
        literal::KeyCacheInfo {
            bytes: self.core.store.memory(),
            hits: stats.hits,
            misses: stats.misses,
        }
        .build()
    }

    /// How far the scrub and the compaction have got, for the next process.
    pub fn save_upkeep(&self) -> Option<Vec<u8>> {
        self.scrub.save(&self.core)
    }

    /// Goes on from [`Shard::save_upkeep`]. Must be called before the first event.
    pub fn restore_upkeep(&mut self, now: Now, saved: &[u8]) {
        self.scrub.restore(&mut self.core, now, saved);
    }

    /// The feed's journal for the next process, if one is kept. No event may follow.
    pub fn save_journal(&self) -> Option<Vec<u8>> {
        Some(self.core.listeners.journal.as_ref()?.saved(self.core.store.end()).encode())
    }

    /// Continues the journal from [`Shard::save_journal`]. Must be called before the first event.
    pub fn restore_journal(
        &mut self,
        saved: &[u8],
    ) -> Result<(), ringdove_protocol::fields::Malformed> {
        feed::restore_journal(&mut self.core, saved)
    }

    /// The actor that this shard writes as. `None` before the first view.
    pub fn actor(&self) -> Option<Actor> {
        self.core.actor()
    }

    /// How many dots this shard's actor has minted in a slot, whether or not the local replica
    /// still has them.
    pub fn minted(&self, slot: Slot) -> u64 {
        self.core.minted(slot)
    }

    /// The unreachable members without which this shard cannot catch up after losing data.
    pub fn recovery_waits_for(&self) -> BTreeSet<MemberNumber> {
        self.core.recovery_waits_for()
    }

    /// Whether frames for a token wait for the disk.
    pub fn holds_frames(&self, token: Token) -> bool {
        self.core.gate.holds_frames(token)
    }

    /// Whether anything waits for an fsync.
    pub fn waits_for_disk(&self) -> bool {
        self.core.waits_for_disk()
    }

    /// The cluster as this shard knows it. `None` before the first view.
    #[inline]
    pub fn view(&self) -> Option<&View> {
        self.core.view.as_ref()
    }

    /// The store, for tests and checkers.
    pub fn store(&self) -> &Store {
        &self.core.store
    }

    /// The store, for the code that drives its disk.
    pub fn store_mut(&mut self) -> &mut Store {
        &mut self.core.store
    }
}

#[cfg(test)]
mod tests;
