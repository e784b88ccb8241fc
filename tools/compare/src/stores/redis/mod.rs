//! Redis: a leader with two replicas, or a cluster of such groups. Writes wait for one replica, and
//! reads ask the leader alone.

mod cluster;

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use super::{Cluster, Environment, Missing, loopback};
use crate::Fallible;
use crate::load::{Polled, Protocol, Work};
use crate::options::{RedisCommand, Store};
use crate::process::{Process, is_installed, wait_until};
use crate::stores::victim::{Front, Victim};

const PROGRAM: &str = "redis-server";

pub fn missing() -> Fallible<Option<Missing>> {
    let is_there = is_installed(Path::new(PROGRAM), "--version")?;
    Ok((!is_there).then(|| Missing::new(PROGRAM, "apt-get install redis-server")))
}

pub fn start(env: &mut Environment<'_>, synced: bool) -> Fallible<Cluster> {
    let ports = env.ports.take_several(env.nodes)?;
    let (mut servers, mut cluster_nodes) = (Vec::new(), Vec::new());
    for &port in &ports {
        let home = env.home.join(format!("redis-{port}"));
        let mut command = Command::new(PROGRAM);
        command.args(["--bind", "127.0.0.1", "--port", &port.to_string(), "--save", ""]);
        command.args(["--appendonly", "yes", "--appendfsync"]);
        command.arg(if synced { "always" } else { "everysec" });
        // A rewrite of the append-only file would disturb whichever measurement it fell into.
        command.args(["--auto-aof-rewrite-percentage", "0", "--repl-diskless-sync-delay", "0"]);
        if ports.len() > 3 {
            let bus = env.ports.take()?;
            command.args(["--cluster-enabled", "yes", "--cluster-port", &bus.to_string()]);
            // Otherwise a replica moves to a leader whose own replicas have not joined yet.
            command.args(["--cluster-allow-replica-migration", "no"]);
            cluster_nodes.push((loopback(port), bus));
        } else if port != ports[0] {
            command.args(["--replicaof", "127.0.0.1", &ports[0].to_string()]);
        }
        servers.push(Process::start(&mut command, &home)?);
    }
    if !cluster_nodes.is_empty() {
        cluster::form(&cluster_nodes, &mut servers)?;
    }
    let leaders = Vec::from_iter(ports.iter().step_by(3).map(|port| loopback(*port)));
    for (at, leader) in leaders.iter().enumerate() {
        let mut keys = (0..).map(super::key);
        let key = keys.find(|key| cluster::leader_of(key, leaders.len()) == at).expect("endless");
        let has_replicas = || Ok(replicas(*leader, &key).unwrap_or(0) == 2);
        wait_until("each leader of Redis has two replicas", &mut servers, has_replicas)?;
    }
    let protocol = Redis { waits: true, leaders: leaders.len() };
    let client = || Polled { addrs: leaders.clone(), protocol };
    let front = Front::of(Store::Redis.name(), leaders[0], move || protocol);
    let victims = move || {
        let victim = |role, server| Victim { role, server, fronts: vec![front.clone()] };
        Ok(vec![victim("a follower", 2), victim("the leader", 0)])
    };
    Ok(Cluster {
        victims: Some(Box::new(victims)),
        commands: Some(client()),
        ..Cluster::new(Store::Redis, synced, servers, client())
    })
}

/// How many replicas have received a write of this key within a moment.
fn replicas(addr: SocketAddr, key: &[u8]) -> Fallible<i64> {
    let mut stream = connect(addr)?;
    ask(&mut stream, &[b"SET", key, b"1"])?;
    match ask(&mut stream, &[b"WAIT", b"2", b"100"])? {
        (Reply::Number(replicas), _) => Ok(replicas),
        (other, _) => Err(format!("Redis answered {other:?}").into()),
    }
}

fn connect(addr: SocketAddr) -> Fallible<TcpStream> {
    let stream = TcpStream::connect(addr)?;
    stream.set_read_timeout(Some(Duration::from_secs(2)))?;
    Ok(stream)
}

/// Sends a command, and returns its reply with the bytes of its value.
fn ask(stream: &mut TcpStream, words: &[&[u8]]) -> Fallible<(Reply, Vec<u8>)> {
    let mut out = Vec::new();
    command(&mut out, words);
    stream.write_all(&out)?;
    let (mut unread, mut buffer) = (Vec::new(), [0; 256]);
    loop {
        let read = stream.read(&mut buffer)?;
        if read == 0 {
            return Err("Redis closed the connection".into());
        }
        unread.extend_from_slice(&buffer[..read]);
        if let Some((bytes, reply)) = reply(&unread)? {
            let (end, length) = (bytes - 2, if let Reply::Value(it) = reply { it } else { 0 });
            return Ok((reply, unread[end - length..end].to_vec()));
        }
    }
}

pub fn command(out: &mut Vec<u8>, words: &[&[u8]]) {
    out.extend_from_slice(format!("*{}\r\n", words.len()).as_bytes());
    for word in words {
        out.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
        out.extend_from_slice(word);
        out.extend_from_slice(b"\r\n");
    }
}

#[derive(Debug, PartialEq, Eq)]
pub enum Reply {
    Text,
    Number(i64),
    /// The length of a value.
    Value(usize),
    Nothing,
    /// The start of an array. Its elements follow as replies of their own.
    Array,
}

/// Parses the first reply and its length, once it is complete. An error reply becomes an `Err`.
pub fn reply(unread: &[u8]) -> Fallible<Option<(usize, Reply)>> {
    let Some(end) = unread.windows(2).position(|pair| pair == b"\r\n") else { return Ok(None) };
    let line = std::str::from_utf8(&unread[..end])?;
    let after = end + 2;
    let Some(kind) = line.chars().next() else { return Err("Redis sent an empty line".into()) };
    let rest = &line[kind.len_utf8()..];
    let reply = match kind {
        '+' => Reply::Text,
        '*' => Reply::Array,
        ':' => Reply::Number(rest.parse()?),
        '$' if rest == "-1" => Reply::Nothing,
        '$' => {
            let length: usize = rest.parse()?;
            let whole = after + length + 2;
            return Ok((unread.len() >= whole).then_some((whole, Reply::Value(length))));
        }
        '-' => return Err(format!("Redis answered {rest}").into()),
        _ => return Err(format!("Redis sent an unknown reply: {line}").into()),
    };
    Ok(Some((after, reply)))
}

/// The Redis protocol.
#[derive(Clone, Copy)]
pub struct Redis {
    /// Whether each batch of writes ends with `WAIT`.
    waits: bool,
    /// How many nodes share the keys.
    leaders: usize,
}

impl Redis {
    /// Ringdove's replies need no `WAIT`, and each of its nodes takes every key.
    pub const RINGDOVE: Redis = Redis { waits: false, leaders: 1 };
}

/// The key of a command. Each type has keys of its own.
fn key_of(command: RedisCommand, number: u32) -> [u8; 16] {
    let mut key = super::key(if command == RedisCommand::HotIncr { 0 } else { number });
    key[0] += command.writer() as u8;
    key
}

fn command_of(work: &Work<'_>) -> RedisCommand {
    work.command.unwrap_or(if work.write { RedisCommand::Set } else { RedisCommand::Get })
}

impl Protocol for Redis {
    fn node_of(&self, work: &Work<'_>, key: u32) -> usize {
        cluster::leader_of(&key_of(command_of(work), key), self.leaders)
    }

    fn requests(&mut self, work: &Work<'_>, keys: &[u32], out: &mut Vec<u8>) -> Fallible<usize> {
        let chosen = command_of(work);
        for key in keys {
            let key = key_of(chosen, *key);
            // Redis does not replicate a write that changes nothing, so each member is a new one.
            let member = || rand::random::<u64>().to_be_bytes();
            match chosen {
                RedisCommand::Set => command(out, &[b"SET", &key, work.value]),
                RedisCommand::Get => command(out, &[b"GET", &key]),
                RedisCommand::Incr | RedisCommand::HotIncr => command(out, &[b"INCR", &key]),
                RedisCommand::Hset => command(out, &[b"HSET", &key, b"field", work.value]),
                RedisCommand::Hget => command(out, &[b"HGET", &key, b"field"]),
                RedisCommand::Sadd => command(out, &[b"SADD", &key, &member()]),
                RedisCommand::Zadd => command(out, &[b"ZADD", &key, b"1", &member()]),
            }
        }
        let waits = work.write && self.waits;
        if waits {
            command(out, &[b"WAIT", b"1", b"10000"]);
        }
        Ok(keys.len() + usize::from(waits))
    }

    fn reply(&self, work: &Work<'_>, unread: &[u8]) -> Fallible<Option<usize>> {
        let Some((bytes, reply)) = reply(unread)? else { return Ok(None) };
        let is_success = match reply {
            Reply::Text => work.write,
            // `HSET` of a field that exists replies 0.
            Reply::Number(0) => command_of(work) == RedisCommand::Hset,
            Reply::Number(_) => work.write,
            Reply::Value(length) => !work.write && length == work.value.len(),
            Reply::Nothing | Reply::Array => false,
        };
        if is_success { Ok(Some(bytes)) } else { Err(format!("Redis answered {reply:?}").into()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REDIS: Redis = Redis { waits: true, leaders: 1 };

    #[test]
    fn reads_replies_only_when_they_are_complete() {
        let replies: [(&[u8], Reply); 5] = [
            (b"+OK\r\n", Reply::Text),
            (b":2\r\n", Reply::Number(2)),
            (b"$5\r\nv\r\nlu\r\n", Reply::Value(5)),
            (b"$0\r\n\r\n", Reply::Value(0)),
            (b"$-1\r\n", Reply::Nothing),
        ];
        for (bytes, awaited) in replies {
            for end in 0..bytes.len() {
                assert_eq!(reply(&bytes[..end]).unwrap(), None);
            }
            let more = [bytes, b"+OK\r\n"].concat();
            assert_eq!(reply(&more).unwrap(), Some((bytes.len(), awaited)));
        }
    }

    #[test]
    fn fails_on_errors_and_on_what_is_no_reply() {
        let error = reply(b"-NOREPLICAS not enough\r\n").unwrap_err();
        assert_eq!(error.to_string(), "Redis answered NOREPLICAS not enough");
        for bytes in [&b"\r\n"[..], b"!x\r\n", b":x\r\n", b"$-2\r\n", b"\xff\r\n"] {
            assert!(reply(bytes).is_err());
        }
    }

    #[test]
    fn counts_a_write_only_when_a_replica_has_it() {
        let write = Work { write: true, command: None, value: b"v" };
        assert_eq!(REDIS.reply(&write, b":1\r\n").unwrap(), Some(4));
        assert!(REDIS.reply(&write, b":0\r\n").is_err());
        let read = Work { write: false, command: None, value: b"v" };
        assert_eq!(REDIS.reply(&read, b"$1\r\nv\r\n").unwrap(), Some(7));
        assert!(REDIS.reply(&read, b"$-1\r\n").is_err());
    }
}
