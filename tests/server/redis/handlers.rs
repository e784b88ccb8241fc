//! A command does the same alone, in a transaction and in a script.
//!
//! Many commands have two handlers: one sends plain reads and writes when the command is alone, and
//! the other makes a plan. A client cannot tell which commands these are, so every command that has
//! a plan needs a case here.

use std::collections::BTreeSet;
use std::time::{SystemTime, UNIX_EPOCH};

use super::{Redis, Reply};
use crate::{Cluster, eventually};

const HOUR_MS: i64 = 3_600_000;

/// The cases of commands with two handlers. `$k` is the key. `$s` and `$ms` are a deadline in 20
/// hours. Every TTL is a whole number of hours, so that the time that the test takes is rounded
/// away.
const TWO_HANDLERS: &[&str] = &[
    "GET $k",
    "SET $k v",
    "SET $k v GET",
    "SET $k v EX 7200",
    "SET $k v PXAT $ms GET",
    "SET $k v PXAT 1",
    "SET $k v EXAT 1 GET",
    "SET $k v KEEPTTL",
    "SET $k v KEEPTTL GET",
    "SET $k v NX",
    "SET $k v XX KEEPTTL",
    "SET $k v IFEQ new GET",
    "SET $k v EX 0",
    "SETEX $k 7200 v",
    "PSETEX $k 7200000 v",
    "MGET $k $k",
    "MSET $k v $k w",
    "MSET $k v $k",
    "GETSET $k v",
    "GETDEL $k",
    "GETEX $k",
    "GETEX $k EX 7200",
    "GETEX $k PXAT $ms",
    "GETEX $k PXAT 1",
    "GETEX $k PERSIST",
    "GETEX $k EX 0",
    "STRLEN $k",
    "GETRANGE $k 1 -1",
    "SUBSTR $k 0 0",
    "DEL $k $k",
    "UNLINK $k",
    "EXISTS $k $k",
    "TOUCH $k",
    "TYPE $k",
    "EXPIRE $k 7200",
    "EXPIRE $k 7200 NX",
    "EXPIRE $k 7200 XX",
    "EXPIRE $k 7200 GT",
    "EXPIRE $k 7200 LT",
    "EXPIRE $k -1",
    "EXPIRE $k -1 XX",
    "PEXPIRE $k 7200000",
    "EXPIREAT $k $s GT",
    "PEXPIREAT $k $ms",
    "PEXPIREAT $k $ms LT",
    "PERSIST $k",
    "TTL $k",
    "PTTL $k",
    "EXPIRETIME $k",
    "PEXPIRETIME $k",
];

/// The cases of commands that have only a plan.
const ONE_HANDLER: &[&str] = &[
    "SETNX $k v",
    "APPEND $k v",
    "DELIFEQ $k new",
    "DELEX $k",
    "INCR $k",
    "INCRBY $k 2",
    "DECR $k",
    "DECRBY $k 2",
    "INCRBYFLOAT $k 0.5",
    "HSET $k g v",
    "HMSET $k g v",
    "HSETNX $k f v",
    "HINCRBY $k f 2",
    "HINCRBYFLOAT $k f 0.5",
    "HDEL $k f",
    "HGET $k f",
    "HMGET $k f g",
    "HGETALL $k",
    "HKEYS $k",
    "HVALS $k",
    "HEXISTS $k f",
    "HLEN $k",
    "HSTRLEN $k f",
    "HRANDFIELD $k",
    "HSCAN $k 0",
    "SADD $k m",
    "SREM $k m",
    "SPOP $k",
    "SISMEMBER $k m",
    "SMISMEMBER $k m",
    "SMEMBERS $k",
    "SCARD $k",
    "SRANDMEMBER $k",
    "SSCAN $k 0",
    "ZADD $k 1 m",
    "ZINCRBY $k 1 m",
    "ZREM $k m",
    "ZPOPMIN $k",
    "ZPOPMAX $k",
    "ZSCORE $k m",
    "ZMSCORE $k m",
    "ZCARD $k",
    "ZRANK $k m",
    "ZREVRANK $k m",
    "ZCOUNT $k 0 1",
    "ZLEXCOUNT $k - +",
    "ZRANGE $k 0 -1",
    "ZREVRANGE $k 0 -1",
    "ZRANGEBYSCORE $k 0 1",
    "ZREVRANGEBYSCORE $k 1 0",
    "ZRANGEBYLEX $k - +",
    "ZREVRANGEBYLEX $k + -",
    "ZREMRANGEBYRANK $k 0 -1",
    "ZREMRANGEBYSCORE $k 0 1",
    "ZREMRANGEBYLEX $k - +",
    "ZRANDMEMBER $k",
    "ZSCAN $k 0",
];

/// The states of a key, and the commands that lead to each. `$old` is a deadline in 10 hours.
/// `PERSIST` removes the default TTL of the bucket.
const STATES: [(&str, &[&str]); 7] = [
    ("absent", &[]),
    ("string", &["SET $k new", "PERSIST $k"]),
    ("string with a TTL", &["SET $k new PXAT $old"]),
    ("siblings", &["SET $k old", "RD.SET $k new BLIND", "PERSIST $k"]),
    ("siblings, one with a TTL", &["SET $k old", "PERSIST $k", "RD.SET $k new BLIND PXAT $old"]),
    ("counter", &["INCRBY $k 41", "PERSIST $k"]),
    ("hash", &["HSET $k f 1", "PERSIST $k"]),
];

/// The commands that show what is left of a key.
const READS: [&str; 4] = ["TYPE $k", "PEXPIRETIME $k", "RD.GET $k", "HGETALL $k"];

/// A script that calls its arguments as a command. It has no spaces, at which commands are split.
const CALL: &str = "EVAL return(redis.pcall(unpack(ARGV))) 1";

#[derive(Debug, Clone, Copy)]
enum Way {
    Alone,
    Transaction,
    Script,
}

const WAYS: [Way; 3] = [Way::Alone, Way::Transaction, Way::Script];

impl Way {
    /// The commands that run a case in this way.
    fn commands(self, case: &str) -> Vec<String> {
        match self {
            Way::Alone => vec![case.to_owned()],
            Way::Transaction => ["MULTI", case, "EXEC"].map(str::to_owned).into(),
            Way::Script => vec![format!("{CALL} $k {case}")],
        }
    }

    /// The reply to the case, given the reply to the last of these commands.
    fn reply(self, last: &Reply) -> &Reply {
        match (self, last) {
            (Way::Transaction, Reply::Array(replies)) => &replies[0],
            _ => last,
        }
    }
}

/// A connection that runs cases, each on fresh keys.
struct Comparison {
    redis: Redis,
    /// A whole second shortly before the test. Deadlines are given in hours after it.
    start_ms: i64,
    keys_used: usize,
}

impl Comparison {
    fn on(cluster: &Cluster) -> Self {
        let redis = Redis::to(cluster.addrs[0]);
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        Comparison { redis, start_ms: (now.as_secs() as i64 - 60) * 1000, keys_used: 0 }
    }

    /// Sends the commands of several keys in one pipeline, and returns the replies for each key.
    fn run(&mut self, commands: &[Vec<String>]) -> Vec<Vec<Reply>> {
        let deadline = self.start_ms + 20 * HOUR_MS;
        let mut filled = Vec::new();
        for (key, commands) in (self.keys_used..).zip(commands) {
            filled.extend(commands.iter().map(|command| {
                command
                    .replace("$k", &format!("key{key}"))
                    .replace("$old", &(self.start_ms + 10 * HOUR_MS).to_string())
                    .replace("$ms", &deadline.to_string())
                    .replace("$s", &(deadline / 1000).to_string())
            }));
        }
        let mut replies = self.redis.pipeline(&filled).into_iter();
        commands.iter().map(|of_key| replies.by_ref().take(of_key.len()).collect()).collect()
    }

    /// A deadline, without the milliseconds by which equal TTLs differ if they start in turn.
    fn deadline(&self, at_ms: i64) -> String {
        let after_ms = at_ms - self.start_ms;
        let precision = if after_ms % HOUR_MS == 0 { "exactly" } else { "about" };
        format!("in {precision} {} h", after_ms / HOUR_MS)
    }

    /// A reply in a form that can be compared, with its times rounded.
    fn shown(&self, command: &str, reply: &Reply) -> String {
        let hours = |ttl_ms: i64| format!("{} h", (ttl_ms + HOUR_MS / 2) / HOUR_MS);
        match (name(command), reply) {
            ("TTL", Reply::Number(ttl @ 0..)) => hours(ttl * 1000),
            ("PTTL", Reply::Number(ttl @ 0..)) => hours(*ttl),
            ("EXPIRETIME", Reply::Number(at @ 0..)) => self.deadline(at * 1000),
            ("PEXPIRETIME" | "expires_at_ms", Reply::Number(at @ 0..)) => self.deadline(*at),
            ("RD.GET", Reply::Array(_)) => {
                let values = reply.field("values").items().iter().map(|value| {
                    let deadline = self.shown("expires_at_ms", value.field("expires_at_ms"));
                    (value.field("value").text(), deadline)
                });
                let mut values = Vec::from_iter(values);
                values.sort();
                format!("{values:?}")
            }
            // A refused write ends a script, whose error then also tells the fate of other writes.
            (_, Reply::Error(why)) => why.replace(" (the script's writes were discarded)", ""),
            (_, Reply::Bulk(_)) => format!("{:?}", reply.text()),
            _ => format!("{reply:?}"),
        }
    }

    /// For each state and then each way, the reply to a case and what it leaves of the key.
    fn outcomes(&mut self, case: &str) -> Vec<String> {
        let keys = || STATES.iter().flat_map(|(_, setup)| WAYS.map(|way| (*setup, way)));
        let owned = |commands: &[&str]| Vec::from_iter(commands.iter().map(|it| it.to_string()));
        let setups = self.run(&Vec::from_iter(keys().map(|(setup, _)| owned(setup))));
        for reply in setups.iter().flatten() {
            assert!(!matches!(reply, Reply::Error(_)), "before {case}: {reply:?}");
        }
        let replies = self.run(&Vec::from_iter(keys().map(|(_, way)| way.commands(case))));
        let reads = self.run(&Vec::from_iter(keys().map(|_| owned(&READS))));
        self.keys_used += reads.len();
        let outcomes = keys().zip(replies).zip(reads).map(|(((_, way), replies), reads)| {
            let reply = self.shown(case, way.reply(replies.last().unwrap()));
            let left = READS.iter().zip(&reads).map(|(read, reply)| self.shown(read, reply));
            format!("{reply}, leaving {}", Vec::from_iter(left).join(", "))
        });
        outcomes.collect()
    }

    #[track_caller]
    fn assert_agreement(&mut self, cases: &[&str]) {
        let mut report = String::new();
        for case in cases {
            let outcomes = self.outcomes(case);
            for ((state, _), outcomes) in STATES.iter().zip(outcomes.chunks(WAYS.len())) {
                if outcomes.iter().any(|outcome| *outcome != outcomes[0]) {
                    report += &format!("{case} on {state}:\n");
                    for (way, outcome) in WAYS.iter().zip(outcomes) {
                        report += &format!("  {way:?}: {outcome}\n");
                    }
                }
            }
        }
        assert!(report.is_empty(), "the outcomes differ:\n{report}");
    }

    #[track_caller]
    fn assert_two_handlers_agree(&mut self) {
        // Agreement would prove little if the states were the same, or the reads missed something.
        let states = BTreeSet::from_iter(self.outcomes("TOUCH $k"));
        assert_eq!(states.len(), STATES.len(), "{states:#?}");
        self.assert_agreement(TWO_HANDLERS);
        // At the default level these are serial operations, and so use their plans even alone.
        assert!(matches!(self.redis.ask("RD.LEVEL READ one WRITE one"), Reply::Array(_)));
        self.assert_agreement(&["GETSET $k v", "GETDEL $k"]);
    }
}

fn name(command: &str) -> &str {
    command.split(' ').next().unwrap()
}

#[test]
fn the_two_handlers_of_a_command_agree() {
    let cluster = Cluster::start(&[1]);
    Comparison::on(&cluster).assert_two_handlers_agree();
}

#[test]
fn the_two_handlers_agree_in_a_bucket_with_a_default_ttl() {
    let cluster = Cluster::start(&[1]);
    cluster.set_policy("default", |policy| policy.ttl_ms = Some(5 * HOUR_MS as u64));
    let mut comparison = Comparison::on(&cluster);
    eventually("the policy applies", || {
        match &comparison.redis.pipeline(&["SET probe v", "TTL probe"])[1] {
            Reply::Number(1..) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    comparison.assert_two_handlers_agree();
}

#[test]
fn a_plan_does_the_same_alone_in_a_transaction_and_in_a_script() {
    let cluster = Cluster::start(&[1]);
    Comparison::on(&cluster).assert_agreement(ONE_HANDLER);
}

#[test]
fn every_command_with_a_plan_has_a_case() {
    let cluster = Cluster::start(&[1]);
    let mut redis = Comparison::on(&cluster).redis;
    let covered = BTreeSet::from_iter(TWO_HANDLERS.iter().chain(ONE_HANDLER).map(|it| name(it)));
    let mut planned = BTreeSet::new();
    for command in redis.ask("COMMAND").items() {
        let [name, Reply::Number(arity), _, Reply::Number(1..), ..] = command.items() else {
            continue;
        };
        // A script may call a command with keys exactly if that has a plan.
        let name = name.text().to_uppercase();
        let arguments = " k".repeat(arity.unsigned_abs() as usize - 1);
        match redis.ask(&format!("{CALL} k {name}{arguments}")) {
            Reply::Error(why) if why.contains("not allowed from script") => {}
            // The commands of serial buckets have no other handler than their plan.
            Reply::Error(why) if why.contains("database 256") => {}
            _ => planned.extend([name]),
        }
    }
    let planned = BTreeSet::from_iter(planned.iter().map(String::as_str));
    let differing = Vec::from_iter(planned.symmetric_difference(&covered));
    assert!(differing.is_empty(), "these have a plan or a case, but not both: {differing:?}");
}
