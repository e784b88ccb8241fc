//! Values being read from the disk, and the steps that wait for them.
//!
//! Invariant: the step that follows a read was decided when the read began, and keeps the entry and the clock of that
//! moment, so late bytes never mix two states. Not here: what the steps are.

use std::collections::BTreeMap;

use crate::causality::{Dot, Value};
use crate::storage::{Disk, ReadResult, ReadTicket, Store, ValuePointer};

/// The values that a load brought, by dot.
pub(in crate::shard) type Values = BTreeMap<Dot, Value>;

/// Values that are loaded, as far as they can be read.
#[derive(Debug)]
pub(in crate::shard) struct Load<T> {
    missing: usize,
    pub(in crate::shard) values: Values,
    /// Why some are missing.
    pub(in crate::shard) failed: Option<String>,
    /// The step that follows.
    pub(in crate::shard) then: T,
}

/// All loads under way.
#[derive(Debug)]
pub(in crate::shard) struct Loads<T> {
    in_flight: BTreeMap<u64, Load<T>>,
    tickets: BTreeMap<ReadTicket, (u64, Dot)>,
    next: u64,
}

impl<T> Default for Loads<T> {
    fn default() -> Self {
        Loads { in_flight: BTreeMap::new(), tickets: BTreeMap::new(), next: 0 }
    }
}

impl<T> Loads<T> {
    /// How many are under way.
    pub(in crate::shard) fn len(&self) -> usize {
        self.in_flight.len()
    }

    /// Reads values. Returns them when all are here at once.
    pub(in crate::shard) fn begin<D: Disk>(
        &mut self,
        store: &mut Store<D>,
        wanted: Vec<(Dot, ValuePointer)>,
        then: T,
    ) -> Option<Load<T>> {
        let (missing, values, failed) = (0, Values::new(), None);
        let mut load = Load { missing, values, failed, then };
        self.next += 1;
        for (dot, place) in wanted {
            match store.read(place) {
                Ok(ReadResult::Now(value)) => {
                    load.values.insert(dot, value);
                }
                Ok(ReadResult::Later(ticket)) => {
                    load.missing += 1;
                    self.tickets.insert(ticket, (self.next, dot));
                }
                Err(error) => load.failed = Some(error.to_string()),
            }
        }
        if load.missing == 0 {
            return Some(load);
        }
        self.in_flight.insert(self.next, load);
        None
    }

    /// A read is done. Returns the values when it was the last one that they waited for.
    pub(in crate::shard) fn on_read<D: Disk>(
        &mut self,
        store: &Store<D>,
        ticket: ReadTicket,
        result: Result<Vec<u8>, String>,
    ) -> Option<Load<T>> {
        let (id, dot) = self.tickets.remove(&ticket)?;
        let load = self.in_flight.get_mut(&id).expect("a ticket belongs to a load");
        load.missing -= 1;
        let decode = |bytes: Vec<u8>| store.decode(&bytes).map_err(|error| error.to_string());
        match result.and_then(decode) {
            Ok(value) => {
                load.values.insert(dot, value);
            }
            Err(why) => load.failed = Some(why),
        }
        if load.missing == 0 { self.in_flight.remove(&id) } else { None }
    }
}
