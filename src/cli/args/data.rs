//! The arguments of the commands about keys.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use ringdove_protocol::key::DEFAULT_BUCKET;
use ringdove_protocol::wire::{Condition, Consistency, Level};

use super::moment;
use super::serial::{self, ConditionArgs, GetLevel};
use super::{positive_duration, switch};
use crate::render::words::parse_ttl;

/// Names one key.
#[derive(Debug, Clone, Args)]
pub(crate) struct KeyArgs {
    /// The key, 1 byte to 4 KiB
    #[arg(value_name = "KEY")]
    pub key: OsString,
    #[command(flatten)]
    pub encoding: KeyEncoding,
    #[command(flatten)]
    pub bucket: BucketArgs,
}

/// How a key is encoded on the command line.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct KeyEncoding {
    /// KEY is in base64, for keys with bytes that cannot be typed
    #[arg(long)]
    pub key_base64: bool,
}

/// Names one bucket.
#[derive(Debug, Clone, Args)]
pub(crate) struct BucketArgs {
    /// The bucket that the key is in: 1 to 64 of a-z A-Z 0-9 . _ -, or json:NAME, serial:NAME or tagged:NAME [default: default]
    #[arg(short, long, value_name = "NAME", env = "RINGDOVE_BUCKET", hide_env = true)]
    pub bucket: Option<String>,
}

impl BucketArgs {
    /// The bucket's name.
    pub(crate) fn name(&self) -> &str {
        self.bucket.as_deref().unwrap_or(DEFAULT_BUCKET)
    }
}

/// How many replicas must answer a read.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct ReadArgs {
    /// How many replicas must answer: one, quorum, all or a number
    /// [default: the bucket's policy, or quorum]
    #[arg(
        short,
        long,
        value_name = "LEVEL",
        env = "RINGDOVE_READ_LEVEL",
        hide_env = true,
        value_parser = serial::plain_level
    )]
    pub read_level: Option<Level>,
}

/// How many replicas must have a write.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct WriteArgs {
    /// How many replicas must have the write on disk: one, quorum, all or a number
    /// [default: the bucket's policy, or quorum]
    #[arg(short, long, value_name = "LEVEL", env = "RINGDOVE_WRITE_LEVEL", hide_env = true)]
    pub write_level: Option<Level>,
    /// Require a replica even at level one or with --available, and not just a hint on another node
    #[arg(long, env = "RINGDOVE_STRICT", hide_env = true, value_parser = switch)]
    pub strict: bool,
}

/// The options that reads and writes share.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct OptionArgs {
    /// Count only replicas in the zone of the node that is asked
    #[arg(long, env = "RINGDOVE_LOCAL", hide_env = true, value_parser = switch)]
    pub local: bool,
    /// If too few replicas are reachable for the level, go on with those that are
    #[arg(long, env = "RINGDOVE_AVAILABLE", hide_env = true, value_parser = switch)]
    pub available: bool,
}

impl ReadArgs {
    /// The level and the options of a read.
    pub(crate) fn with(self, OptionArgs { local, available }: OptionArgs) -> Consistency {
        Consistency { level: self.read_level, strict: false, local, available }
    }
}

impl WriteArgs {
    /// The level and the options of a write.
    pub(crate) fn with(self, OptionArgs { local, available }: OptionArgs) -> Consistency {
        Consistency { level: self.write_level, strict: self.strict, local, available }
    }
}

/// Whether a write is a retry.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct RetryArgs {
    /// Retry a write whose outcome is unknown, with the operation ID in the error, or in
    /// `operation` of -o json; all else must be the same. It does not take effect twice. If the
    /// first attempt had no effect, a retry without --context or --blind also replaces newer writes
    #[arg(
        long,
        value_name = "OPERATION",
        value_parser = operation_id
    )]
    pub retry: Option<u128>,
}

fn operation_id(text: &str) -> Result<u128, String> {
    match u128::from_str_radix(text, 16) {
        Ok(id) if id > 0 => Ok(id),
        Ok(_) | Err(_) => Err("an operation ID has 1 to 32 hexadecimal digits".to_owned()),
    }
}

/// Whether to wait for more than the level of a write.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct WaitArgs {
    /// Return only when every replica has the write
    #[arg(long, value_enum, value_name = "stable", hide_possible_values = true)]
    pub wait: Option<WaitUntil>,
    /// The longest that --wait waits; after that the command exits with 5
    #[arg(
        long,
        value_name = "TIME",
        env = "RINGDOVE_WAIT_TIME",
        hide_env = true,
        default_value = "1m",
        value_parser = positive_duration
    )]
    pub wait_time: Duration,
}

impl WaitArgs {
    /// How long to wait until every replica has the write; `None` without `--wait`.
    pub(crate) fn stable(&self) -> Option<Duration> {
        self.wait.map(|WaitUntil::Stable| self.wait_time)
    }
}

/// What to wait for after a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum WaitUntil {
    /// Every replica has it.
    Stable,
}

const GET_EXAMPLES: &str = "\
Examples:
  ringdove get cart/ann                 the value and nothing else: pipe it anywhere
  ringdove get cart/ann -r all          ask every replica
  ringdove get cart/ann -r serial       linearizable with the conditional writes
  ringdove get cart/ann --all           all values, if they conflict
  ringdove get cart/ann --at '10m ago'  what it was then, whatever its type
  ringdove get cart/ann -o json         values, dots, and the context and version to write with
  ringdove get --lines keys.txt         one key a line in, key<TAB>value out

If values conflict, the command lists them on standard error and exits with 4. If there is no
value, it exits with 3. A counter is printed as its sum. For a map, a set or a sorted set, the
command names the one that prints it, and exits with 7.";

/// The arguments of `get`.
#[derive(Debug, Clone, Args)]
#[command(
    after_help = GET_EXAMPLES,
    override_usage = "ringdove get [OPTIONS] <KEY>\n       \
                      ringdove get [OPTIONS] --lines <FILE|->"
)]
pub(crate) struct GetArgs {
    /// The key, 1 byte to 4 KiB
    #[arg(value_name = "KEY", required_unless_present = "lines", conflicts_with = "lines")]
    pub key: Option<OsString>,
    #[command(flatten)]
    pub encoding: KeyEncoding,
    #[command(flatten)]
    pub bucket: BucketArgs,
    /// How many replicas must answer: one, quorum, all or a number; or serial, for a linearizable
    /// read [default: the bucket's policy, or quorum]
    #[arg(short, long, value_name = "LEVEL", env = "RINGDOVE_READ_LEVEL", hide_env = true)]
    pub read_level: Option<GetLevel>,
    #[command(flatten)]
    pub options: OptionArgs,
    /// Wait until the replicas have all that this context covers, so that you read your own writes
    /// on any node
    #[arg(long, value_name = "CONTEXT", conflicts_with = "lines")]
    pub floor: Option<String>,
    /// If values conflict, print all, each on a line
    #[arg(long)]
    pub all: bool,
    /// Read the key as it was at this time: RFC 3339, or like '10m ago'. The bucket must keep history
    #[arg(long = "at", value_name = "TIME", value_parser = moment, conflicts_with_all = ["lines", "floor", "with_version"])]
    pub past: Option<u64>,
    /// Print the key's version, which --if-version takes, on a line before the value
    #[arg(long)]
    pub with_version: bool,
    /// Print only the context, which `put --context` takes. It covers the values that the key has now,
    /// so to change a value that you have read, take both from one `get -o json`
    #[arg(long, conflicts_with_all = ["lines", "all", "past", "with_version"])]
    pub only_context: bool,
    /// Read many keys, one a line, from a file or standard input
    #[arg(long, value_name = "FILE|-", conflicts_with_all = ["all", "with_version"])]
    pub lines: Option<PathBuf>,
    #[command(flatten)]
    pub many: LinesArgs,
}

impl GetArgs {
    /// The level and the options of a plain read; `None` for a serial read.
    pub(crate) fn consistency(&self) -> Option<Consistency> {
        let read_level = match self.read_level {
            Some(GetLevel::Serial) => return None,
            Some(GetLevel::Plain(level)) => Some(level),
            None => None,
        };
        Some(ReadArgs { read_level }.with(self.options))
    }
}

/// The format of the input of `--lines`, and how many lines are in flight at once.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct LinesArgs {
    /// With --lines: the file's format. tsv and csv may have cells in quotes, jsonl is what `get -o
    /// json` prints, and lines takes every byte after the first tab as the value [default: lines,
    /// or jsonl if line 1 is an object]
    #[arg(long, value_enum, value_name = "tsv|csv|jsonl|lines", hide_possible_values = true)]
    pub format: Option<LinesFormat>,
    /// With --lines: skip the first line. In tsv and csv it may name the columns `key`, `value`,
    /// and `ttl` or `expires_at`
    #[arg(long)]
    pub skip_header: bool,
    /// With --lines: skip the lines before this one, to go on with a load that stopped
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub from_line: Option<u64>,
    /// With --lines: how many requests are sent at once
    #[arg(
        long,
        value_name = "N",
        env = "RINGDOVE_IN_FLIGHT",
        hide_env = true,
        default_value_t = IN_FLIGHT_DEFAULT,
        value_parser = clap::value_parser!(u16).range(1..=256)
    )]
    pub in_flight: u16,
}

/// The format of a file of keys and values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum LinesFormat {
    /// A key, a tab and a value a line; every byte stands for itself.
    Lines,
    /// Cells between tabs, in quotes where they must be.
    Tsv,
    /// Cells between commas or semicolons, in quotes where they must be.
    Csv,
    /// A JSON object a line.
    Jsonl,
}

const PUT_EXAMPLES: &str = "\
Examples:
  ringdove put greeting hello
  ringdove put photo - < dove.jpg                   the value from standard input
  ringdove put cart/ann '[\"tea\"]' -w all            on disk at every replica
  ringdove put cart/ann '[\"tea\"]' --context AQAB    replaces only what you had read
  ringdove put cart/ann '[\"tea\"]' --blind           replaces nothing, adds a sibling
  ringdove put session/ann open --ttl 90s           gone after 90 seconds
  ringdove put cart/ann '[\"tea\"]' --wait stable     returns when every replica has it
  ringdove put user/ann 17 --if-absent              exits with 9 if the key exists
  ringdove put stock 4 --if-value 5                 compare and set
  ringdove put --lines words.tsv                    many: one key<TAB>value a line
  ringdove put --lines words.csv --format csv --skip-header

Without --context or --blind, put replaces the values on the replicas that it reaches. If all writes
are at quorum, that is every value that was acknowledged before it. A concurrent write
may be replaced, or may stay as a sibling. With --context, which `get -o json` prints, put never
replaces a value that you have not seen. In a bucket named json:NAME, concurrent writes are merged.

Of several conditional writes that race, only those succeed whose condition still holds. They need a
majority of the key's replicas. If the condition does not hold, the command exits with 9.

--lines reads UTF-8, UTF-16 with a byte order mark, any line ends, and gzip. A file that looks like
another format is refused before anything is written. Values keep their `expires_at` or `ttl`, and
those that have expired are counted and left out. Ctrl-C stops it and prints how many lines were
written.";

/// The default of `--in-flight`.
pub(crate) const IN_FLIGHT_DEFAULT: u16 = 128;

/// The arguments of `put`.
#[derive(Debug, Clone, Args)]
#[command(
    after_help = PUT_EXAMPLES,
    override_usage = "ringdove put [OPTIONS] <KEY> <VALUE|->\n       \
                      ringdove put [OPTIONS] --lines <FILE|->"
)]
pub(crate) struct PutArgs {
    /// The key, 1 byte to 4 KiB
    #[arg(value_name = "KEY", required_unless_present = "lines", conflicts_with = "lines")]
    pub key: Option<OsString>,
    /// The value, up to 8 MiB, or 1 MiB for a JSON document; `-` reads standard input
    #[arg(
        value_name = "VALUE|-",
        required_unless_present = "lines",
        conflicts_with = "lines",
        allow_negative_numbers = true
    )]
    pub value: Option<OsString>,
    #[command(flatten)]
    pub encoding: KeyEncoding,
    #[command(flatten)]
    pub bucket: BucketArgs,
    #[command(flatten)]
    pub level: WriteArgs,
    #[command(flatten)]
    pub options: OptionArgs,
    /// Replace only what this context covers; `get -o json` and `put -o json` print one. @FILE reads it from a file
    #[arg(
        long,
        value_name = "CONTEXT",
        conflicts_with_all = ["blind", "lines"]
    )]
    pub context: Option<String>,
    /// Print only the context of this write, which --context and `get --floor` take
    #[arg(long, conflicts_with_all = ["lines", serial::CONDITION])]
    pub only_context: bool,
    /// Replace nothing: the value becomes a sibling of the others
    #[arg(long, conflicts_with = serial::CONDITION)]
    pub blind: bool,
    /// Only if the key does not exist
    #[arg(long, group = serial::CONDITION, help_heading = serial::HEADING)]
    pub if_absent: bool,
    #[command(flatten)]
    pub condition: ConditionArgs,
    /// Delete the value after this time, by the clocks of the nodes. With --lines it replaces the
    /// expiries in the file
    #[arg(long, value_name = "TIME", value_parser = parse_ttl)]
    pub ttl: Option<Duration>,
    #[command(flatten)]
    pub retry: RetryArgs,
    #[command(flatten)]
    pub wait: WaitArgs,
    /// Write many keys, one key<TAB>value a line, from a file or standard input
    #[arg(long, value_name = "FILE|-", conflicts_with_all = ["wait", "retry"])]
    pub lines: Option<PathBuf>,
    #[command(flatten)]
    pub many: LinesArgs,
}

impl PutArgs {
    /// The condition, if one was given.
    pub(crate) fn chosen_condition(&self) -> Option<Condition> {
        self.if_absent.then_some(Condition::Absent).or_else(|| self.condition.chosen())
    }
}

const DELETE_EXAMPLES: &str = "\
Examples:
  ringdove delete cart/ann
  ringdove delete cart/ann --context AQAB   deletes only what you had read
  ringdove delete cart/ann --wait stable    returns when every replica has it
  ringdove delete job/7 --if-value done     exits with 9 if it has another value
  ringdove delete --lines old.txt           many: one key a line
  ringdove delete --prefix session/         counts the keys, and asks before it deletes them
  ringdove delete --prefix log/ --end log/2026

Without --context, delete removes the values on the replicas that it reaches. If all writes are
at quorum, that is every value that was acknowledged before it. A write on the other side
of a network split survives, and is back when the split heals.

With --wait stable the key is deleted at its level first. Then the command waits for every replica,
also for one that is down. If that takes longer than --wait-time, it names the replicas and exits
with 5; the key stays deleted.";

/// The arguments of `delete`.
#[derive(Debug, Clone, Args)]
#[command(
    after_help = DELETE_EXAMPLES,
    override_usage = "ringdove delete [OPTIONS] <KEY>\n       \
                      ringdove delete [OPTIONS] --lines <FILE|->\n       \
                      ringdove delete [OPTIONS] --prefix <PREFIX>"
)]
pub(crate) struct DeleteArgs {
    /// The key, 1 byte to 4 KiB
    #[arg(
        value_name = "KEY",
        required_unless_present_any = ["lines", "prefix"],
        conflicts_with_all = ["lines", "prefix"]
    )]
    pub key: Option<OsString>,
    #[command(flatten)]
    pub encoding: KeyEncoding,
    #[command(flatten)]
    pub bucket: BucketArgs,
    #[command(flatten)]
    pub level: WriteArgs,
    #[command(flatten)]
    pub options: OptionArgs,
    /// Delete only what this context covers
    #[arg(long, value_name = "CONTEXT", conflicts_with_all = ["lines", "prefix"])]
    pub context: Option<String>,
    #[command(flatten)]
    pub condition: ConditionArgs,
    #[command(flatten)]
    pub retry: RetryArgs,
    #[command(flatten)]
    pub wait: WaitArgs,
    /// Delete many keys, one a line, from a file or standard input
    #[arg(long, value_name = "FILE|-", conflicts_with_all = ["wait", "retry", "prefix"])]
    pub lines: Option<PathBuf>,
    /// Delete all keys of the bucket that begin with this. The command counts them first
    #[arg(
        long,
        value_name = "PREFIX",
        conflicts_with_all = ["wait", "retry", "key_base64", serial::CONDITION]
    )]
    pub prefix: Option<OsString>,
    /// With --prefix: only this key and later ones, in byte order
    #[arg(long, value_name = "KEY", requires = "prefix", conflicts_with_all = ["key", "lines"])]
    pub start: Option<OsString>,
    /// With --prefix: only keys before this one
    #[arg(long, value_name = "KEY", requires = "prefix", conflicts_with_all = ["key", "lines"])]
    pub end: Option<OsString>,
    /// With --prefix: do not ask
    #[arg(long)]
    pub yes: bool,
    #[command(flatten)]
    pub many: LinesArgs,
}
