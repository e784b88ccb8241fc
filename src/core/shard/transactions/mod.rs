//! Transactions across the slots of a tagged bucket: two-phase commit, in which each step is one serial
//! operation in one slot. The client's node drives it, and keeps no durable state.
//!
//! ```text
//! prepare the primary ─▶ prepare the others ─▶ commit the primary ─▶ commit the others ─▶ forget
//!          ▲                     │ an older lock      │ aborted by a replica
//!          └────── abort ────────┴────────────────────┘
//! ```
//!
//! 1. To *prepare* a slot is to try its commands out, and to store them as an *intent*, which locks
//!    the slot's tagged keys. That gives the results. One slot is the *primary*, and comes first.
//! 2. *Wait-die* prevents deadlocks. A transaction that holds a lock waits for a younger one, but
//!    aborts at an older one. It begins again with its first age, so in the end it is the oldest.
//!    A lock that ends goes to the oldest transaction that waits for it.
//! 3. The turn that commits the primary's intent decides the transaction. It leaves a *commit record*.
//! 4. The other slots commit their intents. When all have, the client is answered, and the record is deleted.
//!
//! A replica that sees an intent for too long asks the primary to abort, and follows its answer
//! (`sweep`). So no node is needed to the end, and clocks affect only progress.
//!
//! Invariant: a slot other than the primary is committed only after the primary, and the record stays
//! until then. Not here: what a step does in its slot (`execution::intents`).

mod state;
mod steps;
mod sweep;

use std::time::Duration;

use rand::RngExt;
use ringdove_protocol::ring::Token;
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{
    Attempt, Command, CommandResult, Commands, CommitStep, FailureReason, Operation, Response,
    SlotPart, literal,
};

use super::core::Core;
use super::in_flight::typed::timeout_ms;
use super::in_flight::waiting::Waiting;
use super::replies::ReplyTo;

use state::{Abort, Phase, Transaction, writes};
use steps::{Sender, Step, Steps, is_done};
use sweep::Sweep;

/// The pause before a step is repeated, or before the second attempt. Each further attempt waits that
/// much longer, up to [`PAUSE_MAX`].
const PAUSE: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// The transactions that a shard drives, for its clients or for nodes that have left them.
#[derive(Debug, Default)]
pub(super) struct Transactions {
    running: Waiting<Transaction>,
    steps: Steps,
    sweep: Sweep,
}

impl Transactions {
    /// How many transactions of clients are in flight, and the bytes of their requests.
    pub(super) fn load(&self) -> (usize, u64) {
        (self.running.len(), self.running.bytes())
    }

    /// Takes on a client's commands, which name keys in several slots.
    pub(super) fn begin(
        &mut self,
        core: &mut Core,
        reply_to: ReplyTo,
        &Operation { ref key, timeout_ms, reply_bytes_max, .. }: &Operation,
        commands: &Commands,
    ) {
        let token = Token::of(key);
        let parts = match commands.split(key) {
            Ok(parts) => parts,
            Err(reason) => return core.refuse(reply_to, token, reason),
        };
        let bytes = commands.size() as u64;
        let mut transaction = Transaction {
            reply_to: Some(reply_to),
            token,
            deadline: core.now.elapsed + core.config.timeout(timeout_ms),
            results: vec![CommandResult::Count(0); commands.commands.len()],
            answer_bytes: 0,
            reply_bytes_max,
            template: Commands {
                default_ttl_ms: commands.default_ttl_ms,
                is_transaction: true,
                is_serial: true,
                ..Commands::new(Vec::new(), commands.read, &commands.writer)
            },
            parts,
            attempt: Attempt { began_ms: core.now.wall_ms, nonce: core.rng.random(), number: 0 },
            phase: Phase::Pausing,
            pending: 0,
            locked: Vec::new(),
            abort: None,
        };
        let id = core.ids.draw();
        self.running.begin(id, transaction.deadline, bytes);
        self.begin_attempt(core, id, &mut transaction);
        self.running.restore(id, transaction);
    }

    fn begin_attempt(&mut self, core: &mut Core, id: u64, transaction: &mut Transaction) {
        transaction.answer_bytes = 0;
        let (phase, end) = match holds(Rule::PrimaryFirst) {
            true => (Phase::PreparingPrimary, 1),
            false => (Phase::PreparingOthers, transaction.parts.len()),
        };
        transaction.phase = phase;
        (0..end).for_each(|part| self.prepare(core, id, transaction, part));
    }

    fn prepare(&mut self, core: &mut Core, id: u64, transaction: &mut Transaction, at: usize) {
        let Transaction { parts, attempt, deadline, template, .. } = &*transaction;
        let slot = |part: &SlotPart| Token::of(&part.key).slot();
        let writers = parts[1..].iter().filter(|it| at == 0 && writes(it)).map(slot).collect();
        let step = CommitStep::Prepare { attempt: *attempt, primary: slot(&parts[0]), writers };
        let commands =
            [Command::Commit(Box::new(step))].into_iter().chain(parts[at].commands.clone());
        let step = Step {
            key: &parts[at].key,
            commands: Commands { commands: commands.collect(), ..template.clone() },
            timeout_ms: timeout_ms(core.now.elapsed, *deadline),
        };
        self.steps.send(core, step, Some(Sender::Part(id, at)));
        transaction.pending += 1;
    }

    fn commit(&mut self, core: &mut Core, id: u64, transaction: &mut Transaction, at: usize) {
        let finish = CommitStep::Finish { attempt: transaction.attempt, commits: true };
        let mut step = Step::new(&transaction.parts[at].key, finish);
        // The other slots are committed even if the client has stopped waiting.
        if at == 0 {
            step.timeout_ms = timeout_ms(core.now.elapsed, transaction.deadline);
        }
        self.steps.send(core, step, Some(Sender::Part(id, at)));
        transaction.pending += 1;
    }

    /// Handles the answer to a step.
    pub(super) fn on_answer(&mut self, core: &mut Core, step: u64, response: Response) {
        let (id, at) = match self.steps.0.remove(&step) {
            Some(Sender::Part(id, at)) => (id, at),
            Some(Sender::Sweep(id)) => {
                return self.sweep.on_answer(core, &mut self.steps, id, &response);
            }
            None => return,
        };
        let Some(mut transaction) = self.running.take_known(id) else { return };
        transaction.pending -= 1;
        let goes_on = match transaction.phase {
            Phase::PreparingPrimary | Phase::PreparingOthers => {
                transaction.note_prepared(core, at, response);
                transaction.pending > 0 || self.after_prepares(core, id, &mut transaction)
            }
            Phase::Committing { is_in_doubt } => {
                self.on_decision(core, id, &mut transaction, (response, is_in_doubt))
            }
            Phase::Resolving => {
                if let Response::Results(answer) = response {
                    transaction.note_committed(at, answer.results);
                }
                transaction.pending > 0 || self.end_resolving(core, &mut transaction)
            }
            Phase::Pausing => unreachable!("a pause begins when all steps are answered"),
        };
        self.keep_if(goes_on, id, transaction);
    }

    fn keep_if(&mut self, goes_on: bool, id: u64, transaction: Transaction) {
        if goes_on { self.running.restore(id, transaction) } else { self.running.remove(id) }
    }

    /// Takes the next step after a round of prepares. Like the functions below, it returns whether the
    /// transaction goes on.
    fn after_prepares(&mut self, core: &mut Core, id: u64, transaction: &mut Transaction) -> bool {
        if let Some(abort) = transaction.abort.take() {
            return self.abort(core, id, transaction, abort);
        }
        if transaction.phase == Phase::PreparingPrimary && transaction.parts.len() > 1 {
            transaction.phase = Phase::PreparingOthers;
            (1..transaction.parts.len()).for_each(|part| self.prepare(core, id, transaction, part));
            return true;
        }
        let bytes = transaction.results.iter().map(CommandResult::data_size).sum::<usize>() as u32;
        if transaction.reply_bytes_max.is_some_and(|bytes_max| bytes > bytes_max) {
            let reason = literal::ReplyNeedsRoom { bytes }.build();
            return self.abort(core, id, transaction, Abort::Refused(reason));
        }
        if !transaction.writes() && !holds(Rule::ReadsValidate) {
            self.unlock(core, transaction);
            transaction.answer(core);
            return false;
        }
        transaction.phase = Phase::Committing { is_in_doubt: false };
        self.commit(core, id, transaction, 0);
        true
    }

    /// Unlocks the slots of an attempt that will never be committed, and answers or begins again.
    fn abort(
        &mut self,
        core: &mut Core,
        id: u64,
        transaction: &mut Transaction,
        abort: Abort,
    ) -> bool {
        self.unlock(core, transaction);
        let pause = (PAUSE * (transaction.attempt.number + 1)).min(PAUSE_MAX);
        match abort {
            Abort::Retry(at) if core.now.elapsed + pause < transaction.deadline => {
                transaction.parts.swap(0, at);
                transaction.attempt.number += 1;
                transaction.phase = Phase::Pausing;
                self.running.rearm(id, core.now.elapsed + pause);
                return true;
            }
            Abort::Retry(_) => transaction.refuse(core, FailureReason::SerialNotDecided),
            Abort::Refused(reason) => transaction.refuse(core, reason),
            Abort::Unmet(place, result) => {
                transaction.results.truncate(place);
                transaction.results.push(result);
                transaction.parts.clear();
                transaction.answer(core);
            }
        }
        false
    }

    /// Nothing waits for these steps, because the sweep makes up for one that fails.
    fn unlock(&mut self, core: &mut Core, transaction: &mut Transaction) {
        for at in transaction.locked.drain(..) {
            let finish = CommitStep::Finish { attempt: transaction.attempt, commits: false };
            self.steps.send(core, Step::new(&transaction.parts[at].key, finish), None);
        }
    }

    fn on_decision(
        &mut self,
        core: &mut Core,
        id: u64,
        transaction: &mut Transaction,
        (response, is_in_doubt): (Response, bool),
    ) -> bool {
        let may_have_written = is_in_doubt && transaction.writes() && holds(Rule::CommitInDoubt);
        match response {
            Response::Results(answer) if is_done(&answer) => {
                transaction.note_committed(0, answer.results);
                transaction.phase = Phase::Resolving;
                (1..transaction.parts.len())
                    .for_each(|part| self.commit(core, id, transaction, part));
                // A listing passes locks by, so it shows a slot's writes only after their commit.
                if !transaction.parts[1..].iter().any(writes) {
                    transaction.answer(core);
                }
                transaction.pending > 0 || self.end_resolving(core, transaction)
            }
            // The earlier commit may have happened, and a replica may have finished the rest.
            Response::Results(_) if may_have_written => {
                self.unlock(core, transaction);
                transaction.answer_unknown(core);
                false
            }
            Response::Results(_) => self.abort(core, id, transaction, Abort::Retry(0)),
            Response::Failure(reason) if !is_in_doubt => {
                self.abort(core, id, transaction, Abort::Refused(reason))
            }
            _ => {
                transaction.phase = Phase::Committing { is_in_doubt: true };
                self.running.rearm(id, transaction.deadline.min(core.now.elapsed + PAUSE_MAX));
                true
            }
        }
    }

    fn end_resolving(&mut self, core: &mut Core, transaction: &mut Transaction) -> bool {
        transaction.answer(core);
        let has_record = transaction.parts[1..].iter().any(writes);
        let is_complete = !transaction.locked.iter().any(|at| writes(&transaction.parts[*at]));
        if has_record && (is_complete || !holds(Rule::RecordKept)) {
            let forget = CommitStep::Forget(transaction.attempt);
            self.steps.send(core, Step::new(&transaction.parts[0].key, forget), None);
        }
        false
    }

    /// When [`Transactions::on_timers`] has work.
    pub(super) fn next_deadline(&self, core: &Core) -> Option<Duration> {
        let running = self.running.next().map(|(due, _)| due);
        running.into_iter().chain(self.sweep.next_deadline(core)).min()
    }

    pub(super) fn on_timers(&mut self, core: &mut Core) {
        while let Some((id, mut transaction)) = self.running.take_due(core.now.elapsed) {
            let goes_on = self.on_timer(core, id, &mut transaction);
            self.keep_if(goes_on, id, transaction);
        }
        self.sweep.step(core, &mut self.steps);
    }

    fn on_timer(&mut self, core: &mut Core, id: u64, transaction: &mut Transaction) -> bool {
        let is_late = core.now.elapsed >= transaction.deadline;
        self.running
            .rearm(id, if is_late { core.now.elapsed + PAUSE_MAX } else { transaction.deadline });
        match transaction.phase {
            Phase::Resolving if is_late => transaction.answer(core),
            _ if transaction.pending > 0 => {}
            Phase::Pausing => self.begin_attempt(core, id, transaction),
            _ if !is_late => self.commit(core, id, transaction, 0),
            // The replicas will find out what has happened.
            _ => {
                transaction.answer_unknown(core);
                return false;
            }
        }
        true
    }
}
