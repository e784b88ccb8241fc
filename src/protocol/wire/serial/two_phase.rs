//! The steps of a transaction across the slots of a tagged bucket, and what they store.
//!
//! Not here: the protocol (`shard::transactions`), and what a step does in its slot
//! (`shard::execution`).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::key::Key;
use crate::ring::{Slot, Token};
use crate::types::DataType;
use crate::wire::{
    Action, Command, Commands, Condition, Expiry, FailureReason, Operation, Request,
};

/// The most slots of one transaction.
pub const TRANSACTION_SLOTS_MAX: usize = 128;

/// One attempt of a transaction. All attempts of a transaction have the same age.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    /// When the first attempt began, in milliseconds since 1970.
    pub began_ms: u64,
    /// A random number that tells the transactions of one millisecond apart.
    pub nonce: u64,
    /// How many attempts came before.
    pub number: u32,
}

impl Attempt {
    /// Whether the transaction is older than another, and so may make that one begin again.
    pub fn is_older_than(self, other: Attempt) -> bool {
        self.seniority() < other.seniority()
    }

    /// Sorts transactions from the oldest to the youngest.
    pub fn seniority(self) -> (u64, u64) {
        (self.began_ms, self.nonce)
    }
}

/// A step of two-phase commit in one slot. It is the first command of its request, and only nodes
/// send it. Its result is `Count`, or `Unmet` as each variant says.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommitStep {
    /// Locks the slot, and gives the results that the further commands of the request will have.
    /// `Unmet` if an older transaction has the lock. A condition that is not met leaves no lock.
    Prepare {
        /// The attempt.
        attempt: Attempt,
        /// The slot in which the attempt is decided.
        primary: Slot,
        /// In the primary slot, the other slots that the transaction writes.
        writers: Vec<Slot>,
    },
    /// Unlocks the slot if the attempt has locked it. `Unmet` unless the attempt is committed by this
    /// step, or has a commit record here. The results of the intent's `Read`s follow.
    Finish {
        /// The attempt.
        attempt: Attempt,
        /// Whether the commands of the intent are run first.
        commits: bool,
    },
    /// Deletes the commit record of an attempt.
    Forget(Attempt),
}

/// What an attempt has stored in a slot: its intent, or in the primary slot its commit record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Intent {
    /// The attempt.
    pub attempt: Attempt,
    /// The slot in which it is decided.
    pub primary: Slot,
    /// In the primary slot, the other slots that it writes.
    pub writers: Vec<Slot>,
    /// What a commit runs. A commit record has nothing, and neither has a slot that is only read.
    pub work: Option<PreparedWork>,
}

/// Commands that give the same results again, because their slot is locked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreparedWork {
    /// The encoding of the key that they begin with.
    pub key: Bytes,
    /// The time by which they were judged, in milliseconds since 1970.
    pub now_ms: u64,
    /// The commands.
    pub commands: Commands,
}

impl Intent {
    /// The value that is stored.
    pub fn encode(&self) -> Bytes {
        crate::pack::pack(self).into()
    }

    /// The intent that a stored value is.
    #[cfg(feature = "node")]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        crate::pack::unpack(bytes).ok()
    }
}

/// The commands of a request that belong to one slot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SlotPart {
    /// The first of their keys.
    pub key: Key,
    /// The commands.
    pub commands: Vec<Command>,
    /// For each command, the index of the request's command that gets its result.
    pub places: Vec<Option<usize>>,
}

impl Commands {
    /// The step of two-phase commit that the request is.
    pub fn commit_step(&self) -> Option<&CommitStep> {
        match self.commands.first()? {
            Command::Commit(step) => Some(step),
            _ => None,
        }
    }

    /// Whether the commands for `key` name a key in another slot.
    pub fn span_slots(&self, key: &Key) -> bool {
        key.is_tagged() && {
            let slot = Token::of(key).slot();
            let mut names = self.commands.iter().flat_map(Command::other_keys);
            names.any(|name| Token::of_parts(key.bucket(), name).slot() != slot)
        }
    }

    /// Splits the commands for `first` by their slots. Their keys have been checked.
    pub fn split(&self, first: &Key) -> Result<Vec<SlotPart>, FailureReason> {
        let mut parts = Parts::default();
        let key_of = |name: &Bytes| first.in_same_bucket(name).expect("it has been checked");
        let mut key = first.clone();
        // An unmet condition must end the request before any slot has run another command.
        let mut has_only_conditions = true;
        for (place, command) in self.commands.iter().enumerate() {
            let is_condition = matches!(command, Command::Check { .. } | Command::Require { .. });
            let slot = Token::of(&key).slot();
            let spans = command.other_keys().any(|it| Token::of(&key_of(it)).slot() != slot);
            match command {
                Command::UseKey(name) => {
                    key = key_of(name);
                    continue;
                }
                Command::SetAllIfAbsent { pairs }
                    if spans && has_only_conditions && place + 1 == self.commands.len() =>
                {
                    for (name, _) in pairs {
                        let check = Command::Check { condition: Condition::Absent };
                        parts.push(&key_of(name), check, Some(place))?;
                    }
                    for (name, value) in pairs {
                        let set = Command::Set {
                            value: value.clone(),
                            expiry: Expiry::Never,
                            get: false,
                        };
                        parts.push(&key_of(name), set, None)?;
                    }
                }
                _ if spans
                    || !command.can_be_prepared()
                    || is_condition && !has_only_conditions =>
                {
                    return Err(FailureReason::CrossSlot);
                }
                _ => parts.push(&key, command.clone(), Some(place))?,
            }
            has_only_conditions &= is_condition;
        }
        if parts.0.is_empty() || self.operation.is_some() {
            return Err(FailureReason::CrossSlot);
        }
        Ok(parts.0.into_iter().map(|(_, part)| part).collect())
    }
}

impl Command {
    /// Whether the command does the same when it is run again on the same data.
    fn can_be_prepared(&self) -> bool {
        !matches!(
            self,
            Command::Eval { .. }
                | Command::Pop { data_type: DataType::Set, .. }
                | Command::Lease(_)
                | Command::History(_)
                | Command::Commit(_)
        )
    }
}

#[derive(Default)]
struct Parts(Vec<(Slot, SlotPart)>);

impl Parts {
    fn push(
        &mut self,
        key: &Key,
        command: Command,
        place: Option<usize>,
    ) -> Result<(), FailureReason> {
        let slot = Token::of(key).slot();
        let at = self.0.iter().position(|(it, _)| *it == slot).unwrap_or_else(|| {
            self.0.push((
                slot,
                SlotPart { key: key.clone(), commands: Vec::new(), places: Vec::new() },
            ));
            self.0.len() - 1
        });
        let part = &mut self.0[at].1;
        part.commands.extend([Command::UseKey(Bytes::copy_from_slice(key.key())), command]);
        part.places.extend([None, place]);
        if at < TRANSACTION_SLOTS_MAX { Ok(()) } else { Err(FailureReason::TooManySlots) }
    }
}

impl Operation {
    /// The operation's commands, if it has any.
    pub fn commands(&self) -> Option<&Commands> {
        match &self.action {
            Action::Commands(commands) => Some(commands),
            Action::Renew(_) | Action::Watch(_) => None,
        }
    }
}

impl Request {
    /// The request as an operation, if it is one.
    #[inline]
    pub fn operation(&self) -> Option<&Operation> {
        match self {
            Request::Operation(operation) => Some(operation),
            Request::Put(_) | Request::Get(_) | Request::Question(_) | Request::Cluster(_) => None,
        }
    }

    /// The request's commands, if it has any.
    pub fn commands(&self) -> Option<&Commands> {
        self.operation()?.commands()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_slots_of_serial_and_tagged_keys_never_change() {
        let slot = |bucket, key: &str| {
            Token::of(&Key::new(bucket, key.as_bytes()).unwrap()).slot().number()
        };
        assert_eq!(["ann", "{bob}"].map(|key| slot("serial:bank", key)), [4102; 2]);
        assert_eq!(["ann", "{ann}", "x{ann}y{z}"].map(|key| slot("tagged:bank", key)), [8634; 3]);
        assert_eq!(slot("tagged:bank", "bob"), 3579);
        // Without a tag, the whole key counts.
        for pair in [["{}a", "{}b"], ["{a", "{b"], ["}a{x", "}a{y"]] {
            assert_ne!(slot("tagged:bank", pair[0]), slot("tagged:bank", pair[1]));
        }
    }
}
