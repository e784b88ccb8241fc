//! The Redis commands that Ringdove does not support, and the replies that say why.
//!
//! Invariant: a reason is true of the connection's bucket. Not here: counting the refusals (`refusals`).

use crate::parse::Arguments;
use crate::refusals::Refusal;
use crate::reply::Reply;
use crate::step::{ACCEPT_BATCHES, SERIAL_TRADE_OFF, Settings, use_serial_bucket};

/// The commands that only serial buckets have.
const SERIAL: &str = "MSETNX RENAMENX ZMPOP BZPOPMIN BZPOPMAX BZMPOP LPUSH RPUSH LPUSHX RPUSHX LPOP RPOP LMPOP LRANGE \
    LLEN LREM LINDEX LINSERT LPOS LSET LTRIM LMOVE RPOPLPUSH BLPOP BRPOP BLMPOP BLMOVE BRPOPLPUSH";
const MOVES: &str = "COPY SMOVE SUNIONSTORE SINTERSTORE SINTERCARD SDIFFSTORE ZRANGESTORE ZUNION ZUNIONSTORE \
    ZINTER ZINTERSTORE ZINTERCARD ZDIFF ZDIFFSTORE LCS SORT SORT_RO";
const BITMAPS: &str = "SETBIT GETBIT BITCOUNT BITPOS BITOP BITFIELD BITFIELD_RO";
const FUNCTIONS: &str = "FUNCTION FCALL FCALL_RO";
const FIELD_TTLS: &str = "HGETEX HSETEX HEXPIRE HPEXPIRE HEXPIREAT HPEXPIREAT HTTL HPTTL HEXPIRETIME HPEXPIRETIME HPERSIST";
const STREAMS: &str = "XADD XREAD XREADGROUP XRANGE XREVRANGE XLEN XDEL XTRIM XACK XPENDING XCLAIM XAUTOCLAIM XGROUP \
    XINFO XSETID";
const PLACES: &str = "GEOADD GEODIST GEOHASH GEOPOS GEORADIUS GEORADIUS_RO GEORADIUSBYMEMBER GEORADIUSBYMEMBER_RO GEOSEARCH \
    GEOSEARCHSTORE";
const MESSAGES: &str = "SSUBSCRIBE SPUBLISH SUNSUBSCRIBE";
const WAITS: &str = "WAIT WAITAOF";
const DUMPS: &str = "DUMP RESTORE RESTORE-ASKING MIGRATE";
const SERVER: &str = "ACL BGREWRITEAOF BGSAVE DEBUG FAILOVER LASTSAVE LATENCY LOLWUT MODULE MONITOR PFDEBUG \
    PFSELFTEST PSYNC REPLCONF REPLICAOF SAVE SHUTDOWN SLAVEOF SYNC";

/// The reason why each group of commands is refused, and the alternative.
const REASONS: [(&str, &str); 17] = [
    (
        MOVES,
        "read the keys, and combine or write them in the client, or in a script in a serial bucket",
    ),
    (
        "MOVE SWAPDB",
        "each database is a bucket of its own; copy the keys in the client, or see `ringdove bucket map --help`",
    ),
    (
        "RD.BUCKET",
        "a reconnect would undo it; add BUCKET to each RD. command, or see `ringdove bucket map --help`",
    ),
    ("HGETDEL", "use HGET and HDEL after WATCH, or in a script"),
    ("SETRANGE", "a value is replaced whole; use GET and SET after WATCH, or in a script"),
    (BITMAPS, "there are no bitmaps; use a set of the offsets"),
    ("PFADD PFMERGE PFCOUNT", "there are no HyperLogLogs; use a set, and SCARD"),
    (FUNCTIONS, "libraries of functions are not stored; send the script with EVAL"),
    (FIELD_TTLS, "a TTL applies to a whole key; give such a field a key of its own"),
    (
        STREAMS,
        "there are no streams; use a sorted set, scored by time, or a list in a serial bucket",
    ),
    (PLACES, "there is no index of places; use a sorted set, scored by a geohash"),
    (MESSAGES, "a channel belongs to no node; use PUBLISH and SUBSCRIBE"),
    (
        WAITS,
        "a write is acknowledged when enough nodes have it on their disks; the bucket's policy says how many, see `ringdove bucket set --help`",
    ),
    (
        "FLUSHALL",
        "other programs may share this cluster; FLUSHDB deletes the keys of this connection's bucket",
    ),
    ("RANDOMKEY", "keys cannot be picked at random; use SCAN"),
    (
        DUMPS,
        "keys are not stored in the format of Redis; use `ringdove import redis://HOST:PORT` and `ringdove export --format resp`",
    ),
    (SERVER, "nodes are managed with the `ringdove` command; see `ringdove --help`"),
];

/// The reasons that differ in a serial bucket.
const SERIAL_REASONS: [(&str, &str); 2] = [
    (
        MOVES,
        "do the same with a script, or with WATCH and MULTI, which are atomic in a serial bucket",
    ),
    (
        WAITS,
        "in a serial bucket a write is acknowledged when a majority of its replicas has it on their disks",
    ),
];

/// What follows a command's name in the error that refuses it.
pub(super) const NOT_SUPPORTED: &str = " is not supported: ";
/// The way out if only the client was told more.
const SEE_MANUAL: &str =
    "see the error that the program got, and the manual's page on Redis clients";
/// The most bytes of a name that is recorded.
const NAME_BYTES_MAX: usize = 32;

/// Why a command is refused in the connection's bucket, if its name is listed here.
fn why(name: &str, settings: &Settings) -> Option<String> {
    let has = |names: &str| names.split(' ').any(|other| other == name);
    if has(SERIAL) {
        return Some(use_serial_bucket(settings));
    }
    let mut reasons = SERIAL_REASONS.iter().filter(|_| settings.is_serial()).chain(&REASONS);
    reasons.find(|(names, _)| has(names)).map(|(_, why)| (*why).to_owned())
}

/// The reply to a Redis command that is not supported, or `None` if the name is not listed here.
pub fn reason(name: &str, settings: &Settings) -> Option<Reply> {
    Some(Reply::error(format!("{name}{NOT_SUPPORTED}{}", why(name, settings)?)))
}

/// Whether an error says that a command lacks the subcommand that it was given.
pub fn refuses_subcommand(error: &str) -> bool {
    ["ERR unknown subcommand", " is not supported", "ERR settings are changed"]
        .iter()
        .any(|it| error.contains(it))
}

/// An argument as the name of a command, unless it looks like data.
fn name_in(argument: &[u8]) -> Option<String> {
    let is_name = (1..=NAME_BYTES_MAX).contains(&argument.len())
        && argument.iter().all(|it| it.is_ascii_alphabetic() || b"._-".contains(it));
    is_name.then(|| String::from_utf8_lossy(argument).to_ascii_uppercase())
}

/// What was refused, if this error of a command says that Ringdove lacks something. A script can return
/// any error, so no text is taken from it.
pub fn refusal_in(
    error: &str,
    arguments: &Arguments,
    has_subcommands: bool,
    settings: &Settings,
) -> Option<Refusal> {
    // The name in the error is that of the command, or of one that its script has called.
    let named = error.split_once(NOT_SUPPORTED).and_then(|(start, _)| start.rsplit(' ').next());
    if let Some((name, way_out)) = named.and_then(|name| Some((name, why(name, settings)?))) {
        return Some(Refusal { command: name.to_owned(), way_out });
    }
    let name = name_in(arguments.first()?);
    if error.contains(SERIAL_TRADE_OFF) {
        let command = format!("{} on several keys", name?);
        let mut way_out = use_serial_bucket(settings);
        if error.contains(ACCEPT_BATCHES) {
            way_out = format!("{ACCEPT_BATCHES}, or {way_out}");
        }
        return Some(Refusal { command, way_out });
    }
    let command = if error.starts_with("ERR unknown command") {
        name.unwrap_or_else(|| Refusal::OTHERS.to_owned())
    } else if has_subcommands && refuses_subcommand(error) {
        Vec::from_iter(name.into_iter().chain(name_in(arguments.get(1)?))).join(" ")
    } else {
        format!("a form of {}", name.filter(|_| named.is_some())?)
    };
    Some(Refusal { command, way_out: SEE_MANUAL.to_owned() })
}
