//! The options of the command, and the checks that clap does not make.

use std::path::PathBuf;

use clap::{Parser, Subcommand, ValueEnum};

use crate::null_node::NullNode;

/// Measure Ringdove and other stores in turns, and write a table and a plot
#[derive(Debug, Parser)]
#[command(version, args_conflicts_with_subcommands = true)]
pub struct Options {
    #[command(subcommand)]
    pub hidden: Option<Hidden>,
    /// Stores to measure; ratios compare each with the first
    #[arg(long, value_name = "NAME,…", value_delimiter = ',', default_value = ALL)]
    pub stores: Vec<Store>,
    /// Numbers of nodes of each store, as multiples of 3. Each key has three replicas
    #[arg(long, value_name = "N,…", value_delimiter = ',', default_value = "3",
        value_parser = nodes)]
    pub nodes: Vec<u8>,
    /// Send each put and get to a replica of its key, and not to one node that forwards it
    #[arg(long, conflicts_with_all = ["commands", "conditional"])]
    pub routed: bool,
    /// The ways in which gets are sent to Ringdove
    #[arg(long, value_name = "NAME,…", value_delimiter = ',', default_value = "quorum",
        conflicts_with_all = ["commands", "conditional"])]
    pub reads: Vec<Read>,
    /// Measure writes that are synced to disk before the answer, later, or both
    #[arg(long, value_name = "yes,no", value_delimiter = ',', default_value = "yes,no")]
    pub synced: Vec<Synced>,
    /// Measure these Redis commands, on the stores that have them, in place of puts and gets
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    pub commands: Vec<RedisCommand>,
    /// Measure these conditional writes, on the stores that have them, in place of puts and gets
    #[arg(long, value_name = "NAME,…", value_delimiter = ',',
        conflicts_with_all = ["commands", "synced", "keys"])]
    pub conditional: Vec<Conditional>,
    /// Send all conditional writes to one node of a store, instead of spreading the connections
    #[arg(long, requires = "conditional")]
    pub one_node: bool,
    /// Measure the latency under a light load while one node pauses for 200 ms in each second
    #[arg(long, conflicts_with_all = ["nodes", "routed", "reads", "synced", "commands",
        "conditional", "pipes", "rounds", "json", "svg"])]
    pub pauses: bool,
    /// How long a store may adapt to the pauses before the measurement begins
    #[arg(long, value_name = "S", default_value = "10", value_parser = seconds, requires = "pauses")]
    pub adapt: f64,
    /// Sizes of values
    #[arg(long, value_name = "N,…", value_delimiter = ',', default_value = "100",
        value_parser = clap::value_parser!(u32).range(1..=1_048_576))]
    pub bytes: Vec<u32>,
    /// Numbers of connections
    #[arg(long, value_name = "N,…", value_delimiter = ',', default_value = "64",
        value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub connections: Vec<u16>,
    /// Numbers of requests that a connection sends at once before it awaits all answers
    #[arg(long, value_name = "N,…", value_delimiter = ',', default_value = "1,16",
        value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub pipes: Vec<u16>,
    /// Number of keys; fewer, if their values took more than 256 MiB
    #[arg(long, value_name = "N", default_value = "100000",
        value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    pub keys: u32,
    /// How often each store gets its turn
    #[arg(long, value_name = "N", default_value = "3",
        value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub rounds: u16,
    /// Length of a measurement
    #[arg(long, value_name = "S", default_value = "1", value_parser = seconds)]
    pub seconds: f64,
    /// The program of Ringdove
    #[arg(long, value_name = "PATH", env = "RINGDOVE", default_value = "target/dist/ringdove")]
    pub ringdove: PathBuf,
    /// Where the files of Cassandra are kept for the next time
    #[arg(long, value_name = "DIR", default_value = "target/cassandra")]
    pub cassandra: PathBuf,
    /// Leave out stores whose program is missing
    #[arg(long)]
    pub skip_missing: bool,
    /// Where the stores keep their data meanwhile; must be on a disk
    #[arg(long, value_name = "DIR", default_value = ".")]
    pub data: PathBuf,
    /// Write all runs to this file
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
    /// Write the plot to this file
    #[arg(long, value_name = "FILE")]
    pub svg: Option<PathBuf>,
}

const ALL: &str = "ringdove,redis,etcd,cassandra,null";

/// Hidden subcommands, which the tool runs as child processes.
#[derive(Debug, Subcommand)]
pub enum Hidden {
    /// A node of the null store
    #[command(hide = true)]
    NullNode(NullNode),
}

/// A store that can be measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Store {
    Ringdove,
    Redis,
    Etcd,
    Cassandra,
    Null,
}

impl Store {
    /// The name in the table and in options.
    pub fn name(self) -> &'static str {
        match self {
            Store::Ringdove => "ringdove",
            Store::Redis => "redis",
            Store::Etcd => "etcd",
            Store::Cassandra => "cassandra",
            Store::Null => "null",
        }
    }
}

/// A way to send a get to Ringdove.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Read {
    /// The native protocol, at quorum
    Quorum,
    /// The native protocol, at level one
    One,
    /// The Redis protocol, at quorum
    Redis,
    /// HTTP, at quorum
    Http,
}

/// A Redis command that can be measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum RedisCommand {
    Set,
    Get,
    Incr,
    /// `INCR` of one key
    HotIncr,
    Hset,
    Hget,
    Sadd,
    Zadd,
}

impl RedisCommand {
    /// The name in the table and in options.
    pub fn name(self) -> &'static str {
        match self {
            RedisCommand::Set => "set",
            RedisCommand::Get => "get",
            RedisCommand::Incr => "incr",
            RedisCommand::HotIncr => "hot-incr",
            RedisCommand::Hset => "hset",
            RedisCommand::Hget => "hget",
            RedisCommand::Sadd => "sadd",
            RedisCommand::Zadd => "zadd",
        }
    }

    /// The command that creates the keys of this one. It is this command if that writes.
    pub fn writer(self) -> Self {
        match self {
            RedisCommand::Get => RedisCommand::Set,
            RedisCommand::Hget => RedisCommand::Hset,
            writes => writes,
        }
    }
}

/// A workload of conditional writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Conditional {
    /// Compare-and-set of keys that each connection has to itself
    Cas,
    /// Compare-and-set of one key, repeated until it succeeds
    HotCas,
    /// The same, with a random pause and a read before each attempt
    HotJitter,
    /// A script that reads and writes one key
    HotScript,
    /// A transaction that compares and sets two keys, in one slot of Ringdove
    SerialPair,
    /// The same across slots
    TaggedPair,
}

impl Conditional {
    /// The name in the table and in options.
    pub fn name(self) -> &'static str {
        match self {
            Conditional::Cas => "cas",
            Conditional::HotCas => "hot-cas",
            Conditional::HotJitter => "hot-jitter",
            Conditional::HotScript => "hot-script",
            Conditional::SerialPair => "serial-pair",
            Conditional::TaggedPair => "tagged-pair",
        }
    }

    /// Whether all connections compete for one key.
    pub fn is_hot(self) -> bool {
        self != Conditional::Cas && !self.is_pair()
    }

    /// Whether each counter is kept in two keys, which a transaction changes together.
    pub fn is_pair(self) -> bool {
        matches!(self, Conditional::SerialPair | Conditional::TaggedPair)
    }
}

/// Whether a write is on the disk before its answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Synced {
    Yes,
    No,
}

fn nodes(text: &str) -> Result<u8, String> {
    match text.parse::<u8>() {
        Ok(nodes @ 3..=24) if nodes.is_multiple_of(3) => Ok(nodes),
        _ => Err("give a multiple of 3, up to 24".to_owned()),
    }
}

fn seconds(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(seconds) if (0.01..=3600.0).contains(&seconds) => Ok(seconds),
        _ => Err("give a number from 0.01 to 3600".to_owned()),
    }
}

/// The list without repetitions, in its order.
pub fn distinct<T: Copy + PartialEq>(list: &[T]) -> Vec<T> {
    let mut distinct = Vec::new();
    for item in list {
        if !distinct.contains(item) {
            distinct.push(*item);
        }
    }
    distinct
}
