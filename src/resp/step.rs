//! The steps of a command: the requests that it sends to the cluster, and the reply that follows
//! from the answers.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ringdove_protocol::causality::{Dot, Value};
use ringdove_protocol::key::{
    DEFAULT_BUCKET, Key, SERIAL_PREFIX, is_serial_bucket, is_tagged_bucket,
};
use ringdove_protocol::ring::{
    BucketPolicy, EventClasses, MemberNumber, RedisSettings, Ring, Token, View, database_of,
};
use ringdove_protocol::types::DataType;
use ringdove_protocol::wire::{
    Action, Basis, Consistency, FailureCode, FailureReason, Get, GetReply, Level, Operation,
    Outcome, Put, PutReply, Read, Request, Response, Write,
};

use super::channels::Channels;
use super::discovery::Discovery;
use super::login::Login;
use super::multi::Transaction;
use super::node_stats::NodeStats;
use super::parse::Arguments;
use super::reply::{Reply, Version};
use super::script_cache::Scripts;
use super::statistics::ClientRecord;

/// The next step of a command.
#[allow(
    clippy::large_enum_variant,
    reason = "it is taken apart at once, and a box would cost an allocation for each command"
)]
pub enum Step {
    /// The command is done, with this reply.
    Done(Reply),
    /// The command is done, and the connection closes after this reply.
    Close(Reply),
    /// The command needs the answer to one request.
    Ask(Request, Continuation<Response>),
    /// The command needs several answers, which it gets in the order of the requests. After a
    /// failure, the requests that are not sent yet are dropped.
    AskAll(Vec<Request>, Continuation<Vec<Response>>),
    /// Like `AskAll`, but the bytes of the values are dropped from the answers, to save memory.
    Inspect(Vec<Request>, Continuation<Vec<Response>>),
    /// The command has done enough work for one step. Other clients may be served before it goes
    /// on, and its memory is checked against their common limit.
    Yield(Continuation<()>),
}

/// A command yields after it has built or encoded this many bytes of its reply in one step.
pub const STEP_BYTES: usize = 1 << 20;

/// The function that turns an answer into the next step.
pub type Continuation<A> = Box<dyn FnOnce(A, &mut Settings) -> Result<Step, Reply> + Send>;

/// The next step of a command, or the error that is its reply.
pub type StepResult = Result<Step, Reply>;

/// Runs a command to its end, and then passes its reply to `then`.
pub fn and_then(
    step: StepResult,
    settings: &mut Settings,
    then: impl FnOnce(Reply, &mut Settings) -> StepResult + Send + 'static,
) -> StepResult {
    fn followed<A: 'static>(
        first: Continuation<A>,
        then: impl FnOnce(Reply, &mut Settings) -> StepResult + Send + 'static,
    ) -> Continuation<A> {
        Box::new(|answer, settings| and_then(first(answer, settings), settings, then))
    }
    match step.unwrap_or_else(Step::Done) {
        Step::Done(reply) | Step::Close(reply) => then(reply, settings),
        Step::Ask(request, next) => Ok(Step::Ask(request, followed(next, then))),
        Step::AskAll(requests, next) => Ok(Step::AskAll(requests, followed(next, then))),
        Step::Inspect(requests, next) => Ok(Step::Inspect(requests, followed(next, then))),
        Step::Yield(next) => Ok(Step::Yield(followed(next, then))),
    }
}

/// Turns the error of a command into `UNKNOWN` if one of its requests has written something.
/// `running` does that for whole replies, but not for the commands within a transaction.
pub fn unknown_if_partly_done(step: StepResult, has_written: bool) -> StepResult {
    let many = |next: Continuation<Vec<Response>>| -> Continuation<Vec<Response>> {
        Box::new(move |answers, settings| {
            let has_written = has_written || answers.iter().any(|it| it.spec().wrote);
            unknown_if_partly_done(next(answers, settings), has_written)
        })
    };
    Ok(match step.unwrap_or_else(Step::Done) {
        Step::Done(ref reply @ Reply::Error(ref why))
            if has_written && reply.error_code() != Some("UNKNOWN") =>
        {
            Step::Done(Reply::Error(format!("UNKNOWN the command was done only in part: {why}")))
        }
        ended @ (Step::Done(_) | Step::Close(_)) => ended,
        Step::Ask(request, next) => Step::Ask(
            request,
            Box::new(move |answer, settings| {
                let has_written = has_written || answer.spec().wrote;
                unknown_if_partly_done(next(answer, settings), has_written)
            }),
        ),
        Step::AskAll(requests, next) => Step::AskAll(requests, many(next)),
        Step::Inspect(requests, next) => Step::Inspect(requests, many(next)),
        Step::Yield(next) => Step::Yield(Box::new(move |(), settings| {
            unknown_if_partly_done(next((), settings), has_written)
        })),
    })
}

/// What `WATCH` has left for the next `EXEC`.
#[derive(Debug)]
pub enum Watch {
    /// The keys, each with its version at that time. Only a serial bucket can have several.
    Keys(BTreeMap<Key, u64>),
    /// A read has shown that a watched key has changed.
    Changed,
    /// `WATCH` has failed, so the transaction must not run.
    Failed,
    /// `WATCH` has failed after another had succeeded. No further one can make up for that key.
    Lost,
}

/// A connection's settings, which commands read and change.
#[derive(Debug)]
pub struct Settings {
    /// The time of a serial bucket in its latest answer, if that has told it.
    pub bucket_time_ms: Option<u64>,
    /// The version of the protocol.
    pub version: Version,
    /// The number by which `CLIENT ID` tells connections apart.
    pub id: u64,
    /// The client's name; stored with every value that it writes.
    pub name: String,
    /// The bucket of the connection's keys.
    pub bucket: String,
    /// The number that `SELECT` has chosen the bucket by, or else 0.
    pub database: i64,
    /// Whether the commands are those of a script, which run where they are translated.
    pub is_in_script: bool,
    /// Whether the node lets `MSET` and transactions write several keys of an ordinary bucket.
    pub is_non_atomic: bool,
    /// The commands since `MULTI`.
    pub transaction: Option<Transaction>,
    /// The keys that the next transaction depends on.
    pub watch: Option<Watch>,
    /// Whether the client has said that it sends no more commands, and may have gone.
    pub is_closing: bool,
    /// Whether one of the commands in flight deletes keys page by page, until its client has gone.
    pub deletes_in_pages: bool,
    /// How many replicas must answer a read. With `None` the bucket's policy applies.
    pub read: Option<Level>,
    /// The level of writes, and the options of all requests.
    pub write: Consistency,
    /// The node's clock, in milliseconds since 1970.
    pub now_ms: u64,
    /// The ring and this node's number in it, once it has one. It has the members' current names, as
    /// the answers of the shards do.
    pub ring: Option<(Arc<Ring>, MemberNumber)>,
    /// The node's statistics, for `INFO`.
    pub figures: NodeStats,
    /// The connection as other clients see it.
    pub record: Arc<ClientRecord>,
    /// Whether the client must log in.
    pub login: Login,
    /// The state of the Sentinel and Cluster commands.
    pub discovery: Discovery,
    /// The state of publish and subscribe.
    pub channels: Channels,
    /// The scripts of the node, unless it was built without an interpreter.
    pub scripts: Option<Arc<Scripts>>,
    /// The operation ID of the last write: random bits, then a counter.
    pub operation: u128,
    /// The bytes that the current command holds for its reply. The values of plain reads are added
    /// as they arrive. A command adds whatever else it keeps from one step to the next.
    pub held: usize,
}

impl Settings {
    /// Whether the next `EXEC` depends on the version of this key.
    #[inline]
    pub fn is_watched(&self, key: &Key) -> bool {
        matches!(&self.watch, Some(Watch::Keys(watched)) if watched.contains_key(key))
    }

    /// Notes that the client has seen a key of its bucket in a reply that has no version, such as a
    /// listing. A watched key that was missing has then changed, also if it is missing again by `EXEC`.
    pub fn note_existing(&mut self, name: &[u8]) {
        if let Some(Watch::Keys(watched)) = &self.watch
            && let Ok(key) = Key::new(&self.bucket, name)
            && watched.get(&key) == Some(&ringdove_protocol::wire::Version::ABSENT.bits())
        {
            self.watch = Some(Watch::Changed);
        }
    }

    /// The settings of a new connection.
    pub fn new(id: u64, operation: u128) -> Self {
        Settings {
            bucket_time_ms: None,
            version: Version::Two,
            id,
            name: String::new(),
            bucket: DEFAULT_BUCKET.to_owned(),
            database: 0,
            is_in_script: false,
            is_non_atomic: false,
            transaction: None,
            watch: None,
            is_closing: false,
            deletes_in_pages: false,
            read: None,
            write: Consistency::default(),
            now_ms: 0,
            ring: None,
            figures: NodeStats::default(),
            record: Arc::new(ClientRecord::new(id, Default::default(), 0)),
            login: Login::default(),
            discovery: Discovery::default(),
            channels: Channels::default(),
            scripts: None,
            operation,
            held: 0,
        }
    }

    /// Sets the node's current view. Returns whether its ring may be a new one.
    #[inline]
    pub fn set_view(&mut self, view: Option<&View>) -> bool {
        let known = &mut self.ring;
        // This runs for each command, so avoid touching the ring's reference count, which is shared
        // between threads.
        let is_new = known.as_ref().map(|(ring, _)| Arc::as_ptr(ring))
            != view.map(|it| Arc::as_ptr(&it.ring));
        if is_new {
            *known = view.map(|view| (Arc::clone(&view.ring), view.me));
        }
        is_new
    }

    /// The cluster's settings for Redis clients.
    pub fn redis(&self) -> &RedisSettings {
        self.ring.as_ref().map_or(RedisSettings::DEFAULT, |(ring, _)| ring.policies.redis())
    }

    /// The keyspace notifications that are on for the connection's bucket.
    pub fn events(&self) -> EventClasses {
        let ring = self.ring.as_ref();
        ring.map_or(EventClasses::NONE, |(ring, _)| ring.policies.events_of(&self.bucket))
    }

    /// Whether this node is a replica of this key.
    pub fn renews_here(&self, key: &Key) -> bool {
        let slot = || Token::of(key).slot();
        self.ring.as_ref().is_some_and(|(ring, me)| ring.replica_set(slot()).contains(me))
    }

    /// Whether the connection's bucket is serial.
    #[inline]
    pub fn is_serial(&self) -> bool {
        is_serial_bucket(&self.bucket)
    }

    /// Whether the connection's bucket is tagged.
    pub fn is_tagged(&self) -> bool {
        is_tagged_bucket(&self.bucket)
    }

    /// The key that a command names.
    pub fn key(&self, key: &[u8]) -> Result<Key, Reply> {
        Key::new(&self.bucket, key).map_err(Reply::error)
    }

    /// The policy of the connection's bucket, or the defaults if it has none.
    pub fn policy(&self) -> BucketPolicy {
        self.policy_of(&self.bucket)
    }

    /// The policy of any bucket, or the defaults if it has none.
    #[inline]
    pub fn policy_of(&self, bucket: &str) -> BucketPolicy {
        let ring = self.ring.as_ref();
        ring.and_then(|(ring, _)| ring.policies.of(bucket)).copied().unwrap_or_default()
    }

    /// Whether the connection reads or writes at a level below a majority of the replicas.
    pub fn asks_fewer_than_a_majority(&self) -> bool {
        if self.is_serial() {
            return false;
        }
        let policy = self.policy();
        let levels = [
            self.read.unwrap_or(policy.read_level),
            self.write.level.unwrap_or(policy.write_level),
        ];
        let copies = self.ring.as_ref().map(|(ring, _)| ring.partitions[0].row.len());
        levels.into_iter().any(|level| match level {
            Level::One => true,
            Level::Count(_) => copies.is_some_and(|it| level.needed(it) < Level::Quorum.needed(it)),
            Level::Quorum | Level::All => false,
        })
    }

    /// Whether `GETDEL` and `GETSET` are serial operations.
    pub fn takes_exclusively(&self) -> bool {
        !self.asks_fewer_than_a_majority()
    }

    /// The connection's level and options for reads.
    pub fn reading(&self) -> Consistency {
        Consistency { level: self.read, ..self.write }
    }

    /// A read with the connection's level.
    pub fn get(&self, key: &[u8]) -> Result<Request, Reply> {
        Ok(self.get_at(self.key(key)?, self.reading()))
    }

    /// A read with this level and these options.
    pub fn get_at(&self, key: Key, chosen: Consistency) -> Request {
        let (floor, level) = (Bytes::new(), chosen.sent_level());
        let get = Get { key, floor, level, timeout_ms: 0, forwarded: false };
        Request::Get(Read::from(get).with_options(chosen.options()))
    }

    /// Commands or a renewal, with the connection's levels and options.
    pub fn operation(&self, key: Key, action: Action) -> Operation {
        Operation::new(key, action).with_consistency(self.read, self.write)
    }

    /// The name that is stored with what the connection writes.
    pub fn writer(&self) -> String {
        if self.name.is_empty() { "redis".to_owned() } else { self.name.clone() }
    }

    /// Builds a write with the connection's level, for the key's preferred replica. It is a delete
    /// if there is no value.
    pub fn put(&mut self, key: Key, value: Option<Bytes>, basis: Basis) -> Write {
        let write = self.put_at(key, value, basis, self.write);
        write.with_options(self.write.options().with_routed(true))
    }

    /// A new ID for a write.
    #[inline]
    pub fn next_operation(&mut self) -> u128 {
        self.operation = self.operation.wrapping_add(1);
        self.operation
    }

    /// Builds a write with this level and these options, which any replica coordinates.
    pub fn put_at(
        &mut self,
        key: Key,
        value: Option<Bytes>,
        basis: Basis,
        chosen: Consistency,
    ) -> Write {
        let put = Put {
            key,
            value,
            basis,
            level: chosen.sent_level(),
            strict: chosen.strict,
            operation: self.next_operation(),
            again: false,
            writer: self.writer(),
            timeout_ms: 0,
            forwarded: false,
        };
        Write::from(put).with_options(chosen.options())
    }
}

/// Extracts the result of a read, or the error to reply with.
pub fn read(answer: Response) -> Result<GetReply, Reply> {
    match answer {
        Response::GetReply(reply) => Ok(reply),
        other => Err(refusal(other)),
    }
}

/// What `TYPE` calls the key that a read has met, if it exists.
pub fn type_of(answer: Response) -> Result<Option<&'static str>, Reply> {
    match answer {
        Response::Failure(FailureReason::WrongType { data_type, .. }) => Ok(Some(data_type.name())),
        Response::Failure(FailureReason::IsList) => Ok(Some("list")),
        other => Ok((!read(other)?.values.is_empty()).then_some(DataType::String.name())),
    }
}

/// Extracts the result of a write that reached its level, or the error to reply with.
pub fn written(answer: Response) -> Result<PutReply, Reply> {
    match answer {
        Response::PutReply(reply) if reply.outcome == Outcome::Ok => Ok(reply),
        Response::PutReply(reply) => {
            let why = reply.why_unknown();
            Err(Reply::Error(format!(
                "UNKNOWN {why}; it may have happened, and may still spread; repeat the command"
            )))
        }
        other => Err(refusal(other)),
    }
}

/// The error reply for a refused request. It uses the Redis error codes by which clients decide
/// whether to retry.
pub fn refusal(answer: Response) -> Reply {
    let Response::Failure(reason) = answer else { return Reply::misfit() };
    let code = match reason.code() {
        _ if matches!(reason, FailureReason::WrongType { .. } | FailureReason::IsList) => {
            return wrong_type();
        }
        _ if matches!(reason, FailureReason::Forbidden(_)) => "NOPERM",
        _ if matches!(reason, FailureReason::CrossSlot | FailureReason::TooManySlots) => {
            "CROSSSLOT"
        }
        FailureCode::LevelNotMet | FailureCode::NotYet => "NOREPLICAS",
        FailureCode::Overloaded => "TRYAGAIN",
        FailureCode::ReadOnly => "MISCONF",
        FailureCode::DiskFull => "OOM",
        FailureCode::NotReady => "LOADING",
        FailureCode::TooManySiblings => "CONFLICT",
        FailureCode::Refused | FailureCode::BadContext | FailureCode::Damaged => "ERR",
    };
    Reply::Error(format!("{code} {reason}"))
}

/// The newest of a key's siblings, by timestamp and then by dot. Programs that know nothing of
/// siblings see this value. Fails if the answer left values out, because the newest may be among
/// them.
pub fn newest(reply: &GetReply) -> Result<Option<&(Dot, Value)>, Reply> {
    if reply.omitted > 0 {
        return Err(Reply::Error(format!(
            "CONFLICT the key has {} values, too large to be compared in one answer; see RD.GET",
            reply.values.len() + usize::from(reply.omitted)
        )));
    }
    Ok(reply.values.iter().max_by_key(|(dot, value)| (value.meta.stamp, *dot)))
}

/// The newest value's bytes.
pub fn value(got: &GetReply) -> Result<Reply, Reply> {
    Ok(newest(got)?.map_or(Reply::Null, |(_, value)| Reply::Bulk(value.bytes.clone())))
}

/// An argument as text, for options and names.
pub fn text(argument: &[u8]) -> Result<&str, Reply> {
    std::str::from_utf8(argument).map_err(|_| Reply::error("an option is not valid UTF-8"))
}

/// An argument as a number. As in Redis, it has no plus sign and no leading zero.
pub fn number(argument: &[u8]) -> Result<i64, Reply> {
    let is_plain = matches!(argument, [b'0'] | [b'1'..=b'9', ..] | [b'-', b'1'..=b'9', ..]);
    let text = std::str::from_utf8(argument).ok().filter(|_| is_plain);
    let number = text.and_then(|text| text.parse().ok());
    number.ok_or_else(|| Reply::error("value is not an integer or out of range"))
}

/// A cursor over the options that follow a command's fixed arguments.
pub struct Options<'a> {
    rest: &'a [Bytes],
}

impl<'a> Options<'a> {
    /// The options from the argument with index `from` on.
    pub fn from(arguments: &'a [Bytes], from: usize) -> Self {
        Options { rest: arguments.get(from..).unwrap_or_default() }
    }

    /// The next option's name in capitals.
    pub fn next(&mut self) -> Option<String> {
        let (name, rest) = self.rest.split_first()?;
        self.rest = rest;
        Some(String::from_utf8_lossy(name).to_ascii_uppercase())
    }

    /// The value of the option that was read last.
    pub fn value(&mut self) -> Result<&'a Bytes, Reply> {
        let (value, rest) = self.rest.split_first().ok_or_else(syntax)?;
        self.rest = rest;
        Ok(value)
    }
}

/// The reply to a command for a key of another type.
pub fn wrong_type() -> Reply {
    Reply::Error("WRONGTYPE Operation against a key holding the wrong kind of value".to_owned())
}

/// What a serial bucket gives, and what it gives up.
pub const SERIAL_TRADE_OFF: &str = "such a bucket has transactions and lists, but needs a majority of its \
    replicas for every command, and does not grow with the cluster";

/// The way out for a client that needs lists, or several keys at once.
#[cold]
pub fn use_serial_bucket(settings: &Settings) -> String {
    const SERIAL_DATABASE: i64 = 256;
    // The replica that runs a script knows only its bucket.
    let database = match settings.is_in_script {
        true => database_of(&settings.bucket),
        false => Some(settings.database),
    };
    let way = match database {
        Some(number) => {
            let suffix = if number == 0 { String::new() } else { format!("-{number}") };
            format!(
                "make this database a serial bucket that keeps its keys (stop its writers, then run \
                 `ringdove bucket map {number} serial:apps{suffix} --copy-keys`)"
            )
        }
        None => {
            "select a database that stands for a serial bucket (see `ringdove bucket map --help`)"
                .to_owned()
        }
    };
    match settings
        .redis()
        .bucket_of(SERIAL_DATABASE)
        .is_some_and(|it| it.starts_with(SERIAL_PREFIX))
    {
        true => {
            format!("{way}, or use database {SERIAL_DATABASE} for new keys: {SERIAL_TRADE_OFF}")
        }
        false => format!("{way}: {SERIAL_TRADE_OFF}"),
    }
}

/// The way out for writes of several keys that keeps the bucket as it is.
pub const ACCEPT_BATCHES: &str =
    "start the nodes with --non-atomic, which writes such keys one after the other";

/// The refusal of a write of several keys in an ordinary bucket. `what` names it.
#[cold]
pub fn not_atomic(what: &str, settings: &Settings) -> Reply {
    Reply::Error(format!(
        "CROSSSLOT {what} is atomic for several keys only in a serial or tagged bucket; nothing was done; \
         {ACCEPT_BATCHES}, or {}",
        use_serial_bucket(settings)
    ))
}

/// The reply to invalid options.
pub fn syntax() -> Reply {
    Reply::error("syntax error")
}

/// The reply to too few or too many arguments. A subcommand is named as in `client|id`.
pub fn wrong_arity(name: &str) -> Reply {
    Reply::error(format!("wrong number of arguments for '{}' command", name.to_lowercase()))
}

/// The reply to a subcommand that does not exist here.
pub fn unknown_subcommand(arguments: &Arguments) -> Reply {
    let [name, what] =
        [0, 1].map(|at| String::from_utf8_lossy(excerpt(&arguments[at], EXCERPT_BYTES)));
    Reply::error(format!("unknown subcommand '{what}'. Try {} HELP.", name.to_uppercase()))
}

/// The maximum number of bytes of a command that an error quotes.
pub const EXCERPT_BYTES: usize = 128;

/// The beginning of an argument, for an error. As in Redis, it ends before a zero byte.
pub fn excerpt(argument: &[u8], bytes: usize) -> &[u8] {
    let most = &argument[..argument.len().min(bytes)];
    most.split(|byte| *byte == 0).next().unwrap_or_default()
}
