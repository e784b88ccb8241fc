//! Arguments of the commands that go through all keys: `keys`, `export` and `import`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use ringdove_protocol::wire::KeyBounds;

use super::data::{BucketArgs, KeyEncoding, OptionArgs, ReadArgs, WriteArgs};
use super::moment;

const KEYS_EXAMPLES: &str = "\
Examples:
  ringdove keys                              all keys of the bucket `default`
  ringdove keys user/ -b carts               those of another bucket that begin with user/
  ringdove keys --limit 100                  the first 100
  ringdove keys --limit 100 --after user/7   the next 100
  ringdove keys --start 2026-03 --end 2026-04
  ringdove keys --all-buckets                lines of JSON, which name the bucket
  ringdove keys session/ -o json | ringdove get --lines -

Keys are sorted byte by byte, and nodes visit only those of the range. With --unsorted they come in
the order of the ring, which is faster for a whole bucket.

In JSON, `data_types` says what a key holds, unless it has only plain values.

A key is listed if a quorum of its replicas knows it. If there is no quorum, the command names the
members that do not answer, and exits with 5.";

/// The arguments of `keys`.
#[derive(Debug, Clone, Args)]
#[command(after_help = KEYS_EXAMPLES)]
pub(crate) struct KeysArgs {
    /// Only keys that begin with this
    #[arg(value_name = "PREFIX", default_value = "", hide_default_value = true)]
    pub prefix: OsString,
    #[command(flatten)]
    pub bucket: BucketArgs,
    /// List the keys of all buckets, as lines of JSON
    #[arg(long, conflicts_with = "after")]
    pub all_buckets: bool,
    /// List at most this many
    #[arg(long = "limit", value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub most: Option<u64>,
    /// List only keys behind this one
    #[arg(long, value_name = "KEY", conflicts_with = "unsorted")]
    pub after: Option<OsString>,
    #[command(flatten)]
    pub bounds: BoundArgs,
    #[command(flatten)]
    pub encoding: KeyEncoding,
    /// List keys in the order of the ring
    #[arg(long)]
    pub unsorted: bool,
    /// Continue a list at the cursor that it named
    #[arg(long, value_name = "CURSOR", value_parser = cursor)]
    pub from: Option<String>,
}

/// The bounds of a range of keys.
#[derive(Debug, Clone, Args)]
pub(crate) struct BoundArgs {
    /// Only this key and later ones, in byte order
    #[arg(long, value_name = "KEY")]
    pub start: Option<OsString>,
    /// Only keys before this one
    #[arg(long, value_name = "KEY")]
    pub end: Option<OsString>,
}

fn cursor(text: &str) -> Result<String, String> {
    let is_sorted = !text.is_empty() && KeyBounds::first_name(text).is_some();
    let is_cursor = is_sorted || text.parse::<u64>().is_ok();
    is_cursor
        .then(|| text.to_owned())
        .ok_or_else(|| "not a cursor that this command printed".to_owned())
}

const EXPORT_EXAMPLES: &str = "\
Examples:
  ringdove export > all.jsonl                  every key of every bucket
  ringdove export user/ -b carts > carts.jsonl
  ringdove export -b orders --start 2026-03 --end 2026-04
  ringdove export -b carts --at '1h ago'       a snapshot, from the bucket's history
  ringdove import all.jsonl                    writes them to this cluster, or to another one
  ringdove export --format resp | redis-cli --pipe

Each line is a key as `get -o json` prints it, with all conflicting values. Keys that are written
meanwhile may be in the export or not, unless --at is given. For a copy of a node as it is, use
`ringdove backup`.

Counters, maps, sets and sorted sets have a `data_type`. A large collection takes several lines.

With --format resp, the buckets `default` and `db1` to `db15` go to the databases of Redis. With
--bucket, any one bucket goes to the database that `redis-cli -n` selects. Other buckets, and keys
with siblings, are reported.";

/// The format of an export.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum ExportFormat {
    /// Lines of JSON, for `ringdove import`
    Jsonl,
    /// Redis commands, for `redis-cli --pipe`
    Resp,
}

/// How fast a command goes through many keys.
#[derive(Debug, Clone, Args)]
pub(crate) struct PaceArgs {
    /// How many requests are sent at once
    #[arg(
        long,
        value_name = "N",
        env = "RINGDOVE_IN_FLIGHT",
        hide_env = true,
        default_value_t = super::IN_FLIGHT_DEFAULT,
        value_parser = clap::value_parser!(u16).range(1..=256)
    )]
    pub in_flight: u16,
}

/// The arguments of `export`.
#[derive(Debug, Clone, Args)]
#[command(after_help = EXPORT_EXAMPLES)]
pub(crate) struct ExportArgs {
    /// Only keys that begin with this
    #[arg(value_name = "PREFIX", default_value = "", hide_default_value = true)]
    pub prefix: OsString,
    /// Only keys in this bucket
    #[arg(short, long, value_name = "NAME", env = "RINGDOVE_BUCKET", hide_env = true)]
    pub bucket: Option<String>,
    #[command(flatten)]
    pub level: ReadArgs,
    #[command(flatten)]
    pub options: OptionArgs,
    /// Continue an export at the cursor that it named
    #[arg(long, value_name = "CURSOR", value_parser = cursor)]
    pub from: Option<String>,
    #[command(flatten)]
    pub bounds: BoundArgs,
    /// Export the keys as they were at this time: RFC 3339, or like '10m ago'. Only buckets that keep
    /// history have such a snapshot
    #[arg(long = "at", value_name = "TIME", value_parser = moment)]
    pub past: Option<u64>,
    /// With --at: fail unless no write can change the snapshot any more. That needs all members
    #[arg(long = "final", requires = "past")]
    pub is_final: bool,
    /// What to print: jsonl for `ringdove import`, or resp for `redis-cli --pipe`
    #[arg(long, value_name = "FORMAT", default_value = "jsonl", hide_possible_values = true)]
    pub format: ExportFormat,
    #[command(flatten)]
    pub pace: PaceArgs,
}

const IMPORT_EXAMPLES: &str = "\
Examples:
  ringdove import all.jsonl                 what `ringdove export` printed
  ringdove import all.jsonl --replace       also the keys that have changed since
  ringdove import all.jsonl.gz              gzip is unpacked
  ringdove import - < all.jsonl
  ringdove import /srv/backups/monday       what `ringdove backup` made
  ringdove import /var/lib/ringdove.old     the data of a node that ran alone
  ringdove import redis://HOST --dry-run    what would not fit of a running Redis or Valkey
  ringdove import redis://HOST              copies it, also if it is a cluster
  ringdove import redis://HOST --verify     compares both sides

A key that exists with the same contents is unchanged. One with other contents is left alone and
named, and the command exits with 1. --skip-existing, --replace and --as-siblings ask for something
else. A key that was deleted since the export comes back.

A URL may be redis://USER:PASSWORD@HOST:PORT/DATABASE, or rediss:// for TLS. The password can also
be in REDISCLI_AUTH. Each database becomes the bucket that SELECT chooses for it.

Values expire when they would have in their old cluster. Those that have expired already are
counted and left out.

If an import does not finish, run it again: no value is doubled. If a large collection is left
incomplete, the command names it, says how to complete it, and does not exit with 0.

A backup holds the keys of one node. If the cluster had more members than replicas, import the
backup of each member.

A data directory is for a node that ran alone and then joined a cluster with a new directory. With
--skip-existing it may also be that of a removed member.";

/// The arguments of `import`.
#[derive(Debug, Clone, Args)]
#[command(
    after_help = IMPORT_EXAMPLES,
    override_usage = "ringdove import [OPTIONS] <FILE|->\n       \
                      ringdove import [OPTIONS] <DIRECTORY>\n       \
                      ringdove import [OPTIONS] <URL>"
)]
pub(crate) struct ImportArgs {
    /// Exported lines, a backup, the data directory of a node that does not run now, or the URL
    /// of a Redis server
    #[arg(value_name = "FILE|-|DIRECTORY|URL")]
    pub source: PathBuf,
    /// Do not name the keys that exist with other contents, and exit with 0 all the same
    #[arg(long, group = "existing")]
    pub skip_existing: bool,
    /// Replace the keys that exist with other contents
    #[arg(long, group = "existing")]
    pub replace: bool,
    /// With a file or a backup: add to the keys that exist. Values become siblings, and collections get the members that they lack
    #[arg(long, group = "existing")]
    pub as_siblings: bool,
    /// With a damaged backup: import what is readable; keys may be missing or have an older state
    #[arg(long)]
    pub salvage: bool,
    /// With a URL: copy its one database into this bucket
    #[arg(short = 'b', long = "bucket", value_name = "NAME")]
    pub into: Option<String>,
    /// With a URL: only report what would not fit, the disk space, and the commands that differ
    #[arg(long, conflicts_with_all = ["verify", "existing"])]
    pub dry_run: bool,
    /// With a URL: only compare the server and this cluster, and name each difference
    #[arg(long, conflicts_with = "existing")]
    pub verify: bool,
    #[command(flatten)]
    pub level: WriteArgs,
    #[command(flatten)]
    pub options: OptionArgs,
    /// Skip the lines before this one, to go on with an import that stopped
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub from_line: Option<u64>,
    #[command(flatten)]
    pub pace: PaceArgs,
}

/// What an import does with a key that exists with other contents.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Existing {
    /// It leaves the key alone, names it, and fails.
    #[default]
    Report,
    /// It leaves the key alone, and counts it.
    Skip,
    Replace,
    /// It writes what the key lacks.
    Add,
}

impl ImportArgs {
    pub(crate) fn existing(&self) -> Existing {
        match self {
            ImportArgs { skip_existing: true, .. } => Existing::Skip,
            ImportArgs { replace: true, .. } => Existing::Replace,
            ImportArgs { as_siblings: true, .. } => Existing::Add,
            _ => Existing::Report,
        }
    }
}
