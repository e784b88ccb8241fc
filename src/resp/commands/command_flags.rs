//! The flags that `COMMAND` reports besides `readonly`, `write` and `movablekeys`, which follow
//! from the table of commands.
//!
//! Invariant: a command that Redis has gets the flags of Redis, because clients route by them.

const SCRIPTS: &str = "EVAL EVALSHA EVAL_RO EVALSHA_RO";
const TRANSACTIONS: &str = "MULTI DISCARD WATCH UNWATCH";
const LOGINS: &str = "HELLO AUTH RESET QUIT";
const SUBSCRIPTIONS: &str = "SUBSCRIBE PSUBSCRIBE UNSUBSCRIBE PUNSUBSCRIBE";
const WITHOUT_DATA: &str = "ECHO SELECT TIME READONLY READWRITE ROLE PUBLISH";
const FAST_ADDITIONS: &str = "GETSET SETNX INCR INCRBY INCRBYFLOAT DECR DECRBY HSET HSETNX HMSET \
    APPEND HINCRBY HINCRBYFLOAT SADD ZADD ZINCRBY LPUSH RPUSH LPUSHX RPUSHX";
const FAST_OTHERS: &str = "GET MGET GETDEL GETEX STRLEN EXISTS TOUCH TYPE UNLINK DELIFEQ DELEX \
    EXPIRE PEXPIRE EXPIREAT PEXPIREAT PERSIST TTL PTTL EXPIRETIME PEXPIRETIME HGET HMGET HDEL \
    HEXISTS HLEN HSTRLEN SREM SPOP SISMEMBER SMISMEMBER SCARD ZREM ZPOPMIN ZPOPMAX ZSCORE ZMSCORE \
    ZCARD ZRANK ZREVRANK ZCOUNT ZLEXCOUNT DBSIZE PING ASKING LPOP RPOP LLEN RENAMENX BZPOPMIN BZPOPMAX";
const MOVES: &str = "LMOVE RPOPLPUSH BLMOVE BRPOPLPUSH";
const BLOCKING: &str = "BLPOP BRPOP BLMOVE BRPOPLPUSH BLMPOP BZPOPMIN BZPOPMAX BZMPOP";

/// Each flag with its commands, in the order in which Redis lists the flags.
const FLAGS: [(&str, &[&str]); 12] = [
    ("denyoom", &[FAST_ADDITIONS, MOVES, "SET MSET MSETNX SETEX PSETEX RD.SET LSET LINSERT"]),
    ("pubsub", &[SUBSCRIPTIONS, "PUBLISH"]),
    ("noscript", &[SCRIPTS, TRANSACTIONS, LOGINS, SUBSCRIPTIONS, "EXEC ROLE"]),
    ("blocking", &[BLOCKING]),
    ("loading", &[TRANSACTIONS, LOGINS, SUBSCRIPTIONS, WITHOUT_DATA, "EXEC COMMAND INFO"]),
    ("stale", &[SCRIPTS, TRANSACTIONS, LOGINS, SUBSCRIPTIONS, WITHOUT_DATA, "EXEC COMMAND INFO"]),
    ("skip_monitor", &[SCRIPTS]),
    ("skip_slowlog", &["EXEC"]),
    ("fast", &[FAST_ADDITIONS, FAST_OTHERS, TRANSACTIONS, LOGINS, WITHOUT_DATA]),
    ("no_auth", &[LOGINS]),
    ("no_mandatory_keys", &[SCRIPTS]),
    ("allow_busy", &[TRANSACTIONS, LOGINS]),
];

/// The flags of the command with this name, which is in capitals.
pub fn of(name: &str) -> impl Iterator<Item = &'static str> {
    let has = move |names: &&str| names.contains(name) && names.split(' ').any(|it| it == name);
    FLAGS.iter().filter(move |(_, groups)| groups.iter().any(has)).map(|(flag, _)| *flag)
}

/// Whether Redis, too, refuses this command in a script.
pub fn is_noscript(name: &str) -> bool {
    // In Redis the subcommands of these three have the flag.
    matches!(name, "CLIENT" | "CONFIG" | "SCRIPT") || of(name).any(|flag| flag == "noscript")
}
