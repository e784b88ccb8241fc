//! A transaction in a serial bucket: conditions, and then reads, writes and deletes of its keys.
//!
//! The Rust client, the HTTP front and the command line share this one form. It travels as ordinary
//! [`Commands`] in one request. Not here: the transactions of Redis clients (`resp`).

use bytes::Bytes;
use thiserror::Error;

use crate::key::{Key, KeyError, SERIAL_PREFIX, TAGGED_PREFIX, is_serial_bucket};
use crate::wire::{
    Action, Command, CommandError, CommandResult, Commands, Condition, Expiry, KeyState, Level,
    Operation,
};

/// What a transaction does with a key if its conditions are met.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum TransactionStep {
    /// Reads it, with the effects of the earlier steps.
    Get,
    /// Replaces it by a value with a TTL in milliseconds, or else with that of the bucket's policy.
    Put(Bytes, Option<u64>),
    /// Deletes it, whatever its type.
    Delete,
}

/// Conditions and steps for the keys of one serial bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Transaction {
    /// The bucket's name.
    pub bucket: String,
    /// What each key must be like, or no step is taken.
    pub conditions: Vec<(Bytes, Condition)>,
    /// The steps, each with its key.
    pub steps: Vec<(Bytes, TransactionStep)>,
}

/// Why a transaction cannot be sent.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum BadTransaction {
    /// The bucket with this name is not serial.
    #[error(
        "{0:?} is not a serial bucket; a transaction needs one, such as {SERIAL_PREFIX}bank or {TAGGED_PREFIX}bank"
    )]
    NotSerial(String),
    /// It has no condition and no step.
    #[error("the transaction has no condition and no step")]
    Empty,
    /// A TTL is zero.
    #[error("a value must live for at least 1 millisecond")]
    NoLifetime,
    /// A key or the bucket's name is invalid.
    #[error(transparent)]
    Key(#[from] KeyError),
}

/// The known outcome of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Transacted {
    /// All conditions were met. These are the keys of the steps as each has left its own, with the
    /// bytes of the values only after a read.
    Committed(Vec<KeyState>),
    /// The condition with this index was not met, so nothing was written.
    Unmet(usize),
    /// The condition with this index cannot be tested, so nothing was written.
    Untestable(usize, CommandError),
}

impl Transaction {
    /// A transaction without conditions and steps.
    pub fn new(bucket: impl Into<String>) -> Self {
        Transaction { bucket: bucket.into(), conditions: Vec::new(), steps: Vec::new() }
    }

    /// Whether any step may change a key.
    pub fn writes(&self) -> bool {
        self.steps.iter().any(|(_, step)| *step != TransactionStep::Get)
    }

    /// The serial operation that runs the transaction for a client with this name.
    pub fn operation(&self, writer: &str) -> Result<Operation, BadTransaction> {
        if !is_serial_bucket(&self.bucket) {
            return Err(BadTransaction::NotSerial(self.bucket.chars().take(80).collect()));
        }
        let mut first = None;
        let mut use_key = |name: &Bytes| {
            first.get_or_insert(Key::new(&self.bucket, name)?);
            Ok::<_, KeyError>(Command::UseKey(name.clone()))
        };
        let mut commands = Vec::new();
        for (name, condition) in &self.conditions {
            commands.extend([use_key(name)?, Command::Check { condition: condition.clone() }]);
        }
        for (name, step) in &self.steps {
            commands.push(use_key(name)?);
            commands.extend(match step {
                TransactionStep::Get => None,
                TransactionStep::Put(_, Some(0)) => return Err(BadTransaction::NoLifetime),
                TransactionStep::Put(value, ttl_ms) => {
                    let expiry = ttl_ms.map_or(Expiry::Never, Expiry::In);
                    Some(Command::Set { value: value.clone(), expiry, get: false })
                }
                TransactionStep::Delete => Some(Command::Delete),
            });
            commands.push(Command::Read { bytes: *step == TransactionStep::Get });
        }
        let commands =
            Commands { is_transaction: true, ..Commands::new(commands, Level::Quorum, writer) };
        let operation =
            Operation::new(first.ok_or(BadTransaction::Empty)?, Action::Commands(commands));
        Ok(operation.with_level(Level::Quorum, true))
    }

    /// The outcome that the results of [`Transaction::operation`] stand for, unless they do not fit.
    pub fn outcome(&self, results: Vec<CommandResult>) -> Option<Transacted> {
        let tested = (results.len() / 2).checked_sub(1).filter(|it| *it < self.conditions.len());
        match (tested, results.last()?) {
            (Some(index), CommandResult::Unmet(_)) => return Some(Transacted::Unmet(index)),
            (Some(index), CommandResult::Error(error)) => {
                return Some(Transacted::Untestable(index, *error));
            }
            _ => {}
        }
        let states = Vec::from_iter(results.into_iter().filter_map(|result| match result {
            CommandResult::State(state) => Some(*state),
            _ => None,
        }));
        (states.len() == self.steps.len()).then_some(Transacted::Committed(states))
    }
}
