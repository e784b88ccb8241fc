//! The state of one transaction across slots, and the answer that it collects for its client.
//!
//! Invariant: the client is answered once.

use std::time::Duration;

use bytes::Bytes;
use ringdove_protocol::ring::Token;
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{
    Attempt, Command, CommandResult, Commands, FailureReason, Outcome, PutReply, Response, Results,
    SlotPart, literal,
};

use super::steps::is_done;
use crate::shard::core::Core;
use crate::shard::replies::ReplyTo;

/// What a transaction waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// Its next attempt.
    Pausing,
    PreparingPrimary,
    PreparingOthers,
    /// The decision. It `is_in_doubt` if an earlier commit may have happened.
    Committing {
        is_in_doubt: bool,
    },
    /// The commits in the other slots.
    Resolving,
}

/// Why an attempt is aborted. The later variants take precedence.
#[derive(Debug)]
pub(super) enum Abort {
    /// The next attempt begins with the part at this index, where it can wait for the lock.
    Retry(usize),
    Refused(FailureReason),
    /// A condition is not met: the index of its command, and its result.
    Unmet(usize, CommandResult),
}

/// A client's request that spans slots.
#[derive(Debug)]
pub(super) struct Transaction {
    /// The client, until it has its answer.
    pub(super) reply_to: Option<ReplyTo>,
    pub(super) token: Token,
    pub(super) deadline: Duration,
    /// The request without its commands.
    pub(super) template: Commands,
    /// The first part is the primary.
    pub(super) parts: Vec<SlotPart>,
    pub(super) results: Vec<CommandResult>,
    /// The bytes of those results.
    pub(super) answer_bytes: usize,
    /// The room that the client has for them, if it is limited.
    pub(super) reply_bytes_max: Option<u32>,
    pub(super) attempt: Attempt,
    pub(super) phase: Phase,
    /// How many steps are not answered yet.
    pub(super) pending: usize,
    /// The parts that may have an intent.
    pub(super) locked: Vec<usize>,
    pub(super) abort: Option<Abort>,
}

impl Transaction {
    pub(super) fn writes(&self) -> bool {
        self.parts.iter().any(writes)
    }

    pub(super) fn note_prepared(&mut self, core: &Core, at: usize, response: Response) {
        let abort = match response {
            Response::Results(answer) if is_done(&answer) => {
                self.note_results(core, at, answer.results)
            }
            Response::Results(_) => Some(Abort::Retry(at)),
            Response::Failure(reason) => Some(Abort::Refused(reason)),
            _ => {
                self.locked.push(at);
                holds(Rule::PrepareKnown).then_some(Abort::Retry(0))
            }
        };
        let rank = |it: &Abort| match it {
            Abort::Retry(_) => (0, 0),
            Abort::Refused(_) => (1, 0),
            Abort::Unmet(place, _) => (2, usize::MAX - place),
        };
        self.abort = self.abort.take().into_iter().chain(abort).max_by_key(rank);
    }

    fn note_results(
        &mut self,
        core: &Core,
        at: usize,
        results: Vec<CommandResult>,
    ) -> Option<Abort> {
        let part = &self.parts[at];
        let limit_bytes = core.config.frame_values_max as usize;
        let has_written = writes(part);
        for ((command, place), mut result) in
            part.commands.iter().zip(&part.places).zip(results.into_iter().skip(1))
        {
            let Some(place) = *place else { continue };
            if command.ends_request_with(&result) {
                return Some(Abort::Unmet(place, result));
            }
            // The dots of a trial are not those of the commit.
            if let CommandResult::State(state) = &mut result
                && has_written
            {
                (state.version, state.context) = (None, Bytes::new());
            }
            self.answer_bytes += result.size_in_transaction();
            if self.answer_bytes <= limit_bytes {
                self.results[place] = result;
            }
        }
        self.locked.push(at);
        let limit_members = core.config.members_per_transaction;
        (self.answer_bytes > limit_bytes).then_some(Abort::Refused(
            literal::SerialTooLarge { limit_members, limit_bytes }.build(),
        ))
    }

    /// Notes that a part is committed, and takes over the versions that its commit has told.
    pub(super) fn note_committed(&mut self, at: usize, results: Vec<CommandResult>) {
        self.locked.retain(|it| *it != at);
        let part = &self.parts[at];
        let reads = part
            .commands
            .iter()
            .zip(&part.places)
            .filter(|(it, _)| matches!(it, Command::Read { .. }));
        for ((_, place), result) in reads.zip(results.into_iter().skip(1)) {
            let tried = place.and_then(|it| self.results.get_mut(it));
            if let (Some(CommandResult::State(tried)), CommandResult::State(mut state)) =
                (tried, result)
            {
                for (value, earlier) in state.values.iter_mut().zip(&mut tried.values) {
                    value.bytes = std::mem::take(&mut earlier.bytes);
                }
                *tried = state;
            }
        }
    }

    pub(super) fn answer(&mut self, core: &mut Core) {
        let results = Results::new(std::mem::take(&mut self.results), self.writes());
        self.reply(core, Response::Results(results));
    }

    pub(super) fn refuse(&mut self, core: &mut Core, reason: FailureReason) {
        core.metrics.failures += u64::from(!matches!(reason, FailureReason::ReplyNeedsRoom { .. }));
        self.reply(core, Response::Failure(reason));
    }

    pub(super) fn answer_unknown(&mut self, core: &mut Core) {
        if !self.writes() {
            return self.refuse(core, FailureReason::SerialNotDecided);
        }
        core.metrics.unknowns += 1;
        let reply = PutReply {
            outcome: Outcome::Unknown,
            dot: None,
            context: Bytes::new(),
            owners: 0,
            fallbacks: 0,
            needed: 1,
            siblings: 0,
        };
        self.reply(core, Response::PutReply(reply));
    }

    fn reply(&mut self, core: &mut Core, response: Response) {
        if let Some(reply_to) = self.reply_to.take() {
            core.reply(reply_to, self.token, response);
        }
    }
}

pub(super) fn writes(part: &SlotPart) -> bool {
    part.commands.iter().any(Command::writes)
}
