//! Records the commands of one connection in the node's `statistics`.
//!
//! Invariant: a connection that has ended no longer counts as blocked, and no entry of the slow log
//! has the arguments of a login.

use std::sync::Arc;

use bytes::Bytes;
use ringdove_protocol::key::{KEY_BYTES_MAX, Key};
use ringdove_protocol::wire::{ClientFront, SLOW_MICROS, SlowRequest};

use super::channels::subscriptions::Kind;
use super::commands::{COMMANDS, Footprint, index_of, named_bucket, refusal_in};
use super::parse::Arguments;
use super::reply::{Reply, Version};
use super::statistics::{ClientRecord, CommandCounts, SlowEntry};
use super::step::Settings;

/// As in Redis, the slow log has this many arguments of a command, and this many bytes of each.
const LOGGED_ARGUMENTS: usize = 32;
const LOGGED_BYTES: usize = 128;

/// Where a connection's commands are recorded.
#[derive(Debug)]
pub struct Observer {
    counts: Arc<CommandCounts>,
    record: Arc<ClientRecord>,
}

/// A command that has its reply.
#[derive(Debug, Clone, Copy)]
pub(super) struct Ended<'a> {
    /// Its index in the table of commands.
    pub(super) index: usize,
    /// The indexes of the commands that have travelled with it.
    pub(super) joined: &'a [usize],
    pub(super) arguments: &'a Arguments,
    pub(super) reply: &'a Reply,
    pub(super) micros: u64,
}

impl Observer {
    /// Records a client's commands in the counts of its driver, and in its own record.
    pub fn new(counts: Arc<CommandCounts>, record: Arc<ClientRecord>) -> Self {
        Observer { counts, record }
    }

    /// Counts a command that has arrived.
    #[inline]
    pub(super) fn on_arrival(&self, index: usize, arguments: &Arguments, now_ms: u64) {
        if COMMANDS[index].has_subcommands() {
            self.note_subcommand(index, arguments);
        }
        self.counts.calls[index].add(1);
        self.record.active_ms.set(now_ms);
        self.record.last_command.set(index as u64 + 1);
    }

    #[cold]
    fn note_subcommand(&self, index: usize, arguments: &Arguments) {
        // Other text is no subcommand, and could forge fields of `CLIENT LIST`.
        let is_word = |it: &&Bytes| {
            (1..=LOGGED_BYTES).contains(&it.len())
                && it.iter().all(|byte| byte.is_ascii_alphabetic() || *byte == b'-')
        };
        let name = arguments.get(1).filter(is_word).map(|it| String::from_utf8_lossy(it));
        self.record.state().subcommand = name.map(|it| (index, it.to_ascii_lowercase()));
    }

    /// Notes that a command has begun, which [`Observer::on_end`] will be told of.
    #[inline]
    pub(super) fn on_begin(&self, index: usize) {
        if COMMANDS[index].may_wait() {
            self.set_blocking(self.record.blocking.get() + 1);
        }
    }

    fn set_blocking(&self, commands: u64) {
        let before = u64::from(self.record.blocking.get() > 0);
        self.counts.blocked.set(self.counts.blocked.get() - before + u64::from(commands > 0));
        self.record.blocking.set(commands);
    }

    #[inline]
    pub(super) fn on_end(&self, ended: Ended<'_>, settings: &Settings) {
        let command = &COMMANDS[ended.index];
        // As in Redis, the time that a command waits on purpose is not its cost.
        if command.may_wait() {
            return self.set_blocking(self.record.blocking.get() - 1);
        }
        // The clock stands still within a round of the driver, in which a command may begin and end.
        self.counts.micros[ended.index].add(ended.micros.max(command.uses_data().into()));
        if let Reply::Several(replies) = ended.reply {
            let indexes = std::iter::once(&ended.index).chain(ended.joined);
            indexes.zip(replies).for_each(|(index, reply)| self.count_lookups(*index, reply));
        } else {
            self.count_lookups(ended.index, ended.reply);
        }
        if !command.uses_data() {
            self.describe(settings);
        }
        if ended.micros >= SLOW_MICROS && (command.uses_data() || command.name == "EXEC") {
            self.log_slow(ended.index, &|| ended.arguments.clone(), ended.micros, settings);
        }
    }

    /// Counts the refusals of unsupported commands in a reply.
    #[inline]
    pub(super) fn count_refusals(&self, arguments: &Arguments, reply: &Reply, settings: &Settings) {
        match reply {
            Reply::Error(error) => self.count_refusal(error.as_bytes(), arguments, settings),
            Reply::Raw(encoded) if encoded.starts_with(b"-") => {
                self.count_refusal(&encoded[1..], arguments, settings);
            }
            Reply::Array(replies)
                if arguments.first().is_some_and(|it| it.eq_ignore_ascii_case(b"EXEC")) =>
            {
                let errors = replies.iter().filter(|it| !matches!(it, Reply::Array(_)));
                errors.for_each(|reply| self.count_refusals(arguments, reply, settings));
            }
            _ => {}
        }
    }

    #[cold]
    fn count_refusal(&self, error: &[u8], arguments: &Arguments, settings: &Settings) {
        let index = arguments.first().and_then(|name| index_of(name));
        let has_subcommands = index.is_some_and(|index| COMMANDS[index].has_subcommands());
        let error = String::from_utf8_lossy(error);
        if let Some(refusal) = refusal_in(&error, arguments, has_subcommands, settings) {
            self.counts.refusals().add(refusal, settings.now_ms);
        }
    }

    /// Counts a batched command that has its reply. `arguments` is called only for the slow log.
    #[inline]
    pub(super) fn on_batched_end(
        &self,
        (index, micros): (usize, u64),
        is_hit: Option<bool>,
        arguments: impl Fn() -> Arguments,
        settings: &Settings,
    ) {
        self.counts.micros[index].add(micros.max(1));
        self.count_lookup(is_hit);
        if micros >= SLOW_MICROS {
            self.log_slow(index, &arguments, micros, settings);
        }
    }

    #[inline]
    fn count_lookups(&self, index: usize, reply: &Reply) {
        match reply {
            Reply::Array(values) if COMMANDS[index].name == "MGET" => {
                values.iter().for_each(|value| self.count_lookup(is_hit(index, value)));
            }
            _ => self.count_lookup(is_hit(index, reply)),
        }
    }

    #[inline]
    fn count_lookup(&self, is_hit: Option<bool>) {
        if let Some(is_hit) = is_hit {
            if is_hit { &self.counts.hits } else { &self.counts.misses }.add(1);
        }
    }

    /// Publishes the connection's settings.
    pub(super) fn describe(&self, settings: &Settings) {
        let mut state = self.record.state();
        state.name.clone_from(&settings.name);
        state.bucket.clone_from(&settings.bucket);
        state.database = settings.database;
        state.is_resp3 = settings.version == Version::Three;
        state.is_in_transaction = settings.transaction.is_some();
        state.channels = settings.channels.subscriptions.count(Kind::Channel);
        state.patterns = settings.channels.subscriptions.count(Kind::Pattern);
    }

    pub(super) fn record(&self) -> &Arc<ClientRecord> {
        &self.record
    }

    #[cold]
    fn log_slow(
        &self,
        index: usize,
        arguments: &dyn Fn() -> Arguments,
        micros: u64,
        settings: &Settings,
    ) {
        let Some(broker) = &settings.channels.broker else { return };
        // The bytes are copied, because an argument may be a part of a large buffer.
        broker.log_slow(micros, settings.now_ms, &|| {
            let arguments = &arguments();
            let key = Footprint::of(arguments).keys(arguments).next();
            // The entry is shown to the tokens that have rights to this bucket.
            let bucket = named_bucket(COMMANDS[index].name, arguments)
                .filter(|name| Key::new(name, b"k").is_ok())
                .unwrap_or(&settings.bucket);
            let request = SlowRequest {
                node: String::new(),
                front: ClientFront::Redis,
                time_ms: settings.now_ms,
                micros,
                command: COMMANDS[index].name.to_owned(),
                bucket: Some(bucket.to_owned()),
                key: key.map(|it| Bytes::copy_from_slice(&it[..it.len().min(KEY_BYTES_MAX)])),
            };
            SlowEntry {
                arguments: shortened(arguments),
                address: self.record.address.clone(),
                name: settings.name.clone(),
                ..SlowEntry::of(request)
            }
        });
    }
}

impl Drop for Observer {
    fn drop(&mut self) {
        self.set_blocking(0);
    }
}

/// Whether a command has found the key that it looks up, by its reply. `None` if it looks up none.
#[inline]
pub(super) fn is_hit(index: usize, reply: &Reply) -> Option<bool> {
    let command = &COMMANDS[index];
    if !command.looks_up_keys() {
        return None;
    }
    Some(match reply {
        Reply::Bulk(_) => true,
        Reply::Error(_) => return None,
        Reply::Null | Reply::NullArray | Reply::Simple("none") | Reply::Number(-2) => false,
        Reply::Number(0) => ["RANK", "TTL", "LPOS"].iter().any(|it| command.name.ends_with(it)),
        Reply::Array(parts) => !parts.is_empty(),
        Reply::Map(parts) => !parts.is_empty(),
        Reply::Encoded(_, length, _) => *length > 0,
        _ => true,
    })
}

/// The beginning of a command, with notes on what is left out.
fn shortened(arguments: &Arguments) -> Vec<Bytes> {
    let shorten = |argument: &Bytes| match argument.split_at_checked(LOGGED_BYTES) {
        Some((start, rest)) if !rest.is_empty() => {
            [start, format!("... ({} more bytes)", rest.len()).as_bytes()].concat().into()
        }
        _ => Bytes::copy_from_slice(argument),
    };
    let shown =
        if arguments.len() > LOGGED_ARGUMENTS { LOGGED_ARGUMENTS - 1 } else { arguments.len() };
    let left = arguments.len() - shown;
    let note = (left > 0).then(|| format!("... ({left} more arguments)").into());
    arguments[..shown].iter().map(shorten).chain(note).collect()
}
