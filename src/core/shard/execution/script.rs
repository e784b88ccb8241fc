//! Runs a script, which calls further commands on the same key, or on any key of its serial bucket.
//!
//! Invariant: a script never pauses. It runs only in a serial request, whose writes are dropped
//! when it is abandoned.

use bytes::Bytes;
use ringdove_protocol::key::Key;
use ringdove_protocol::wire::{
    Command, CommandResult, SCRIPT_BYTES_MAX, Script, ScriptBudget, ScriptFailure,
    ScriptInvocation, ScriptReply,
};

use super::{Draft, Execution, Stop};

/// How many steps of a script take about as long as visiting a member.
const STEPS_PER_MEMBER: u64 = 200;
/// How many steps of a script take about as long as applying a delta again.
const STEPS_PER_REPLAY: u64 = 50;
/// A larger script is not started while time is short. One instruction on its arguments could take
/// long, and cannot be interrupted.
const SHORT_SCRIPT_BYTES: usize = 4 << 10;

impl Execution<'_> {
    pub(super) fn script(
        &mut self,
        script: &Script,
        keys: &[Bytes],
    ) -> Result<CommandResult, Stop> {
        let engine = self.core.scripts.clone().ok_or(Stop::Script(ScriptFailure::NoEngine))?;
        if script.source.len() > SCRIPT_BYTES_MAX {
            return Err(Stop::Script(ScriptFailure::Source));
        }
        let (key, now, left) = (self.key, self.core.now, self.script_budget.time);
        let limit = self.core.script_share.limit(now.elapsed);
        if limit.is_some() && script.size() > SHORT_SCRIPT_BYTES {
            return Err(Stop::Script(ScriptFailure::Busy));
        }
        let time = limit.map_or(left, |it| it.min(left));
        let (mut budget, mut stop) = (ScriptBudget { time, ..self.script_budget }, None);
        let deltas_before = self.draft.deltas.len();
        let extended_before = self.extended;
        let invocation = ScriptInvocation { script, key, keys, now_ms: now.wall_ms };
        let reply = engine.run(invocation, &mut budget, &mut |key, command| {
            self.called_by(script, key, command).map_err(|why| {
                stop = Some(why);
                ScriptFailure::Commands
            })
        });
        let took = time - budget.time;
        self.core.script_share.record(took);
        if reply.as_ref().is_ok_and(|reply| reply.discards_writes) {
            self.keep_only_deltas(deltas_before);
            self.extended = extended_before;
            budget.steps = budget.steps.saturating_sub(deltas_before as u64 * STEPS_PER_REPLAY);
        }
        // They count as taken, so that fewer further requests run before other keys get a turn.
        self.steps_given += ((self.script_budget.steps - budget.steps) / STEPS_PER_MEMBER) as usize;
        self.script_budget = ScriptBudget { time: left - took, ..budget };
        let result = |ScriptReply { encoded, messages, .. }| match messages.is_empty() {
            true => CommandResult::Script(encoded),
            false => CommandResult::Published { reply: encoded, messages },
        };
        reply.map(result).map_err(|failure| match (failure, stop) {
            (_, Some(stop)) => stop,
            (ScriptFailure::Time, _) if time < left => Stop::Script(ScriptFailure::Busy),
            _ => Stop::Script(failure),
        })
    }

    /// Builds the scratch copy again from its first `count` deltas.
    pub(super) fn keep_only_deltas(&mut self, count: usize) {
        let clock = self.core.store.clock(self.token.slot()).clone();
        let mut notifications = std::mem::take(&mut self.draft.notifications);
        notifications.retain(|(deltas, _)| *deltas <= count);
        let empty = Draft {
            fence: self.draft.fence,
            notifications,
            ..Draft::on_scratch(self.next_dot().actor, clock)
        };
        let mut deltas = std::mem::replace(self.draft, empty).deltas;
        // The order of a sorted set has followed the scratch copy.
        deltas.drain(count..).for_each(|(key, _)| self.core.orders.note_change(&key));
        self.replay(deltas);
    }

    /// The complete result of a command that a script calls.
    fn called_by(
        &mut self,
        script: &Script,
        key: &Key,
        command: &Command,
    ) -> Result<CommandResult, Stop> {
        assert!(
            !(script.is_read_only && command.writes() || matches!(command, Command::Eval { .. })),
            "the engine refuses scripts in scripts, and writes in read-only ones"
        );
        match self.run_for(key, command, &mut super::Progress::default())? {
            result if command.rest(&result).is_some() => Err(Stop::TooLarge),
            result => Ok(result),
        }
    }
}
