//! What the steps of a transaction across slots do in one slot. `shard::transactions` describes the
//! protocol.
//!
//! An *intent* locks all tagged keys of its slot. It holds commands, and not their deltas: nothing
//! changes under the lock, so a commit runs them again by the same time and gets the same results.
//!
//! Invariant: a commit cannot fail for its size, because its commands have fitted with room to spare.

use ringdove_protocol::causality::{Delta, Dot, DotSet, Meta, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::Token;
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::types::Subkey;
use ringdove_protocol::wire::{
    Attempt, Command, CommandResult, Commands, CommitStep, Intent, PreparedWork,
};

use super::cold_values::Restart;
use super::{Execution, Stop};

const DONE: CommandResult = CommandResult::Count(1);
const UNMET: CommandResult = CommandResult::Unmet(None);

impl Execution<'_> {
    /// Whether a transaction has locked the key's slot.
    pub(super) fn is_locked(&self) -> bool {
        self.key.is_tagged()
            && !self.entry(&Subkey::intent_of(self.token.slot())).values().is_empty()
            && holds(Rule::IntentLocks)
    }

    pub(super) fn run_commit_step(
        &mut self,
        step: &CommitStep,
    ) -> Result<Vec<CommandResult>, Stop> {
        match *step {
            CommitStep::Prepare { attempt, primary, ref writers } => {
                self.prepare(Intent { attempt, primary, writers: writers.clone(), work: None })
            }
            CommitStep::Finish { attempt, commits } => self.finish(attempt, commits),
            CommitStep::Forget(attempt) => {
                self.take_intent(Subkey::commit_records_of(self.token.slot()), attempt)?;
                Ok(vec![DONE])
            }
        }
    }

    fn prepare(&mut self, mut intent: Intent) -> Result<Vec<CommandResult>, Stop> {
        let slot = self.token.slot();
        let lock = Subkey::intent_of(slot);
        if self.is_locked() {
            // In its primary slot a transaction holds no lock yet, so waiting cannot deadlock.
            let dies = intent.primary != slot && holds(Rule::WaitDie) && {
                let mut holders = self.intents(&lock)?.into_iter().filter_map(|(_, it)| it);
                holders.any(|it| it.attempt.is_older_than(intent.attempt))
            };
            return if dies { Ok(vec![UNMET]) } else { Err(Stop::Locked) };
        }
        let commands = &self.request.commands[1..];
        let results = self.try_out(commands)?;
        if !commands.iter().zip(&results).any(|(command, it)| command.ends_request_with(it)) {
            intent.work = commands.iter().any(Command::writes).then(|| self.work_of(commands));
            self.put_intent(lock, &intent);
        }
        Ok([DONE].into_iter().chain(results).collect())
    }

    /// Runs commands for their results, and drops what they have written.
    fn try_out(&mut self, commands: &[Command]) -> Result<Vec<CommandResult>, Stop> {
        // What the commands find expired must never return, whatever becomes of the transaction.
        for name in commands.iter().flat_map(Command::other_keys) {
            self.with_unexpired(&self.other_key(name), false, |_| Ok(()))?;
        }
        let before = self.draft.deltas.len();
        // Clocks may grow until the commit, and the bucket may begin to keep history.
        let spare = self.core.config.frame_values_max / 4;
        self.draft.bytes += spare;
        self.steps /= 2;
        self.steps_given /= 2;
        let results = self.run_commands(commands)?;
        if self.draft.bytes > 2 * spare {
            return Err(Stop::TooLarge);
        }
        self.draft.bytes -= spare;
        if self.draft.deltas.len() > before {
            self.keep_only_deltas(before);
        }
        Ok(results)
    }

    fn work_of(&self, commands: &[Command]) -> PreparedWork {
        // A `Read` is kept for the version that it tells, which only the commit knows.
        let kept = commands.iter().filter_map(|command| match command {
            Command::Read { .. } => Some(Command::Read { bytes: false }),
            _ => {
                (command.writes() || matches!(command, Command::UseKey(_))).then(|| command.clone())
            }
        });
        let commands = Commands {
            default_ttl_ms: self.request.default_ttl_ms,
            is_transaction: true,
            ..Commands::new(kept.collect(), self.request.read, &self.request.writer)
        };
        PreparedWork { key: self.key.to_bytes(), now_ms: self.now_ms, commands }
    }

    fn finish(&mut self, attempt: Attempt, commits: bool) -> Result<Vec<CommandResult>, Stop> {
        let slot = self.token.slot();
        let records = Subkey::commit_records_of(slot);
        let Some(mut intent) = self.take_intent(Subkey::intent_of(slot), attempt)? else {
            let mut committed = self.intents(&records)?.into_iter().filter_map(|(_, it)| it);
            return Ok(vec![if committed.any(|it| it.attempt == attempt) { DONE } else { UNMET }]);
        };
        if !commits {
            return Ok(vec![UNMET]);
        }
        let mut results = vec![DONE];
        if let Some(work) = intent.work.take() {
            let ran = self.run_work(&work)?.into_iter();
            results.extend(ran.filter(|it| matches!(it, CommandResult::State(_))));
        }
        if !intent.writers.is_empty() {
            self.put_intent(records, &intent);
        }
        Ok(results)
    }

    fn run_work(&mut self, work: &PreparedWork) -> Result<Vec<CommandResult>, Stop> {
        let key = Key::from_bytes(work.key.clone()).expect("a turn has stored this key");
        let time = (work.now_ms, self.stable);
        let mut execution = Execution {
            gate_token: self.gate_token,
            steps: self.steps,
            steps_given: self.steps_given,
            restart: Restart::Always,
            ..Execution::new(self.core, (Token::of(&key), &key), &work.commands, time, self.draft)
        };
        let results = execution.run_commands(&work.commands.commands);
        self.steps = execution.steps;
        self.keeps_progress |= execution.keeps_progress;
        results
    }

    /// The intents or the commit records of the slot. One that no replica can read is `None`.
    fn intents(&mut self, key: &Key) -> Result<Vec<(Dot, Option<Intent>)>, Stop> {
        let mut intents = Vec::new();
        for &(dot, pointer) in self.entry(key).values() {
            let bytes = match self.scratch().and_then(|it| it.value(pointer)) {
                Some(value) => Some(value.bytes.clone()),
                None => self.core.read_mark(key, (dot, pointer)).map_err(Stop::Unreadable)?,
            };
            intents.push((dot, bytes.and_then(|it| Intent::decode(&it))));
        }
        Ok(intents)
    }

    /// Deletes and returns what an attempt has stored under a key. What is lost for good goes too.
    fn take_intent(&mut self, key: Key, attempt: Attempt) -> Result<Option<Intent>, Stop> {
        let is_own = |it: &Intent| it.attempt == attempt || !holds(Rule::FinishOwn);
        let mut taken = self.intents(&key)?;
        taken.retain(|(_, intent)| intent.as_ref().is_none_or(is_own));
        if !taken.is_empty() {
            let context = DotSet::from_iter(taken.iter().map(|(dot, _)| *dot));
            let delta = Delta::delete(self.mint_one(), context);
            self.apply_one(key, delta);
        }
        Ok(taken.into_iter().find_map(|(_, intent)| intent))
    }

    fn put_intent(&mut self, key: Key, intent: &Intent) {
        let meta = Meta { stamp: self.core.now.wall_ms, ..Meta::default() };
        let delta =
            Delta::put(self.mint_one(), Value { meta, bytes: intent.encode() }, DotSet::EMPTY);
        self.apply_one(key, delta);
    }
}
