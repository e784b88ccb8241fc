//! Sends the steps of transactions, and remembers who waits for each.

use std::collections::BTreeMap;

use ringdove_protocol::key::Key;
use ringdove_protocol::ring::Token;
use ringdove_protocol::wire::{
    Action, Command, CommandResult, Commands, CommitStep, Frame, Level, Operation, Request, Results,
};

use crate::shard::core::Core;
use crate::shard::event::{Effect, Origin};

/// Who waits for the answer to a step.
#[derive(Debug, Clone, Copy)]
pub(super) enum Sender {
    /// The transaction with this ID, for its part at this index.
    Part(u64, usize),
    Sweep(u64),
}

/// The steps in flight. Each is answered, because it is a request with a timeout.
#[derive(Debug, Default)]
pub(super) struct Steps(pub(super) BTreeMap<u64, Sender>);

/// A step, and where it is taken.
pub(super) struct Step<'a> {
    pub(super) key: &'a Key,
    pub(super) commands: Commands,
    /// 0 stands for the default.
    pub(super) timeout_ms: u32,
}

impl<'a> Step<'a> {
    pub(super) fn new(key: &'a Key, step: CommitStep) -> Self {
        let commands = Commands::new(vec![Command::Commit(Box::new(step))], Level::Quorum, "");
        Step { key, commands, timeout_ms: 0 }
    }
}

impl Steps {
    /// Sends a step as a client of this node would, because its slot may belong to another shard.
    pub(super) fn send(&mut self, core: &mut Core, step: Step<'_>, sender: Option<Sender>) {
        let request = core.ids.draw();
        self.0.extend(sender.map(|it| (request, it)));
        let token = Token::of(step.key);
        let operation = Operation::new(step.key.clone(), Action::Commands(step.commands));
        let message = Request::Operation(operation.with_timeout_ms(step.timeout_ms));
        let frame = Frame { slot: token.slot(), epoch: core.epoch(), request, token, message };
        core.effects.push(Effect::Step(Origin::of_step(core.config.shard, request), frame));
    }
}

/// Whether a step has prepared its slot, or has found its attempt committed.
pub(super) fn is_done(answer: &Results) -> bool {
    matches!(answer.results.first(), Some(CommandResult::Count(_)))
}
