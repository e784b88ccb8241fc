//! Reads a key with a receipt, and later deletes exactly what was read. `RENAME` copies the key in
//! between.
//!
//! Invariant: the delete has the effect of one that ran together with the read and was delivered
//! late. So it spares all later writes, and repeating it, also on another replica, changes nothing.
//! Its result says whether another write has removed anything that was read, so that two deletes
//! cannot both claim it.

use bytes::Bytes;
use ringdove_protocol::causality::{Dot, DotSet, Entry};
use ringdove_protocol::key::Key;
use ringdove_protocol::types::{DataType, Section, Subkey, SubtotalState};
use ringdove_protocol::wire::{CommandError, CommandResult, Receipt, SeenSubtotal};

use super::cells::StoredCell;
use super::{Execution, Progress, Stop};
use crate::storage::ValuePointer;

impl Execution<'_> {
    pub(super) fn snapshot(
        &mut self,
        data_type: DataType,
        cursor: u64,
    ) -> Result<CommandResult, Stop> {
        let (members, next) = match data_type {
            DataType::String => {
                let content = self.content(data_type, b"")?;
                (Vec::from_iter(content.map(|it| (Bytes::new(), it))), None)
            }
            _ if self.member_count(data_type) == 0 => (Vec::new(), None),
            _ => {
                // The copy of a small hash gets the order of its fields, too.
                let page = match (data_type, cursor) {
                    (DataType::Hash, 0) => self.fields(None, true)?,
                    _ => self.scan(data_type, cursor, None, true)?,
                };
                let CommandResult::Members { members, next } = page else {
                    unreachable!("a scan lists members")
                };
                (members, next)
            }
        };
        let mut subtotals = Vec::new();
        for (member, _) in &members {
            for (key, entry) in &self.stored_cell(data_type, member).subtotals {
                let subtotal = self.subtotal_at(key, entry)?;
                let SubtotalState { floor_counter: counter, floor: total, .. } = subtotal.floor(0);
                let floor_counter = subtotal.state.floor_counter;
                subtotals.push(SeenSubtotal { id: subtotal.id, counter, total, floor_counter });
            }
        }
        let context = self.core.seal_context(self.key, self.clock());
        let receipt = Box::new(Receipt { data_type, cursor, next, context, runs: subtotals });
        Ok(CommandResult::Snapshot { members, receipt })
    }

    pub(super) fn delete_seen(
        &mut self,
        receipt: &Receipt,
        progress: &mut Progress,
    ) -> Result<CommandResult, Stop> {
        let view = self.core.view.as_ref().expect("admitted only with a ring");
        let seen = self.core.open_context(view, self.key, &receipt.context);
        let (seen, data_type) = (seen.map_err(|_| CommandError::BadContext)?, receipt.data_type);
        let first = || Subkey::position(self.key, Section::Cells(data_type), receipt.cursor);
        let from = progress.cursor.take().unwrap_or_else(first);
        let cells = match data_type {
            DataType::String => vec![(from, Bytes::new())],
            _ => {
                self.await_rows(&from)?;
                let cells = self.cells_from(&from).take_while(|cell| {
                    cell.data_type == data_type && receipt.next.is_none_or(|next| cell.hash < next)
                });
                // One cell more than there are steps, so that the loop pauses unless it is the end.
                cells.take(self.steps + 1).map(|cell| (cell.first, cell.member)).collect()
            }
        };
        for (first, member) in cells {
            progress.cursor = Some(first);
            self.step(0)?;
            let stored = self.stored_cell(data_type, &member);
            let (is_intact, subtotals) = self.intact_parts(&stored, &seen, &receipt.runs)?;
            self.delete_seen_in(stored, &seen, &receipt.runs)?;
            progress.count += u64::from(is_intact);
            progress.intact_subtotals += subtotals;
        }
        self.delete_unused_ttl_records(false)?;
        // A member may have lost one of its subtotals, and kept another.
        let subtotals = receipt.runs.iter().filter(|it| it.counter > it.floor_counter).count();
        Ok(CommandResult::Count(if progress.intact_subtotals == subtotals {
            progress.count
        } else {
            0
        }))
    }

    /// Whether a cell still has anything that was read, and how many of its subtotals still have the
    /// increments that were read.
    fn intact_parts(
        &mut self,
        cell: &StoredCell,
        seen: &DotSet,
        subtotals: &[SeenSubtotal],
    ) -> Result<(bool, usize), Stop> {
        let mut is_intact =
            cell.entry.dots().any(|dot| self.shows(&cell.key, dot) && seen.contains(dot));
        let mut count = 0;
        for (key, entry) in &cell.subtotals {
            let subtotal = self.subtotal_at(key, entry)?;
            let SubtotalState { floor_counter, inherited_actors, voided_actors, .. } =
                subtotal.state;
            let is_as_read =
                |it: &&SeenSubtotal| it.id == subtotal.id && it.floor_counter == floor_counter;
            if let Some(read) = subtotals.iter().find(is_as_read) {
                let has_increments = read.counter > floor_counter;
                count += usize::from(has_increments);
                is_intact |= has_increments || inherited_actors > voided_actors;
            }
        }
        Ok((is_intact && self.is_live(cell), count))
    }

    fn delete_seen_in(
        &mut self,
        mut cell: StoredCell,
        seen: &DotSet,
        subtotals: &[SeenSubtotal],
    ) -> Result<(), Stop> {
        let has_grown = |(key, entry): &mut (Key, Entry<ValuePointer>)| {
            entry.dots().any(|dot| self.shows(key, dot) && !seen.contains(dot))
        };
        for stored in Vec::from_iter(cell.subtotals.extract_if(.., has_grown)) {
            self.reset_seen_part(&stored, seen, subtotals)?;
        }
        self.reset_subtotals(&cell)?;
        if cell.entry.dots().all(|dot| seen.contains(dot)) {
            self.delete_entry(&cell.key, &cell.entry);
        } else if cell.entry.dots().any(|dot| seen.contains(dot)) {
            self.delete_covered(cell.key, seen.clone());
        }
        Ok(())
    }

    /// Gives a subtotal that has grown since it was read a floor of the total that was read.
    fn reset_seen_part(
        &mut self,
        (key, entry): &(Key, Entry<ValuePointer>),
        seen: &DotSet,
        subtotals: &[SeenSubtotal],
    ) -> Result<(), Stop> {
        let subtotal = self.subtotal_at(key, entry)?;
        let mut state = subtotal.state;
        // A floor beyond the subtotal's increments would outrank those of all later resets.
        let is_higher = |it: &&SeenSubtotal| {
            it.counter > state.floor_counter
                && seen.contains(Dot::new(subtotal.id.actor, it.counter))
        };
        if let Some(read) = subtotals.iter().find(|it| it.id == subtotal.id).filter(is_higher) {
            (state.floor_counter, state.floor) = (read.counter, read.total);
        }
        // All increments of the actors that were folded by then have been read.
        state.voided_actors = state.voided_actors.max(seen.closed());
        if state == subtotal.state {
            return Ok(());
        }
        if self.next_dot().actor == subtotal.id.actor {
            // Each value of the subtotal's own actor is a total, so its floor goes into the latest.
            let deadline = self.deadline_for_write()?;
            self.write(key.clone(), state.encode(), deadline, self.context_of(key, entry));
        } else {
            let floor = SubtotalState { total: state.floor, inherited_actors: 0, ..state };
            self.write(key.clone(), floor.encode(), None, seen.clone());
        }
        Ok(())
    }
}
