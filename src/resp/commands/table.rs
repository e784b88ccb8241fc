//! The table of commands: each one's name, arity, key positions, handler and batching.

use bytes::Bytes;
use ringdove_protocol::ring::Token;
use ringdove_protocol::types::MEMBER_BYTES_MAX;
use ringdove_protocol::wire::KeyAccess;

use super::atomicity::KeyUse;
use super::failover::{cluster, sentinel};
use super::unsupported::{reason, refuses_subcommand};
use super::{
    blocking, clients, collection, command_flags, config, connection, databases, expire, hash,
    info, key, list, memory, pubsub, rd, scan, scripts, set, sorted_set, string, transaction,
};
use crate::locks::lock_of;
use crate::multi::Transaction;
use crate::parse::Arguments;
use crate::plan::{self, Batch, Handlers, PlanResult};
use crate::reply::Reply;
use crate::running::REQUESTS_MAX;
use crate::statistics::COMMANDS_MAX;
use crate::step::{
    EXCERPT_BYTES, Settings, Step, StepResult, excerpt, number, syntax, unknown_subcommand,
    wrong_arity,
};
use crate::{glob, step};

use Batching::{Never, Overwrite, OverwriteWithTtl, Read, ReadOrUpdate, Update};

/// An entry of the command table.
pub struct Command {
    /// The command's name, in capitals.
    pub name: &'static str,
    /// The number of arguments, including the name. A negative number means at least that many.
    arity: i64,
    keys: KeyPositions,
    kind: Kind,
    /// Starts the command on its own. Without this, its plan is run.
    begin: Option<Begin>,
    /// Translates the command, so that it can travel with others for the same key.
    plan: Option<Translate>,
    /// Where the command or its plan needs a serial bucket.
    serial_only: SerialOnly,
    batching: Batching,
}

/// Whether a command travels in batches (`resp::batched`), and what it does with its key there. A
/// command that takes several keys is batched only when it names one.
#[derive(Clone, Copy)]
enum Batching {
    /// It is always sent as a request.
    Never,
    Read,
    /// It changes its key, and may depend on what the key has.
    Update,
    /// It replaces its key with one plain write.
    Overwrite,
    /// It is an overwrite if it has no option or only a TTL, and otherwise a request.
    OverwriteWithTtl,
    /// It is a read if it has no option, and otherwise an update.
    ReadOrUpdate,
}

/// What only a serial bucket has of a command.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SerialOnly {
    Nothing,
    /// Its plan, which is atomic over several keys.
    Plan,
    /// All of it.
    Command,
}

type Begin = fn(&mut Settings, &Arguments) -> StepResult;
type Translate = fn(&Settings, &Arguments) -> PlanResult;

/// What a command does. A command that reads or writes but names no keys concerns all keys.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Reads its keys.
    Reads,
    /// Waits for a change of its key. No memory is set aside for its answer, which may never have
    /// a value.
    Waits,
    /// Writes its keys, and gets no values in its answers.
    Writes,
    /// Reads its keys and then writes them.
    Changes,
    /// Pops from one of its keys, and may wait for an element first.
    Blocks,
    /// Changes the TTL of its key, and reads the key first unless this node can renew it.
    Renews,
    /// Deletes its keys, and reads them first unless their coordinators do.
    Deletes,
    /// Uses the connection's settings or the node's state, and therefore runs alone.
    Connection,
    /// Depends on no other command.
    Other,
}

impl Command {
    const fn new(
        name: &'static str,
        arity: i64,
        keys: KeyPositions,
        kind: Kind,
        begin: Begin,
    ) -> Self {
        Command {
            name,
            arity,
            keys,
            kind,
            begin: Some(begin),
            plan: None,
            serial_only: SerialOnly::Nothing,
            batching: Never,
        }
    }

    /// A command on a counter or a collection.
    const fn typed(name: &'static str, arity: i64, kind: Kind, plan: Translate) -> Self {
        Command {
            name,
            arity,
            keys: ONE,
            kind,
            begin: None,
            plan: Some(plan),
            serial_only: SerialOnly::Nothing,
            batching: Never,
        }
    }

    /// A command that runs a script. Its arguments say whether it has a key.
    const fn script(name: &'static str, kind: Kind) -> Self {
        Command { keys: counted_from(3), ..Command::typed(name, -3, kind, scripts::eval) }
    }

    /// A command that only a serial bucket has.
    const fn serial(
        name: &'static str,
        arity: i64,
        keys: KeyPositions,
        kind: Kind,
        plan: Translate,
    ) -> Self {
        Command {
            keys,
            serial_only: SerialOnly::Command,
            ..Command::typed(name, arity, kind, plan)
        }
    }

    /// A pop that waits. Its plan does not, as in a transaction or a script of Redis.
    const fn blocking(name: &'static str, arity: i64, keys: KeyPositions) -> Self {
        Command {
            begin: Some(blocking::begin),
            ..Command::serial(name, arity, keys, Kind::Blocks, blocking::plan)
        }
    }

    /// The function that translates the command in the connection's bucket, if there is one.
    pub fn plan(&self, settings: &Settings) -> Option<Translate> {
        self.plan.filter(|_| self.serial_only == SerialOnly::Nothing || settings.is_serial())
    }

    /// What the command does with its only key, if it can be batched with this many strings.
    #[inline]
    pub fn batched_access(&self, count: usize) -> Option<KeyAccess> {
        if !(self.keys == ONE || count == 2) || !self.takes(count) {
            return None;
        }
        match self.batching {
            Never => None,
            Read => Some(KeyAccess::Read),
            Update => Some(KeyAccess::Update),
            Overwrite => Some(KeyAccess::Overwrite),
            // Two more strings are nearly always a TTL, and any other number has a condition.
            OverwriteWithTtl => matches!(count, 3 | 5).then_some(KeyAccess::Overwrite),
            ReadOrUpdate => Some(if count == 2 { KeyAccess::Read } else { KeyAccess::Update }),
        }
    }

    /// Whether the connection's bucket has the command.
    #[inline]
    pub fn is_available(&self, settings: &Settings) -> bool {
        self.serial_only != SerialOnly::Command || settings.is_serial()
    }

    /// Whether the command may wait for a change.
    #[inline]
    pub fn may_wait(&self) -> bool {
        matches!(self.kind, Kind::Blocks | Kind::Waits)
    }

    /// Whether the command reads or writes keys, and does not just wait for a change.
    #[inline]
    pub fn uses_data(&self) -> bool {
        !matches!(self.kind, Kind::Waits | Kind::Connection | Kind::Other)
    }

    /// Whether the command's first argument is a subcommand.
    #[inline]
    pub fn has_subcommands(&self) -> bool {
        !self.uses_data()
            && matches!(
                self.name,
                "CLIENT"
                    | "CLUSTER"
                    | "COMMAND"
                    | "CONFIG"
                    | "MEMORY"
                    | "OBJECT"
                    | "PUBSUB"
                    | "SCRIPT"
                    | "SENTINEL"
                    | "SLOWLOG"
            )
    }

    /// Whether the command only reads keys that it names, and is no script.
    #[inline]
    pub fn looks_up_keys(&self) -> bool {
        self.kind == Kind::Reads && self.keys.step > 0
    }

    /// The position of the argument that says how many keys follow it, if there is one.
    fn key_count_at(&self) -> Option<usize> {
        (self.keys.step == COUNTED).then(|| self.keys.first as usize - 1)
    }

    /// Whether the command takes this many arguments, including its name.
    #[inline]
    pub fn takes(&self, count: usize) -> bool {
        if self.arity < 0 { count as i64 >= -self.arity } else { count as i64 == self.arity }
    }

    const fn or(self, plan: Translate) -> Self {
        Command { plan: Some(plan), ..self }
    }

    const fn or_serial(self, plan: Translate) -> Self {
        Command { serial_only: SerialOnly::Plan, ..self.or(plan) }
    }

    /// Lets the command travel in batches. The build fails if a shard could not run it there.
    const fn batched(self, batching: Batching) -> Self {
        assert!(self.plan.is_some() && matches!(self.serial_only, SerialOnly::Nothing));
        assert!(matches!(self.keys, ONE | ALL));
        Command { batching, ..self }
    }

    /// The description of this command in the reply to `COMMAND`.
    pub fn info(&self) -> Reply {
        let mut flags = match self.kind {
            Kind::Reads | Kind::Waits => vec![Reply::Simple("readonly")],
            // Whether a script writes is not known before it runs.
            _ if self.name.starts_with("EVAL") => Vec::new(),
            Kind::Writes | Kind::Changes | Kind::Blocks | Kind::Renews | Kind::Deletes => {
                vec![Reply::Simple("write")]
            }
            Kind::Connection | Kind::Other => Vec::new(),
        };
        flags.extend(command_flags::of(self.name).map(Reply::Simple));
        let are_movable = self.key_count_at().is_some();
        flags.extend(are_movable.then_some(Reply::Simple("movablekeys")));
        let KeyPositions { first, last, step } = if are_movable { NONE } else { self.keys };
        Reply::Array(vec![
            Reply::text(self.name.to_lowercase()),
            Reply::Number(self.arity),
            Reply::Array(flags),
            Reply::Number(first),
            Reply::Number(last),
            Reply::Number(step),
            // Categories, tips, key specifications and subcommands, which RESP3 clients expect.
            Reply::Array(Vec::new()),
            Reply::Array(Vec::new()),
            Reply::Array(Vec::new()),
            Reply::Array(Vec::new()),
        ])
    }
}

/// Where a command has its keys, as `COMMAND INFO` says it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct KeyPositions {
    first: i64,
    /// A negative position counts from the end: -1 is the last argument.
    last: i64,
    step: i64,
}

const NONE: KeyPositions = KeyPositions { first: 0, last: 0, step: 0 };
const ONE: KeyPositions = KeyPositions { first: 1, last: 1, step: 1 };
const SECOND: KeyPositions = KeyPositions { first: 2, last: 2, step: 1 };
const TWO: KeyPositions = KeyPositions { first: 1, last: 2, step: 1 };
const ALL: KeyPositions = KeyPositions { first: 1, last: -1, step: 1 };
const ALL_BUT_LAST: KeyPositions = KeyPositions { first: 1, last: -2, step: 1 };
/// Keys alternate with their values.
const PAIRS: KeyPositions = KeyPositions { first: 1, last: -1, step: 2 };
/// In place of the step: the argument before the first key says how many there are.
const COUNTED: i64 = -1;

/// As many keys from `first` on as the argument before it says.
const fn counted_from(first: i64) -> KeyPositions {
    KeyPositions { first, last: -1, step: COUNTED }
}

/// All commands. The most frequent come first, because look-ups search linearly.
pub static COMMANDS: &[Command] = &[
    Command::new("GET", 2, ONE, Kind::Reads, string::get).or(string::plan_get).batched(Read),
    Command::new("SET", -3, ONE, Kind::Writes, string::set)
        .or(string::plan_set)
        .batched(OverwriteWithTtl),
    Command::typed("INCR", 2, Kind::Writes, string::incr).batched(Update),
    Command::typed("HGET", 3, Kind::Reads, collection::get).batched(Read),
    Command::typed("HSET", -4, Kind::Writes, hash::hset).batched(Update),
    Command::typed("SADD", -3, Kind::Writes, set::sadd).batched(Update),
    Command::typed("HGETALL", 2, Kind::Reads, collection::all).batched(Read),
    Command::new("MGET", -2, ALL, Kind::Reads, string::mget).or(string::plan_mget),
    Command::new("MSET", -3, PAIRS, Kind::Writes, string::mset).or(string::plan_mset),
    Command::new("SETEX", 4, ONE, Kind::Writes, string::setex)
        .or(string::plan_setex)
        .batched(Overwrite),
    Command::new("PSETEX", 4, ONE, Kind::Writes, string::setex)
        .or(string::plan_setex)
        .batched(Overwrite),
    Command::new("GETSET", 3, ONE, Kind::Changes, string::getset).or(string::plan_getset),
    Command::new("GETDEL", 2, ONE, Kind::Changes, string::getdel).or(string::plan_getdel),
    Command::new("GETEX", -2, ONE, Kind::Changes, string::getex)
        .or(string::plan_getex)
        .batched(ReadOrUpdate),
    Command::new("DEL", -2, ALL, Kind::Deletes, key::del).or(key::plan_del).batched(Update),
    Command::new("UNLINK", -2, ALL, Kind::Deletes, key::del).or(key::plan_del).batched(Update),
    Command::new("EXISTS", -2, ALL, Kind::Reads, key::exists).or(key::plan_exists).batched(Read),
    Command::new("TOUCH", -2, ALL, Kind::Reads, key::exists).or(key::plan_exists),
    Command::new("STRLEN", 2, ONE, Kind::Reads, string::strlen)
        .or(string::plan_strlen)
        .batched(Read),
    Command::new("TYPE", 2, ONE, Kind::Reads, key::type_of).or(key::plan_type_of).batched(Read),
    Command::new("EXPIRE", -3, ONE, Kind::Renews, expire::expire)
        .or(expire::plan_expire)
        .batched(Update),
    Command::new("PEXPIRE", -3, ONE, Kind::Renews, expire::expire)
        .or(expire::plan_expire)
        .batched(Update),
    Command::new("EXPIREAT", -3, ONE, Kind::Renews, expire::expire)
        .or(expire::plan_expire)
        .batched(Update),
    Command::new("PEXPIREAT", -3, ONE, Kind::Renews, expire::expire)
        .or(expire::plan_expire)
        .batched(Update),
    Command::new("PERSIST", 2, ONE, Kind::Renews, expire::persist)
        .or(expire::plan_persist)
        .batched(Update),
    Command::new("TTL", 2, ONE, Kind::Reads, expire::ttl).or(expire::plan_ttl).batched(Read),
    Command::new("PTTL", 2, ONE, Kind::Reads, expire::ttl).or(expire::plan_ttl).batched(Read),
    Command::new("EXPIRETIME", 2, ONE, Kind::Reads, expire::ttl).or(expire::plan_ttl).batched(Read),
    Command::new("PEXPIRETIME", 2, ONE, Kind::Reads, expire::ttl)
        .or(expire::plan_ttl)
        .batched(Read),
    Command::new("MULTI", 1, NONE, Kind::Other, transaction::multi),
    Command::new("EXEC", 1, NONE, Kind::Connection, exec),
    Command::new("DISCARD", 1, NONE, Kind::Other, transaction::discard),
    Command::new("WATCH", -2, ALL, Kind::Connection, transaction::watch),
    Command::new("UNWATCH", 1, NONE, Kind::Connection, transaction::unwatch),
    Command::typed("SETNX", 3, Kind::Changes, string::setnx),
    Command::typed("APPEND", 3, Kind::Changes, string::append),
    Command::typed("HSETNX", 4, Kind::Changes, hash::hsetnx),
    Command::typed("DELIFEQ", 3, Kind::Changes, string::delifeq),
    Command::typed("DELEX", -2, Kind::Changes, string::delex),
    Command::typed("SPOP", -2, Kind::Changes, collection::pop),
    Command::typed("ZPOPMIN", -2, Kind::Changes, collection::pop),
    Command::typed("ZPOPMAX", -2, Kind::Changes, collection::pop),
    Command::typed("INCRBY", 3, Kind::Writes, string::incr).batched(Update),
    Command::typed("DECR", 2, Kind::Writes, string::incr).batched(Update),
    Command::typed("DECRBY", 3, Kind::Writes, string::incr).batched(Update),
    Command::typed("INCRBYFLOAT", 3, Kind::Writes, string::incrbyfloat).batched(Update),
    Command::typed("HMSET", -4, Kind::Writes, hash::hset).batched(Update),
    Command::typed("HMGET", -3, Kind::Reads, collection::get_many).batched(Read),
    Command::typed("HDEL", -3, Kind::Writes, collection::remove).batched(Update),
    Command::typed("HINCRBY", 4, Kind::Writes, hash::hincrby).batched(Update),
    Command::typed("HINCRBYFLOAT", 4, Kind::Writes, hash::hincrbyfloat).batched(Update),
    Command::typed("HEXISTS", 3, Kind::Reads, collection::contains).batched(Read),
    Command::typed("HLEN", 2, Kind::Reads, collection::count).batched(Read),
    Command::typed("HSTRLEN", 3, Kind::Reads, hash::hstrlen).batched(Read),
    Command::typed("HKEYS", 2, Kind::Reads, collection::all).batched(Read),
    Command::typed("HVALS", 2, Kind::Reads, collection::all).batched(Read),
    Command::typed("HRANDFIELD", -2, Kind::Reads, collection::sample).batched(Read),
    Command::typed("HSCAN", -3, Kind::Reads, collection::scan).batched(Read),
    Command::typed("SREM", -3, Kind::Writes, collection::remove).batched(Update),
    Command::typed("SISMEMBER", 3, Kind::Reads, collection::contains).batched(Read),
    Command::typed("SMISMEMBER", -3, Kind::Reads, set::smismember).batched(Read),
    Command::typed("SMEMBERS", 2, Kind::Reads, collection::all).batched(Read),
    Command::typed("SCARD", 2, Kind::Reads, collection::count).batched(Read),
    Command::typed("SRANDMEMBER", -2, Kind::Reads, collection::sample).batched(Read),
    Command::typed("SSCAN", -3, Kind::Reads, collection::scan).batched(Read),
    Command::typed("ZADD", -4, Kind::Writes, sorted_set::zadd).batched(Update),
    Command::typed("ZINCRBY", 4, Kind::Writes, sorted_set::zadd).batched(Update),
    Command::typed("ZREM", -3, Kind::Writes, collection::remove).batched(Update),
    Command::typed("ZSCORE", 3, Kind::Reads, collection::get).batched(Read),
    Command::typed("ZMSCORE", -3, Kind::Reads, collection::get_many).batched(Read),
    Command::typed("ZCARD", 2, Kind::Reads, collection::count).batched(Read),
    Command::typed("ZRANK", -3, Kind::Reads, sorted_set::zrank).batched(Read),
    Command::typed("ZREVRANK", -3, Kind::Reads, sorted_set::zrank).batched(Read),
    Command::typed("ZCOUNT", 4, Kind::Reads, sorted_set::zcount).batched(Read),
    Command::typed("ZLEXCOUNT", 4, Kind::Reads, sorted_set::zcount).batched(Read),
    Command::typed("ZRANGE", -4, Kind::Reads, sorted_set::zrange).batched(Read),
    Command::typed("ZREVRANGE", -4, Kind::Reads, sorted_set::zrange).batched(Read),
    Command::typed("ZRANGEBYSCORE", -4, Kind::Reads, sorted_set::zrange).batched(Read),
    Command::typed("ZREVRANGEBYSCORE", -4, Kind::Reads, sorted_set::zrange).batched(Read),
    Command::typed("ZRANGEBYLEX", -4, Kind::Reads, sorted_set::zrange).batched(Read),
    Command::typed("ZREVRANGEBYLEX", -4, Kind::Reads, sorted_set::zrange).batched(Read),
    // The removal of a range is not batched, because it may take many steps.
    Command::typed("ZREMRANGEBYRANK", 4, Kind::Writes, sorted_set::zremrange),
    Command::typed("ZREMRANGEBYSCORE", 4, Kind::Writes, sorted_set::zremrange),
    Command::typed("ZREMRANGEBYLEX", 4, Kind::Writes, sorted_set::zremrange),
    Command::typed("ZRANDMEMBER", -2, Kind::Reads, collection::sample).batched(Read),
    Command::typed("ZSCAN", -3, Kind::Reads, collection::scan).batched(Read),
    Command::new("SINTER", -2, ALL, Kind::Reads, set::combine).or_serial(set::plan_combine),
    Command::new("SUNION", -2, ALL, Kind::Reads, set::combine).or_serial(set::plan_combine),
    Command::new("SDIFF", -2, ALL, Kind::Reads, set::combine).or_serial(set::plan_combine),
    Command::new("GETRANGE", 4, ONE, Kind::Reads, string::getrange)
        .or(string::plan_getrange)
        .batched(Read),
    Command::new("SUBSTR", 4, ONE, Kind::Reads, string::getrange)
        .or(string::plan_getrange)
        .batched(Read),
    Command::script("EVALSHA", Kind::Changes),
    Command::script("EVAL", Kind::Changes),
    Command::script("EVALSHA_RO", Kind::Reads),
    Command::script("EVAL_RO", Kind::Reads),
    Command::new("SCRIPT", -2, NONE, Kind::Connection, scripts::script),
    Command::new("RENAME", 3, TWO, Kind::Changes, key::rename).or_serial(key::plan_rename),
    Command::serial("LPUSH", -3, ONE, Kind::Writes, list::push),
    Command::serial("RPUSH", -3, ONE, Kind::Writes, list::push),
    Command::serial("LPOP", -2, ONE, Kind::Changes, list::pop),
    Command::serial("RPOP", -2, ONE, Kind::Changes, list::pop),
    Command::blocking("BLPOP", -3, ALL_BUT_LAST),
    Command::blocking("BRPOP", -3, ALL_BUT_LAST),
    Command::serial("LLEN", 2, ONE, Kind::Reads, list::length),
    Command::serial("LRANGE", 4, ONE, Kind::Reads, list::range),
    Command::serial("LINDEX", 3, ONE, Kind::Reads, list::index),
    Command::serial("LPOS", -3, ONE, Kind::Reads, list::position),
    Command::serial("LPUSHX", -3, ONE, Kind::Writes, list::push),
    Command::serial("RPUSHX", -3, ONE, Kind::Writes, list::push),
    Command::serial("LSET", 4, ONE, Kind::Writes, list::set),
    Command::serial("LINSERT", 5, ONE, Kind::Writes, list::insert),
    Command::serial("LREM", 4, ONE, Kind::Writes, list::remove),
    Command::serial("LTRIM", 4, ONE, Kind::Writes, list::trim),
    Command::serial("LMOVE", 5, TWO, Kind::Changes, list::move_element),
    Command::serial("RPOPLPUSH", 3, TWO, Kind::Changes, list::move_element),
    Command::blocking("BLMOVE", 6, TWO),
    Command::blocking("BRPOPLPUSH", 4, TWO),
    Command::blocking("BZPOPMIN", -3, ALL_BUT_LAST),
    Command::blocking("BZPOPMAX", -3, ALL_BUT_LAST),
    Command::serial("LMPOP", -4, counted_from(2), Kind::Changes, blocking::plan),
    Command::serial("ZMPOP", -4, counted_from(2), Kind::Changes, blocking::plan),
    Command::blocking("BLMPOP", -5, counted_from(3)),
    Command::blocking("BZMPOP", -5, counted_from(3)),
    Command::serial("MSETNX", -3, PAIRS, Kind::Writes, string::msetnx),
    Command::serial("RENAMENX", 3, TWO, Kind::Changes, key::plan_rename),
    Command::new("FLUSHDB", -1, NONE, Kind::Writes, databases::flushdb),
    Command::new("SCAN", -2, NONE, Kind::Reads, scan::scan),
    Command::new("KEYS", 2, NONE, Kind::Reads, scan::keys),
    Command::new("DBSIZE", 1, NONE, Kind::Reads, databases::dbsize),
    Command::new("RD.GET", -2, ONE, Kind::Reads, rd::get),
    Command::new("RD.SET", -3, ONE, Kind::Writes, rd::set),
    Command::new("RD.DEL", -2, ONE, Kind::Writes, rd::del),
    Command::new("RD.WATCH", -2, ONE, Kind::Waits, rd::watch::watch),
    Command::new("RD.LEASE", -3, SECOND, Kind::Writes, rd::leases::lease),
    Command::new("RD.SIBLINGS", -1, NONE, Kind::Reads, rd::siblings),
    Command::new("RD.LEVEL", -1, NONE, Kind::Connection, rd::levels),
    Command::new("PING", -1, NONE, Kind::Other, connection::ping),
    Command::new("ECHO", 2, NONE, Kind::Other, connection::echo),
    Command::new("HELLO", -1, NONE, Kind::Connection, connection::hello),
    Command::new("AUTH", -2, NONE, Kind::Connection, connection::auth),
    Command::new("CLIENT", -2, NONE, Kind::Connection, client),
    Command::new("COMMAND", -1, NONE, Kind::Other, command),
    Command::new("CONFIG", -2, NONE, Kind::Connection, config::config),
    Command::new("INFO", -1, NONE, Kind::Connection, info),
    Command::new("SLOWLOG", -2, NONE, Kind::Connection, clients::slowlog),
    Command::new("MEMORY", -2, NONE, Kind::Connection, memory::memory),
    Command::new("OBJECT", -2, NONE, Kind::Connection, memory::object),
    Command::new("SELECT", 2, NONE, Kind::Connection, databases::select),
    Command::new("TIME", 1, NONE, Kind::Other, connection::time),
    Command::new("RESET", 1, NONE, Kind::Connection, connection::reset),
    Command::new("QUIT", -1, NONE, Kind::Other, connection::quit),
    Command::new("SENTINEL", -2, NONE, Kind::Other, sentinel::sentinel),
    Command::new("ROLE", 1, NONE, Kind::Other, sentinel::role),
    Command::new("CLUSTER", -2, NONE, Kind::Other, cluster::cluster),
    Command::new("READONLY", 1, NONE, Kind::Other, cluster::allow),
    Command::new("READWRITE", 1, NONE, Kind::Other, cluster::allow),
    Command::new("ASKING", 1, NONE, Kind::Other, cluster::allow),
    // It runs alone, so that subscribers can read what the connection has written before.
    Command::new("PUBLISH", 3, NONE, Kind::Connection, pubsub::publish),
    Command::new("SUBSCRIBE", -2, NONE, Kind::Connection, pubsub::subscribe),
    Command::new("PSUBSCRIBE", -2, NONE, Kind::Connection, pubsub::subscribe),
    Command::new("UNSUBSCRIBE", -1, NONE, Kind::Connection, pubsub::unsubscribe),
    Command::new("PUNSUBSCRIBE", -1, NONE, Kind::Connection, pubsub::unsubscribe),
    Command::new("PUBSUB", -2, NONE, Kind::Connection, pubsub::pubsub),
];

const _: () = assert!(COMMANDS.len() <= COMMANDS_MAX);

const COMMAND_HELP: [&str; 11] = [
    "COMMAND [<subcommand> [<arg> ...]]. By itself it describes all commands. Subcommands are:",
    "COUNT",
    "    Return the number of commands.",
    "LIST [FILTERBY PATTERN <pattern>]",
    "    Return the names of the commands.",
    "INFO [<name> ...]",
    "    Return the arity, the flags and the key positions of each command.",
    "GETKEYS <command> <arg> [<arg> ...]",
    "    Return the arguments that are keys.",
    "DOCS",
    "    Accepted, and returns nothing.",
];

/// `COMMAND [COUNT | DOCS | GETKEYS | HELP | INFO | LIST]`
fn command(_: &mut Settings, arguments: &Arguments) -> StepResult {
    let named = |arguments: &Arguments| -> Vec<Reply> {
        let names = arguments[2..].iter().map(|name| name.to_ascii_uppercase());
        names
            .map(|name| {
                COMMANDS
                    .iter()
                    .find(|it| it.name.as_bytes() == name)
                    .map_or(Reply::Null, |it| it.info())
            })
            .collect()
    };
    let what = arguments.get(1).map(|what| what.to_ascii_uppercase());
    let all = || COMMANDS.iter().map(|it| it.info()).collect();
    Ok(Step::Done(match what.as_deref() {
        None => Reply::Array(all()),
        Some(b"INFO") if arguments.len() == 2 => Reply::Array(all()),
        Some(b"INFO") => Reply::Array(named(arguments)),
        Some(b"COUNT") if arguments.len() > 2 => return Err(wrong_arity("command|count")),
        Some(b"COUNT") => Reply::Number(COMMANDS.len() as i64),
        Some(b"LIST") => list_names(&arguments[2..])?,
        Some(b"GETKEYS") if arguments.len() < 4 => return Err(wrong_arity("command|getkeys")),
        Some(b"GETKEYS") => keys_of(&arguments[2..].to_vec())?,
        Some(b"HELP") if arguments.len() > 2 => return Err(wrong_arity("command|help")),
        Some(b"HELP") => Reply::Array(COMMAND_HELP.map(Reply::Simple).into()),
        // `redis-cli` requests the documentation at every start, and works without it.
        Some(b"DOCS") => Reply::Map(Vec::new()),
        Some(_) => return Err(unknown_subcommand(arguments)),
    }))
}

/// `COMMAND LIST [FILTERBY PATTERN pattern]`
fn list_names(filter: &[Bytes]) -> Result<Reply, Reply> {
    let words = Vec::from_iter(filter.iter().take(4).map(|word| word.to_ascii_lowercase()));
    let pattern = match Vec::from_iter(words.iter().map(Vec::as_slice))[..] {
        [] => &b"*"[..],
        [b"filterby", b"pattern", pattern] => pattern,
        [b"filterby", b"module" | b"aclcat", _] => {
            return Err(Reply::error("commands have no modules or categories; filter by PATTERN"));
        }
        _ => return Err(syntax()),
    };
    let names = COMMANDS.iter().map(|it| it.name.to_lowercase());
    Ok(Reply::Array(
        names.filter(|it| glob::matches(pattern, it.as_bytes())).map(Reply::text).collect(),
    ))
}

/// The reply to `COMMAND GETKEYS`, by which cluster clients route commands with `movablekeys`.
fn keys_of(arguments: &Arguments) -> Result<Reply, Reply> {
    let command = find(&arguments[0]).ok_or_else(|| Reply::error("Invalid command specified"))?;
    if let [_, subcommand, key, ..] = &arguments[..]
        && [("MEMORY", &b"USAGE"[..]), ("OBJECT", b"ENCODING")]
            .contains(&(command.name, &subcommand.to_ascii_uppercase()))
    {
        return Ok(Reply::Array(vec![Reply::Bulk(key.clone())]));
    }
    if command.keys == NONE {
        return Err(Reply::error("The command has no key arguments"));
    }
    if !command.takes(arguments.len()) {
        return Err(Reply::error("Invalid number of arguments specified for command"));
    }
    let footprint = Footprint::of(arguments);
    if footprint.key_count() == 0 && !command.name.starts_with("EVAL") {
        return Err(Reply::error("Invalid arguments specified for command"));
    }
    Ok(Reply::Array(footprint.keys(arguments).cloned().map(Reply::Bulk).collect()))
}

/// Spoils the open transaction after an invalid command that is never queued, such as `WATCH`
/// without a key. An invalid `EXEC` ends it. Returns the reply.
#[cold]
fn reject(settings: &mut Settings, arguments: &Arguments, error: Reply) -> Reply {
    if arguments.len() > 1 && arguments[0].eq_ignore_ascii_case(b"EXEC") && settings.login.is_in() {
        settings.transaction = None;
        settings.watch = None;
        let why = "wrong number of arguments for 'exec' command";
        return Reply::Error(format!("EXECABORT Transaction discarded because of: {why}"));
    }
    if let Some(transaction) =
        settings.transaction.as_mut().filter(|_| !Transaction::queues(&arguments[0]))
    {
        transaction.fail();
    }
    error
}

/// Checks a command and calls its handler.
pub fn begin(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let command = check(settings, arguments).map_err(|error| reject(settings, arguments, error))?;
    match (command.begin, command.plan) {
        (_, Some(plan)) if settings.is_serial() && command.kind != Kind::Blocks => {
            plan::start(plan(settings, arguments)?, settings)
        }
        (Some(begin), _) if command.serial_only != SerialOnly::Nothing => {
            begin(settings, arguments)
        }
        // Only a plan can come with the version of a watched key.
        (Some(_), Some(_)) if reads_watched_key(settings, arguments) => {
            begin_all(settings, vec![arguments.clone()])
        }
        (Some(begin), _) => begin(settings, arguments),
        (None, plan) => plan::start(plan.expect("a handler")(settings, arguments)?, settings),
    }
}

#[inline]
fn reads_watched_key(settings: &Settings, arguments: &Arguments) -> bool {
    let is_watched = |name| settings.key(name).is_ok_and(|key| settings.is_watched(&key));
    if settings.watch.is_none() {
        return false;
    }
    // A plain write shows nothing, and must not get the limits of a serial operation.
    let footprint = Footprint::of(arguments);
    (footprint.reads || footprint.deletes || footprint.renews)
        && footprint.keys(arguments).any(|it| is_watched(it))
}

/// How batches use this table. Their commands have been checked.
const HANDLERS: Handlers = Handlers {
    plan: |settings, arguments| Some(find(&arguments[0])?.plan(settings)?(settings, arguments)),
    has_plan: |settings, arguments| {
        find(&arguments[0]).is_some_and(|it| it.plan(settings).is_some())
    },
    begin: |settings, arguments| step::unknown_if_partly_done(begin(settings, arguments), false),
    compiles: scripts::is_script,
    writes: |arguments| Footprint::of(arguments).writes,
    has_keys: |arguments| {
        find(&arguments[0]).is_some_and(|it| !matches!(it.kind, Kind::Connection | Kind::Other))
    },
};

/// `EXEC`. Its handler cannot name this table, which names the handler.
fn exec(settings: &mut Settings, _: &Arguments) -> StepResult {
    transaction::exec(settings, HANDLERS, key_use)
}

fn key_use(arguments: &Arguments) -> Option<KeyUse<'_>> {
    let footprint = Footprint::of(arguments);
    let command = &COMMANDS[footprint.index.filter(|_| footprint.uses_data)?];
    Some(KeyUse {
        bucket: rd::named_bucket(command.name, arguments),
        keys: (command.keys != NONE).then(|| footprint.keys(arguments).collect()),
        writes: footprint.writes,
    })
}

fn client(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    connection::client(settings, arguments, |index| COMMANDS[index].name)
}

fn info(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    info::info(settings, arguments, |index| COMMANDS[index].name)
}

/// Starts pipelined commands together. [`can_share_request`] holds for each.
pub fn begin_all(settings: &mut Settings, commands: Vec<Arguments>) -> StepResult {
    Batch::start_pipeline(commands, HANDLERS, settings)
}

/// Whether a command is a valid write that can travel with others for its key. A request is refused
/// as a whole, so no command may be in it that a limit or a token would refuse for itself. In a
/// serial bucket nearly all commands can, because they are sent again one by one after a refusal.
pub fn can_share_request(settings: &Settings, arguments: &Arguments) -> bool {
    let can_share = |it: &Command| match settings.is_serial() {
        true => it.plan.is_some() && it.kind != Kind::Blocks && !scripts::is_script(arguments),
        false => it.begin.is_none() && it.kind == Kind::Writes,
    };
    check(settings, arguments).is_ok_and(can_share)
        && arguments.iter().map(|it| it.len()).sum::<usize>() <= MEMBER_BYTES_MAX
}

/// Checks a command's name, login and arity.
#[inline]
pub fn check(settings: &Settings, arguments: &Arguments) -> Result<&'static Command, Reply> {
    let Some(command) = find(&arguments[0]).filter(|it| it.is_available(settings)) else {
        settings.login.check("")?;
        let name = String::from_utf8_lossy(&arguments[0]).to_ascii_uppercase();
        return Err(reason(&name, settings).unwrap_or_else(|| unknown(arguments)));
    };
    settings.login.check(command.name)?;
    if !command.takes(arguments.len()) {
        return Err(wrong_arity(command.name));
    }
    settings.channels.subscriptions.check(command.name, settings.version)?;
    Ok(command)
}

/// What a command touches, which decides its order among the other commands of its connection.
#[derive(Debug, Default)]
pub struct Footprint {
    /// The command's index in the table, if it is known.
    pub index: Option<usize>,
    /// Whether the answers to the command may contain values.
    pub reads: bool,
    /// Whether the command changes a TTL.
    pub renews: bool,
    /// Whether the command deletes its keys.
    pub deletes: bool,
    /// Whether the command may change its keys.
    pub writes: bool,
    /// Whether the command reads or writes keys, and does not just wait for a change.
    pub uses_data: bool,
    /// Whether the command concerns all keys, or the connection.
    is_global: bool,
    /// The position of the first key.
    first_key: usize,
    key_count: usize,
    /// The distance between the positions of two keys.
    key_step: usize,
}

impl Footprint {
    /// The footprint of a command, which may be unknown or have invalid arguments.
    pub fn of(arguments: &Arguments) -> Self {
        let Some(index) = arguments.first().and_then(|name| index_of(name)) else {
            return Footprint::default();
        };
        let command = &COMMANDS[index];
        let kind = command.kind;
        let KeyPositions { first, last, step } = command.keys;
        let count = arguments.len() as i64;
        let last = if last < 0 { count + last } else { last.min(count - 1) };
        let keys = match command.key_count_at() {
            _ if step == 0 || last < first => 0,
            Some(at) => number(&arguments[at])
                .ok()
                .filter(|it| (0..=count - first).contains(it))
                .unwrap_or(0),
            None => (last - first) / step + 1,
        };
        Footprint {
            index: Some(index),
            reads: matches!(kind, Kind::Reads | Kind::Changes)
                || command.name == "SET" && string::set_reads(arguments),
            renews: kind == Kind::Renews,
            deletes: kind == Kind::Deletes,
            writes: matches!(
                kind,
                Kind::Writes | Kind::Changes | Kind::Blocks | Kind::Renews | Kind::Deletes
            ),
            uses_data: command.uses_data(),
            is_global: kind == Kind::Connection
                || command.keys == NONE && kind != Kind::Other
                // The keys of a serial bucket share locks, but only those of the connection's bucket.
                || command.uses_data() && rd::names_serial_bucket(command.name, arguments),
            first_key: first as usize,
            key_count: keys as usize,
            key_step: step.unsigned_abs() as usize,
        }
    }

    /// Whether the command waits for all earlier commands, and all later ones wait for it. A
    /// command with very many keys keeps the connection busy by itself, so its keys are not worth
    /// locking.
    pub fn runs_alone(&self) -> bool {
        self.is_global || self.key_count() > REQUESTS_MAX
    }

    /// The number of keys that the command names.
    pub fn key_count(&self) -> usize {
        self.key_count
    }

    /// The keys that the command names.
    pub fn keys<'a>(&self, arguments: &'a Arguments) -> impl Iterator<Item = &'a Bytes> + use<'a> {
        let Footprint { first_key: first, key_count: count, key_step: step, .. } = *self;
        (0..count).map(move |key| &arguments[first + key * step])
    }

    /// In a serial bucket, the first tokens of the command's distinct slots.
    pub fn slots(&self, settings: &Settings, arguments: &Arguments) -> Vec<Token> {
        if !settings.is_tagged() {
            return vec![Token(0)];
        }
        let slot = |key: &bytes::Bytes| Token::of_parts(&settings.bucket, key).slot().first_token();
        let mut tokens = Vec::from_iter(self.keys(arguments).map(slot));
        tokens.sort_unstable();
        tokens.dedup();
        tokens
    }

    /// The hashes of the command's distinct keys, or none if it runs alone.
    pub fn tokens(&self, arguments: &Arguments) -> Vec<Token> {
        let Footprint { first_key: first, key_count: count, key_step: step, .. } = *self;
        let places = (0..if self.runs_alone() { 0 } else { count }).map(|key| first + key * step);
        let mut tokens: Vec<_> = places.map(|at| lock_of(&arguments[at])).collect();
        tokens.sort_unstable();
        tokens.dedup();
        tokens
    }
}

/// Where Ringdove has a command of Redis.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Support {
    /// In every bucket.
    Everywhere,
    /// Only in serial and tagged buckets.
    InSerialBuckets,
    /// In no bucket.
    Nowhere,
}

/// Where Ringdove has the command with this name, in any case. A subcommand may follow after a space.
pub fn support(name: &[u8]) -> Support {
    let words = Vec::from_iter(name.splitn(2, |it| *it == b' ').map(Bytes::copy_from_slice));
    let command = find(&words[0]).filter(|it| words.len() == 1 || !lacks_subcommand(it, &words));
    match command.map(|it| it.serial_only) {
        Some(SerialOnly::Command) => Support::InSerialBuckets,
        Some(SerialOnly::Nothing | SerialOnly::Plan) => Support::Everywhere,
        None => Support::Nowhere,
    }
}

/// Whether a command refuses its subcommand whatever follows. Only its handler knows, so that is tried on a
/// connection that belongs to no node.
fn lacks_subcommand(command: &Command, words: &Arguments) -> bool {
    match command.begin.map(|begin| begin(&mut Settings::new(0, 0), words)) {
        Some(Err(Reply::Error(why)) | Ok(Step::Done(Reply::Error(why)))) => {
            refuses_subcommand(&why)
        }
        Some(_) | None => false,
    }
}

/// The index of the command with this name, in any case.
pub fn index_of(name: &[u8]) -> Option<usize> {
    COMMANDS.iter().position(|command| command.name.as_bytes().eq_ignore_ascii_case(name))
}

/// The command with this name, in any case.
pub fn find(name: &[u8]) -> Option<&'static Command> {
    COMMANDS.iter().find(|command| command.name.as_bytes().eq_ignore_ascii_case(name))
}

fn unknown(arguments: &Arguments) -> Reply {
    let mut shown = Vec::new();
    for argument in &arguments[1..] {
        if shown.len() >= EXCERPT_BYTES {
            break;
        }
        shown.extend([b"'", excerpt(argument, EXCERPT_BYTES - shown.len()), b"' "].concat());
    }
    let [name, shown] =
        [excerpt(&arguments[0], EXCERPT_BYTES), &shown].map(String::from_utf8_lossy);
    Reply::error(format!("unknown command '{name}', with args beginning with: {shown}"))
}
