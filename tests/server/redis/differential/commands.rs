//! The random commands of the differential test. Each command that a node supports needs an entry.
//!
//! Invariant: no reply depends on how fast the test runs. A deadline is either past, or at least a
//! day away from now and from every other deadline.

use std::collections::BTreeSet;
use std::time::{SystemTime, UNIX_EPOCH};

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::Command;
use super::differences::ALWAYS_WELL_FORMED;

/// How often a command is chosen, and its form.
///
/// `a|b` is one of the two, `a,b` is both, and `a?` may be left out. A word with `$` is made up by
/// [`Generator::placeholder`].
const FORMS: &[(u32, &str)] = &[
    (12, "GET $key"),
    (8, "SET $key $value"),
    (14, "SET $key $value GET? $expiry|$expiry|KEEPTTL GET?"),
    (3, "SET $key $value $expiry|KEEPTTL|PERSIST|GET $expiry|KEEPTTL|EX,$seconds"),
    (6, "SET $key $value NX|XX|NX|XX|NX,XX GET? $expiry|KEEPTTL?"),
    (2, "SETNX $key $value"),
    (2, "APPEND $key $value"),
    (2, "HSETNX $hash $member $value"),
    // No set is this large, so chance decides only the order of the reply.
    (1, "SPOP $set 1000|1000|0|-1|x"),
    (1, "SPOP nothing"),
    (3, "ZPOPMIN|ZPOPMAX $sorted 0|1|2|100|-1|x?"),
    (1, "UNWATCH"),
    (4, "MGET $keys"),
    (5, "MSET $pairs"),
    (3, "SETEX $key $seconds $value"),
    (3, "PSETEX $key $millis $value"),
    (3, "GETSET $key $value"),
    (2, "GETDEL $key"),
    (5, "GETEX $key $expiry|$expiry|PERSIST?"),
    (1, "GETEX $key $expiry|PERSIST|KEEPTTL|GET $expiry|PERSIST"),
    (3, "DEL|UNLINK $keys"),
    (4, "EXISTS|TOUCH $keys"),
    (3, "STRLEN|TYPE $key"),
    (4, "EXPIRE $key $seconds $conditions"),
    (4, "PEXPIRE $key $millis $conditions"),
    (4, "EXPIREAT $key $second $conditions"),
    (4, "PEXPIREAT $key $milli $conditions"),
    (3, "PERSIST $key"),
    (14, "TTL|PTTL|EXPIRETIME|PEXPIRETIME $key"),
    (3, "SCAN 0|0|0|x MATCH,$pattern? $type? COUNT,10000|COUNT,99999999999|COUNT,0"),
    (3, "KEYS $pattern"),
    (1, "DBSIZE"),
    (2, "RD.GET $key"),
    (2, "RD.SET $key $value $expiry?"),
    (1, "RD.DEL $key"),
    (1, "RD.SIBLINGS"),
    (1, "RD.LEVEL READ|WRITE default"),
    (2, "PUBLISH news|jobs $value"),
    (2, "PING|ECHO $value?"),
    (1, "SELECT 0|0|0|0|1|255|768|-1|x"),
    (2, "GETRANGE|SUBSTR $key $rank $rank"),
    (4, "RENAME $key $key"),
    (1, "FLUSHDB ASYNC|SYNC|x|x|x|x|x|x|x|x"),
    (8, "INCR|DECR $counter"),
    (6, "INCRBY|DECRBY $counter $integer"),
    (2, "INCRBYFLOAT $counter $fraction"),
    (4, "GET $counter"),
    (2, "SET $counter $integer KEEPTTL?"),
    (2, "INCRBY|DECRBY large 9223372036854775807|-9223372036854775808|4611686018427387904|1"),
    (10, "HSET|HSET|HMSET $hash $member $value $member,$integer? $member,$value?"),
    (4, "HINCRBY $hash $member $integer"),
    (2, "HINCRBYFLOAT $hash $member $fraction"),
    (6, "HGET|HGET|HEXISTS|HSTRLEN $hash $member"),
    (6, "HMGET|HDEL $hash $members"),
    (6, "HGETALL|HGETALL|HKEYS|HVALS|HLEN $hash"),
    (2, "HRANDFIELD $hash $sample|$sample,WITHVALUES|$sample,WITHSCORES?"),
    (2, "HSCAN $hash $scan"),
    (12, "SADD|SADD|SREM|SMISMEMBER $set $members"),
    (2, "SISMEMBER $set $member"),
    (4, "SMEMBERS|SCARD $set"),
    (2, "SRANDMEMBER $set $sample?"),
    (2, "SSCAN $set $scan"),
    (5, "SINTER|SUNION|SDIFF $set $set? $set?"),
    (8, "ZADD $sorted $score $member $score,$member? $score,$member?"),
    (8, "ZADD $sorted NX|XX|CH? GT|LT|GT,LT|NX|CH? INCR|CH? $score $member $score,$member?"),
    (4, "ZINCRBY $sorted $score $member"),
    (4, "ZREM|ZMSCORE $sorted $members"),
    (5, "ZSCORE|ZRANK|ZREVRANK $sorted $member"),
    (1, "ZCARD $sorted"),
    (6, "ZRANGE|ZRANGE|ZREVRANGE $sorted $rank $rank REV|WITHSCORES|$limit? WITHSCORES?"),
    (4, "ZRANGE $sorted $bound $bound BYSCORE REV? $limit? WITHSCORES?"),
    (4, "ZRANGEBYSCORE|ZREVRANGEBYSCORE $sorted $bound $bound WITHSCORES? $limit?"),
    (3, "ZCOUNT|ZCOUNT|ZREMRANGEBYSCORE $sorted $bound $bound"),
    (1, "ZREMRANGEBYRANK $sorted $rank $rank"),
    (2, "ZRANDMEMBER $sorted $sample|$sample,WITHSCORES?"),
    (2, "ZSCAN $sorted $scan"),
    (4, "EVAL|EVAL|EVAL_RO $script 1 $key $integer"),
    (1, "EVALSHA|EVALSHA_RO 4a2267357833227dd98abdedb8cf24b15a986445 1 $key"),
    // Ranges by name are defined only where all scores are equal.
    (4, "ZADD names 0 $member 0 $member"),
    (3, "ZRANGEBYLEX|ZREVRANGEBYLEX names $place $place $limit?"),
    (2, "ZRANGE names $place $place BYLEX REV? $limit|$limit|WITHSCORES?"),
    (3, "ZLEXCOUNT|ZLEXCOUNT|ZREMRANGEBYLEX names $place $place"),
];

/// The further commands of a serial bucket. A blocked one waits for ten milliseconds.
const SERIAL_FORMS: &[(u32, &str)] = &[
    (14, "LPUSH|RPUSH|RPUSH|LPUSH|LPUSHX|RPUSHX $list $members"),
    (4, "LPOP|RPOP $list 0|1|2|100|-1|x?"),
    (2, "LLEN $list"),
    (6, "LRANGE $list 0,-1|$rank,$rank"),
    (2, "LINDEX $list $rank"),
    (3, "LPOS $list $member RANK,$rank? COUNT,0|COUNT,2|COUNT,-1? MAXLEN,3|MAXLEN,0?"),
    (2, "LSET $list $rank $member"),
    (4, "LINSERT $list BEFORE|AFTER|AFTER|x $member $member"),
    (3, "LREM $list $rank $member"),
    (1, "LTRIM $list $rank $rank"),
    (3, "LMOVE $list $list $end $end"),
    (2, "RPOPLPUSH $list $list"),
    (2, "BLPOP|BRPOP $list $list? $timeout"),
    (1, "BLMOVE $list $list $end $end $timeout"),
    (1, "BRPOPLPUSH $list $list $timeout"),
    (2, "BZPOPMIN|BZPOPMAX $sorted $sorted? $timeout"),
    (2, "LMPOP|BLMPOP,$timeout 1,$list|2,$list,$list|0 $end COUNT,2|COUNT,0?"),
    (2, "ZMPOP|BZMPOP,$timeout 1,$sorted|2,$sorted,$sorted MIN|MAX|x COUNT,2?"),
    (2, "MSETNX $key $value $key,$value?"),
    (2, "RENAME|RENAMENX $list|$key $list|$key"),
    (2, "EXPIRE $list $seconds"),
    (4, "TYPE|TTL|GET|HLEN|ZCARD|DEL $list"),
    (3, "EVAL $keys_script 2 $list $list"),
];

/// The scripts on several keys, of which some are not declared.
const KEYS_SCRIPTS: [&str; 4] = [
    "return {redis.call('RPOPLPUSH', KEYS[1], KEYS[2]), redis.call('LRANGE', KEYS[2], 0, -1)}",
    "return {redis.pcall('INCR', 'n1'), redis.call('MGET', 'a', KEYS[1]), redis.pcall('LPOP', KEYS[2])}",
    "return redis.call('LPUSH', KEYS[1], cjson.encode({bit.bxor(#KEYS, 7), cjson.decode('{\"a\":null}')}))",
    "return {#redis.call('TIME'), redis.call('PUBLISH', 'news', KEYS[1]), redis.call('EXISTS', unpack(KEYS))}",
];

/// The commands that are left out in a serial bucket. Some cannot be in an atomic transaction.
const NOT_SERIAL: [&str; 6] = ["SELECT", "RD.", "SCAN", "KEYS", "DBSIZE", "FLUSHDB"];
/// Those that are also left out across slots.
const NOT_ACROSS_SLOTS: [&str; 11] =
    ["EVAL", "RENAME", "SPOP", "LMOVE", "RPOPLPUSH", "BL", "BR", "BZ", "LMPOP", "ZMPOP", "MSETNX"];

/// The kind of bucket that the commands are for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bucket {
    Ordinary,
    Serial,
    Tagged,
}

/// The commands that are not sent in a transaction. A node refuses some of them there, and Redis
/// checks the subcommands of others when it queues them.
const CONNECTION_FORMS: &[(u32, &str)] = &[
    (2, "HELLO 2|3|3|4|x SETNAME|SETNAME,$name|AUTH,default,word|AUTH,ann,word?"),
    (2, "AUTH default,word|ann,word|word"),
    (3, "CLIENT ID|INFO|GETNAME|GETNAME|SETNAME,$name|NO-EVICT,on|NO-EVICT,x|nothing"),
    (1, "COMMAND COUNT|INFO,nothing|INFO,get|nothing"),
    (1, "CONFIG GET,databases|GET,timeout|GET,nothing|nothing"),
    (1, "INFO server|nothing"),
    (1, "SCRIPT FLUSH,x|KILL|nothing|EXISTS,4a2267357833227dd98abdedb8cf24b15a986445,x"),
    (1, "TIME"),
    (1, "RESET"),
    (1, "EXEC|DISCARD"),
    (1, "NOTHING $value? $key?"),
];

/// The scripts of `EVAL`.
const SCRIPTS: [&str; 6] = [
    "return {redis.call('INCRBY', KEYS[1], ARGV[1]), redis.pcall('GET', KEYS[1])}",
    "return {redis.call('TYPE', KEYS[1]), pcall(redis.call, 'HGET', KEYS[1], 'a')}",
    "return redis.call('ZRANGE', KEYS[1], 0, ARGV[1], 'WITHSCORES')",
    "return redis.call('SET', KEYS[1], ARGV[1], 'NX') or redis.call('DEL', KEYS[1])",
    "return {1.9, true, false, {double = 0.5}, {map = {a = {set = {b = 1}}}}, {ok = 'x'}, nil, 1}",
    "return redis.error_reply(redis.sha1hex(KEYS[1]))",
];

/// Times that are invalid or in the past, whatever their unit.
const ODD_TIMES: [&str; 11] = [
    "0",
    "-1",
    "-9223372036854775808",
    "9223372036854775808",
    "",
    "x",
    "+5",
    "05",
    "-0",
    "1.5",
    "5 ",
];

const DAY_MS: i64 = 86_400_000;

/// Makes the commands of one seed.
pub struct Generator {
    pub rng: StdRng,
    bucket: Bucket,
    /// The commands on keys.
    forms: Vec<(u32, &'static str)>,
    /// The days on which a deadline lies.
    days: BTreeSet<i64>,
    /// A whole second near the start of the test, in milliseconds since 1970.
    start_ms: i64,
}

impl Generator {
    pub fn new(seed: u64, bucket: Bucket) -> Self {
        let start_ms =
            SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() as i64 * 1000;
        let mut forms = FORMS.to_vec();
        let is_among = |names: &[&str], form: &str| names.iter().any(|name| form.starts_with(name));
        if bucket != Bucket::Ordinary {
            forms.retain(|(_, form)| !is_among(&NOT_SERIAL, form));
            forms.extend(SERIAL_FORMS.iter().map(|(weight, form)| (3 * weight, *form)));
        }
        forms.retain(|(_, form)| bucket != Bucket::Tagged || !is_among(&NOT_ACROSS_SLOTS, form));
        Generator {
            rng: StdRng::seed_from_u64(seed),
            bucket,
            forms,
            days: BTreeSet::new(),
            start_ms,
        }
    }

    /// The next command, or the commands of a whole transaction.
    pub fn commands(&mut self) -> Vec<Command> {
        let is_ordinary = self.bucket == Bucket::Ordinary;
        match self.rng.random_range(0..20) {
            0 if is_ordinary => vec![self.command(CONNECTION_FORMS)],
            0 => self.transaction_on_watched_keys(),
            3 if !is_ordinary => vec![self.expand("HELLO,2|HELLO,3|KEYS,*|MSETNX,$key,1,$key,2")],
            1 => self.transaction(),
            2 if self.rng.random_ratio(1, 3) => self.watched_transaction(),
            _ => vec![self.command(&self.forms.clone())],
        }
    }

    /// A transaction on one key, which may have been written after `WATCH`.
    fn watched_transaction(&mut self) -> Vec<Command> {
        let between = self.pick(&["GET n1", "SET n1 $integer", "SET n2 1", "UNWATCH", "WATCH n1"]);
        let queued = ["INCR|GET|GETDEL|TYPE n1", "SET n1 $integer NX|XX|GET?", "PING"];
        let forms = [&["WATCH n1", between, "MULTI"][..], &queued, &["EXEC|EXEC|DISCARD"]];
        forms.concat().into_iter().map(|form| self.expand(form)).collect()
    }

    /// A transaction on any keys after `WATCH` of several, one of which may have been written since.
    fn transaction_on_watched_keys(&mut self) -> Vec<Command> {
        let between =
            self.pick(&["MGET n1 l1", "SET n1|a|n2 $integer", "RPUSH l1|l2 a", "UNWATCH"]);
        let mut commands =
            Vec::from(["WATCH n1 l1 n2?", between, "MULTI"].map(|it| self.expand(it)));
        commands.extend([(); 3].map(|()| self.expand("INCR,$counter|RPOP,$list|MGET,$key,$key")));
        commands.push(self.expand("EXEC"));
        commands
    }

    fn transaction(&mut self) -> Vec<Command> {
        let mut commands = vec![self.expand("MULTI")];
        for _ in 0..self.pick(&[0, 1, 2, 3, 5, 12]) {
            commands.push(match self.rng.random_range(0..40) {
                0 => self.expand("MULTI|NOTHING"),
                _ => self.command(&self.forms.clone()),
            });
        }
        // `RESET` would leave the database.
        let last = if self.bucket == Bucket::Ordinary { "RESET" } else { "DISCARD" };
        commands.push(self.expand(&format!("EXEC|EXEC|EXEC|EXEC|EXEC|EXEC|DISCARD|{last}")));
        commands
    }

    /// One command. Some have an argument too few or too many, or are in small letters.
    fn command(&mut self, forms: &[(u32, &str)]) -> Command {
        let (_, form) = forms.choose_weighted(&mut self.rng, |(weight, _)| *weight).unwrap();
        let mut command = self.expand(form);
        let may_be_wrong = !ALWAYS_WELL_FORMED.iter().any(|name| form.starts_with(name));
        match self.rng.random_range(0..30) {
            0 if may_be_wrong && command.len() > 1 => drop(command.pop()),
            1 if may_be_wrong => command.push(b"surplus".to_vec()),
            2..6 => command.iter_mut().for_each(|word| word.make_ascii_lowercase()),
            _ => {}
        }
        command
    }

    fn expand(&mut self, form: &str) -> Command {
        let mut command = Command::new();
        for part in form.split(' ') {
            if part.ends_with('?') && self.rng.random() {
                continue;
            }
            let choices: Vec<_> = part.trim_end_matches('?').split('|').collect();
            for word in self.pick(&choices).split(',') {
                match word.strip_prefix('$') {
                    Some(name) => command.extend(self.placeholder(name)),
                    None => command.push(word.into()),
                }
            }
        }
        command
    }

    fn placeholder(&mut self, name: &str) -> Command {
        let word: Vec<u8> = match name {
            "key" if self.rng.random_ratio(1, 3) => return self.expand("n1|n2|h1|h2|s1|s2|z1|z2"),
            "key" => {
                self.pick(&[&b"a"[..], b"b", b"c", b"user:1", b"k 1", b"\xff\0\r\n", b"k7"]).into()
            }
            // Most commands meet a key of their own type.
            "counter" => return self.expand("n1|n1|n1|n2|n2|$key"),
            "list" => return self.expand("l1|l1|l1|l1|l2|l2|l2|$key"),
            "end" => return self.expand("LEFT|LEFT|LEFT|RIGHT|RIGHT|RIGHT|x"),
            "timeout" => return self.expand("0.01|0.01|0.01|0.01|-1|x"),
            "keys_script" => self.pick(&KEYS_SCRIPTS).into(),
            "hash" => return self.expand("h1|h1|h1|h2|h2|$key"),
            "set" => return self.expand("s1|s1|s1|s2|s2|$key"),
            "sorted" => return self.expand("z1|z1|z1|z2|z2|$key"),
            "member" => {
                self.pick(&[&b"a"[..], b"b", b"k1", b"k7", b"10", b"", b"\xff\0\r\n"]).into()
            }
            "members" => return self.expand("$member $member? $member?"),
            "integer" => self.pick(&["1", "1", "2", "-3", "40", "0", "-1", "1.5", "05", ""]).into(),
            // These have exact sums in binary, where Redis adds, and in decimal, where a node does.
            "fraction" => self.pick(&["0.5", "-1.25", "3", "1e2", ".5", "x", ""]).into(),
            "score" => return self.expand("1|1|2|3|-1|0|0.5|2.25|1e3|inf|-inf|nan|x"),
            "bound" => return self.expand("-inf|-inf|+inf|inf|0|1|(1|2|(3|2.25|(-inf|(0|x"),
            "place" => return self.expand("-|-|+|+|[a|(a|[b|(k|[k7|(k7|[|(|a"),
            "rank" => return self.expand("0|0|0|1|2|5|-1|-1|-1|-2|-4|100|-100|x"),
            "limit" => return self.expand("LIMIT 0|0|1|2|100|-1|x 1|2|3|0|-1|100"),
            "sample" => return self.expand("0|1|2|-1|-20|1000|1000|x"),
            "scan" => {
                return self.expand("0|0|0|0|x MATCH,$pattern? COUNT,1000|COUNT,1000|COUNT,0");
            }
            "type" => return self.expand("TYPE string|hash|set|zset|list"),
            "keys" => return self.many(false),
            "pairs" => return self.many(true),
            "value" => match self.rng.random_range(0..20) {
                0 => Vec::new(),
                1 => b"\r\n\0\xfe \"'\\".to_vec(),
                2 => vec![b'v'; self.rng.random_range(100..10_000)],
                3..6 => self.rng.random_range(-5..100).to_string().into(),
                _ => format!("v{}", self.rng.random_range(0..1_000)).into(),
            },
            "expiry" => return self.expand("EX,$seconds|PX,$millis|EXAT,$second|PXAT,$milli"),
            "conditions" => return self.expand("NX|XX|XX|GT|LT? GT|LT|GT|LT|XX|NX|soon?"),
            "seconds" => self.time(1_000, false).into(),
            "millis" => self.time(1, false).into(),
            "second" => self.time(1_000, true).into(),
            "milli" => self.time(1, true).into(),
            "pattern" => {
                let pieces =
                    ["*", "*", "?", "k", "1", "user:", "[a-c]", "[^a]", "[b-a7]", "\\k", "["];
                (0..self.rng.random_range(1..4)).flat_map(|_| self.pick(&pieces).bytes()).collect()
            }
            "script" => self.pick(&SCRIPTS).into(),
            "name" => self.pick(&["ann", "bob", "", "two words"]).into(),
            other => panic!("a form has the unknown placeholder ${other}"),
        };
        vec![word]
    }

    /// A few keys, or now and then more than a node has in flight for one command.
    fn many(&mut self, with_values: bool) -> Command {
        let count = self.pick(&[1, 1, 1, 2, 2, 2, 3, 3, 3, 5, 5, 5, 5, 60, 200]);
        // A transaction may have 128 slots.
        let count = if self.bucket == Bucket::Tagged { count.min(10) } else { count };
        let mut words = Command::new();
        for _ in 0..count {
            match count > 5 && self.rng.random_ratio(19, 20) {
                true => words.push(format!("k{}", self.rng.random_range(0..200)).into()),
                false => words.extend(self.placeholder("key")),
            }
            if with_values {
                words.extend(self.placeholder("value"));
            }
        }
        words
    }

    /// A time in units of `scale` milliseconds, from now or from 1970.
    fn time(&mut self, scale: i64, absolute: bool) -> String {
        let day = loop {
            let day = self.rng.random_range(1..100_000);
            if self.days.insert(day) {
                break day;
            }
        };
        let origin = if absolute { self.start_ms } else { 0 };
        match self.rng.random_range(0..20) {
            0..3 => self.pick(&ODD_TIMES).to_owned(),
            3 => ((origin - day.min(10_000) * DAY_MS) / scale).to_string(),
            // Too large in seconds. In milliseconds it is too large from now, and valid from 1970.
            4 if absolute => (i64::MAX - day * DAY_MS).to_string(),
            4 => i64::MAX.to_string(),
            _ => ((origin + day * DAY_MS) / scale).to_string(),
        }
    }

    pub fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        *choices.choose(&mut self.rng).unwrap()
    }
}
