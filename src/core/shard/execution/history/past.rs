//! The state of a key at a time, cell by cell.
//!
//! The plain values, their renewals and the TTL record come first in a history. So they are known
//! when the walk comes to the cells, whose TTLs depend on them.
//!
//! Siblings that do not fit into one frame take several pages. The cursor then has the place of the
//! last sibling instead of the string's name, which is empty.

use bytes::Bytes;
use ringdove_protocol::causality::{Dot, Entry, Renewals, RetiredActors, Value, as_shown};
use ringdove_protocol::key::Key;
use ringdove_protocol::pack::{pack, unpack};
use ringdove_protocol::types::{
    Cell, Content, DataType, EXPIRY_WRITER, Part, REPAIR_WRITER, Subject, Subkey, Subtotal,
    TtlRecord, TtlRecords, renewal_in_version,
};
use ringdove_protocol::wire::{HISTORY_ITEM_OVERHEAD, HistoryError, PastPage, ShownValue, literal};

use super::join::{Join, Row, SiblingPage};
use crate::shard::execution::{Execution, Stop};

/// What a member or the string shows.
#[derive(Debug, Clone, Default)]
pub(super) struct Shown {
    /// The plain values, unless the string is a counter.
    pub(super) values: Vec<(Dot, Value)>,
    /// The content of a member or a counter, with its deadline.
    pub(super) content: Option<(Content, Option<u64>)>,
}

/// What decides about the TTLs of a key's cells.
#[derive(Debug, Clone, Default)]
pub(super) struct Header {
    /// The plain values, with the deadlines that their renewals give them.
    pub(super) plain: Vec<(Dot, Value)>,
    pub(super) records: TtlRecords,
}

impl Header {
    /// What a cell shows at a time. The values of a string are those of the header.
    pub(super) fn show(&self, mut cell: Cell, retired: &RetiredActors, at: u64) -> Shown {
        let is_string = cell.data_type == DataType::String;
        if is_string {
            cell.values.clear();
        }
        let unexpired = cell.unexpired(&self.records, &self.plain, at);
        let content =
            unexpired.and_then(|(cell, deadline)| Some((cell.content(retired)?, deadline)));
        let plain = self.plain.iter().filter(|_| is_string && content.is_none());
        let values = plain.filter(|(_, it)| it.meta.expires_at().is_none_or(|end| end > at));
        Shown { values: values.cloned().collect(), content }
    }
}

/// A member or the string as it was at a time.
#[derive(Debug, Clone)]
pub(super) struct PastCell {
    pub(super) data_type: DataType,
    pub(super) member: Bytes,
    pub(super) shown: Shown,
    /// Whether another writer has changed it after [`Walk::until`].
    pub(super) is_changed_later: bool,
}

/// A walk over the cells of a key as they were at a time. The string comes first, also if it is empty.
#[derive(Debug, Clone)]
pub(super) struct Walk {
    history: Key,
    at: u64,
    /// The time after which changes are noted.
    until: u64,
    /// The position of the next subject.
    next: Key,
    join: Option<Join>,
    /// The plain values and their renewals, until the header is complete.
    plain: Vec<(Dot, Value)>,
    renewals: Renewals,
    /// Which plain values are read with their bytes; all if there is none.
    siblings: Option<SiblingPage>,
    pub(super) header: Header,
    /// The cell whose entries are being joined, and its member.
    cell: Option<(Cell, Bytes)>,
    is_changed_later: bool,
}

impl Walk {
    pub(super) fn new(history: Key, at: u64, until: u64) -> Self {
        let string =
            Cell { data_type: DataType::String, values: Vec::new(), subtotals: Vec::new() };
        Walk {
            next: Subkey::first_position(&history),
            history,
            at,
            until,
            join: None,
            plain: Vec::new(),
            renewals: Renewals::NONE,
            siblings: None,
            header: Header::default(),
            cell: Some((string, Bytes::new())),
            is_changed_later: false,
        }
    }

    /// Whether the subject belongs to the header or to the current cell.
    fn is_in_cell(&self, subject: &Subject) -> bool {
        let Part::Cells(data_type) = subject.part else { return true };
        self.cell
            .as_ref()
            .is_none_or(|(cell, member)| cell.data_type == data_type && *member == subject.member)
    }

    /// Adds what the versions of a subject leave. Fails with the dot of a value that is malformed.
    fn add(&mut self, subject: Subject, values: Vec<(Dot, Value)>) -> Result<(), Dot> {
        match (subject.part, subject.subtotal) {
            (Part::Plain, _) => self.plain = values,
            (Part::Renewals, renewed) => {
                let renewal = |(dot, value): (Dot, Value)| {
                    Ok((dot, renewed.and_then(|it| renewal_in_version(it, &value)).ok_or(dot)?))
                };
                self.renewals.join(&values.into_iter().map(renewal).collect::<Result<_, Dot>>()?);
            }
            (Part::TtlRecord, _) => {
                self.header.records.0.extend(values.iter().map(|(_, it)| TtlRecord::of_value(it)));
            }
            (Part::Cells(data_type), subtotal) => {
                let empty = || {
                    (Cell { data_type, values: Vec::new(), subtotals: Vec::new() }, subject.member)
                };
                let (cell, _) = self.cell.get_or_insert_with(empty);
                match subtotal {
                    None => cell.values = values,
                    Some(_) if values.is_empty() => {}
                    Some(id) => cell.subtotals.push(Subtotal::join(id, values)?),
                }
            }
        }
        Ok(())
    }

    fn end_cell(&mut self, retired: &RetiredActors) -> Option<PastCell> {
        let (cell, member) = self.cell.take()?;
        let data_type = cell.data_type;
        if data_type == DataType::String {
            let plain = Entry::from_parts(std::mem::take(&mut self.plain), Default::default());
            let plain = plain.with_renewals(std::mem::take(&mut self.renewals));
            self.header.records.0.extend(TtlRecords::of_renewals(&plain).0);
            self.header.plain = as_shown(plain.values().to_vec(), plain.renewals());
        }
        // A revert may yet add a subtotal to the cell, which the walk must not take for another
        // cell.
        self.next = Subject::after_cell(&self.history, data_type, member.clone());
        let shown = self.header.show(cell, retired, self.at);
        let is_changed_later = std::mem::take(&mut self.is_changed_later);
        Some(PastCell { data_type, member, shown, is_changed_later })
    }
}

/// A page of a read at a time, while it is being filled.
#[derive(Debug, Clone)]
pub(in crate::shard::execution) struct Reading {
    walk: Walk,
    /// The member after which the page begins, until the walk has gone there.
    after: Option<(DataType, Bytes)>,
    page: PastPage,
    cells: usize,
    bytes: usize,
}

impl Reading {
    pub(super) fn new(history: Key, at: u64, after: Option<(DataType, Bytes)>) -> Self {
        let in_string = after.as_ref().filter(|(data_type, _)| *data_type == DataType::String);
        let before = in_string.and_then(|(_, place)| unpack(place).ok());
        let siblings = Some(SiblingPage::before(before));
        Reading {
            walk: Walk { siblings, ..Walk::new(history, at, u64::MAX) },
            after: after.filter(|_| before.is_none()),
            page: PastPage::default(),
            cells: 0,
            bytes: 0,
        }
    }
}

impl Execution<'_> {
    /// The next cell that has any version, or `None` at the end of the walk.
    pub(super) fn next_past_cell(&mut self, walk: &mut Walk) -> Result<Option<PastCell>, Stop> {
        loop {
            if walk.join.is_none() {
                let Some(newest) =
                    self.first_row(&walk.next).filter(|it| walk.is_in_cell(&it.name.subject))
                else {
                    return Ok(walk.end_cell(self.core.store.retired()));
                };
                self.step(0)?;
                let subject = newest.name.subject.clone();
                walk.is_changed_later |= self.is_changed_later(walk, newest)?;
                let mut join = Join::new(&walk.history, subject, walk.at);
                join.page = walk.siblings.take_if(|_| join.subject == Subject::PLAIN);
                walk.join = Some(join);
            }
            self.finish_join(walk.join.as_mut().expect("it has begun"), |_| true)?;
            let join = walk.join.take().expect("it has begun");
            walk.siblings = join.page.or(walk.siblings.take());
            walk.next = join.subject.end(&walk.history);
            walk.add(join.subject, join.read.survivors()).map_err(Stop::Unreadable)?;
        }
    }

    /// Whether another client has written a subject last, after [`Walk::until`]. The replicas' own
    /// deletes do not count, because they remove only what no client could see any more.
    fn is_changed_later(&mut self, walk: &Walk, newest: Row) -> Result<bool, Stop> {
        let mut next = Some(newest);
        while let Some(row) = next.filter(|it| it.name.stamp > walk.until) {
            let writer = self.read_version(&row)?.map(|it| it.meta.writer);
            if let Some(client) = writer.filter(|it| it != EXPIRY_WRITER && it != REPAIR_WRITER) {
                return Ok(client != self.request.writer);
            }
            let older = self.first_row(&row.name.successor(&walk.history));
            next = older.filter(|it| it.name.subject == row.name.subject);
        }
        Ok(false)
    }

    pub(super) fn read_past(&mut self, reading: &mut Reading) -> Result<PastPage, Stop> {
        while let Some(PastCell { data_type, member, mut shown, .. }) =
            self.next_past_cell(&mut reading.walk)?
        {
            let siblings = reading.walk.siblings.take();
            // A page of members needs the string only for the header.
            if let Some((data_type, member)) = reading.after.take() {
                let resumed = Subject::after_cell(&reading.walk.history, data_type, member);
                reading.walk.next = resumed.max(reading.walk.next.clone());
                continue;
            }
            if let Some(siblings) = siblings {
                shown.values.retain(|(dot, _)| siblings.has(*dot));
                if let Some(last) = siblings.next() {
                    // The base of a counter may be among the values that were left out.
                    if shown.content.is_some() {
                        return Err(HistoryError::TooLarge.into());
                    }
                    let values =
                        self.for_client(shown.values)?.into_iter().map(ShownValue::from).collect();
                    let next = Some((DataType::String, pack(&last).into()));
                    return Ok(PastPage { values, members: Vec::new(), next });
                }
            }
            let values = shown.values.iter().map(|(_, it)| it.bytes.len() + it.meta.writer.len());
            let contents = shown.content.iter().map(|(content, _)| member.len() + content.size());
            let bytes: usize = values.chain(contents).map(|it| it + HISTORY_ITEM_OVERHEAD).sum();
            let has_room = reading.cells < self.core.config.members_per_step
                && (reading.bytes + bytes) as u64 <= self.core.config.frame_values_max / 2;
            if reading.cells > 0 && !has_room {
                return Ok(std::mem::take(&mut reading.page));
            }
            reading.cells += 1;
            reading.bytes += bytes;
            reading
                .page
                .values
                .extend(self.for_client(shown.values)?.into_iter().map(ShownValue::from));
            let name = member.clone();
            let past = shown.content.map(|(content, expires_at)| {
                literal::PastMember { data_type, name, content, expires_at }.build()
            });
            reading.page.members.extend(past);
            reading.page.next = Some((data_type, member));
        }
        Ok(PastPage { next: None, ..std::mem::take(&mut reading.page) })
    }
}
