//! Lets the commands of a serial request go from one key of a serial bucket to another, and runs the
//! commands that have several keys.
//!
//! Invariant: all keys share the request's scratch copy, its time and its limits.

use bytes::Bytes;
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::Token;
use ringdove_protocol::types::{DataType, Subkey};
use ringdove_protocol::wire::{
    Command, CommandError, CommandResult, Conditions, End, Expiry, Member, ScoreConditions, Sources,
};

use super::{Execution, Progress, Stop};

impl Execution<'_> {
    /// The key that a command names.
    pub(super) fn other_key(&self, name: &[u8]) -> Key {
        self.key.in_same_bucket(name).expect("admission and the script engine check the keys")
    }

    /// Goes on with another key of the bucket for a while.
    pub(super) fn with_key<R>(
        &mut self,
        key: &Key,
        run: impl FnOnce(&mut Execution<'_>) -> R,
    ) -> R {
        if key == self.key {
            return run(self);
        }
        let time = (self.now_ms, self.stable);
        let mut other = Execution {
            gate_token: self.gate_token,
            version_stamp: self.version_stamp,
            steps: self.steps,
            steps_given: self.steps_given,
            answer_bytes: self.answer_bytes,
            script_budget: self.script_budget,
            restart: self.restart,
            ..Execution::new(self.core, (Token::of(key), key), self.request, time, self.draft)
        };
        let result = run(&mut other);
        self.steps = other.steps;
        self.steps_given = other.steps_given;
        self.script_budget = other.script_budget;
        self.keeps_progress |= other.keeps_progress;
        result
    }

    /// Like [`Execution::with_key`], after what has expired of that key is out of the way. `adds` says
    /// whether `run` may add to it.
    pub(super) fn with_unexpired<R>(
        &mut self,
        key: &Key,
        adds: bool,
        run: impl FnOnce(&mut Execution<'_>) -> Result<R, Stop>,
    ) -> Result<R, Stop> {
        self.await_key(key)?;
        self.with_key(key, |it| {
            if key.is_serial() {
                it.remove_expired(adds)?;
            }
            run(it)
        })
    }

    /// Runs one command of a serial request for a key. Its error is its result.
    pub(super) fn run_for(
        &mut self,
        key: &Key,
        command: &Command,
        progress: &mut Progress,
    ) -> Result<CommandResult, Stop> {
        // These add to other keys, if to any.
        let adds = command.adds()
            && command.other_keys().next().is_none()
            && !matches!(command, Command::Eval { .. });
        match self.with_unexpired(key, adds, |it| it.run_one(command, progress)) {
            Err(Stop::Error(error)) => Ok(CommandResult::Error(error)),
            other => other,
        }
    }

    fn exists(&mut self, key: &Key) -> Result<bool, Stop> {
        self.with_unexpired(key, false, |it| Ok(it.data_type().is_some()))
    }

    pub(super) fn set_all_if_absent(
        &mut self,
        pairs: &[(Bytes, Bytes)],
    ) -> Result<CommandResult, Stop> {
        for (name, _) in pairs {
            if self.exists(&self.other_key(name))? {
                return Ok(CommandResult::Unmet(None));
            }
        }
        for (name, value) in pairs {
            self.with_unexpired(&self.other_key(name), true, |it| {
                it.set(value, Expiry::Never, false, &mut Progress::default())
            })?;
        }
        Ok(CommandResult::Count(1))
    }

    pub(super) fn rename(&mut self, to: &[u8], replaces: bool) -> Result<CommandResult, Stop> {
        let target = self.other_key(to);
        let deadline = self.deadline()?.ok_or(CommandError::NoSuchKey)?;
        if !replaces && self.exists(&target)? {
            return Ok(CommandResult::Unmet(None));
        }
        if target == *self.key {
            return Ok(CommandResult::Count(1));
        }
        let string = self.content(DataType::String, b"")?;
        let mut members: Vec<(DataType, Member)> = Vec::new();
        let first = Subkey::first_position(self.key);
        let cells = self.cells_from(&first).filter(|it| it.is_live).take(self.steps + 1);
        for cell in Vec::from_iter(cells) {
            self.step(0)?;
            let content = self.content(cell.data_type, &cell.member)?;
            members.extend(content.map(|it| (cell.data_type, (cell.member, it))));
        }
        // The copy of a small hash gets the order of its fields, too.
        if members.iter().all(|(data_type, _)| *data_type == DataType::Hash)
            && let Some(fields) = self.small_hash()?
        {
            members = fields.into_iter().map(|field| (DataType::Hash, field)).collect();
        }
        self.delete(&mut Progress::default())?;
        let expiry = deadline.map_or(Expiry::Never, Expiry::At);
        self.with_unexpired(&target, true, |it| {
            it.delete(&mut Progress::default())?;
            it.check_deleted()?;
            if let Some(string) = string {
                it.set(&string.into_bytes(), expiry, false, &mut Progress::default())?;
            }
            for (data_type, member) in members {
                let conditions = ScoreConditions::default();
                it.put(data_type, &[member], conditions, &mut Progress::default())?;
            }
            // The bucket's policy may have given the new key its default TTL.
            if it.deadline()? != Some(deadline) {
                it.expire(expiry, Conditions::default(), &mut Progress::default())?;
            }
            Ok(CommandResult::Count(1))
        })
    }

    pub(super) fn pop_first(
        &mut self,
        sources: &Sources,
        (end, count): (End, u64),
        skips_others: bool,
    ) -> Result<CommandResult, Stop> {
        for name in &sources.keys {
            self.step(0)?;
            let popped = self.with_unexpired(&self.other_key(name), false, |it| {
                match sources.are_sorted_sets {
                    true => it.pop(DataType::SortedSet, count, end == End::Right),
                    false => it.pop_elements(end, count),
                }
            });
            match popped {
                Ok(CommandResult::Members { members, .. }) if !members.is_empty() => {
                    return Ok(CommandResult::Popped { key: name.clone(), members });
                }
                Ok(_) => {}
                Err(Stop::Error(_)) if skips_others => {}
                Err(stop) => return Err(stop),
            }
        }
        Ok(CommandResult::Unmet(None))
    }
}
