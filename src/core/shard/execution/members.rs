//! The commands for the members of hashes, sets and sorted sets that need no order by score.

use bytes::Bytes;
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::types::{Content, DataType, Precedence, encode_member};
use ringdove_protocol::wire::{CommandResult, MEMBER_OVERHEAD, Member, ScoreConditions};

use super::{Execution, Progress, Stop};

impl Execution<'_> {
    pub(super) fn put(
        &mut self,
        data_type: DataType,
        members: &[Member],
        conditions: ScoreConditions,
        progress: &mut Progress,
    ) -> Result<CommandResult, Stop> {
        let deadline = self.deadline_for_write()?;
        let precedence = match conditions {
            ScoreConditions { greater: true, .. } => Precedence::Greatest,
            ScoreConditions { less: true, .. } => Precedence::Least,
            _ => Precedence::Newest,
        };
        for (member, content) in &members[progress.done..] {
            self.step(member.len() + content.size())?;
            let stored = self.stored_cell(data_type, member);
            let existed = self.is_live(&stored);
            let old = match content {
                Content::Score(_) if existed => {
                    self.read_cell(data_type, &stored)?.content(self.core.store.retired())
                }
                _ => None,
            };
            let old = old.and_then(|it| it.score());
            // A member that is there is written again, so that it survives a concurrent removal.
            let is_redundant = existed && data_type == DataType::Set && !holds(Rule::AddAgain);
            if content.score().is_none_or(|new| conditions.hold(old, new)) && !is_redundant {
                if !existed && progress.count == 0 {
                    self.begin_anew()?;
                }
                self.reset_subtotals(&stored)?;
                let context = self.context_of(&stored.key, &stored.entry);
                self.write(stored.key, encode_member(content, precedence), deadline, context);
                progress.count += u64::from(!existed);
                progress.rescored += u64::from(existed && old != content.score());
            }
            progress.done += 1;
        }
        Ok(CommandResult::Written { added: progress.count, changed: progress.rescored })
    }

    /// Removes one member. Returns whether it existed.
    pub(super) fn remove_member(
        &mut self,
        data_type: DataType,
        member: &[u8],
    ) -> Result<bool, Stop> {
        self.step(member.len())?;
        let stored = self.stored_cell(data_type, member);
        self.reset_subtotals(&stored)?;
        self.delete_entry(&stored.key, &stored.entry);
        Ok(self.is_live(&stored))
    }

    pub(super) fn remove(
        &mut self,
        data_type: DataType,
        members: &[Bytes],
        progress: &mut Progress,
    ) -> Result<CommandResult, Stop> {
        if progress.done == 0 {
            self.check_type(data_type)?;
        }
        for member in &members[progress.done..] {
            progress.count += u64::from(self.remove_member(data_type, member)?);
            progress.done += 1;
        }
        self.delete_unused_ttl_records(false)?;
        Ok(CommandResult::Count(progress.count))
    }

    /// A member's content if that is `wanted`, and otherwise an empty one. `None` if it does not
    /// exist.
    pub(super) fn content_if(
        &mut self,
        wanted: bool,
        data_type: DataType,
        member: &[u8],
    ) -> Result<Option<Content>, Stop> {
        if wanted && data_type != DataType::Set {
            return self.content(data_type, member);
        }
        Ok(self.is_live(&self.stored_cell(data_type, member)).then_some(Content::EMPTY))
    }

    /// Counts an item of a result toward the answer, if there is room for it.
    pub(super) fn add_to_answer(&mut self, bytes: usize) -> bool {
        let has_room = self.answer_has_room(bytes);
        self.answer_bytes += if has_room { MEMBER_OVERHEAD + bytes } else { 0 };
        has_room
    }

    /// Builds a result whose items go through [`Execution::add_to_answer`].
    pub(super) fn paged(
        &mut self,
        build: impl FnOnce(&mut Self) -> Result<CommandResult, Stop>,
    ) -> Result<CommandResult, Stop> {
        if self.steps == 0 {
            return Err(Stop::Pause);
        }
        // The caller counts the whole result.
        let before = self.answer_bytes;
        let result = build(self);
        self.answer_bytes = before;
        result
    }

    pub(super) fn lookup(
        &mut self,
        data_type: DataType,
        members: &[Bytes],
        contents: bool,
    ) -> Result<CommandResult, Stop> {
        self.check_type(data_type)?;
        self.paged(|it| {
            let mut found = Vec::new();
            for member in members {
                let Some(steps) = it.steps.checked_sub(1) else { break };
                it.steps = steps;
                let content = it.content_if(contents, data_type, member)?;
                if !it.add_to_answer(content.as_ref().map_or(0, Content::size)) {
                    break;
                }
                found.push(content);
            }
            Ok(CommandResult::Contents(found))
        })
    }

    pub(super) fn scan(
        &mut self,
        data_type: DataType,
        cursor: u64,
        limit: Option<u32>,
        contents: bool,
    ) -> Result<CommandResult, Stop> {
        self.check_type(data_type)?;
        self.paged(|it| {
            it.await_cells(data_type, cursor)?;
            let most = limit.map_or(it.steps, |limit| it.steps.min(limit.max(1) as usize));
            // The cursor is a hash, so a page must not end between two members with the same one.
            let (mut cells, mut next) = (Vec::<super::cells::FoundCell>::new(), None);
            for cell in it.cells_of(data_type, cursor) {
                if cells.len() >= most && cells.last().is_some_and(|last| last.hash != cell.hash) {
                    next = Some(cell.hash);
                    break;
                }
                cells.push(cell);
            }
            it.steps = it.steps.saturating_sub(cells.len());
            let (mut members, mut last) = (Vec::new(), None);
            for cell in cells.into_iter().filter(|cell| cell.is_live) {
                let content = match contents {
                    true => it.content_if(true, data_type, &cell.member)?.unwrap_or(Content::EMPTY),
                    false => Content::EMPTY,
                };
                if !it.add_to_answer(cell.member.len() + content.size()) && last != Some(cell.hash)
                {
                    next = Some(cell.hash);
                    break;
                }
                last = Some(cell.hash);
                members.push((cell.member, content));
            }
            Ok(CommandResult::Members { members, next })
        })
    }
}
