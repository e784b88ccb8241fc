//! The Redis commands that Ringdove does not support, and the replies that say why.
//!
//! Most of them work in Redis because one node orders all writes. Here every node accepts writes,
//! even during a network partition, so two nodes could each run such a command without knowing of
//! the other.

use crate::resp::reply::Reply;
use crate::resp::step::USE_SERIAL_BUCKET;

/// The commands that only serial buckets have.
const SERIAL: &str = "MSETNX RENAMENX ZMPOP BZPOPMIN BZPOPMAX BZMPOP LPUSH RPUSH LPUSHX RPUSHX LPOP RPOP LMPOP LRANGE \
    LLEN LREM LINDEX LINSERT LPOS LSET LTRIM LMOVE RPOPLPUSH BLPOP BRPOP BLMPOP BLMOVE BRPOPLPUSH";
const MOVES: &str = "COPY MOVE SWAPDB SMOVE SUNIONSTORE SINTERSTORE SINTERCARD SDIFFSTORE ZRANGESTORE ZUNION ZUNIONSTORE \
    ZINTER ZINTERSTORE ZINTERCARD ZDIFF ZDIFFSTORE LCS SORT SORT_RO";
const PARTS: &str = "APPEND SETRANGE SETBIT GETBIT BITCOUNT BITPOS BITOP BITFIELD BITFIELD_RO PFADD PFMERGE PFCOUNT";
const FUNCTIONS: &str = "FUNCTION FCALL FCALL_RO";
const FIELD_TTLS: &str = "HGETEX HSETEX HEXPIRE HPEXPIRE HEXPIREAT HPEXPIREAT HTTL HPTTL HEXPIRETIME HPEXPIRETIME HPERSIST";
const STREAMS: &str = "XADD XREAD XREADGROUP XRANGE XREVRANGE XLEN XDEL XTRIM XACK XPENDING XCLAIM XAUTOCLAIM XGROUP \
    XINFO XSETID";
const PLACES: &str = "GEOADD GEODIST GEOHASH GEOPOS GEORADIUS GEORADIUS_RO GEORADIUSBYMEMBER GEORADIUSBYMEMBER_RO GEOSEARCH \
    GEOSEARCHSTORE";
const MESSAGES: &str = "SSUBSCRIBE SPUBLISH SUNSUBSCRIBE";
const WAITS: &str = "WAIT WAITAOF";
const DUMPS: &str = "DUMP RESTORE RESTORE-ASKING MIGRATE";
const SERVER: &str = "ACL BGREWRITEAOF BGSAVE DEBUG FAILOVER LASTSAVE LATENCY LOLWUT MODULE MONITOR OBJECT PFDEBUG \
    PFSELFTEST PSYNC REPLCONF REPLICAOF SAVE SHUTDOWN SLAVEOF SYNC";

/// The reason why each group of commands is refused, and the alternative.
const REASONS: [(&[&str], &str); 14] = [
    (&[SERIAL], USE_SERIAL_BUCKET),
    (
        &[MOVES],
        "read the keys, and combine or write them in the client, or in a script in database 256",
    ),
    (&["HGETDEL"], "use HGET and HDEL after WATCH, or in a script"),
    (
        &[PARTS],
        "values are replaced whole, so concurrent changes of their parts would get lost; use a set or a hash, or RD.GET and RD.SET",
    ),
    (&[FUNCTIONS], "libraries of functions are not stored; send the script with EVAL"),
    (&[FIELD_TTLS], "a TTL applies to a whole key; give such a field a key of its own"),
    (
        &[STREAMS],
        "there are no streams; use a sorted set, scored by time, or a list in database 256",
    ),
    (&[PLACES], "there is no index of places; use a sorted set, scored by a geohash"),
    (&[MESSAGES], "a channel belongs to no node; use PUBLISH and SUBSCRIBE"),
    (
        &[WAITS],
        "a write is acknowledged when enough nodes have it on their disks; choose how many with RD.LEVEL WRITE",
    ),
    (
        &["FLUSHALL"],
        "other programs may share this cluster; FLUSHDB deletes the keys of this connection's bucket",
    ),
    (&["RANDOMKEY"], "no node has all keys; use SCAN"),
    (
        &[DUMPS],
        "keys are not stored in the format of Redis; use `ringdove import redis://HOST:PORT` and `ringdove export --format resp`",
    ),
    (&[SERVER], "nodes are managed with the `ringdove` command; see `ringdove --help`"),
];

/// The reply to a Redis command that is not supported, or `None` if the name is not listed here.
pub fn reason(name: &str) -> Option<Reply> {
    let has = |names: &&str| names.split(' ').any(|other| other == name);
    let (_, why) = REASONS.iter().find(|(groups, _)| groups.iter().any(has))?;
    Some(Reply::error(format!("{name} is not supported: {why}")))
}
