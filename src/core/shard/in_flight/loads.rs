//! Disk reads in flight, and the continuations that wait for them.
//!
//! Invariant: a continuation is fixed when its read begins, and holds the entry and the clock of
//! that moment. So values that arrive late never mix two states of a key. Not here: the
//! continuations themselves (`continuations`).

use std::collections::BTreeMap;

use bytes::Bytes;
use ringdove_protocol::causality::{Dot, Value};

use crate::storage::{DiskRead, ReadResult, ReadTicket, Store, ValuePointer, VictimSegments};

/// Values are read together if less than a page of the disk lies between them, up to this size.
const GAP_BYTES_MAX: u32 = 4 << 10;
const READ_BYTES_MAX: u32 = 256 << 10;

/// Loaded values, by dot.
pub(in crate::shard) type Values = BTreeMap<Dot, Value>;

/// A set of values that are read together.
#[derive(Debug)]
pub(in crate::shard) struct Load<T> {
    /// How many of the reads have not finished.
    missing: usize,
    /// The segments of the values.
    segments: Vec<u32>,
    pub(in crate::shard) values: Values,
    /// The error, if any value could not be read.
    pub(in crate::shard) failed: Option<String>,
    /// The continuation.
    pub(in crate::shard) then: T,
}

impl<T> Load<T> {
    /// Decodes the values of one read, which begins with the first of them.
    fn decode(&mut self, store: &Store, wanted: &[(Dot, ValuePointer)], bytes: &Bytes) {
        for (dot, pointer) in wanted {
            let start = (pointer.offset - wanted[0].1.offset) as usize;
            match store.decode_shared(bytes, start..start + pointer.len as usize) {
                Ok(value) => _ = self.values.insert(*dot, value),
                Err(error) => self.failed = Some(error.to_string()),
            }
        }
    }
}

/// How many of these values, which are in the order of the log, can be read together.
fn neighbours(store: &Store, wanted: &[(Dot, ValuePointer)]) -> usize {
    let first = wanted[0].1;
    let is_near = |pair: &&[(Dot, ValuePointer)]| {
        let [last, next] = [pair[0].1, pair[1].1];
        next.segment == last.segment
            && next.offset <= last.offset + last.len + GAP_BYTES_MAX
            && next.offset + next.len <= first.offset + READ_BYTES_MAX
            && !store.is_staged(next)
    };
    1 + wanted.windows(2).take_while(is_near).count()
}

/// All loads in flight.
#[derive(Debug)]
pub(in crate::shard) struct Loads<T> {
    in_flight: BTreeMap<u64, Load<T>>,
    tickets: BTreeMap<ReadTicket, (u64, Vec<(Dot, ValuePointer)>)>,
    next: u64,
}

impl<T> Default for Loads<T> {
    fn default() -> Self {
        Loads { in_flight: BTreeMap::new(), tickets: BTreeMap::new(), next: 0 }
    }
}

impl<T> Loads<T> {
    /// How many loads are in flight.
    pub(in crate::shard) fn len(&self) -> usize {
        self.in_flight.len()
    }

    /// Whether a load in flight has a value in one of these segments.
    pub(in crate::shard) fn need_segments(&self, victims: &VictimSegments) -> bool {
        self.in_flight.values().flat_map(|load| &load.segments).any(|it| victims.has(*it))
    }

    /// Starts to read values. Returns the load if it has finished at once.
    pub(in crate::shard) fn begin(
        &mut self,
        store: &mut Store,
        wanted: Vec<(Dot, ValuePointer)>,
        then: T,
    ) -> Option<Load<T>> {
        let (missing, values, failed) = (0, Values::new(), None);
        let mut load = Load { missing, segments: Vec::new(), values, failed, then };
        self.next += 1;
        for &(dot, pointer) in &wanted {
            match store.read(pointer) {
                Ok(ReadResult::Now(value)) => {
                    load.values.insert(dot, value);
                }
                Ok(ReadResult::Later(ticket)) => {
                    load.missing += 1;
                    self.tickets.insert(ticket, (self.next, vec![(dot, pointer)]));
                }
                // The other values are still read, because most continuations can use them.
                Err(error) => load.failed = Some(error.to_string()),
            }
        }
        self.wait_for(load, &wanted)
    }

    /// Like [`Loads::begin`], for values that no client waits for. Neighbours are read together.
    pub(in crate::shard) fn begin_in_background(
        &mut self,
        store: &mut Store,
        mut wanted: Vec<(Dot, ValuePointer)>,
        then: T,
    ) -> Option<Load<T>> {
        let mut load =
            Load { missing: 0, segments: Vec::new(), values: Values::new(), failed: None, then };
        self.next += 1;
        wanted.sort_unstable_by_key(|(_, pointer)| (pointer.segment, pointer.offset));
        let mut rest = wanted.as_slice();
        while !rest.is_empty() {
            let (together, later) = rest.split_at(neighbours(store, rest));
            self.read_together(store, self.next, &mut load, together);
            rest = later;
        }
        self.wait_for(load, &wanted)
    }

    fn read_together(
        &mut self,
        store: &mut Store,
        id: u64,
        load: &mut Load<T>,
        wanted: &[(Dot, ValuePointer)],
    ) {
        let [first, last] = [wanted[0].1, wanted[wanted.len() - 1].1];
        match store.read_in_background(ValuePointer {
            len: last.offset + last.len - first.offset,
            ..first
        }) {
            Ok(DiskRead::Now(bytes)) => load.decode(store, wanted, &bytes.into()),
            Ok(DiskRead::Later(ticket)) => {
                load.missing += 1;
                self.tickets.insert(ticket, (id, wanted.to_vec()));
            }
            Err(error) => self.on_error(store, id, load, wanted, error.to_string()),
        }
    }

    /// A bad sector must not spoil the values beside it, so they are read again one by one.
    fn on_error(
        &mut self,
        store: &mut Store,
        id: u64,
        load: &mut Load<T>,
        wanted: &[(Dot, ValuePointer)],
        why: String,
    ) {
        match wanted {
            [_] => load.failed = Some(why),
            _ => wanted.chunks(1).for_each(|one| self.read_together(store, id, load, one)),
        }
    }

    fn wait_for(&mut self, mut load: Load<T>, wanted: &[(Dot, ValuePointer)]) -> Option<Load<T>> {
        if load.missing == 0 {
            return Some(load);
        }
        load.segments.extend(wanted.iter().map(|(_, pointer)| pointer.segment));
        self.in_flight.insert(self.next, load);
        None
    }

    /// Handles a finished read. Returns its load if no other read of it is outstanding.
    pub(in crate::shard) fn on_read(
        &mut self,
        store: &mut Store,
        ticket: ReadTicket,
        result: Result<Vec<u8>, String>,
    ) -> Option<Load<T>> {
        let (id, wanted) = self.tickets.remove(&ticket)?;
        let mut load = self.in_flight.remove(&id).expect("a ticket belongs to a load");
        load.missing -= 1;
        match result {
            Ok(bytes) => load.decode(store, &wanted, &bytes.into()),
            Err(why) => self.on_error(store, id, &mut load, &wanted, why),
        }
        if load.missing == 0 {
            return Some(load);
        }
        self.in_flight.insert(id, load);
        None
    }
}
