//! Requests on their way to the part that runs commands on counters and collections.
//!
//! Plain reads, overwrites and renewals become such requests when they meet a key with subkeys.
//! Not here: running them (`shard::commands`).

use std::num::NonZeroU128;
use std::time::Duration;

use ringdove_protocol::causality::DotSet;
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::MemberNumber;
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{
    Action, Command, Commands, Expiry, Level, Operation, Options, Put, Read, Renew, Request, Write,
};

use super::reply_to::ReplyTo;
use crate::storage::Batch;

/// The time from `now` until `deadline` as the timeout of a request, for which 0 would mean the
/// default.
pub(in crate::shard) fn timeout_ms(now: Duration, deadline: Duration) -> u32 {
    u32::try_from(deadline.saturating_sub(now).as_millis()).unwrap_or(u32::MAX).max(1)
}

/// The levels and options of a request. Requests with equal terms share a read and a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::shard) struct Terms {
    pub(in crate::shard) read: Level,
    /// The level of the write and whether it is strict, unless the commands only read.
    pub(in crate::shard) write: Option<(Level, bool)>,
    pub(in crate::shard) options: Options,
    /// See [`Commands::is_read_and_write`].
    pub(in crate::shard) is_read_and_write: bool,
}

/// The kind of answer that a request needs.
#[derive(Debug)]
pub(in crate::shard) enum ReplyForm {
    /// The results of the commands.
    Results,
    /// That of a plain read. The read and its floor are kept, because the key may turn out to be
    /// plain after all.
    Read(Box<(Read, DotSet)>),
    /// That of this overwrite.
    Overwrite(Box<Write>),
    /// That of this renewal.
    Renewal(Box<Renew>),
    /// That of a renewal which has left this many plain values as they were. It has no commands.
    Unrenewed { renew: Box<Renew>, values: u16 },
    /// None: the request deletes what has expired, and these void subtotals.
    Sweep(Vec<Key>),
}

/// The outcome of the read that comes before the commands.
#[derive(Debug, Clone, Default)]
pub(in crate::shard) struct Survey {
    /// The wall clock before the replicas were asked. Expiry is judged by this time.
    pub(in crate::shard) began_ms: u64,
    /// The clocks of the replicas that had writes which the local copy lacked.
    pub(in crate::shard) ahead: Vec<(MemberNumber, DotSet)>,
    /// The clocks of the other replicas that count, as far as they are known.
    pub(in crate::shard) clocks: Vec<(MemberNumber, DotSet)>,
    /// How many replicas answered.
    pub(in crate::shard) answered: u8,
    /// How many answers the level needs.
    pub(in crate::shard) needed: u8,
    /// Whether those that answered are a majority of all replicas.
    pub(in crate::shard) is_majority: bool,
    pub(in crate::shard) agreement: Agreement,
}

/// How many replicas had all of the local copy of a slot on their disks when they answered.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::shard) struct Agreement {
    /// Their number, including this replica. Others count only if they were asked about their disks.
    pub(in crate::shard) replicas: u8,
    /// The last local batch that was durable when they were asked. The number says nothing about
    /// a slot that has changed after it.
    pub(in crate::shard) durable: Batch,
}

/// Commands for one key, with everything that is needed to answer them.
#[derive(Debug)]
pub(in crate::shard) struct TypedRequest {
    pub(in crate::shard) reply_to: ReplyTo,
    pub(in crate::shard) form: ReplyForm,
    pub(in crate::shard) key: Key,
    pub(in crate::shard) terms: Terms,
    pub(in crate::shard) commands: Commands,
    /// When the client stops waiting.
    pub(in crate::shard) deadline: Duration,
    /// Whether the request has had an effect, so that it can no longer be refused.
    pub(in crate::shard) has_written: bool,
    /// See [`Operation::reply_bytes_max`].
    pub(in crate::shard) reply_bytes_max: Option<u32>,
}

impl TypedRequest {
    /// A request that only reads.
    pub(in crate::shard) fn reading(
        (reply_to, form): (ReplyTo, ReplyForm),
        key: Key,
        commands: Vec<Command>,
        (read, options): (Level, Options),
        deadline: Duration,
    ) -> Self {
        let (terms, commands) = (
            Terms { read, write: None, options, is_read_and_write: false },
            Commands::new(commands, read, ""),
        );
        TypedRequest {
            reply_to,
            form,
            key,
            terms,
            commands,
            deadline,
            has_written: false,
            reply_bytes_max: None,
        }
    }

    /// A request that writes under the terms of `write`.
    pub(in crate::shard) fn writing(
        (reply_to, form): (ReplyTo, ReplyForm),
        Write { put, options, .. }: Write,
        commands: Commands,
        deadline: Duration,
    ) -> Self {
        let write = commands.writes().then_some((put.level, put.strict));
        let is_read_and_write = commands.is_read_and_write;
        // A command replaces only what it has read, and an overwrite must replace all that its level finds.
        let replaces = |it: &Command| matches!(it, Command::Delete | Command::Set { .. });
        let is_overwrite = is_read_and_write && commands.commands.iter().any(replaces);
        let read = if is_overwrite && commands.read.is_one() { put.level } else { commands.read };
        let terms = Terms { read, write, options, is_read_and_write };
        TypedRequest {
            reply_to,
            form,
            key: put.key,
            terms,
            commands,
            deadline,
            has_written: false,
            reply_bytes_max: None,
        }
    }

    /// An overwrite, which also removes the key's members and increments.
    pub(in crate::shard) fn overwrite(reply_to: ReplyTo, write: Write, deadline: Duration) -> Self {
        let Put { value, level, writer, operation, .. } = &write.put;
        let expiry = write
            .ttl
            .map_or(Expiry::Never, |ttl| ttl.deadline.map_or(Expiry::In(ttl.ms), Expiry::At));
        let command = value.clone().map_or(Command::Delete, |value| Command::Set {
            value,
            expiry,
            get: false,
        });
        let mut commands = Commands::new(vec![command], *level, writer);
        // Readers show one value for each operation, so the attempts of a retried write need its ID.
        commands.operation = NonZeroU128::new(*operation);
        let form = ReplyForm::Overwrite(Box::new(write.clone()));
        TypedRequest::writing((reply_to, form), write, commands, deadline)
    }

    /// A renewal, which also changes the TTL of the key's members and increments.
    pub(in crate::shard) fn renewal(
        reply_to: ReplyTo,
        write: Write,
        renew: &Renew,
        deadline: Duration,
    ) -> Self {
        let expiry = renew
            .ttl_ms
            .map(Expiry::In)
            .or(renew.deadline.map(Expiry::At))
            .unwrap_or(Expiry::Never);
        let commands =
            vec![Command::Describe, Command::Expire { expiry, conditions: renew.conditions }];
        TypedRequest::writing(
            (reply_to, ReplyForm::Renewal(Box::new(renew.clone()))),
            write,
            Commands::new(commands, renew.read, ""),
            deadline,
        )
    }

    /// Whether the request takes part in the turns of its slot. In a serial bucket all do, except
    /// those that only read or prune versions.
    pub(in crate::shard) fn is_serial(&self) -> bool {
        let is_exempt = match self.form {
            ReplyForm::Sweep(_) => !holds(Rule::ExpiryInTurn),
            _ => false,
        };
        let is_about_versions = self.commands.history().is_some_and(|it| !it.adds());
        self.commands.is_serial || self.key.is_serial() && !is_about_versions && !is_exempt
    }

    /// The request as its client has sent it, apart from the timeout. A sweep has no client.
    pub(in crate::shard) fn into_request(self) -> Option<Request> {
        let action = match self.form {
            ReplyForm::Sweep(_) => return None,
            ReplyForm::Read(plain) => return Some(Request::Get(plain.0)),
            ReplyForm::Overwrite(write) => return Some(Request::Put(*write)),
            ReplyForm::Renewal(renew) | ReplyForm::Unrenewed { renew, .. } => Action::Renew(*renew),
            ReplyForm::Results => Action::Commands(self.commands),
        };
        let (level, strict) = self.terms.write.unwrap_or_default();
        let mut operation = Operation::new(self.key, action).with_level(level, strict);
        operation.reply_bytes_max = self.reply_bytes_max;
        Some(Request::Operation(operation.with_options(self.terms.options)))
    }
}
