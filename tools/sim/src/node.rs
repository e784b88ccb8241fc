//! A simulated node: its disks, which survive a crash, and its process, which does not.
//!
//! Invariant: a process's memory dies with it, and its disks keep what real disks would. A process
//! keeps its predecessor's actor ID only if the restore-detection file allows that. The file
//! survives a kill, but not a power loss.
//!
//! Not here: when events arrive (`world`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use ringdove_core::shard::{HybridClock, Now, Shard, ShardConfig};
use ringdove_core::storage::{
    LogEnd, MemoryDisk, NonceChoice, Options, PreviousProcess, ReadResult, Store, StoreError,
    SyncJob, ValuePointer,
};
use ringdove_protocol::causality::{Actor, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Epoch, MemberNumber, Ring, Slot};

use crate::batched::ObservedRunner;
use crate::event_queue::SimEvent;

/// What an exact clock shows when a run begins, in milliseconds since 1970.
pub(crate) const WALL_START_MS: i64 = 1_700_000_000_000;

/// One node of the cluster.
pub(crate) struct Node {
    /// The node's member number, or the one that it will get when it joins.
    pub(crate) number: MemberNumber,
    /// Whether the node's directory has a ring that names the node.
    pub(crate) joined: bool,
    /// Whether the node has joined, and has not yet received its first share.
    pub(crate) is_filling: bool,
    /// One disk for each shard.
    pub(crate) disks: Vec<MemoryDisk>,
    /// The node's process, while it runs.
    pub(crate) process: Option<Process>,
    /// The failure detector's state: whether each other member is considered up.
    pub(crate) peer_is_up: BTreeMap<MemberNumber, bool>,
    /// The members that are down for this node only because their link is cut.
    pub(crate) cut_off: BTreeSet<MemberNumber>,
    /// Members that the failure detector wrongly considers down, and until when.
    pub(crate) false_down: BTreeMap<MemberNumber, Duration>,
    /// Whether the failure detector says that requests do without this node itself.
    pub(crate) is_avoided: bool,
    /// The members that it finds silent, and those that are slow.
    pub(crate) silent: Vec<MemberNumber>,
    pub(crate) slow: Vec<MemberNumber>,
    /// The delay of the node's fsyncs, if its disk is slow or hung.
    pub(crate) disk_delay: Option<DiskDelay>,
    /// In a run with whole nodes, when each fsync of the node has ended or will end.
    pub(crate) fsync_ends: Vec<Duration>,
    /// The skew of the node's wall clock, in milliseconds.
    pub(crate) wall_skew_ms: i64,
    /// The factor by which the node's disk calls and outgoing frames are slowed down.
    pub(crate) slowdown: u32,
    /// Until when failure detectors overlook that the node is paused.
    pub(crate) unnoticed_until: Duration,
    /// Whether a bit on the node's disks has flipped since its last start.
    pub(crate) corrupt: bool,
    /// Whether the node's disks are full.
    pub(crate) full: bool,
    /// How often the node was started.
    pub(crate) starts: u64,
    /// How often the node was paused or resumed.
    pub(crate) pauses: u64,
    /// The random part of the node's last actor ID, as stored in its directory.
    pub(crate) last_actor_nonce: Option<u64>,
    /// The restore-detection file of the last process, as long as there is power.
    pub(crate) restore_file: Option<PreviousProcess>,
    /// Whether the disks were rolled back since the last process, and only the restore-detection
    /// file shows it.
    pub(crate) restore_file_knows: bool,
    /// The member that the disks belong to, if they are a copy of one that the node was before.
    pub(crate) former_identity: Option<MemberNumber>,
    /// Whether the operator will declare at the next start that the disks were restored.
    pub(crate) restored: bool,
    /// Backups of the node's disks.
    pub(crate) copies: Vec<Copy>,
    /// The machine that the node ran on before a copy of its directory was started elsewhere.
    pub(crate) original: Option<Original>,
    /// The node's machine at an earlier time.
    pub(crate) snapshot: Option<Original>,
    /// Whether it has gone back to a snapshot, which the other members can tell.
    pub(crate) is_rolled_back: bool,
    /// The ring that the node knows.
    pub(crate) ring: Arc<Ring>,
    /// The epoch of the newest ring that the node ever knew.
    pub(crate) knew: Epoch,
    /// In a run with sites, whether the node's next look for a newer ring is scheduled.
    pub(crate) will_learn: bool,
    /// Whether the node's disks were ever rolled back.
    pub(crate) ever_restored: bool,
}

/// The time that is added to each fsync, until the disk works again.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DiskDelay {
    pub(crate) each: Duration,
    pub(crate) until: Duration,
}

/// An old copy of a node's disks.
pub(crate) struct Copy {
    /// One disk for each shard.
    pub(crate) disks: Vec<MemoryDisk>,
    /// The random part of the actor ID that is stored in the copy.
    pub(crate) last_actor_nonce: Option<u64>,
    /// Whether a bit had flipped in what was copied.
    pub(crate) corrupt: bool,
    /// The ring of that time.
    pub(crate) ring: Arc<Ring>,
    /// The node's member number then.
    pub(crate) number: MemberNumber,
    /// Whether that ring named it.
    pub(crate) joined: bool,
}

/// A machine that does not run, with its restore-detection file: a snapshot, or one whose directory
/// was copied to another.
pub(crate) struct Original {
    /// The machine's disks.
    pub(crate) copy: Copy,
    /// The machine's restore-detection file, until its power fails.
    pub(crate) restore_file: Option<PreviousProcess>,
}

/// A running node.
pub(crate) struct Process {
    /// The number of the node's start that created this process.
    pub(crate) start: u64,
    /// The actor ID that the process started with.
    pub(crate) actor: Actor,
    /// When the process was started.
    pub(crate) since: Duration,
    /// The process's shards.
    pub(crate) shards: Vec<Running>,
    /// The events that wait while the process is paused. `None` if it is not paused.
    pub(crate) paused: Option<VecDeque<SimEvent>>,
}

/// The reads of a shard whose disk has a page cache.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    pub(crate) in_flight: usize,
    pub(crate) next_eviction: Duration,
}

/// A running shard, with the state of its driver and its fsync thread.
pub(crate) struct Running {
    /// The real state machine.
    pub(crate) shard: Shard,
    /// The time of the shard's next scheduled tick.
    pub(crate) tick_at: Option<Duration>,
    /// Whether a flush is planned.
    pub(crate) flush_due: bool,
    /// The job that waits for the fsync thread.
    pub(crate) unsynced: Option<SyncJob>,
    /// Whether an fsync is in flight.
    pub(crate) syncing: bool,
    /// How many jobs of the index are in flight.
    pub(crate) index_jobs: u32,
    pub(crate) reads: Reads,
    /// The shard's count of created hints when the observer last looked at them.
    pub(crate) hints_noted: u64,
    /// Whether an append or fsync failed. The shard is then read-only until it is restarted.
    pub(crate) poisoned: bool,
    /// The shard's counters of folded slots, reset slots and retired actor IDs after its last step.
    pub(crate) folded: u64,
    pub(crate) slots_reset: u64,
    pub(crate) retired: u64,
    /// Whether lost writes must be excused once the reset of a slot is durable.
    pub(crate) excuse_due: bool,
}

/// The parameters of a start.
pub(crate) struct Start {
    /// 48 random bits, for a new actor ID.
    pub(crate) drawn: u64,
    /// The seed of the shards' randomness.
    pub(crate) seed: u64,
    /// The time of the start.
    pub(crate) at: Duration,
    /// The shards' configuration. [`Node::start`] fills in `shard`, `shards`, `actor_nonce` and
    /// `seed`.
    pub(crate) config: ShardConfig,
    /// The options for opening the stores.
    pub(crate) options: Options,
    /// The member number that the node gets if fsynced data is missing. `None` if it keeps its own.
    pub(crate) next: Option<MemberNumber>,
}

impl Node {
    /// A node with empty disks that does not run.
    pub(crate) fn new(number: MemberNumber, disks: Vec<MemoryDisk>, ring: Arc<Ring>) -> Self {
        Node {
            number,
            joined: true,
            is_filling: false,
            disks,
            process: None,
            peer_is_up: BTreeMap::new(),
            cut_off: BTreeSet::new(),
            false_down: BTreeMap::new(),
            is_avoided: false,
            silent: Vec::new(),
            slow: Vec::new(),
            disk_delay: None,
            fsync_ends: Vec::new(),
            wall_skew_ms: 0,
            slowdown: 1,
            unnoticed_until: Duration::ZERO,
            corrupt: false,
            full: false,
            starts: 0,
            pauses: 0,
            last_actor_nonce: None,
            restore_file: None,
            restore_file_knows: false,
            former_identity: None,
            restored: false,
            copies: Vec::new(),
            original: None,
            snapshot: None,
            is_rolled_back: false,
            knew: ring.epoch,
            ring,
            will_learn: false,
            ever_restored: false,
        }
    }

    /// What the restore-detection file says of the running process. In this driver frames leave
    /// before the append, so the file is invalid in between.
    fn written(&self) -> Option<PreviousProcess> {
        let process = self.process.as_ref()?;
        let stores = || process.shards.iter().map(|running| running.shard.store());
        let whole = stores().all(|store| !store.unwritten() && store.poisoned().is_none());
        let ends = stores().map(Store::end).collect();
        whole.then(|| PreviousProcess { actor_nonce: process.actor.nonce(), ends })
    }

    /// Kills the node's process, and returns whether there was one.
    pub(crate) fn end_process(&mut self) -> bool {
        let written = self.written();
        let ended = self.process.take().is_some();
        if ended {
            self.restore_file = written;
            self.is_rolled_back = false;
            self.disks.iter().for_each(MemoryDisk::kill);
        }
        ended
    }

    /// A copy of the node's disks as they are, with the identity that is stored on them.
    pub(crate) fn copy(&self, seed: u64) -> Copy {
        let disks = self.disks.iter().map(|disk| disk.copy(seed)).collect();
        let (last_actor_nonce, ring) = (self.last_actor_nonce, Arc::clone(&self.ring));
        let (number, joined) = (self.former_identity.unwrap_or(self.number), self.joined);
        Copy { disks, last_actor_nonce, corrupt: self.corrupt, ring, number, joined }
    }

    /// Saves the running machine.
    pub(crate) fn take_snapshot(&mut self) {
        self.snapshot = Some(Original { copy: self.copy(0), restore_file: self.written() });
    }

    /// Replaces the node's disks by a copy, or by empty disks if `copy` is `None`.
    pub(crate) fn replace_disks(&mut self, copy: Option<&Copy>) {
        assert!(self.process.is_none(), "disks are changed while nobody uses them");
        for (at, disk) in self.disks.iter().enumerate() {
            match copy {
                Some(copy) => disk.restore(&copy.disks[at]),
                None => disk.restore(&MemoryDisk::new(0)),
            }
        }
        self.last_actor_nonce = copy.and_then(|copy| copy.last_actor_nonce);
        self.corrupt = copy.is_some_and(|copy| copy.corrupt);
        self.ever_restored = true;
        self.former_identity = copy.map(|copy| copy.number).filter(|it| *it != self.number);
        if let Some(copy) = copy {
            (self.ring, self.joined) = (Arc::clone(&copy.ring), copy.joined);
        }
    }

    /// Whether the node's disks were rolled back while it was down, and its next start will notice.
    pub(crate) fn will_take_new_id(&self) -> bool {
        self.process.is_none() && (self.restored || self.restore_file_knows)
    }

    /// Starts a process on the disks as they are. Returns how its actor ID was chosen, or the error
    /// of a store that does not open.
    pub(crate) fn start(&mut self, start: &Start) -> Result<NonceChoice, StoreError> {
        assert!(self.process.is_none(), "a node runs once at a time");
        self.starts += 1;
        let shards = self.disks.len() as u16;
        let options = Options { last_actor_nonce: self.last_actor_nonce, ..start.options };
        let open = |disk: &MemoryDisk| Store::open(disk.clone(), options).map(|(store, _)| store);
        let mut stores: Vec<_> = self.disks.iter().map(open).collect::<Result<_, _>>()?;
        let ends = |stores: &[Store]| stores.iter().map(Store::end).collect();
        let found: Vec<LogEnd> = ends(&stores);
        let lacks = self
            .restore_file
            .as_ref()
            .is_some_and(|restore_file| restore_file.reaches_beyond(&found));
        let takes_new_id = start.next.is_some();
        // A node that lost fsynced data must catch up before it counts for reads. It has also lost
        // its votes and fences, so it takes a new number if the run allows that.
        if lacks || self.restored || takes_new_id && stores.iter().any(Store::recovering) {
            if let Some(next) = start.next {
                (self.number, self.joined) = (next, false);
            }
            stores.iter_mut().try_for_each(Store::begin_recovering)?;
        }
        (self.restored, self.restore_file_knows, self.former_identity) = (false, false, None);
        let is_named = self.ring.member(self.number).is_some();
        assert!(is_named || !self.joined, "the ring on a member's disks names that member");
        let ends: Vec<LogEnd> = ends(&stores);
        // A node that has not joined yet has written nothing under its new number.
        let last = self.last_actor_nonce.filter(|_| self.joined);
        let actor_nonce =
            NonceChoice::after(last, self.restore_file.as_ref(), &ends, || start.drawn);
        self.last_actor_nonce = Some(actor_nonce.actor_nonce());
        let mut running = Vec::new();
        let clock = HybridClock::default();
        for (index, store) in stores.into_iter().enumerate() {
            let seed = start.seed.wrapping_add(index as u64);
            let config = ShardConfig {
                shard: index as u16,
                shards,
                actor_nonce: actor_nonce.actor_nonce(),
                may_be_old_copy: last.is_some_and(|it| it != actor_nonce.actor_nonce()),
                seed,
                ..start.config.clone()
            };
            let mut shard = Shard::new(store, config);
            shard.share_clock(clock.clone());
            shard.set_command_runner(Box::new(ObservedRunner::new(seed)));
            running.push(Running {
                reads: Reads::default(),
                shard,
                tick_at: None,
                flush_due: false,
                unsynced: None,
                syncing: false,
                index_jobs: 0,
                hints_noted: 0,
                poisoned: false,
                folded: 0,
                slots_reset: 0,
                retired: 0,
                excuse_due: false,
            });
        }
        self.process = Some(Process {
            start: self.starts,
            actor: Actor::new(self.number.0, actor_nonce.actor_nonce()),
            since: start.at,
            shards: running,
            paused: None,
        });
        Ok(actor_nonce)
    }

    /// Whether the running process has lost fsynced data and has not caught up yet.
    pub(crate) fn recovers(&self) -> bool {
        let mut shards = self.process.iter().flat_map(|process| &process.shards);
        shards.any(|running| running.shard.store().recovering())
    }

    /// Whether the running process takes a disk for full. A slow node notices late that it is not.
    pub(crate) fn lacks_space(&self) -> bool {
        let mut shards = self.process.iter().flat_map(|process| &process.shards);
        shards.any(|running| running.shard.store().low_space().is_some())
    }

    /// Why the node's logs keep live records, by key.
    pub(crate) fn live(&mut self) -> Result<BTreeMap<Key, &'static str>, StoreError> {
        let mut found = BTreeMap::new();
        for running in self.process.iter_mut().flat_map(|process| &mut process.shards) {
            let live = running.shard.store_mut().live()?;
            found.extend(live.into_iter().map(|live| (live.key, live.kept_for)));
        }
        Ok(found)
    }

    /// A value that a shard staged just now, so that no disk read is needed.
    pub(crate) fn staged_value(&mut self, shard: usize, place: ValuePointer) -> Option<Value> {
        let process = self.process.as_mut()?;
        match process.shards[shard].shard.store_mut().read(place) {
            Ok(ReadResult::Now(value)) => Some(value),
            Ok(ReadResult::Later(_)) | Err(_) => None,
        }
    }

    /// The actor IDs that the shards of the running process write under, or will.
    pub(crate) fn actors(&self) -> impl Iterator<Item = Actor> + '_ {
        let actors = self.process.iter().flat_map(|process| {
            process.shards.iter().map(|running| running.shard.actor().unwrap_or(process.actor))
        });
        actors.flat_map(|actor| [actor, actor.serial()])
    }

    /// Whether the node is a replica of a slot, according to its own ring.
    pub(crate) fn is_replica(&self, slot: Slot) -> bool {
        self.ring.replica_set(slot).contains(&self.number)
    }

    /// Whether the node runs and is not paused.
    pub(crate) fn answers(&self) -> bool {
        self.process.as_ref().is_some_and(|process| process.paused.is_none())
    }

    /// Whether a failure detector that can reach the node takes it for alive.
    pub(crate) fn seems_alive(&self, now: Duration) -> bool {
        self.answers() || self.process.is_some() && now < self.unnoticed_until
    }

    /// Whether the process of this start still runs.
    pub(crate) fn runs(&self, start: u64) -> bool {
        self.process.as_ref().is_some_and(|process| process.start == start)
    }

    /// The virtual time `at` as the node's own clocks show it.
    pub(crate) fn now(&self, at: Duration) -> Now {
        let since = self.process.as_ref().map_or(Duration::ZERO, |process| process.since);
        let wall = WALL_START_MS + at.as_millis() as i64 + self.wall_skew_ms;
        Now { elapsed: at.saturating_sub(since), wall_ms: wall.max(0) as u64 }
    }
}
