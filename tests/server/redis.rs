//! The Redis front of real nodes, as Redis clients use it.

mod batches;
mod bucket_option;
mod databases;
mod differential;
mod discovery;
mod events;
mod extremes;
#[cfg(feature = "lua")]
mod handlers;
mod leases;
mod limits;
mod lists;
mod long_replies;
mod monitoring;
mod overload;
mod pipelines;
mod preferred;
mod pubsub;
mod refusals;
mod renewals;
mod samples;
#[cfg(feature = "lua")]
mod scripts;
mod serial;
mod several_keys;
mod stepped;
mod transactions;
mod types;
mod watches;

use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::time::Duration;

use ringdove::server::{Fronts, NodeConfig};
use ringdove_protocol::wire::{Answer, Level, Question};

use super::{Cluster, TIMEOUT, free_addr, get, key, put, values};
use crate::start_node;
use crate::tools::client_options;
use crate::tools::node_config;
use crate::tools::output_of;
use crate::tools::ringdove_command;

/// A reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    Simple(String),
    Error(String),
    Number(i64),
    Bulk(Vec<u8>),
    Null,
    Array(Vec<Reply>),
}

impl Reply {
    pub fn bulk(text: &str) -> Self {
        Reply::Bulk(text.as_bytes().to_vec())
    }

    pub fn text(&self) -> String {
        match self {
            Reply::Simple(text) | Reply::Error(text) => text.clone(),
            Reply::Bulk(bytes) => String::from_utf8_lossy(bytes).into_owned(),
            other => panic!("no text: {other:?}"),
        }
    }

    /// The value of a name in a map.
    pub fn field(&self, name: &str) -> &Reply {
        let Reply::Array(items) = self else { panic!("no map: {self:?}") };
        let pair = items.chunks(2).find(|pair| pair[0] == Reply::bulk(name));
        &pair.unwrap_or_else(|| panic!("no {name}: {self:?}"))[1]
    }

    pub fn items(&self) -> &[Reply] {
        let Reply::Array(items) = self else { panic!("no array: {self:?}") };
        items
    }
}

/// Runs `ringdove bucket`, which returns when the members have the change.
fn bucket(cluster: &Cluster, words: &str) {
    let mut command = ringdove_command();
    command.args(["--endpoint", &cluster.addrs[0].to_string(), "bucket"]).args(words.split(' '));
    output_of(&mut command);
}

/// Turns keyspace notifications on for all buckets.
fn turn_on_events(cluster: &Cluster, classes: &str) {
    // Each node is asked, because on a busy machine one may hear of the change late.
    for addr in &cluster.addrs {
        let mut redis = Redis::to(*addr);
        assert_eq!(redis.ask(&format!("CONFIG SET notify-keyspace-events {classes}")).text(), "OK");
    }
}

/// What `doctor` says at a node under a code.
fn findings(cluster: &Cluster, node: usize, code: &str) -> String {
    let answer = ringdove::rt::block_on(cluster.client(node).ask(Question::Doctor));
    let Ok(Answer::Doctor(all)) = answer else { panic!("{answer:?}") };
    all.iter().filter(|it| it.code == code).map(|it| format!("{it:?}\n")).collect()
}

/// A command as clients send it.
pub fn encoded(command: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", command.len()).into_bytes();
    for argument in command.iter().map(AsRef::as_ref) {
        bytes.extend(format!("${}\r\n", argument.len()).into_bytes());
        bytes.extend_from_slice(argument);
        bytes.extend_from_slice(b"\r\n");
    }
    bytes
}

/// A client that can send several commands before it reads the replies.
pub struct Redis(pub BufReader<TcpStream>);

impl Cluster {
    /// A connection to a node that works in the test's bucket.
    pub fn redis(&self, addr: SocketAddr) -> Redis {
        let mut redis = Redis::to(addr);
        if self.bucket != ringdove::key::DEFAULT_BUCKET {
            assert_eq!(redis.ask(&self.select()).text(), "OK");
        }
        redis
    }
}

impl Redis {
    pub fn to(addr: SocketAddr) -> Self {
        let stream = TcpStream::connect(addr).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        Redis(BufReader::new(stream))
    }

    pub fn send(&mut self, command: &[&[u8]]) {
        self.send_raw(&encoded(command));
    }

    pub fn send_raw(&mut self, bytes: &[u8]) {
        self.0.get_mut().write_all(bytes).unwrap();
    }

    pub fn reply(&mut self) -> Reply {
        let mut line = String::new();
        self.0.read_line(&mut line).unwrap();
        let line = line.strip_suffix("\r\n").unwrap_or_else(|| panic!("no reply: {line:?}"));
        let (kind, rest) = line.split_at(1);
        let len = || rest.parse::<i64>().unwrap();
        match kind {
            "+" => Reply::Simple(rest.to_owned()),
            "-" => Reply::Error(rest.to_owned()),
            ":" => Reply::Number(len()),
            "_" => Reply::Null,
            "$" if len() < 0 => Reply::Null,
            "$" => {
                let mut bytes = vec![0; len() as usize + 2];
                self.0.read_exact(&mut bytes).unwrap();
                assert_eq!(bytes.split_off(bytes.len() - 2), b"\r\n");
                Reply::Bulk(bytes)
            }
            "*" if len() < 0 => Reply::Null,
            "*" | ">" => Reply::Array((0..len()).map(|_| self.reply()).collect()),
            "%" => Reply::Array((0..2 * len()).map(|_| self.reply()).collect()),
            other => panic!("a reply of the kind {other:?}"),
        }
    }

    pub fn ask(&mut self, command: &str) -> Reply {
        let words: Vec<&[u8]> = command.split(' ').map(str::as_bytes).collect();
        self.send(&words);
        self.reply()
    }

    /// Sends the commands at once, and returns their replies.
    pub fn pipeline(&mut self, commands: &[impl AsRef<str>]) -> Vec<Reply> {
        let words = |command: &str| encoded(&Vec::from_iter(command.split(' ')));
        self.send_raw(&Vec::from_iter(commands.iter().flat_map(|it| words(it.as_ref()))));
        commands.iter().map(|_| self.reply()).collect()
    }

    pub fn is_closed(&mut self) -> bool {
        match self.0.read(&mut [0]) {
            Ok(len) => len == 0,
            // A read that times out has found the connection open.
            Err(error) => !matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut),
        }
    }
}

#[test]
fn commands_do_what_they_do_in_redis() {
    let cluster = Cluster::start(&[2, 1, 4]);
    let mut redis = Redis::to(cluster.addrs[1]);
    let (simple, number) = (|text: &str| Reply::Simple(text.to_owned()), Reply::Number);
    let bulk = Reply::bulk;
    let table = [
        ("PING", simple("PONG")),
        ("ping hello", bulk("hello")),
        ("ECHO hello", bulk("hello")),
        ("SET a 1", simple("OK")),
        ("get a", bulk("1")),
        ("GET none", Reply::Null),
        ("SET a 2 GET", bulk("1")),
        ("GETSET a 3", bulk("2")),
        ("MSET b 4 c 5 b 6", simple("OK")),
        ("MGET a b none c", Reply::Array(vec![bulk("3"), bulk("6"), Reply::Null, bulk("5")])),
        ("EXISTS a a none", number(2)),
        ("STRLEN a", number(1)),
        ("STRLEN none", number(0)),
        ("TYPE a", simple("string")),
        ("TYPE none", simple("none")),
        ("GETDEL a", bulk("3")),
        ("GETDEL a", Reply::Null),
        ("DEL a b b c", number(2)),
        ("UNLINK a", number(0)),
        ("SET a 1 EX 100", simple("OK")),
        ("TTL a", number(100)),
        ("SET a 2 KEEPTTL", simple("OK")),
        ("TTL a", number(100)),
        ("PERSIST a", number(1)),
        ("PERSIST a", number(0)),
        ("TTL a", number(-1)),
        ("PTTL none", number(-2)),
        ("EXPIRE a 50", number(1)),
        ("EXPIRE a 40 GT", number(0)),
        ("EXPIRE a 60 GT", number(1)),
        ("EXPIRE a 60 NX", number(0)),
        ("TTL a", number(60)),
        ("EXPIREAT a 4102444800", number(1)),
        ("EXPIRETIME a", number(4_102_444_800)),
        ("GETEX a PERSIST", bulk("2")),
        ("EXPIRETIME a", number(-1)),
        ("EXPIRE none 5", number(0)),
        ("EXPIRE a 0", number(1)),
        ("GET a", Reply::Null),
        ("SETEX a 10 x", simple("OK")),
        ("PSETEX a 10000 y", simple("OK")),
        ("TTL a", number(10)),
        ("SET a plain", simple("OK")),
        ("TTL a", number(-1)),
        ("APPEND a -text", number(10)),
        ("GET a", bulk("plain-text")),
        ("OBJECT ENCODING a", bulk("raw")),
        ("OBJECT ENCODING none", Reply::Null),
        ("HSET h f 1", number(1)),
        ("OBJECT ENCODING h", bulk("listpack")),
        ("SELECT 0", simple("OK")),
        ("CLIENT SETNAME tests", simple("OK")),
        ("CLIENT GETNAME", bulk("tests")),
        ("CONFIG GET save", Reply::Array(vec![bulk("save"), bulk("")])),
        ("COMMAND DOCS", Reply::Array(vec![])),
    ];
    for (command, expected) in table {
        assert_eq!(redis.ask(command), expected, "{command}");
    }
    for (command, begins) in [
        ("FOO", "ERR unknown command 'FOO'"),
        ("GET", "ERR wrong number of arguments for 'get' command"),
        ("SET a 1 EX", "ERR syntax error"),
        ("SET a 1 EX 0", "ERR invalid expire time"),
        ("SET a 1 NX XX", "ERR syntax error"),
        ("SELECT 768", "ERR DB index is out of range"),
        ("INCR a", "ERR value is not an integer"),
        ("HSET a b c", "WRONGTYPE"),
        ("LPUSH a b", "ERR LPUSH is not supported"),
        ("HELLO 4", "NOPROTO"),
        ("AUTH secret", "ERR AUTH <password> called without any password"),
        ("FLUSHALL", "ERR FLUSHALL is not supported"),
    ] {
        let reply = redis.ask(command);
        assert!(matches!(&reply, Reply::Error(words) if words.starts_with(begins)), "{reply:?}");
    }
    let hello = redis.ask("HELLO 3");
    assert_eq!(hello.field("proto"), &number(3));
    assert_eq!(redis.ask("GET none"), Reply::Null);
    assert!(redis.ask("INFO").text().contains("loading:0"));
    assert!(redis.ask("INFO server").text().contains("arch_bits:64"));
    assert_eq!(redis.ask("INFO nothing").text(), "");
    assert_eq!(redis.ask("QUIT"), simple("OK"));
    assert!(redis.is_closed());
}

#[test]
fn times_and_their_errors_are_those_of_redis() {
    let cluster = Cluster::start(&[1]);
    let mut redis = Redis::to(cluster.addrs[0]);
    let invalid = |name: &str| format!("ERR invalid expire time in '{name}' command");
    for (command, expected) in [
        ("SET a 1 EX nonsense EX 1000", "OK"),
        ("EXPIRE a 2000 XX GT", "1"),
        ("EXPIRE a 3000 XX LT", "0"),
        ("EXPIRE a -1 GT", "0"),
        ("EXPIRE a x GT LT", "ERR GT and LT options at the same time are not compatible"),
        ("EXPIRE a 1 soon", "ERR Unsupported option soon"),
        ("EXPIRE a +1", "ERR value is not an integer or out of range"),
        ("SET a 1 EX 0 PX 1", "ERR syntax error"),
        ("SET a 1 PERSIST", "ERR syntax error"),
        ("SET a 1 PX 9223372036854775807", &invalid("set")),
        ("PSETEX a 0 1", &invalid("psetex")),
        ("GETEX a EXAT 0", &invalid("getex")),
        ("GETEX none EXAT 0", "null"),
        ("SET a 2 PXAT 9223372036854775807", "OK"),
        ("PEXPIRETIME a", "9223372036854775807"),
        ("SET a 3 EXAT 1 GET", "2"),
        ("EXISTS a", "0"),
        ("SET a 4", "OK"),
        ("GETEX a PXAT 1", "4"),
        ("EXISTS a", "0"),
        ("SET a 5", "OK"),
        ("PEXPIREAT a -9223372036854775808", "1"),
        ("EXISTS a", "0"),
    ] {
        let reply = match redis.ask(command) {
            Reply::Number(number) => number.to_string(),
            Reply::Null => "null".to_owned(),
            other => other.text(),
        };
        assert_eq!(reply, expected, "{command}");
    }
}

#[test]
fn info_counts_as_redis_does() {
    let cluster = Cluster::start(&[2, 1]);
    let connect = || Redis::to(cluster.addrs[0]);
    let (mut redis, mut other) = (connect(), connect());
    let told = |redis: &mut Redis, field: &str| -> u64 {
        let info = redis.ask("INFO").text();
        let line = info.lines().find_map(|line| line.strip_prefix(&format!("{field}:")));
        line.and_then(|value| value.parse().ok()).unwrap_or_else(|| panic!("{field}: {info}"))
    };
    assert_eq!(other.ask("SET k v").text(), "OK");
    let before = told(&mut redis, "total_commands_processed");
    (0..5).for_each(|_| drop(other.ask("GET k")));
    // The five commands above, and INFO itself.
    assert_eq!(told(&mut redis, "total_commands_processed"), before + 6);
    assert!(told(&mut redis, "total_connections_received") >= 2);
    assert!(told(&mut redis, "connected_clients") >= 2);
    assert!(told(&mut redis, "used_memory") > 1 << 20);
}

#[test]
fn keys_are_scanned_in_pages_until_the_cursor_is_0() {
    let cluster = Cluster::start(&[1, 2]);
    let mut redis = Redis::to(cluster.addrs[0]);
    for number in 0..50 {
        redis.send(&[b"SET", format!("user:{number}").as_bytes(), b"v"]);
        redis.send(&[b"SET", format!("other:{number}").as_bytes(), b"v"]);
    }
    (0..100).for_each(|_| assert_eq!(redis.reply(), Reply::Simple("OK".to_owned())));
    let (mut cursor, mut found) = ("0".to_owned(), Vec::new());
    for count in [7, 1, 2, 1_000].into_iter().cycle() {
        let page = redis.ask(&format!("SCAN {cursor} MATCH user:* COUNT {count}"));
        found.extend(page.items()[1].items().iter().map(Reply::text));
        cursor = page.items()[0].text();
        assert!(cursor.parse::<u64>().unwrap() < 1 << 53, "some clients keep it as a float");
        if cursor == "0" {
            break;
        }
    }
    found.sort();
    let mut expected: Vec<_> = (0..50).map(|number| format!("user:{number}")).collect();
    expected.sort();
    assert_eq!(found, expected);
    assert_eq!(redis.ask("KEYS user:1?").items().len(), 10);
    assert_eq!(redis.ask("DBSIZE"), Reply::Number(100));
}

#[test]
fn pipelined_commands_take_effect_in_order() {
    let cluster = Cluster::shared_of_four();
    // Of four nodes with three replicas of each key, one has to forward.
    for addr in &cluster.addrs {
        let mut redis = cluster.redis(*addr);
        for round in 0..20 {
            let value = format!("{round}");
            let value = value.as_bytes();
            let pipeline: [&[&[u8]]; 8] = [
                &[b"SET", b"k", value],
                &[b"GET", b"k"],
                &[b"EXPIRE", b"k", b"100"],
                &[b"SET", b"k", b"after", b"KEEPTTL"],
                &[b"TTL", b"k"],
                &[b"GET", b"k"],
                &[b"DEL", b"k"],
                &[b"GET", b"k"],
            ];
            pipeline.iter().for_each(|command| redis.send(command));
            let replies: Vec<_> = pipeline.iter().map(|_| redis.reply()).collect();
            let (ok, bulk) =
                (Reply::Simple("OK".to_owned()), |bytes: &[u8]| Reply::Bulk(bytes.to_vec()));
            let expected = [
                ok.clone(),
                bulk(value),
                Reply::Number(1),
                ok,
                Reply::Number(100),
                bulk(b"after"),
                Reply::Number(1),
                Reply::Null,
            ];
            assert_eq!(replies, expected);
        }
    }
}

#[test]
fn a_conflict_reads_as_its_newest_value_and_ends_with_the_next_write() {
    let cluster = Cluster::start(&[1, 1, 1]);
    let native = cluster.client(0);
    put(&native, "k", "older", Level::All);
    // The next value has a later time even if the clock has not moved yet.
    std::thread::sleep(std::time::Duration::from_millis(5));
    ringdove::rt::block_on(native.put(&key("k"), "newer").blind().level(Level::All).send())
        .unwrap();
    let mut redis = Redis::to(cluster.addrs[2]);
    assert_eq!(redis.ask("GET k"), Reply::bulk("newer"));
    assert_eq!(redis.ask("RD.SIBLINGS"), Reply::Array(vec![Reply::bulk("k"), Reply::Number(2)]));
    // Changing the TTL must not lose a sibling.
    assert_eq!(redis.ask("EXPIRE k 100"), Reply::Number(1));
    assert_eq!(
        (redis.ask("TTL k"), redis.ask("GET k")),
        (Reply::Number(100), Reply::bulk("newer"))
    );
    let both = redis.ask("RD.GET k");
    assert_eq!(both.field("values").items().len(), 2);
    assert_eq!(values(&get(&native, "k", Level::Quorum).unwrap()), ["newer", "older"]);

    let context = both.field("context").text();
    let written = redis.ask(&format!("RD.SET k merged CONTEXT {context} LEVEL all"));
    assert_eq!(written.field("siblings"), &Reply::Number(1));
    assert_eq!(values(&get(&native, "k", Level::One).unwrap()), ["merged"]);
}

#[test]
fn large_and_odd_commands_are_read_whole_or_refused() {
    let cluster = Cluster::start(&[1]);
    let mut redis = Redis::to(cluster.addrs[0]);
    let all: Vec<u8> = (0..=255).collect();
    redis.send(&[b"SET", &all, &all]);
    redis.send(&[b"GET", &all]);
    assert_eq!((redis.reply(), redis.reply()), (Reply::Simple("OK".to_owned()), Reply::Bulk(all)));

    // Larger than the buffer into which sockets are read, as one argument and as many.
    let large = vec![b'v'; 8 << 20];
    redis.send(&[b"SET", b"large", &large]);
    assert_eq!(redis.reply(), Reply::Simple("OK".to_owned()));
    assert_eq!(redis.ask("STRLEN large"), Reply::Number(8 << 20));
    let names: Vec<_> = (0..2_000).map(|number| format!("many{number}")).collect();
    let value = vec![b'v'; 1_000];
    let mut many: Vec<&[u8]> = vec![b"MSET"];
    names.iter().for_each(|name| many.extend([name.as_bytes(), &value]));
    redis.send(&many);
    assert_eq!(redis.reply(), Reply::Simple("OK".to_owned()));
    let mut many: Vec<&[u8]> = vec![b"EXISTS"];
    many.extend(names.iter().map(|name| name.as_bytes()));
    redis.send(&many);
    assert_eq!(redis.reply(), Reply::Number(2_000));

    // The rest of the input is invalid, but the earlier commands still get their replies.
    redis.send(&[b"GET", b"many0"]);
    redis.send_raw(b"*2\r\n$3\r\nGET\r\n$99999999\r\n");
    assert_eq!(redis.reply(), Reply::Bulk(value));
    assert!(redis.reply().text().starts_with("ERR Protocol error"));
    assert!(redis.is_closed());

    let mut typed = Redis::to(cluster.addrs[0]);
    typed.send_raw(b"SET k \"two words\"\r\n\r\nget k\n");
    assert_eq!(
        (typed.reply(), typed.reply()),
        (Reply::Simple("OK".to_owned()), Reply::bulk("two words"))
    );
}

#[test]
fn a_closed_front_says_so_in_the_language_of_the_caller() {
    let directory = tempfile::tempdir().unwrap();
    let start = |fronts| {
        let config = NodeConfig {
            listen: free_addr(),
            fronts,
            pages: Some(directory.path().to_owned()),
            ..node_config(directory.path().join(format!("{fronts:?}")))
        };
        start_node(config)
    };
    let closed = start(Fronts { native: false, http: false, redis: false });
    let refused = Redis::to(closed.addr()).ask("PING").text();
    assert!(refused.contains("does not speak the Redis protocol"), "{refused}");
    let answer = super::http::Http::to(closed.addr()).ask("GET /", &[], b"");
    assert_eq!(answer.status, 403, "{answer:?}");
    let endpoint = [closed.addr().to_string()];
    let options = client_options();
    let refused = ringdove::rt::block_on(ringdove::client::Client::open(&endpoint, options, None));
    assert!(refused.unwrap_err().to_string().contains("takes no clients of the native protocol"));

    let open = start(Fronts { native: false, ..Fronts::default() });
    crate::wait_until_serving(&open);
    assert_eq!(Redis::to(open.addr()).ask("SET k v").text(), "OK");
}

#[test]
fn a_client_that_closes_its_side_gets_all_replies() {
    let cluster = Cluster::start(&[2, 1]);
    for _ in 0..20 {
        let mut redis = Redis::to(cluster.addrs[1]);
        // The second command waits for the first, and is read from memory when the socket has
        // ended.
        redis.send_raw(b"SET k v GET\r\nGET k\r\nPING\r\nGET");
        redis.0.get_ref().shutdown(Shutdown::Write).unwrap();
        redis.reply();
        assert_eq!(
            (redis.reply(), redis.reply()),
            (Reply::bulk("v"), Reply::Simple("PONG".to_owned()))
        );
        assert!(redis.is_closed());
    }
}

#[test]
fn half_a_command_costs_nothing_until_the_rest_comes() {
    let cluster = Cluster::start(&[1]);
    let mut redis = Redis::to(cluster.addrs[0]);
    redis.send_raw(b"ECHO ");
    std::thread::sleep(Duration::from_millis(100));
    let reads_of = |cluster: &Cluster| cluster.nodes[0].as_ref().unwrap().metrics().reads;
    let before = reads_of(&cluster);
    std::thread::sleep(Duration::from_millis(200));
    let reads = reads_of(&cluster) - before;
    assert!(reads < 100, "the socket was read {reads} times although nothing came");
    redis.send_raw(b"hello\r\n");
    assert_eq!(redis.reply(), Reply::bulk("hello"));
}

#[test]
fn many_large_values_can_be_read_at_once() {
    let cluster = Cluster::shared();
    let mut redis = cluster.redis(cluster.addrs[0]);
    let value = vec![b'v'; 1 << 20];
    redis.send(&[b"SET", b"large", &value]);
    assert_eq!(redis.reply(), Reply::Simple("OK".to_owned()));
    for _ in 0..2 {
        (0..100).for_each(|_| redis.send(&[b"GET", b"large"]));
        (0..100).for_each(|_| assert!(redis.reply() == Reply::Bulk(value.clone())));
        // After small answers, too.
        (0..100).for_each(|_| assert_eq!(redis.ask("GET none"), Reply::Null));
    }
}

#[test]
fn a_transaction_with_a_refused_command_changes_nothing() {
    let cluster = Cluster::start(&[1]);
    let mut redis = Redis::to(cluster.addrs[0]);
    redis.send_raw(b"MULTI\r\nSET k v\r\nLPUSH list v\r\nEXEC\r\nGET k\r\n");
    let replies: Vec<_> = (0..5).map(|_| redis.reply()).collect();
    assert_eq!([replies[0].text(), replies[1].text()], ["OK", "QUEUED"]);
    assert!(replies[2].text().starts_with("ERR") && replies[3].text().starts_with("EXECABORT"));
    assert_eq!(replies[4], Reply::Null);
    assert_eq!(redis.ask("EXEC").text(), "ERR EXEC without MULTI");
}
