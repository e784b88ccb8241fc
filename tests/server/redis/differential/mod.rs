//! The same random commands go to five nodes and to a real Redis, and the replies are compared.
//!
//! To cover a new command, add an entry to `commands.rs`. If its reply is meant to differ from that
//! of Redis, add the reason to `differences.rs`.

mod commands;
mod differences;
mod events;
mod introspection;
#[cfg(feature = "lua")]
mod lua;
mod races;
mod watched;

use std::collections::BTreeSet;
use std::fmt;
use std::io::{BufRead, Read};
use std::net::{SocketAddr, TcpStream};
use std::process::{Child, Stdio};
use std::time::Instant;

use rand::RngExt;
use ringdove_protocol::testing::histories;

use super::{Redis, encoded};
use crate::{Cluster, eventually, free_addr};
use commands::{Bucket, Generator};

/// A command's name and arguments.
type Command = Vec<Vec<u8>>;

/// The batches of commands on one connection.
const BATCHES: usize = 25;
/// How many commands a batch may have. They are all sent before a reply is read.
const BATCH_SIZES: [usize; 6] = [1, 1, 1, 4, 20, 80];
/// The ways in which a connection ends, one after the other: `QUIT`, and bytes that are no command.
const ENDINGS: [&str; 6] =
    ["QUIT", "*x", "*1\r\nPING", "*1\r\n$-1", "ECHO \"open", "ECHO 'closed'early"];

/// A reply as it was sent, with the types of both versions of the protocol.
#[derive(Clone, PartialEq, Eq)]
struct Raw {
    /// The first byte, which gives the type.
    kind: u8,
    /// The text or bytes of a simple reply.
    bytes: Vec<u8>,
    /// The parts of an aggregate. In a map, names and values take turns.
    items: Vec<Raw>,
}

impl Raw {
    fn read(from: &mut Redis) -> Self {
        let mut line = Vec::new();
        from.0.read_until(b'\n', &mut line).unwrap();
        let whole = line.strip_suffix(b"\r\n").and_then(<[u8]>::split_first);
        let (&kind, rest) = whole.unwrap_or_else(|| panic!("no reply: {}", line.escape_ascii()));
        let (mut bytes, mut items) = (Vec::new(), Vec::new());
        match (kind, String::from_utf8_lossy(rest).parse::<usize>()) {
            (b'$' | b'=', Ok(len)) => {
                bytes.resize(len + 2, 0);
                from.0.read_exact(&mut bytes).unwrap();
                assert_eq!(bytes.split_off(len), b"\r\n");
            }
            (b'*' | b'~', Ok(len)) => items.extend((0..len).map(|_| Raw::read(from))),
            (b'%', Ok(len)) => items.extend((0..2 * len).map(|_| Raw::read(from))),
            // The null of version 2 must not look like a string.
            (b'$' | b'*', Err(_)) => return Raw { kind: b'_', bytes: line, items },
            _ => bytes.extend(rest),
        }
        Raw { kind, bytes, items }
    }

    fn is_null(&self) -> bool {
        self.kind == b'_'
    }
}

impl fmt::Debug for Raw {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", char::from(self.kind), self.bytes.escape_ascii())?;
        if self.items.is_empty() { Ok(()) } else { f.debug_list().entries(&self.items).finish() }
    }
}

/// A Redis on loopback that keeps nothing on its disk.
struct RealRedis {
    process: Child,
    addr: SocketAddr,
    _directory: tempfile::TempDir,
}

impl RealRedis {
    fn start() -> Self {
        let (addr, directory) = (free_addr(), tempfile::tempdir().unwrap());
        let process = std::process::Command::new("redis-server")
            .args(["--bind", "127.0.0.1", "--port", &addr.port().to_string()])
            .args(["--save", "", "--databases", "768"])
            .current_dir(&directory)
            .stdout(Stdio::null())
            .spawn()
            .expect("cannot run redis-server; .ci/programs installs it");
        let real = RealRedis { process, addr, _directory: directory };
        eventually("Redis listens", || TcpStream::connect(addr).map_err(|why| why.to_string()));
        real
    }
}

impl Drop for RealRedis {
    fn drop(&mut self) {
        // The process may already have ended.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// The first of these words, in capitals.
fn name_of(words: &[Vec<u8>]) -> String {
    words.first().map(|name| String::from_utf8_lossy(name).to_uppercase()).unwrap_or_default()
}

/// A command as a person types it.
fn inline(command: &Command) -> String {
    let word = |word: &Vec<u8>| match !word.is_empty() && word.iter().all(u8::is_ascii_alphanumeric)
    {
        true => word.escape_ascii().to_string(),
        false => format!("\"{}\"", word.escape_ascii()),
    };
    command.iter().map(word).collect::<Vec<_>>().join(" ")
}

/// One seed's commands, which begin with both servers empty.
struct Run {
    seed: u64,
    generator: Generator,
    began: Instant,
    /// All commands so far, to show how a difference came about.
    log: Vec<Command>,
    /// The commands of the latest transaction.
    queued: Vec<Command>,
}

impl Run {
    /// Sends commands to both servers and compares the replies. Returns the names of those that
    /// worked.
    fn batch(&mut self, sides: &mut [Redis; 2], commands: Vec<Command>) -> Vec<String> {
        let mut bytes = [Vec::new(), Vec::new()];
        for command in &commands {
            let is_short = command.iter().map(Vec::len).sum::<usize>() < 12_000;
            let is_inline = self.generator.rng.random_ratio(1, 5) && is_short;
            let gap = self.generator.pick(&["", "", "", "", "", "", "\r\n", "*0\r\n"]);
            for (bytes, command) in bytes.iter_mut().zip([command, &differences::stand_in(command)])
            {
                bytes.extend(gap.bytes());
                bytes.extend(if is_inline {
                    (inline(command) + "\r\n").into()
                } else {
                    encoded(command)
                });
            }
        }
        sides.iter_mut().zip(bytes).for_each(|(side, bytes)| side.send_raw(&bytes));
        let mut worked = Vec::new();
        for command in commands {
            let [ours, theirs] = sides.each_mut().map(Raw::read);
            let elapsed = self.began.elapsed();
            let compared = match (&*name_of(&command), ours.kind, theirs.kind) {
                ("EXEC", b'*', b'*') => {
                    differences::compare_transaction(&self.queued, &ours, &theirs, elapsed)
                }
                ("MULTI", b'+', _) if ours == theirs => {
                    self.queued.clear();
                    Ok(())
                }
                (_, b'+', _) if ours.bytes == b"QUEUED" && ours == theirs => {
                    self.queued.push(command.clone());
                    self.log.push(command);
                    continue;
                }
                _ => differences::compare(&command, &ours, &theirs, elapsed),
            };
            worked.extend((ours.kind != b'-').then(|| name_of(&command)));
            self.log.push(command);
            if let Err(why) = compared {
                let last = self.log.iter().skip(self.log.len().saturating_sub(40));
                let last: String =
                    last.map(|command| format!("{:.200}\n", inline(command))).collect();
                let seed = self.seed;
                panic!("seed {seed}, after\n{last}Ringdove: {ours:?}\nRedis:    {theirs:?}\n{why}");
            }
        }
        worked
    }
}

/// Deletes all keys of a server.
fn empty(addr: SocketAddr) {
    let mut redis = Redis::to(addr);
    for database in [0, 1, 255, 256, 512] {
        assert_eq!(redis.ask(&format!("SELECT {database}")).text(), "OK");
        assert_eq!(redis.ask("FLUSHDB").text(), "OK");
    }
}

#[test]
#[ignore = "needs redis-server"]
fn random_commands_have_the_replies_of_redis() {
    let (cluster, real) = (Cluster::start(&[1, 2, 4, 1, 1]), RealRedis::start());
    let (mut worked, mut endings) = (BTreeSet::new(), ENDINGS.iter().cycle());
    let seeds = |bucket, seeds| histories::some_of(seeds).map(move |seed| (bucket, seed));
    let runs = seeds(Bucket::Ordinary, 0..40).chain(seeds(Bucket::Serial, 100..110));
    for (bucket, seed) in runs.chain(seeds(Bucket::Tagged, 200..204)) {
        [cluster.addrs[0], real.addr].into_iter().for_each(empty);
        // Both have just answered it with OK. Few seeds may not draw it again.
        worked.insert("FLUSHDB".to_owned());
        let generator = Generator::new(seed, bucket);
        let mut run =
            Run { seed, generator, began: Instant::now(), log: Vec::new(), queued: Vec::new() };
        // Each node sees what was done through the one before.
        for (node, ending) in cluster.addrs.iter().zip(&mut endings) {
            let mut sides = [*node, real.addr].map(Redis::to);
            // This is the script that `EVALSHA` names.
            let load = ["SCRIPT", "LOAD", "return KEYS[1]"].map(Vec::from).into();
            worked.extend(run.batch(&mut sides, vec![load]));
            let database = [0, 256, 512][bucket as usize].to_string();
            run.batch(&mut sides, vec![vec!["SELECT".into(), database.into()]]);
            for _ in 0..BATCHES {
                let size = run.generator.pick(&BATCH_SIZES);
                let commands = (0..size).flat_map(|_| run.generator.commands()).collect();
                worked.extend(run.batch(&mut sides, commands));
            }
            let [ours, theirs] = sides.map(|mut side| {
                side.send_raw(format!("{ending}\r\n").as_bytes());
                (Raw::read(&mut side), side.is_closed())
            });
            assert_eq!(ours, theirs, "seed {seed}: {ending:?}");
            worked.extend((ours.0.kind != b'-').then(|| (*ending).to_owned()));
        }
    }
    let supported = Redis::to(cluster.addrs[0]).ask("COMMAND LIST");
    let supported = supported.items().iter().map(|name| name.text().to_uppercase());
    let compared = supported.filter(|name| !differences::FAILOVER_COMMANDS.contains(&&**name));
    let compared = compared.filter(|name| !differences::NEWER_COMMANDS.contains(&&**name));
    let compared = compared.filter(|name| !differences::MONITORING_COMMANDS.contains(&&**name));
    let untested: Vec<_> = compared.filter(|name| !worked.contains(name)).collect();
    assert!(untested.is_empty(), "{untested:?} never succeeded; add entries to commands.rs");
}

#[test]
#[ignore = "needs redis-server"]
fn the_manual_lists_each_command_of_redis_in_the_right_table() {
    let page = include_str!("../../../../src/docs/redis.md");
    let named_under = |heading: &str| -> BTreeSet<String> {
        let section = page.split("\n## ").find(|section| section.starts_with(heading)).unwrap();
        let cells = section.lines().filter_map(|row| row.strip_prefix("| ")?.split(" | ").next());
        let quoted = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2));
        quoted.filter(|command| !command.contains(' ')).map(str::to_owned).collect()
    };
    let supported = &named_under("Commands") | &named_under("In serial buckets");
    let refused = named_under("Not supported");
    let (cluster, real) = (Cluster::start(&[1]), RealRedis::start());
    let listed_by = |addr| -> BTreeSet<String> {
        let names =
            Vec::from_iter(Redis::to(addr).ask("COMMAND LIST").items().iter().map(|it| it.text()));
        let is_standard = |name: &&String| !name.contains(['|', '.']);
        names.iter().filter(is_standard).map(|name| name.to_uppercase()).collect()
    };
    assert_eq!(supported, listed_by(cluster.addrs[0]));
    assert_eq!(&(&listed_by(real.addr) - &supported) - &refused, BTreeSet::new());
    let mut redis = Redis::to(cluster.addrs[0]);
    for name in refused {
        let reply = redis.ask(&name).text();
        assert!(reply.starts_with(&format!("ERR {name} is not supported: ")), "{reply}");
    }
}
