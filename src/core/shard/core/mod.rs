//! The state that all parts of a shard share: the store, the view of the ring, the time, and the
//! outgoing messages.
//!
//! Most methods of [`Core`] are in `local_replica`, `replica_sets`, `replies` and `actor_gc`.
//!
//! Invariant: the core never calls a part. Work that a part must do later is queued as a [`Ready`],
//! and the shard passes it on.

mod attempts;
pub(super) mod changes;
pub(super) mod dot_counters;
pub(super) mod entry_counts;
mod first_writes;
pub(super) mod handover_marks;
pub(super) mod hybrid_clock;
pub(super) mod journal;
pub(super) mod last_changes;
pub(super) mod notifications;
pub(super) mod offers;
pub(super) mod orders;
pub(super) mod recent_dots;
pub(super) mod recent_writes;
pub(super) mod recovery;
pub(super) mod relay_groups;
pub(super) mod replica_table;
pub(super) mod script_share;
pub(super) mod transitions;
pub(super) mod unsynced;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};
use ringdove_protocol::causality::{Dot, Renewal};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{MemberNumber, Slot, View};
use ringdove_protocol::types::Subkey;
use ringdove_protocol::wire::ScriptEngine;

use super::config::ShardConfig;
use super::event::{Effect, Now};
use super::flow_control::load_shedding::LoadShedder;
use super::flow_control::pacing::Pacer;
use super::flow_control::peers::Peers;
use super::flow_control::rejection::RejectionCache;
use super::flow_control::relays::Relays;
use super::flow_control::room::Room;
use super::in_flight::client_routes::ClientRoutes;
use super::in_flight::continuations::{AfterRead, Ready};
use super::in_flight::gate::Gate;
use super::in_flight::loads::Loads;
use super::in_flight::reply_to::ReplyTo;
use super::in_flight::send_buffer::SendBuffer;
use super::in_flight::waiting::RequestIds;
use super::memory::CopyBudgets;
use super::metrics::Metrics;
use crate::shard::flow_control::copy_flow::{CopiedBytes, CopyFlow};
use crate::storage::{Counters, Store, ValuePointer};

use dot_counters::DotCounters;
use entry_counts::EntryCounts;
use recovery::Recovery;
use replica_table::ReplicaTable;
use transitions::Transitions;
use unsynced::Unsynced;

/// The state that all parts of a shard share.
pub(super) struct Core {
    pub(super) store: Store,
    pub(super) config: ShardConfig,
    pub(super) rng: ChaCha8Rng,
    pub(super) now: Now,
    pub(super) clock: hybrid_clock::HybridClock,
    /// The stamp of the last version that this shard has made.
    pub(super) last_version_stamp: u64,
    /// The cluster as this shard knows it. `None` before the first view.
    pub(super) view: Option<View>,
    /// The random part of the actor ID. It is the one in `config` until that actor is given up.
    pub(super) actor_nonce: u64,
    /// The dots minted under this actor ID, by slot. A new actor starts at 0, and one that was kept
    /// across a restart continues where it was.
    pub(super) counters: DotCounters,
    /// The counters of the actor ID that the process began with, once this shard has changed to
    /// another. The next process may resume that ID.
    pub(super) retired_counters: Option<DotCounters>,
    pub(super) recent_dots: recent_dots::RecentDots,
    /// Whether the actor ID may be from before a restart, and no member has been reached since.
    pub(super) is_actor_unchecked: bool,
    pub(super) ids: RequestIds,
    pub(super) unsynced: Unsynced,
    pub(super) loads: Loads<AfterRead>,
    pub(super) gate: Gate,
    /// Continuations that can run as soon as the current step has ended.
    pub(super) ready: VecDeque<Ready>,
    /// The renewals that the current step has found to be missing (`local_replica::kept_ttl`).
    pub(super) missed_renewals: Vec<(Key, Renewal)>,
    /// When the last view was replaced in which a member was down.
    pub(super) last_outage: Option<Duration>,
    pub(super) entry_counts: EntryCounts,
    pub(super) orders: orders::Orders,
    pub(super) listeners: changes::Listeners,
    pub(super) notifications: notifications::Notifications,
    /// The IDs of the requests that wait for a change, by the receivers of their answers.
    pub(super) waits: BTreeMap<ReplyTo, u64>,
    pub(super) client_routes: ClientRoutes,
    /// The slots in which this shard's actor has begun a subtotal since the process started.
    pub(super) slots_with_subtotals: BTreeSet<Slot>,
    /// The dropped slots in which this shard's actor has subtotals.
    pub(super) abandoned_subtotals: BTreeSet<Slot>,
    /// The slots that may have marks of serial operations, and when those last changed.
    pub(super) marked: BTreeMap<Slot, Duration>,
    /// The slots that may have an intent or a commit record.
    pub(super) in_transactions: BTreeSet<Slot>,
    /// How many versions have been stored since the start.
    pub(super) versions_added: u64,
    /// How many more bytes of missing versions this shard may write to each member. A large value
    /// leaves a debt. `None` if the driver sets no limit.
    pub(super) backfill: Option<BTreeMap<MemberNumber, i64>>,
    pub(super) attempts: attempts::Attempts,
    pub(super) first_writes: first_writes::FirstWrites,
    /// The latest writes to serial buckets.
    pub(super) recent_writes: recent_writes::RecentWrites,
    /// The last dot of this shard's decisions in each slot, since the process started.
    pub(super) decided: BTreeMap<Slot, Dot>,
    /// The slots that a page or a repair has changed since their last serial read began. Those may
    /// bring a part of a turn.
    pub(super) patched: BTreeSet<Slot>,
    pub(super) transitions: Transitions,
    pub(super) recovery: Recovery,
    /// The dots of the values that neither this disk nor another replica can supply, by key.
    pub(super) unreadable: BTreeMap<Key, Vec<Dot>>,
    /// Runs scripts, unless the node was built without an interpreter.
    pub(super) scripts: Option<Arc<dyn ScriptEngine>>,
    pub(super) script_share: script_share::ScriptShare,
    pub(super) pacer: Pacer,
    pub(super) copying: CopyFlow,
    pub(super) offers: offers::Offers,
    pub(super) copy_budgets: CopyBudgets,
    pub(super) load_shedder: LoadShedder,
    pub(super) rejection: RejectionCache,
    pub(super) room: Room<ReplyTo>,
    pub(super) peers: Peers,
    pub(super) handover_marks: handover_marks::HandoverMarks,
    /// Whether this node has restarted, and its peers have not handed its keys back yet.
    pub(super) is_returning: bool,
    /// Until when members that seem down may just not be connected yet (`forward::reconnect`).
    pub(super) reconnects_until: Duration,
    /// Until when no write relies on the local copy alone, because this node has been away.
    pub(super) distrusts_copy_until: Duration,
    pub(super) relays: Relays,
    pub(super) metrics: Metrics,
    pub(super) effects: Vec<Effect>,
    pub(super) send_buffer: SendBuffer,
    /// The other replicas of the partitions in which this node counts.
    pub(super) replicas: ReplicaTable,
    /// A buffer for temporary use, which saves the fast path an allocation.
    pub(super) scratch: Vec<u8>,
}

/// The slots in which an earlier process has left marks.
fn marked_slots(store: &Store) -> BTreeMap<Slot, Duration> {
    let has_marks = |slot: &Slot| {
        store.has_collections(*slot) && store.entry(*slot, &Subkey::marks_of(*slot)).is_some()
    };
    store.occupied().filter(has_marks).map(|slot| (slot, Duration::ZERO)).collect()
}

/// The slots in which an earlier process has left an intent or a commit record.
fn slots_in_transactions(store: &Store) -> BTreeSet<Slot> {
    let has_any = |slot: &Slot| {
        let keys = [Subkey::intent_of(*slot), Subkey::commit_records_of(*slot)];
        keys.iter().any(|key| store.entry(*slot, key).is_some())
    };
    store.occupied().filter(|slot| store.has_collections(*slot)).filter(has_any).collect()
}

impl Core {
    /// Creates the core of a shard that keeps its data in `store`.
    pub(super) fn new(store: Store, config: ShardConfig) -> Self {
        config.check();
        let mut rng = ChaCha8Rng::seed_from_u64(config.seed ^ config.actor_nonce.rotate_left(16));
        Core {
            now: Now::default(),
            clock: hybrid_clock::HybridClock::default(),
            last_version_stamp: 0,
            view: None,
            actor_nonce: config.actor_nonce,
            counters: DotCounters::of(store.minted_by(config.actor_nonce)),
            retired_counters: None,
            recent_dots: recent_dots::RecentDots::default(),
            is_actor_unchecked: false,
            // Request IDs start at a random number, so that an answer to a request of an earlier
            // process matches none of this one.
            ids: RequestIds(rng.random()),
            unsynced: Unsynced::after(store.end().batch),
            loads: Loads::default(),
            gate: Gate::default(),
            ready: VecDeque::new(),
            missed_renewals: Vec::new(),
            last_outage: None,
            entry_counts: EntryCounts::of(&store),
            orders: orders::Orders::new(config.orders_bytes_max),
            listeners: changes::Listeners::default(),
            notifications: notifications::Notifications::default(),
            waits: BTreeMap::new(),
            client_routes: ClientRoutes::default(),
            slots_with_subtotals: BTreeSet::new(),
            abandoned_subtotals: BTreeSet::new(),
            marked: marked_slots(&store),
            in_transactions: slots_in_transactions(&store),
            versions_added: 0,
            backfill: None,
            attempts: attempts::Attempts::default(),
            first_writes: first_writes::FirstWrites::default(),
            recent_writes: recent_writes::RecentWrites::default(),
            decided: BTreeMap::new(),
            patched: BTreeSet::new(),
            transitions: Transitions::default(),
            recovery: Recovery::default(),
            unreadable: BTreeMap::new(),
            scripts: None,
            script_share: script_share::ScriptShare::default(),
            pacer: Pacer::new(config.copy_rate_min, config.copy_rate_max),
            copying: CopyFlow::new(&config),
            offers: offers::Offers::default(),
            copy_budgets: CopyBudgets::of_one_shard(&config),
            load_shedder: LoadShedder::new(config.timeout_factor),
            rejection: RejectionCache::default(),
            room: Room::default(),
            peers: Peers::default(),
            handover_marks: handover_marks::HandoverMarks::default(),
            is_returning: false,
            reconnects_until: Duration::ZERO,
            distrusts_copy_until: Duration::ZERO,
            relays: Relays::default(),
            metrics: Metrics::default(),
            effects: Vec::new(),
            send_buffer: SendBuffer::default(),
            replicas: ReplicaTable::default(),
            scratch: Vec::new(),
            store,
            config,
            rng,
        }
    }

    /// Whether a slot belongs to this shard.
    pub(super) fn is_in_shard(&self, slot: Slot) -> bool {
        slot.shard(self.config.shards) == self.config.shard
    }

    pub(super) fn me(&self) -> MemberNumber {
        self.view.as_ref().expect("asked only with a ring").me
    }

    pub(super) fn is_me(&self, member: MemberNumber) -> bool {
        self.view.as_ref().is_some_and(|view| view.me == member)
    }

    pub(super) fn is_up(&self, member: MemberNumber) -> bool {
        self.view.as_ref().is_some_and(|view| view.is_up(member))
    }

    /// Whether this node has just woken, or its connections have only begun to come back.
    #[inline]
    pub(super) fn is_reconnecting(&self) -> bool {
        self.now.elapsed < self.reconnects_until
    }

    /// Whether this is a member of the ring other than this node.
    pub(super) fn is_peer(&self, member: MemberNumber) -> bool {
        self.view
            .as_ref()
            .is_some_and(|view| view.me != member && view.ring.member(member).is_some())
    }

    /// Reads values from the store, and queues `then` when all reads have finished.
    pub(super) fn load(&mut self, wanted: Vec<(Dot, ValuePointer)>, then: AfterRead) {
        let load = match then.is_background() {
            true => self.loads.begin_in_background(&mut self.store, wanted, then),
            false => self.loads.begin(&mut self.store, wanted, then),
        };
        self.ready.extend(load.map(Ready::Loaded));
    }

    /// Calls `with` for the store, and for a function that gives the counters which a checkpoint or
    /// a manifest records. They are those of the actor ID that this process began with, even if it
    /// is retired, because the next process may resume that ID.
    pub(super) fn with_counters<T>(
        &mut self,
        with: impl FnOnce(&mut Store, &dyn Fn() -> Counters) -> T,
    ) -> T {
        let reached = self.retired_counters.as_ref().unwrap_or(&self.counters);
        let actor_nonce = self.config.actor_nonce;
        with(&mut self.store, &|| Counters { actor_nonce, reached: reached.reached().collect() })
    }

    /// Takes a step of the work on the index, if there is any.
    #[inline]
    pub(super) fn tend_index(&mut self) {
        if self.store.must_tend_index() {
            self.with_counters(|store, counters| store.tend_index(counters));
        }
    }

    /// This shard's part of the cluster's copy rate, in bytes per second, if there is a limit.
    pub(super) fn copy_rate(&self) -> Option<u64> {
        self.view.as_ref()?.ring.copy_rate.map(|rate| (rate / u64::from(self.config.shards)).max(1))
    }

    /// Until when pages and hints must wait, so that clients get the processors.
    pub(super) fn copy_pauses_until(&mut self) -> Option<Duration> {
        let Metrics { fast, batched, puts, gets, .. } = self.metrics;
        self.copying.duty_cycle.pauses_until(self.now.elapsed, fast + batched + puts + gets)
    }

    /// Charges bytes to the cluster's copy rate, or refunds them.
    pub(super) fn charge_copy_rate(&mut self, bytes: i64) {
        let rate = self.copy_rate();
        self.copying.rate.charge(self.now.elapsed, rate, bytes);
    }

    /// Counts data that has arrived from a peer's copy.
    pub(super) fn count_copied(&mut self, bytes: CopiedBytes) {
        self.metrics.bytes_copied += bytes.all;
        self.pacer.record_copied(self.now.elapsed, bytes.all);
        if bytes.all > 0 {
            self.copying.meter.on_copied(self.now.elapsed, self.load_shedder.worked, bytes);
        }
    }
}
