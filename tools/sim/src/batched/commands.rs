//! Translates the requests of the simulated clients into Redis commands.
//!
//! Not here: which commands are batched. `resp` decides that.

use ringdove_protocol::key::Key;
use ringdove_protocol::types::{Content, DataType};
use ringdove_protocol::wire::{
    Action, Basis, Command, Commands, Expiry, Increment, Level, Options, Request, Write,
};
use ringdove_resp::write_command;

/// A request as a Redis client would make it.
pub(super) enum RedisCommand<'a> {
    /// A command in RESP, with the settings of its connection.
    Sent { bytes: Vec<u8>, writer: &'a str, is_strict: bool },
    /// One of the deletes that `FLUSHDB` makes.
    BareDelete(&'a Key),
}

impl<'a> RedisCommand<'a> {
    /// The command with the meaning of a request, if there is one.
    pub(super) fn of(request: &'a Request) -> Option<Self> {
        let keyed = request.keyed()?;
        if keyed.key.is_serial() || keyed.options.no_default_ttl {
            return None;
        }
        let has_default_terms =
            keyed.level == Level::Quorum && keyed.options.with_routed(false) == Options::NONE;
        let sent = |words: Words, writer, is_strict| {
            let mut arguments = vec![words.name.as_bytes(), keyed.key.key()];
            arguments.extend(words.after_key.iter().map(Vec::as_slice));
            let mut bytes = Vec::new();
            write_command(&mut bytes, &arguments);
            RedisCommand::Sent { bytes, writer, is_strict }
        };
        match request {
            Request::Get(read) => {
                read.get.floor.is_empty().then(|| sent(Words::new("GET", []), "", false))
            }
            Request::Put(write) if write.put.basis != Basis::Overwrite || write.put.again => None,
            Request::Put(write) => match set(write) {
                Some(words) => Some(sent(words, &write.put.writer, write.put.strict)),
                None => (has_default_terms && !write.put.strict)
                    .then_some(RedisCommand::BareDelete(keyed.key)),
            },
            Request::Operation(operation) => {
                let commands = commands_of(request)?;
                let is_plain = !commands.is_serial && !commands.is_transaction;
                let words = words_of(commands.commands.last()?)?;
                is_plain.then(|| sent(words, &commands.writer, operation.strict))
            }
            Request::Question(_) | Request::Cluster(_) => None,
        }
    }
}

/// The commands of a call. The last is its deed, and those before it read the key for the checkers.
pub(super) fn commands_of(request: &Request) -> Option<&Commands> {
    match request {
        Request::Operation(operation) => match &operation.action {
            Action::Commands(commands) => Some(commands),
            _ => None,
        },
        Request::Get(_) | Request::Put(_) | Request::Question(_) | Request::Cluster(_) => None,
    }
}

/// A command without its key.
struct Words {
    name: &'static str,
    after_key: Vec<Vec<u8>>,
}

impl Words {
    fn new<const N: usize>(name: &'static str, after_key: [&[u8]; N]) -> Self {
        Words { name, after_key: after_key.map(<[u8]>::to_vec).to_vec() }
    }
}

/// The `SET` of an overwrite, unless that is a delete.
fn set(write: &Write) -> Option<Words> {
    let value = write.put.value.as_deref()?;
    Some(match write.ttl {
        None => Words::new("SET", [value]),
        Some(ttl) => Words::new("SET", [value, b"PX", ttl.ms.to_string().as_bytes()]),
    })
}

/// The Redis command for the deed of a call. A `SET` has none, because it does not read its key.
fn words_of(command: &Command) -> Option<Words> {
    Some(match command {
        Command::Get { expiry: Expiry::Kept } => Words::new("GET", []),
        Command::Scan { data_type: DataType::Hash, .. } => Words::new("HGETALL", []),
        Command::Scan { data_type: DataType::Set, .. } => Words::new("SMEMBERS", []),
        Command::Range { .. } => Words::new("ZRANGE", [b"0", b"-1", b"WITHSCORES"]),
        Command::Increment { data_type, member, by, .. } => increment(*data_type, member, *by),
        Command::Put { data_type, members, .. } => match (data_type, &members[..]) {
            (DataType::Hash, [(field, Content::Bytes(value))]) => {
                Words::new("HSET", [field, value])
            }
            (DataType::Set, [(member, _)]) => Words::new("SADD", [member]),
            (DataType::SortedSet, [(member, Content::Score(score))]) => {
                Words::new("ZADD", [score.to_string().as_bytes(), member])
            }
            _ => return None,
        },
        Command::Remove { data_type, members } => match (data_type, &members[..]) {
            (DataType::Hash, [field]) => Words::new("HDEL", [field]),
            (DataType::Set, [member]) => Words::new("SREM", [member]),
            (DataType::SortedSet, [member]) => Words::new("ZREM", [member]),
            _ => return None,
        },
        Command::Delete => Words::new("DEL", []),
        Command::Expire { expiry: Expiry::Never, .. } => Words::new("PERSIST", []),
        Command::Expire { expiry: Expiry::At(at), .. } => {
            Words::new("PEXPIREAT", [at.to_string().as_bytes()])
        }
        _ => return None,
    })
}

fn increment(data_type: DataType, member: &[u8], by: Increment) -> Words {
    let text = match by {
        Increment::Integer(amount) => amount.to_string(),
        Increment::Decimal(amount) => amount.to_string(),
        Increment::Score(amount) => amount.to_string(),
    };
    let amount = text.as_bytes();
    match (data_type, by) {
        (_, Increment::Score(_)) => Words::new("ZINCRBY", [amount, member]),
        (DataType::String, Increment::Integer(_)) => Words::new("INCRBY", [amount]),
        (DataType::String, Increment::Decimal(_)) => Words::new("INCRBYFLOAT", [amount]),
        (_, Increment::Integer(_)) => Words::new("HINCRBY", [member, amount]),
        (_, Increment::Decimal(_)) => Words::new("HINCRBYFLOAT", [member, amount]),
    }
}
