//! The commands on lists. `types::list` says how one is stored.
//!
//! Invariant: the positions keep having no gap. A command that removes or inserts in the middle moves
//! the elements of the shorter side.

use std::ops::Range;

use bytes::Bytes;
use ringdove_protocol::types::list::{ELEMENTS, HEAD, field};
use ringdove_protocol::types::{Content, DataType, Precedence, Score, encode_member};
use ringdove_protocol::wire::{CommandError, CommandResult, End, ListCommand};

use super::{Execution, Stop};

/// The positions of a list's elements. They are empty if the key does not exist.
type Positions = Range<i64>;

fn length(positions: &Positions) -> u64 {
    (positions.end - positions.start).max(0) as u64
}

/// The positions from the index `start` to the index `stop`, both included.
fn between(all: &Positions, start: i64, stop: i64) -> Positions {
    let position = |index: i64| if index < 0 { all.end } else { all.start }.saturating_add(index);
    let first = position(start).clamp(all.start, all.end);
    first..position(stop).saturating_add(1).clamp(first, all.end)
}

/// The positions in the order in which a walk from an end meets them.
fn from_end(all: Positions, end: End) -> impl Iterator<Item = i64> {
    (0..length(&all) as i64).map(move |offset| match end {
        End::Left => all.start + offset,
        End::Right => all.end - 1 - offset,
    })
}

fn unnamed(element: Bytes) -> (Bytes, Content) {
    (Bytes::new(), Content::Bytes(element))
}

impl Execution<'_> {
    pub(super) fn list(&mut self, command: &ListCommand) -> Result<CommandResult, Stop> {
        let all = self.positions()?;
        match *command {
            ListCommand::Push { creates: false, .. } | ListCommand::Insert { .. }
                if all.is_empty() =>
            {
                Ok(CommandResult::Count(0))
            }
            ListCommand::Push { end, ref elements, .. } => self.push(end, elements),
            ListCommand::Pop { end, count } => self.pop_elements(end, count),
            ListCommand::Length => Ok(CommandResult::Count(length(&all))),
            ListCommand::Range { start, stop, from } => {
                let wanted = between(&all, start, stop);
                self.list_elements(
                    from.map_or(wanted.start, |it| all.start.max(it as i64))..wanted.end,
                )
            }
            ListCommand::Set { .. } if all.is_empty() => Err(CommandError::NoSuchKey.into()),
            ListCommand::Set { index, ref element } => {
                let position =
                    between(&all, index, index).next().ok_or(CommandError::NoSuchIndex)?;
                self.write_element(position, element.clone())?;
                Ok(CommandResult::Count(1))
            }
            ListCommand::Insert { side, ref pivot, ref element } => {
                match self.find(from_end(all.clone(), End::Left), pivot, 1)?[..] {
                    [found] => self.insert(all, found + i64::from(side == End::Right), element),
                    _ => Ok(CommandResult::Unmet(None)),
                }
            }
            ListCommand::Remove { end, count, ref element } => {
                let found = self.find(from_end(all.clone(), end), element, count)?;
                self.remove_positions(all, found)
            }
            ListCommand::Trim { start, stop } => {
                let kept = between(&all, start, stop);
                self.shrink(&all, &kept)?;
                Ok(CommandResult::Count(length(&all) - length(&kept)))
            }
            ListCommand::Find { end, ref element, skip, count, within } => {
                let searched = from_end(all.clone(), end).take(within as usize);
                let found = self.find(searched, element, skip.saturating_add(count))?;
                let indexes = found.iter().skip(skip as usize).map(|it| (it - all.start) as u64);
                Ok(CommandResult::Indexes(indexes.collect()))
            }
            ListCommand::Move { .. } if all.is_empty() => Ok(CommandResult::Content(None)),
            ListCommand::Move { from, ref target, to } => {
                self.move_element(all, from, (target, to))
            }
        }
    }

    /// The positions of the key's list. A key of another type is an error.
    fn positions(&mut self) -> Result<Positions, Stop> {
        if !self.is_list() {
            return self.data_type().map_or(Ok(0..0), |it| Err(CommandError::WrongType(it).into()));
        }
        self.await_cell(HEAD, b"")?;
        let head = self.content(HEAD, b"")?.and_then(|it| it.score()).unwrap_or_default();
        let first = head.get() as i64;
        Ok(first..first.saturating_add_unsigned(self.member_count(ELEMENTS)))
    }

    /// The element at a position. It is missing only if a majority of the replicas has lost data.
    fn element(&mut self, position: i64) -> Result<Option<Bytes>, Stop> {
        self.step(0)?;
        self.await_cell(ELEMENTS, &field(position))?;
        Ok(self.content(ELEMENTS, &field(position))?.map(Content::into_bytes))
    }

    fn write_cell(
        &mut self,
        data_type: DataType,
        member: &[u8],
        content: &Content,
    ) -> Result<(), Stop> {
        self.step(content.size())?;
        self.await_cell(data_type, member)?;
        let deadline = self.deadline_for_write()?;
        let stored = self.stored_cell(data_type, member);
        let context = self.context_of(&stored.key, &stored.entry);
        self.write(stored.key, encode_member(content, Precedence::Newest), deadline, context);
        Ok(())
    }

    fn write_element(&mut self, position: i64, element: Bytes) -> Result<(), Stop> {
        self.write_cell(ELEMENTS, &field(position), &Content::Bytes(element))
    }

    fn write_head(&mut self, position: i64) -> Result<(), Stop> {
        self.write_cell(HEAD, b"", &Content::Score(Score::or_zero(position as f64)))
    }

    fn copy_element(&mut self, from: i64, to: i64) -> Result<(), Stop> {
        self.await_cell(ELEMENTS, &field(from))?;
        let element = self.content(ELEMENTS, &field(from))?;
        element.map_or(Ok(()), |it| self.write_element(to, it.into_bytes()))
    }

    /// Removes the elements that are not `kept`, and the key if those are all.
    fn shrink(&mut self, all: &Positions, kept: &Positions) -> Result<(), Stop> {
        if kept.is_empty() {
            return self.delete(&mut Default::default()).map(drop);
        }
        for position in (all.start..kept.start).chain(kept.end..all.end) {
            self.remove_member(ELEMENTS, &field(position))?;
        }
        if kept.start == all.start { Ok(()) } else { self.write_head(kept.start) }
    }

    fn push(&mut self, end: End, elements: &[Bytes]) -> Result<CommandResult, Stop> {
        let before = self.positions()?;
        let added = match end {
            End::Left => before.start - elements.len() as i64..before.start,
            End::Right => before.end..before.end + elements.len() as i64,
        };
        let inwards = if end == End::Left { End::Right } else { End::Left };
        for (position, element) in from_end(added.clone(), inwards).zip(elements) {
            self.write_element(position, element.clone())?;
        }
        if !added.is_empty() && (before.is_empty() || end == End::Left) {
            self.write_head(added.start)?;
        }
        Ok(CommandResult::Count(length(&before) + length(&added)))
    }

    pub(super) fn pop_elements(&mut self, end: End, count: u64) -> Result<CommandResult, Stop> {
        let all = self.positions()?;
        if all.is_empty() {
            return Ok(CommandResult::Unmet(None));
        }
        let count = count.min(length(&all)) as i64;
        let popped = self.paged(|it| {
            let mut members = Vec::new();
            for position in from_end(all.clone(), end).take(count as usize) {
                let element = it.element(position)?;
                // The reply must fit into one answer, because nothing can read it again.
                if !it.add_to_answer(element.as_ref().map_or(0, Bytes::len)) {
                    return Err(Stop::TooLarge);
                }
                members.extend(element.map(unnamed));
            }
            Ok(CommandResult::Members { members, next: None })
        })?;
        let kept = match end {
            End::Left => all.start + count..all.end,
            End::Right => all.start..all.end - count,
        };
        self.shrink(&all, &kept)?;
        Ok(popped)
    }

    fn list_elements(&mut self, wanted: Positions) -> Result<CommandResult, Stop> {
        self.paged(|it| {
            let mut members = Vec::new();
            for position in wanted {
                let next = Some(position as u64);
                if it.steps == 0 {
                    return Ok(CommandResult::Members { members, next });
                }
                let element = it.element(position)?;
                if !it.add_to_answer(element.as_ref().map_or(0, Bytes::len)) {
                    return Ok(CommandResult::Members { members, next });
                }
                members.extend(element.map(unnamed));
            }
            Ok(CommandResult::Members { members, next: None })
        })
    }

    /// The first `count` of these positions that have an element.
    fn find(
        &mut self,
        positions: impl Iterator<Item = i64>,
        element: &Bytes,
        count: u64,
    ) -> Result<Vec<i64>, Stop> {
        let mut found = Vec::new();
        for position in positions {
            if found.len() as u64 == count {
                break;
            }
            found.extend((self.element(position)?.as_ref() == Some(element)).then_some(position));
        }
        Ok(found)
    }

    /// Inserts an element before the one at a position, or at the right end.
    fn insert(
        &mut self,
        all: Positions,
        before: i64,
        element: &Bytes,
    ) -> Result<CommandResult, Stop> {
        if before - all.start < all.end - before {
            (all.start..before).try_for_each(|it| self.copy_element(it, it - 1))?;
            self.write_element(before - 1, element.clone())?;
            self.write_head(all.start - 1)?;
        } else {
            (before..all.end).rev().try_for_each(|it| self.copy_element(it, it + 1))?;
            self.write_element(before, element.clone())?;
        }
        Ok(CommandResult::Count(length(&all) + 1))
    }

    fn remove_positions(
        &mut self,
        all: Positions,
        mut gone: Vec<i64>,
    ) -> Result<CommandResult, Stop> {
        gone.sort_unstable();
        let (Some(&first), Some(&last)) = (gone.first(), gone.last()) else {
            return Ok(CommandResult::Count(0));
        };
        let stays = |position: &i64| gone.binary_search(position).is_err();
        let count = gone.len() as i64;
        let kept = if last - all.start < all.end - first {
            let moved = (all.start..last).rev().filter(stays);
            moved
                .zip((all.start..=last).rev())
                .try_for_each(|(from, to)| self.copy_element(from, to))?;
            all.start + count..all.end
        } else {
            let moved = (first..all.end).filter(stays);
            moved.zip(first..).try_for_each(|(from, to)| self.copy_element(from, to))?;
            all.start..all.end - count
        };
        self.shrink(&all, &kept)?;
        Ok(CommandResult::Count(count as u64))
    }

    /// Moves an element of a list that is not empty.
    fn move_element(
        &mut self,
        all: Positions,
        from: End,
        (target, to): (&[u8], End),
    ) -> Result<CommandResult, Stop> {
        let position = from_end(all, from).next().expect("the list is not empty");
        let element = self.element(position)?;
        // The push comes first: it may fail, and a list that is its own target keeps its TTL that way.
        let pushed = Vec::from_iter(element.clone());
        let target = self.other_key(target);
        self.with_unexpired(&target, true, |it| it.push(to, &pushed))?;
        self.pop_elements(from, 1)?;
        Ok(CommandResult::Content(element.map(Content::Bytes)))
    }
}
