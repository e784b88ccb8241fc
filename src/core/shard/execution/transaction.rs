//! Lets the commands of a transaction run without a pause, so that their writes are in one batch.
//! A single large write runs in the same way, so that no reader sees a part of it, and so does a
//! read of such a collection.
//!
//! Nothing can be rolled back. So an upper bound of what the commands will write is worked out
//! before the first one runs. If that exceeds a limit, a trial on a scratch copy decides.

use ringdove_protocol::types::{DataType, Section, Subkey};
use ringdove_protocol::wire::{Command, Expiry};

use super::cold_values::Restart;
use super::{Draft, Execution, Progress, Stop};
use crate::shard::replies::sizes::{DOT_BYTES, set_bytes};

/// An upper bound of what a subkey adds to its key and member, and of a subtotal's value.
const SUBKEY_OVERHEAD: u64 = 128;

/// An upper bound of what commands write.
#[derive(Default)]
struct Cost {
    /// The entries that are written or deleted.
    entries: u64,
    /// The bytes of their members and values.
    bytes: u64,
}

impl Execution<'_> {
    /// Whether the commands have one write, which may need more than the steps that are left.
    #[inline]
    pub(super) fn is_large_write(&self) -> bool {
        let mut writes = self.request.commands.iter().filter(|it| it.writes());
        let Some(write) = writes.next().filter(|_| writes.next().is_none()) else { return false };
        let may_remove_all = self.may_clear(write) || matches!(write, Command::RemoveRange { .. });
        let stored = may_remove_all.then(|| self.collection()).flatten();
        write.weight() + stored.map_or(0, |it| it.entries() as usize) >= self.steps
    }

    /// Whether a command begins to list a collection that one write could change as a whole, and that
    /// would otherwise take several pages.
    pub(super) fn is_large_read(&self, command: &Command) -> bool {
        let data_type = match *command {
            Command::Scan { data_type, cursor: 0, limit: None, .. } => data_type,
            Command::Fields { limit: None, .. } => DataType::Hash,
            Command::Range { after: None, limit, .. }
                if limit.is_none_or(|it| it >= self.steps as u64) =>
            {
                DataType::SortedSet
            }
            _ => return false,
        };
        let entries = self.collection().map_or(0, |it| it.entries() as usize);
        entries >= self.steps
            && self.member_count(data_type) <= self.core.config.members_per_write as u64
            && self.core.config.members_per_write > self.core.config.members_per_step
    }

    /// Returns whether the commands can run at once. If they cannot, a single write runs in steps,
    /// as it does outside a transaction, and several are refused.
    pub(super) fn prepare_transaction(&mut self) -> Result<bool, Stop> {
        let commands = &self.request.commands;
        let writes = commands.iter().filter(|it| it.writes()).count();
        if writes == 0 {
            return Ok(false);
        }
        // A trial would find the same, but only after as much work as the limit allows.
        let named: usize =
            commands.iter().filter(|it| it.writes()).map(|it| it.names().count()).sum();
        if writes > 1 && named > self.core.config.members_per_transaction {
            return Err(Stop::TooLarge);
        }
        // Building the order of a large sorted set takes many steps, so it comes first.
        self.prepare_order()?;
        let Cost { entries, bytes } = self.cost()?;
        let names = (self.key.as_bytes().len() + self.request.writer.len()) as u64;
        let contexts = 2 * set_bytes(self.clock()) + 4 * DOT_BYTES;
        // The estimate cannot tell the names of members, which their versions repeat, from their values.
        let copies = 1 + u64::from(self.version_stamp.is_some());
        let mut bytes = copies * (bytes + entries * (names + SUBKEY_OVERHEAD + contexts));
        let bytes_max = self.core.config.frame_values_max;
        let most = self.core.config.members_at_once(self.request.is_transaction);
        if entries > most as u64 || bytes > bytes_max {
            if writes == 1 {
                return Ok(false);
            }
            bytes = self.trial()?;
        }
        if self.draft.bytes + bytes > bytes_max {
            return Err(Stop::Pause);
        }
        Ok(true)
    }

    fn prepare_order(&mut self) -> Result<(), Stop> {
        if self.member_count(DataType::SortedSet) > 0
            && self.request.commands.iter().any(needs_order)
        {
            self.with_order(|_| ())?;
        }
        Ok(())
    }

    /// Runs the writes on a scratch copy, and returns an upper bound of their bytes. The estimate
    /// cannot tell which members a range will have, or which conditions will hold.
    fn trial(&mut self) -> Result<u64, Stop> {
        let scratch = Draft::on_scratch(self.next_dot().actor.serial(), self.clock().clone());
        let real = std::mem::replace(self.draft, scratch);
        let steps = self.steps;
        let steps_given = self.steps_given;
        let restart = std::mem::replace(&mut self.restart, Restart::Never);
        let result = self.run_writes();
        // The order of a sorted set has followed the scratch copy, and must return to the store.
        // The deltas stay in the draft until then, because they entitle it to the steps for that.
        self.draft.scratch = None;
        for (key, _) in &self.draft.deltas {
            self.core.orders.note_stored_change(key, &self.core.store);
        }
        let restored = self.prepare_order();
        *self.draft = real;
        self.restart = restart;
        self.steps = steps;
        self.steps_given = steps_given;
        self.extended = None;
        result.and_then(|bytes| restored.map(|()| bytes))
    }

    /// Runs the writes until they exceed a limit, and returns an upper bound of their bytes.
    fn run_writes(&mut self) -> Result<u64, Stop> {
        let mut members_left = self.core.config.members_per_transaction;
        for command in self.request.commands.iter().filter(|it| it.writes()) {
            // Reading a large value takes steps too.
            self.steps = members_left + 1 + self.core.config.members_per_transaction / 4;
            self.steps_given = self.steps;
            let before = self.draft.deltas.len();
            match self.run_one(command, &mut Progress::default()) {
                Ok(_) | Err(Stop::Error(_)) => {}
                Err(Stop::Pause) => return Err(Stop::TooLarge),
                Err(stop) => return Err(stop),
            }
            let subkeys = self.draft.deltas[before..].iter().filter_map(|(key, _)| Subkey::of(key));
            let mut cells =
                Vec::from_iter(subkeys.filter(|it| matches!(it.section, Section::Cells(_))));
            cells.dedup_by(|one, other| one.is_in_cell_of(other));
            // A member that is only named still takes time without a pause.
            let members = cells.len().max(command.names().count());
            members_left = members_left.checked_sub(members).ok_or(Stop::TooLarge)?;
        }
        // The store's contexts and subtotals differ a little from those of a scratch copy.
        let bytes = self.draft.bytes + self.draft.deltas.len() as u64 * SUBKEY_OVERHEAD;
        if bytes > self.core.config.frame_values_max { Err(Stop::TooLarge) } else { Ok(bytes) }
    }

    /// Gives a command of a prepared transaction more steps than it can use for writing. They still
    /// limit how much it reads.
    pub(super) fn give_steps_for(&mut self, command: &Command) {
        // A page of a range has a quarter of the steps, and a write may also read large values.
        let factor = if command.writes() || needs_order(command) { 4 } else { 1 };
        let steps = factor * self.core.config.members_per_transaction + 1;
        self.steps_given = self.steps_taken() + steps;
        self.steps = steps;
    }

    fn cost(&mut self) -> Result<Cost, Stop> {
        let most = self.core.config.members_per_transaction;
        let stored = self.collection().map_or(0, |it| it.entries());
        // What the commands so far have added, and a later one may remove again.
        let (mut cost, mut added) = (Cost::default(), Cost::default());
        let mut is_cleared = false;
        for command in self.request.commands.iter().filter(|it| it.writes()) {
            if cost.entries > most as u64 {
                break;
            }
            if self.may_clear(command) || matches!(command, Command::RemoveRange { .. }) {
                cost.entries += added.entries;
                cost.bytes += added.bytes;
            }
            if self.may_clear(command) {
                added = Cost::default();
                if !std::mem::replace(&mut is_cleared, true) {
                    let first = Subkey::position(self.key, Section::TtlRecord, 0);
                    let cells = self.cells_from(&first).take(most);
                    cost.entries += stored;
                    cost.bytes += cells.map(|cell| cell.member.len() as u64).sum::<u64>();
                }
            } else if let Command::RemoveRange { range } = command
                && !is_cleared
                && self.member_count(DataType::SortedSet) > 0
            {
                let members = self.with_order(|order| {
                    let span = order.span(range, false);
                    order.members(span.start..span.end.min(span.start + most + 1))
                })?;
                cost.entries += members.len() as u64;
                cost.bytes += members.iter().map(|(_, name)| name.len() as u64).sum::<u64>();
            }
            cost.entries += command.weight() as u64;
            cost.bytes += command.data_size() as u64;
            if command.adds() {
                added.entries += command.weight() as u64;
                added.bytes += command.names().map(|name| name.len() as u64).sum::<u64>();
            }
        }
        // A member that has been incremented has a subtotal for each of a few nodes.
        let members: u64 = DataType::ALL.into_iter().map(|it| self.member_count(it)).sum();
        if !is_cleared {
            cost.entries += stored.saturating_sub(members).min(4 * cost.entries);
        }
        Ok(cost)
    }

    /// Whether a command may remove all members of the key.
    fn may_clear(&self, command: &Command) -> bool {
        match command {
            Command::Delete | Command::DeleteSeen { .. } | Command::Set { .. } => true,
            Command::Expire { expiry, .. } | Command::Get { expiry } => match *expiry {
                Expiry::In(ms) => ms == 0,
                Expiry::At(at) => at <= self.core.now.wall_ms,
                Expiry::Kept | Expiry::Never => false,
            },
            _ => false,
        }
    }
}

fn needs_order(command: &Command) -> bool {
    matches!(
        command,
        Command::Rank { .. }
            | Command::Range { .. }
            | Command::CountRange { .. }
            | Command::RemoveRange { .. }
    )
}
