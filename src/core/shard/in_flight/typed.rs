//! Requests on their way to the part that runs commands on counters and collections.
//!
//! Plain reads, overwrites and renewals become such requests when they meet a key with subkeys.
//! Not here: running them (`shard::types`).

use std::time::Duration;

use super::reply_to::ReplyTo;
use crate::causality::DotSet;
use crate::key::Key;
use crate::ring::MemberNumber;
use crate::wire::{Command, Commands, Expiry, Level, Options, Put, Read, Renew, Write};

/// The levels and options of a request. Requests with equal terms share a read and a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::shard) struct Terms {
    pub(in crate::shard) read: Level,
    /// The level of the write and whether it is strict, unless the commands only read.
    pub(in crate::shard) write: Option<(Level, bool)>,
    pub(in crate::shard) options: Options,
}

/// The kind of answer that a request needs.
#[derive(Debug)]
pub(in crate::shard) enum ReplyForm {
    /// The results of the commands.
    Results,
    /// That of a plain read. The read and its floor are kept, because the key may turn out to be
    /// plain after all.
    Read(Box<(Read, DotSet)>),
    /// That of an overwrite.
    Overwrite,
    /// That of a renewal.
    Renewal,
    /// None: the request deletes what has expired, and these void runs.
    Sweep(Vec<Key>),
}

/// The outcome of the read that comes before the commands.
#[derive(Debug, Clone, Default)]
pub(in crate::shard) struct Survey {
    /// The wall clock before the replicas were asked. Expiry is judged by this time.
    pub(in crate::shard) began_ms: u64,
    /// The clocks of the replicas that had writes which the local copy lacked.
    pub(in crate::shard) ahead: Vec<(MemberNumber, DotSet)>,
    /// How many replicas answered, and how many the level needs.
    pub(in crate::shard) answered: (u8, u8),
    /// Whether those that answered are a majority of all replicas.
    pub(in crate::shard) is_majority: bool,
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
        let (terms, commands) =
            (Terms { read, write: None, options }, Commands::new(commands, read, ""));
        TypedRequest { reply_to, form, key, terms, commands, deadline, has_written: false }
    }

    /// A request that writes under the terms of `write`.
    pub(in crate::shard) fn writing(
        (reply_to, form): (ReplyTo, ReplyForm),
        Write { put, options, .. }: Write,
        commands: Commands,
        deadline: Duration,
    ) -> Self {
        let write = commands.writes().then_some((put.level, put.strict));
        let terms = Terms { read: commands.read, write, options };
        TypedRequest { reply_to, form, key: put.key, terms, commands, deadline, has_written: false }
    }

    /// An overwrite, which also removes the key's members and increments.
    pub(in crate::shard) fn overwrite(reply_to: ReplyTo, write: Write, deadline: Duration) -> Self {
        let Put { value, level, writer, .. } = &write.put;
        let expiry = write
            .ttl
            .map_or(Expiry::Never, |ttl| ttl.deadline.map_or(Expiry::In(ttl.ms), Expiry::At));
        let command = value.clone().map_or(Command::Delete, |value| Command::Set {
            value,
            expiry,
            get: false,
        });
        let commands = Commands::new(vec![command], *level, writer);
        TypedRequest::writing((reply_to, ReplyForm::Overwrite), write, commands, deadline)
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
            (reply_to, ReplyForm::Renewal),
            write,
            Commands::new(commands, renew.read, ""),
            deadline,
        )
    }
}
