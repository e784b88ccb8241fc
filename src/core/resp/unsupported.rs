//! The Redis commands that Ringdove does not support, and the replies that say why.
//!
//! Most of them work in Redis because one node orders all writes. Here every node accepts writes,
//! even during a network partition, so two nodes could each run such a command without knowing of
//! the other.

use super::reply::Reply;

const COUNTERS: &str = "INCR INCRBY INCRBYFLOAT DECR DECRBY";
const CONDITIONS: &str = "SETNX MSETNX RENAME RENAMENX COPY MOVE SWAPDB";
const PARTS: &str = "APPEND SETRANGE SETBIT BITOP BITFIELD PFADD PFMERGE PFCOUNT";
const GROUPS_OF_COMMANDS: &str = "MULTI WATCH UNWATCH";
const SCRIPTS: &str = "EVAL EVAL_RO EVALSHA EVALSHA_RO SCRIPT FUNCTION FCALL FCALL_RO";
const HASHES: &str = "HSET HSETNX HGET HGETALL HMSET HMGET HDEL HEXISTS HINCRBY HINCRBYFLOAT HKEYS HVALS HLEN HSTRLEN \
    HRANDFIELD HSCAN HGETEX HSETEX HGETDEL HEXPIRE HPEXPIRE HEXPIREAT HPEXPIREAT HTTL HPTTL HEXPIRETIME HPEXPIRETIME \
    HPERSIST";
const LISTS: &str = "LPUSH RPUSH LPUSHX RPUSHX LPOP RPOP LMPOP LRANGE LLEN LREM LINDEX LINSERT LPOS LSET LTRIM LMOVE \
    RPOPLPUSH BLPOP BRPOP BLMPOP BLMOVE BRPOPLPUSH SORT SORT_RO";
const SETS: &str = "SADD SREM SMEMBERS SISMEMBER SMISMEMBER SCARD SPOP SRANDMEMBER SMOVE SSCAN SUNION SUNIONSTORE \
    SINTER SINTERSTORE SINTERCARD SDIFF SDIFFSTORE";
const SORTED_SETS: &str = "ZADD ZREM ZRANGE ZRANGESTORE ZREVRANGE ZRANGEBYSCORE ZREVRANGEBYSCORE ZRANGEBYLEX \
    ZREVRANGEBYLEX ZSCORE ZMSCORE ZRANK ZREVRANK ZCARD ZCOUNT ZLEXCOUNT ZINCRBY ZPOPMIN ZPOPMAX ZMPOP ZRANDMEMBER \
    ZREMRANGEBYRANK ZREMRANGEBYSCORE ZREMRANGEBYLEX ZSCAN ZUNION ZUNIONSTORE ZINTER ZINTERSTORE ZINTERCARD ZDIFF \
    ZDIFFSTORE BZPOPMIN BZPOPMAX BZMPOP GEOADD GEODIST GEOHASH GEOPOS GEORADIUS GEORADIUSBYMEMBER GEOSEARCH \
    GEOSEARCHSTORE";
const STREAMS: &str = "XADD XREAD XREADGROUP XRANGE XREVRANGE XLEN XDEL XTRIM XACK XPENDING XCLAIM XAUTOCLAIM XGROUP \
    XINFO XSETID";
const MESSAGES: &str = "SSUBSCRIBE PUBLISH SPUBLISH SUNSUBSCRIBE PUBSUB";
const WAITS: &str = "WAIT WAITAOF";
const CLEARS: &str = "FLUSHDB FLUSHALL";
const SERVER: &str = "ACL BGREWRITEAOF BGSAVE DEBUG FAILOVER LASTSAVE LATENCY MEMORY MODULE MONITOR REPLICAOF \
    SAVE SHUTDOWN SLAVEOF SLOWLOG";

const NO_MESSAGES: &str =
    "messages have no replicas to wait on; use a message broker beside this store";
const PLAIN_BYTES: &str = "values are plain bytes; store a document such as JSON, and merge concurrent versions with RD.GET and RD.SET";

/// The reason why each group of commands is refused, and the alternative.
const REASONS: [(&[&str], &str); 10] = [
    (
        &[COUNTERS],
        "two nodes that count at the same time would lose one step; give each writer a key of its own and add them up",
    ),
    (
        &[CONDITIONS],
        "two nodes could both find the condition met; write with RD.SET and the context of a read, and look at its siblings",
    ),
    (
        &[PARTS],
        "concurrent changes of parts of a value would get lost; read it with RD.GET, and write it whole with its context",
    ),
    (
        &[GROUPS_OF_COMMANDS],
        "no node decides about several keys; send the commands without it (redis-py: pipeline(transaction=False)), and keep \
         data that change together in one value",
    ),
    (
        &[SCRIPTS],
        "a script would run on one node while others take writes; do its work in the client, with RD.GET and RD.SET",
    ),
    (&[HASHES, LISTS, SETS, SORTED_SETS, STREAMS], PLAIN_BYTES),
    (&[MESSAGES], NO_MESSAGES),
    (
        &[WAITS],
        "a write is acknowledged when enough nodes have it on their disks; choose how many with RD.LEVEL WRITE",
    ),
    (
        &[CLEARS],
        "other programs may share this cluster; delete keys by their prefix, with `ringdove delete --prefix PREFIX`",
    ),
    (&[SERVER], "nodes are managed with the `ringdove` command; see `ringdove --help`"),
];

/// The reply to a Redis command that is not supported, or `None` if the name is not listed here.
pub fn reason(name: &str) -> Option<Reply> {
    let has = |names: &&str| names.split(' ').any(|other| other == name);
    let (_, why) = REASONS.iter().find(|(groups, _)| groups.iter().any(has))?;
    Some(Reply::error(format!("{name} is not supported: {why}")))
}

/// The reply to a subscription that asks for other messages than the events of Sentinel.
pub fn no_messages(name: &str) -> Reply {
    Reply::error(format!("{name} is not supported: {NO_MESSAGES}"))
}
