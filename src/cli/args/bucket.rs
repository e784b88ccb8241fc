//! The arguments of `bucket`.

use std::time::Duration;

use clap::{Args, Subcommand, value_parser};
use ringdove_protocol::ring::{BucketPattern, CoordinatorChoice, DATABASES, EventClasses, Level};

use crate::render::words::{parse_period, parse_ttl};

const EXAMPLES: &str = "\
Examples:
  ringdove bucket set carts --available
  ringdove bucket list
  ringdove bucket used
  ringdove bucket unset carts
  ringdove bucket map 0 serial:apps --copy-keys

A bucket's policy applies to all requests that name no level, from any client: Redis, HTTP, Rust or
this command. Buckets need not be created, and one without a policy uses quorums.";

/// The arguments of `bucket`.
#[derive(Debug, Clone, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct PolicyArgs {
    #[command(subcommand)]
    pub command: BucketCommand,
}

/// What `bucket` can do.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum BucketCommand {
    /// Set or change the policy of a bucket, or of all buckets with a prefix
    Set(SetPolicyArgs),
    /// List the policies, and the Redis databases that are mapped
    #[command(after_help = "Examples:\n  ringdove bucket list\n  ringdove bucket list -o json")]
    List,
    /// List the buckets that have keys
    #[command(after_help = "Examples:\n  ringdove bucket used\n  ringdove bucket used -o json")]
    Used,
    /// Remove a policy; the keys of its buckets stay
    #[command(
        after_help = "Examples:\n  ringdove bucket unset carts\n  ringdove bucket unset 'cache-*'"
    )]
    Unset {
        /// The name or prefix, as `bucket list` shows it
        #[arg(value_name = "NAME")]
        pattern: BucketPattern,
        /// Do not ask before history is deleted
        #[arg(long)]
        yes: bool,
    },
    /// Make a Redis database stand for a bucket, in the whole cluster
    #[command(after_help = MAP_EXAMPLES)]
    Map {
        /// The number that programs select, from 0 to 767
        #[arg(value_parser = value_parser!(i64).range(0..DATABASES))]
        database: i64,
        /// The bucket that their keys are in from now on
        #[arg(id = "mapped_bucket", value_name = "BUCKET")]
        bucket: String,
        #[command(flatten)]
        options: MapOptions,
    },
    /// Make a Redis database stand for its own bucket again
    #[command(after_help = "Examples:\n  ringdove bucket unmap 0")]
    Unmap {
        /// The number, as `bucket list` shows it
        #[arg(value_parser = value_parser!(i64).range(0..DATABASES))]
        database: i64,
        #[command(flatten)]
        options: MapOptions,
    },
}

/// What becomes of the keys of a database that gets another bucket.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct MapOptions {
    /// Copy the keys of the database into its new bucket, which must have none. Without this flag
    /// they are hidden from the database
    #[arg(long)]
    pub copy_keys: bool,
    /// Do not ask before keys are hidden
    #[arg(long)]
    pub yes: bool,
}

const MAP_EXAMPLES: &str = "\
Examples:
  ringdove bucket map 0 serial:apps --copy-keys   database 0 keeps its keys, and gets lists
  ringdove bucket map 1 sessions                  database 1 shows the keys of sessions instead

A serial bucket has lists and transactions, but needs a majority of its replicas for every command,
and does not grow with the cluster.

The old bucket keeps its keys. Stop the programs that write to it before you use --copy-keys. If
keys are changed or deleted during the copy, the command names them and exits with 1.

Open connections follow, and a transaction that has begun is aborted.";

const SET_EXAMPLES: &str = "\
Examples:
  ringdove bucket set default --available         SET and GET keep working in a split
  ringdove bucket set 'cache-*' -r one --ttl 1h   for all buckets whose names begin with cache-
  ringdove bucket set carts --history 7d          the past week can be read and restored
  ringdove bucket set carts --no-ttl              removes one setting, and keeps the others
  ringdove bucket set pages --coordinator any     SET takes no hop; concurrent INCRs are not exact

The command changes only what its flags name. A bucket gets the policy for its name, or else the one
for its longest prefix, and its first policy starts from that. A read or write that names its level
ignores --strict, --local and --available. A request that both reads and writes takes from the
policy each level that it does not name.

A cluster has at most 256 policies. A change needs the admin role and a quorum of the members: a
majority, or half of them including the oldest.";

/// The arguments of `bucket set`. They have no environment variables, because those that configure
/// one client must not end up in a policy for all.
#[derive(Debug, Clone, Args)]
#[command(after_help = SET_EXAMPLES)]
pub(crate) struct SetPolicyArgs {
    /// A bucket's name, or a prefix and *; put that in quotes for the shell
    #[arg(value_name = "NAME")]
    pub pattern: BucketPattern,
    /// How many replicas must answer a read: one, quorum, all or a number
    #[arg(id = "policy_read_level", short = 'r', long = "read-level", value_name = "LEVEL")]
    pub read_level: Option<Level>,
    /// How many replicas must have a write on disk
    #[arg(id = "policy_write_level", short = 'w', long = "write-level", value_name = "LEVEL")]
    pub write_level: Option<Level>,
    /// Require a replica even at level one or with --available, and not just a hint on another node
    #[arg(id = "policy_strict", long = "strict")]
    pub strict: bool,
    /// Count only replicas in the zone of the node that is asked
    #[arg(id = "policy_local", long = "local")]
    pub local: bool,
    /// If too few replicas are reachable for the level, go on with those that are
    #[arg(id = "policy_available", long = "available")]
    pub available: bool,
    /// The TTL of values that are written without one from now on
    #[arg(long, value_name = "TIME", value_parser = parse_ttl)]
    pub ttl: Option<Duration>,
    /// Keep replaced and deleted values for this long, for `history`, `get --at`, `revert` and
    /// three-way merges.
    #[arg(long, value_name = "TIME", value_parser = parse_period)]
    pub history: Option<Duration>,
    /// Do not ask before history is deleted
    #[arg(long)]
    pub yes: bool,
    /// Which replica runs Redis writes and commands on data types: the key's `preferred` one, so that
    /// they are exact while nothing fails, or `any`, which saves a hop
    #[arg(long, value_name = "WHICH")]
    pub coordinator: Option<CoordinatorChoice>,
    /// Send Redis clients these keyspace notifications, in the letters of notify-keyspace-events, such as
    /// KEA for all
    #[arg(id = "policy_events", long = "events", value_name = "CLASSES")]
    pub events: Option<EventClasses>,
    /// Turn --strict off
    #[arg(long, conflicts_with = "policy_strict")]
    pub no_strict: bool,
    /// Turn --local off
    #[arg(long, conflicts_with = "policy_local")]
    pub no_local: bool,
    /// Turn --available off
    #[arg(long, conflicts_with = "policy_available")]
    pub no_available: bool,
    /// Remove the default TTL
    #[arg(long, conflicts_with = "ttl")]
    pub no_ttl: bool,
    /// Keep no history, and delete the one that exists
    #[arg(long, conflicts_with = "history")]
    pub no_history: bool,
    /// Send no keyspace notifications
    #[arg(long, conflicts_with = "policy_events")]
    pub no_events: bool,
}
