//! Reads this shard's journal for consumers, and holds the reads that wait for a change.
//!
//! Invariant: a waiting read has seen the journal up to `scanned`, and has found nothing. Each new
//! record is looked up once among the prefixes that are waited for, so its cost does not grow with
//! the number of consumers.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use ringdove_protocol::key::{self, Key};
use ringdove_protocol::ring::{MemberNumber, Token};
use ringdove_protocol::wire::{
    ChangedKey, Gap, JournalPage, JournalPosition, JournalStart, KeyFilter, ReadJournal,
};

use crate::shard::core::Core;
use crate::shard::core::journal::Journal;

/// What a change adds to a frame besides its bucket and its key.
const CHANGE_OVERHEAD_BYTES: usize = 64;
/// A page looks at this many times `list_steps` records. Each costs far less than a listed key.
const STEPS_FACTOR: u64 = 8;
/// The waiting reads are answered when the journal has grown by its size divided by this. Their
/// consumers' cursors would otherwise become too old while other keys change.
const TURNOVER_DIVISOR: u64 = 4;

/// The member that reads the journal, which may be this one, and the ID of its request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PollId {
    pub(super) member: MemberNumber,
    pub(super) request: u64,
}

/// A read that waits for a change.
#[derive(Debug)]
struct Reader {
    read: ReadJournal,
    position: JournalPosition,
    until: Duration,
}

/// Readers by the beginnings of the byte strings that they wait for.
#[derive(Debug, Default)]
struct Prefixes(BTreeMap<usize, BTreeMap<Vec<u8>, BTreeSet<PollId>>>);

impl Prefixes {
    fn insert(&mut self, prefix: Vec<u8>, poll: PollId) {
        self.0.entry(prefix.len()).or_default().entry(prefix).or_default().insert(poll);
    }

    fn remove(&mut self, prefix: &[u8], poll: PollId) {
        let Some(of_length) = self.0.get_mut(&prefix.len()) else { return };
        if of_length.get_mut(prefix).is_some_and(|it| it.remove(&poll) && it.is_empty()) {
            of_length.remove(prefix);
        }
        if of_length.is_empty() {
            self.0.remove(&prefix.len());
        }
    }

    fn matching(&self, bytes: &[u8]) -> impl Iterator<Item = PollId> {
        let lengths = self.0.range(..=bytes.len());
        lengths.filter_map(|(len, prefixes)| prefixes.get(&bytes[..*len])).flatten().copied()
    }
}

/// The fields of a journal that decide when all readers must be answered.
#[derive(Debug, Clone, Copy, Default)]
struct JournalState {
    id: u64,
    turnover: u64,
    replicated_before: u64,
}

/// The reads of a shard's journal.
#[derive(Debug, Default)]
pub(super) struct Readers {
    waiting: BTreeMap<PollId, Reader>,
    timers: BTreeSet<(Duration, PollId)>,
    /// The readers of all buckets by their prefix, and the others by bucket and prefix. Each kind
    /// is there twice: for all changes, and for conflicts.
    prefixes: [[Prefixes; 2]; 2],
    /// The number of the first record that the waiting readers have not seen.
    scanned: u64,
    /// The state of the journal when all readers were last answered.
    flushed_at: JournalState,
    /// The pages that have yet to be sent.
    pub(super) answered: VecDeque<(PollId, JournalPage)>,
}

/// The shard's journal, which is begun if none is kept.
pub(super) fn journal(core: &mut Core) -> &mut Journal {
    core.listeners.journal.get_or_insert_with(|| {
        // Request IDs begin at a random number in each process.
        let id = core.ids.0 ^ (core.now.elapsed.as_millis() as u64).rotate_left(32);
        Box::new(Journal::new(id, core.now.elapsed, &core.config))
    })
}

impl Readers {
    /// How many reads wait.
    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Answers a read, or lets it wait if there is nothing to report.
    pub(super) fn begin(&mut self, core: &mut Core, poll: PollId, read: ReadJournal) {
        if self.waiting.contains_key(&poll) {
            return;
        }
        self.on_journal_changed(core);
        let position = start_of(core, read.from);
        let page = page_from(core, &read, position);
        let is_as_asked = read.from == JournalStart::At(position);
        if read.wait_ms == 0
            || !page.changes.is_empty()
            || page.position.next < page.end
            || !is_as_asked
        {
            return self.answered.push_back((poll, page));
        }
        let until = core.end_of_wait(read.wait_ms);
        let (prefixes, prefix) = self.prefixes_for(&read);
        prefixes.insert(prefix, poll);
        self.timers.insert((until, poll));
        self.waiting.insert(poll, Reader { read, position: page.position, until });
        core.listeners.wakes_readers = true;
    }

    fn prefixes_for(&mut self, read: &ReadJournal) -> (&mut Prefixes, Vec<u8>) {
        let KeyFilter { bucket, prefix } = &read.wanted;
        let prefix = match bucket {
            Some(bucket) => [&[bucket.len() as u8], bucket.as_bytes(), prefix].concat(),
            None => prefix.clone(),
        };
        let prefixes = &mut self.prefixes[usize::from(read.conflicts_only)];
        (&mut prefixes[usize::from(bucket.is_some())], prefix)
    }

    /// Answers a waiting read with what the journal has for it.
    pub(super) fn end(&mut self, core: &mut Core, poll: PollId) {
        let Some(Reader { read, position, until }) = self.waiting.remove(&poll) else { return };
        self.timers.remove(&(until, poll));
        let (prefixes, prefix) = self.prefixes_for(&read);
        prefixes.remove(&prefix, poll);
        let position = JournalPosition { next: self.scanned, ..position };
        let position = start_of(core, JournalStart::At(position));
        self.answered.push_back((poll, page_from(core, &read, position)));
    }

    /// Answers the waiting reads of a member.
    pub(super) fn end_all_of(&mut self, core: &mut Core, member: MemberNumber) {
        let theirs = PollId { member, request: 0 }..=PollId { member, request: u64::MAX };
        for poll in Vec::from_iter(self.waiting.range(theirs).map(|(poll, _)| *poll)) {
            self.end(core, poll);
        }
    }

    /// Answers the reads that wait for one of the new records, or whose position must be renewed.
    pub(super) fn on_journal_changed(&mut self, core: &mut Core) {
        let journal = journal(core);
        let numbers = journal.numbers();
        let now_at = JournalState {
            id: journal.id,
            turnover: journal.turnover,
            replicated_before: journal.replicated_before,
        };
        let before = self.flushed_at;
        let must_flush = now_at.id != before.id
            || now_at.replicated_before != before.replicated_before
            || now_at.turnover > before.turnover + core.config.journal_bytes_max / TURNOVER_DIVISOR
            || self.scanned < numbers.start;
        let polls = if must_flush {
            self.flushed_at = now_at;
            self.waiting.keys().copied().collect()
        } else if self.waiting.is_empty() {
            BTreeSet::new()
        } else {
            self.interested_in(core, self.scanned..numbers.end)
        };
        polls.into_iter().for_each(|poll| self.end(core, poll));
        self.scanned = numbers.end;
        // The readers that still wait have now seen the end, so the next change needs a record.
        let now = core.now.elapsed;
        self::journal(core).note_read(now);
        core.listeners.wakes_readers = !self.waiting.is_empty();
    }

    /// The waiting readers that want one of these records.
    fn interested_in(&self, core: &Core, numbers: std::ops::Range<u64>) -> BTreeSet<PollId> {
        let (mut polls, [changes, conflicts]) = (BTreeSet::new(), &self.prefixes);
        let Some(journal) = &core.listeners.journal else { return polls };
        for bytes in numbers.map(|number| journal.key(number)) {
            let name = key::parts(bytes).1;
            polls.extend(changes[0].matching(name).chain(changes[1].matching(bytes)));
            let mut others =
                conflicts[0].matching(name).chain(conflicts[1].matching(bytes)).peekable();
            if others.peek().is_some() && has_conflict(core, bytes) {
                polls.extend(others);
            }
        }
        polls
    }

    /// When the next wait is over.
    pub(super) fn next_deadline(&self) -> Option<Duration> {
        self.timers.first().map(|(until, _)| *until)
    }

    /// Answers the reads whose wait is over.
    pub(super) fn on_timers(&mut self, core: &mut Core) {
        while let Some(&(_, poll)) = self.timers.first().filter(|it| it.0 <= core.now.elapsed) {
            self.end(core, poll);
        }
    }
}

/// The position at which a read begins. If that is not the consumer's own, it has a gap.
fn start_of(core: &mut Core, from: JournalStart) -> JournalPosition {
    let now = core.now.elapsed;
    let journal = journal(core);
    journal.note_read(now);
    let (id, numbers) = (journal.id, journal.numbers());
    let (next, gap) = match from {
        JournalStart::Now => (numbers.end, Gap::None),
        JournalStart::Unknown if journal.is_from_birth && numbers.start == 1 => (1, Gap::None),
        JournalStart::At(at) if journal.continues(at) => (at.next, state_of_gap(core, at.gap)),
        JournalStart::Unknown | JournalStart::At(_) => {
            // A new gap is reported as open in any case, so that it differs from one before it.
            state_of_gap(core, Gap::Before(numbers.end));
            (numbers.end, Gap::Before(numbers.end))
        }
    };
    JournalPosition { journal: id, next, gap }
}

/// The changes from a position on, as many as fit into a page.
fn page_from(core: &Core, read: &ReadJournal, from: JournalPosition) -> JournalPage {
    let journal = core.listeners.journal.as_ref().expect("a position is in the journal");
    let (end, steps) = (journal.numbers().end, core.config.list_steps as u64 * STEPS_FACTOR);
    let (mut changes, mut seen, mut bytes, mut next) = (Vec::new(), BTreeSet::new(), 0, from.next);
    while next < end.min(from.next + steps)
        && (changes.is_empty()
            || changes.len() < read.limit as usize && bytes < read.bytes as usize)
    {
        let stored = journal.key(next);
        if read.wanted.has(stored) && seen.insert(stored) {
            let has_conflict = has_conflict(core, stored);
            if has_conflict || !read.conflicts_only {
                let bucket = key::bucket_of(stored).expect("the journal has valid keys");
                changes.push((next, ChangedKey::new(bucket, key::parts(stored).1, has_conflict)));
                bytes += stored.len() + CHANGE_OVERHEAD_BYTES;
            }
        }
        next += 1;
    }
    JournalPage { changes, position: JournalPosition { next, ..from }, end }
}

/// What has become of a consumer's gap. For an open one, the journal begins to find out.
fn state_of_gap(core: &mut Core, gap: Gap) -> Gap {
    let journal = core.listeners.journal.as_mut().expect("a position is in the journal");
    let (Gap::Before(number), Some(view)) = (gap, &core.view) else { return gap };
    // A number beyond the end is not from this node, and would never be confirmed.
    let number = number.min(journal.numbers().end);
    if journal.replicated_before < number {
        journal.confirm(&core.store, view);
    }
    if journal.replicated_before < number { gap } else { Gap::Replicated }
}

/// Whether the local replica has several values of the key with these bytes.
fn has_conflict(core: &Core, bytes: &[u8]) -> bool {
    let slot = Token::of_bytes(bytes).slot();
    core.entry_counts.conflicts(slot) > 0
        && core.entry_counts.has_siblings(slot, &Key::unchecked(Bytes::copy_from_slice(bytes)))
}
