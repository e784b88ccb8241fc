//! The commands that need exclusion: conditional writes, appends and pops. They run only in serial
//! requests, on a scratch copy.

use bytes::Bytes;
use ringdove_protocol::causality::DotSet;
use ringdove_protocol::ring::Token;
use ringdove_protocol::types::{Content, DataType};
use ringdove_protocol::wire::{
    Command, CommandError, CommandResult, Condition, Expiry, HistoryCommand, ScoreConditions,
};

use super::cold_values::Restart;
use super::{Execution, Progress, Stop};

impl Execution<'_> {
    /// Runs all commands of a serial request at once, after deleting what has expired. It stops
    /// only to build an order, to read the past or to wait for the disk, and must then begin again with
    /// the same `progress`.
    pub(in crate::shard) fn run_serially(
        &mut self,
        progress: &mut Progress,
    ) -> Result<Vec<CommandResult>, Stop> {
        self.steps_given = self.core.config.members_per_transaction;
        self.steps = self.steps_given;
        self.restart = Restart::Always;
        self.run_whole(progress).map_err(|stop| match stop {
            Stop::Pause if !self.keeps_progress => Stop::TooLarge,
            other => other,
        })
    }

    /// Like [`Execution::run_serially`], but only deletes a part of what has expired. Returns whether
    /// anything has.
    pub(in crate::shard) fn run_deletion(&mut self) -> Result<bool, Stop> {
        self.steps = self.core.config.members_per_transaction;
        self.restart = Restart::Always;
        self.delete_some_expired()
    }

    fn run_whole(&mut self, progress: &mut Progress) -> Result<Vec<CommandResult>, Stop> {
        let request = self.request;
        if let Some(step) = request.commit_step() {
            return self.run_commit_step(step);
        }
        // A sweep leaves a locked slot as it is, and comes again.
        if self.is_locked() {
            return if request.commands.is_empty() { Ok(Vec::new()) } else { Err(Stop::Locked) };
        }
        if request.commands.is_empty() && self.key.is_serial() {
            self.delete_some_expired()?;
        } else if !self.key.is_serial() && self.has_expired()? {
            self.delete_expired(&mut Progress::default())?;
        }
        if self.key.is_serial() && matches!(request.history(), Some(HistoryCommand::Revert { .. }))
        {
            return Ok(vec![self.run_for(self.key, &request.commands[0], progress)?]);
        }
        self.run_commands(&request.commands)
    }

    pub(super) fn run_commands(
        &mut self,
        commands: &[Command],
    ) -> Result<Vec<CommandResult>, Stop> {
        let request = self.request;
        // Commands that are serial only because of their bucket may end early, as they do elsewhere.
        let is_atomic = request.is_serial || request.is_transaction;
        let mut key = self.key.clone();
        let mut results = Vec::new();
        for command in commands {
            if let Command::UseKey(name) = command {
                key = self.other_key(name);
                self.await_key(&key)?;
            }
            if !results.is_empty() && !self.with_key(&key, |it| it.has_room_for_answer_of(command))
            {
                return if is_atomic { Err(Stop::TooLarge) } else { Ok(results) };
            }
            let result = match command {
                Command::Set { .. } | Command::Delete | Command::DeleteIf { .. }
                    if self.has_taken_effect() =>
                {
                    CommandResult::Content(None)
                }
                _ => self.run_for(&key, command, &mut Progress::default())?,
            };
            // A retry can only find a delete that has a dot.
            if request.operation.is_some()
                && *command == Command::Delete
                && result == CommandResult::Count(0)
            {
                self.delete_covered(key.clone(), DotSet::EMPTY);
            }
            // The rest of a result comes from a later state, which only a single read can bear.
            let is_incomplete = command.rest(&result).is_some();
            let is_last = results.len() + 1 == commands.len();
            // After `WATCH`, each part of a read comes with the version of its key.
            let is_single = || {
                let are_versions = results.iter().all(|it| matches!(it, CommandResult::Version(_)));
                results.is_empty() || !request.is_transaction && (key.is_serial() || are_versions)
            };
            if is_incomplete && is_atomic && !(is_last && is_single()) {
                return Err(Stop::TooLarge);
            }
            let is_unmet = command.ends_request_with(&result);
            self.answer_bytes += match key.is_serial() {
                // The frame has room for these beside the largest value, which must fit after `WATCH` too.
                _ if matches!(command, Command::Version) => 0,
                true => self.size_in_answer(&result),
                false => result.size(),
            };
            results.push(result);
            if is_unmet || is_incomplete {
                break;
            }
        }
        Ok(results)
    }

    /// Whether an earlier attempt at the request was decided, as far as this replica remembers.
    fn has_taken_effect(&self) -> bool {
        let token = Token::of(self.key);
        let attempt = self.request.operation.and_then(|it| self.core.attempts.get(it.get(), token));
        let value = match self.request.commands.first() {
            Some(Command::Set { value, .. } | Command::SetIf { value, .. }) => Some(&value[..]),
            _ => None,
        };
        let clock = self.core.store.clock(token.slot());
        attempt.is_some_and(|it| it.is_of(value) && clock.contains(it.dot))
    }

    pub(super) fn is_met(&mut self, condition: &Condition) -> Result<bool, Stop> {
        Ok(match condition {
            Condition::Absent => self.data_type().is_none(),
            Condition::Present => self.data_type().is_some(),
            Condition::Equals(value) => self.only_string()?.as_ref() == Some(value),
            Condition::Differs(value) => self.only_string()?.as_ref() != Some(value),
            Condition::Version(any) => {
                any.contains(&self.content_version()?.ok_or(Stop::TooLarge)?)
            }
            Condition::OtherVersion(all) => {
                !all.contains(&self.content_version()?.ok_or(Stop::TooLarge)?)
            }
            Condition::Seen(context) => {
                let seen = self.core.floor_of(self.key, context);
                let seen = seen.map_err(|_| CommandError::BadContext)?;
                self.data_type().is_none_or(|it| it == DataType::String)
                    && self.entry(self.key).dots().all(|dot| seen.contains(dot))
            }
            _ => unreachable!("a node knows each condition that it can decode"),
        })
    }

    /// The key's string, if it has one. Siblings that differ cannot be compared with a value.
    fn only_string(&mut self) -> Result<Option<Bytes>, Stop> {
        self.check_type(DataType::String)?;
        let mut cell = self.cell(DataType::String, b"")?;
        cell.values = self.for_client(cell.values)?;
        if cell.values.windows(2).any(|pair| pair[0].1.bytes != pair[1].1.bytes) {
            return Err(CommandError::Siblings.into());
        }
        Ok(cell.content(self.core.store.retired()).map(Content::into_bytes))
    }

    pub(super) fn set_if(
        &mut self,
        condition: &Condition,
        (value, expiry, get): (&Bytes, Expiry, bool),
        progress: &mut Progress,
    ) -> Result<CommandResult, Stop> {
        if let Some(operation) = self.request.operation {
            let values = self.shown_values()?;
            match values.iter().find(|(_, it)| it.meta.operation == operation.get()) {
                Some((_, own)) if own.bytes == *value => return Ok(CommandResult::Content(None)),
                Some(_) => return Err(CommandError::OperationReused.into()),
                None if !self.has_taken_effect() => {}
                // The value is gone. Whoever has set a condition must not believe that the key has it.
                None if matches!(condition, Condition::Seen(_)) => {
                    return Ok(CommandResult::Content(None));
                }
                None => return Ok(CommandResult::Unmet(None)),
            }
        }
        if self.is_met(condition)? {
            return self.set(value, expiry, get, progress);
        }
        if get {
            self.check_type(DataType::String)?;
        }
        Ok(CommandResult::Unmet(if get { self.content(DataType::String, b"")? } else { None }))
    }

    /// Appends to the value that a Redis client sees, and replaces its siblings.
    pub(super) fn append(&mut self, more: &[u8]) -> Result<CommandResult, Stop> {
        self.check_type(DataType::String)?;
        let old = self.content(DataType::String, b"")?.map(Content::into_bytes).unwrap_or_default();
        let value = Bytes::from([&old, more].concat());
        self.set(&value, Expiry::Kept, false, &mut Progress::default())?;
        Ok(CommandResult::Count(value.len() as u64))
    }

    pub(super) fn delete_if(
        &mut self,
        condition: &Condition,
        progress: &mut Progress,
    ) -> Result<CommandResult, Stop> {
        if self.is_met(condition)? { self.delete(progress) } else { Ok(CommandResult::Unmet(None)) }
    }

    pub(super) fn put_if_absent(
        &mut self,
        field: &Bytes,
        value: &Bytes,
        progress: &mut Progress,
    ) -> Result<CommandResult, Stop> {
        self.check_type(DataType::Hash)?;
        if self.is_live(&self.stored_cell(DataType::Hash, field)) {
            return Ok(CommandResult::Unmet(None));
        }
        let member = (field.clone(), Content::Bytes(value.clone()));
        self.put(DataType::Hash, &[member], ScoreConditions::default(), progress)
    }

    pub(super) fn pop(
        &mut self,
        data_type: DataType,
        count: u64,
        reverse: bool,
    ) -> Result<CommandResult, Stop> {
        self.check_type(data_type)?;
        let count = count.min(self.member_count(data_type));
        if count > self.steps as u64 {
            return Err(Stop::TooLarge);
        }
        let members = if data_type == DataType::SortedSet {
            let mut found = self.with_order(|order| {
                let count = order.len().min(count as usize);
                let first = if reverse { order.len() - count } else { 0 };
                order.members(first..first + count)
            })?;
            if reverse {
                found.reverse();
            }
            Vec::from_iter(found.into_iter().map(|(score, name)| (name, Content::Score(score))))
        } else {
            match self.sample(data_type, count, true, false)? {
                CommandResult::Members { members, .. } => members,
                _ => unreachable!("a sample lists members"),
            }
        };
        for (name, _) in &members {
            self.remove_member(data_type, name)?;
        }
        self.delete_unused_ttl_records(false)?;
        Ok(CommandResult::Members { members, next: None })
    }
}
