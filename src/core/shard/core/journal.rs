//! The journal: the keys that this replica has recently changed, in order, for the feed.
//!
//! It is in memory and bounded, and is kept only while consumers read it, so that other writes pay
//! one test of a flag. A consumer whose position is not in the journal has a *gap*. The journal
//! then finds out when all other replicas have everything that this one had at that time. It learns
//! that from the comparisons of anti-entropy, and sends nothing itself.
//!
//! Invariant: while a journal is kept, every change of a client's key is followed by a record that
//! no reader has seen yet. Not here: reading it (`feed`).

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use ringdove_protocol::causality::DotSet;
use ringdove_protocol::ring::{MemberNumber, Ring, Slot, View};
use ringdove_protocol::wire::JournalPosition;

use crate::shard::config::ShardConfig;
use crate::storage::{JournalEnd, LogEnd, SavedJournal, Store};

/// The most records in a chunk, which is the unit in which old ones are dropped.
const CHUNK_RECORDS_MAX: usize = 1024;
/// Over how many graceful restarts a position stays valid.
const PREDECESSORS_MAX: usize = 16;

/// Consecutive records.
#[derive(Debug, Default)]
struct Chunk {
    /// The keys, each as [`Key::as_bytes`](ringdove_protocol::key::Key::as_bytes).
    bytes: Vec<u8>,
    /// Where each key ends.
    ends: Vec<u32>,
}

impl Chunk {
    fn key(&self, index: usize) -> &[u8] {
        let start = index.checked_sub(1).map_or(0, |before| self.ends[before]);
        &self.bytes[start as usize..self.ends[index] as usize]
    }

    fn memory(&self) -> u64 {
        (self.bytes.len() + size_of::<u32>() * self.ends.len()) as u64
    }
}

/// The search for proof that the other replicas have the changes before a number.
#[derive(Debug)]
struct Confirmation {
    before: u64,
    /// For each slot, its clock at that time and the members that are known to have all of it.
    slots: BTreeMap<Slot, (DotSet, Vec<MemberNumber>)>,
}

/// The recent changes of one shard.
#[derive(Debug)]
pub(in crate::shard) struct Journal {
    pub(in crate::shard) id: u64,
    /// The journal's IDs in earlier processes. Each process takes a new ID, because a copy of a
    /// data directory can continue the same saved journal with other changes.
    predecessors: Vec<JournalEnd>,
    /// Whether the journal has begun with the shard's log, so that no change came before it.
    pub(in crate::shard) is_from_birth: bool,
    /// All chunks but the last have `chunk_records` records.
    chunks: VecDeque<Chunk>,
    chunk_records: usize,
    /// The numbers of the records that are kept.
    numbers: Range<u64>,
    /// The end of the journal when it was last read.
    read_to: u64,
    read_at: Duration,
    /// The bytes of the full chunks that are kept, and of all that there have been.
    memory: u64,
    pub(in crate::shard) turnover: u64,
    /// All other replicas have the changes before this number.
    pub(in crate::shard) replicated_before: u64,
    confirmation: Option<Confirmation>,
}

impl Journal {
    /// An empty journal.
    pub(in crate::shard) fn new(id: u64, now: Duration, config: &ShardConfig) -> Self {
        Journal {
            id,
            predecessors: Vec::new(),
            is_from_birth: false,
            chunks: VecDeque::new(),
            // A full chunk of the longest keys takes about a sixteenth of the journal.
            chunk_records: ((config.journal_bytes_max >> 14) as usize).clamp(1, CHUNK_RECORDS_MAX),
            numbers: 1..1,
            read_to: 1,
            read_at: now,
            memory: 0,
            turnover: 0,
            replicated_before: 0,
            confirmation: None,
        }
    }

    /// The memory of the records.
    pub(in crate::shard) fn memory(&self) -> u64 {
        self.memory + self.chunks.back().map_or(0, Chunk::memory)
    }

    /// What the next process needs to continue this journal.
    pub(in crate::shard) fn saved(&self, log: LogEnd) -> SavedJournal<'_> {
        let forgotten = (self.predecessors.len() + 1).saturating_sub(PREDECESSORS_MAX);
        let own = JournalEnd { journal: self.id, end: self.numbers.end };
        SavedJournal {
            log,
            processes: [&self.predecessors[forgotten..], &[own]].concat(),
            first: self.numbers.start,
            keys: self.numbers().map(|number| self.key(number)).collect(),
        }
    }

    /// Makes this journal, which must be empty, continue a saved one.
    pub(in crate::shard) fn restore(&mut self, saved: SavedJournal<'_>, config: &ShardConfig) {
        self.predecessors = saved.processes;
        self.numbers = saved.first..saved.first;
        self.read_to = saved.first;
        for key in saved.keys {
            self.push(ringdove_protocol::key::parts(key), config);
            // Unread records of one key would be merged, which would change the numbers.
            self.read_to = self.numbers.end;
        }
    }

    /// Whether the journal has all changes from a position on.
    pub(in crate::shard) fn continues(&self, at: JournalPosition) -> bool {
        let is_earlier = |it: &JournalEnd| it.journal == at.journal && at.next <= it.end;
        (at.journal == self.id || self.predecessors.iter().any(is_earlier))
            && (self.numbers.start..=self.numbers.end).contains(&at.next)
    }

    /// The numbers of the records that are kept.
    pub(in crate::shard) fn numbers(&self) -> Range<u64> {
        self.numbers.clone()
    }

    /// The key of a record that is kept, as [`Key::as_bytes`](ringdove_protocol::key::Key::as_bytes).
    pub(in crate::shard) fn key(&self, number: u64) -> &[u8] {
        let index = (number - self.numbers.start) as usize;
        self.chunks[index / self.chunk_records].key(index % self.chunk_records)
    }

    /// Notes that a reader has seen where the journal ends.
    pub(in crate::shard) fn note_read(&mut self, now: Duration) {
        (self.read_to, self.read_at) = (self.numbers.end, now);
    }

    /// Whether nobody has read the journal for so long that it may be dropped. A journal that has
    /// hardly grown costs nothing, and keeps old cursors valid.
    pub(in crate::shard) fn is_abandoned(&self, now: Duration, config: &ShardConfig) -> bool {
        self.numbers.end - self.read_to > self.chunk_records as u64
            && now > self.read_at + config.journal_idle
    }

    /// Records a change of a client's key.
    pub(in crate::shard) fn push(&mut self, (bucket, key): (&[u8], &[u8]), config: &ShardConfig) {
        // The members of a collection are changed in a row, and one unread record is enough.
        if self.read_to < self.numbers.end
            && ringdove_protocol::key::parts(self.key(self.numbers.end - 1)) == (bucket, key)
        {
            return;
        }
        if self.chunks.back().is_none_or(|last| last.ends.len() == self.chunk_records) {
            self.begin_chunk(config);
        }
        let chunk = self.chunks.back_mut().expect("a chunk has room");
        chunk.bytes.push(bucket.len() as u8);
        chunk.bytes.extend_from_slice(bucket);
        chunk.bytes.extend_from_slice(key);
        chunk.ends.push(chunk.bytes.len() as u32);
        self.numbers.end += 1;
    }

    fn begin_chunk(&mut self, config: &ShardConfig) {
        if let Some(full) = self.chunks.back_mut() {
            full.bytes.shrink_to_fit();
            self.memory += full.memory();
            self.turnover += full.memory();
        }
        while self.memory > config.journal_bytes_max
            && let Some(oldest) = self.chunks.pop_front()
        {
            self.memory -= oldest.memory();
            self.numbers.start += oldest.ends.len() as u64;
        }
        self.chunks.push_back(Chunk::default());
    }

    /// Begins to find out when the other replicas have all that this one has now, unless an earlier
    /// search is still going on.
    pub(in crate::shard) fn confirm(&mut self, store: &Store, view: &View) {
        if self.confirmation.is_none() {
            let slots = store.slots().map(|slot| (slot, (store.clock(slot).clone(), Vec::new())));
            self.read_to = self.numbers.end;
            self.confirmation = Some(Confirmation { before: self.read_to, slots: slots.collect() });
            self.on_view(view);
        }
    }

    /// Whether the journal waits to hear of other replicas' clocks.
    pub(in crate::shard) fn is_confirming(&self) -> bool {
        self.confirmation.is_some()
    }

    /// Notes that a member has all dots of a clock in a slot.
    pub(in crate::shard) fn on_peer_clock(
        &mut self,
        view: &View,
        (member, slot): (MemberNumber, Slot),
        clock: &DotSet,
    ) {
        let Some(confirmation) = &mut self.confirmation else { return };
        let Some((needed, members)) = confirmation.slots.get_mut(&slot) else { return };
        if !members.contains(&member) && needed.is_within(clock) {
            members.push(member);
            if are_all_others(view, slot, members) {
                self.forget(slot);
            }
        }
    }

    /// The slots of a partition about which the journal waits to hear.
    pub(in crate::shard) fn unconfirmed(&self, ring: &Ring, partition: usize) -> Vec<Slot> {
        let first = ring.partitions[partition].first;
        let slots = self.confirmation.iter().flat_map(|it| it.slots.range(first..));
        let slots = slots.map(|(slot, _)| *slot);
        slots.take_while(|slot| ring.partition_index(*slot) == partition).collect()
    }

    /// Stops waiting for members that are no longer replicas.
    pub(in crate::shard) fn on_view(&mut self, view: &View) {
        if let Some(confirmation) = &mut self.confirmation {
            confirmation.slots.retain(|slot, (_, members)| !are_all_others(view, *slot, members));
        }
        self.finish_if_confirmed();
    }

    /// Stops waiting to hear about a slot. An old copy is dropped only when the replicas have it.
    pub(in crate::shard) fn forget(&mut self, slot: Slot) {
        if let Some(confirmation) = &mut self.confirmation {
            confirmation.slots.remove(&slot);
        }
        self.finish_if_confirmed();
    }

    fn finish_if_confirmed(&mut self) {
        if let Some(confirmation) = self.confirmation.take_if(|it| it.slots.is_empty()) {
            self.replicated_before = confirmation.before;
        }
    }
}

/// Whether these members include all replicas of a slot other than this node.
fn are_all_others(view: &View, slot: Slot, members: &[MemberNumber]) -> bool {
    view.ring.replica_set(slot).iter().all(|it| *it == view.me || members.contains(it))
}
