//! What every part of a shard works with: its copy, the ring as it knows it, the time, and what it sends.
//!
//! Invariant: nothing here calls a part. What a part must do later is in a list ([`Ready`]), and the shard gives it to
//! that part.

pub(super) mod dot_counters;
pub(super) mod entry_counts;
pub(super) mod recovery;
pub(super) mod replica_table;
pub(super) mod transitions;
pub(super) mod unsynced;

use std::collections::{BTreeMap, VecDeque};

use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

use super::config::ShardConfig;
use super::event::{Effect, Now};
use super::flow_control::load_shedding::LoadShedder;
use super::flow_control::pacing::Pacer;
use super::flow_control::rejection::RejectionCache;
use super::flow_control::slow_peers::SlowPeers;
use super::in_flight::continuations::{AfterRead, Ready};
use super::in_flight::loads::Loads;
use super::in_flight::waiting::RequestIds;
use super::metrics::Metrics;
use super::send_buffer::SendBuffer;
use crate::causality::Dot;
use crate::key::Key;
use crate::ring::{MemberNumber, Slot, View};
use crate::storage::{Disk, Store, ValuePointer};

use dot_counters::DotCounters;
use entry_counts::EntryCounts;
use recovery::Recovery;
use replica_table::ReplicaTable;
use transitions::Transitions;
use unsynced::Unsynced;

/// The copy of one shard, and what all its parts share.
pub(super) struct Core<D: Disk> {
    pub(super) store: Store<D>,
    pub(super) config: ShardConfig,
    pub(super) rng: ChaCha8Rng,
    pub(super) now: Now,
    pub(super) view: Option<View>,
    /// The random part of the actor ID: the process's, or a later one of this shard alone.
    pub(super) actor_nonce: u64,
    /// Dots minted under this actor ID, by slot. A new actor starts at 0, one that is kept goes on where it was.
    pub(super) counters: DotCounters,
    /// The counters of the process's actor ID, once this shard has changed to another one. The next process may go on
    /// under it.
    pub(super) retired_counters: Option<DotCounters>,
    pub(super) ids: RequestIds,
    pub(super) unsynced: Unsynced,
    pub(super) loads: Loads<AfterRead>,
    /// Steps that can go on once the current one has ended.
    pub(super) ready: VecDeque<Ready>,
    pub(super) entry_counts: EntryCounts,
    pub(super) transitions: Transitions,
    pub(super) recovery: Recovery,
    /// The dots of the values that neither this disk nor another replica can supply, by key.
    pub(super) unreadable: BTreeMap<Key, Vec<Dot>>,
    pub(super) pacer: Pacer,
    pub(super) load_shedder: LoadShedder,
    pub(super) rejection: RejectionCache,
    pub(super) silent: SlowPeers,
    pub(super) metrics: Metrics,
    pub(super) effects: Vec<Effect>,
    pub(super) posts: SendBuffer,
    /// The other replicas of the partitions in which this node counts.
    pub(super) replicas: ReplicaTable,
    /// Memory for bytes that are needed for a moment.
    pub(super) scratch: Vec<u8>,
}

impl<D: Disk> Core<D> {
    /// The core of a shard that keeps its data in `store`.
    pub(super) fn new(store: Store<D>, config: ShardConfig) -> Self {
        config.check();
        let mut rng = ChaCha8Rng::seed_from_u64(config.seed ^ config.actor_nonce.rotate_left(16));
        Core {
            now: Now::default(),
            view: None,
            actor_nonce: config.actor_nonce,
            counters: DotCounters::of(store.minted_by(config.actor_nonce)),
            retired_counters: None,
            ids: RequestIds(rng.random()),
            unsynced: Unsynced::after(store.end().batch),
            loads: Loads::default(),
            ready: VecDeque::new(),
            entry_counts: EntryCounts::of(&store),
            transitions: Transitions::default(),
            recovery: Recovery::default(),
            unreadable: BTreeMap::new(),
            pacer: Pacer::new(config.copy_rate_min, config.copy_rate_max),
            load_shedder: LoadShedder::default(),
            rejection: RejectionCache::default(),
            silent: SlowPeers::default(),
            metrics: Metrics::default(),
            effects: Vec::new(),
            posts: SendBuffer::default(),
            replicas: ReplicaTable::default(),
            scratch: Vec::new(),
            store,
            config,
            rng,
        }
    }

    /// Whether a slot lies in this shard.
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

    /// Whether a frame's sender is another member of the ring.
    pub(super) fn is_peer(&self, member: MemberNumber) -> bool {
        self.view
            .as_ref()
            .is_some_and(|view| view.me != member && view.ring.member(member).is_some())
    }

    /// Reads values, and does `then` when all are loaded.
    pub(super) fn load(&mut self, wanted: Vec<(Dot, ValuePointer)>, then: AfterRead) {
        let load = self.loads.begin(&mut self.store, wanted, then);
        self.ready.extend(load.map(Ready::Loaded));
    }

    /// How many frames of reads and writes were handled.
    pub(super) fn request_frames(&self) -> u64 {
        self.metrics.fast + self.metrics.slow
    }
}
