//! An entry as the value of a row.
//!
//! | field | form |
//! |---|---|
//! | the number of values plus one, or 0 for a single value without anything else | varint |
//! | for each value: actor, counter, segment, offset, length, and deadline or 0 | u64, 5 varints |
//! | unless the first field is 0: the segment of the record | varint |
//! | the residual context | dot set |
//! | whether renewals follow, and those | u8, renewals |

use ringdove_protocol::causality::{Actor, Dot, DotSet, Entry, Renewals, Resolve, RetiredActors};
use ringdove_protocol::fields::{Malformed, Reader, WriteFields};

use super::entry::IndexEntry;
use crate::storage::ValuePointer;
use crate::storage::runs::small_varint;

/// The error for a dot set that covers more retired actors than are listed.
pub(super) const UNRESOLVED: Malformed = Malformed("retired actors that are not listed");

pub(super) fn put_dot(out: &mut Vec<u8>, dot: Dot) {
    out.put_u64_le(dot.actor.bits());
    out.put_varint(dot.counter);
}

pub(super) fn read_dot(reader: &mut Reader<'_>) -> Result<Dot, Malformed> {
    let actor = Actor::from_bits(reader.u64_le()?);
    match reader.varint()? {
        0 => Err(Malformed("a dot without a counter")),
        counter => Ok(Dot::new(actor, counter)),
    }
}

/// One value of an entry.
struct RowValue {
    dot: Dot,
    pointer: ValuePointer,
    deadline: Option<u64>,
}

impl RowValue {
    fn encode(self, out: &mut Vec<u8>) {
        put_dot(out, self.dot);
        let ValuePointer { segment, offset, len } = self.pointer;
        [segment, offset, len].into_iter().for_each(|field| out.put_varint(field.into()));
        out.put_varint(self.deadline.unwrap_or(0));
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let dot = read_dot(reader)?;
        let pointer = ValuePointer {
            segment: small_varint(reader)?,
            offset: small_varint(reader)?,
            len: small_varint(reader)?,
        };
        Ok(RowValue { dot, pointer, deadline: Some(reader.varint()?).filter(|at| *at > 0) })
    }
}

/// Appends the value of an entry's row.
pub(super) fn encode(entry: &IndexEntry, out: &mut Vec<u8>) {
    let value = |dot, pointer| RowValue { dot, pointer, deadline: entry.deadline(dot) };
    match entry {
        IndexEntry::Single { dot, pointer, .. } => {
            out.put_varint(0);
            value(*dot, *pointer).encode(out);
        }
        IndexEntry::Full(full) => {
            out.put_varint(full.entry.values().len() as u64 + 1);
            full.entry.values().iter().for_each(|(dot, pointer)| value(*dot, *pointer).encode(out));
            out.put_varint(full.recorded.into());
            full.entry.residual().encode(out);
            out.put_byte(u8::from(!full.renewals().is_empty()));
            if !full.renewals().is_empty() {
                full.renewals().encode(out);
            }
        }
    }
}

/// The entry in the value of a row.
pub(super) fn decode(row: &[u8], retired: &RetiredActors) -> Result<IndexEntry, Malformed> {
    let mut reader = Reader::new(row);
    let Some(count) = reader.varint()?.checked_sub(1) else {
        let RowValue { dot, pointer, deadline } = RowValue::decode(&mut reader)?;
        return reader.finish().map(|()| IndexEntry::single(dot, pointer, deadline));
    };
    let mut values = Vec::new();
    let mut deadlines = Vec::new();
    for _ in 0..count {
        let RowValue { dot, pointer, deadline } = RowValue::decode(&mut reader)?;
        values.push((dot, pointer));
        deadlines.extend(deadline.map(|at| (dot, at)));
    }
    let recorded = small_varint(&mut reader)?;
    let mut residual = DotSet::decode(&mut reader)?;
    let mut renewals =
        if reader.byte()? == 0 { Renewals::NONE } else { Renewals::decode(&mut reader)? };
    reader.finish()?;
    residual.resolve(retired).and_then(|()| renewals.resolve(retired)).map_err(|_| UNRESOLVED)?;
    let entry = Entry::from_parts(values, residual).with_renewals(renewals);
    Ok(IndexEntry::new(entry, recorded, &deadlines))
}
