//! Lists the fields of a small hash in the order in which they were written, as Redis does.
//!
//! Nothing is stored for that: fields are sorted by the timestamps and dots of their values, which all
//! replicas agree on. So a field moves to the end when it is written again.

use ringdove_protocol::types::{Content, DataType, SMALL_HASH_FIELDS_MAX};
use ringdove_protocol::wire::{CommandResult, MEMBER_OVERHEAD, Member};

use super::{Execution, Stop};

/// A small hash takes at most this part of a frame, so that it comes in one answer.
const FRAME_SHARE: u64 = 8;

impl Execution<'_> {
    /// Lists a small hash whole, and the first page of a larger one.
    pub(super) fn fields(
        &mut self,
        limit: Option<u32>,
        contents: bool,
    ) -> Result<CommandResult, Stop> {
        self.check_type(DataType::Hash)?;
        if self.steps == 0 {
            return Err(Stop::Pause);
        }
        let Some(mut members) = self.small_hash()? else {
            return self.scan(DataType::Hash, 0, limit, contents);
        };
        if !contents {
            members.iter_mut().for_each(|(_, content)| *content = Content::EMPTY);
        }
        Ok(CommandResult::Members { members, next: None })
    }

    /// All fields in the order in which they were written, unless the hash is too large for that.
    pub(super) fn small_hash(&mut self) -> Result<Option<Vec<Member>>, Stop> {
        let count = self.member_count(DataType::Hash);
        if count > SMALL_HASH_FIELDS_MAX {
            return Ok(None);
        }
        self.await_cells(DataType::Hash, 0)?;
        // A removed counter leaves a void cell for a while, and their number has no limit.
        let cells_max = 4 * SMALL_HASH_FIELDS_MAX as usize;
        let cells = self.cells_of(DataType::Hash, 0).take(cells_max).filter(|it| it.is_live);
        let cells = cells.map(|it| (self.stored_cell(DataType::Hash, &it.member), it.member));
        let cells = Vec::from_iter(cells);
        let sizes = cells.iter().map(|(stored, name)| {
            let values = stored.entry.values().iter().map(|(_, it)| it.len as usize);
            MEMBER_OVERHEAD + name.len() + values.sum::<usize>()
        });
        let bytes = sizes.sum::<usize>();
        let fits = bytes as u64 <= self.core.config.frame_values_max / FRAME_SHARE;
        if (cells.len() as u64) < count || !fits || !self.answer_has_room(bytes) {
            return Ok(None);
        }
        self.steps = self.steps.saturating_sub(cells.len());
        let mut fields = Vec::with_capacity(cells.len());
        for (stored, name) in cells {
            let cell = self.read_cell(DataType::Hash, &stored)?;
            let content = cell.content(self.core.store.retired()).unwrap_or(Content::EMPTY);
            fields.push((cell.written(), (name, content)));
        }
        fields.sort_unstable_by_key(|(written, _)| *written);
        Ok(Some(fields.into_iter().map(|(_, field)| field).collect()))
    }
}
