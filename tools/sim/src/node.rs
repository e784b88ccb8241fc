//! A simulated node: disks that outlive it, and a process that does not.
//!
//! Invariant: a process's memory is gone with it; its disks keep what a real disk would. A process keeps the actor ID
//! of the one before only if the restore-detection file says so: that file survives a kill, but no power loss.
//! Not here: when events arrive (`world`).

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use ringdove::causality::{Actor, Value};
use ringdove::key::Key;
use ringdove::ring::{Epoch, MemberNumber, Ring, Slot};
use ringdove::shard::{Now, Shard, ShardConfig};
use ringdove::storage::{
    LogEnd, MemoryDisk, MemorySync, NonceChoice, Options, PreviousRun, ReadResult, Store,
    StoreError, SyncJob, ValuePointer,
};

use crate::happening::Happening;

/// What an exact clock shows when a run begins, in milliseconds since 1970.
pub(crate) const WALL_START_MS: i64 = 1_700_000_000_000;

/// One node of the cluster.
pub(crate) struct Node {
    /// Its number in the ring, or the one that it will get.
    pub(crate) number: MemberNumber,
    /// Whether its directory has a ring that names it.
    pub(crate) joined: bool,
    /// One disk for each shard.
    pub(crate) disks: Vec<MemoryDisk>,
    /// Its process, while there is one.
    pub(crate) process: Option<Process>,
    /// Whether it considers each other member up.
    pub(crate) believes: BTreeMap<MemberNumber, bool>,
    /// Members that it considers down until then, whatever it hears.
    pub(crate) slander: BTreeMap<MemberNumber, Duration>,
    /// The error of its wall clock, in milliseconds.
    pub(crate) wall_skew_ms: i64,
    /// The factor by which everything it does takes longer.
    pub(crate) slowdown: u32,
    /// Whether a bit on its disks flipped since it was started.
    pub(crate) corrupt: bool,
    /// Whether its disks are full.
    pub(crate) full: bool,
    /// How often it was started.
    pub(crate) starts: u64,
    /// How often it was stopped or went on.
    pub(crate) pauses: u64,
    /// The random part of its last actor ID, from its directory.
    pub(crate) last_actor_nonce: Option<u64>,
    /// The restore-detection file of the last process, as long as there is power.
    pub(crate) restore_file: Option<PreviousRun>,
    /// Whether its disks went back in time since it ran, and only that file shows it.
    pub(crate) restore_file_knows: bool,
    /// Whether they were put back to a time when it was another member.
    pub(crate) was_another: bool,
    /// Whether its operator will say that its disks went back in time.
    pub(crate) restored: bool,
    /// Old copies of its disks.
    pub(crate) copies: Vec<Copy>,
    /// The machine that it ran on before a copy of its directory was started on another.
    pub(crate) original: Option<Original>,
    /// The ring that it knows.
    pub(crate) ring: Arc<Ring>,
    /// The newest ring that it ever knew.
    pub(crate) knew: Epoch,
    /// Whether its disks ever went back in time.
    pub(crate) ever_restored: bool,
}

/// An old copy of a node's disks.
pub(crate) struct Copy {
    /// One for each shard.
    pub(crate) disks: Vec<MemoryDisk>,
    /// The random part of the actor ID that it names.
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

/// A machine that stands still, with its disks and its restore-detection file.
pub(crate) struct Original {
    /// Its disks.
    pub(crate) copy: Copy,
    /// Its restore-detection file, until its power fails.
    pub(crate) restore_file: Option<PreviousRun>,
}

/// A running node.
pub(crate) struct Process {
    /// Which of the node's starts it is.
    pub(crate) start: u64,
    /// The actor ID under which it writes.
    pub(crate) actor: Actor,
    /// When it was started.
    pub(crate) since: Duration,
    /// Its shards.
    pub(crate) shards: Vec<Running>,
    /// Whether it is stopped for now; what happens meanwhile waits here.
    pub(crate) paused: Option<VecDeque<Happening>>,
}

/// A running shard with its driver and syncer.
pub(crate) struct Running {
    /// The machine itself.
    pub(crate) shard: Shard<MemoryDisk>,
    /// When its next tick is planned for.
    pub(crate) tick_at: Option<Duration>,
    /// Whether a flush is planned.
    pub(crate) flush_due: bool,
    /// The job that waits for the syncer.
    pub(crate) unsynced: Option<SyncJob<MemorySync>>,
    /// Whether the syncer is at work.
    pub(crate) syncing: bool,
    /// How many hints had been kept when they were last looked at.
    pub(crate) hints_noted: u64,
    /// Whether a sync failed: it only reads until it is restarted.
    pub(crate) poisoned: bool,
    /// Its work on retired actor IDs, as of the last look.
    pub(crate) folded: u64,
    pub(crate) started_over: u64,
    pub(crate) retired: u64,
    /// Whether writes are excused once it is durable that slots started over.
    pub(crate) excuse_due: bool,
}

/// The parameters of a start.
pub(crate) struct Start {
    /// 48 random bits, for a new actor ID.
    pub(crate) drawn: u64,
    /// The seed of its shards' randomness.
    pub(crate) seed: u64,
    /// When.
    pub(crate) at: Duration,
    /// The limits of its shards; `shard`, `shards`, `life` and `seed` are filled in here.
    pub(crate) config: ShardConfig,
    /// How its stores are opened.
    pub(crate) options: Options,
    /// The member number that it will get if synced data are missing. `None` if it keeps its own.
    pub(crate) next: Option<MemberNumber>,
}

impl Node {
    /// A node with empty disks that does not run.
    pub(crate) fn new(number: MemberNumber, disks: Vec<MemoryDisk>, ring: Arc<Ring>) -> Self {
        Node {
            number,
            joined: true,
            disks,
            process: None,
            believes: BTreeMap::new(),
            slander: BTreeMap::new(),
            wall_skew_ms: 0,
            slowdown: 1,
            corrupt: false,
            full: false,
            starts: 0,
            pauses: 0,
            last_actor_nonce: None,
            restore_file: None,
            restore_file_knows: false,
            was_another: false,
            restored: false,
            copies: Vec::new(),
            original: None,
            knew: ring.epoch,
            ring,
            ever_restored: false,
        }
    }

    /// What the restore-detection file says of the running process. In this driver frames leave before the append, so
    /// the file is invalid in between.
    fn written(&self) -> Option<PreviousRun> {
        let process = self.process.as_ref()?;
        let stores = || process.shards.iter().map(|running| running.shard.store());
        let whole = stores().all(|store| !store.unwritten() && store.poisoned().is_none());
        let ends = stores().map(Store::end).collect();
        whole.then(|| PreviousRun { actor_nonce: process.actor.nonce(), ends })
    }

    /// Ends its process at once, and leaves what a killed one leaves. Returns whether there was one.
    pub(crate) fn end_process(&mut self) -> bool {
        let written = self.written();
        let ended = self.process.take().is_some();
        if ended {
            self.restore_file = written;
            self.disks.iter().for_each(MemoryDisk::kill);
        }
        ended
    }

    /// A copy of its disks as they are, with the actor ID that they name.
    pub(crate) fn copy(&self, seed: u64) -> Copy {
        let disks = self.disks.iter().map(|disk| disk.copy(seed)).collect();
        let (last_actor_nonce, ring) = (self.last_actor_nonce, Arc::clone(&self.ring));
        let (number, joined) = (self.number, self.joined);
        Copy { disks, last_actor_nonce, corrupt: self.corrupt, ring, number, joined }
    }

    /// Replaces its disks by a copy, or with `None` by empty ones.
    pub(crate) fn put_in_place(&mut self, copy: Option<&Copy>) {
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
        self.was_another = copy.is_some_and(|copy| copy.number != self.number);
        if let Some(copy) = copy {
            (self.ring, self.joined) = (Arc::clone(&copy.ring), copy.joined);
        }
    }

    /// Whether its disks went back in time while it was down, and it will notice at its next start.
    pub(crate) fn is_to_be_another(&self) -> bool {
        self.process.is_none() && (self.restored || self.restore_file_knows)
    }

    /// Starts a process on the disks as they are. Returns its `Life`, or `Err` when a store does not open.
    pub(crate) fn start(&mut self, start: &Start) -> Result<NonceChoice, StoreError> {
        assert!(self.process.is_none(), "a node runs once at a time");
        self.starts += 1;
        let shards = self.disks.len() as u16;
        let options = Options { last_actor_nonce: self.last_actor_nonce, ..start.options };
        let open = |disk: &MemoryDisk| Store::open(disk.clone(), options).map(|(store, _)| store);
        let mut stores: Vec<_> = self.disks.iter().map(open).collect::<Result<_, _>>()?;
        let ends = |stores: &[Store<MemoryDisk>]| stores.iter().map(Store::end).collect();
        let found: Vec<LogEnd> = ends(&stores);
        let lacks = self
            .restore_file
            .as_ref()
            .is_some_and(|restore_file| restore_file.reaches_beyond(&found));
        let renews = start.next.is_some();
        if lacks || self.restored || renews && stores.iter().any(Store::recovering) {
            if let Some(next) = start.next {
                (self.number, self.joined) = (next, false);
            }
            stores.iter_mut().try_for_each(Store::begin_recovering)?;
        }
        self.restored = false;
        self.restore_file_knows = false;
        let ends: Vec<LogEnd> = ends(&stores);
        // A node that has not joined yet has written nothing under its new number.
        let last = self.last_actor_nonce.filter(|_| self.joined);
        let actor_nonce =
            NonceChoice::after(last, self.restore_file.as_ref(), &ends, || start.drawn);
        self.last_actor_nonce = Some(actor_nonce.actor_nonce());
        let mut running = Vec::new();
        for (index, store) in stores.into_iter().enumerate() {
            let config = ShardConfig {
                shard: index as u16,
                shards,
                actor_nonce: actor_nonce.actor_nonce(),
                seed: start.seed.wrapping_add(index as u64),
                ..start.config.clone()
            };
            running.push(Running {
                shard: Shard::new(store, config),
                tick_at: None,
                flush_due: false,
                unsynced: None,
                syncing: false,
                hints_noted: 0,
                poisoned: false,
                folded: 0,
                started_over: 0,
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

    /// Whether synced data are missing from a disk of its running process, and it has not caught up.
    pub(crate) fn recovers(&self) -> bool {
        let mut shards = self.process.iter().flat_map(|process| &process.shards);
        shards.any(|running| running.shard.store().recovering())
    }

    /// Why its logs keep live records, by the key that these name.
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

    /// The actor IDs under which its running process writes, or will.
    pub(crate) fn actors(&self) -> impl Iterator<Item = Actor> + '_ {
        self.process.iter().flat_map(|process| {
            process.shards.iter().map(|running| running.shard.actor().unwrap_or(process.actor))
        })
    }

    /// Whether it is a replica of a slot, as far as it knows.
    pub(crate) fn is_replica(&self, slot: Slot) -> bool {
        self.ring.replica_set(slot).contains(&self.number)
    }

    /// Whether it runs and is not stopped.
    pub(crate) fn answers(&self) -> bool {
        self.process.as_ref().is_some_and(|process| process.paused.is_none())
    }

    /// Whether this start of it still runs.
    pub(crate) fn runs(&self, start: u64) -> bool {
        self.process.as_ref().is_some_and(|process| process.start == start)
    }

    /// The time as its process is told it.
    pub(crate) fn now(&self, at: Duration) -> Now {
        let since = self.process.as_ref().map_or(Duration::ZERO, |process| process.since);
        let wall = WALL_START_MS + at.as_millis() as i64 + self.wall_skew_ms;
        Now { elapsed: at.saturating_sub(since), wall_ms: wall.max(0) as u64 }
    }
}
