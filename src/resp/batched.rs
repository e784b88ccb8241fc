//! The Redis side of batched commands: which commands qualify, and how a shard runs them.
//!
//! A small command for one key travels to its shard as the client has sent it, and its reply comes back
//! as bytes (`wire::batched`). [`Runner`] runs it there with the same handlers as any other command.
//!
//! | field of a command's body | form |
//! |---|---|
//! | flags: 1 for RESP3, 2 if writes are strict, 4 for a bare delete, 8 if a TTL follows | u8 |
//! | the connection's bucket, and its name | two byte strings of UTF-8 |
//! | the default TTL of the bucket, in milliseconds | u64, or nothing |
//! | the command, or the key of a bare delete | the rest |
//!
//! A *bare delete* is one of many that a client has asked for at once. It has an empty reply.
//!
//! A reply begins with a byte for the statistics: 1 if the command has found its key, 2 if it has
//! missed it, and otherwise 0.
//!
//! Invariant: a batched command has the same reply and the same effect as its requests. Not here:
//! its order among the commands of its connection (`session`), and the rules of replication
//! (`shard::batched`).

use ringdove_protocol::causality::ValueRef;
use ringdove_protocol::fields::{Reader, WriteFields};
use ringdove_protocol::key::{KEY_BYTES_MAX, Key};
use ringdove_protocol::ring::BucketPolicy;
use ringdove_protocol::wire::{
    BATCHED_BYTES_MAX, Basis, BatchTerms, BatchedCommand, Command, CommandResult, CommandRunner,
    Commands, ConfirmedReplica, KeyAccess, Level, PlainKey, Put, Request,
};

use super::commands::{COMMANDS, begin, index_of};
use super::observer::is_hit;
use super::parse::{Arguments, Parsed, Parser, peek};
use super::plan::Combine;
use super::reply::{Reply, Version, length};
use super::step::{Settings, Step};

const IS_RESP3: u8 = 1;
const IS_STRICT: u8 = 2;
const IS_DELETE: u8 = 4;
const HAS_TTL: u8 = 8;
/// The index of `GET` in the table of commands.
const GET: usize = 0;

/// A command at the front of a client's input that can be batched.
#[derive(Debug, Clone, Copy)]
pub struct Batchable<'a> {
    /// The whole command.
    pub bytes: &'a [u8],
    /// The name of its key.
    pub key: &'a [u8],
    /// What it does with that key.
    pub access: KeyAccess,
    /// Its index in the table of commands.
    pub(super) index: usize,
}

impl<'a> Batchable<'a> {
    /// The command at the start of `input`, if it is complete and qualifies.
    #[inline]
    pub fn of(input: &'a [u8]) -> Option<Self> {
        let peeked = peek(input).filter(|it| it.bytes.len() <= BATCHED_BYTES_MAX)?;
        let index = index_of(peeked.name)?;
        let access = COMMANDS[index].batched_access(peeked.count)?;
        let has_key = (1..=KEY_BYTES_MAX).contains(&peeked.key.len());
        has_key.then_some(Batchable { bytes: peeked.bytes, key: peeked.key, access, index })
    }

    /// The command's levels and options on a connection with these settings. They are those of its
    /// request.
    #[inline]
    pub(super) fn terms(&self, settings: &Settings) -> BatchTerms {
        let policy = settings.policy();
        let takes_options = match self.access {
            KeyAccess::Read => settings.read.is_none(),
            KeyAccess::Overwrite => settings.write.level.is_none(),
            KeyAccess::Update => settings.write.takes_policy_options(settings.read),
        };
        let read = settings.read.unwrap_or(policy.read_level);
        let write = settings.write.level.unwrap_or(policy.write_level);
        BatchTerms {
            read: if self.access == KeyAccess::Overwrite { Level::Quorum } else { read },
            write: if self.access.writes() { write } else { Level::Quorum },
            local: settings.write.local || takes_options && policy.local,
            available: settings.write.available || takes_options && policy.available,
        }
    }

    /// Replaces `out` by the [`Key::as_bytes`] of the command's key in this bucket.
    pub fn put_key(&self, bucket: &str, out: &mut Vec<u8>) {
        put_key(bucket.as_bytes(), self.key, out);
    }
}

#[inline]
fn put_key(bucket: &[u8], key: &[u8], out: &mut Vec<u8>) {
    out.clear();
    out.push(bucket.len() as u8);
    out.extend_from_slice(bucket);
    out.extend_from_slice(key);
}

/// Appends the body of a batched command that deletes a key without reading it. Its access is
/// [`KeyAccess::Overwrite`].
pub fn put_batched_delete(key: &Key, out: &mut Vec<u8>) {
    out.put_byte(IS_DELETE);
    out.put_byte_string(key.bucket().as_bytes());
    out.put_byte_string(b"");
    out.extend_from_slice(key.key());
}

/// The body of a batched command.
#[derive(Debug, Clone, Copy)]
pub(super) struct Body<'a> {
    flags: u8,
    bucket: &'a [u8],
    name: &'a [u8],
    default_ttl_ms: Option<u64>,
    command: &'a [u8],
}

impl<'a> Body<'a> {
    /// Appends the body for a command of a connection with these settings.
    #[inline]
    pub(super) fn put(settings: &Settings, command: &Batchable<'_>, out: &mut Vec<u8>) {
        // As for a request, the policy is that of the node which the client talks to.
        let policy =
            if command.access.writes() { settings.policy() } else { BucketPolicy::default() };
        let ttl_ms = policy.ttl_ms;
        let is_strict = settings.write.strict || policy.strict && settings.write.level.is_none();
        let version = if settings.version == Version::Three { IS_RESP3 } else { 0 };
        let strictness = if is_strict { IS_STRICT } else { 0 };
        out.put_byte(version | strictness | if ttl_ms.is_some() { HAS_TTL } else { 0 });
        out.put_byte_string(settings.bucket.as_bytes());
        out.put_byte_string(settings.name.as_bytes());
        if let Some(ttl_ms) = ttl_ms {
            out.put_u64_le(ttl_ms);
        }
        out.extend_from_slice(command.bytes);
    }

    #[inline]
    pub(super) fn read(bytes: &'a [u8]) -> Option<Self> {
        let mut reader = Reader::new(bytes);
        let flags = reader.byte().ok()?;
        let bucket = reader.byte_string().ok()?;
        let name = reader.byte_string().ok()?;
        let default_ttl_ms = if flags & HAS_TTL != 0 { Some(reader.u64_le().ok()?) } else { None };
        Some(Body { flags, bucket, name, default_ttl_ms, command: reader.rest() })
    }

    /// The command's name and arguments.
    pub(super) fn arguments(&self, parser: &mut Parser) -> Option<Arguments> {
        match parser.parse(self.command) {
            Ok(Parsed::Command(arguments, _)) => Some(arguments),
            Ok(Parsed::Needs(_)) | Err(_) => {
                *parser = Parser::default();
                None
            }
        }
    }

    fn version(&self) -> Version {
        if self.flags & IS_RESP3 != 0 { Version::Three } else { Version::Two }
    }
}

/// Splits a reply of the [`Runner`] into whether it has found its key, and the bytes for the client.
#[inline]
pub(super) fn split_reply(reply: &[u8]) -> (Option<bool>, &[u8]) {
    match reply {
        [0, bytes @ ..] => (None, bytes),
        [lookup, bytes @ ..] => (Some(*lookup == 1), bytes),
        [] => (None, reply),
    }
}

fn lookup_byte(is_hit: Option<bool>) -> u8 {
    is_hit.map_or(0, |is_hit| if is_hit { 1 } else { 2 })
}

/// Runs the batched commands of Redis clients on one shard. It keeps its buffers from one command to
/// the next.
#[derive(Debug)]
pub struct Runner {
    /// The settings of the connection whose command has run last.
    settings: Settings,
    parser: Parser,
    key: Vec<u8>,
    commands: Commands,
    results: Vec<CommandResult>,
}

impl Runner {
    /// A runner whose writes get the operation IDs after this one, which must be random.
    pub fn new(operation: u128) -> Self {
        Runner {
            settings: Settings::new(0, operation),
            parser: Parser::default(),
            key: Vec::new(),
            commands: Commands::new(Vec::new(), Level::Quorum, ""),
            results: Vec::new(),
        }
    }

    /// Takes on the settings of a command's connection.
    fn adopt(&mut self, body: &Body<'_>, replica: &dyn ConfirmedReplica) -> Option<()> {
        let settings = &mut self.settings;
        if settings.bucket.as_bytes() != body.bucket {
            str::from_utf8(body.bucket).ok()?.clone_into(&mut settings.bucket);
        }
        if settings.name.as_bytes() != body.name || self.commands.writer.is_empty() {
            str::from_utf8(body.name).ok()?.clone_into(&mut settings.name);
            self.commands.writer = settings.writer();
        }
        self.commands.default_ttl_ms = body.default_ttl_ms;
        settings.version = body.version();
        settings.write.strict = body.flags & IS_STRICT != 0;
        settings.now_ms = replica.now_ms();
        settings.set_view(Some(replica.view()));
        Some(())
    }

    /// Runs a `SET`, whose handler makes one write.
    fn overwrite(
        &mut self,
        arguments: &Arguments,
        replica: &mut dyn ConfirmedReplica,
    ) -> Option<Reply> {
        let Ok(Step::Ask(request, _)) = begin(&mut self.settings, arguments) else { return None };
        let mut write = match request {
            Request::Put(write) => write,
            Request::Get(_)
            | Request::Operation(_)
            | Request::Question(_)
            | Request::Cluster(_) => return None,
        };
        let mut policy = BucketPolicy::default();
        policy.ttl_ms = self.commands.default_ttl_ms;
        write.apply_policy(&policy);
        (write.put.basis == Basis::Overwrite && replica.overwrite(write)).then_some(Reply::OK)
    }

    /// Runs a command by its plan, if one call to the replica gives all of its reply.
    fn run_plan(
        &mut self,
        index: usize,
        arguments: &Arguments,
        replica: &mut dyn ConfirmedReplica,
    ) -> Option<Reply> {
        let Runner { settings, commands, results, .. } = self;
        let mut plan = COMMANDS[index].plan(settings)?(settings, arguments).ok()?;
        let mut call = plan.calls.pop().filter(|it| plan.calls.is_empty() && !it.is_serial)?;
        if call.command.needs_exclusion() {
            return None;
        }
        commands.is_read_and_write =
            matches!(call.command, Command::Expire { .. } | Command::Get { .. })
                && call.command.writes();
        // The call lends its command, which saves a copy.
        commands.commands.push(std::mem::replace(&mut call.command, Command::Describe));
        results.clear();
        let has_run = commands.check_limits().is_ok()
            && replica.run(&call.key, commands, settings.write.strict, results).is_some();
        call.command = commands.commands.pop().expect("it was pushed");
        let is_complete = has_run && call.take(results.pop()?);
        let reply = is_complete.then(|| call.into_reply(settings))?;
        Some(if plan.combine == Combine::Same { reply } else { plan.combine.apply(vec![reply]) })
    }

    #[inline]
    fn try_run(
        &mut self,
        batched: BatchedCommand<'_>,
        replica: &mut dyn ConfirmedReplica,
        out: &mut Vec<u8>,
    ) -> Option<()> {
        let body = Body::read(batched.body)?;
        if body.flags & IS_DELETE != 0 {
            return run_delete(&body, replica);
        }
        let command = Batchable::of(body.command).filter(|it| it.access == batched.access)?;
        // The most frequent command needs neither its arguments nor a plan, unless it meets a counter.
        if command.index == GET {
            put_key(body.bucket, command.key, &mut self.key);
            Key::check_bytes(&self.key).ok()?;
            match replica.get(&self.key)? {
                PlainKey::Value(_, value) => return put_value(value, out),
                PlainKey::Missing => {
                    out.push(lookup_byte(Some(false)));
                    Reply::Null.encode(body.version(), out);
                    return Some(());
                }
                PlainKey::Typed => {}
            }
        }
        self.adopt(&body, replica)?;
        let arguments = body.arguments(&mut self.parser)?;
        let reply = match command.access {
            KeyAccess::Overwrite => self.overwrite(&arguments, replica)?,
            KeyAccess::Read | KeyAccess::Update => {
                self.run_plan(command.index, &arguments, replica)?
            }
        };
        out.push(lookup_byte(is_hit(command.index, &reply)));
        reply.encode(body.version(), out);
        Some(())
    }
}

/// Runs a bare delete. It is never repeated, so it needs no operation ID.
#[inline(never)]
fn run_delete(body: &Body<'_>, replica: &mut dyn ConfirmedReplica) -> Option<()> {
    let delete = Put {
        key: Key::new(str::from_utf8(body.bucket).ok()?, body.command).ok()?,
        value: None,
        basis: Basis::Overwrite,
        level: Level::Quorum,
        strict: false,
        operation: 0,
        again: false,
        writer: String::new(),
        timeout_ms: 0,
        forwarded: false,
    };
    replica.overwrite(delete.into()).then_some(())
}

/// Appends the reply to a `GET` that has found this encoded value.
#[inline]
fn put_value(value: &[u8], out: &mut Vec<u8>) -> Option<()> {
    let bytes = ValueRef::bytes_in(value)?;
    out.push(lookup_byte(Some(true)));
    length(out, b'$', bytes.len());
    out.extend_from_slice(bytes);
    out.extend_from_slice(b"\r\n");
    Some(())
}

impl CommandRunner for Runner {
    fn run(
        &mut self,
        command: BatchedCommand<'_>,
        replica: &mut dyn ConfirmedReplica,
        reply: &mut Vec<u8>,
    ) -> bool {
        self.try_run(command, replica, reply).is_some()
    }
}
