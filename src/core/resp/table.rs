//! The table of commands: each one's name, arity, key positions and handler.

use super::failover::{cluster, sentinel, subscribe};
use super::parse::Arguments;
use super::reply::Reply;
use super::running::REQUESTS_MAX;
use super::step::{
    EXCERPT_BYTES, Settings, Step, StepResult, excerpt, unknown_subcommand, wrong_arity,
};
use super::unsupported::reason;
use super::{connection, expiry, extensions, info, keys, scan, step};
use crate::ring::Token;

/// An entry of the command table.
pub struct Command {
    /// The command's name, in capitals.
    pub name: &'static str,
    /// The number of arguments, including the name. A negative number means at least that many.
    arity: i64,
    /// The positions of the first and the last key, and the step between keys. A last position of
    /// -1 means the last argument.
    keys: (i64, i64, i64),
    kind: Kind,
    begin: fn(&mut Settings, &Arguments) -> StepResult,
}

/// What a command does. A command that reads or writes but names no keys concerns all keys.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Reads its keys.
    Reads,
    /// Writes its keys, and gets no values in its answers.
    Writes,
    /// Reads its keys and then writes them.
    Changes,
    /// Changes the TTL of its key, and reads the key first unless this node can renew it.
    Renews,
    /// Uses the connection's settings or the node's state, and therefore runs alone.
    Connection,
    /// Depends on no other command.
    Other,
}

impl Command {
    const fn new(
        name: &'static str,
        arity: i64,
        keys: (i64, i64, i64),
        kind: Kind,
        begin: fn(&mut Settings, &Arguments) -> StepResult,
    ) -> Self {
        Command { name, arity, keys, kind, begin }
    }

    /// The description of this command in the reply to `COMMAND`.
    pub fn info(&self) -> Reply {
        let flags = match self.kind {
            Kind::Reads => vec![Reply::Simple("readonly")],
            Kind::Writes | Kind::Changes | Kind::Renews => vec![Reply::Simple("write")],
            Kind::Connection | Kind::Other => Vec::new(),
        };
        let (first, last, step) = self.keys;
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

const NONE: (i64, i64, i64) = (0, 0, 0);
const ONE: (i64, i64, i64) = (1, 1, 1);
const ALL: (i64, i64, i64) = (1, -1, 1);

/// All commands. The most frequent come first, because look-ups search linearly.
pub const COMMANDS: [Command; 55] = [
    Command::new("GET", 2, ONE, Kind::Reads, step::get),
    Command::new("SET", -3, ONE, Kind::Writes, keys::set),
    Command::new("MGET", -2, ALL, Kind::Reads, keys::mget),
    Command::new("MSET", -3, (1, -1, 2), Kind::Writes, keys::mset),
    Command::new("SETEX", 4, ONE, Kind::Writes, keys::setex),
    Command::new("PSETEX", 4, ONE, Kind::Writes, keys::setex),
    Command::new("GETSET", 3, ONE, Kind::Changes, keys::getset),
    Command::new("GETDEL", 2, ONE, Kind::Changes, keys::getdel),
    Command::new("GETEX", -2, ONE, Kind::Changes, expiry::getex),
    Command::new("DEL", -2, ALL, Kind::Changes, keys::del),
    Command::new("UNLINK", -2, ALL, Kind::Changes, keys::del),
    Command::new("EXISTS", -2, ALL, Kind::Reads, keys::exists),
    Command::new("TOUCH", -2, ALL, Kind::Reads, keys::exists),
    Command::new("STRLEN", 2, ONE, Kind::Reads, keys::strlen),
    Command::new("TYPE", 2, ONE, Kind::Reads, keys::type_of),
    Command::new("EXPIRE", -3, ONE, Kind::Renews, expiry::expire),
    Command::new("PEXPIRE", -3, ONE, Kind::Renews, expiry::expire),
    Command::new("EXPIREAT", -3, ONE, Kind::Renews, expiry::expire),
    Command::new("PEXPIREAT", -3, ONE, Kind::Renews, expiry::expire),
    Command::new("PERSIST", 2, ONE, Kind::Renews, expiry::persist),
    Command::new("TTL", 2, ONE, Kind::Reads, expiry::ttl),
    Command::new("PTTL", 2, ONE, Kind::Reads, expiry::ttl),
    Command::new("EXPIRETIME", 2, ONE, Kind::Reads, expiry::ttl),
    Command::new("PEXPIRETIME", 2, ONE, Kind::Reads, expiry::ttl),
    Command::new("SCAN", -2, NONE, Kind::Reads, scan::scan),
    Command::new("KEYS", 2, NONE, Kind::Reads, scan::keys),
    Command::new("DBSIZE", 1, NONE, Kind::Reads, connection::dbsize),
    Command::new("RD.GET", -2, ONE, Kind::Reads, extensions::get),
    Command::new("RD.SET", -3, ONE, Kind::Writes, extensions::set),
    Command::new("RD.DEL", -2, ONE, Kind::Writes, extensions::del),
    Command::new("RD.SIBLINGS", -1, NONE, Kind::Reads, extensions::siblings),
    Command::new("RD.LEVEL", -1, NONE, Kind::Connection, extensions::levels),
    Command::new("RD.BUCKET", -1, NONE, Kind::Connection, extensions::bucket),
    Command::new("PING", -1, NONE, Kind::Other, connection::ping),
    Command::new("ECHO", 2, NONE, Kind::Other, connection::echo),
    Command::new("HELLO", -1, NONE, Kind::Connection, connection::hello),
    Command::new("AUTH", -2, NONE, Kind::Connection, connection::auth),
    Command::new("CLIENT", -2, NONE, Kind::Connection, connection::client),
    Command::new("COMMAND", -1, NONE, Kind::Other, command),
    Command::new("CONFIG", -2, NONE, Kind::Other, connection::config),
    Command::new("INFO", -1, NONE, Kind::Connection, info::info),
    Command::new("SELECT", 2, NONE, Kind::Connection, connection::select),
    Command::new("TIME", 1, NONE, Kind::Other, connection::time),
    Command::new("RESET", 1, NONE, Kind::Connection, connection::reset),
    Command::new("QUIT", -1, NONE, Kind::Other, connection::quit),
    Command::new("SENTINEL", -2, NONE, Kind::Other, sentinel::sentinel),
    Command::new("ROLE", 1, NONE, Kind::Other, sentinel::role),
    Command::new("CLUSTER", -2, NONE, Kind::Other, cluster::cluster),
    Command::new("READONLY", 1, NONE, Kind::Other, cluster::allow),
    Command::new("READWRITE", 1, NONE, Kind::Other, cluster::allow),
    Command::new("ASKING", 1, NONE, Kind::Other, cluster::allow),
    Command::new("SUBSCRIBE", -2, NONE, Kind::Connection, subscribe::subscribe),
    Command::new("PSUBSCRIBE", -2, NONE, Kind::Connection, subscribe::subscribe),
    Command::new("UNSUBSCRIBE", -1, NONE, Kind::Connection, subscribe::unsubscribe),
    Command::new("PUNSUBSCRIBE", -1, NONE, Kind::Connection, subscribe::unsubscribe),
];

/// `COMMAND [COUNT | DOCS | INFO | LIST]`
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
        Some(b"LIST") => {
            Reply::Array(COMMANDS.iter().map(|it| Reply::text(it.name.to_lowercase())).collect())
        }
        // `redis-cli` requests the documentation at every start, and works without it.
        Some(b"DOCS") => Reply::Map(Vec::new()),
        Some(_) => return Err(unknown_subcommand(arguments)),
    }))
}

/// Checks a command's name, login and arity, and calls its handler.
pub fn begin(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let Some(command) = find(&arguments[0]) else {
        settings.login.check("")?;
        let name = String::from_utf8_lossy(&arguments[0]).to_ascii_uppercase();
        return Err(reason(&name).unwrap_or_else(|| unknown(arguments)));
    };
    settings.login.check(command.name)?;
    let count = arguments.len() as i64;
    let fits = if command.arity < 0 { count >= -command.arity } else { count == command.arity };
    if !fits {
        return Err(wrong_arity(command.name));
    }
    settings.discovery.subscriptions.check(command.name, settings.version)?;
    (command.begin)(settings, arguments)
}

/// What a command touches, which decides its order among the other commands of its connection.
#[derive(Debug, Default)]
pub struct Footprint {
    /// Whether the answers to the command may contain values.
    pub reads: bool,
    /// Whether the command changes a TTL, which needs a read on some nodes.
    pub renews: bool,
    /// Whether the command may change its keys.
    pub writes: bool,
    /// Whether the command concerns all keys, or the connection.
    is_global: bool,
    /// The position of the first key, the number of keys, and the step between them.
    keys: (usize, usize, usize),
}

impl Footprint {
    /// The footprint of a command, which may be unknown or have invalid arguments.
    pub fn of(arguments: &Arguments) -> Self {
        let Some(command) = arguments.first().and_then(|name| find(name)) else {
            return Footprint::default();
        };
        let (kind, (first, last, step)) = (command.kind, command.keys);
        let count = arguments.len() as i64;
        let last = if last < 0 { count + last } else { last.min(count - 1) };
        let keys = if step == 0 || last < first { 0 } else { (last - first) / step + 1 };
        Footprint {
            reads: matches!(kind, Kind::Reads | Kind::Changes)
                || command.name == "SET" && keys::set_reads(arguments),
            renews: kind == Kind::Renews,
            writes: matches!(kind, Kind::Writes | Kind::Changes | Kind::Renews),
            is_global: command.keys == NONE && kind != Kind::Other,
            keys: (first as usize, keys as usize, step as usize),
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
        self.keys.1
    }

    /// The hashes of the command's distinct keys, or none if it runs alone.
    pub fn tokens(&self, arguments: &Arguments) -> Vec<Token> {
        let (first, count, step) = self.keys;
        let places = (0..if self.runs_alone() { 0 } else { count }).map(|key| first + key * step);
        let mut tokens: Vec<_> = places.map(|at| Token::of_bytes(&arguments[at])).collect();
        tokens.sort_unstable();
        tokens.dedup();
        tokens
    }
}

fn find(name: &[u8]) -> Option<&'static Command> {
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
